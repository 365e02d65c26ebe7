//! The memory of a shard's idempotent producers. A producer counts once for each partition that knows it.
//!
//! | Producers | Rule |
//! |---|---|
//! | any number | One that is idle for `producer.id.expiration.ms` is forgotten. |
//! | over half of the budget, or over [`IDLE_PRODUCERS_MAX`] | The longest idle are forgotten, but none within ten minutes. |
//! | the whole budget | Leaders refuse new producers. Followers, imports and recovery never refuse. |
//!
//! Only a producer's first batch in a partition comes here. So the count includes the followers' producers only as of the
//! last recount.

use super::append::Failure;
use super::effect::Outbox;
use super::metadata::Metadata;
use super::{AppendError, Effect, Host, LogEvent, Partition, PartitionTable, SECOND_MS};
use crate::base::awaited::WAIT_MS;
use crate::base::error::ErrorCode;
use crate::base::time::Time;
use ringlog_storage::batch::BatchInfo;
use ringlog_storage::checkpoint::PRODUCERS_MAX;
use ringlog_storage::store::{PRODUCERS_KEPT_MS, PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;

/// The memory of one producer in one partition.
const PRODUCER_BYTES: u64 = 200;
const DEFAULT_BYTES_MIN: u64 = 16 << 20;
const DEFAULT_BYTES_MAX: u64 = 1 << 30;
/// Checkpoints copy the producers of many partitions in one turn, so even a large budget keeps no more idle ones.
const IDLE_PRODUCERS_MAX: usize = 100_000;
/// Recounts are so rare that they visit at most this many partitions and producers per ms.
const VISITS_PER_MS: usize = 50;
const LOG_INTERVAL_MS: u64 = 60_000;

#[derive(Default)]
pub(super) struct ProducerBudget {
    /// The producers at the last recount, and those admitted since.
    used: usize,
    recount_ms: u64,
    /// Until then, a batch may arrive whose predecessor was refused.
    refusing_until_ms: u64,
    next_log_ms: u64,
    /// The wall clock minus the monotonic one, when they were last compared.
    clock_offset_ms: Option<i64>,
}

/// The shard's partitions.
pub(super) struct Context<'a, B> {
    pub now: Time,
    pub metadata: &'a Metadata,
    pub table: &'a PartitionTable,
    pub store: &'a mut Store<B>,
}

impl ProducerBudget {
    /// Reserves memory for a producer that a led partition does not know.
    #[cold]
    pub fn admit<H: Host>(
        &mut self,
        mut cx: Context<'_, H::Buffer>,
        host: &H,
        out: &mut Outbox<H>,
        ix: PartitionIx,
        info: &BatchInfo,
    ) -> Result<(), Failure> {
        if cx.store.producers(ix).knows(info.producer_id) {
            return Ok(());
        }
        let (now_ms, limit) = (cx.now.ms(), producers_max(cx.metadata));
        if now_ms >= self.recount_ms {
            self.recount(&mut cx, limit);
        }
        if self.used >= limit || cx.store.producers(ix).len() >= PRODUCERS_MAX as usize {
            self.refusing_until_ms = now_ms + WAIT_MS;
            if now_ms >= self.next_log_ms {
                self.next_log_ms = now_ms + LOG_INTERVAL_MS;
                out.push(Effect::Log(LogEvent::ProducersRefused { producers: self.used }));
            }
            return Err(refusal());
        }
        // With so many refusals, that of this batch's predecessor may not be on record.
        if info.base_sequence > 0
            && now_ms < self.refusing_until_ms
            && host.with_awaited(|awaited| awaited.is_full())
        {
            return Err(refusal());
        }
        self.used += 1;
        Ok(())
    }

    /// Forgets idle producers.
    pub fn expire<B: CommitBuffer>(&mut self, now: Time, metadata: &Metadata, store: &mut Store<B>) {
        self.compare_clocks(now, store);
        let wanted = (producers_max(metadata) / 2).min(IDLE_PRODUCERS_MAX);
        store.expire_producers(now.wall_ms, metadata.config.producer_id_expiration_ms, wanted);
        self.recount_ms = 0;
    }

    /// Keeps a step of the wall clock from aging the producers.
    pub fn compare_clocks<B: CommitBuffer>(&mut self, now: Time, store: &mut Store<B>) {
        let offset_ms = now.wall_ms.saturating_sub_unsigned(now.ms());
        let step_ms = offset_ms.saturating_sub(self.clock_offset_ms.replace(offset_ms).unwrap_or(offset_ms));
        if step_ms > SECOND_MS.cast_signed() {
            store.postpone_producers(step_ms);
        }
    }

    fn recount<B: CommitBuffer>(&mut self, cx: &mut Context<'_, B>, limit: usize) {
        let (mut used, mut visits) = (0, 0);
        for partition in cx.table.partitions() {
            used += cx.store.producers(partition.ix).len();
            visits += 1;
        }
        if used >= limit.min(PRODUCERS_MAX as usize) {
            self.expire(cx.now, cx.metadata, cx.store);
            visits += used;
            used = cx.table.partitions().map(|partition| counted(cx.now, cx.store, partition)).sum();
        }
        self.used = used;
        self.recount_ms = cx.now.ms() + SECOND_MS.max((visits / VISITS_PER_MS) as u64);
    }
}

fn producers_max(metadata: &Metadata) -> usize {
    let share = metadata.config.memory_total_bytes.unwrap_or(0) / 8 / metadata.identity.shards as u64;
    let default = share.clamp(DEFAULT_BYTES_MIN, DEFAULT_BYTES_MAX);
    metadata.config.producer_state_bytes.unwrap_or(default).div_ceil(PRODUCER_BYTES) as usize
}

/// The producers of a partition that count towards the budget.
///
/// A new replica copies the producers of a log's whole history within minutes, and cannot tell when they wrote. Those
/// with old records that it [keeps](Store::expire_copied_producers) do not count: they would lock out new producers after each
/// reassignment.
fn counted<B: CommitBuffer>(now: Time, store: &Store<B>, partition: &Partition) -> usize {
    let led = store.epochs(partition.ix).latest().filter(|_| partition.is_leader);
    let copied_end = led.map_or(i64::MAX, |epoch| epoch.start_offset);
    let producers = store.producers(partition.ix);
    producers.len()
        - producers.count_before(copied_end, now.wall_ms.saturating_sub_unsigned(PRODUCERS_KEPT_MS))
}

/// All clients retry NOT_ENOUGH_REPLICAS, and know that the batch was not written.
fn refusal() -> Failure {
    Failure::Retriable(AppendError::new(
        ErrorCode::NOT_ENOUGH_REPLICAS,
        "The broker has no memory for another producer: reuse producers, or raise ringlog.producer.state.max.bytes.",
    ))
}
