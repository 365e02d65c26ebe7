//! Removing files, in small steps: one file at a time, so that thousands of partitions that are deleted, or segments
//! that retention lets go of, never stand before what must be written.
//!
//! One step runs at a time. The I/O scheduler paces the steps by [`Removals::debt`]. Directories are synced once for many
//! partitions.
//!
//! ```text
//! segments below the log start:  remove a file, and again --> sync the partition's folder
//! those that are kept for reuse: rename the file --> drop its page cache --> sync with the others
//! a deleted partition:           list its folder --> remove a file, and again --> remove the folder --> sync the
//!                                folders above, for up to UNSYNCED_MAX partitions together
//! ```

use super::PartitionIx;
use super::jobs::{Jobs, Out};
use super::last_block::LastBlocks;
use super::logs::Logs;
use crate::PartitionKey;
use crate::background::Debt;
use crate::job::Work;
use crate::layout;
use crate::mutant::{self, Mutant};
use crate::wal::Lsn;
use std::collections::VecDeque;

/// Debt rises over this range of waiting segments: small ones can be written faster than their turns come.
const DEBT_SEGMENTS: (usize, usize) = (256, 2048);
/// Removed partitions whose folders' folders are synced together.
const UNSYNCED_MAX: usize = 64;

/// Segments below the log start, to be removed once the frame that moved it is durable.
struct Dropped {
    lsn: Lsn,
    partition: PartitionIx,
    bases: Vec<i64>,
}

/// What is being removed.
enum Current {
    Segments {
        partition: PartitionIx,
        bases: Vec<i64>,
        /// How many replaced segments go with them.
        replaced: usize,
        files: VecDeque<String>,
        /// The segments that become spare files instead, and the steps for that.
        kept: Vec<i64>,
        keeping: VecDeque<Work>,
    },
    /// Its files are not known before its folder is listed.
    Partition { partition: PartitionIx, files: Option<VecDeque<String>> },
}

/// A step that is out.
pub(super) enum Step {
    List,
    File,
    /// The folder of segments that were removed.
    SyncSegments,
    Folder,
    /// The folders above those of removed partitions.
    SyncPartitions(Vec<PartitionIx>),
}

/// What removals wait for in the rest of the volume.
pub(super) struct Conditions<'a> {
    /// The last durable frame.
    pub durable: Lsn,
    /// The WAL is stalled, or large enough for a checkpoint.
    pub wal_wants_room: bool,
    pub last_blocks: &'a LastBlocks,
    /// The log for whose sealed segment an index file is being written.
    pub index_write: Option<PartitionIx>,
}

impl Conditions<'_> {
    /// The last frame whose removals may be carried out.
    fn removable(&self) -> Lsn {
        if mutant::on(Mutant::RemoveEarly) { Lsn::MAX } else { self.durable }
    }
}

/// See the module's documentation.
#[derive(Default)]
pub(super) struct Removals {
    dropped: VecDeque<Dropped>,
    deletions: VecDeque<(Lsn, PartitionIx)>,
    current: Option<Current>,
    /// Deleted partitions whose folder is gone, but not durably.
    unsynced: Vec<PartitionIx>,
    /// A move waits until a deleted partition is gone.
    is_awaited: bool,
    is_out: bool,
}

impl Removals {
    /// Removes the partition's segments that compaction has replaced and that no checkpoint names any more.
    pub fn remove_replaced(&mut self, partition: PartitionIx) {
        self.dropped.push_back(Dropped { lsn: 0, partition, bases: Vec::new() });
    }

    pub fn is_empty(&self) -> bool {
        self.current.is_none() && self.dropped.is_empty() && !self.deletes()
    }

    /// Whether segments of the partition are being removed.
    pub fn has_segments_of(&self, ix: PartitionIx) -> bool {
        matches!(self.current, Some(Current::Segments { partition, .. }) if partition == ix)
    }

    /// All of the partition's files go otherwise.
    pub fn forget_segments_of(&mut self, ix: PartitionIx) {
        self.dropped.retain(|dropped| dropped.partition != ix);
    }

    /// Log `ix` has moved to another volume, and `old` stands for its files here.
    pub fn on_log_moved(&mut self, ix: PartitionIx, old: PartitionIx) {
        self.forget_segments_of(ix);
        if let Some(Current::Segments { partition, .. }) = &mut self.current
            && *partition == ix
        {
            *partition = old;
        }
    }

