//! Keeps one of several drives that hangs from using up what the drives of a shard share.
//!
//! | a volume completes nothing for | then |
//! |---|---|
//! | 100 ms, and holds its share of the replication budget | its followers drop their records, and fetch them later |
//! | `replica.lag.time.max.ms` | it refuses appends, and those that wait release their request memory |
//! | `log.dir.failure.timeout.ms` | the appends that wait fail |
//!
//! All of that ends once the drive completes a write and is within its share again.

use super::effect::Outbox;
use super::waits::{Waiter, Waits};
use super::{Host, Origin, ReplicaView, Until};
use crate::base::error::ErrorCode;
use crate::cluster::config::BrokerConfig;
use ringlog_storage::store::{Store, VolumeIx};
use ringlog_storage::wal::writer::CommitBuffer;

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
    has_hung(host, store, volume, ISOLATION_MS) && exceeds_share(config, store, volume)
}

fn exceeds_share<B: CommitBuffer>(config: &BrokerConfig, store: &Store<B>, volume: VolumeIx) -> bool {
    store.volume(volume).wal().backlog_bytes() > config.budget_peer_bytes / 2 / store.volumes().count() as u64
}

/// The next value of [`Host::stalled_ms`], for a volume whose last completion was `waited_ms` ago. A drive that crawls must
/// not admit more records at each completion, because its backlog no longer holds request memory.
pub fn stalled_ms<H: Host>(replicas: ReplicaView<'_, H>, volume: VolumeIx, waited_ms: u64) -> u64 {
    let (host, config, store) = (replicas.host, replicas.config(), replicas.store());
    let is_draining = refuses_appends(host, config, store, volume) && exceeds_share(config, store, volume);
    if is_draining { waited_ms.max(config.replica_lag_time_max_ms) } else { waited_ms }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data_plane::replica::fixture::Broker;
    use ringlog_storage::batch::BatchBuilder;
    use ringlog_storage::compression::Codec;
    use std::rc::Rc;

    #[test]
    fn a_hanging_drive_refuses_appends_until_it_has_drained() {
        let (mut broker, mut builder) = (Broker::new(), BatchBuilder::new(Codec::None));
        let [hung, healthy] = ["a", "b"].map(|name| broker.create(name, &[1]));
        builder.push(1, None, Some(&[0; 2_000]), &[]);
        let (batch, refused) = (builder.build(0, -1), Err(ErrorCode::KAFKA_STORAGE_ERROR));
        Rc::make_mut(&mut broker.manager.metadata.config).budget_peer_bytes = 4_000;
        broker.manager.host.stalled_ms.set(1);
        broker.produce(hung, &batch);
        broker.manager.host.stalled_ms.set(1_000);
        [hung, healthy].into_iter().for_each(|key| broker.produce(key, &batch));
        broker.run_for(2_000);
        assert_eq!(broker.results, [refused, Ok(0)], "the first append still waits");
        assert_eq!(
            stalled_ms(broker.manager.view(), VolumeIx::FIRST, 0),
            1_000,
            "one completion is not enough"
        );
        broker.manager.host.stalled_ms.set(30_000);
        broker.run_for(2_000);
        assert_eq!(broker.results[2..], [refused]);
        broker.manager.host.stalled_ms.set(0);
        broker.settle();
        broker.manager.host.stalled_ms.set(1_000);
        assert_eq!(stalled_ms(broker.manager.view(), VolumeIx::FIRST, 0), 0);
    }
}
