//! A backup's read: a fetch without a session, which waits only for archived records.

use super::steps::{Outcome, Partitions};
use super::{Fetch, TopicKey, response_bytes_max};
use crate::clock::monotonic_ms;
use crate::shard::connection::Conn;
use crate::shard::handlers::Call;
use crate::shard::memory::Held;
use crate::shard::{Shard, file_reads, quotas};
use ringlog_machine::data_plane::export::Position;
use ringlog_machine::data_plane::fetch::Request;
use ringlog_machine::data_plane::fetch_session::FetchPartition;
use ringlog_machine::data_plane::replica::{Consumer, PartitionRead};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Returns the result of each partition, and the memory that they hold.
pub(in crate::shard) async fn export(
    call: &Call,
    conn: Rc<Conn>,
    positions: &[Position],
    max_bytes: u32,
    partition_max_bytes: u32,
) -> (Vec<PartitionRead>, Option<Held>) {
    let shard = &call.shard;
    let (config, max_bytes) = (shard.config(), u64::from(max_bytes).min(paced_bytes(shard, positions.len())));
    let request = Request {
        max_wait_ms: 0,
        min_bytes: 0,
        max_bytes: (max_bytes as usize).min(response_bytes_max(&config)),
        archive_wait_ms: config.remote.fetch_wait_ms_max,
    };
    let fetch = Fetch {
        shard: Rc::clone(shard),
        consumer: Consumer { exports: true, ..Consumer::default() },
        conn,
        version: call.version,
        correlation_id: call.correlation_id,
        request,
        keeps_order: false,
        crosses_racks: false,
        subscriber: RefCell::default(),
        pending: Cell::new(None),
    };
    let partition = |position: &Position| FetchPartition {
        topic: TopicKey::Id(position.topic),
        partition: position.partition,
        params: position.params(partition_max_bytes),
    };
    let plan: Vec<_> = positions.iter().map(partition).collect();
    let Outcome { parts, reads, held, .. } = fetch.read(request, None, Partitions::Export(&plan)).await;
    call.topic.set(fetch.count_records(call.api, &parts, &reads));
    quotas::charge_fetch(shard, &fetch.conn, reads.iter().map(|read| read.bytes).sum());
    (reads, held)
}

fn paced_bytes(shard: &Shard, partitions: usize) -> u64 {
    let total: u64 = shard.shared.data_dirs.iter().map(|(_, dir)| dir.written_bytes()).sum();
    let limit = shard.requests.export_size.borrow_mut().limit(monotonic_ms(), total, partitions);
    if file_reads::is_disk_busy(shard) { limit } else { u64::MAX }
}
