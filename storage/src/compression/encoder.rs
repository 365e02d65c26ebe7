//! Streaming compression into memory.

use super::{Codec, XERIAL_BLOCK_BYTES, XERIAL_MAGIC, XERIAL_VERSIONS};
use sirocco::{Format, deflate};
use std::io::Write;

/// The zstd window, as a power of two: that of the default level. It also bounds the encoder's tables, which would take
/// several hundred MiB at the highest levels.
const ZSTD_WINDOW_LOG: u32 = 21;
/// liblz4's level for its fast compressor.
const LZ4_FAST: u32 = 0;
/// The lowest level that selects liblz4's high compression.
const LZ4_HIGH_MIN: u32 = 2;

const IN_MEMORY: &str = "compressing into memory does not fail";

/// Compresses a piece at a time.
pub(crate) enum Encoder {
    Plain(Vec<u8>),
    Gzip(deflate::Writer<Vec<u8>>),
    Snappy(Box<Xerial>),
    Lz4(lz4::Encoder<Vec<u8>>),
    Zstd(zstd::stream::write::Encoder<'static, Vec<u8>>),
}

impl Encoder {
    /// An encoder for exactly `input_bytes` bytes.
    ///
    /// # Panics
    /// When the level is not one of the codec's: settings are validated where they are set.
    pub fn new(codec: Codec, level: i32, input_bytes: usize) -> Encoder {
        assert!(codec.levels().contains(&level), "level {level} is not one of {}'s", codec.name());
        match codec {
            Codec::None => Encoder::Plain(Vec::new()),
            Codec::Gzip => {
                let level = u8::try_from(level).map_or(deflate::Level::DEFAULT, deflate::Level::new);
                Encoder::Gzip(deflate::Writer::new(Format::Gzip, level, Vec::new()))
            }
            Codec::Snappy => Encoder::Snappy(Box::new(Xerial::new())),
            Codec::Lz4 => {
                let mut builder = lz4::EncoderBuilder::new();
                builder
                    .level(liblz4_level(level))
                    .block_size(lz4::BlockSize::Max64KB)
                    .block_mode(lz4::BlockMode::Independent)
                    .block_checksum(lz4::liblz4::BlockChecksum::NoBlockChecksum)
                    .checksum(lz4::ContentChecksum::NoChecksum);
                Encoder::Lz4(builder.build(Vec::new()).expect(IN_MEMORY))
            }
            Codec::Zstd => {
                let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), level).expect(IN_MEMORY);
                encoder.window_log(ZSTD_WINDOW_LOG).expect("the window is within zstd's bounds");
                // With the size known, small inputs get small tables.
                encoder.set_pledged_src_size(Some(input_bytes as u64)).expect("nothing is written yet");
                Encoder::Zstd(encoder)
            }
        }
    }

    pub fn write(&mut self, bytes: &[u8]) {
        match self {
            Encoder::Plain(out) => out.extend_from_slice(bytes),
            Encoder::Gzip(encoder) => encoder.write_all(bytes).expect(IN_MEMORY),
            Encoder::Snappy(encoder) => encoder.write(bytes),
            Encoder::Lz4(encoder) => encoder.write_all(bytes).expect(IN_MEMORY),
            Encoder::Zstd(encoder) => encoder.write_all(bytes).expect(IN_MEMORY),
        }
    }

    /// Bytes of output so far, without what the codec still buffers.
    pub fn output_bytes(&self) -> usize {
        match self {
            Encoder::Plain(out) => out.len(),
            Encoder::Gzip(encoder) => encoder.get_ref().len(),
            Encoder::Snappy(encoder) => encoder.out.len(),
            Encoder::Lz4(encoder) => encoder.writer().len(),
            Encoder::Zstd(encoder) => encoder.get_ref().len(),
        }
    }

    pub fn finish(self) -> Vec<u8> {
        match self {
            Encoder::Plain(out) => out,
            Encoder::Gzip(encoder) => encoder.finish().expect(IN_MEMORY),
            Encoder::Snappy(mut encoder) => {
                encoder.end_block();
                encoder.out
            }
            Encoder::Lz4(encoder) => {
                let (out, result) = encoder.finish();
                result.expect(IN_MEMORY);
                out
            }
            Encoder::Zstd(encoder) => encoder.finish().expect("the input had the pledged size"),
        }
    }
}

/// As in Kafka, the default level selects the fast compressor, and every other level high compression at that level.
fn liblz4_level(level: i32) -> u32 {
    if level == Codec::Lz4.default_level() { LZ4_FAST } else { level.unsigned_abs().max(LZ4_HIGH_MIN) }
}

/// Writes snappy-java's framing.
pub(crate) struct Xerial {
    encoder: snap::raw::Encoder,
    block: Vec<u8>,
    out: Vec<u8>,
}

impl Xerial {
    fn new() -> Xerial {
        Xerial {
            encoder: snap::raw::Encoder::new(),
            block: Vec::new(),
            out: [XERIAL_MAGIC, XERIAL_VERSIONS].concat(),
        }
    }

    fn write(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (part, rest) = bytes.split_at(bytes.len().min(XERIAL_BLOCK_BYTES - self.block.len()));
            self.block.extend_from_slice(part);
            if self.block.len() == XERIAL_BLOCK_BYTES {
                self.end_block();
            }
            bytes = rest;
        }
    }

    fn end_block(&mut self) {
        if self.block.is_empty() {
            return;
        }
        let compressed = self.encoder.compress_vec(&self.block).expect(IN_MEMORY);
        let length = u32::try_from(compressed.len()).expect("a block is 32 KiB");
        self.out.extend_from_slice(&length.to_be_bytes());
        self.out.extend_from_slice(&compressed);
        self.block.clear();
    }
}
