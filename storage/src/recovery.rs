//! Starting over what a former process left: checkpoint and WAL of the current generation are drained into
//! synced segments, a new generation is prepared, and one rename makes it the current one.
//!
//! A crash before the rename repeats all of it; a crash after it finds nothing to replay. One path serves a
//! clean restart, a crash and another number of shards. Segments are never scanned.

mod dropped;
mod error;
mod gathered;
mod log_file;
mod partition;
#[cfg(test)]
mod reading_tests;
mod references;
mod replay;
#[cfg(test)]
mod restart_tests;
pub mod space;
mod uncovered;
mod wal_reuse;

use crate::checkpoint::{Bad, Checkpoint, Entry, FORGOTTEN, INCOMPLETE, Kind, PartitionState};
use crate::disk::{
    Disk, Open, block_floor, in_parallel, make_dirs_durably, read_file, remove_tree, replace_file,
};
use crate::job::{prepare_wal, use_id};
use crate::layout::{self, Current};
use crate::mutant::{self, Mutant};
use crate::store::StoreState;
use crate::survey::survey;
use crate::wal::files::FileRequest;
use crate::wal::format::FileUse;
use crate::wal::scan::{Damage, Found, Verdict, decide};
use crate::wal::writer::{FILE_BYTES_MIN, WalSettings};
use crate::wal::{Frame, Lsn};
use crate::{PartitionKey, disk};
use dropped::Dropped;
pub use error::{Error, Loss, Touched};
pub use log_file::Unreadable;
pub(crate) use log_file::{LogFile, read_wal_heads};
pub(crate) use references::References;
use replay::Replay;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use uncovered::{Uncovered, kept_bytes};
use uuid::Uuid;
pub use wal_reuse::reused_wal_files;

/// Bytes of a generation's first WAL file: small, so that starting is quick.
pub const FIRST_FILE_BYTES: u64 = 4 << 20;

/// WAL files stay in memory between their check and their replay, up to this many bytes for each partition. The replay of
/// many partitions holds them anyway. That of a few reuses one buffer, and a second read costs less than new memory.
const KEPT_BYTES_PER_PARTITION: u64 = 128 << 10;

/// What recovery is asked to do.
pub struct Plan<'a> {
    /// Shards of the generation to come.
    pub shards: u32,
    /// Which of them a partition belongs to.
    pub shard_of: &'a dyn Fn(&PartitionKey) -> u32,
    /// Whether the metadata know a topic. Data of unknown ones are set aside.
    pub knows: &'a dyn Fn(Uuid) -> bool,
    /// Whether the metadata know any topic: the folder cannot be a fresh one then.
    pub expects_data: bool,
    /// Random numbers, for use ids.
    pub random: &'a mut dyn FnMut() -> u64,
    /// Most bytes of each shard's first WAL file.
    pub first_file_bytes: u64,
    /// The time now, ms since 1970: what is replayed was appended then, as far as retention and the age of segments
    /// go, for the log does not say when it was.
    pub wall_ms: i64,
}

/// What recovery found and did.
#[derive(Debug, Default)]
pub struct Report {
    /// Frames replayed from the WAL.
    pub frames: u64,
    /// Bytes of records written to segments.
    pub bytes: u64,
    /// Commits cut from the log's end: torn, never acknowledged.
    pub discarded: usize,
    /// Log files of which the disk could not read some blocks.
    pub unreadable: Vec<Unreadable>,
    /// Topics whose data were set aside.
    pub strays: Vec<Uuid>,
    /// Partitions found.
    pub partitions: usize,
}

impl Report {
    /// Notes what the disk could not read of a log's files. Returns whether some of it lies behind the log's end.
    fn note_unreadable(
        &mut self,
        files: &[(String, FileUse)],
        unreadable: Vec<Vec<u64>>,
        verdict: &Verdict,
    ) -> bool {
        let mut is_any_at_end = false;
        for (at, ((path, _), blocks)) in files.iter().zip(unreadable).enumerate() {
            let Some(last) = blocks.last().copied() else { continue };
            let is_at_end = verdict.ends_before(at, last);
            is_any_at_end |= is_at_end;
            self.unreadable.push(Unreadable { path: path.clone(), blocks, is_at_end });
        }
        is_any_at_end
    }
}

/// A recovered data folder.
pub struct Recovered {
    /// What each shard's store starts with.
    pub shards: Vec<StoreState>,
    /// The new generation.
    pub generation: u64,
    /// What was done.
    pub report: Report,
}

