//! Locked memory (`RLIMIT_MEMLOCK`). The kernel charges io_uring's rings and registered buffers to it, and counts all
//! processes of a user together.
//!
//! An executor cannot run without its rings, but it can without registered buffers. glommio always tries to register
//! them, so the first executors could use up the memory that later ones need for their rings. [`Reserved`] prevents that.

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use ringlog_platform::owner;

/// glommio starts no executor under a lower limit, not even for root.
pub(super) const LIMIT_BYTES_MIN: u64 = 512 << 10;
/// Memory of each executor that the kernel knows beforehand, for WAL commits.
pub(crate) const REGISTERED_BYTES: usize = 8 << 20;
/// The rings that glommio creates for an executor. The kernel charges the registered buffers once for each.
const GLOMMIO_RINGS: u64 = 3;
/// The two mappings of one of those: the submission entries, and the queues with the completion entries.
const GLOMMIO_RING_BYTES: [u64; 2] = [8 << 10, 5 << 10];
/// The same for a shard's own ring.
const OWN_RING_BYTES: [u64; 2] = [4 << 10, 5 << 10];
/// How to raise the limit.
pub(crate) const FIX: &str = "raise it with `ulimit -l` or LimitMEMLOCK= in the service unit";

/// The locked memory for the rings of so many executors.
pub(super) fn ring_bytes(executors: u64) -> u64 {
    executors.saturating_mul(executor_ring_bytes(super::page_bytes()))
}

/// The kernel charges each mapping in whole pages. One more page is for short-lived probes.
fn executor_ring_bytes(page_bytes: u64) -> u64 {
    let pages = |mappings: [u64; 2]| mappings.iter().map(|bytes| bytes.div_ceil(page_bytes)).sum::<u64>();
    (GLOMMIO_RINGS * pages(GLOMMIO_RING_BYTES) + pages(OWN_RING_BYTES) + 1) * page_bytes
}

/// The most that one executor is charged for its registered buffers: every huge page that they touch, in full.
fn registered_bytes_max(huge_page_bytes: u64) -> u64 {
    GLOMMIO_RINGS * ((REGISTERED_BYTES as u64).div_ceil(huge_page_bytes) + 1) * huge_page_bytes
}

/// The hard limit, to which the broker raises the soft one.
fn limit() -> u64 {
    getrlimit(Resource::RLIMIT_MEMLOCK).map_or(u64::MAX, |(_, hard)| hard)
}

/// Whether this process may lock no more than so many bytes.
pub(crate) fn is_at_most(bytes: u64) -> bool {
    owner::user() != 0 && limit() <= bytes
}

/// The most shards whose rings fit the limit, beside those of the control executor. It can be 0.
pub(super) fn shards_max() -> u64 {
    if owner::user() == 0 { u64::MAX } else { (limit() / ring_bytes(1)).saturating_sub(1) }
}

/// Keeps the soft limit lowered while one executor is created.
pub(crate) struct Reserved {
    hard: u64,
}

impl Reserved {
    /// Reserves the rings of `later` executors, out of `executors` in all. Returns `None` if the limit has room for
    /// everything, or cannot be changed.
    pub(crate) fn for_rings(later: usize, executors: usize) -> Option<Reserved> {
        let hard = limit();
        if hard / executors as u64 >= registered_bytes_max(super::huge_page_bytes()) + ring_bytes(1) {
            return None;
        }
        let soft = hard.saturating_sub(ring_bytes(later as u64)).max(LIMIT_BYTES_MIN);
        setrlimit(Resource::RLIMIT_MEMLOCK, soft, hard).ok().map(|()| Reserved { hard })
    }
}

impl Drop for Reserved {
    fn drop(&mut self) {
        // The same call has just succeeded.
        let _ = setrlimit(Resource::RLIMIT_MEMLOCK, self.hard, self.hard);
    }
}

/// The cause and the fix where io_uring reports ENOMEM.
pub(crate) fn exhausted() -> String {
    match limit() {
        u64::MAX => {
            "the kernel is out of memory for io_uring rings: free memory, or use fewer --shards".to_owned()
        }
        limit => format!(
            "the locked memory limit of {} KiB, which all processes of this user share, is exhausted: {FIX}",
            limit / 1024
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_charges_follow_the_page_size() {
        assert_eq!([4, 16, 64].map(|kib| executor_ring_bytes(kib << 10) >> 10), [64, 144, 576]);
        assert_eq!([2, 32, 512].map(|mib| registered_bytes_max(mib << 20) >> 20), [30, 192, 3072]);
    }
}