    /// Deleted partitions inherit `wal_debt`, because they hold WAL frames until their files are gone.
    #[inline]
    pub fn debt(&self, wal_debt: Debt) -> Debt {
        let (from, to) = DEBT_SEGMENTS;
        let under_way = match &self.current {
            Some(Current::Segments { bases, replaced, kept, .. }) => bases.len() + replaced + kept.len(),
            _ => 0,
        };
        // Each entry has one at least, and the queue may be long: its first ones are enough.
        let first = self.dropped.iter().take(to);
        let waiting = under_way + first.map(|dropped| dropped.bases.len().max(1)).sum::<usize>();
        let backlog = Debt::between(waiting as u64, from as u64, to as u64);
        if self.deletes() { backlog.max(wal_debt) } else { backlog }
    }

    /// Whether there are deleted partitions that are not durably gone.
    fn deletes(&self) -> bool {
        let is_under_way = matches!(self.current, Some(Current::Partition { .. }));
        is_under_way || !self.deletions.is_empty() || !self.unsynced.is_empty()
    }

    /// Removes segments' files once frame `lsn` is durable.
    pub fn remove_later(&mut self, lsn: Lsn, partition: PartitionIx, bases: Vec<i64>) {
        if !bases.is_empty() {
            self.dropped.push_back(Dropped { lsn, partition, bases });
        }
    }

    /// Puts deleted partitions before expired segments, of which there may always be more.
    pub fn prefer_deletions(&mut self) {
        self.is_awaited = self.deletes();
    }

    /// Removes a deleted partition once frame `lsn` is durable.
    pub fn delete_later(&mut self, lsn: Lsn, partition: PartitionIx) {
        self.deletions.push_back((lsn, partition));
    }

    /// Starts the next step, if no job needs the files.
    pub fn plan(&mut self, logs: &mut Logs, jobs: &mut Jobs, conditions: &Conditions<'_>) {
        if !self.is_out
            && let Some((work, step)) = self.next_step(logs, conditions)
        {
            self.is_out = true;
            jobs.start(work, Out::Remove(step));
        }
    }

    fn next_step(&mut self, logs: &mut Logs, conditions: &Conditions<'_>) -> Option<(Work, Step)> {
        let unsynced_max = if self.is_awaited { 1 } else { UNSYNCED_MAX };
        // The sync drops those logs, and the current removal may belong to one of them.
        if self.current.is_none() && self.unsynced.len() >= unsynced_max {
            return Some(self.sync_partitions(logs));
        }
        if self.current.is_none() {
            // What holds the WAL goes first where its room is wanted.
            let first = if conditions.wal_wants_room || self.is_awaited {
                self.next_deletion(logs, conditions)
            } else {
                None
            };
            self.current = first
                .or_else(|| self.next_dropped(logs, conditions))
                .or_else(|| self.next_deletion(logs, conditions));
        }
        if let Some(Current::Segments { keeping, .. }) = &mut self.current
            && let Some(work) = keeping.pop_front()
        {
            return Some((work, Step::File));
        }
        if let Some(path) = self.next_file() {
            return Some((Work::RemoveFile { path }, Step::File));
        }
        let dir = |partition: &PartitionIx| layout::partition_dir(&logs[*partition].key);
        match &self.current {
            None if self.unsynced.is_empty() => None,
            None => Some(self.sync_partitions(logs)),
            Some(Current::Segments { partition, kept, .. }) => {
                let mut dirs = vec![dir(partition)];
                if !kept.is_empty() {
                    // Direct writes to a reused file rely on the whole path.
                    dirs.extend([layout::topic_dir(logs[*partition].key.topic), layout::TOPICS.to_owned()]);
                }
                Some((Work::SyncGone { dirs }, Step::SyncSegments))
            }
            Some(Current::Partition { partition, files: None }) => {
                Some((Work::ListFolder { dir: dir(partition) }, Step::List))
            }
            Some(Current::Partition { partition, files: Some(_) }) => {
                Some((Work::RemoveFolder { dir: dir(partition) }, Step::Folder))
            }
        }
    }

    fn next_file(&mut self) -> Option<String> {
        match self.current.as_mut()? {
            Current::Segments { files, .. } | Current::Partition { files: Some(files), .. } => {
                files.pop_front()
            }
            Current::Partition { files: None, .. } => None,
        }
    }

    /// The folders above those that are gone.
    fn sync_partitions(&mut self, logs: &Logs) -> (Work, Step) {
        let gone = std::mem::take(&mut self.unsynced);
        let mut dirs: Vec<String> = gone.iter().map(|ix| layout::topic_dir(logs[*ix].key.topic)).collect();
        dirs.sort();
        dirs.dedup();
        dirs.push(layout::TOPICS.to_owned());
        (Work::SyncGone { dirs }, Step::SyncPartitions(gone))
    }

