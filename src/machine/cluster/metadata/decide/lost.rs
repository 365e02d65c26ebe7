//! A broker that cannot read a part of what it holds. The first row that fits:
//!
//! | where | then |
//! |---|---|
//! | it is registered with another epoch | refused as a whole: STALE_BROKER_EPOCH |
//! | it has no replica of the partition | UNKNOWN_TOPIC_OR_PARTITION |
//! | no other replica in sync is there | ELIGIBLE_LEADERS_NOT_AVAILABLE, and all stays as it is |
//! | it is in sync or eligible, and too few others that are so are there | the same error; if it leads, one in sync does now |
//! | otherwise | it neither leads, nor is in sync or eligible, from a new leader epoch on |
//!
//! Enough others are as many as must have what is acknowledged (`min.insync.replicas`), or all of them. Who is eligible has it,
//! too. Others count also where they have lost something themselves: of several the first one copies, and the next one has to
//! wait until that is in sync. Else those that can append nothing any more would wait for each other for ever.

use super::Context;
use super::durability;
use super::held::partition_record;
use super::life::registered;
use crate::base::error::ErrorCode;
use crate::cluster::metadata::command::ApiError;
use crate::cluster::metadata::election::{Departure, depart, elect};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::mutant::{self, Mutant};
use crate::cluster::metadata::record::Record;
use ringlog_storage::PartitionKey;
use uuid::Uuid;

