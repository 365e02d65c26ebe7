//! Records that go from the page cache to a socket without a copy.
//!
//! ```text
//! helper thread:  file --splice--> pipes      holds the pages
//!                 mapping of the same range   verifies the batches
//! shard:          pipes --splice--> socket    never touches the file
//! ```
//!
//! A pipe has one owner: the helper thread while it fills the pipe, and then the response. Only an empty pipe returns to the
//! pool. A socket holds the pages for longer: see [`truncation_step`](crate::disk::truncation_step).

use crate::disk::mutant::{self, Mutant};
use crate::disk::{BLOCK, Disk, FOLIO_BYTES_MAX, File, Pipe, block_floor};
use crate::read_plan::ColdRead;
use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Clone, Copy, Debug)]
pub struct PipeLimits {
    /// The most pipes. Each has two descriptors.
    pub count: usize,
    /// The size of each, in whole blocks.
    pub bytes: usize,
    /// Fewer bytes are cheaper to copy.
    pub records_bytes_min: usize,
    /// No folio crosses a multiple of this.
    pub folio_bytes_max: u64,
}

impl Default for PipeLimits {
    /// No pipes. The size is the most that an unprivileged process gets by default.
    fn default() -> PipeLimits {
        PipeLimits {
            count: 0,
            bytes: 1 << 20,
            records_bytes_min: 256 << 10,
            folio_bytes_max: FOLIO_BYTES_MAX,
        }
    }
}

/// A pool of pipes. They are created when they are first needed.
#[derive(Clone)]
pub(super) struct Pipes {
    limits: PipeLimits,
    pool: Arc<Mutex<Pool>>,
}

struct Pool {
    empty: Vec<Box<dyn Pipe>>,
    /// How many more may be created.
    allowance: usize,
}

impl Pipes {
    pub fn new(limits: PipeLimits) -> Pipes {
        assert!(limits.bytes > 0 && limits.bytes.is_multiple_of(BLOCK));
        Pipes { limits, pool: Arc::new(Mutex::new(Pool { empty: Vec::new(), allowance: limits.count })) }
    }

    fn lock(&self) -> MutexGuard<'_, Pool> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take(&self, disk: &dyn Disk) -> Option<Lease> {
        let mut pool = self.lock();
        let pipe = match pool.empty.pop() {
            Some(pipe) => pipe,
            None => {
                // A refusal uses up the allowance too, so a process at the kernel's limit stops asking.
                pool.allowance = pool.allowance.checked_sub(1)?;
                drop(pool);
                disk.pipe(self.limits.bytes).ok()?
            }
        };
        Some(Lease { pipe: Some(pipe), bytes: 0, pipes: self.clone() })
    }

    /// Pipes for a range of a segment, or `None` if it is small or too few are free. The range loses its end if that alone
    /// would need one more pipe, because it begins inside a page.
    ///
    /// A range must end before the folio that the next write may touch. That write would remove the held pages from the
    /// mapping, so other pages would be verified than are sent.
    pub fn window(&self, disk: &dyn Disk, read: &ColdRead, range: Range<u64>) -> Option<PipedWindow> {
        let PipeLimits { bytes, records_bytes_min, folio_bytes_max, .. } = self.limits;
        let is_final = read.sealed || range.end <= read.bytes - read.bytes % folio_bytes_max;
        if !is_final && !mutant::on(Mutant::PipesWrittenFolio) {
            return None;
        }
        let len = Some((range.end - range.start) as usize).filter(|len| *len >= records_bytes_min)?;
        let count = len.div_ceil(bytes);
        let leases = (0..count).map(|_| self.take(disk)).collect::<Option<_>>()?;
        let end = range.end.min(block_floor(range.start) + (count * bytes) as u64);
        Some(PipedWindow { leases, range: range.start..end, filled_to: range.start })
    }
}

/// A pipe of the pool.
struct Lease {
    /// `None` only while it is dropped.
    pipe: Option<Box<dyn Pipe>>,
    /// The bytes in the pipe.
    bytes: usize,
    pipes: Pipes,
}

