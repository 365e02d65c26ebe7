//! A store over several simulated disks. Commits and jobs complete in any order.

use crate::disk::SimDisk;
use crate::rng::Rng;
use ringlog_storage::job::{Files, Job, JobId, Output, run};
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::Segments;
use ringlog_storage::recovery::{Error, Plan, recover};
use ringlog_storage::store::{Store, StoreSettings, VolumeIx};
use ringlog_storage::wal::writer::WalSettings;
use std::io;

pub const SETTINGS: StoreSettings = StoreSettings {
    wal: WalSettings { file_bytes: 128 << 10, max_bytes: 4 << 20, commits_in_flight: 3 },
    memory_bytes: 64 << 10,
    write_bytes: 32 << 10,
    checkpoint_bytes: 128 << 10,
    checkpoint_ms: 500,
    deltas_max: 2,
};

enum Io {
    Commit { commit: u64, write: u64 },
    Job(JobId, Box<Job>),
}

pub struct Host {
    pub store: Store<Vec<u8>>,
    pub disks: Vec<SimDisk>,
    /// Jobs for which this is true stay in progress.
    pub is_held: fn(VolumeIx, &Job) -> bool,
    caches: Vec<(Files, Segments)>,
    in_progress: Vec<(VolumeIx, Io)>,
    rng: Rng,
    now_ms: u64,
}

impl Host {
    /// Recovers the disks.
    pub fn start(disks: &[SimDisk], mut rng: Rng) -> Result<Host, Error> {
        let mut plan = Plan {
            shards: 1,
            shard_of: &|_| 0,
            knows: &|_| true,
            expects_data: false,
            random: &mut || rng.next(),
            first_file_bytes: 64 << 10,
            wall_ms: 1,
        };
        let mut store =
            Store::new(SETTINGS, recover(&disks[0], &mut plan)?.shards.remove(0), (plan.random)());
        for disk in &disks[1..] {
            store.add_volume(SETTINGS, recover(disk, &mut plan)?.shards.remove(0));
        }
        let caches = disks.iter().map(|_| (Files::new(4), Segments::new(4))).collect();
        Ok(Host {
            store,
            disks: disks.to_vec(),
            is_held: |_, _| false,
            caches,
            in_progress: Vec::new(),
            rng,
            now_ms: 0,
        })
    }

    pub fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        self.store.tick(self.now_ms);
    }

    fn submit(&mut self) -> io::Result<()> {
        while let Some((id, job)) = self.store.next_job() {
            self.in_progress.push((VolumeIx::of_job(id), Io::Job(id, Box::new(job))));
        }
        for volume in self.store.volumes() {
            if self.store.volume(volume).wants_turn() && self.store.volume(volume).turns_in_flight() == 0 {
                self.store.volume_mut(volume).take_turn();
            }
            while let Some(next) = self.store.volume_mut(volume).next_commit() {
                let path = self.store.volume(volume).wal_path(next.file);
                let write = self.disks[volume.index()].submit(&path, next.position, &next.buffer)?;
                self.in_progress.push((volume, Io::Commit { commit: next.commit, write }));
            }
        }
        Ok(())
    }

    /// Completes one commit or job. Returns whether there was any.
    pub fn step(&mut self) -> io::Result<bool> {
        // A commit that finds no room leads to a job.
        self.submit()?;
        self.submit()?;
        let is_held = |at: usize| matches!(&self.in_progress[at], (volume, Io::Job(_, job)) if (self.is_held)(*volume, job));
        let ready: Vec<usize> = (0..self.in_progress.len()).filter(|at| !is_held(*at)).collect();
        if ready.is_empty() {
            return Ok(false);
        }
        let (volume, next) = self.in_progress.remove(self.rng.pick(&ready));
        let (disk, (files, segments)) = (&self.disks[volume.index()], &self.caches[volume.index()]);
        match next {
            Io::Commit { commit, write } => {
                disk.complete(write)?;
                self.store.volume_mut(volume).commit_written(commit);
            }
            Io::Job(id, job) => {
                let ((removed, directory), truncated) = (job.removes(), job.cuts());
                let output = run(disk, files, *job)?;
                if disk.has_crashed() || matches!(output, Output::Damaged(_)) {
                    return Err(io::Error::other(format!("{output:?}")));
                }
                drop(disk.take_segment_writes());
                removed.iter().for_each(|path| segments.forget(path));
                directory.iter().for_each(|directory| segments.forget_below(directory));
                truncated.iter().for_each(|(directory, cuts)| segments.cut(directory, *cuts));
                self.store.job_done(id, output);
            }
        }
        self.store.check();
        Ok(true)
    }

    /// Completes all I/O that needs no time to pass.
    pub fn drain(&mut self) {
        while self.step().expect("the disks work") {}
    }

    /// Continues until everything is in checkpoints.
    pub fn settle(&mut self) {
        for _ in 0..100 {
            self.wait(SETTINGS.checkpoint_ms);
            self.drain();
            if !self.store.is_dirty() && !self.store.is_checkpointing() {
                return;
            }
        }
        panic!("the store does not become idle");
    }

    pub fn read(&self, read: &ColdRead, offset: i64, limit: i64) -> io::Result<(Vec<u8>, i64)> {
        let at = read.location.volume().index();
        let (records, end) = self.caches[at].1.read_records(&self.disks[at], read, offset, limit, 1 << 20)?;
        Ok((records.as_bytes().to_vec(), end))
    }
}
