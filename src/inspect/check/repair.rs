//! Repairs that get a broker going again, each giving up no more than was accepted by name.
//!
//! Indexes that are wrong are removed: they are built again. Lost aborted ranges are rebuilt from the segments.
//! A hole in a log is cut, if every partition that loses by
//! it is named; then the data are recovered as at a start, and every partition that is named and damaged is cut
//! before its first damage by writing the checkpoint that recovery made once more. What is cut off a segment is copied
//! to `stray/damaged/` before that, and segments behind it are moved there after it. So a crash in between, and even a
//! start, loses nothing: at worst unreferenced files remain. Such a start does delete the discarded segments that
//! compaction has rewritten.
//!
//! Who names a partition so that the log may be cut accepts what that costs. Damage in segments is left for another run
//! then: it may cost far more. So it is, too, where the run before was interrupted: see `unfinished.rs`.
//!
//! Other replicas may hold what is given up: `VERSION` says of which partitions, before anything is cut, and the next
//! start tells the controller, so that this broker leads none of them before it has copied what it lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use ringlog_storage::PartitionKey;
use ringlog_storage::checkpoint::{Checkpoint, Entry, PartitionState, SegmentState};
use ringlog_storage::disk::{
    Disk, Open, beside, cut_to_blocks, make_dirs_durably, parent, read_file, remove_tree, replace_file,
};
use ringlog_storage::layout::{self, Current, SegmentId};
use ringlog_storage::recovery::{FIRST_FILE_BYTES, Plan, recover};
use ringlog_storage::salvage::{Part, SegmentWalk};
use ringlog_storage::survey::{copy_range, cut};
use uuid::Uuid;

use super::directories::Role;
use super::look::{Folder, look};
use super::report::{Finding, Offsets, Repair, Report};
use super::segments::exists;
use super::{transactions, unfinished};
use ringlog_client::failure::Failure;
use ringlog_client::partition;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::control_plane::files::version_file;
use ringlog_machine::data_plane::key_index as index;
use ringlog_platform::clock::wall_ms;

const RETRY: &str = "fix the cause and run the same command again; do not change stray/damaged/ until then";

/// Refuses a repair that is impossible or not accepted. Returns the named partitions, and the shards whose WAL it truncates.
pub fn validate(
    folder: &Folder,
    report: &Report,
    accept_loss: &[String],
) -> Result<(BTreeSet<PartitionKey>, Vec<u32>), Failure> {
    let accepted = accepted(folder, report, accept_loss)?;
    if folder.blind || !folder.has_image {
        return Err(Failure::failed(
            "nothing was changed: --repair cannot fix missing or corrupt metadata, wal/CURRENT, checkpoints or WAL \
             file headers; run `ringlog check` without --repair to see the file and the fix",
        ));
    }
    let cuts = cuts_wanted(report, &accepted)?;
    Ok((accepted, cuts))
}

