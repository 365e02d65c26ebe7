//! Direct writes. They go through the shard's ring, so that the runs of one turn share a system call and a cache flush.

use super::resubmit::is_written;
use super::{blocking_on, halt_if_failed};
use crate::clock::monotonic_ns;
use crate::device::Completion;
use crate::runtime::blocking::Lane;
use crate::runtime::perturb::{Step, pause};
use crate::runtime::reactor::{self, VectoredWrite};
use crate::shard::Shard;
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::disk::{File, is_full};
use ringlog_storage::job::{self, Job, JobId, Output};
use ringlog_storage::store::VolumeIx;
use std::io;
use std::os::fd::BorrowedFd;
use std::rc::Rc;
use std::sync::Arc;

struct Run {
    file: Arc<dyn File>,
    parts: Vec<ChunkSlice>,
}

impl VectoredWrite for Run {
    fn descriptor(&self) -> Option<BorrowedFd<'_>> {
        self.file.descriptor()
    }

    fn parts(&self) -> Vec<&[u8]> {
        self.parts.iter().map(ChunkSlice::as_bytes).collect()
    }
}

pub(super) async fn write(shard: Rc<Shard>, id: JobId, job: Job) {
    pause(Step::Job).await;
    let volume = VolumeIx::of_job(id);
    let (device, began_ns) = (&shard.shared.data_dirs[volume].device, monotonic_ns());
    device.begin_foreground(shard.id);
    let bytes = job.write_sizes().iter().sum();
    shard.counters().direct_write_bytes.add(bytes);
    shard.storage.jobs_in_flight.update(|count| count + 1);
    let result = submit(&shard, volume, job).await;
    shard.storage.jobs_in_flight.update(|count| count - 1);
    pause(Step::Job).await;
    let output = match result {
        Ok(output) => output,
        Err(error) => return shard.shared.fail_directory(volume, &format!("direct write failed: {error}")),
    };
    halt_if_failed(&shard.shared.data_dirs[volume]).await;
    let now = shard.timing.read_time();
    shard.input().replicas.on_job(now, id, output);
    device.end_foreground(shard.id, bytes, began_ns, now.monotonic_ns);
    device.meter.on_direct_write(shard.id, Completion { bytes, began_ns, ended_ns: now.monotonic_ns });
    shard.storage[volume].watch.borrow_mut().on_progress(now.ms());
    shard.timing.commits_end(volume, shard.store().volume(volume).wal().durable());
    shard.timing.heard_from(shard.shared.node_id);
    // Until the released commit is submitted, the WAL looks as if it had no room for it.
    shard.pump();
    shard.storage.held_commits.take().iter().for_each(|commit| commit.set());
}

/// A worker thread takes over if the segment is not open, or if the ring's write was cancelled or short.
async fn submit(shard: &Shard, volume: VolumeIx, job: Job) -> io::Result<Output> {
    let data_dir = &shard.shared.data_dirs[volume];
    if let Some(write) = job.as_direct_write(&data_dir.files) {
        let run = Rc::new(Run { file: Arc::clone(&write.file), parts: write.parts.to_vec() });
        let result = reactor::write_vectored(run, write.position, write.flags()).await;
        // The worker can free space by emptying the trash.
        let result = result.or_else(|error| if is_full(&error) { Ok(0) } else { Err(error.into()) });
        let named = |error| io::Error::other(format!("{} at byte {}: {error}", write.path, write.position));
        let bytes: usize = write.parts.iter().map(ChunkSlice::len).sum();
        if is_written(result, bytes).map_err(named)? {
            data_dir.add_written(shard.id, bytes as u64);
            return Ok(Output::Done);
        }
    }
    let (disk, files) = (data_dir.disk.clone(), data_dir.files.clone());
    blocking_on(shard, volume, Lane::Direct, move || job::run(&*disk, &files, job)).await
}
