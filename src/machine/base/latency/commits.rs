//! When the commits of a shard's log were written: an append in one of them waited for that.

use super::{Stage, Trace};
use ringlog_storage::wal::Lsn;
use std::cell::Cell;
use std::collections::VecDeque;

/// Commits that are remembered: those that someone may still wait for followers of. An append in an older one is said to
/// have waited for its replicas alone.
const KEPT: usize = 256;

#[derive(Clone, Copy, Debug, Default)]
struct Commit {
    last_lsn: Lsn,
    begun_ns: u64,
    /// It and all before it are on the disk; 0 until then.
    durable_ns: u64,
}

/// An append whose answer waits.
#[derive(Clone, Copy, Debug)]
pub struct Appended {
    /// Its frame in the log.
    pub lsn: Lsn,
    /// When its shard took it up.
    pub taken_ns: u64,
    /// When it was appended.
    pub appended_ns: u64,
}

/// What became of an append, and when.
#[derive(Clone, Copy, Debug, Default)]
pub struct Done {
    /// Its shard took it up.
    pub taken_ns: u64,
    /// It was appended.
    pub appended_ns: u64,
    /// Its commit began to be written.
    pub logged_ns: u64,
    /// Its commit was durable.
    pub durable_ns: u64,
    /// All replicas in sync had it; 0 where none were waited for.
    pub replicated_ns: u64,
    /// The last of them.
    pub last_replica: i32,
}

/// See the file's documentation. Times are of any clock, ns.
#[derive(Debug, Default)]
pub struct Commits {
    kept: VecDeque<Commit>,
    /// The last frame of those that are forgotten.
    forgotten: Lsn,
    /// The durable commit that was asked for last, and the last frame before it: what it holds is answered together.
    found: Cell<(Lsn, Commit)>,
}

impl Commits {
    /// A commit is being written; this is its last frame.
    #[inline]
    pub fn begins(&mut self, last_lsn: Lsn, now_ns: u64) {
        if self.kept.len() == KEPT {
            self.forgotten = self.kept.pop_front().map_or(self.forgotten, |commit| commit.last_lsn);
        }
        self.kept.push_back(Commit { last_lsn, begun_ns: now_ns, durable_ns: 0 });
    }

    /// Everything up to this frame is on the disk.
    #[inline]
    pub fn end(&mut self, durable: Lsn, now_ns: u64) {
        let ended = self.kept.iter_mut().rev().skip_while(|commit| commit.last_lsn > durable);
        ended.take_while(|commit| commit.durable_ns == 0).for_each(|commit| commit.durable_ns = now_ns);
    }

    /// When an append that is answered now was written. `replicated` is when its replicas had it, and which was the last;
    /// none where none were waited for.
    #[must_use]
    #[inline]
    pub fn done(&self, appended: Appended, replicated: Option<(u64, i32)>) -> Done {
        let Appended { lsn, taken_ns, appended_ns } = appended;
        let Commit { begun_ns: logged_ns, durable_ns, .. } = self.commit_of(lsn);
        let (replicated_ns, last_replica) = replicated.unwrap_or_default();
        Done { taken_ns, appended_ns, logged_ns, durable_ns, replicated_ns, last_replica }
    }

    /// The commit that a frame is in; one without times where it has not begun, or is forgotten and was not asked for last.
    fn commit_of(&self, lsn: Lsn) -> Commit {
        let (before, found) = self.found.get();
        if lsn > before && lsn <= found.last_lsn {
            return found;
        }
        let at = self.kept.partition_point(|commit| commit.last_lsn < lsn);
        let Some(commit) = self.kept.get(at).filter(|_| lsn > self.forgotten) else {
            return Commit::default();
        };
        if commit.durable_ns > 0 {
            let before = at.checked_sub(1).map_or(self.forgotten, |before| self.kept[before].last_lsn);
            self.found.set((before, *commit));
        }
        *commit
    }
}

impl Trace {
    /// Marks what became of an append.
    #[inline]
    pub fn mark_done(&mut self, done: &Done) {
        self.mark(Stage::Forward, done.taken_ns);
        self.mark(Stage::Append, done.appended_ns);
        self.mark(Stage::Log, done.logged_ns);
        self.mark(Stage::Sync, done.durable_ns);
        self.mark(Stage::Replicate, done.replicated_ns);
    }

    /// As [`mark_done`](Self::mark_done), for an append whose commit had to wait for a turn at the drive.
    pub fn mark_done_in_turn(&mut self, done: &Done) {
        self.mark(Stage::Forward, done.taken_ns);
        self.mark(Stage::Append, done.appended_ns);
        self.mark(Stage::Drive, done.logged_ns);
        self.mark_done(done);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn times(commits: &Commits, lsn: Lsn) -> (u64, u64) {
        let done = commits.done(Appended { lsn, taken_ns: 1, appended_ns: 2 }, None);
        (done.logged_ns, done.durable_ns)
    }

    #[test]
    fn an_append_has_the_times_of_its_commit() {
        let mut commits = Commits::default();
        commits.begins(4, 100);
        commits.begins(9, 110);
        commits.begins(12, 120);
        assert_eq!([1, 4, 5, 12, 13].map(|lsn| times(&commits, lsn).0), [100, 100, 110, 120, 0]);
        // The second is on the disk before the first: it counts from when both are.
        commits.end(9, 200);
        commits.end(12, 300);
        assert_eq!([4, 9, 10].map(|lsn| times(&commits, lsn).1), [200, 200, 300]);
    }

    #[test]
    fn of_what_is_forgotten_no_other_time_is_told() {
        let mut commits = Commits::default();
        for n in 1..=KEPT as u64 + 3 {
            commits.begins(10 * n, n);
        }
        assert_eq!([30, 31].map(|lsn| times(&commits, lsn).0), [0, 4]);
    }
}
