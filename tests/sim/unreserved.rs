//! The simulated disk without reservations.

use crate::disk::SimDisk;
use ringlog_storage::disk::{Disk, Entry, File, Open};
use std::io;
use std::sync::Arc;

/// A disk that promises room and does not keep it, as a file system with quotas or thin volumes may.
pub struct Unreserved(pub SimDisk);

struct UnreservedFile(Arc<dyn File>);

impl Disk for Unreserved {
    fn open(&self, path: &str, how: Open) -> io::Result<Arc<dyn File>> {
        Ok(Arc::new(UnreservedFile(self.0.open(path, how)?)))
    }
    fn list(&self, dir: &str) -> io::Result<Vec<Entry>> {
        self.0.list(dir)
    }
    fn make_dirs(&self, dir: &str) -> io::Result<()> {
        self.0.make_dirs(dir)
    }
    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        Disk::sync_dir(&self.0, dir)
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove_file(&self, path: &str) -> io::Result<()> {
        self.0.remove_file(path)
    }
    fn remove_dir(&self, dir: &str) -> io::Result<()> {
        self.0.remove_dir(dir)
    }
    fn free_bytes(&self) -> io::Result<u64> {
        self.0.free_bytes()
    }
}

impl File for UnreservedFile {
    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read_at(position, buffer)
    }
    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.0.write_at(position, bytes)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn size(&self) -> io::Result<u64> {
        self.0.size()
    }
    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
}