    /// The next segments whose frame is durable.
    fn next_dropped(&mut self, logs: &mut Logs, conditions: &Conditions<'_>) -> Option<Current> {
        let durable = conditions.removable();
        let mut at = 0;
        loop {
            let dropped = self.dropped.get(at).filter(|dropped| dropped.lsn <= durable)?;
            match logs.get(dropped.partition) {
                // They went with their partition. It is seen only here, as the queue may be long.
                None => drop(self.dropped.remove(at)),
                Some(log)
                    if log.truncation.is_some()
                        || log.damage.is_swapping
                        || conditions.index_write == Some(dropped.partition)
                        || conditions.last_blocks.is_loading(dropped.partition) =>
                {
                    at += 1
                }
                Some(_) => break,
            }
        }
        let Dropped { partition, bases, .. } = self.dropped.remove(at)?;
        let log = &mut logs[partition];
        let (kept, bases): (Vec<_>, Vec<_>) =
            bases.into_iter().partition(|base| log.directory.spares.contains(*base));
        let keeping = kept.iter().flat_map(|base| keeping_steps(&log.key, *base)).collect();
        let removable = log.cleaning.take_removable().files;
        let replaced = removable.iter().filter(|path| path.ends_with(".log")).count();
        let segments = bases.iter().map(|base| log.state.compaction.segment(*base));
        let files = segments.flat_map(|id| id.files(&log.key)).chain(removable).collect();
        Some(Current::Segments { partition, bases, replaced, files, kept, keeping })
    }

    /// The next deleted partition whose frame is durable.
    fn next_deletion(&mut self, logs: &Logs, conditions: &Conditions<'_>) -> Option<Current> {
        let durable = conditions.removable();
        let ready = self.deletions.iter().take_while(|(lsn, _)| *lsn <= durable);
        let is_in_use = |ix: PartitionIx| {
            logs[ix].flushing
                || logs[ix].cleaning.pass_cuts.is_some()
                || conditions.last_blocks.is_loading(ix)
        };
        let at = ready.clone().position(|(_, ix)| !is_in_use(*ix))?;
        let (_, partition) = self.deletions.remove(at)?;
        Some(Current::Partition { partition, files: None })
    }

    /// A folder was listed.
    pub fn directory_listed(&mut self, found: Vec<String>) {
        match &mut self.current {
            Some(Current::Partition { files, .. }) => *files = Some(found.into()),
            _ => unreachable!("a deleted partition's folder was listed"),
        }
        self.is_out = false;
    }

    /// A step is done. Returns the deleted partitions whose directories are now durably removed.
    pub fn step_done(&mut self, logs: &mut Logs, step: Step) -> Vec<PartitionIx> {
        assert!(std::mem::take(&mut self.is_out), "the step was started");
        match step {
            Step::List => unreachable!("it gives what it found"),
            Step::File => {}
            Step::SyncSegments => {
                let Some(Current::Segments { partition, bases, kept, .. }) = self.current.take() else {
                    unreachable!("the folder of what was removed was synced")
                };
                let log = &mut logs[partition];
                kept.into_iter().for_each(|base| log.directory.spares.on_renamed(base));
                log.dropped.retain(|s| !bases.contains(&s.base));
                let first = log.dropped.first().map_or(log.first_segment(), |s| s.base);
                log.state.compaction.revisions.retain(|base, _| *base >= first);
            }
            Step::Folder => {
                let Some(Current::Partition { partition, .. }) = self.current.take() else {
                    unreachable!("a deleted partition's folder was removed")
                };
                self.unsynced.push(partition);
            }
            Step::SyncPartitions(gone) => {
                self.is_awaited = false;
                return gone;
            }
        }
        Vec::new()
    }
}

/// Two steps, because the shell unmaps the segment after the first, and mapped pages cannot be dropped.
fn keeping_steps(key: &PartitionKey, base: i64) -> [Work; 2] {
    let (log, spare) = (layout::segment_file(key, base), layout::spare_file(key, base));
    let remove =
        layout::segment_files(key, base).into_iter().filter(|path| *path != log && *path != spare).collect();
    [Work::KeepSpare { log, spare: spare.clone(), remove }, Work::DropCache { path: spare }]
}

#[cfg(test)]
mod tests;
