//! The files and directories that must be synced before a checkpoint is written.

use crate::disk::mutant as bulk_mutant;
use crate::job::Work;
use crate::layout;
use crate::mutant::{self, Mutant};
use crate::partition::PartitionLog;
use crate::store::SYNCS_MAX;
use crate::store::jobs::{Jobs, Out};
use std::collections::BTreeSet;
use std::mem::{replace, take};

/// Files synced by one job.
const SYNC_FILES_MAX: usize = 32;

/// The paths that have no job yet.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Syncs {
    files: Vec<String>,
    partition_dirs: Vec<String>,
    topic_dirs: BTreeSet<String>,
    pub jobs_out: usize,
}

impl Syncs {
    /// Adds what a log's capture names, if it has one.
    pub fn add(&mut self, log: &mut PartitionLog) {
        let Some(capture) = &log.coverage.capture else { return };
        let base = capture.active.base;
        let mut open = log.rolled.iter_mut().chain([&mut log.active]);
        if let Some(segment) = open.find(|s| s.base == base && s.written > s.synced) {
            segment.synced = segment.written;
            self.files.push(layout::segment_file(&log.key, base));
        }
        if take(&mut log.directory.has_new_files) && !mutant::on(Mutant::NoSegmentDirSync) {
            self.partition_dirs.push(layout::partition_dir(&log.key));
            if !replace(&mut log.directory.is_durable, true) {
                self.topic_dirs.insert(layout::topic_dir(log.key.topic));
            }
        }
    }

    /// Syncs the whole file system instead, if there are at least `files_min` files.
    pub fn try_bulk(&mut self, files_min: Option<usize>, jobs: &mut Jobs) {
        if files_min.is_some_and(|min| self.files.len() >= min)
            && let Some(segment) = self.files.pop()
        {
            let work = if bulk_mutant::on(bulk_mutant::Mutant::CheckpointWithoutBulkSync) {
                Work::Sync { files: vec![segment], dirs: Vec::new() }
            } else {
                Work::SyncTopics { segment }
            };
            *self = Syncs::default();
            self.start(work, jobs);
        }
    }

    /// Syncs the next files, and the directories after all files. Returns whether everything is synced.
    pub fn advance(&mut self, jobs: &mut Jobs) -> bool {
        while !self.files.is_empty() && self.jobs_out < SYNCS_MAX {
            let files = self.files.split_off(self.files.len().saturating_sub(SYNC_FILES_MAX));
            self.start(Work::Sync { files, dirs: Vec::new() }, jobs);
        }
        if self.jobs_out == 0 && !self.partition_dirs.is_empty() {
            let mut dirs = take(&mut self.partition_dirs);
            if !self.topic_dirs.is_empty() {
                dirs.extend(take(&mut self.topic_dirs).into_iter().chain([layout::TOPICS.to_owned()]));
            }
            self.start(Work::Sync { files: Vec::new(), dirs }, jobs);
        }
        self.jobs_out == 0
    }

    fn start(&mut self, work: Work, jobs: &mut Jobs) {
        self.jobs_out += 1;
        jobs.start(work, Out::Cycle);
    }
}
