//! Streaming decompression, with a limit on memory and a limit on work.

use super::lz4_frame::Lz4Context;
use super::{Codec, XERIAL_MAGIC, XERIAL_VERSIONS};
use sirocco::{Format, inflate};
use std::cell::Cell;
use std::fmt;
use std::ops::Range;
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode;
use zstd::zstd_safe::{DCtx, DParameter, InBuffer, OutBuffer, ResetDirective, get_error_name};

/// Bytes that are decompressed at a time: the largest zstd block, which is twice the usual lz4 block.
const BUFFER_BYTES: usize = 128 << 10;
/// A thread keeps its [`Workspace`] unless a stream was longer. The codecs touch about as much memory as they output.
const REUSED_BYTES_MAX: usize = 1 << 20;
const LZ4_MAGIC: [u8; 4] = [0x04, 0x22, 0x4d, 0x18];
/// A flag in the byte after the magic number.
const LZ4_INDEPENDENT_BLOCKS: u8 = 0x20;
/// Snappy's best ratio: 64 bytes from an element of three bytes. A block that claims more is damaged, and is refused
/// before anything is allocated for it.
const SNAPPY_MAX_RATIO: usize = 64 / 3 + 1;
/// Smallest zstd window, and the largest that zstd decoders accept by default (level 22 uses it), as powers of two.
const ZSTD_WINDOW_LOG: (u32, u32) = (10, 27);
const ZSTD_WINDOW_ERROR: usize =
    (ZSTD_ErrorCode::ZSTD_error_frameParameter_windowTooLarge as usize).wrapping_neg();

/// What decompressing one stream may cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DecodeLimits {
    /// Decompressed bytes that the codec may hold at once: a zstd window or a snappy block. The formats of gzip and lz4
    /// bound this themselves, at 32 KiB and 16 MiB.
    pub window_bytes: usize,
    /// Decompressed bytes in all. This bounds the work.
    pub output_bytes: usize,
}

impl DecodeLimits {
    /// The most that Ringlog spends on one batch.
    pub const MAX: DecodeLimits = DecodeLimits::new(256 << 20, 4 << 30);

    /// See the fields.
    pub const fn new(window_bytes: usize, output_bytes: usize) -> DecodeLimits {
        DecodeLimits { window_bytes, output_bytes }
    }

    /// Whether the limit that caused `error` is below [`MAX`](Self::MAX), so that a retry with more may succeed.
    pub(crate) fn can_raise(self, error: &DecodeError) -> bool {
        match error {
            DecodeError::Window(_) => self.window_bytes < Self::MAX.window_bytes,
            DecodeError::Output(_) => self.output_bytes < Self::MAX.output_bytes,
            DecodeError::Damaged(..) => false,
        }
    }
}

/// Why a stream could not be decompressed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// It needs more than this [`DecodeLimits::window_bytes`].
    Window(usize),
    /// It holds more than this [`DecodeLimits::output_bytes`].
    Output(usize),
    /// It is not a stream of this codec; the text is the codec library's.
    Damaged(Codec, String),
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecodeError::Window(limit) => write!(f, "needs more than {limit} bytes of memory to decompress"),
            DecodeError::Output(limit) => write!(f, "decompresses to more than {limit} bytes"),
            DecodeError::Damaged(codec, why) => write!(f, "is not a valid {} stream: {why}", codec.name()),
        }
    }
}

/// The memory of a decoder, which the next decoder of the same thread reuses.
#[derive(Default)]
struct Workspace {
    buffer: Vec<u8>,
    gzip: Option<Box<inflate::Decoder>>,
    lz4: Option<Lz4Context>,
    zstd: Option<DCtx<'static>>,
}

thread_local! {
    static WORKSPACE: Cell<Workspace> = Cell::default();
}

/// Decompresses a piece at a time, with the interface of [`std::io::BufRead`]. Not to be used after an error.
pub(crate) struct Decoder<'a> {
    codec: Codec,
    /// The bytes that are not read yet. Uncompressed bytes are borrowed from here, and no limit applies to them.
    input: &'a [u8],
    limits: DecodeLimits,
    workspace: Workspace,
    /// The part of the buffer that is not consumed yet.
    start: usize,
    end: usize,
    output_bytes: usize,
    /// The frames that have begun: gzip members, lz4 or zstd frames, or streams in snappy-java's framing.
    frames: usize,
    is_in_frame: bool,
    is_strict: bool,
}

