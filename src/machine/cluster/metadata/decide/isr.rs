//! In-sync replicas, as the leader asks for them (AlterPartition: KIP-497, KIP-841, KIP-903, KIP-966).
//!
//! | the asker | then |
//! |---|---|
//! | registered with another epoch | refused as a whole: STALE_BROKER_EPOCH |
//! | knows no such partition | UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION |
//! | does not lead in that epoch | FENCED_LEADER_EPOCH |
//! | follows from another version of the partition | INVALID_UPDATE_VERSION: it looks at its image and asks again |
//! | leaves itself out, or names who is no replica | INVALID_REQUEST |
//! | names a broker out of service, another process of it, or an offline replica | INELIGIBLE_REPLICA |
//! | otherwise | so it is |

use super::Context;
use super::held::partition_record;
use super::life::registered;
use super::reassign::complete_synced;
use crate::base::error::ErrorCode;
use crate::base::rows;
use crate::cluster::metadata::command::{ApiError, IsrChange};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::mutant::{self, Mutant};
use crate::cluster::metadata::record::{Broker, BrokerState, Record};
use ringlog_storage::PartitionKey;

/// The table's name.
const TABLE: &str = "ISR change";

pub(super) fn change(
    image: &Image,
    context: &Context<'_>,
    (broker, epoch): (i32, i64),
    changes: &[IsrChange],
    records: &mut Vec<Record>,
) -> Result<Vec<Result<(), ApiError>>, ApiError> {
    registered(image, broker, epoch).inspect_err(|_| rows::met((TABLE, "Registered with another epoch.")))?;
    Ok(changes.iter().map(|change| change_one(image, context, broker, change, records)).collect())
}