impl Recovered {
    /// Partitions of which records may be missing after a crash although they were acknowledged: before they were durable, or in
    /// a block behind the log's end that the disk cannot read.
    pub fn may_lack(&self) -> impl Iterator<Item = PartitionKey> {
        let partitions = self.shards.iter().flat_map(|shard| &shard.partitions);
        partitions.filter(|partition| partition.in_memory).map(|partition| partition.key)
    }

    /// The partitions that may lack acknowledged records after a crash, because only the other replicas had to sync them.
    pub fn unverified(&self) -> impl Iterator<Item = PartitionKey> {
        let partitions = self.shards.iter().flat_map(|shard| &shard.partitions);
        partitions.filter(|partition| partition.has_quorum_durability()).map(|partition| partition.key)
    }
}

/// Recovers a data folder, fresh or not.
///
/// # Errors
/// [`Error`]; the folder is then as usable as it was before.
pub fn recover(disk: &dyn Disk, plan: &mut Plan<'_>) -> Result<Recovered, Error> {
    recover_within(disk, plan, 0, None)
}

/// As [`recover`], but it may hold `memory_bytes` of the WAL in memory. That saves writes if there are many partitions.
/// The old WAL files that fit the settings in `reuse` are kept: see [`reused_wal_files`].
///
/// # Errors
/// As for [`recover`].
pub fn recover_within(
    disk: &dyn Disk,
    plan: &mut Plan<'_>,
    memory_bytes: u64,
    reuse: Option<WalSettings>,
) -> Result<Recovered, Error> {
    for dir in [layout::WAL, layout::CHECKPOINT, layout::TOPICS, layout::STRAY] {
        disk.make_dirs(dir)?;
    }
    disk.sync_dir("")?;
    let current = read_current(disk)?;
    if current.is_none() && plan.expects_data {
        return Err(damaged_current(&format!(
            "the file is missing from a directory that held data: {RESTORE_CURRENT}"
        )));
    }
    let mut report = Report::default();
    let mut partitions = BTreeMap::new();
    if let Some(current) = current {
        let logs = read_logs(disk, current, memory_bytes, reuse.map(|wal| wal.file_bytes))?;
        let mut waiting_bytes: u64 = logs.iter().map(|log| kept_bytes(&log.kept)).sum();
        for mut log in logs {
            waiting_bytes -= kept_bytes(&log.kept);
            log.memory_bytes = memory_bytes - waiting_bytes;
            drain_shard(disk, log, &Dropped::default(), plan.wall_ms, &mut partitions, &mut report)?;
        }
    }
    partitions.retain(|key, _| (plan.knows)(key.topic));
    report.partitions = partitions.len();
    let same = mutant::on(Mutant::SameGeneration);
    let generation = current.map_or(1, |c| c.generation + u64::from(!same));
    if mutant::on(Mutant::OldGenerationRemovedEarly) {
        remove_other_generations(disk, generation)?;
    }
    let shards = begin_generation(disk, plan, generation, partitions)?;
    let new = Current { generation, shards: plan.shards };
    layout::write_current(disk, new)?;
    if let Some((old, settings)) = current.zip(reuse) {
        wal_reuse::move_files(disk, (old, new), &settings, &report.unreadable)?;
    }
    remove_other_generations(disk, generation)?;
    set_strays_aside(disk, plan, &mut report)?;
    Ok(Recovered { shards, generation, report })
}

/// What to do about a generation file that says nothing.
const RESTORE_CURRENT: &str = "restore it from a backup";

fn damaged_current(what: &str) -> Error {
    Error::damaged(layout::CURRENT.to_owned(), None, what.to_owned())
}

fn read_current(disk: &dyn Disk) -> Result<Option<Current>, Error> {
    layout::read_current(disk).map_err(|e| match e.kind() {
        io::ErrorKind::InvalidData => damaged_current(&format!("{e}: {RESTORE_CURRENT}")),
        _ => Error::Io(e),
    })
}

/// What a shard's checkpoints and WAL files hold.
struct ShardLog {
    checkpoint_dir: String,
    checkpoints: Checkpoints,
    files: Vec<(String, FileUse)>,
    /// For each file, the end of its last commit that no checkpoint covers; 0 if it has none.
    needed_bytes: Vec<u64>,
    /// For each file, the blocks that the disk cannot read.
    unreadable: Vec<Vec<u64>>,
    /// For each file, its contents if they were kept for the replay.
    kept: Vec<Option<LogFile>>,
    /// The most bytes of files to hold in memory.
    memory_bytes: u64,
    has_references: bool,
    references: References,
    verdict: Verdict,
    /// The last frame to replay. A torn batch in a segment can put it before the end of the commits.
    end: Lsn,
}

