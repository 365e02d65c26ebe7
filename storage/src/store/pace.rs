//! The pace at which segments are written beside commits.
//!
//! A commit waits for all that the disk was given before it, and where the disk flushes a cache, for all that is in there.
//! Segments are written in bursts by nature: partitions fill their chunks together, and a checkpoint wants the rest of all of
//! them. So each commit allows some bytes of segments, which are written right behind it, a small piece at a time. Where the
//! disk is busy, more is allowed by the time a piece is written, and the next one is larger.

use crate::disk::{BLOCK, block_floor};

/// Most bytes of a partition that one job writes. Where so many are allowed, one job at a time does not keep up.
pub(super) const WRITE_BYTES_MAX: u64 = 4 << 20;
/// Bytes of segments for each byte of a commit: more than one, so that what waits gets less.
const FACTOR: u64 = 2;

/// See the file's documentation.
pub(super) struct Pace {
    /// Bytes that are worth a job.
    piece: u64,
    /// Bytes that may be written.
    allowed: u64,
}

impl Pace {
    /// In pieces of so many bytes, whole blocks.
    pub fn new(piece: u64) -> Pace {
        assert!((1..WRITE_BYTES_MAX).contains(&piece) && piece.is_multiple_of(BLOCK as u64));
        Pace { piece, allowed: piece }
    }

    /// A commit is written, and so many more bytes of frames are durable. The smallest one takes the disk a block.
    #[inline]
    pub fn committed(&mut self, bytes: u64) {
        self.allowed = (self.allowed + FACTOR * bytes.max(BLOCK as u64)).min(WRITE_BYTES_MAX);
    }

    /// So many bytes are given to the disk, allowed or not.
    pub fn written(&mut self, bytes: u64) {
        self.allowed = self.allowed.saturating_sub(bytes);
    }

    /// Nothing waits to be written: nothing is saved up for a burst.
    pub fn rest(&mut self) {
        self.allowed = self.allowed.min(self.piece);
    }

    /// Bytes that the next job may write, whole blocks; none while it is to wait for commits.
    pub fn allows(&self) -> Option<u64> {
        (self.allowed >= self.piece).then(|| block_floor(self.allowed))
    }

    /// Whether commits run away from segments.
    pub fn is_behind(&self) -> bool {
        self.allowed == WRITE_BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job::{JobId, Output, Piece, Work};
    use crate::store::fixture::{batch, commit_all, open, store};
    use crate::store::{FLUSHES_MAX, LogSettings, PartitionIx, STATE_DURABLE_AFTER_MS, Store};

    const PIECE: u64 = 8 << 10;
    /// Of a partition's first chunk.
    const CHUNK: u64 = 16 << 10;

    /// Partitions that have all filled their first chunk with the same commit. They have the smallest chunks, which do not
    /// wait for a larger write.
    fn filled(count: i32) -> (Store<Vec<u8>>, Vec<PartitionIx>) {
        let mut store = store();
        (store.volume.flushes.pace, store.shard.memory.configured) =
            (Pace::new(PIECE), count as usize * 3 * CHUNK as usize);
        let partitions: Vec<_> = (0..count).map(|at| open(&mut store, at, LogSettings::default())).collect();
        for bytes in [CHUNK as usize - 100, 10] {
            partitions.iter().for_each(|ix| _ = store.append(*ix, &batch(1, bytes), 0, 1));
            commit_all(&mut store);
            if bytes > 10 {
                assert_eq!(writes(&mut store), [], "no chunk is full yet");
            }
        }
        (store, partitions)
    }

    /// The writes to segments that are due, each with its bytes. All other jobs are left out there.
    fn writes(store: &mut Store<Vec<u8>>) -> Vec<(JobId, u64)> {
        let bytes = |piece: &Piece| match piece {
            Piece::Chunk(_, slice) => slice.len() as u64,
            Piece::Padded(_, block) => block.len() as u64,
        };
        let jobs = std::iter::from_fn(|| store.next_job());
        let writes = jobs.filter_map(|(id, job)| match job.0 {
            Work::Writes(writes) => {
                Some((id, writes.iter().flat_map(|write| &write.pieces).map(bytes).sum()))
            }
            _ => None,
        });
        writes.collect()
    }

    /// Does the writes, one job at a time, until none is due. Returns the bytes of each job.
    fn write_all(store: &mut Store<Vec<u8>>) -> Vec<u64> {
        let mut all = Vec::new();
        loop {
            let due = writes(store);
            assert!(due.len() <= 1, "{due:?}");
            let Some((id, bytes)) = due.first().copied() else { return all };
            store.job_done(id, Output::Done);
            store.check();
            all.push(bytes);
        }
    }

    #[test]
    fn chunks_that_fill_together_are_written_a_piece_behind_each_commit() {
        let (mut store, partitions) = filled(4);
        assert_eq!(write_all(&mut store), [CHUNK], "a piece, and what the last commit allows");
        for _ in 0..3 * CHUNK / PIECE {
            store.append(partitions[0], &batch(1, 10), 0, 1);
            commit_all(&mut store);
            assert_eq!(write_all(&mut store), [PIECE]);
        }
        assert!(partitions.iter().all(|ix| store.log(*ix).active.written == CHUNK));
    }

    #[test]
    fn the_rest_is_written_once_commits_have_ceased() {
        let (mut store, _) = filled(4);
        assert_eq!(write_all(&mut store), [CHUNK]);
        store.tick(0);
        assert_eq!(store.next_deadline(), Some(STATE_DURABLE_AFTER_MS));
        store.tick(STATE_DURABLE_AFTER_MS);
        commit_all(&mut store);
        assert_eq!(write_all(&mut store), [3 * CHUNK]);
    }

    #[test]
    fn nothing_is_waited_for_where_memory_runs_out_or_commits_run_away() {
        let (mut short, _) = filled(40);
        short.shard.memory.configured = 0;
        let (mut slow, _) = filled(40);
        slow.volume.flushes.pace.committed(WRITE_BYTES_MAX);
        for store in [&mut short, &mut slow] {
            let due = writes(store);
            assert!(due.len() <= FLUSHES_MAX);
            assert_eq!(due.iter().map(|(_, bytes)| bytes).sum::<u64>(), 40 * CHUNK);
        }
    }
}
