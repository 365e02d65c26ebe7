//! Keeps one of several drives that hangs from using up what the drives of a shard share.
//!
//! | the shard finds a volume's [`Writes`] | then |
//! |---|---|
//! | late, and the volume holds its share of the replication budget | its followers drop their records, and fetch them later |
//! | stalled | it refuses appends, and those that wait release their request memory |
//! | timed out | the appends that wait fail |
//!
//! All of that ends once the drive completes a write and is within its share again.

use super::effect::Outbox;
use super::waits::{Waiter, Waits};
use super::{Host, Origin, ReplicaView, Until};
use crate::base::error::ErrorCode;
use crate::base::io::Writes;
use crate::cluster::config::BrokerConfig;
use ringlog_storage::store::{Store, VolumeIx};
use ringlog_storage::wal::writer::CommitBuffer;

fn has_reached<H: Host>(host: &H, store: &Store<H::Buffer>, volume: VolumeIx, state: Writes) -> bool {
    host.writes(volume) >= state && store.volumes().count() > 1
}

pub(super) fn is_isolated<H: Host>(
    host: &H,
    config: &BrokerConfig,
    store: &Store<H::Buffer>,
    volume: VolumeIx,
) -> bool {
    has_reached(host, store, volume, Writes::Late) && exceeds_share(config, store, volume)
}

fn exceeds_share<B: CommitBuffer>(config: &BrokerConfig, store: &Store<B>, volume: VolumeIx) -> bool {
    store.volume(volume).wal().backlog_bytes() > config.budget_peer_bytes / 2 / store.volumes().count() as u64
}

/// The next value of [`Host::writes`], for a volume that the shard has `found` in this state. A drive that crawls must not
/// admit more records at each completion, because its backlog no longer holds request memory.
pub fn next_state<H: Host>(replicas: ReplicaView<'_, H>, volume: VolumeIx, found: Writes) -> Writes {
    let (host, config, store) = (replicas.host, replicas.config(), replicas.store());
    let is_draining = refuses_appends(host, store, volume) && exceeds_share(config, store, volume);
    if is_draining { found.max(Writes::Stalled) } else { found }
}

#[inline]
pub(super) fn refuses_appends<H: Host>(host: &H, store: &Store<H::Buffer>, volume: VolumeIx) -> bool {
    has_reached(host, store, volume, Writes::Stalled)
}

pub(super) fn release_appends<H: Host>(
    host: &H,
    store: &Store<H::Buffer>,
    waits: &mut Waits<H>,
    out: &mut Outbox<H>,
) {
    for volume in store.volumes().filter(|volume| refuses_appends(host, store, *volume)) {
        waits.release_memory(|ix| if store.volume_of(ix) == volume { i64::MAX } else { -1 }, out);
        if !has_reached(host, store, volume, Writes::TimedOut) {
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
        broker.manager.host.writes.set(Writes::Late);
        broker.produce(hung, &batch);
        broker.manager.host.writes.set(Writes::Stalled);
        [hung, healthy].into_iter().for_each(|key| broker.produce(key, &batch));
        broker.run_for(2_000);
        assert_eq!(broker.results, [refused, Ok(0)], "the first append still waits");
        assert_eq!(
            next_state(broker.manager.view(), VolumeIx::FIRST, Writes::Healthy),
            Writes::Stalled,
            "one completion is not enough"
        );
        broker.manager.host.writes.set(Writes::TimedOut);
        broker.run_for(2_000);
        assert_eq!(broker.results[2..], [refused]);
        broker.manager.host.writes.set(Writes::Healthy);
        broker.settle();
        broker.manager.host.writes.set(Writes::Stalled);
        assert_eq!(next_state(broker.manager.view(), VolumeIx::FIRST, Writes::Healthy), Writes::Healthy);
    }
}
