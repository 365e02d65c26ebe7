//! How many requests a broker runs at once, with how much memory, and in which order.

use std::collections::{BTreeMap, VecDeque};

/// Searches use at most this fraction of the memory total.
const MEMORY_TOTAL_PART: u64 = 8;
/// What a request needs whatever its batches are: patterns, an index build, and its response in three forms.
const REQUEST_BYTES: usize = 16 << 20;
/// A request holds two reads, a codec's window and one record.
const BATCH_COPIES: usize = 4;
/// Another request runs at once only if all keep this limit, which is the window of zstd at level 19.
const BATCH_BYTES_WANTED: usize = 8 << 20;
const BATCH_BYTES_MIN: usize = 2 << 20;
const READ_BYTES_MAX: usize = 4 << 20;
const DEFAULT_THREADS_MAX: usize = 8;

/// The limits of one request.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The size of a read, unless its first batch is larger.
    pub read_bytes: usize,
    /// A larger batch, decompressed record or codec window is a gap.
    pub batch_bytes: usize,
    /// The request ends once it has read this much.
    pub request_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// Threads that compute. With 0, search is disabled.
    pub threads: usize,
    /// Requests that run at once. They outnumber the threads, because lookups mostly wait for the disk.
    pub requests: usize,
    pub limits: Limits,
}

impl Capacity {
    /// `threads` is `ringlog.search.threads`, if it is set.
    pub fn new(threads: Option<u64>, cores: usize, memory_total_bytes: u64) -> Capacity {
        let threads = threads.map_or((cores / 2).clamp(1, DEFAULT_THREADS_MAX), |set| set as usize);
        let memory = (memory_total_bytes / MEMORY_TOTAL_PART) as usize;
        let requests =
            (memory / (REQUEST_BYTES + BATCH_COPIES * BATCH_BYTES_WANTED)).clamp(1, 2 * threads + 2);
        let batch_bytes =
            ((memory / requests).saturating_sub(REQUEST_BYTES) / BATCH_COPIES).max(BATCH_BYTES_MIN);
        let read_bytes = READ_BYTES_MAX.min(batch_bytes / 2);
        Capacity { threads, requests, limits: Limits { read_bytes, batch_bytes, request_bytes: u64::MAX } }
    }
}

/// Waiting requests. Principals take turns, however many requests each has. A connection has at most one here.
pub struct Turns<T> {
    order: VecDeque<String>,
    waiting: BTreeMap<String, VecDeque<T>>,
}

impl<T> Default for Turns<T> {
    fn default() -> Turns<T> {
        Turns { order: VecDeque::new(), waiting: BTreeMap::new() }
    }
}

impl<T> Turns<T> {
    pub fn push(&mut self, principal: &str, request: T) {
        let queue = self.waiting.entry(principal.to_owned()).or_default();
        if queue.is_empty() {
            self.order.push_back(principal.to_owned());
        }
        queue.push_back(request);
    }

    pub fn pop(&mut self) -> Option<T> {
        let principal = self.order.pop_front()?;
        let queue = self.waiting.get_mut(&principal).expect("a principal in the order has requests");
        let request = queue.pop_front();
        if queue.is_empty() {
            self.waiting.remove(&principal);
        } else {
            self.order.push_back(principal);
        }
        request
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_requests_together_stay_within_their_part_of_the_memory() {
        for (cores, mib, expected) in
            [(1, 192, (1, 1)), (2, 8192, (1, 4)), (64, 1024, (8, 2)), (64, 65_536, (8, 18))]
        {
            let Capacity { threads, requests, limits } = Capacity::new(None, cores, mib << 20);
            assert_eq!((threads, requests), expected);
            let bytes = requests * (REQUEST_BYTES + BATCH_COPIES * limits.batch_bytes);
            assert!(bytes as u64 <= (mib << 20) / MEMORY_TOTAL_PART);
        }
    }

    #[test]
    fn principals_take_turns() {
        let mut turns = Turns::default();
        ["a", "a", "a", "b", "c", "b"]
            .into_iter()
            .zip(0..)
            .for_each(|(user, request)| turns.push(user, request));
        assert_eq!(std::iter::from_fn(|| turns.pop()).collect::<Vec<_>>(), [0, 3, 4, 1, 5, 2]);
        assert!(turns.waiting.is_empty());
    }
}
