//! Divides the open file limit between storage, peers and clients.
//!
//! ```text
//! | the process | executors, jobs and WALs | open segments | peers | clients |
//! ```
//!
//! A broker that cannot open a file of its own ends. So storage's part is fixed at the start, and a cluster that grows
//! takes its sockets from the clients' part.

use super::syscalls;
use ringlog_storage::reader::{PipeLimits, ReadLimits};

/// The control executor, the Raft log, listeners, HTTP, the audit log, searches and the object store.
const PROCESS: usize = 128;
/// Each shard's rings and eventfds, and the files that its jobs open briefly.
const SHARD: usize = 12;
/// The WAL files that a shard keeps open in all directories together.
pub(crate) const OPEN_WAL_FILES_MAX: usize = 16;
/// The control plane's connections with one peer.
const PEER_CONTROL: usize = 8;
/// Open segments leave room for this many clients, in a cluster of three equal brokers.
const CLIENTS_WANTED: usize = 256;
/// The fewest open segments for writing, and for reading, and the fewest clients.
const PART_MIN: usize = 64;
const WRITTEN_SEGMENTS_MAX: usize = 4096;
const READ_SEGMENTS_MAX: usize = 32_768;
/// Enough for five responses of the size that Java's consumer requests.
const PIPES_MAX: usize = 256;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Descriptors {
    limit: usize,
    /// What the process, the shards and their WALs need.
    fixed: usize,
    /// The most segments that are open for writing, in all directories together.
    pub written_segments: usize,
    /// The same for reading, with the pipes of reads.
    pub read_segments: usize,
}

impl Descriptors {
    pub fn new(limit: usize, shards: usize, directories: usize) -> Descriptors {
        let open_wal_files = OPEN_WAL_FILES_MAX.max(directories);
        let fixed = PROCESS + directories + shards * (SHARD + open_wal_files);
        let room = limit.saturating_sub(fixed + 2 * peer_sockets(shards, shards) + CLIENTS_WANTED);
        let fitted = |wanted: usize| wanted.min(room / 2).max(PART_MIN);
        Descriptors {
            limit,
            fixed,
            written_segments: fitted((limit / 16).clamp(512, WRITTEN_SEGMENTS_MAX)),
            read_segments: fitted((limit / 8).clamp(512, READ_SEGMENTS_MAX)),
        }
    }

    /// Divides the part for reading between open segments and pipes.
    pub fn limit_reads(&self, reads: ReadLimits) -> ReadLimits {
        let allowed = if syscalls::may_splice() { user_pipe_bytes() / reads.pipes.bytes } else { 0 };
        let count = (self.read_segments / 8).min(PIPES_MAX).min(allowed);
        ReadLimits {
            files: self.read_segments - 2 * count,
            pipes: PipeLimits { count, ..reads.pipes },
            ..reads
        }
    }

    fn sockets(&self) -> usize {
        self.limit.saturating_sub(self.fixed + self.written_segments + self.read_segments)
    }

    /// The most client connections beside so many sockets of peers. Peers rarely need all of theirs, so clients keep a
    /// quarter of the sockets in any case.
    pub fn clients_max(&self, peer_sockets: usize) -> usize {
        self.sockets().saturating_sub(peer_sockets).max(self.sockets() / 4).max(PART_MIN)
    }

    /// Whether all parts together can exceed the limit.
    pub fn is_overcommitted(&self, peer_sockets: usize) -> bool {
        self.clients_max(peer_sockets) + peer_sockets > self.sockets()
    }
}

/// Three quarters of the kernel's limit on one user's pipes. Beyond the limit, that user's other programs get tiny ones.
fn user_pipe_bytes() -> usize {
    let limit = std::fs::read_to_string("/proc/sys/fs/pipe-user-pages-soft").unwrap_or_default();
    match limit.trim().parse::<usize>() {
        Ok(pages @ 1..) => (pages / 4 * 3).saturating_mul(rustix::param::page_size()),
        _ => usize::MAX,
    }
}

/// The most sockets between two brokers with these shard counts.
pub(crate) fn peer_sockets(own: usize, other: usize) -> usize {
    let overlapping_pairs = if own == other { own } else { own + other - 1 };
    // A pair replicates on two lanes in both directions, and every shard has one connection for calls.
    4 * overlapping_pairs + own + other + PEER_CONTROL
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_segments_follow_the_limit_and_make_room_for_shards() {
        let segments = |(limit, shards)| {
            let budget = Descriptors::new(limit, shards, 1);
            [budget.written_segments, budget.read_segments]
        };
        assert_eq!(
            [(2048, 1), (2048, 32), (65_536, 32), (usize::MAX, 127)].map(segments),
            [[512, 512], [183, 183], [4096, 8192], [4096, 32_768]]
        );
    }

    #[test]
    fn peers_take_from_clients_until_the_limit_is_too_low() {
        let clients = |limit, shards, directories, peers: usize| {
            let budget = Descriptors::new(limit, shards, directories);
            let sockets = peers * peer_sockets(shards, shards);
            (budget.clients_max(sockets), budget.is_overcommitted(sockets))
        };
        assert_eq!(
            [0, 2, 9].map(|peers| clients(2048, 32, 1, peers)),
            [(657, false), (257, false), (164, true)]
        );
        assert_eq!(clients(2048, 127, 1, 0), (PART_MIN, true));
        assert_eq!(clients(1 << 20, 127, 12, 99), (931_786, false));
    }
}