impl Drop for Decoder<'_> {
    fn drop(&mut self) {
        if self.codec != Codec::None && self.output_bytes.max(self.workspace.buffer.len()) <= REUSED_BYTES_MAX
        {
            let lz4 = self.workspace.lz4.take().filter(|_| !self.is_in_frame);
            WORKSPACE.set(Workspace { lz4, ..std::mem::take(&mut self.workspace) });
        }
    }
}

impl<'a> Decoder<'a> {
    pub fn new(codec: Codec, input: &'a [u8], limits: DecodeLimits) -> Decoder<'a> {
        let mut workspace = Workspace::default();
        if codec != Codec::None {
            workspace = WORKSPACE.take();
            if workspace.buffer.is_empty() {
                workspace.buffer = vec![0; BUFFER_BYTES];
            }
        }
        Decoder {
            codec,
            input,
            limits,
            workspace,
            start: 0,
            end: 0,
            output_bytes: 0,
            frames: 0,
            is_in_frame: false,
            is_strict: false,
        }
    }

    /// Also refuses valid streams that Java's or librdkafka's consumers cannot read.
    pub fn set_strict(&mut self) {
        self.is_strict = true;
    }

    /// The next decompressed bytes; empty at the end of the stream.
    #[inline]
    pub fn fill(&mut self) -> Result<&[u8], DecodeError> {
        if self.codec == Codec::None {
            return Ok(self.input);
        }
        while self.start == self.end && (self.is_in_frame || !self.input.is_empty()) {
            Range { start: self.start, end: self.end } = self.refill()?;
            self.output_bytes += self.end - self.start;
            if self.output_bytes > self.limits.output_bytes {
                return Err(DecodeError::Output(self.limits.output_bytes));
            }
        }
        Ok(&self.workspace.buffer[self.start..self.end])
    }

    /// Drops the first `bytes` of what [`fill`](Self::fill) returned.
    #[inline]
    pub fn consume(&mut self, bytes: usize) {
        if self.codec == Codec::None {
            self.input = &self.input[bytes..];
        } else {
            self.start += bytes;
            assert!(self.start <= self.end, "only filled bytes are consumed");
        }
    }

    /// Bytes decompressed so far.
    pub fn output_bytes(&self) -> usize {
        self.output_bytes
    }

    /// Decompresses into the buffer and returns the place of the output, which may be empty.
    fn refill(&mut self) -> Result<Range<usize>, DecodeError> {
        if self.codec == Codec::Snappy {
            return Ok(0..self.next_snappy_block()?.map_or(Ok(0), |block| self.snappy_block(block))?);
        }
        if !self.is_in_frame {
            self.begin_frame()?;
        }
        let (read, written, is_end) = self.continue_frame()?;
        if read == 0 && written.is_empty() && !is_end {
            return Err(damaged(self.codec, "it is truncated"));
        }
        (self.input, self.is_in_frame) = (&self.input[read..], !is_end);
        Ok(written)
    }

    /// Only for zstd do all clients read beyond the first frame.
    fn count_frame(&mut self) -> Result<(), DecodeError> {
        self.frames += 1;
        if self.is_strict && self.frames > 1 && self.codec != Codec::Zstd {
            return Err(damaged(self.codec, "further bytes follow its end"));
        }
        Ok(())
    }

    fn begin_frame(&mut self) -> Result<(), DecodeError> {
        self.count_frame()?;
        self.is_in_frame = true;
        match self.codec {
            Codec::Gzip => {
                self.workspace
                    .gzip
                    .get_or_insert_with(|| Box::new(inflate::Decoder::new(Format::Gzip)))
                    .reset();
                (self.start, self.end) = (0, 0);
            }
            Codec::Lz4 => {
                let flags = self.input.strip_prefix(&LZ4_MAGIC).and_then(<[u8]>::first);
                if self.is_strict && flags.is_none_or(|flags| flags & LZ4_INDEPENDENT_BLOCKS == 0) {
                    return Err(damaged(Codec::Lz4, "Kafka's clients need a frame with independent blocks"));
                }
                self.workspace.lz4.get_or_insert_with(Lz4Context::new);
            }
            Codec::Zstd => {
                let context = self.workspace.zstd.get_or_insert_with(DCtx::create);
                context.reset(ResetDirective::SessionOnly).expect("a session can always be reset");
                let window = DParameter::WindowLogMax(zstd_window_log(self.limits));
                context.set_parameter(window).expect("the window is within zstd's bounds");
            }
            Codec::None | Codec::Snappy => unreachable!("these have no decoder state"),
        }
        Ok(())
    }

    /// Returns the bytes read, the place of the output, and whether the frame has ended.
    fn continue_frame(&mut self) -> Result<(usize, Range<usize>, bool), DecodeError> {
        let (codec, input) = (self.codec, self.input);
        let output = &mut self.workspace.buffer[..BUFFER_BYTES];
        match (codec, &mut self.workspace.gzip, &mut self.workspace.lz4, &mut self.workspace.zstd) {
            (Codec::Gzip, Some(gzip), _, _) => {
                // The buffer also holds gzip's window.
                let start = self.end - gzip.make_room(output);
                let progress = gzip.decompress(input, output, true).map_err(|e| damaged(codec, e))?;
                Ok((progress.consumed, start..start + progress.output.len(), progress.done))
            }
            (Codec::Lz4, _, Some(lz4), _) => {
                let (read, written, is_end) = lz4.decompress(input, output).map_err(|e| damaged(codec, e))?;
                Ok((read, 0..written, is_end))
            }
            (Codec::Zstd, _, _, Some(zstd)) => {
                let (mut input, mut output) = (InBuffer::around(input), OutBuffer::around(output));
                match zstd.decompress_stream(&mut output, &mut input) {
                    Ok(wanted) => Ok((input.pos(), 0..output.pos(), wanted == 0)),
                    Err(ZSTD_WINDOW_ERROR) => Err(DecodeError::Window(1 << zstd_window_log(self.limits))),
                    Err(code) => Err(damaged(codec, get_error_name(code))),
                }
            }
            _ => unreachable!("a frame has begun"),
        }
    }

    /// Splits the next block off the input. `None` for a header of snappy-java's framing.
    fn next_snappy_block(&mut self) -> Result<Option<&'a [u8]>, DecodeError> {
        let truncated = || damaged(Codec::Snappy, "it is truncated");
        if self.input.starts_with(&XERIAL_MAGIC) {
            self.count_frame()?;
            self.input =
                self.input.get(XERIAL_MAGIC.len() + XERIAL_VERSIONS.len()..).ok_or_else(truncated)?;
            return Ok(None);
        }
        if self.frames == 0 {
            // One block without framing.
            return Ok(Some(std::mem::take(&mut self.input)));
        }
        let (length, rest) = self.input.split_first_chunk::<4>().ok_or_else(truncated)?;
        let (block, rest) =
            rest.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or_else(truncated)?;
        self.input = rest;
        Ok(Some(block))
    }

