//! A [`Disk`] that splits background I/O into the scheduler's pieces, and moves removed files into the [`Trash`].
//!
//! The class belongs to the thread, not to the file: foreground and background work share open files.
//! Bytes that are in the page cache need no turn.

use super::{Device, ReadWatch, Trash, Turn};
use crate::host::syscalls;
use ringlog_machine::base::io::Operation;
use ringlog_machine::base::io::trash::large_file_bytes;
use ringlog_storage::background::Class;
use ringlog_storage::disk::{
    Disk, Entry, File, Open, Pipe, block_ceil, parent, sync_failed, truncation_step,
};
use ringlog_storage::layout::TRASH;
use std::cell::Cell;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

thread_local! {
    static CLASS: Cell<Option<Class>> = const { Cell::new(None) };
}

/// Runs `work` with its I/O on a [`ScheduledDisk`] in this class. I/O without a class never waits.
pub(crate) fn with_class<T>(class: Class, work: impl FnOnce() -> T) -> T {
    let outer = CLASS.replace(Some(class));
    let result = work();
    CLASS.set(outer);
    result
}

/// Runs an operation that cannot be split in one turn.
fn in_one_turn<T>(device: &Device, operation: impl FnOnce() -> T) -> T {
    // The operation may use a scheduled file, which must not wait for a second turn.
    let class = CLASS.take();
    let _turn: Option<Turn<'_>> = class.map(|class| device.turn(class, Operation::Metadata, 0));
    let result = operation();
    CLASS.set(class);
    result
}

pub(crate) struct ScheduledDisk {
    inner: Arc<dyn Disk>,
    pub device: Arc<Device>,
    pub trash: Arc<Trash>,
    pub written_bytes: Arc<AtomicU64>,
    pub reads: Arc<ReadWatch>,
    /// A file without changes. Its sync flushes the device's cache, but commits no journal and writes no inode.
    clean_file: Option<Arc<dyn File>>,
}

struct ScheduledFile {
    inner: Arc<dyn File>,
    device: Arc<Device>,
    trash: Arc<Trash>,
    written_bytes: Arc<AtomicU64>,
    reads: Arc<ReadWatch>,
    /// The file to sync so that this one's writes leave all caches.
    flushed_by: Arc<dyn File>,
    /// For a file that is read through the page cache. A reader holds the lock of its class while it loads a piece, so that
    /// another reader of the same bytes finds them cached, and takes no turn. No class waits for the turns of another.
    loading: Option<[Mutex<()>; Class::ALL.len()]>,
}

impl ScheduledDisk {
    pub fn new(inner: Arc<dyn Disk>, device: Arc<Device>, trash: Arc<Trash>) -> ScheduledDisk {
        let clean_file = inner.open("VERSION", Open::Read).ok();
        ScheduledDisk {
            inner,
            device,
            trash,
            written_bytes: Arc::default(),
            reads: Arc::default(),
            clean_file,
        }
    }
}

impl Disk for ScheduledDisk {
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        let open = || self.trash.open(path, how);
        let inner = if matches!(how, Open::Read | Open::ReadDirect) { self.reads.run(open) } else { open() }?;
        let flushed_by =
            Arc::clone(self.clean_file.as_ref().filter(|_| how == Open::Direct).unwrap_or(&inner));
        Ok(Arc::new(ScheduledFile {
            inner,
            device: Arc::clone(&self.device),
            trash: Arc::clone(&self.trash),
            written_bytes: Arc::clone(&self.written_bytes),
            reads: Arc::clone(&self.reads),
            flushed_by,
            loading: (how == Open::Read).then(Default::default),
        }))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<Entry>> {
        let mut entries = self.inner.list(dir)?;
        if dir == parent(TRASH) {
            // Recovery would remove it like an old generation.
            entries.retain(|entry| format!("{dir}/{}", entry.name) != TRASH);
        }
        Ok(entries)
    }

    fn make_dirs(&self, dir: &str) -> io::Result<()> {
        self.trash.with_space(|| self.inner.make_dirs(dir))
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        in_one_turn(&self.device, || self.inner.sync_dir(dir))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.trash.rename(from, to)
    }

    fn remove_file(&self, path: &str) -> io::Result<()> {
        // A thread without a class cannot wait for a turn, so it leaves small files to the trash too.
        let bytes_min = if CLASS.get().is_none() && self.device.is_busy() { 1 } else { large_file_bytes() };
        if self.trash.take(path, bytes_min) {
            return Ok(());
        }
        in_one_turn(&self.device, || self.inner.remove_file(path))
    }

    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        in_one_turn(&self.device, || self.inner.remove_dir(dir))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        // In this order, bytes that are freed in between are not missed.
        Ok(self.trash.bytes() + self.inner.free_bytes()?)
    }

    fn bulk_sync_files_min(&self) -> Option<usize> {
        self.inner.bulk_sync_files_min()
    }

    fn sync_topics(&self, segment: &dyn File) -> io::Result<()> {
        in_one_turn(&self.device, || self.inner.sync_topics(segment))
    }

    fn is_exclusive(&self, path: &str) -> io::Result<bool> {
        self.inner.is_exclusive(path)
    }

    fn pipe(&self, bytes: usize) -> io::Result<Box<dyn Pipe>> {
        self.inner.pipe(bytes)
    }

    fn parallelism(&self) -> usize {
        self.inner.parallelism()
    }
}

