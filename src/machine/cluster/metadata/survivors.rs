//! The metadata of a new cluster that is made of the brokers that survived the loss of a quorum.
//!
//! The lost brokers leave every replica list. All survivors are fenced, so the ordinary elections run as they register. The
//! first row that fits says which replica may lead:
//!
//! | among the surviving replicas | leader | [`Survival`] |
//! |---|---|---|
//! | the leader | that one: it also has the records that only it acknowledged | `InSync` |
//! | some of the ISR or ELR | the first of those to start | `InSync` |
//! | the last known leader, or only one replica | that one | `OutOfSync` |
//! | several others | the operator's choice: the metadata do not show which has most | `NeedsElection` |
//! | none | the new voter | `Lost` |

use super::balancing::{factor_record, mode_record};
use super::directories::choice::assign_new_replicas;
use super::image::Image;
use super::record::{ArchiveRecord, Broker, BrokerState, DurabilityRecord, Partition, Record, Topic};
use super::replaced::ReplacedDirectories;
use crate::tiered::archive::owner::{Claim, ClaimState};
use crate::tiered::archive::pointer::Pointer;
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// The leader and broker epochs that are skipped. The lost majority may have used later epochs than the survivors know,
/// and clients and logs may hold those.
pub(crate) const EPOCH_GAP: i32 = 1_000_000;
/// The same for producer ids. A reused id would make a new producer's batches look like duplicates.
const PRODUCER_ID_GAP: i64 = 1_000_000_000_000;

/// What is left of a partition, according to the survivor's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survival {
    /// A surviving replica has every record that was acknowledged with `acks=all`.
    InSync,
    /// The replica that will lead may lack the last records.
    OutOfSync,
    /// Several replicas survive, and each may lack the last records.
    NeedsElection,
    /// No replica survives.
    Lost,
}

/// The first image of the new cluster, at `offset`. `survivors` are registered brokers and include `voter`.
pub(crate) fn for_survivors(
    old: &Image,
    (cluster, offset): (Uuid, i64),
    voter: i32,
    survivors: &BTreeSet<i32>,
) -> (Image, BTreeMap<PartitionKey, Survival>) {
    let (mut image, mut outcomes) = (old.clone(), BTreeMap::new());
    let mut records = Vec::with_capacity(old.partition_count());
    for (topic, index, before) in old.partitions() {
        let (partition, survival) = surviving(before, voter, survivors);
        records.push(Record::Partition { topic: topic.id, index, partition });
        let key = PartitionKey { topic: topic.id, partition: index };
        records.extend(unconfirmed_pointer(old, key));
        // A partial copy becomes an ordinary replica, but is no witness.
        let is_partial =
            |id: &&i32| survivors.contains(id) && !before.isr.contains(id) && !before.elr.contains(id);
        for &node in before.adding.iter().filter(is_partial) {
            records.push(Record::Durability(DurabilityRecord::Emptied { key, node }));
        }
        outcomes.insert(key, survival);
    }
    assign_new_replicas(old, &mut records);
    if !old.archives().is_empty() {
        // This may be a rehearsal beside the running cluster.
        records
            .push(ArchiveRecord::Claim(Claim { state: ClaimState::Lost, ..old.archives().claim() }).into());
    }
    records.iter().for_each(|record| image.apply_record(record));
    old.topics().filter_map(|topic| regrowth(old, topic, survivors)).for_each(|it| image.apply_record(&it));
    // A decommission must not drain one of the few brokers that are left.
    old.stored_modes().keys().for_each(|node| image.apply_record(&mode_record(*node, None)));
    for broker in old.brokers() {
        // The run counters start again with the new Raft log.
        let fenced = || Broker { state: BrokerState::Fenced, start: 0, ..Broker::clone(broker) };
        image.apply_record(&match survivors.contains(&broker.id) {
            true => Record::Broker(fenced()),
            false => Record::BrokerUnregistered { id: broker.id },
        });
    }
    image.broker_settings.retain(|id, _| survivors.contains(id));
    image.health.replaced = ReplacedDirectories::default();
    image.windows.clear();
    image.next.broker_epoch += i64::from(EPOCH_GAP);
    image.next.producer_id += PRODUCER_ID_GAP;
    (image.cluster_id, image.offset) = (Some(cluster), Some(offset));
    image.check();
    (image, outcomes)
}