impl Lease {
    fn pipe(&mut self) -> &mut dyn Pipe {
        self.pipe.as_deref_mut().expect("a lease has its pipe")
    }

    /// Removes bytes from the front of the pipe.
    fn discard(&mut self, bytes: usize) -> io::Result<()> {
        let discarded = if bytes > 0 { self.pipe().discard(bytes)? } else { 0 };
        self.bytes -= discarded;
        if discarded == bytes { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let is_empty = mutant::on(Mutant::UsedPipePooled) || self.discard(self.bytes).is_ok();
        let pipe = self.pipe.take().filter(|_| is_empty);
        let mut pool = self.pipes.lock();
        pool.allowance += usize::from(pipe.is_none());
        pool.empty.extend(pipe);
    }
}

/// A range of a file on its way into pipes.
pub(super) struct PipedWindow {
    leases: VecDeque<Lease>,
    pub range: Range<u64>,
    filled_to: u64,
}

impl PipedWindow {
    /// Adds about `piece_bytes` to the pipes. Returns whether they hold the whole range.
    pub fn fill(&mut self, file: &dyn File, piece_bytes: usize) -> io::Result<bool> {
        let (first_page, pipe_bytes) =
            (block_floor(self.range.start), self.leases[0].pipes.limits.bytes as u64);
        let piece_end = self.range.end.min(self.filled_to.saturating_add(piece_bytes as u64));
        while self.filled_to < piece_end {
            let index = (self.filled_to - first_page) / pipe_bytes;
            let len = self.range.end.min(first_page + (index + 1) * pipe_bytes) - self.filled_to;
            let lease = &mut self.leases[index as usize];
            let added = file.splice_to(self.filled_to, len as usize, lease.pipe())?;
            if added == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            lease.bytes += added;
            self.filled_to += added as u64;
        }
        Ok(self.filled_to == self.range.end)
    }

    /// Keeps a part of the filled range, unless it is too small to be worth the pipes.
    pub fn into_records(mut self, part: Range<usize>, record_count: u64) -> Option<PipedRecords> {
        assert!(self.filled_to == self.range.end && self.range.start + part.end as u64 <= self.range.end);
        if part.len() < self.leases[0].pipes.limits.records_bytes_min {
            return None;
        }
        let memory = (self.range.end - self.range.start) as usize;
        let mut skipped = part.start;
        for lease in &mut self.leases {
            let bytes = skipped.min(lease.bytes);
            lease.discard(bytes).ok()?;
            skipped -= bytes;
        }
        self.leases.retain(|lease| lease.bytes > 0);
        Some(PipedRecords { leases: self.leases, len: part.len(), unsent: part.len(), memory, record_count })
    }
}

/// Verified batches in pipes. The last pipe may have other bytes behind them.
pub struct PipedRecords {
    leases: VecDeque<Lease>,
    len: usize,
    unsent: usize,
    memory: usize,
    /// An [estimate](crate::batch::estimate_records).
    pub record_count: u64,
}

impl PipedRecords {
    /// Their size, including what has been sent.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn unsent_bytes(&self) -> usize {
        self.unsent
    }

    /// The most bytes of the page cache that they hold.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.memory
    }

    /// Sends the next bytes, at most `bytes_max`, and returns their number. `send` gets a pipe and the most that it may take
    /// from that.
    ///
    /// # Errors
    /// The error of `send`.
    pub fn send(
        &mut self,
        bytes_max: usize,
        send: impl FnOnce(&mut dyn Pipe, usize) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let lease = self.leases.front_mut().expect("some bytes are not sent");
        let len = bytes_max.min(self.unsent).min(lease.bytes);
        let sent = send(lease.pipe(), len)?;
        lease.bytes -= sent;
        self.unsent -= sent;
        self.leases.pop_front_if(|lease| lease.bytes == 0);
        Ok(sent)
    }
}

#[cfg(test)]
mod tests;
