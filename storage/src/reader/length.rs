//! Checks the length of a stored batch, which its checksum does not cover.
//!
//! A reader that has the whole batch in memory learns from the checksum that the length is right. Any other use of a
//! length needs [`is_length_right`] first: a larger buffer, or a position that is stored.

use crate::batch::{BatchInfo, HEADER_BYTES, Verifier, peek};
use crate::chunk::AlignedBuffer;
use crate::disk::{File, block_ceil, block_floor};
use crate::repair::mutant::{self, Mutant};
use crate::wal::writer::FRAME_BYTES_MAX;
use std::io;
use std::ops::Range;

pub(crate) const WRONG_LENGTH: &str = "neither the next batch nor its checksum confirms its length";

const PIECE_BYTES_MAX: usize = 1 << 20;

/// Whether the batch at the start of `rest`, the remainder of its segment, ends where its header says. The next batch
/// shows that by starting there with the next offset. Otherwise the checksum decides, computed in pieces of `piece_bytes`.
pub(crate) fn is_length_right(
    info: &BatchInfo,
    rest: Range<u64>,
    piece_bytes: usize,
    mut read: impl FnMut(Range<u64>) -> io::Result<Vec<u8>>,
) -> io::Result<bool> {
    if mutant::on(Mutant::LengthUnchecked) {
        return Ok(true);
    }
    let end = rest.start + info.size as u64;
    if info.size > FRAME_BYTES_MAX || end > rest.end {
        return Ok(false);
    }
    let next = end..end + HEADER_BYTES as u64;
    let follows = |header: Vec<u8>| peek(&header).is_ok_and(|next| next.continues(info.last_offset() + 1));
    if next.end <= rest.end && read(next).is_ok_and(follows) {
        return Ok(true);
    }
    let (mut verifier, piece_bytes) = (Verifier::new(info.base_offset), piece_bytes.min(PIECE_BYTES_MAX));
    for from in (rest.start..end).step_by(piece_bytes) {
        let to = end.min(from + piece_bytes as u64);
        if verifier.update(&read(from..to)?, to == end).is_err() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// [`is_length_right`] for a batch in a file, which may be open for direct I/O.
pub(crate) fn is_length_right_in(file: &dyn File, info: &BatchInfo, rest: Range<u64>) -> io::Result<bool> {
    is_length_right(info, rest, PIECE_BYTES_MAX, |part| {
        let start = block_floor(part.start);
        let mut blocks = AlignedBuffer::zeroed((block_ceil(part.end) - start) as usize);
        let read = file.read_at(start, &mut blocks)?;
        let bytes = blocks[..read].get((part.start - start) as usize..(part.end - start) as usize);
        Ok(bytes.ok_or(io::ErrorKind::UnexpectedEof)?.to_vec())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::BatchBuilder;
    use crate::compression::Codec;

    const PIECE_BYTES: usize = 100;

    fn batch(offset: i64) -> Vec<u8> {
        let mut builder = BatchBuilder::new(Codec::None);
        builder.push(1, None, Some(&[7; 442]), &[]);
        builder.build(offset, 0)
    }

    fn is_first_right(log: &[u8]) -> bool {
        let read = |part: Range<u64>| {
            assert!(part.end - part.start <= PIECE_BYTES as u64);
            Ok(log[part.start as usize..part.end as usize].to_vec())
        };
        peek(log).is_ok_and(|info| is_length_right(&info, 0..log.len() as u64, PIECE_BYTES, read).unwrap())
    }

    #[test]
    fn every_flipped_bit_of_a_length_is_found() {
        // Wrong lengths then end exactly at later batches, and at the end of the segment.
        assert_eq!(batch(0).len(), 512);
        let mut log: Vec<u8> = (0..5).flat_map(batch).collect();
        assert!(is_first_right(&log));
        for bit in 0..32 {
            log[8 + bit / 8] ^= 1 << (bit % 8);
            assert!(!is_first_right(&log), "bit {bit}");
            log[8 + bit / 8] ^= 1 << (bit % 8);
        }
    }

    #[test]
    fn the_next_batch_or_the_checksum_is_enough() {
        let mut damaged = batch(0);
        damaged[300] ^= 1;
        assert!(is_first_right(&[damaged.clone(), batch(1)].concat()));
        assert!(is_first_right(&batch(0)) && is_first_right(&[batch(0), vec![0; 512]].concat()));
        assert!(!is_first_right(&damaged));
    }
}
