//! For tests: a disk beneath which some files cannot be read, written or synced, and which counts what is read.

use super::{BLOCK, Disk, Entry, File, Open, RealDisk, block_ceil, block_floor};
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

/// What fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Reading a block.
    Read,
    /// Writing.
    Write,
    /// Syncing a file.
    Sync,
    /// Syncing a folder.
    SyncDir,
}

/// A fault of the files or folders whose path contains this.
#[derive(Clone, Debug)]
pub struct Broken {
    pub fault: Fault,
    pub path: String,
    /// The bytes that it touches; all of them where it is not a fault of reading.
    pub bytes: Range<u64>,
    /// The error that it gives.
    pub error: i32,
}

impl Broken {
    /// A bad sector.
    pub fn sector(path: &str, bytes: Range<u64>) -> Broken {
        Broken { fault: Fault::Read, path: path.to_owned(), bytes, error: libc::EIO }
    }

    /// No room.
    pub fn full(fault: Fault, path: &str) -> Broken {
        Broken { fault, path: path.to_owned(), bytes: 0..u64::MAX, error: libc::ENOSPC }
    }
}

#[derive(Default)]
struct State {
    broken: Mutex<Vec<Broken>>,
    /// Bytes read of files below `topics/`.
    read: AtomicU64,
    /// Bytes read of all files.
    all_read: AtomicU64,
    /// Bytes of the largest read.
    largest: AtomicU64,
    /// Write requests to files below `topics/`.
    writes: AtomicU64,
    /// Files open now.
    open: AtomicU64,
    /// Bytes that may still be allocated, where that is limited.
    room: Mutex<Option<u64>>,
}

impl State {
    fn check(&self, fault: Fault, path: &str, bytes: Range<u64>) -> io::Result<()> {
        let broken = self.broken.lock().unwrap();
        let touches = |b: &&Broken| bytes.start < b.bytes.end && b.bytes.start < bytes.end;
        match broken.iter().find(|b| b.fault == fault && path.contains(&b.path) && touches(b)) {
            Some(broken) => Err(io::Error::from_raw_os_error(broken.error)),
            None => Ok(()),
        }
    }

    fn take_room(&self, bytes: u64) -> io::Result<()> {
        if let Some(room) = self.room.lock().unwrap().as_mut() {
            let left = room.checked_sub(bytes);
            *room = left.ok_or_else(|| io::Error::from_raw_os_error(libc::ENOSPC))?;
        }
        Ok(())
    }
}

/// See the module's documentation.
pub struct FaultyDisk {
    disk: RealDisk,
    state: Arc<State>,
}

impl FaultyDisk {
    pub fn new(root: &Path) -> FaultyDisk {
        FaultyDisk { disk: RealDisk::new(root), state: Arc::default() }
    }

    pub fn broken(&self, broken: &[Broken]) {
        *self.state.broken.lock().unwrap() = broken.to_vec();
    }

    /// There is room for so many bytes more.
    pub fn limit_room(&self, bytes: u64) {
        *self.state.room.lock().unwrap() = Some(bytes);
    }

    pub fn bytes_read(&self) -> u64 {
        self.state.read.load(Ordering::SeqCst)
    }

    /// Bytes read of all files since the last call.
    pub fn take_all_read(&self) -> u64 {
        self.state.all_read.swap(0, Ordering::SeqCst)
    }

    /// Bytes of the largest read at once since this was asked last.
    pub fn largest_read(&self) -> u64 {
        self.state.largest.swap(0, Ordering::SeqCst)
    }

    /// Write requests to segments since the last call.
    pub fn take_writes(&self) -> u64 {
        self.state.writes.swap(0, Ordering::SeqCst)
    }

    pub fn files_open(&self) -> u64 {
        self.state.open.load(Ordering::SeqCst)
    }
}

struct FaultyFile {
    file: Arc<dyn File>,
    path: String,
    state: Arc<State>,
}

impl Drop for FaultyFile {
    fn drop(&mut self) {
        self.state.open.fetch_sub(1, Ordering::SeqCst);
    }
}

impl File for FaultyFile {
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.state.check(Fault::Read, &self.path, position..position + buffer.len() as u64)?;
        let read = self.file.read_at(position, buffer)?;
        self.state.all_read.fetch_add(read as u64, Ordering::SeqCst);
        self.state.largest.fetch_max(read as u64, Ordering::SeqCst);
        if self.path.starts_with("topics/") {
            self.state.read.fetch_add(read as u64, Ordering::SeqCst);
        }
        Ok(read)
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.write_parts_at(position, &[bytes])
    }

    fn write_parts_at(&self, position: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.state.check(Fault::Write, &self.path, 0..u64::MAX)?;
        self.state.writes.fetch_add(u64::from(self.path.starts_with("topics/")), Ordering::SeqCst);
        self.file.write_parts_at(position, parts)
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        self.state.take_room(to - from)?;
        self.file.allocate(from, to)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        if !len.is_multiple_of(BLOCK as u64) {
            // The kernel reads the block that it is to cut.
            self.state.check(Fault::Read, &self.path, block_floor(len)..block_ceil(len))?;
        }
        self.file.set_len(len)
    }

    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn sync(&self) -> io::Result<()> {
        self.state.check(Fault::Sync, &self.path, 0..u64::MAX)?;
        self.file.sync()
    }
}

impl Disk for FaultyDisk {
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        let file = self.disk.open(path, how)?;
        self.state.open.fetch_add(1, Ordering::SeqCst);
        Ok(Arc::new(FaultyFile { file, path: path.to_owned(), state: Arc::clone(&self.state) }))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<Entry>> {
        self.disk.list(dir)
    }

    fn make_dirs(&self, dir: &str) -> io::Result<()> {
        self.disk.make_dirs(dir)
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        self.state.check(Fault::SyncDir, dir, 0..u64::MAX)?;
        self.disk.sync_dir(dir)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &str) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        self.disk.remove_dir(dir)
    }

    fn is_exclusive(&self, path: &str) -> io::Result<bool> {
        self.disk.is_exclusive(path)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let room = *self.state.room.lock().unwrap();
        room.map_or_else(|| self.disk.free_bytes(), Ok)
    }

    /// Only its faults are modelled.
    fn sync_topics(&self, segment: &dyn File) -> io::Result<()> {
        segment.sync()
    }
}
