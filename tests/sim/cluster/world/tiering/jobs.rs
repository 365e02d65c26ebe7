//! Runs the jobs of tiered storage, as a broker's worker threads do.

use super::store::unavailable;
use crate::cluster::world::{Fault, ShardEvent, ShardId, World};
use crate::disk::SimDisk;
use bytes::Bytes;
use ringlog_machine::data_plane::replica::archive::{ArchiveJob, LogReader};
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::Segments;
use ringlog_storage::transactions::AbortedLookup;
use std::io;
use std::ops::Range;
use std::rc::Rc;

struct Logs {
    volumes: Vec<(SimDisk, Rc<Segments>)>,
    is_corrupt: bool,
}

impl LogReader for Logs {
    fn read(&mut self, read: &ColdRead, offsets: Range<i64>, max_bytes: usize) -> io::Result<Bytes> {
        let (disk, segments) = &self.volumes[read.location.volume().index()];
        let mut bytes = segments.copy_records(disk, read, offsets.start, offsets.end, max_bytes)?;
        if let Some(last) = bytes.last_mut() {
            *last ^= u8::from(self.is_corrupt);
        }
        Ok(bytes.into())
    }

    fn load_aborted(&mut self, lookup: &mut AbortedLookup) -> io::Result<()> {
        lookup.load(&self.volumes[lookup.volume().index()].0)
    }
}

impl World {
    /// Delays the start or the result of a job.
    pub(in crate::cluster::world) fn on_worker_thread(&mut self, id: ShardId, event: ShardEvent) {
        let most_us = if !self.is_calm && self.rng.percent(1) { 400_000 } else { 2_000 };
        let delay_us = self.rng.between(50, most_us);
        self.on_shard(id, delay_us, event);
    }

    pub(in crate::cluster::world) fn run_archive_job(&mut self, id: ShardId, job_id: u64, job: ArchiveJob) {
        let volumes =
            self.shard(id).volumes.iter().map(|it| (it.disk.clone(), Rc::clone(&it.segments))).collect();
        let is_corrupt =
            self.faults.contains(&Fault::LoseRecords) && self.rng.percent(1) && self.may_corrupt();
        let (run, mut is_first) = (self.nodes[id.at].run, true);
        let mut remote = |request| {
            if !std::mem::take(&mut is_first) {
                self.stall_now_and_then();
            }
            if self.nodes[id.at].is_run(run) { self.call_store(request) } else { unavailable() }
        };
        let output = job.run(&mut remote, &mut Logs { volumes, is_corrupt });
        if self.nodes[id.at].is_run(run) {
            self.on_worker_thread(id, ShardEvent::ArchiveOutput(job_id, Box::new(output)));
        }
    }

    /// Runs the world between two requests of a job. A job blocks, so only one at a time can wait like this.
    fn stall_now_and_then(&mut self) {
        if !self.tiering.is_job_stalled && self.rng.percent(self.tiering.faults.stall_percent) {
            self.counts.note("jobs that stalled");
            self.tiering.is_job_stalled = true;
            let ms = self.rng.pick(&[10, 50, 500]);
            self.pause(ms);
            self.tiering.is_job_stalled = false;
        }
    }
}