/// Repairs what was found and accepted. Returns a line for each thing done, and what is left.
pub fn repair(
    disk: &dyn Disk,
    folder: &Folder,
    report: &Report,
    accept_loss: &[String],
) -> Result<(Vec<String>, Report), Failure> {
    let (accepted, cuts) = validate(folder, report, accept_loss)?;
    // Or the run before did, and was interrupted.
    let cuts_logs = !cuts.is_empty() || folder.unfinished.is_some();
    let truncates = report.findings.iter().any(|f| {
        matches!(f.repair, Repair::Truncate { .. }) && f.loses.iter().all(|o| accepted.contains(&o.key))
    });
    let failed = |e: io::Error| {
        Failure::failed(format!("the repair failed: {e}; fix the cause and run the same command again"))
    };
    let left = || look(disk).map(|(_, left)| left).map_err(failed);
    let mut done = Vec::new();
    for finding in report.findings.iter().filter(|f| f.repair == Repair::RemoveIndex) {
        disk.remove_file(&finding.path).map_err(failed)?;
        disk.sync_dir(parent(&finding.path)).map_err(failed)?;
        done.push(format!("deleted the index {}; the broker rebuilds it", finding.path));
    }
    let recovers = truncates || cuts_logs || !to_rebuild(report).is_empty();
    let Some(current) = folder.current.filter(|_| recovers) else { return Ok((done, left()?)) };
    // The key index may describe records that are about to be truncated.
    remove_tree(disk, index::DIRECTORY).map_err(failed)?;
    let cutting = folder.cutting();
    if folder.unfinished.is_none() {
        // What an interrupted one left behind, and a start made void, would count again once something is given up.
        unfinished::forget(disk).map_err(failed)?;
    }
    if cuts_logs {
        let holes = report.findings.iter().filter(|f| matches!(f.repair, Repair::CutLog { .. }));
        // Leftovers are recorded too: the next start decides with current metadata which copy counts.
        let touched = holes.clone().flat_map(|finding| &finding.touches);
        let leftovers = touched.filter(|offsets| folder.role(&offsets.key) == Role::Leftover);
        note_lost(disk, holes.flat_map(|finding| &finding.loses).chain(leftovers)).map_err(failed)?;
        unfinished::note(disk, &cutting).map_err(failed)?;
    }
    for shard in cuts {
        done.push(cut_log(disk, folder, current, shard)?);
    }
    let generation = drain(disk, folder, current)?;
    let current = Current { generation, ..current };
    change_states(disk, current, |state| {
        Ok(cutting.starts.get(&state.key).is_some_and(|start| raise_start(state, *start)))
    })
    .map_err(failed)?;
    let now = left()?;
    done.extend(healed(&folder.image, report, &now));
    if cuts_logs {
        // Where it stays, the next run only does this once more.
        let _ = unfinished::forget(disk);
        return Ok((done, now));
    }
    // Only now is it known which of them the log has not made whole.
    let places = truncations(&now, &accepted);
    note_lost(disk, places.iter().map(|(loses, _)| *loses)).map_err(failed)?;
    for (loses, place) in places {
        done.push(truncate(disk, current, folder.shard_of(&loses.key), loses, place).map_err(failed)?);
    }
    let left = rebuild(disk, current, &folder.image, &mut done).map_err(failed)?;
    Ok((done, left))
}

/// The partitions with lost aborted ranges and intact segments.
fn to_rebuild(report: &Report) -> BTreeSet<PartitionKey> {
    let keys = report.findings.iter().filter_map(|finding| match finding.repair {
        Repair::RebuildTransactions(key) => Some(key),
        _ => None,
    });
    &keys.collect::<BTreeSet<_>>() - &damaged(report)
}

/// Rebuilds lost aborted ranges, and returns what is left.
fn rebuild(disk: &dyn Disk, current: Current, image: &Image, done: &mut Vec<String>) -> io::Result<Report> {
    let (_, report) = look(disk)?;
    let keys = to_rebuild(&report);
    if keys.is_empty() {
        return Ok(report);
    }
    change_states(disk, current, |state| match keys.contains(&state.key) {
        true => transactions::rebuild(disk, state).map(|()| true),
        false => Ok(false),
    })?;
    let names = keys.iter().map(|key| Offsets::new(image, *key, 0, 0).name());
    done.extend(names.map(|name| format!("rebuilt the aborted ranges of {name}")));
    Ok(look(disk)?.1)
}

/// Notes whose records are given up, before they are.
fn note_lost<'a>(disk: &dyn Disk, loses: impl Iterator<Item = &'a Offsets>) -> io::Result<()> {
    version_file::note_lost(disk, loses.map(|loses| (loses.key.topic, loses.key.partition)))
}

/// Where partitions that were named are to be cut, and what each loses by it.
fn truncations<'a>(report: &'a Report, accepted: &BTreeSet<PartitionKey>) -> Vec<(&'a Offsets, Place)> {
    let truncation = |finding: &'a Finding| {
        let Repair::Truncate { segment, bytes, end } = finding.repair else { return None };
        let loses = finding.loses.first().filter(|loses| accepted.contains(&loses.key))?;
        Some((loses, Place { segment, bytes, end }))
    };
    report.findings.iter().filter_map(truncation).collect()
}

/// Partitions that are to be cut.
fn damaged(report: &Report) -> BTreeSet<PartitionKey> {
    let cut = report.findings.iter().filter(|finding| matches!(finding.repair, Repair::Truncate { .. }));
    cut.filter_map(|finding| finding.loses.first()).map(|loses| loses.key).collect()
}

/// A line for each partition that recovering made whole.
fn healed(image: &Image, before: &Report, now: &Report) -> Vec<String> {
    let (before, now) = (damaged(before), damaged(now));
    let names = before.difference(&now).map(|key| Offsets::new(image, *key, 0, 0).name());
    names.map(|name| format!("restored {name} from the WAL; no records were lost")).collect()
}