/// See the file's documentation. Gives for each partition the leader epoch since which the broker is out.
pub(super) fn lose(
    image: &Image,
    context: &Context<'_>,
    (broker, epoch): (i32, i64),
    partitions: &[(Uuid, i32)],
    records: &mut Vec<Record>,
) -> Result<Vec<Result<i32, ApiError>>, ApiError> {
    registered(image, broker, epoch)?;
    let mut lose_one = |&(id, index): &(Uuid, i32)| {
        let found = image.topic(id).zip(image.partition(id, index));
        let Some((topic, partition)) = found.filter(|(_, partition)| partition.replicas.contains(&broker))
        else {
            let message = "The broker holds no such partition.";
            return Err(ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message));
        };
        let refuse = |message: &str| Err(ApiError::new(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE, message));
        let other = |id: i32| id != broker && image.can_lead(id, topic.id, index);
        // One that leads is there, also while its disk takes nothing.
        let is_there = |id: &i32| other(*id) || (*id != broker && partition.leader == Some(*id));
        if !partition.isr.iter().any(is_there) {
            return refuse("No other replica is in sync: what this one has left is all there is.");
        }
        let counts = partition.isr.contains(&broker) || partition.elr.contains(&broker);
        let has_all = |id: &i32| (partition.isr.contains(id) || partition.elr.contains(id)) && is_there(id);
        let others = partition.replicas.iter().filter(|id| has_all(id)).count();
        // Those that are being added have yet to copy it.
        let may_lack = |id: &i32| *id == broker || partition.adding.contains(id);
        let is_enough = others >= image.copies(topic, partition)
            || partition.replicas.iter().all(|id| may_lack(id) || has_all(id))
            || mutant::on(Mutant::CopiesGivenUp);
        let is_needed = counts && !is_enough;
        if !is_needed || partition.leader == Some(broker) {
            // Who is needed gives up the lead, and nothing else.
            let how = if is_needed { Departure::Restarted } else { Departure::Lost };
            let mut after = depart(partition, broker, how, image.min_insync(topic, partition));
            if after.leader.is_none() {
                elect(&mut after, &context.reports.behind, other, |_| false);
            }
            let key = PartitionKey { topic: id, partition: index };
            let mark = durability::emptied(image, key, broker, &after);
            // A new epoch: what the broker told of its log counts no more, also where it is no news that it is out of sync.
            records.extend(partition_record(image, (topic, index), partition, after, true));
            records.extend(mark);
        }
        if is_needed {
            return refuse("Too few other replicas are in sync: what this one has left is needed.");
        }
        Ok(partition.leader_epoch + 1)
    };
    Ok(partitions.iter().map(&mut lose_one).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::Cluster;
    use crate::cluster::metadata::{AlterOp, Command, ConfigResource, IsrChange, Reply, SettingChange};

    /// So many replicas must have what is acknowledged from now on.
    fn set_min_isr(cluster: &mut Cluster, to: &str) {
        let (name, value) = ("min.insync.replicas".to_owned(), Some(to.to_owned()));
        let change = SettingChange { name, op: AlterOp::Set, value };
        let resources = vec![(ConfigResource::Topic("t".to_owned()), vec![change])];
        cluster.run(&Command::IncrementalAlterConfigs { resources, validate_only: false });
    }

    /// A broker cannot read a part of the topic's first partition.
    fn lose(cluster: &mut Cluster, id: Uuid, broker: i32) -> Option<ErrorCode> {
        let epoch = cluster.epoch(broker);
        let command = Command::LoseRecords { broker, epoch, partitions: vec![(id, 0), (id, 9)] };
        let Reply::RecordsLost(Ok(results)) = cluster.run(&command) else { panic!() };
        assert_eq!(results[1].as_ref().unwrap_err().code, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        if let Ok(epoch) = results[0] {
            assert_eq!(epoch, leader_epoch(cluster, id));
        }
        results[0].as_ref().err().map(|error| error.code)
    }

    fn leader_epoch(cluster: &Cluster, id: Uuid) -> i32 {
        cluster.image.partition(id, 0).unwrap().leader_epoch
    }

    #[test]
    fn who_has_lost_records_leaves_while_another_has_them() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[1, 2, 3]);
        set_min_isr(&mut cluster, "1");
        assert_eq!(lose(&mut cluster, id, 1), None);
        assert_eq!(cluster.led(id), (Some(2), vec![2, 3], vec![]));
        assert_eq!(lose(&mut cluster, id, 3), None);
        assert_eq!(cluster.led(id), (Some(2), vec![2], vec![]), "a follower, and not eligible either");
        let before = leader_epoch(&cluster, id);
        assert_eq!(lose(&mut cluster, id, 3), None);
        assert_eq!(leader_epoch(&cluster, id), before + 1, "what it told before counts no more");
        assert_eq!(lose(&mut cluster, id, 2), Some(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE));
        assert_eq!(cluster.rest(2), 1, "nobody else is in sync");
        assert_eq!(lose(&mut cluster, id, 3), None, "there is one to copy from");
        assert_eq!(cluster.led(id), (Some(2), vec![2], vec![]));
    }

    #[test]
    fn who_has_lost_records_stays_while_too_few_have_them() {
        let needed = Some(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE);
        // Where all must have them, all others are enough.
        for min_isr in ["2", "3"] {
            let mut cluster = Cluster::of(3);
            let id = cluster.on("t", &[1, 2, 3]);
            cluster.fence(3);
            set_min_isr(&mut cluster, min_isr);
            let before = leader_epoch(&cluster, id);
            assert_eq!(lose(&mut cluster, id, 2), needed);
            assert_eq!(cluster.led(id), (Some(1), vec![1, 2], vec![]));
            assert_eq!(leader_epoch(&cluster, id), before, "it goes on telling its leader what it has");
            assert_eq!(lose(&mut cluster, id, 1), needed);
            assert_eq!(cluster.led(id), (Some(2), vec![1, 2], vec![]), "who leads can read what is lost");
            assert_eq!(lose(&mut cluster, id, 1), needed);
            assert_eq!(leader_epoch(&cluster, id), before + 1, "there is nothing left to give up");
            cluster.unfence(3);
            cluster.caught_up(id, 3);
            assert_eq!(lose(&mut cluster, id, 1), None);
            assert_eq!(cluster.led(id), (Some(2), vec![2, 3], vec![]));
        }
    }

    #[test]
    fn who_is_eligible_and_has_lost_records_stays_so_while_too_few_have_them() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[1, 2, 3]);
        [3, 2].into_iter().for_each(|broker| cluster.fence(broker));
        cluster.unfence(2);
        assert_eq!(lose(&mut cluster, id, 2), Some(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE));
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![2]));
    }

    /// They can append nothing, so that their leader has dropped them before anything was decided.
    #[test]
    fn two_that_are_eligible_and_have_lost_records_copy_one_after_the_other() {
        for min_isr in ["2", "3"] {
            let mut cluster = Cluster::of(3);
            let id = cluster.on("t", &[2, 1, 3]);
            set_min_isr(&mut cluster, min_isr);
            let (epoch, partition) = (cluster.epoch(2), cluster.image.partition(id, 0).unwrap());
            let (leader_epoch, partition_epoch) = (partition.leader_epoch, partition.partition_epoch);
            let isr = vec![(2, epoch)];
            let alone = IsrChange { topic: id, index: 0, leader_epoch, partition_epoch, isr };
            cluster.run(&Command::ChangeIsr { broker: 2, epoch, changes: vec![alone] });
            assert_eq!(cluster.led(id), (Some(2), vec![2], vec![1, 3]));
            assert_eq!(lose(&mut cluster, id, 1), None);
            assert_eq!(cluster.led(id), (Some(2), vec![2], vec![3]));
            assert_eq!(lose(&mut cluster, id, 3), Some(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE));
            cluster.caught_up(id, 1);
            assert_eq!(lose(&mut cluster, id, 3), None);
            assert_eq!(cluster.led(id), (Some(2), vec![2, 1], vec![]));
        }
    }
}
