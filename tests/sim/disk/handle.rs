//! The open files of the simulated disk.

use super::{SegmentWrite, SimDisk};
use crate::inode::File;
use crate::trace::Trace;
use ringlog_storage::disk;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// An open file. It stays usable when its name is removed.
pub(super) struct Handle {
    pub disk: SimDisk,
    pub node: usize,
    pub path: String,
    pub direct: bool,
    /// Only the readers of records use the model of the page cache.
    pub is_cached: AtomicBool,
    pub _user: Arc<()>,
}

impl Handle {
    fn check_alignment(&self, position: u64, bytes: &[u8]) {
        if self.direct {
            assert_eq!(position % disk::BLOCK as u64, 0, "direct I/O at an unaligned position");
            assert_eq!(bytes.len() % disk::BLOCK, 0, "direct I/O of an unaligned length");
            assert_eq!(bytes.as_ptr() as usize % disk::BLOCK, 0, "direct I/O on unaligned memory");
        }
    }
}

impl disk::File for Handle {
    fn read_at(&self, position: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.check_alignment(position, buffer);
        let mut state = self.disk.state();
        state.look()?;
        state.largest_read = state.largest_read.max(buffer.len());
        let range = disk::block_floor(position)..position + buffer.len() as u64;
        if state.bad.iter().any(|(node, at)| *node == self.node && range.contains(at)) {
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        let File { now, cache, .. } = state.file(self.node);
        let from = (position as usize).min(now.len());
        let len = buffer.len().min(now.len() - from);
        if self.is_cached.load(Ordering::Relaxed) {
            cache.read(now, from, &mut buffer[..len]);
        } else {
            buffer[..len].copy_from_slice(&now[from..from + len]);
        }
        Ok(len)
    }

    fn disable_read_ahead(&self) {
        self.is_cached.store(true, Ordering::Relaxed);
    }

    fn drop_cache(&self) {
        self.disk.state().file(self.node).cache.clear();
    }

    fn cached_bytes(&self, position: u64, len: u64) -> u64 {
        self.disk.state().file(self.node).folios.cached_bytes(position as usize, len as usize) as u64
    }

    fn splice_to(&self, position: u64, len: usize, pipe: &mut dyn disk::Pipe) -> io::Result<usize> {
        // For the errors of a read.
        let len = self.read_at(position, &mut vec![0; len])?;
        let mut state = self.disk.state();
        let File { now, folios, .. } = state.file(self.node);
        Ok(folios.splice(now, position as usize..position as usize + len, pipe))
    }

    fn map(&self, position: u64, len: usize) -> io::Result<Box<dyn AsRef<[u8]> + '_>> {
        Ok(Box::new(self.disk.state().file(self.node).folios.map(position as usize..position as usize + len)))
    }

    fn write_at(&self, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.check_alignment(position, bytes);
        let mut state = self.disk.state();
        state.file(self.node).folios.on_write(position as usize, bytes, self.direct);
        let detail = position ^ (bytes.len() as u64) << 32 ^ Trace::of(bytes);
        state.change("write", &self.path, detail)?;
        if self.path.starts_with("topics/") && self.path.ends_with(".log") {
            let (path, bytes) = (self.path.clone(), bytes.to_vec());
            let is_allocated = position + bytes.len() as u64 <= state.file(self.node).allocated;
            state.segment_writes.push(SegmentWrite { path, position, bytes, is_allocated });
        }
        let end = position + bytes.len() as u64;
        if end > state.file(self.node).allocated
            && let Err(full) = state.needs_room(50)
        {
            let part = state.rng.index(bytes.len() + 1) / 512 * 512;
            state.file(self.node).write(position, &bytes[..part]);
            return Err(full);
        }
        state.file(self.node).write(position, bytes);
        Ok(())
    }

    fn allocate(&self, from: u64, to: u64) -> io::Result<()> {
        assert!(from < to, "an allocation is not empty");
        let mut state = self.disk.state();
        state.change("allocate", &self.path, to)?;
        state.needs_room(70)?;
        let file = state.file(self.node);
        file.allocated = file.allocated.max(to);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.disk.state();
        state.change("set length", &self.path, len)?;
        state.file(self.node).set_len(len as usize);
        Ok(())
    }

    fn size(&self) -> io::Result<u64> {
        let mut state = self.disk.state();
        state.look()?;
        Ok(state.file(self.node).now.len() as u64)
    }

    fn sync(&self) -> io::Result<()> {
        let mut state = self.disk.state();
        state.change("sync", &self.path, 0)?;
        state.file(self.node).sync();
        Ok(())
    }

    fn write_synced_at(&self, position: u64, parts: &[&[u8]]) -> io::Result<()> {
        self.write_parts_at(position, parts)?;
        let (mut state, len) = (self.disk.state(), parts.iter().map(|part| part.len()).sum::<usize>());
        state.change("sync", &self.path, 0)?;
        state.file(self.node).sync_range(position as usize..position as usize + len);
        Ok(())
    }
}
