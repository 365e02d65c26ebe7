//! What the shell does alike for all coordinators: finds the shard of one, and reads its log.

use super::{Shard, file_reads};
use crate::machine::coordinator::{LoadId, LoadStep};
use crate::machine::error::ErrorCode;
use crate::machine::replica::{Place, SegmentRead};
use ringlog_net::TopicRef;
use std::rc::Rc;

/// The shard that a request for a partition of an internal topic goes to.
pub(super) fn route(shard: &Shard, topic: &str, partition: i32) -> Result<usize, ErrorCode> {
    match shard.topic(&TopicRef::Name(topic)).and_then(|topic| topic.place(partition)) {
        Some(Place::Local(_)) => Ok(shard.id),
        Some(Place::Shard(owner)) => {
            shard.counters().requests_forwarded.increment();
            Ok(owner)
        }
        Some(Place::OtherBrokers) => Err(ErrorCode::NOT_COORDINATOR),
        None => Err(ErrorCode::COORDINATOR_NOT_AVAILABLE),
    }
}

pub(super) async fn load(shard: Rc<Shard>, id: LoadId) {
    loop {
        // A log in memory never waits for I/O, and may be large.
        glommio::yield_if_needed().await;
        shard.pulse().beat();
        let step = shard.input().load_step(shard.timing.read_time(), id);
        match step {
            LoadStep::Continue => {}
            LoadStep::Done => return,
            LoadStep::Read(read) => {
                let SegmentRead { offset, limit, max_bytes, .. } = read;
                let segment = read.segment.clone();
                let result = file_reads::read_once(&shard, move |segments, disk| {
                    segments.read_copy(disk, &segment, offset, limit, max_bytes)
                })
                .await;
                shard.input().on_load_read(shard.timing.read_time(), id, &read, result);
            }
        }
    }
}
