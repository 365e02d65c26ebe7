//! The shell of the [scrub](ringlog_machine::data_plane::replica::scrub): runs its jobs, and stores its progress.

use super::Shard;
use super::file_reads::on_thread;
use super::storage_io::blocking_on;
use crate::clock::monotonic_ms;
use crate::device::with_class;
use crate::logging;
use crate::runtime::blocking::Lane;
use crate::runtime::signal::Signal;
use ringlog_machine::data_plane::replica::scrub::{Finding, InvalidRange, Report, ScrubJob, ScrubOutput};
use ringlog_storage::background::Class;
use ringlog_storage::disk::{Open, read_file};
use ringlog_storage::store::VolumeIx;
use std::rc::Rc;

const DIRECTORY: &str = "scrub";

const SAVE_INTERVAL_MS: u64 = 60_000;

/// Runs until the shard stops. A timer of its own would wake an idle shard more often.
pub(super) async fn run(shard: Rc<Shard>, each_second: Rc<Signal>) {
    if let Some(progress_ms) = load(&shard).await {
        shard.input().scrubber.resume(progress_ms);
    }
    let (mut has_progress, mut next_save_ms) = (false, 0);
    while !shard.clients.is_stopping.get() {
        if let Some(job) = next_job(&shard) {
            let output = on_thread(&shard, job.volume(), Lane::Read, |segments, disk| {
                with_class(Class::Scrub, || job.run(segments, disk))
            });
            on_output(&shard, output.await);
            has_progress = true;
        } else {
            each_second.wait().await;
        }
        let progress_ms = shard.driver.machine().scrubber.progress_ms();
        if let Some(progress_ms) = progress_ms.filter(|_| has_progress && monotonic_ms() >= next_save_ms) {
            (has_progress, next_save_ms) = (false, monotonic_ms() + SAVE_INTERVAL_MS);
            save(&shard, progress_ms).await;
        }
    }
}

pub(super) fn report(shard: &Shard, starts: bool) -> Option<Report> {
    let machine = &mut *shard.input();
    if starts {
        machine.scrubber.request(shard.timing.read_time(), machine.replicas.view());
    }
    machine.scrubber.report().cloned()
}

fn next_job(shard: &Shard) -> Option<ScrubJob> {
    let machine = &mut *shard.input();
    machine.scrubber.next_job(shard.timing.read_time(), machine.replicas.view())
}

fn on_output(shard: &Shard, output: ScrubOutput) {
    shard.pulse().beat();
    let machine = &mut *shard.input();
    if let Some(Finding { topic, partition, offset, error, repairing, .. }) =
        machine.scrubber.on_job(machine.replicas.damage(), output)
    {
        logging::error!(%topic, partition, offset, error, repairing, "the scrub cannot verify a replica");
    }
    if let Some(InvalidRange { topic, partition, offset, error, .. }) = machine.scrubber.take_invalid() {
        logging::warn!(%topic, partition, offset, error, "the scrub found a batch with invalid records");
    }
}

async fn load(shard: &Shard) -> Option<u64> {
    let path = format!("{DIRECTORY}/{}", shard.id);
    let disk = shard.shared.data_dirs[VolumeIx::FIRST].disk.clone();
    let bytes = blocking_on(shard, VolumeIx::FIRST, Lane::General, move || read_file(&*disk, &path)).await;
    str::from_utf8(&bytes.ok()?).ok()?.trim().parse().ok()
}

/// The file is not synced. Without it, the replicas that were due during the downtime wait for the next period.
async fn save(shard: &Shard, progress_ms: u64) {
    let path = format!("{DIRECTORY}/{}", shard.id);
    let disk = shard.shared.data_dirs[VolumeIx::FIRST].disk.clone();
    let saved = blocking_on(shard, VolumeIx::FIRST, Lane::Read, move || {
        disk.make_dirs(DIRECTORY)?;
        disk.open(&path, Open::Replace)?.write_at(0, format!("{progress_ms}\n").as_bytes())
    });
    if let Err(error) = saved.await {
        logging::warn!(%error, "cannot store the progress of the scrub");
    }
}
