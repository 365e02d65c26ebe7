//! What the shell does alike for all coordinators: finds the shard of one, reads its log, runs its jobs, and logs its limits.

use super::{Shard, file_reads, handlers};
use crate::clock::monotonic_ms;
use crate::logging;
use crate::runtime::blocking::blocking;
use crate::runtime::task;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::coordinators::coordinator::{Job, LoadId, LoadStep};
use ringlog_machine::data_plane::replica::{Place, SegmentRead};
use ringlog_wire::TopicRef;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::AtomicU64;

/// The shard that a request for a partition of an internal topic goes to.
pub(super) fn route(shard: &Shard, topic: &str, partition: i32) -> Result<usize, ErrorCode> {
    match shard.topic(&TopicRef::Name(topic)).and_then(|topic| topic.place(partition)) {
        Some(Place::Local(_)) => Ok(shard.id),
        Some(Place::Shard(owner)) => {
            shard.counters().requests_forwarded.increment();
            Ok(owner)
        }
        Some(Place::OtherBrokers | Place::Arriving | Place::Offline) => Err(ErrorCode::NOT_COORDINATOR),
        None => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
    }
}

/// Each shard logs each limit at most once a minute.
pub(super) fn log_limit(limit: &'static str, id: &str) {
    thread_local! {
        static DUE_MS: RefCell<BTreeMap<&'static str, AtomicU64>> = const { RefCell::new(BTreeMap::new()) };
    }
    if DUE_MS.with_borrow_mut(|due_ms| handlers::is_due(due_ms.entry(limit).or_default(), monotonic_ms())) {
        logging::warn!(id, limit, "a coordinator has reached a limit");
    }
}

pub(super) async fn load(shard: Rc<Shard>, id: LoadId) {
    loop {
        // A log in memory never waits for I/O, and may be large.
        task::yield_if_needed().await;
        shard.pulse().beat();
        let step = shard.input().load_step(shard.timing.read_time(), id);
        match step {
            LoadStep::Continue => {}
            LoadStep::Done => return,
            LoadStep::Read(read) => {
                let SegmentRead { offset, limit, max_bytes, .. } = read;
                let segment = read.segment.clone();
                let result =
                    file_reads::read_once(&shard, segment.location.volume(), move |segments, disk| {
                        segments.copy_records(disk, &segment, offset, limit, max_bytes)
                    })
                    .await;
                shard.input().on_load_read(shard.timing.read_time(), id, &read, result);
            }
        }
    }
}

/// Runs a job of a group coordinator on a worker thread.
pub(super) async fn run_job(shard: Rc<Shard>, job: Job) {
    let result = blocking(move || job.run()).await;
    shard.pulse().beat();
    let now = shard.timing.read_time();
    shard.input().with_groups(now, |groups, replicas| groups.on_job(now, replicas, result));
    // The result may have set a deadline.
    shard.timers.note_activity();
}