/// The partitions that were named.
pub fn accepted(
    folder: &Folder,
    report: &Report,
    names: &[String],
) -> Result<BTreeSet<PartitionKey>, Failure> {
    // Frames behind a hole may be all that tells of a partition, and `VERSION` once they are cut.
    let loses = report.findings.iter().flat_map(|finding| &finding.loses).map(|offsets| offsets.key);
    let losing: BTreeSet<PartitionKey> = loses.chain(folder.given_up.iter().copied()).collect();
    let key = |name: &String| {
        let (topic, partition) = partition::split(name)?;
        let topic = folder.image.topic_id(topic).or_else(|| Uuid::try_parse(topic).ok())?;
        let key = PartitionKey { topic, partition };
        let is_known = losing.contains(&key)
            || folder.partitions.contains_key(&key)
            || folder.image.partition(topic, partition).is_some();
        is_known.then_some(key)
    };
    let wrong = |name: &String| {
        Failure::failed(format!(
            "nothing was changed: there is no partition {name}; write it as TOPIC/N or TOPIC-N"
        ))
    };
    names.iter().map(|name| key(name).ok_or_else(|| wrong(name))).collect()
}

/// The shards whose logs are to be cut: all that have a hole, or it is refused.
fn cuts_wanted(report: &Report, accepted: &BTreeSet<PartitionKey>) -> Result<Vec<u32>, Failure> {
    let mut shards = Vec::new();
    for finding in &report.findings {
        let Repair::CutLog { shard } = finding.repair else { continue };
        let missing: Vec<String> = finding
            .loses
            .iter()
            .filter(|o| !accepted.contains(&o.key))
            .map(|o| format!("--accept-loss {}", o.name()))
            .collect();
        if !missing.is_empty() {
            return Err(Failure::failed(format!(
                "nothing was changed: {} is corrupt, and truncating it may discard records of partitions that you \
                 did not name; to accept that, add {}",
                finding.path,
                missing.join(" ")
            )));
        }
        shards.push(shard);
    }
    Ok(shards)
}

/// Cuts a shard's log at its hole. Returns what was done.
fn cut_log(disk: &dyn Disk, folder: &Folder, current: Current, shard: u32) -> Result<String, Failure> {
    let hole = &folder.holes[&shard];
    let aside = format!("{}/damaged/wal-{}-{shard}", layout::STRAY, current.generation);
    cut(disk, current.generation, shard, hole, &aside)
        .map_err(|e| Failure::failed(format!("truncating the WAL failed: {e}; {RETRY}")))?;
    Ok(format!(
        "truncated the WAL of shard {shard} at LSN {}; copies of its files are in {aside}",
        hole.first_missing
    ))
}

/// Recovers the data as a start does, so that all that is good is in segments and in one checkpoint a shard.
fn drain(disk: &dyn Disk, folder: &Folder, current: Current) -> Result<u64, Failure> {
    let mut plan = Plan {
        shards: current.shards,
        shard_of: &|key| folder.shard_of(key),
        // What is on the disk may be newer than the metadata here: only a start with current ones sets topics aside.
        knows: &|_| true,
        expects_data: folder.image.topic_count() > 0,
        random: &mut || Uuid::new_v4().as_u64_pair().0,
        wall_ms: wall_ms(),
        first_file_bytes: FIRST_FILE_BYTES,
    };
    let recovered = recover(disk, &mut plan)
        .map_err(|e| Failure::failed(format!("replaying the WAL failed: {e}; {RETRY}")))?;
    Ok(recovered.generation)
}

/// Writes each shard's checkpoint, which recovery has just made, with some of the states changed. `change` says
/// whether it changed the state.
fn change_states(
    disk: &dyn Disk,
    current: Current,
    mut change: impl FnMut(&mut PartitionState) -> io::Result<bool>,
) -> io::Result<()> {
    for shard in 0..current.shards {
        let path = layout::checkpoint_file(current.generation, shard, 0);
        let mut checkpoint = Checkpoint::decode(&read_file(disk, &path)?)
            .map_err(|bad| io::Error::other(format!("cannot decode the new checkpoint {path}: {bad:?}")))?;
        let mut is_changed = false;
        for entry in &mut checkpoint.entries {
            if let Entry::State(state) = entry {
                is_changed |= change(state)?;
            }
        }
        if is_changed {
            replace_file(disk, &path, &checkpoint.encode())?;
        }
    }
    Ok(())
}

