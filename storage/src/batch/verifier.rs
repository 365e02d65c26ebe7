//! Verifies the batches of a segment that is read in arbitrary pieces.

use super::header::{CRC_START, HEADER_BYTES, Header};
use crc_fast::{CrcAlgorithm, Digest};
use zerocopy::FromBytes;

/// Checks headers, offsets and checksums.
#[derive(Clone)]
pub struct Verifier {
    /// The base offset of the current batch.
    offset: i64,
    header: [u8; HEADER_BYTES],
    /// The bytes of that batch so far, and their checksum.
    bytes: usize,
    digest: Digest,
}

impl Verifier {
    /// `offset` is the segment's base offset.
    pub fn new(offset: i64) -> Verifier {
        Verifier {
            offset,
            header: [0; HEADER_BYTES],
            bytes: 0,
            digest: Digest::new(CrcAlgorithm::Crc32Iscsi),
        }
    }

    /// Takes the next piece. `is_last` is true if the segment ends with it.
    pub fn update(&mut self, mut piece: &[u8], is_last: bool) -> Result<(), String> {
        while !piece.is_empty() {
            piece = self
                .consume(piece)
                .map_err(|cause| format!("the batch at offset {} {cause}", self.offset))?;
        }
        if is_last && self.bytes > 0 {
            return Err(format!("the batch at offset {} is incomplete", self.offset));
        }
        Ok(())
    }

    /// Consumes up to the end of the current batch, and returns the rest.
    fn consume<'a>(&mut self, mut piece: &'a [u8]) -> Result<&'a [u8], &'static str> {
        if self.bytes < HEADER_BYTES {
            let part;
            (part, piece) = piece.split_at(piece.len().min(HEADER_BYTES - self.bytes));
            self.header[self.bytes..][..part.len()].copy_from_slice(part);
            self.bytes += part.len();
            if self.bytes < HEADER_BYTES {
                return Ok(piece);
            }
            self.digest.update(&self.header[CRC_START..]);
        }
        let header = Header::ref_from_bytes(&self.header).expect("the sizes are equal");
        let info =
            header.info().ok().filter(|info| info.continues(self.offset)).ok_or("has an invalid header")?;
        let (part, rest) = piece.split_at(piece.len().min(info.size - self.bytes));
        self.digest.update(part);
        self.bytes += part.len();
        if self.bytes == info.size {
            if self.digest.finalize_reset() != u64::from(header.crc.get()) {
                return Err("has a wrong checksum");
            }
            (self.offset, self.bytes) = (info.last_offset() + 1, 0);
        }
        Ok(rest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::BatchBuilder;
    use crate::compression::Codec;

    fn is_intact(log: &[u8], piece_bytes: usize) -> bool {
        let mut verifier = Verifier::new(7);
        log.chunks(piece_bytes).all(|piece| verifier.update(piece, false).is_ok())
            && verifier.update(&[], true).is_ok()
    }

    #[test]
    fn damage_is_found_wherever_the_pieces_end() {
        let batch = |offset| {
            let mut builder = BatchBuilder::new(Codec::None);
            builder.push(1, None, Some(b"value"), &[]);
            builder.build(offset, 0)
        };
        let mut log = [batch(7), batch(8)].concat();
        let (size, leader_epoch) = (log.len() / 2, 12..16);
        for piece_bytes in 1..=2 * size {
            assert!(is_intact(&log, piece_bytes) && !is_intact(&log[..size + 1], piece_bytes));
            for at in (0..2 * size).filter(|at| !leader_epoch.contains(&(at % size))) {
                log[at] ^= 1;
                assert!(!is_intact(&log, piece_bytes), "byte {at}");
                log[at] ^= 1;
            }
        }
    }
}
