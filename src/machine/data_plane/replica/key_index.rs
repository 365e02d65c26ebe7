//! Applies the [key index](crate::data_plane::key_index) to the logs of a shard: what may be indexed, and which files are dropped.

use super::logs::Logs;
use super::metadata::Metadata;
use super::{Host, Partition, PartitionTable, Until};
use crate::cluster::config::IndexMode;
use crate::data_plane::key_index::catalog::{FILES_MAX, overlapping};
use crate::data_plane::key_index::list::List;
use crate::data_plane::key_index::{FileInfo, Scope, Session, Tuning};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::VolumeIx;
use std::io;
use std::ops::Range;

/// Nothing is indexed with less disk headroom, so an index never causes the shortage that deletes it.
const HEADROOM_BYTES_MIN: u64 = 64 << 20;
/// An index is dropped once it describes this many times the bytes of its log. A compacted log keeps its start offset, so
/// its index would otherwise grow for ever.
const STALE_RATIO_MAX: u64 = 4;
/// The files on each side of a request that its builds may absorb.
const NEIGHBOURS_MAX: usize = 8;

/// What the host logs after a session.
#[derive(Debug)]
pub enum IndexEvent {
    /// The file with this path was dropped.
    Damaged(String, io::Error),
    /// The file with this path could not be written.
    Unwritten(String, io::Error),
    /// The shard has reached this limit of files.
    Full(usize),
}

/// # Contract
/// - After the first image and before any other input, [`restore`](Self::restore) each volume's list.
/// - Periodically [`maintain`](Self::maintain) every partition that [`next_indexed`](super::ReplicaView::next_indexed)
///   returns, and delete the [obsolete](Self::take_obsolete) files. Search results do not depend on either.
pub struct KeyIndex<'a, H: Host> {
    pub(super) host: &'a H,
    pub(super) metadata: &'a Metadata,
    pub(super) table: &'a PartitionTable,
    pub(super) logs: &'a mut Logs<H::Buffer>,
}