    /// A snappy block can refer back to any of its bytes, so it is decompressed whole.
    fn snappy_block(&mut self, block: &[u8]) -> Result<usize, DecodeError> {
        let claimed = snap::raw::decompress_len(block).map_err(|e| damaged(Codec::Snappy, e))?;
        if claimed > block.len().saturating_mul(SNAPPY_MAX_RATIO) {
            return Err(damaged(
                Codec::Snappy,
                "the declared size exceeds snappy's maximum compression ratio",
            ));
        }
        if claimed > self.limits.output_bytes - self.output_bytes {
            return Err(DecodeError::Output(self.limits.output_bytes));
        }
        if claimed > self.limits.window_bytes {
            return Err(DecodeError::Window(self.limits.window_bytes));
        }
        let buffer = &mut self.workspace.buffer;
        if claimed > buffer.len() {
            // Batches of similar sizes do not each allocate.
            *buffer = vec![0; claimed.max(REUSED_BYTES_MAX)];
        }
        let written = snap::raw::Decoder::new().decompress(block, &mut buffer[..claimed]);
        written.map_err(|e| damaged(Codec::Snappy, e))
    }
}

fn damaged(codec: Codec, why: impl fmt::Display) -> DecodeError {
    DecodeError::Damaged(codec, why.to_string())
}

