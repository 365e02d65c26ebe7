//! The shell of [repairs](ringlog_machine::data_plane::replica::repair): runs their jobs, and logs their events.

use super::Shard;
use super::storage_io::blocking_on;
use crate::device::with_class;
use crate::logging;
use crate::runtime::blocking::Lane;
use ringlog_machine::base::escape::CommandLine;
use ringlog_machine::data_plane::replica::repair::{RepairEvent, RepairJob};
use ringlog_storage::background::Class;
use std::rc::Rc;

pub(super) async fn run_job(shard: Rc<Shard>, job: Box<RepairJob>) {
    let (lane, class) =
        if job.is_housekeeping() { (Lane::General, Class::Deletion) } else { (Lane::Read, Class::Copy) };
    let volume = job.volume();
    let dir = &shard.shared.data_dirs[volume];
    let (disk, segments) = (dir.disk.clone(), dir.segments.clone());
    let output =
        blocking_on(&shard, volume, lane, move || with_class(class, || job.run(&segments, &*disk))).await;
    shard.pulse().beat();
    shard.input().on_repair_job(shard.timing.read_time(), output);
}

pub(super) fn log(topic: &str, partition: i32, event: RepairEvent) {
    match event {
        RepairEvent::Patched { offset, bytes } => {
            logging::info!(%topic, partition, offset, bytes, "patched a damaged segment");
        }
        RepairEvent::NoCopy(offsets) => logging::error!(
            %topic,
            partition,
            first_offset = offsets.start,
            last_offset = offsets.end - 1,
            "no running replica can read these records, and nothing was deleted; start the other replicas, or give up the \
             records and all earlier ones with `{}`",
            CommandLine::new("ringlog topic trim")
                .operand(topic)
                .option("--partition", partition)
                .option("--before", offsets.end)
        ),
        RepairEvent::Verified { offset, node } => logging::warn!(
            %topic,
            partition,
            offset,
            verified_by = node,
            "cannot patch the replica; it will be copied again from this offset once enough other replicas are in the ISR"
        ),
        RepairEvent::Blocked(cause) => {
            logging::warn!(%topic, partition, cause, "the repair of a replica will be retried")
        }
    }
}
