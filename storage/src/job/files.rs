//! Handles of segment files being written: a bounded cache.

use crate::disk::{Disk, File, Open};
use hashbrown::HashMap;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};

/// Handles of files being written, so that a job need not open its file each time.
pub struct Files {
    open: Mutex<Handles>,
    limit: usize,
}

#[derive(Default)]
struct Handles {
    by_path: HashMap<String, (Arc<dyn File>, u64), foldhash::fast::RandomState>,
    clock: u64,
}

impl Handles {
    fn touch(&mut self, path: &str) -> Option<Arc<dyn File>> {
        self.clock += 1;
        let (file, used) = self.by_path.get_mut(path)?;
        *used = self.clock;
        Some(Arc::clone(file))
    }
}

impl Files {
    /// A cache of at most `limit` open files.
    #[must_use]
    pub fn new(limit: usize) -> Files {
        assert!(limit > 0);
        Files { open: Mutex::default(), limit }
    }

    fn handles(&self) -> std::sync::MutexGuard<'_, Handles> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The file, if it is open and no other thread holds the cache.
    pub(super) fn try_get(&self, path: &str) -> Option<Arc<dyn File>> {
        self.open.try_lock().ok()?.touch(path)
    }

    /// The file, opened for direct writes if it is not open yet.
    pub(crate) fn get(&self, disk: &dyn Disk, path: &str) -> io::Result<Arc<dyn File>> {
        let mut handles = self.handles();
        if let Some(file) = handles.touch(path) {
            return Ok(file);
        }
        let clock = handles.clock;
        drop(handles);
        let file = disk.open(path, Open::Direct)?;
        // Closed when the lock is given back.
        let mut gone = Vec::new();
        let mut handles = self.handles();
        if handles.by_path.len() >= self.limit {
            // Half of them at once, those used longest ago: where more files than the limit are used in turn, each one
            // would else cost a look at all.
            let before = handles.clock.saturating_sub(self.limit as u64 / 2);
            gone.extend(handles.by_path.extract_if(|_, (_, used)| *used <= before));
        }
        handles.by_path.insert(path.to_owned(), (Arc::clone(&file), clock));
        Ok(file)
    }

    /// Lets go of a file.
    pub(crate) fn forget(&self, path: &str) {
        self.handles().by_path.remove(path);
    }

    /// Lets go of all files below a folder.
    pub(crate) fn forget_below(&self, dir: &str) {
        let below = |path: &String| path.strip_prefix(dir).is_some_and(|rest| rest.starts_with('/'));
        self.handles().by_path.retain(|path, _| !below(path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::faulty::FaultyDisk;

    #[test]
    fn no_more_files_are_open_than_the_limit_says() {
        let folder = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(folder.path());
        let files = Files::new(4);
        let path = |n: usize| format!("{n}.log");
        let mut open = Vec::new();
        for n in 0..6 {
            files.get(&disk, &path(n)).unwrap();
            open.push(disk.files_open());
        }
        assert_eq!(open, [1, 2, 3, 4, 2, 3], "half of them go at once");
        let hot = files.get(&disk, "hot.log").unwrap();
        for n in (0..20).cycle().take(60) {
            files.get(&disk, &path(n)).unwrap();
            let again = files.get(&disk, "hot.log").unwrap();
            assert!(std::ptr::addr_eq(Arc::as_ptr(&hot), Arc::as_ptr(&again)), "in use all the time");
            assert!(disk.files_open() <= 4);
        }
        let open = disk.files_open();
        files.forget(&path(19));
        assert_eq!(disk.files_open(), open - 1);
        files.forget("hot.log");
        drop(hot);
        assert_eq!(disk.files_open(), open - 2);
    }
}