impl<H: Host> KeyIndex<'_, H> {
    pub fn tune(&mut self, tuning: Tuning) {
        self.logs.index.tuning = tuning;
    }

    /// The partition, if it may use an index now.
    fn partition(&self, key: &PartitionKey) -> Option<&Partition> {
        let partition = self.table.find(key).ok()?;
        (partition.config.search_index != IndexMode::Off && !self.logs.store.is_truncating(partition.ix))
            .then_some(partition)
    }

    /// The offset below which records may be indexed now: they are replicated and durable.
    fn build_end(&self, partition: &Partition) -> i64 {
        let volume = self.logs.store.volume_of(partition.ix);
        let has_room = !self.logs.is_read_only(self.host, volume)
            && self.host.disk_headroom(volume) >= HEADROOM_BYTES_MIN;
        if !has_room || self.logs.index.is_full() {
            return 0;
        }
        self.logs.offset(partition, Until::HighWatermark).min(self.logs.store.durable_offset(partition.ix))
    }

    /// Begins a key search or an extension, before its first read is planned. `None` if the partition has no index.
    pub fn begin(&mut self, key: &PartitionKey, offsets: Range<i64>, random: [u8; 16]) -> Option<Session> {
        let partition = self.partition(key)?;
        let (volume, build_end) = (self.logs.store.volume_of(partition.ix), self.build_end(partition));
        let tuning = self.logs.index.tuning;
        let entry = self.logs.index.open(*key, volume);
        let Range { start, end } = overlapping(&entry.files, &offsets);
        let files =
            &entry.files[start.saturating_sub(NEIGHBOURS_MAX)..entry.files.len().min(end + NEIGHBOURS_MAX)];
        let scope = Scope { partition: *key, volume, version: entry.version, build_end };
        Some(Session::new(scope, tuning, files.to_vec(), random))
    }

    /// Accepts the files that a session has built, and drops those that it has found damaged.
    pub fn end(&mut self, session: Session) -> Vec<IndexEvent> {
        let Scope { partition: key, volume, version, .. } = session.scope;
        let is_current = self.partition(&key).is_some()
            && self.logs.index.entries.get(&key).is_some_and(|entry| entry.version == version);
        let catalog = &mut self.logs.index;
        let (was_full, mut events) = (catalog.is_full(), Vec::new());
        for (file, error) in session.damaged {
            // A file that is no longer listed was deleted on purpose.
            if catalog.drop_files(&key, |listed| listed.id == file.id) {
                events.push(IndexEvent::Damaged(file.path(&key), error));
            }
        }
        for file in session.built {
            if is_current { catalog.insert(&key, file) } else { catalog.obsolete.push((volume, key, file)) }
        }
        if let Some((file, error)) = session.unwritten {
            catalog.obsolete.push((volume, key, file));
            events.push(IndexEvent::Unwritten(file.path(&key), error));
        }
        events.extend((catalog.is_full() && !was_full).then_some(IndexEvent::Full(FILES_MAX)));
        events
    }

    /// Drops the files that retention, compaction, a move or a lack of disk space has made obsolete.
    pub fn maintain(&mut self, key: &PartitionKey) {
        let Some(ix) = self.partition(key).map(|partition| partition.ix) else { return };
        let store = &self.logs.store;
        let (volume, start, log_bytes) = (store.volume_of(ix), store.start_offset(ix), store.bytes(ix));
        let (is_disk_low, catalog) = (self.logs.is_read_only(self.host, volume), &mut self.logs.index);
        catalog.drop_files(key, |file| file.end <= start);
        let entry = catalog.open(*key, volume);
        let indexed_bytes: u64 = entry.files.iter().map(|file| file.log_bytes).sum();
        if is_disk_low || indexed_bytes / STALE_RATIO_MAX > log_bytes {
            entry.extended_to = 0;
            catalog.drop_files(key, |_| true);
        }
    }

    /// For `always`: the offsets to scan without a key, if enough records are new. They count as extended from now on.
    pub fn take_extension(&mut self, key: &PartitionKey) -> Option<Range<i64>> {
        let partition = self.partition(key).filter(|it| it.config.search_index == IndexMode::Always)?;
        let (ix, end) = (partition.ix, self.build_end(partition));
        let (store, catalog) = (&self.logs.store, &mut self.logs.index);
        let bytes_min = catalog.tuning.extension_bytes;
        let entry = catalog.open(*key, store.volume_of(ix));
        let skip = |at: i64, file: &FileInfo| if file.start <= at { at.max(file.end) } else { at };
        let start = entry.files.iter().fold(store.start_offset(ix), skip);
        let new = start.max(entry.extended_to);
        (new < end && store.bytes_from(ix, new) >= bytes_min).then(|| {
            entry.extended_to = end;
            start..end
        })
    }

    /// The files to delete.
    pub fn take_obsolete(&mut self) -> Vec<(VolumeIx, PartitionKey, FileInfo)> {
        std::mem::take(&mut self.logs.index.obsolete)
    }

    /// This shard's part of a volume's list, once the logs no longer change.
    #[must_use]
    pub fn list(&self, volume: VolumeIx) -> List {
        let entries = self.logs.index.entries.iter();
        let valid =
            entries.filter(|(key, entry)| entry.volume == volume && self.log_end(key, volume).is_some());
        valid.flat_map(|(key, entry)| entry.files.iter().map(|file| (*key, *file))).collect()
    }

    /// Takes this shard's part of a volume's list.
    pub fn restore(&mut self, volume: VolumeIx, list: &List) {
        for (key, file) in list {
            if self.log_end(key, volume).is_some_and(|end| file.end <= end) {
                self.logs.index.open(*key, volume);
                self.logs.index.insert(key, *file);
            } else if self.metadata.shard_of(key) == self.metadata.identity.shard {
                self.logs.index.obsolete.push((volume, *key, *file));
            }
        }
    }

    /// The end offset of a log that may use an index in this volume.
    fn log_end(&self, key: &PartitionKey, volume: VolumeIx) -> Option<i64> {
        let (store, ix) = (&self.logs.store, self.partition(key)?.ix);
        (store.volume_of(ix) == volume).then(|| store.end_offset(ix))
    }
}