/// Reads the logs of all shards. Each thread holds one file of about `file_bytes`; those beyond the first get up to half of the
/// memory, and the shards divide the rest. Changes nothing, and returns the error of the lowest shard that has one.
fn read_logs(
    disk: &dyn Disk,
    Current { generation, shards }: Current,
    memory_bytes: u64,
    file_bytes: Option<u64>,
) -> Result<Vec<ShardLog>, Error> {
    let file_bytes = file_bytes.unwrap_or(u64::MAX);
    let threads_max = disk.parallelism().min(shards as usize) as u64;
    let helpers = (memory_bytes / 2 / file_bytes).min(threads_max.saturating_sub(1));
    let shard_bytes = (memory_bytes - helpers * file_bytes) / u64::from(shards.max(1));
    let read = |shard| Ok(read_log(disk, generation, shard, shard_bytes));
    in_parallel(disk, 1 + helpers as usize, (0..shards).collect(), read)?.into_iter().collect()
}

/// Reads a shard's log and decides where it ends. Changes nothing.
fn read_log(disk: &dyn Disk, generation: u64, shard: u32, memory_bytes: u64) -> Result<ShardLog, Error> {
    let checkpoints = read_checkpoints(disk, generation, shard)?;
    let covered = checkpoints.covered;
    let files = read_wal_heads(disk, generation, shard, covered)?;
    let kept_bytes_max = memory_bytes.min(checkpoints.states.len() as u64 * KEPT_BYTES_PER_PARTITION);
    let Uncovered { found, needed_bytes, unreadable, kept, has_references, last_direct } =
        uncovered::read(disk, &files, &checkpoints, kept_bytes_max)?;
    let verdict = decide(found, covered, checkpoints.durable)
        .map_err(|damage| describe(disk, &damage, &files, (generation, shard)))?;
    let mut references = References::new(verdict.durable);
    if has_references || last_direct > verdict.durable {
        let trusted = if has_references { 0 } else { verdict.durable };
        let first = verdict.replay.partition_point(|commit| commit.info.last_lsn() <= trusted);
        for_each_frame(disk, &files, &verdict.replay[first..], |lsn, key, frame| {
            if lsn > checkpoints.applied(&key) {
                references.note(lsn, key, frame);
            }
            Ok(())
        })?;
    }
    let end = references.judge(disk, verdict.end)?;
    let checkpoint_dir = layout::checkpoint_dir(generation, shard);
    Ok(ShardLog {
        checkpoint_dir,
        checkpoints,
        files,
        needed_bytes,
        unreadable,
        kept,
        memory_bytes,
        has_references,
        references,
        verdict,
        end,
    })
}

/// Makes what [`read_log`] found durable. A killed process can leave its last checkpoint and its last commits readable but
/// not synced. Replay deletes segments because of them, and a power loss must not undo the reason and keep the deletion.
fn sync_log(disk: &dyn Disk, log: &ShardLog) -> io::Result<()> {
    disk.sync_dir(&log.checkpoint_dir)?;
    for ((path, _), _) in log.files.iter().zip(&log.needed_bytes).filter(|(_, needed)| **needed > 0) {
        disk.open(path, Open::ReadDirect)?.sync()?;
    }
    log.references.sync_segments(disk)
}

/// Replays one shard's log over its checkpoints and adds its partitions. Returns the last LSN of its commits, which
/// includes the frames that were discarded after a torn batch.
fn drain_shard(
    disk: &dyn Disk,
    log: ShardLog,
    dropped: &Dropped,
    wall_ms: i64,
    partitions: &mut BTreeMap<PartitionKey, PartitionState>,
    report: &mut Report,
) -> Result<Lsn, Error> {
    sync_log(disk, &log)?;
    let ShardLog { checkpoints, files, unreadable, mut kept, memory_bytes, references, verdict, end, .. } =
        log;
    let may_lack = report.note_unreadable(&files, unreadable, &verdict);
    report.discarded += verdict.discarded;
    report.discarded += verdict.replay.iter().filter(|commit| commit.info.last_lsn() > end).count();
    let mut replay = Replay::new(disk, checkpoints, &references, wall_ms);
    for commits in verdict.replay.chunk_by(|a, b| a.file == b.file) {
        let head @ (path, usage) = &files[commits[0].file];
        replay.make_room(usage.file_bytes, memory_bytes)?;
        let file = Arc::new(kept[commits[0].file].take().map_or_else(|| LogFile::read(disk, path), Ok)?);
        for_each_frame_in(&file, head, commits, |lsn, key, frame| {
            if lsn <= end { replay.apply(lsn, key, frame, &file, dropped.below(&key, lsn)) } else { Ok(()) }
        })?;
    }
    report.frames += replay.frames;
    report.bytes += replay.bytes;
    for mut state in replay.finish()? {
        // The new generation says so, too: this start may end before anybody is told.
        state.in_memory |= may_lack;
        // A move between shards was interrupted.
        if let Some(twin) = partitions.remove(&state.key) {
            state.in_memory |= twin.in_memory;
            let twin = PartitionState { applied: state.applied, in_memory: state.in_memory, ..twin };
            assert!(twin == state, "{}: two shards have different logs", state.key);
        }
        partitions.insert(state.key, state);
    }
    Ok(verdict.end)
}