/// The record that makes a tiered partition adopt what the lost majority has archived.
fn unconfirmed_pointer(old: &Image, key: PartitionKey) -> Option<Record> {
    let archive = old.archives().id(key.topic)?;
    let known = old.archives().pointer(&key).copied().unwrap_or(Pointer::empty(archive, 0));
    Some(ArchiveRecord::Pointer { key, pointer: Pointer { is_unconfirmed: true, ..known } }.into())
}

/// The record that makes the balancer restore a topic's replication factor as brokers join.
fn regrowth(old: &Image, topic: &Topic, survivors: &BTreeSet<i32>) -> Option<Record> {
    let is_intact =
        |it: &Partition| !it.is_reassigning() && it.replicas.iter().all(|id| survivors.contains(id));
    let is_needed =
        !old.target_factors().contains_key(&topic.id) && !topic.partitions.iter().all(|it| is_intact(it));
    let factor = topic.partitions.iter().map(|it| it.replication_factor()).max();
    is_needed.then(|| factor_record(topic.id, factor))
}

/// The table at the top of the file.
fn surviving(before: &Partition, voter: i32, survivors: &BTreeSet<i32>) -> (Partition, Survival) {
    let survives = |id: &i32| survivors.contains(id);
    let mut replicas: Vec<i32> = before.replicas.iter().copied().filter(survives).collect();
    let elr: Vec<i32> = match before.leader.filter(survives) {
        Some(leader) => vec![leader],
        None => before.isr.iter().chain(&before.elr).copied().filter(survives).collect(),
    };
    // An eligible replica is named too, because it leaves the ELR if it has crashed with `async` records.
    let likeliest = elr.first().copied().or(before.last_known_leader.filter(survives));
    let (last_known_leader, survival) = match (likeliest, &replicas[..]) {
        (Some(id), _) if !elr.is_empty() => (Some(id), Survival::InSync),
        (Some(id), _) | (None, &[id]) => (Some(id), Survival::OutOfSync),
        (None, []) => (Some(voter), Survival::Lost),
        (None, _) => (None, Survival::NeedsElection),
    };
    replicas.extend((survival == Survival::Lost).then_some(voter));
    let after = Partition {
        replicas,
        isr: Vec::new(),
        elr,
        adding: Vec::new(),
        removing: Vec::new(),
        last_known_leader,
        leader: None,
        leader_epoch: before.leader_epoch.checked_add(EPOCH_GAP).expect("epochs last for 2,000 recoveries"),
        partition_epoch: before.partition_epoch + 1,
    };
    (after, survival)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_best_surviving_replica_may_lead() {
        let partition = |leader, isr: &[i32], elr: &[i32], last_known_leader| Partition {
            replicas: vec![1, 2, 3],
            leader,
            isr: isr.to_vec(),
            elr: elr.to_vec(),
            last_known_leader,
            ..Partition::default()
        };
        let both = vec![2, 3];
        for (before, kept, expected) in [
            (partition(Some(3), &[1, 2, 3], &[], None), &both, (vec![3], Some(3), Survival::InSync)),
            (partition(Some(1), &[1, 3], &[2], None), &both, (vec![3, 2], Some(3), Survival::InSync)),
            (partition(None, &[], &[1], Some(3)), &both, (vec![], Some(3), Survival::OutOfSync)),
            (partition(Some(1), &[1, 2], &[], None), &vec![3], (vec![], Some(3), Survival::OutOfSync)),
            (partition(Some(1), &[1], &[], None), &both, (vec![], None, Survival::NeedsElection)),
            (partition(Some(1), &[1, 2, 3], &[], None), &vec![4], (vec![], Some(4), Survival::Lost)),
        ] {
            let (after, survival) = surviving(&before, 4, &kept.iter().copied().chain([4]).collect());
            assert_eq!(after.replicas, *kept);
            assert_eq!((after.elr, after.last_known_leader, survival), expected, "{before:?}");
        }
    }
}
