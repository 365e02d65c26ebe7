//! Moves the WAL files of a retired generation into the new one, which then need not zero-fill its own under load.
//!
//! A file moves only once the new generation is durably current, and it keeps its header. Recovery ignores a file whose
//! header names another generation, so a crash at any point leaves a valid directory, also for earlier releases. The store
//! writes a new header before it uses the file, as it does for every recycled one.

use super::Unreadable;
use crate::chunk::AlignedBuffer;
use crate::disk::{BLOCK, Disk, Open, is_full};
use crate::layout::{self, Current};
use crate::wal::format::FileUse;
use crate::wal::writer::WalSettings;
use std::io;

/// Deals the reusable files of `old` to the shards of `new` in turn. Each shard's are numbered from 1.
pub(super) fn move_files(
    disk: &dyn Disk,
    (old, new): (Current, Current),
    settings: &WalSettings,
    unreadable: &[Unreadable],
) -> io::Result<()> {
    let files_max = settings.max_bytes / settings.file_bytes;
    let mut moved = 0_u32;
    for dir in (0..old.shards).map(|shard| layout::wal_dir(old.generation, shard)) {
        let moved_before = moved;
        for entry in disk.list(&dir)?.iter().filter(|entry| entry.name.ends_with(".wal")) {
            let path = format!("{dir}/{}", entry.name);
            let (shard, file) = (moved % new.shards, 1 + moved / new.shards);
            if u64::from(file) >= files_max
                || unreadable.iter().any(|file| file.path == path)
                || !is_reusable(disk, &path, new.generation, settings.file_bytes).unwrap_or(false)
            {
                continue;
            }
            match disk.rename(&path, &layout::wal_file(new.generation, shard, file)) {
                Ok(()) => moved += 1,
                Err(error) if is_full(&error) => {}
                Err(error) => return Err(error),
            }
        }
        // The old name must not return: a later start would delete the file by it.
        if moved > moved_before {
            disk.sync_dir(&dir)?;
        }
    }
    (0..new.shards.min(moved)).try_for_each(|shard| disk.sync_dir(&layout::wal_dir(new.generation, shard)))
}

fn is_reusable(disk: &dyn Disk, path: &str, generation: u64, file_bytes: u64) -> io::Result<bool> {
    // A killed process's commit can still be in flight, and would overwrite a new one. It keeps the file open until it ends.
    if !disk.is_exclusive(path)? {
        return Ok(false);
    }
    let (file, mut header) = (disk.open(path, Open::ReadDirect)?, AlignedBuffer::zeroed(BLOCK));
    file.read_at(0, &mut header)?;
    // The header is written after the zeros.
    Ok(file.size()? == file_bytes
        && FileUse::decode(&header).is_some_and(|usage| usage.generation < generation))
}

/// The number of files that recovery has moved into the WAL that begins with `first`. Call it before the store runs, and pass
/// it to [`adopt_wal_files`](crate::store::VolumeMut::adopt_wal_files).
///
/// # Errors
/// The directory cannot be listed.
pub fn reused_wal_files(disk: &dyn Disk, first: &FileUse) -> io::Result<usize> {
    let entries = disk.list(&layout::wal_dir(first.generation, first.shard))?;
    Ok(entries.iter().filter(|entry| entry.name.ends_with(".wal")).skip(1).count())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;
    use crate::job::prepare_wal;
    use crate::wal::files::FileRequest;

    const BYTES: u64 = 64 << 10;

    /// Makes six files, lets `spoil` change them, and returns the old numbers of those that two new shards get.
    fn moved<T>(files_max: u64, spoil: impl FnOnce(&RealDisk) -> (Vec<Unreadable>, T)) -> [Vec<u64>; 2] {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(directory.path());
        let make = |generation, shard, file| {
            let usage = FileUse {
                generation,
                use_id: 7,
                sequence: u64::from(file),
                file_bytes: BYTES,
                first_lsn: 1,
                shard,
            };
            prepare_wal(&disk, &layout::wal_file(generation, shard, file), &FileRequest::whole(file, usage))
                .unwrap();
            usage
        };
        (0..6).for_each(|file| _ = make(1, 0, file));
        let first_files = [0, 1].map(|shard| make(2, shard, 0));
        let (unreadable, _held) = spoil(&disk);
        let settings = WalSettings { file_bytes: BYTES, max_bytes: files_max * BYTES, commits_in_flight: 1 };
        let generations = (Current { generation: 1, shards: 1 }, Current { generation: 2, shards: 2 });
        move_files(&disk, generations, &settings, &unreadable).unwrap();
        first_files.map(|first| {
            let read = |file| crate::disk::read_file(&disk, &layout::wal_file(2, first.shard, file)).unwrap();
            let files = 1..=reused_wal_files(&disk, &first).unwrap() as u32;
            files.map(|file| FileUse::decode(&read(file)).unwrap().sequence).collect()
        })
    }

    #[test]
    fn files_are_dealt_to_the_new_shards_within_their_limit() {
        assert_eq!(moved(3, |_| (Vec::new(), ())), [[0, 2], [1, 3]]);
    }

    #[test]
    fn an_open_short_unfinished_or_unreadable_file_is_not_reused() {
        let reused = moved(8, |disk| {
            let open = |file| disk.open(&layout::wal_file(1, 0, file), Open::Direct).unwrap();
            open(1).set_len(BYTES / 2).unwrap();
            open(2).write_at(0, &AlignedBuffer::zeroed(BLOCK)).unwrap();
            let path = layout::wal_file(1, 0, 3);
            (vec![Unreadable { path, blocks: vec![4096], is_at_end: false }], open(0))
        });
        assert_eq!(reused, [[4], [5]]);
    }
}