/// Calls `each` for every frame of these commits, in order.
fn for_each_frame(
    disk: &dyn Disk,
    files: &[(String, FileUse)],
    commits: &[Found],
    mut each: impl FnMut(Lsn, PartitionKey, &Frame<'_>) -> io::Result<()>,
) -> io::Result<()> {
    commits.chunk_by(|a, b| a.file == b.file).try_for_each(|commits| {
        let head = &files[commits[0].file];
        for_each_frame_in(&LogFile::read(disk, &head.0)?, head, commits, &mut each)
    })
}

/// The same for commits of one file that is in memory.
fn for_each_frame_in(
    file: &LogFile,
    (path, usage): &(String, FileUse),
    commits: &[Found],
    mut each: impl FnMut(Lsn, PartitionKey, &Frame<'_>) -> io::Result<()>,
) -> io::Result<()> {
    for commit in commits {
        if !file.still_holds(usage, &commit.info) {
            let text = format!(
                "{path} at byte {}: the WAL commit became unreadable during recovery",
                commit.info.position
            );
            return Err(io::Error::other(text));
        }
        let mut lsn = commit.info.first_lsn;
        for (key, frame) in Frame::decode_all(file.body(&commit.info)) {
            each(lsn, key, &frame)?;
            lsn += 1;
        }
        assert_eq!(
            lsn,
            commit.info.last_lsn() + 1,
            "a commit with a right checksum has the frames it counts"
        );
    }
    Ok(())
}

fn describe(
    disk: &dyn Disk,
    damage: &Damage,
    files: &[(String, FileUse)],
    (generation, shard): (u64, u32),
) -> Error {
    let what = format!(
        "acknowledged WAL frames (LSN {} to {}) are missing or corrupt",
        damage.first_missing, damage.durable
    );
    let (path, position) = match damage.after {
        Some(found) => (files[found.file].0.clone(), Some(found.info.position + found.info.disk_len())),
        None => (layout::wal_dir(generation, shard), None),
    };
    // What cannot even be surveyed is still refused for this damage.
    let touched = survey(disk, generation, shard).ok().and_then(|survey| survey.touched());
    Error::Damaged { path, position, what, touched }
}

/// What a shard's checkpoints say together.
#[derive(Default)]
pub(crate) struct Checkpoints {
    pub(crate) states: BTreeMap<PartitionKey, PartitionState>,
    /// Deleted partitions, with the frame that says so.
    pub(crate) deleted: BTreeMap<PartitionKey, Lsn>,
    /// The targets of moves that never became complete. They count as deleted, but may have files.
    pub(crate) incomplete: BTreeSet<PartitionKey>,
    pub(crate) covered: Lsn,
    pub(crate) durable: Lsn,
}

impl Checkpoints {
    /// The last frame of a partition that the checkpoints hold.
    pub(crate) fn applied(&self, key: &PartitionKey) -> Lsn {
        match self.states.get(key) {
            Some(state) => state.applied,
            None => self.deleted.get(key).copied().unwrap_or(self.covered),
        }
    }

    fn add(&mut self, checkpoint: Checkpoint) {
        if checkpoint.kind == Kind::Base {
            self.states.clear();
            self.deleted.clear();
            self.incomplete.clear();
        }
        self.covered = self.covered.max(checkpoint.covered);
        self.durable = self.durable.max(checkpoint.durable);
        for entry in checkpoint.entries {
            match entry {
                Entry::State(state) => {
                    self.incomplete.remove(&state.key);
                    self.states.insert(state.key, state);
                }
                Entry::Deleted { key, applied: INCOMPLETE } => {
                    self.incomplete.insert(key);
                    self.deleted.insert(key, self.covered);
                }
                Entry::Deleted { key, applied } => {
                    self.incomplete.remove(&key);
                    self.states.remove(&key);
                    self.deleted.insert(key, if applied == FORGOTTEN { self.covered } else { applied });
                }
            }
        }
    }
}

/// Reads the newest base and what follows it. Files before it may be left, in part, from before a crash: it says all that
/// they do, so whether they are whole does not matter.
pub(crate) fn read_checkpoints(disk: &dyn Disk, generation: u64, shard: u32) -> Result<Checkpoints, Error> {
    let dir = layout::checkpoint_dir(generation, shard);
    let mut all = Checkpoints::default();
    let (mut last, mut damaged) = (None, None);
    for entry in disk.list(&dir)? {
        if !entry.name.ends_with(".ckpt") {
            continue;
        }
        let checkpoint = match read_checkpoint(disk, &format!("{dir}/{}", entry.name)) {
            Ok(checkpoint) => checkpoint,
            Err(error @ Error::Damaged { .. }) => {
                damaged.get_or_insert(error);
                continue;
            }
            Err(error) => return Err(error),
        };
        match checkpoint.kind {
            Kind::Base => (last, damaged) = (Some(checkpoint.sequence), None),
            Kind::Delta if last == Some(checkpoint.sequence.wrapping_sub(1)) => {
                last = Some(checkpoint.sequence)
            }
            // Behind a hole only a base counts.
            Kind::Delta => last = None,
        }
        all.add(checkpoint);
    }
    if let Some(error) = damaged {
        return Err(error);
    }
    if last.is_none() {
        let what = "a checkpoint file is missing: the base, or a delta after it".to_owned();
        return Err(Error::damaged(dir, None, what));
    }
    Ok(all)
}

fn read_checkpoint(disk: &dyn Disk, path: &str) -> Result<Checkpoint, Error> {
    let damaged = |what: String| Error::damaged(path.to_owned(), None, what);
    let bytes = match read_file(disk, path) {
        Err(e) if disk::is_damage(&e) => return Err(damaged(format!("the checkpoint is unreadable: {e}"))),
        read => read?,
    };
    Checkpoint::decode(&bytes).map_err(|bad| match bad {
        Bad::Damaged => damaged("the checkpoint is corrupt".to_owned()),
        Bad::Newer(version) => damaged(format!("checkpoint format {version} needs a newer Ringlog")),
    })
}

/// Moves the data of topics that the metadata do not know out of the way, whole: not before the log that they
/// were replayed from is retired, or a repeated recovery would replay some of it once more beside them.
fn set_strays_aside(disk: &dyn Disk, plan: &Plan<'_>, report: &mut Report) -> Result<(), Error> {
    for entry in disk.list(layout::TOPICS)? {
        let topic = Uuid::try_parse(&entry.name).ok().filter(|_| entry.is_dir);
        if topic.is_some_and(|topic| (plan.knows)(topic)) {
            continue;
        }
        let mut to = format!("{}/{}", layout::STRAY, entry.name);
        let taken = disk.list(layout::STRAY)?;
        let mut n = 1;
        while taken.iter().any(|t| to.ends_with(&format!("/{}", t.name))) {
            to = format!("{}/{}.{n}", layout::STRAY, entry.name);
            n += 1;
        }
        disk.rename(&format!("{}/{}", layout::TOPICS, entry.name), &to)?;
        disk.sync_dir(layout::STRAY)?;
        disk.sync_dir(layout::TOPICS)?;
        report.strays.extend(topic);
    }
    Ok(())
}

/// So much room a start may count on, whatever the disk says is free: that may be beyond a quota. As much is kept for it, and
/// given up before, by all but small disks.
const ROOM_SURE_BYTES: u64 = 64 << 20;

/// Bytes of each shard's first WAL file. All together take a quarter of the room that is sure, for the old
/// generation goes only when the new one is there.
fn first_file_bytes(plan: &Plan<'_>, free: u64) -> u64 {
    let share = block_floor(free.min(ROOM_SURE_BYTES) / 4 / u64::from(plan.shards.max(1)));
    plan.first_file_bytes.min(share.max(FILE_BYTES_MIN))
}

/// Prepares everything of a new generation but the rename that makes it current.
fn begin_generation(
    disk: &dyn Disk,
    plan: &mut Plan<'_>,
    generation: u64,
    partitions: BTreeMap<PartitionKey, PartitionState>,
) -> Result<Vec<StoreState>, Error> {
    // What a crash in an earlier recovery left of the same generation was never current.
    if !mutant::on(Mutant::SameGeneration) {
        remove_tree(disk, &format!("{}/{generation}", layout::WAL))?;
    }
    remove_tree(disk, &format!("{}/{generation}", layout::CHECKPOINT))?;
    let mut dealt: Vec<Vec<PartitionState>> = (0..plan.shards).map(|_| Vec::new()).collect();
    for (key, mut state) in partitions {
        state.applied = 0;
        state.segments.iter_mut().for_each(|segment| segment.date(plan.wall_ms));
        dealt[(plan.shard_of)(&key) as usize].push(state);
    }
    let file_bytes = first_file_bytes(plan, disk.free_bytes()?);
    let mut shards = Vec::new();
    for (shard, partitions) in (0..plan.shards).zip(dealt) {
        let usage = FileUse {
            generation,
            use_id: use_id((plan.random)()),
            sequence: 1,
            file_bytes,
            first_lsn: 1,
            shard,
        };
        let request = FileRequest::whole(0, usage);
        prepare_wal(disk, &layout::wal_file(generation, shard, 0), &request)?;
        make_dirs_durably(disk, &layout::checkpoint_dir(generation, shard))?;
        let base = Checkpoint {
            kind: Kind::Base,
            generation,
            shard,
            sequence: 0,
            covered: 0,
            durable: 0,
            entries: partitions.iter().cloned().map(Entry::State).collect(),
        };
        replace_file(disk, &layout::checkpoint_file(generation, shard, 0), &base.encode())?;
        shards.push(StoreState { shard, first_file: usage, partitions, next_checkpoint: 1 });
    }
    Ok(shards)
}

fn remove_other_generations(disk: &dyn Disk, current: u64) -> io::Result<()> {
    for dir in [layout::WAL, layout::CHECKPOINT] {
        for entry in disk.list(dir)? {
            if entry.is_dir && entry.name != current.to_string() {
                remove_tree(disk, &format!("{dir}/{}", entry.name))?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    fn recover_in(dir: &std::path::Path, expects_data: bool) -> Result<Recovered, Error> {
        let mut plan = Plan {
            shards: 2,
            shard_of: &|_| 0,
            knows: &|_| true,
            expects_data,
            random: &mut || 7,
            first_file_bytes: 1 << 20,
            wall_ms: 0,
        };
        recover(&RealDisk::new(dir), &mut plan)
    }

    #[test]
    fn a_folder_that_lost_its_generation_is_not_taken_for_a_fresh_one() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(recover_in(dir.path(), false).unwrap().generation, 1, "a fresh folder");
        std::fs::remove_file(dir.path().join(layout::CURRENT)).unwrap();
        let error = recover_in(dir.path(), true).err().expect("refused");
        assert!(matches!(&error, Error::Damaged { path, .. } if path == layout::CURRENT), "{error}");
        assert!(dir.path().join("wal/1/0/00000000.wal").exists(), "nothing was changed");
    }

    /// What a start gives up for itself is all that it may count on where a quota is reached.
    #[test]
    fn first_files_take_a_part_of_the_room_that_is_sure() {
        let mut plan = Plan {
            shards: 1,
            shard_of: &|_| 0,
            knows: &|_| true,
            expects_data: true,
            random: &mut || 7,
            first_file_bytes: 4 << 20,
            wall_ms: 0,
        };
        let sizes = [1, 4, 16].map(|shards| {
            plan.shards = shards;
            first_file_bytes(&plan, u64::MAX) >> 20
        });
        assert_eq!(sizes, [4, 4, 1]);
    }

    #[test]
    fn a_damaged_generation_file_is_named_with_what_to_do() {
        let dir = tempfile::tempdir().unwrap();
        recover_in(dir.path(), false).unwrap();
        let current = dir.path().join(layout::CURRENT);
        std::fs::write(&current, "1 2 3\n").unwrap();
        let error = recover_in(dir.path(), true).err().expect("refused");
        assert!(matches!(&error, Error::Damaged { path, .. } if path == layout::CURRENT), "{error}");
        let text = error.to_string();
        assert!(
            text.starts_with("wal/CURRENT: the file is corrupt") && text.contains("restore it"),
            "{text}"
        );
        assert_eq!(std::fs::read_to_string(&current).unwrap(), "1 2 3\n", "nothing was changed");
    }
}
