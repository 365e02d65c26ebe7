//! Requests that are built once and sent again and again.

use std::io::{self, Write};

use super::{Share, request};

/// Small requests that are due together go out in writes of up to this size.
const WRITE_BYTES: usize = 64 << 10;

/// Prepared requests, one for each partition or group of partitions, sent in turn.
pub struct Frames {
    frames: Vec<Vec<u8>>,
    next_id: i32,
    /// Small frames waiting for one write.
    staged: Vec<u8>,
}

impl Frames {
    /// Builds them, with a batch for each partition. `together`: partitions that a request writes to. The last request begins again with the first of them where it has too
    /// few.
    pub fn new(
        client_id: &str,
        topic: &str,
        share: &Share,
        together: usize,
        acks: i16,
        records: usize,
        record_bytes: usize,
    ) -> Frames {
        let batch = |partition: &i32| {
            (*partition, request::random_batch(records, record_bytes, *partition as u64 + 1))
        };
        let frame = |first: usize| {
            let partitions = share.partitions.iter().cycle().skip(first).take(together);
            request::produce(client_id, topic, acks, &partitions.map(batch).collect::<Vec<_>>())
        };
        let frames = (0..share.partitions.len()).step_by(together).map(frame).collect();
        Frames { frames, next_id: 0, staged: Vec::new() }
    }

    /// Sends the next request, or keeps it for [`Self::flush`] if it is small.
    pub fn send(&mut self, stream: &mut impl Write) -> io::Result<()> {
        // Partitions are taken by the id, so that they take turns whatever is staged.
        let index = self.next_id as u32 as usize % self.frames.len();
        let size = self.frames[index].len();
        request::patch(&mut self.frames[index], self.next_id);
        self.next_id = self.next_id.wrapping_add(1);
        if self.staged.len() + size > WRITE_BYTES {
            self.flush(stream)?;
        }
        if size > WRITE_BYTES / 2 {
            return stream.write_all(&self.frames[index]);
        }
        self.staged.extend_from_slice(&self.frames[index]);
        Ok(())
    }

    /// Sends what was kept.
    pub fn flush(&mut self, stream: &mut impl Write) -> io::Result<()> {
        if !self.staged.is_empty() {
            stream.write_all(&self.staged)?;
            self.staged.clear();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames(sizes: &[usize]) -> Frames {
        let frames = sizes.iter().map(|size| vec![0; *size]).collect();
        Frames { frames, next_id: 0, staged: Vec::new() }
    }

    fn id_at(bytes: &[u8], at: usize) -> i32 {
        i32::from_be_bytes(bytes[at + 8..at + 12].try_into().unwrap())
    }

    #[test]
    fn small_requests_leave_together_and_in_order() {
        let (mut frames, mut out) = (frames(&[100, 200]), Vec::new());
        (0..3).for_each(|_| frames.send(&mut out).unwrap());
        assert!(out.is_empty());
        frames.flush(&mut out).unwrap();
        assert_eq!(out.len(), 400);
        assert_eq!((id_at(&out, 0), id_at(&out, 100), id_at(&out, 300)), (0, 1, 2));
    }

    #[test]
    fn a_large_request_does_not_overtake_small_ones() {
        let (mut frames, mut out) = (frames(&[100, WRITE_BYTES]), Vec::new());
        (0..2).for_each(|_| frames.send(&mut out).unwrap());
        assert_eq!((id_at(&out, 0), id_at(&out, 100)), (0, 1));
    }

    #[test]
    fn a_request_writes_to_several_partitions() {
        let share = Share { peer: String::new(), partitions: vec![1, 3, 5] };
        let of = |together| Frames::new("c", "t", &share, together, -1, 1, 10).frames;
        let (one, two, three) = (of(1), of(2), of(3));
        assert_eq!([one.len(), two.len(), three.len()], [3, 2, 1]);
        assert!(two[0].len() == two[1].len(), "the second one goes on with the first partition");
        assert!(one[0].len() < two[0].len() && two[0].len() < three[0].len());
    }
}
