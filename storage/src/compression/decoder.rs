//! Streaming decompression, with a limit on memory and a limit on work.

use super::{Codec, XERIAL_MAGIC, XERIAL_VERSIONS};
use std::fmt;
use std::io::{self, Read};
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode;

/// Bytes that are decompressed at a time.
const BUFFER_BYTES: usize = 32 << 10;
/// Snappy's best ratio: 64 bytes from an element of three bytes. A block that claims more is damaged, and is refused
/// before anything is allocated for it.
const SNAPPY_MAX_RATIO: usize = 64 / 3 + 1;
/// Smallest zstd window, and the largest that zstd decoders accept by default (level 22 uses it), as powers of two.
const ZSTD_WINDOW_LOG: (u32, u32) = (10, 27);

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
            DecodeError::Damaged(codec, why) => write!(f, "is not a {} stream: {why}", codec.name()),
        }
    }
}

/// Decompresses a piece at a time, with the interface of [`io::BufRead`]. Not to be used after an error.
pub(crate) struct Decoder<'a> {
    codec: Codec,
    source: Source<'a>,
    limits: DecodeLimits,
    buffer: Vec<u8>,
    /// The part of `buffer` that is not consumed yet.
    start: usize,
    end: usize,
    output_bytes: usize,
}

enum Source<'a> {
    /// Uncompressed bytes. They are borrowed, and no limit applies.
    Plain(&'a [u8]),
    Stream(Box<dyn Read + 'a>),
    /// The remaining snappy blocks in snappy-java's framing.
    Xerial(&'a [u8]),
    /// One snappy block without framing.
    RawSnappy(&'a [u8]),
    Ended,
}

impl<'a> Decoder<'a> {
    pub fn new(codec: Codec, bytes: &'a [u8], limits: DecodeLimits) -> Decoder<'a> {
        let source = match codec {
            Codec::None => Source::Plain(bytes),
            Codec::Gzip => Source::Stream(Box::new(flate2::bufread::MultiGzDecoder::new(bytes))),
            Codec::Snappy if bytes.starts_with(&XERIAL_MAGIC) => Source::Xerial(bytes),
            Codec::Snappy => Source::RawSnappy(bytes),
            Codec::Lz4 => Source::Stream(Box::new(lz4_flex::frame::FrameDecoder::new(bytes))),
            Codec::Zstd => Source::Stream(Box::new(zstd_decoder(bytes, limits))),
        };
        let buffer = if matches!(source, Source::Stream(_)) { vec![0; BUFFER_BYTES] } else { Vec::new() };
        Decoder { codec, source, limits, buffer, start: 0, end: 0, output_bytes: 0 }
    }

    /// The next decompressed bytes; empty at the end of the stream.
    pub fn fill(&mut self) -> Result<&[u8], DecodeError> {
        if let Source::Plain(bytes) = self.source {
            return Ok(bytes);
        }
        while self.start == self.end && !matches!(self.source, Source::Ended) {
            (self.start, self.end) = (0, self.refill()?);
            self.output_bytes += self.end;
            if self.output_bytes > self.limits.output_bytes {
                return Err(DecodeError::Output(self.limits.output_bytes));
            }
        }
        Ok(&self.buffer[self.start..self.end])
    }

    /// Drops the first `bytes` of what [`fill`](Self::fill) returned.
    pub fn consume(&mut self, bytes: usize) {
        match &mut self.source {
            Source::Plain(rest) => *rest = &rest[bytes..],
            _ => self.start += bytes,
        }
        assert!(self.start <= self.end, "only filled bytes are consumed");
    }

    /// Bytes decompressed so far.
    pub fn output_bytes(&self) -> usize {
        self.output_bytes
    }

    /// Decompresses into the buffer and returns the number of bytes.
    fn refill(&mut self) -> Result<usize, DecodeError> {
        let block = match &mut self.source {
            Source::Stream(stream) => match stream.read(&mut self.buffer) {
                Ok(0) => None,
                Ok(bytes) => return Ok(bytes),
                Err(e) if is_zstd_window_error(&e) => {
                    return Err(DecodeError::Window(1 << zstd_window_log(self.limits)));
                }
                Err(e) => return Err(damaged(self.codec, e)),
            },
            Source::Xerial(rest) => next_xerial_block(rest)?,
            Source::RawSnappy(block) => {
                let block = *block;
                self.source = Source::Ended;
                Some(block)
            }
            Source::Plain(_) | Source::Ended => None,
        };
        let Some(block) = block else {
            self.source = Source::Ended;
            return Ok(0);
        };
        self.snappy_block(block)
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
        if claimed > self.buffer.len() {
            self.buffer = vec![0; claimed];
        }
        let written = snap::raw::Decoder::new().decompress(block, &mut self.buffer[..claimed]);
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

fn zstd_decoder(bytes: &[u8], limits: DecodeLimits) -> impl Read {
    let mut decoder = zstd::stream::read::Decoder::with_buffer(bytes).expect("no dictionary is loaded");
    decoder.window_log_max(zstd_window_log(limits)).expect("the window is within zstd's bounds");
    decoder
}

/// The zstd crate keeps only the name of the library's error code.
fn is_zstd_window_error(error: &io::Error) -> bool {
    let code = (ZSTD_ErrorCode::ZSTD_error_frameParameter_windowTooLarge as usize).wrapping_neg();
    error.to_string() == zstd::zstd_safe::get_error_name(code)
}

/// Splits the next block off `bytes`. Several streams may follow one another, as snappy-java reads them.
fn next_xerial_block<'a>(bytes: &mut &'a [u8]) -> Result<Option<&'a [u8]>, DecodeError> {
    let truncated = |what: &str| damaged(Codec::Snappy, format!("truncated {what}"));
    while bytes.starts_with(&XERIAL_MAGIC) {
        let header = XERIAL_MAGIC.len() + XERIAL_VERSIONS.len();
        *bytes = bytes.get(header..).ok_or_else(|| truncated("header"))?;
    }
    if bytes.is_empty() {
        return Ok(None);
    }
    let (length, rest) = bytes.split_first_chunk::<4>().ok_or_else(|| truncated("block length"))?;
    let length = usize::try_from(u32::from_be_bytes(*length)).unwrap_or(usize::MAX);
    let (block, rest) = rest.split_at_checked(length).ok_or_else(|| truncated("block"))?;
    *bytes = rest;
    Ok(Some(block))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compression::compress;
    use std::io::Write;

    /// The size of the output, and of the largest buffer that held it.
    fn drain(codec: Codec, bytes: &[u8], limits: DecodeLimits) -> Result<(usize, usize), DecodeError> {
        let mut decoder = Decoder::new(codec, bytes, limits);
        loop {
            match decoder.fill()?.len() {
                0 => return Ok((decoder.output_bytes(), decoder.buffer.capacity())),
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
