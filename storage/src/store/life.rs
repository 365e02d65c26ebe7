//! For tests: a store over real files in a folder that outlives it, on a disk that can be told to fail.

use super::fixture::{batch, recovered};
use super::{DELTAS_MAX, Event, LogSettings, PartitionIx, Store, StoreSettings};
use crate::PartitionKey;
use crate::chunk::AlignedBuffer;
use crate::disk::faulty::FaultyDisk;
use crate::disk::{Disk, Open};
use crate::job::{Files, Job, Output, run};
use crate::read_plan::ReadPlan;
use crate::reader::Segments;
use crate::recovery::Report;
use crate::wal::writer::WalSettings;
use std::io;

/// See the module's documentation.
pub struct Life<'a> {
    pub store: Store<Vec<u8>>,
    pub segments: Segments,
    /// What jobs could not read, or not copy.
    pub damage: Vec<String>,
    pub events: Vec<Event>,
    disk: &'a FaultyDisk,
    files: Files,
    now_ms: u64,
}

impl Life<'_> {
    /// A start.
    pub fn start(disk: &FaultyDisk) -> Life<'_> {
        Life::start_reported(disk).0
    }

    /// The same, with what recovery says that it did.
    pub fn start_reported(disk: &FaultyDisk) -> (Life<'_>, Report) {
        let mut recovered = recovered(disk, 1).unwrap();
        let wal = WalSettings { file_bytes: 1 << 20, max_bytes: 4 << 20, commits_in_flight: 4 };
        let settings = StoreSettings {
            wal,
            memory_bytes: 0,
            write_bytes: 256 << 10,
            checkpoint_bytes: 1 << 20,
            checkpoint_ms: 1000,
            deltas_max: DELTAS_MAX,
        };
        let life = Life {
            store: Store::new(settings, recovered.shards.remove(0), 7),
            segments: Segments::new(4),
            damage: Vec::new(),
            events: Vec::new(),
            disk,
            files: Files::new(4),
            now_ms: 0,
        };
        (life, recovered.report)
    }

    pub fn open(&mut self, key: PartitionKey, settings: LogSettings) -> PartitionIx {
        self.store.open(key, settings)
    }

    /// Appends a record once the block before it is there; `false` where it never will be.
    pub fn append(&mut self, ix: PartitionIx, bytes: usize) -> bool {
        if self.store.must_wait(ix) {
            self.settle();
        }
        if self.store.is_offline(ix) {
            assert!(self.store.must_wait(ix), "it waits for ever");
            return false;
        }
        assert!(!self.store.must_wait(ix));
        self.store.append(ix, &batch(1, bytes), 0, 1);
        true
    }

    /// Writes the commits that there are.
    pub fn commit(&mut self) -> bool {
        let mut any = false;
        while let Some(submission) = self.store.next_commit() {
            let path = self.store.wal_path(submission.file);
            let mut bytes = AlignedBuffer::zeroed(submission.buffer.len());
            bytes.copy_from_slice(&submission.buffer);
            let file = self.disk.open(&path, Open::Direct).unwrap();
            file.write_at(submission.position, &bytes).unwrap();
            self.store.commit_written(submission.commit);
            any = true;
        }
        any
    }

    /// Does a job.
    pub fn run(&mut self, id: u64, job: Job) {
        let ((removed, folder), cut) = (job.removes(), job.cuts());
        let output = run(self.disk, &self.files, job).expect("nothing fatal");
        removed.iter().for_each(|path| self.segments.forget(path));
        folder.iter().for_each(|dir| self.segments.forget_below(dir));
        cut.iter().for_each(|(dir, cuts)| self.segments.cut(dir, *cuts));
        if let Output::Damaged(what) | Output::Uncut(what) = &output {
            self.damage.push(what.clone());
        }
        self.store.job_done(id, output);
    }

    /// Advances the clock.
    pub fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.store.tick(self.now_ms);
    }

    /// Goes on until everything is durable, in files and in a checkpoint.
    pub fn settle(&mut self) {
        self.go_on_until(|_| false);
        assert!(!self.store.is_dirty() && !self.store.is_checkpointing() && !self.store.has_jobs_out());
    }

    /// Goes on until this is so, or nothing is left to do.
    pub fn go_on_until(&mut self, is_so: impl Fn(&Self) -> bool) {
        let until = self.now_ms + 120_000;
        while !is_so(self) {
            let mut moved = self.commit();
            while let Some((id, job)) = self.store.next_job() {
                self.run(id, job);
                moved = true;
            }
            self.events.extend(std::iter::from_fn(|| self.store.next_event()));
            self.store.check();
            if !moved {
                let Some(deadline) = self.store.next_deadline() else { break };
                assert!(deadline < until, "the store comes to rest");
                self.now_ms = deadline.max(self.now_ms + 1);
                self.store.tick(self.now_ms);
            }
        }
    }

    /// Writes a checkpoint; jobs of these names are never done.
    pub fn checkpoint_without(&mut self, undone: &[&str]) {
        self.store.begin_checkpoint();
        while self.store.is_checkpointing() {
            self.commit();
            while let Some((id, job)) = self.store.next_job() {
                if !undone.contains(&job.name()) {
                    self.run(id, job);
                }
            }
        }
    }

    /// Offset after what is read from a file at `offset`.
    pub fn read(&self, ix: PartitionIx, offset: i64, max_bytes: usize) -> io::Result<i64> {
        let end = self.store.end_offset(ix);
        match self.store.plan_read(ix, offset, end, max_bytes) {
            ReadPlan::Cold(read) => {
                let (records, next) = self.segments.read_records(self.disk, &read, offset, end, max_bytes)?;
                assert!(!records.is_empty());
                Ok(next)
            }
            ReadPlan::Tail(read) => Ok(read.end_offset),
            ReadPlan::Empty | ReadPlan::OutOfRange => panic!("{offset} is in the log"),
        }
    }
}
