//! The valid index files of one shard. No session is given a file that is not listed here.

use super::mutant::{self, Mutant};
use super::{FileInfo, Tuning};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::VolumeIx;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::Range;

/// The most files of a shard: 16 TiB of 1 KiB records, in 3.5 MiB of memory. Beyond that, searches scan.
pub(crate) const FILES_MAX: usize = 1 << 16;

/// The positions of the files that hold any of these offsets.
pub(crate) fn overlapping(files: &[FileInfo], offsets: &Range<i64>) -> Range<usize> {
    let first = files.partition_point(|file| file.end <= offsets.start);
    first..first.max(files.partition_point(|file| file.start < offsets.end))
}

/// The index of one partition.
pub(crate) struct Entry {
    pub volume: VolumeIx,
    /// See [`Scope::version`](super::Scope::version).
    pub version: u64,
    /// Sorted and disjoint.
    pub files: Vec<FileInfo>,
    /// For `always`: the end of the last extension. A range that cannot be indexed is tried again only with the next.
    pub extended_to: i64,
}

#[derive(Default)]
pub(crate) struct Catalog {
    pub tuning: Tuning,
    /// The open partitions that were searched by key, or are indexed `always`.
    pub entries: BTreeMap<PartitionKey, Entry>,
    /// The files to delete.
    pub obsolete: Vec<(VolumeIx, PartitionKey, FileInfo)>,
    file_count: usize,
    last_version: u64,
}

impl Catalog {
    pub fn is_full(&self) -> bool {
        self.file_count >= FILES_MAX
    }

    pub fn next_key(&self, after: Option<PartitionKey>) -> Option<PartitionKey> {
        self.entries.range((after.map_or(Unbounded, Excluded), Unbounded)).next().map(|(key, _)| *key)
    }

    /// The entry of a log. An index does not follow its log to another volume.
    pub fn open(&mut self, key: PartitionKey, volume: VolumeIx) -> &mut Entry {
        if self.entries.get(&key).is_some_and(|entry| entry.volume != volume) {
            self.close(&key);
        }
        self.entries.entry(key).or_insert_with(|| {
            self.last_version += 1;
            Entry { volume, version: self.last_version, files: Vec::new(), extended_to: 0 }
        })
    }

    /// Drops a partition's files and builds in progress.
    pub fn close(&mut self, key: &PartitionKey) {
        self.drop_files(key, |_| true);
        self.entries.remove(key);
    }

    /// Returns whether there were any.
    pub fn drop_files(&mut self, key: &PartitionKey, is_dropped: impl Fn(&FileInfo) -> bool) -> bool {
        let Some(Entry { volume, files, .. }) = self.entries.get_mut(key) else { return false };
        let before = files.len();
        self.obsolete.extend(files.extract_if(.., |file| is_dropped(file)).map(|file| (*volume, *key, file)));
        self.file_count -= before - files.len();
        files.len() < before
    }

    /// The log was truncated to these offsets. If it has started over they are empty, and every file is dropped.
    pub fn on_truncated(&mut self, key: &PartitionKey, log: Range<i64>) {
        let Some(entry) = self.entries.get_mut(key) else { return };
        entry.extended_to = 0;
        if !mutant::on(Mutant::StaleBuildKept) {
            self.last_version += 1;
            entry.version = self.last_version;
        }
        if !mutant::on(Mutant::TruncatedFilesKept) {
            self.drop_files(key, |file| file.end > log.end || file.end <= log.start);
        }
    }

    /// Adds a file in place of those within its range. It is dropped instead if a concurrent search has built a file that
    /// it overlaps only in part.
    pub fn insert(&mut self, key: &PartitionKey, file: FileInfo) {
        let Entry { volume, files, .. } = self.entries.get_mut(key).expect("the entry is open");
        let replaced = overlapping(files, &(file.start..file.end));
        if files[replaced.clone()].iter().any(|other| other.start < file.start || other.end > file.end) {
            return self.obsolete.push((*volume, *key, file));
        }
        self.file_count = self.file_count + 1 - replaced.len();
        self.obsolete.extend(files.splice(replaced, [file]).map(|file| (*volume, *key, file)));
    }

    pub fn check(&self) {
        assert_eq!(self.file_count, self.entries.values().map(|entry| entry.files.len()).sum::<usize>());
        assert!(self.entries.values().all(|entry| entry.files.is_sorted_by(|a, b| a.end <= b.start)));
    }
}