/// The log starts at `start` or later; segments wholly below it are no part of it any more.
fn raise_start(state: &mut PartitionState, start: i64) -> bool {
    if start <= state.log_start {
        return false;
    }
    state.log_start = start;
    let mut kept = state.transactions();
    kept.advance_start(start);
    transactions::store(state, &kept);
    state.high_watermark = state.high_watermark.max(start);
    state.segments.retain(|segment| segment.end > start);
    if state.segments.is_empty() {
        state.segments.push(SegmentState::empty(start));
    }
    true
}

/// Where a partition is cut.
#[derive(Clone, Copy)]
struct Place {
    /// Base offset of the damaged segment.
    segment: i64,
    /// Bytes of it that are kept.
    bytes: u64,
    /// Offset after the last record that is kept.
    end: i64,
}

/// Cuts a state; `max_timestamp` is that of what is kept of the damaged segment.
fn cut_state(state: &mut PartitionState, place: Place, max_timestamp: i64) {
    let mut compaction = state.compaction();
    compaction.truncate(place.end);
    let damaged = state.segments.iter().find(|segment| segment.base == place.segment).copied();
    state.segments.retain(|segment| segment.base < place.segment);
    if place.bytes > 0 {
        let damaged = damaged.unwrap_or(SegmentState::empty(place.segment));
        state.segments.push(SegmentState { end: place.end, bytes: place.bytes, max_timestamp, ..damaged });
    }
    // A rewritten segment is never appended to.
    if place.bytes == 0 || compaction.segment(place.segment).revision > 0 {
        state.segments.push(SegmentState::empty(place.end));
    }
    if state.end() < state.log_start {
        // The damage lies below the log start, in a segment that holds it: offsets are never given out twice.
        state.segments = vec![SegmentState::empty(state.log_start)];
    }
    let (mut epochs, mut producers) = (state.decode_epochs(), state.decode_producers());
    epochs.truncate_from_end(place.end);
    producers.truncate(place.end);
    state.epochs = PartitionState::encode_epochs(
        &epochs,
        &compaction,
        &state.transactions(),
        state.has_quorum_durability(),
    );
    state.producers.clear();
    producers.snapshot(&mut state.producers);
    state.high_watermark = state.high_watermark.min(state.end());
}

fn max_timestamp(disk: &dyn Disk, path: &str, place: Place) -> io::Result<i64> {
    let mut max = -1;
    if place.bytes > 0 {
        let mut walk = SegmentWalk::open(disk, path, place.segment, Some(place.bytes))?;
        while let Some(Part::Batch { info, .. }) = walk.next_part() {
            max = max.max(info.max_timestamp);
        }
    }
    Ok(max)
}

/// The recorded size of each segment.
fn segment_sizes(state: &PartitionState) -> BTreeMap<SegmentId, u64> {
    let compaction = state.compaction();
    state.segments.iter().map(|segment| (compaction.segment(segment.base), segment.bytes)).collect()
}

/// Cuts a partition, after its bytes from there on are safe elsewhere.
fn truncate(
    disk: &dyn Disk,
    current: Current,
    shard: u32,
    loses: &Offsets,
    place: Place,
) -> io::Result<String> {
    let key = loses.key;
    let aside = layout::damaged_dir(&key);
    make_dirs_durably(disk, &aside)?;
    // What was recorded before, and what is from now on.
    let (mut before, mut after, mut max) = (BTreeMap::new(), BTreeMap::new(), -1);
    let recorded =
        Checkpoint::decode(&read_file(disk, &layout::checkpoint_file(current.generation, shard, 0))?)
            .map_err(|bad| io::Error::other(format!("cannot decode the new checkpoint: {bad:?}")))?;
    for entry in recorded.entries {
        if let Entry::State(mut state) = entry
            && state.key == key
        {
            max = max_timestamp(disk, &state.compaction().segment(place.segment).log_file(&key), place)?;
            before = segment_sizes(&state);
            cut_state(&mut state, place, max);
            after = segment_sizes(&state);
        }
    }
    let kept = |id: SegmentId| after.get(&id).copied();
    before.retain(|id, bytes| *bytes == 0 || kept(*id) != Some(*bytes));
    for (&id, &bytes) in &before {
        // A start that comes in between may append to it.
        if let Some(kept) = kept(id).filter(|_| bytes > 0) {
            keep_copy(disk, &key, id, kept)?;
        }
        remove_derived(disk, &key, id, kept(id).unwrap_or(0))?;
    }
    change_states(disk, current, |state| {
        let is_it = state.key == key;
        if is_it {
            cut_state(state, place, max);
            transactions::truncate(disk, state)?;
        }
        Ok(is_it)
    })?;
    for (id, bytes) in before {
        take_away(disk, &key, id, bytes, kept(id))?;
    }
    Ok(format!("truncated {} at offset {}; the discarded bytes are in {aside}", loses.name(), place.end))
}

