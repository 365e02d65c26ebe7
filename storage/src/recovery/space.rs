//! Making space for a start on a full disk.
//!
//! [`recover`](super::recover) keeps the whole old generation until the new one is current, so it needs space for
//! everything that is only in the WAL. Two steps before it lower that need:
//!
//! 1. [`release_unused`] frees what holds no record. It writes nothing.
//! 2. [`drain_shards`] replays one shard, writes a checkpoint of the old generation that covers its whole WAL, removes
//!    its WAL files, and only then begins the next shard. It needs space for the unwritten records of one shard.
//!
//! A crash may come anywhere: every state in between is a valid directory with the same records. Both steps leave a
//! directory with damage unchanged, and so a shard with unreadable blocks: `recover` must see and report those.

use super::dropped::Dropped;
use super::{
    Error, Report, ShardLog, drain_shard, for_each_frame, read_current, read_log, remove_other_generations,
};
use crate::checkpoint::{Checkpoint, Entry, Kind};
use crate::disk::{BLOCK, Disk, Open, replace_file};
use crate::layout::{self, Current};
use std::collections::BTreeMap;
use std::io;

/// Bytes of the current generation's WAL files: a bound on what recovery writes.
///
/// # Errors
/// What the disk says.
pub fn wal_bytes(disk: &dyn Disk) -> io::Result<u64> {
    let Some(Current { generation, shards }) = layout::read_current(disk)? else { return Ok(0) };
    let mut bytes = 0;
    for shard in 0..shards {
        for path in files_in(disk, &layout::wal_dir(generation, shard), ".wal")? {
            bytes += disk.open(&path, Open::Read)?.size()?;
        }
    }
    Ok(bytes)
}

/// Frees other generations, WAL files that checkpoints cover, the unused ends of the other WAL files, and the blocks
/// that segments have preallocated.
///
/// # Errors
/// [`Error`]; the directory is then as usable as it was before.
pub fn release_unused(disk: &dyn Disk) -> Result<(), Error> {
    let Some(Current { generation, shards }) = read_current(disk)? else { return Ok(()) };
    let mut needed = Vec::new();
    for shard in 0..shards {
        let log = read_log(disk, generation, shard, 0)?;
        if is_readable(&log) {
            let paths = log.files.into_iter().map(|(path, _)| path);
            needed.push((shard, paths.zip(log.needed_bytes).collect()));
        }
    }
    // A killed process may not have synced the rename that made the generation current.
    disk.sync_dir(layout::WAL)?;
    remove_other_generations(disk, generation)?;
    for (shard, needed) in needed {
        shrink_wal(disk, generation, shard, &needed)?;
    }
    Ok(release_preallocated(disk)?)
}

/// Moves the records of each shard's WAL into segments, and removes its WAL files. `wall_ms` is as in
/// [`Plan`](super::Plan).
///
/// # Errors
/// [`Error`]; the directory is then as usable as it was before, and the shards that are done stay done.
pub fn drain_shards(disk: &dyn Disk, wall_ms: i64) -> Result<Report, Error> {
    release_unused(disk)?;
    let mut report = Report::default();
    let Some(Current { generation, shards }) = read_current(disk)? else { return Ok(report) };
    for shard in 0..shards {
        let log = read_log(disk, generation, shard, 0)?;
        if !is_readable(&log) || log.verdict.replay.is_empty() {
            continue;
        }
        let dropped = find_dropped(disk, &log)?;
        let mut partitions = BTreeMap::new();
        let end = drain_shard(disk, log, &dropped, wall_ms, &mut partitions, &mut report)?;
        let sequence = next_checkpoint(disk, generation, shard)?;
        let entries = partitions.into_values().map(Entry::State).collect();
        let base =
            Checkpoint { kind: Kind::Base, generation, shard, sequence, covered: end, durable: end, entries };
        replace_file(disk, &layout::checkpoint_file(generation, shard, sequence), &base.encode())?;
        shrink_wal(disk, generation, shard, &BTreeMap::new())?;
    }
    Ok(report)
}

fn is_readable(log: &ShardLog) -> bool {
    log.unreadable.iter().all(Vec::is_empty)
}