/// zstd touches only as much of its window as it outputs, so a small output limit also bounds the memory.
fn zstd_window_log(limits: DecodeLimits) -> u32 {
    let (min, max) = ZSTD_WINDOW_LOG;
    if limits.output_bytes <= limits.window_bytes {
        max
    } else {
        limits.window_bytes.max(1).ilog2().clamp(min, max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compression::{compress, decompress};
    use std::io::Write;

    /// The size of the output, and of the largest buffer that held it.
    fn drain(codec: Codec, bytes: &[u8], limits: DecodeLimits) -> Result<(usize, usize), DecodeError> {
        let mut decoder = Decoder::new(codec, bytes, limits);
        loop {
            match decoder.fill()?.len() {
                0 => return Ok((decoder.output_bytes(), decoder.workspace.buffer.capacity())),
                bytes => decoder.consume(bytes),
            }
        }
    }

    #[test]
    fn output_far_larger_than_the_window_is_streamed() {
        let bytes = vec![7; 8 << 20];
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let packed = compress(codec, codec.default_level(), &bytes);
            let drained = drain(codec, &packed, DecodeLimits::new(2 << 20, bytes.len()));
            assert_eq!(drained, Ok((bytes.len(), BUFFER_BYTES)), "{codec:?}");
            let drained = drain(codec, &packed, DecodeLimits::new(2 << 20, bytes.len() - 1));
            assert_eq!(drained, Err(DecodeError::Output(bytes.len() - 1)), "{codec:?}");
        }
    }

    #[test]
    fn a_stream_that_was_left_or_failed_does_not_affect_the_next() {
        let bytes: Vec<u8> = (0..100_000u32).flat_map(|n| (n / 3).to_le_bytes()).collect();
        for codec in [Codec::Gzip, Codec::Snappy, Codec::Lz4, Codec::Zstd] {
            let packed = compress(codec, codec.default_level(), &bytes);
            let is_read = || decompress(codec, &packed, bytes.len()).as_ref() == Ok(&bytes);
            assert!(Decoder::new(codec, &packed, DecodeLimits::MAX).fill().is_ok() && is_read(), "{codec:?}");
            for damaged in [&packed[..packed.len() - 1], &packed[1..]] {
                assert!(drain(codec, damaged, DecodeLimits::MAX).is_err() && is_read(), "{codec:?}");
            }
        }
    }

    /// libdeflate accepts both, but consumers use zlib.
    #[test]
    fn gzip_is_as_strict_as_zlib() {
        let good = compress(Codec::Gzip, -1, &[b'a'; 259]);
        let (header, trailer) = (&good[..10], &good[good.len() - 8..]);
        let with_body = |body: &[u8]| [header, body, trailer].concat();
        assert!(drain(Codec::Gzip, &with_body(&[0x4b, 0x1c, 0x05, 0x00]), DecodeLimits::MAX).is_ok());
        let reserved_length_code = with_body(&[0x4b, 0x1c, 0x03, 0x00]);
        let wrong_header_crc = [&good[..3], &[2], &good[4..10], &[0, 0], &good[10..]].concat();
        for stream in [reserved_length_code, wrong_header_crc] {
            assert!(drain(Codec::Gzip, &stream, DecodeLimits::MAX).is_err());
        }
    }

    #[test]
    fn a_large_zstd_window_or_snappy_block_needs_a_higher_limit() {
        let bytes = vec![7; 2 << 20];
        let mut zstd = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        zstd.window_log(27).unwrap();
        zstd.write_all(&bytes).unwrap();
        let snappy = snap::raw::Encoder::new().compress_vec(&bytes).unwrap();
        for (codec, packed) in [(Codec::Zstd, zstd.finish().unwrap()), (Codec::Snappy, snappy)] {
            let output = |limits| drain(codec, &packed, limits).map(|(output, _)| output);
            assert_eq!(output(DecodeLimits::new(1 << 20, usize::MAX)), Err(DecodeError::Window(1 << 20)));
            assert_eq!(output(DecodeLimits::new(bytes.len(), bytes.len())), Ok(bytes.len()));
            assert_eq!(output(DecodeLimits::MAX), Ok(bytes.len()));
        }
    }
}