/// Copies what is cut off a segment, `kept` bytes of which stay.
fn keep_copy(disk: &dyn Disk, key: &PartitionKey, id: SegmentId, kept: u64) -> io::Result<()> {
    let path = id.log_file(key);
    if !exists(disk, &path)? {
        return Ok(());
    }
    let name = layout::damaged_file(key, id.base, kept);
    copy_range(disk, &path, kept, &beside(&name))?;
    let to = free_name(disk, name.clone())?;
    disk.rename(&beside(&name), &to)?;
    disk.sync_dir(parent(&to))
}

/// This name, or one like it that is free: what an earlier repair kept stays.
fn free_name(disk: &dyn Disk, name: String) -> io::Result<String> {
    let (mut free, mut others) = (name.clone(), 0);
    while exists(disk, &free)? {
        others += 1;
        free = format!("{name}.{others}");
    }
    Ok(free)
}

/// Takes what was cut off a segment from its place. One that goes on keeps so many bytes and is copied by now; the file of any
/// other is kept itself: there may be no room for a copy.
fn take_away(
    disk: &dyn Disk,
    key: &PartitionKey,
    id: SegmentId,
    bytes: u64,
    kept: Option<u64>,
) -> io::Result<()> {
    let path = id.log_file(key);
    if !exists(disk, &path)? {
        return Ok(());
    }
    match kept {
        Some(kept) if kept > 0 => {
            let file = disk.open(&path, Open::Direct)?;
            cut_to_blocks(&*file, kept)?;
            file.sync()?;
        }
        None if bytes > 0 => {
            let to = free_name(disk, layout::damaged_file(key, id.base, 0))?;
            disk.rename(&path, &to)?;
            disk.sync_dir(parent(&to))?;
        }
        _ => disk.remove_file(&path)?,
    }
    disk.sync_dir(parent(&path))
}

/// Removes what tells of the batches of a segment, `kept` bytes of which stay. It goes before the log is said to be shorter: a
/// broker would believe it when other batches lie there.
fn remove_derived(disk: &dyn Disk, key: &PartitionKey, id: SegmentId, kept: u64) -> io::Result<()> {
    // The producers before a segment's first record stay what they were while it has a record.
    let snapshot = (kept == 0).then(|| layout::snapshot_file(key, id.base));
    for path in snapshot.into_iter().chain([id.index_file(key)]) {
        if exists(disk, &path)? {
            disk.remove_file(&path)?;
            disk.sync_dir(parent(&path))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> PartitionState {
        let mut state = PartitionState::fresh(PartitionKey { topic: Uuid::from_u128(1), partition: 0 });
        state.segments = vec![
            SegmentState { end: 10, bytes: 100, max_timestamp: 5, ..SegmentState::empty(0) },
            SegmentState { end: 30, bytes: 200, max_timestamp: 9, appended_ms: 8, ..SegmentState::empty(10) },
        ];
        state
    }

    #[test]
    fn a_cut_keeps_what_lies_before_it() {
        let mut cut = state();
        cut_state(&mut cut, Place { segment: 10, bytes: 50, end: 14 }, 7);
        assert_eq!(
            cut.segments[1],
            SegmentState { end: 14, bytes: 50, max_timestamp: 7, ..state().segments[1] }
        );
        let mut at_start = state();
        cut_state(&mut at_start, Place { segment: 10, bytes: 0, end: 10 }, -1);
        assert_eq!(at_start.segments, [state().segments[0], SegmentState::empty(10)]);
    }

    #[test]
    fn offsets_below_the_log_start_are_never_given_out_again() {
        let mut cut = state();
        cut.log_start = 20;
        cut_state(&mut cut, Place { segment: 10, bytes: 50, end: 14 }, 7);
        assert_eq!((cut.segments.clone(), cut.end()), (vec![SegmentState::empty(20)], 20));
    }

    #[test]
    fn a_raised_start_lets_go_of_what_lies_below() {
        let mut raised = state();
        assert!(raise_start(&mut raised, 12) && !raise_start(&mut raised, 12));
        assert_eq!((raised.log_start, raised.segments.len(), raised.segments[0].base), (12, 1, 10));
        assert!(raise_start(&mut raised, 50));
        assert_eq!(raised.segments, [SegmentState::empty(50)], "the log ended before it");
    }
}