fn find_dropped(disk: &dyn Disk, log: &ShardLog) -> io::Result<Dropped> {
    let mut dropped = Dropped::default();
    // A reference is read from its segment.
    if !log.has_references {
        for_each_frame(disk, &log.files, &log.verdict.replay, |lsn, key, frame| {
            if lsn > log.checkpoints.applied(&key) && lsn <= log.end {
                dropped.note(lsn, key, frame);
            }
            Ok(())
        })?;
    }
    Ok(dropped)
}

/// Paths of a directory's files with this ending, sorted.
fn files_in(disk: &dyn Disk, dir: &str, ending: &str) -> io::Result<Vec<String>> {
    let files = disk.list(dir)?.into_iter().filter(|entry| !entry.is_dir && entry.name.ends_with(ending));
    Ok(files.map(|entry| format!("{dir}/{}", entry.name)).collect())
}

fn subdirectories(disk: &dyn Disk, dir: &str) -> io::Result<Vec<String>> {
    let dirs = disk.list(dir)?.into_iter().filter(|entry| entry.is_dir);
    Ok(dirs.map(|entry| format!("{dir}/{}", entry.name)).collect())
}

fn next_checkpoint(disk: &dyn Disk, generation: u64, shard: u32) -> io::Result<u64> {
    let entries = disk.list(&layout::checkpoint_dir(generation, shard))?;
    let sequences = entries.iter().filter_map(|entry| entry.name.strip_suffix(".ckpt")?.parse::<u64>().ok());
    Ok(sequences.max().map_or(0, |last| last + 1))
}

/// Truncates each WAL file of a shard to the bytes that are needed of it, and removes the files of which none are.
fn shrink_wal(
    disk: &dyn Disk,
    generation: u64,
    shard: u32,
    needed: &BTreeMap<String, u64>,
) -> io::Result<()> {
    // A killed process may not have synced the rename of its last checkpoint.
    disk.sync_dir(&layout::checkpoint_dir(generation, shard))?;
    let dir = layout::wal_dir(generation, shard);
    for path in files_in(disk, &dir, ".wal")? {
        match needed.get(&path) {
            None | Some(0) => disk.remove_file(&path)?,
            Some(bytes) => disk.open(&path, Open::Direct)?.set_len(*bytes)?,
        }
    }
    // Some file systems reuse freed blocks only after a sync.
    disk.sync_dir(&dir)
}

/// Frees the blocks beyond the end of each partition's newest segment file. No byte of the file changes.
fn release_preallocated(disk: &dyn Disk) -> io::Result<()> {
    for topic in subdirectories(disk, layout::TOPICS)? {
        for partition in subdirectories(disk, &topic)? {
            let Some(path) = files_in(disk, &partition, ".log")?.pop() else { continue };
            let file = disk.open(&path, Open::Direct)?;
            let size = file.size()?;
            // To truncate inside a block, the kernel would write that block again.
            if size.is_multiple_of(BLOCK as u64) {
                file.set_len(size)?;
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PartitionKey;
    use crate::disk::faulty::{Broken, Fault, FaultyDisk};
    use crate::store::LogSettings;
    use crate::store::life::Life;
    use uuid::Uuid;

    #[test]
    fn draining_removes_the_wal_and_needs_no_space_for_deleted_records() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let mut life = Life::start(&disk);
        let keys = [0, 1].map(|partition| PartitionKey { topic: Uuid::from_u128(1), partition });
        let [trimmed, deleted] = keys.map(|key| life.open(key, LogSettings::default()));
        for ix in [trimmed, deleted] {
            assert!(life.append(ix, 10_000));
            life.store.roll(ix);
            assert!(life.append(ix, 10_000));
        }
        life.store.advance_start(trimmed, 1);
        life.store.delete(deleted);
        life.commit();
        drop(life);
        let gone = [layout::segment_file(&keys[0], 0), layout::partition_dir(&keys[1])];
        disk.broken(&gone.map(|path| Broken::full(Fault::Write, &path)));
        assert!(drain_shards(&disk, 0).unwrap().frames > 0);
        assert_eq!(wal_bytes(&disk).unwrap(), 0);
        let (mut life, report) = Life::start_reported(&disk);
        assert_eq!((report.frames, report.partitions), (0, 1));
        let ix = life.open(keys[0], LogSettings::default());
        assert_eq!((life.store.start_offset(ix), life.read(ix, 1, 1 << 20).unwrap()), (1, 2));
    }
}