fn change_one(
    image: &Image,
    context: &Context<'_>,
    broker: i32,
    change: &IsrChange,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let refuse = |code, message| {
        rows::met((TABLE, message));
        Err(ApiError::new(code, message))
    };
    let Some(topic) = image.topic(change.topic) else {
        return refuse(ErrorCode::UNKNOWN_TOPIC_ID, "There is no topic with this id.");
    };
    let Some(partition) = image.partition(change.topic, change.index) else {
        return refuse(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "The topic has no such partition.");
    };
    if (partition.leader, partition.leader_epoch) != (Some(broker), change.leader_epoch) {
        return refuse(ErrorCode::FENCED_LEADER_EPOCH, "The broker does not lead in this epoch.");
    }
    if partition.partition_epoch != change.partition_epoch {
        return refuse(ErrorCode::INVALID_UPDATE_VERSION, "The partition has changed since.");
    }
    let asked: Vec<i32> = change.isr.iter().map(|(id, _)| *id).collect();
    if !asked.contains(&broker) || !asked.iter().all(|id| partition.replicas.contains(id)) {
        return refuse(ErrorCode::INVALID_REQUEST, "In sync are the leader and replicas, nobody else.");
    }
    let key = PartitionKey { topic: topic.id, partition: change.index };
    let may_join = |(id, epoch): &(i32, i64)| {
        let known = image.broker(*id);
        let is_it = |known: &Broker| known.epoch == *epoch || mutant::on(Mutant::StaleReplicaJoins);
        known.is_some_and(|known| known.state == BrokerState::Unfenced && is_it(known))
            && !image.is_replica_offline(*id, &key)
    };
    if !change.isr.iter().all(|one| partition.isr.contains(&one.0) || may_join(one)) {
        return refuse(ErrorCode::INELIGIBLE_REPLICA, "A replica that is to be in sync is not in service.");
    }
    rows::met((TABLE, "So it is."));
    let mut after = (**partition).clone();
    // Whoever leaves is eligible if too few stay for anything to be acknowledged: it still holds all that ever was.
    after.elr.extend(&partition.isr);
    after.elr.retain(|id| !asked.contains(id));
    after.isr = asked;
    let copies = image.copies(topic, &after);
    complete_synced(&mut after, copies, &context.reports.behind, |id| {
        image.can_lead(id, topic.id, change.index)
    });
    records.extend(partition_record(image, (topic, change.index), partition, after, false));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::Cluster;
    use crate::cluster::metadata::{Command, Reassign, Reply};
    use uuid::Uuid;

    fn ask(cluster: &mut Cluster, topic: Uuid, isr: &[i32], alter: fn(&mut IsrChange)) -> Option<ErrorCode> {
        let partition = cluster.image.partition(topic, 0).unwrap();
        let (leader_epoch, partition_epoch) = (partition.leader_epoch, partition.partition_epoch);
        let isr = isr.iter().map(|id| (*id, cluster.image.broker(*id).map_or(-1, |b| b.epoch))).collect();
        let mut change = IsrChange { topic, index: 0, leader_epoch, partition_epoch, isr };
        alter(&mut change);
        let command = Command::ChangeIsr { broker: 1, epoch: cluster.epoch(1), changes: vec![change] };
        let Reply::IsrChanged(Ok(results)) = cluster.run(&command) else { panic!() };
        results[0].as_ref().err().map(|error| error.code)
    }

    #[test]
    fn cases() {
        let mut cluster = Cluster::of(4);
        let id = cluster.on("t", &[1, 2, 3]);
        type Case = (&'static [i32], fn(&mut IsrChange), ErrorCode);
        let cases: [Case; 7] = [
            (&[1], |c| c.topic = Uuid::from_u128(5), ErrorCode::UNKNOWN_TOPIC_ID),
            (&[1], |c| c.index = 3, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            (&[1], |c| c.leader_epoch += 1, ErrorCode::FENCED_LEADER_EPOCH),
            (&[1], |c| c.partition_epoch += 1, ErrorCode::INVALID_UPDATE_VERSION),
            (&[2, 3], |_| {}, ErrorCode::INVALID_REQUEST),
            (&[1, 4], |_| {}, ErrorCode::INVALID_REQUEST),
            (&[], |_| {}, ErrorCode::INVALID_REQUEST),
        ];
        for (isr, alter, code) in cases {
            assert_eq!(ask(&mut cluster, id, isr, alter), Some(code), "{isr:?}");
        }
        assert_eq!(ask(&mut cluster, id, &[1, 2], |_| {}), None);
        assert_eq!(cluster.led(id), (Some(1), vec![1, 2], vec![]));
        assert_eq!(
            ask(&mut cluster, id, &[1, 2, 3], |c| c.isr[2].1 -= 1),
            Some(ErrorCode::INELIGIBLE_REPLICA)
        );
        let stale = Command::ChangeIsr { broker: 1, epoch: cluster.epoch(1) - 1, changes: Vec::new() };
        let Reply::IsrChanged(Err(error)) = cluster.run(&stale) else { panic!() };
        assert_eq!(error.code, ErrorCode::STALE_BROKER_EPOCH);
    }

    #[test]
    fn who_falls_out_of_too_few_stays_eligible_until_there_are_enough() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[1, 2, 3]);
        assert_eq!(ask(&mut cluster, id, &[1], |_| {}), None);
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![2, 3]));
        assert_eq!(ask(&mut cluster, id, &[1, 2], |_| {}), None);
        assert_eq!(cluster.led(id), (Some(1), vec![1, 2], vec![]));
        cluster.fence(3);
        assert_eq!(ask(&mut cluster, id, &[1, 2, 3], |_| {}), Some(ErrorCode::INELIGIBLE_REPLICA));
    }

    /// Broker 3 deletes its log. Were it a replica again, what it had told in this epoch would count for the new one.
    #[test]
    fn a_reassignment_that_ends_begins_an_epoch() {
        let mut cluster = Cluster::of(4);
        let id = cluster.on("t", &[1, 2, 3]);
        let one = Reassign { topic: "t".into(), index: 0, replicas: Some(vec![1, 2, 4]) };
        let command =
            Command::AlterPartitionReassignments { partitions: vec![one], allow_factor_change: false };
        cluster.run(&command);
        let epoch = |cluster: &Cluster| cluster.image.partition(id, 0).unwrap().leader_epoch;
        let before = epoch(&cluster);
        assert_eq!(ask(&mut cluster, id, &[1, 2, 3, 4], |_| {}), None);
        assert_eq!(cluster.image.partition(id, 0).unwrap().replicas, [1, 2, 4]);
        assert_eq!((cluster.led(id).0, epoch(&cluster)), (Some(1), before + 1));
    }
}