impl File for ScheduledFile {
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let read = |position, buffer: &mut [u8]| self.reads.run(|| self.inner.read_at(position, buffer));
        let Some(class) = CLASS.get() else { return read(position, buffer) };
        if self.loading.is_some() {
            self.load(position, buffer.len() as u64)?;
            return read(position, buffer);
        }
        let mut done = 0;
        while done < buffer.len() {
            let turn = self.device.turn(class, Operation::Read, (buffer.len() - done) as u64);
            let end = done + turn.bytes() as usize;
            done += read(position + done as u64, &mut buffer[done..end])?;
            if done < end {
                break;
            }
        }
        Ok(done)
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        if CLASS.get().is_some() {
            return self.write_parts_at(position, &[bytes]);
        }
        self.written_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.trash.with_space(|| self.inner.write_at(position, bytes))
    }

    fn write_parts_at(&self, position: u64, parts: &[&[u8]]) -> io::Result<()> {
        let (mut done, total) = (0, parts.iter().map(|part| part.len()).sum::<usize>());
        self.written_bytes.fetch_add(total as u64, Ordering::Relaxed);
        let Some(class) = CLASS.get() else {
            return self.trash.with_space(|| self.inner.write_parts_at(position, parts));
        };
        while done < total {
            let turn = self.device.turn(class, Operation::Write, (total - done) as u64);
            let len = turn.bytes() as usize;
            let piece = subrange(parts, done, len);
            self.trash.with_space(|| self.inner.write_parts_at(position + done as u64, &piece))?;
            if turn.grant.flushes {
                self.flushed_by.sync().map_err(sync_failed)?;
            }
            done += len;
        }
        Ok(())
    }

    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.inner.descriptor()
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        in_one_turn(&self.device, || self.trash.with_space(|| self.inner.allocate(from, to)))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let Some(class) = CLASS.get() else { return self.inner.set_len(len) };
        let mut size = block_ceil(self.inner.size()?);
        if size <= len {
            return in_one_turn(&self.device, || self.inner.set_len(len));
        }
        while size > len {
            let turn = self.device.turn(class, Operation::Free, size - len);
            size = truncation_step(self, size - turn.bytes()).max(len);
            self.inner.set_len(size)?;
            if size > len {
                // A journaled file system collects discards until its next commit.
                self.inner.sync().map_err(sync_failed)?;
            }
        }
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        self.inner.size()
    }

    fn sync(&self) -> io::Result<()> {
        in_one_turn(&self.device, || self.inner.sync())
    }

    fn drop_cache(&self) {
        self.inner.drop_cache();
    }

    fn disable_read_ahead(&self) {
        self.inner.disable_read_ahead();
    }

    fn cached_bytes(&self, position: u64, len: u64) -> u64 {
        if syscalls::may_query_page_cache() { self.inner.cached_bytes(position, len) } else { 0 }
    }

    fn load(&self, mut position: u64, len: u64) -> io::Result<()> {
        let (Some(class), Some(loading), end) = (CLASS.get(), &self.loading, position + len) else {
            return Ok(());
        };
        // A reader whose bytes are cached does not wait for the lock.
        position += self.cached_bytes(position, len);
        while position < end {
            let _loading = loading[class as usize].lock().unwrap_or_else(PoisonError::into_inner);
            position += self.cached_bytes(position, end - position);
            if position < end {
                let turn = self.device.turn(class, Operation::Read, end - position);
                self.reads.run(|| self.inner.load(position, turn.bytes()))?;
                position += turn.bytes();
            }
        }
        Ok(())
    }

    fn splice_to(&self, position: u64, len: usize, pipe: &mut dyn Pipe) -> io::Result<usize> {
        self.load(position, len as u64)?;
        self.reads.run(|| self.inner.splice_to(position, len, pipe))
    }

    fn map(&self, position: u64, len: usize) -> io::Result<Box<dyn AsRef<[u8]> + '_>> {
        self.inner.map(position, len)
    }
}

/// `len` bytes of the concatenated parts, after the first `skip`.
fn subrange<'a>(parts: &[&'a [u8]], mut skip: usize, mut len: usize) -> Vec<&'a [u8]> {
    let clip = |part: &&'a [u8]| {
        let start = skip.min(part.len());
        let taken = len.min(part.len() - start);
        (skip, len) = (skip - start, len - taken);
        (taken > 0).then(|| &part[start..start + taken])
    };
    parts.iter().filter_map(clip).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_storage::disk::RealDisk;

    #[test]
    fn pieces_add_up_to_the_whole_while_a_commit_hangs() {
        let directory = tempfile::tempdir().unwrap();
        let device = Arc::new(Device::new(1));
        let real: Arc<dyn Disk> = Arc::new(RealDisk::new(directory.path()));
        let trash = Arc::new(Trash::new(directory.path().to_owned(), Arc::clone(&real)));
        let disk = ScheduledDisk::new(real, Arc::clone(&device), trash);
        let bytes: Vec<u8> = (0..1_500_001_u32).map(|at| (at % 251) as u8).collect();
        let file = disk.open("a", Open::Replace).unwrap();
        device.begin_foreground(0);
        with_class(Class::Flush, || file.write_parts_at(0, &[&bytes[..7], &[], &bytes[7..]])).unwrap();
        with_class(Class::Deletion, || file.set_len(500_003)).unwrap();
        let mut read = vec![0; bytes.len()];
        let len = with_class(Class::Read, || file.read_at(1, &mut read)).unwrap();
        assert!(read[..len] == bytes[1..500_003]);
        assert_eq!(device.stats(Class::Flush).bytes, 1_500_001);
        assert!(device.classes_since(0).iter().eq([Class::Flush, Class::Read, Class::Deletion]));
    }
}
