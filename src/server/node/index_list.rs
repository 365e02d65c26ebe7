//! Carries a data directory's [list of key index files](list) to the shards at a start, and back at a stop.

use crate::logging;
use ringlog_machine::data_plane::key_index::list;
use ringlog_machine::data_plane::key_index::list::List;
use ringlog_storage::disk::Disk;
use std::sync::{Mutex, PoisonError};

#[derive(Default)]
pub(crate) struct IndexList {
    /// This process's WAL generation.
    generation: u64,
    /// The files that were valid at the start.
    pub loaded: List,
    /// The files of the shards that have stopped.
    collected: Mutex<List>,
}

impl IndexList {
    /// Follows recovery. The index is derived data, so an error does not prevent the start.
    pub fn load(disk: &dyn Disk, generation: u64) -> IndexList {
        let loaded = list::load(disk, generation).unwrap_or_else(|error| {
            logging::warn!(%error, "cannot delete obsolete key index files");
            List::new()
        });
        IndexList { generation, loaded, collected: Mutex::default() }
    }

    pub fn collect(&self, files: List) {
        self.collected.lock().unwrap_or_else(PoisonError::into_inner).extend(files);
    }

    /// Only after all shards have written everything out.
    pub fn save(&self, disk: &dyn Disk) {
        let files = self.collected.lock().unwrap_or_else(PoisonError::into_inner);
        if let Err(error) = list::save(disk, self.generation, &files) {
            logging::warn!(%error, "cannot save the list of key index files; searches will rebuild them");
        }
    }
}
