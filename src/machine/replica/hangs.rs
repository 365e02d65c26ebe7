//! Keeps one of several drives that hangs from using up what the drives of a shard share.
//!
//! | a volume completes nothing for | then |
//! |---|---|
//! | 100 ms, and holds its share of the replication budget | its followers drop their records, and fetch them later |
//! | `replica.lag.time.max.ms` | it refuses appends, and those that wait release their request memory |
//! | `log.dir.failure.timeout.ms` | the appends that wait fail |
//!
//! All of that ends with the drive's next completion.

use super::effect::Outbox;
use super::waits::{Waiter, Waits};
use super::{Host, Origin, Until};
use crate::config::BrokerConfig;
use crate::error::ErrorCode;
use ringlog_storage::store::{Store, VolumeIx};

const ISOLATION_MS: u64 = 100;

fn has_hung<H: Host>(host: &H, store: &Store<H::Buffer>, volume: VolumeIx, ms: u64) -> bool {
    host.stalled_ms(volume) >= ms.max(1) && store.volumes().count() > 1
}

pub(super) fn is_isolated<H: Host>(
    host: &H,
    config: &BrokerConfig,
    store: &Store<H::Buffer>,
    volume: VolumeIx,
) -> bool {
    let share = || config.budget_peer_bytes / 2 / store.volumes().count() as u64;
    has_hung(host, store, volume, ISOLATION_MS) && store.volume(volume).wal().backlog_bytes() > share()
}

#[inline]
pub(super) fn refuses_appends<H: Host>(
    host: &H,
    config: &BrokerConfig,
    store: &Store<H::Buffer>,
    volume: VolumeIx,
) -> bool {
    has_hung(host, store, volume, config.replica_lag_time_max_ms)
}

pub(super) fn release_appends<H: Host>(
    host: &H,
    config: &BrokerConfig,
    store: &Store<H::Buffer>,
    waits: &mut Waits<H>,
    out: &mut Outbox<H>,
) {
    for volume in store.volumes().filter(|volume| refuses_appends(host, config, store, *volume)) {
        waits.release_memory(|ix| if store.volume_of(ix) == volume { i64::MAX } else { -1 }, out);
        if !has_hung(host, store, volume, config.directory_timeout_ms) {
            continue;
        }
        let is_client = |waiter: &Waiter<H>| matches!(waiter, Waiter::Append(it) if matches!(it.origin, Origin::Client(_)));
        for ix in waits.partitions().into_iter().filter(|ix| store.volume_of(*ix) == volume) {
            for entry in Until::ALL.into_iter().flat_map(|until| waits.take(ix, until, is_client)) {
                if let Waiter::Append(pending) = entry.waiter {
                    out.respond(ix, pending.origin, Err(ErrorCode::KAFKA_STORAGE_ERROR.into()));
                }
            }
        }
    }
}
