//! AlterPartitionReassignments (KIP-455): other replicas for a partition, step by step.
//!
//! While it goes on, `replicas` holds who is to stay or come, in their new order, and then who is to go; `adding` and
//! `removing` say which is which. It is done once everyone who comes is in sync, which may be at once.

use std::collections::BTreeSet;

use super::Context;
use super::elect::find;
use super::held::partition_record;
use super::partitions::check_cordoned;
use super::repeated;
use crate::base::error::ErrorCode;
use crate::cluster::metadata::balancing::{Move, Reason, manual_record, move_record};
use crate::cluster::metadata::command::{ApiError, PartitionResult, Reassign};
use crate::cluster::metadata::durability_mutant;
use crate::cluster::metadata::election::elect;
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::policy::Policy;
use crate::cluster::metadata::record::{Partition, Record, Topic};
use crate::control_plane::balance::mutant::{self, Mutant};

/// Starts, changes or gives up reassignments, each for itself.
pub(super) fn reassign(
    image: &Image,
    context: &Context<'_>,
    partitions: &[Reassign],
    allow_factor_change: bool,
    records: &mut Vec<Record>,
) -> Vec<PartitionResult> {
    let names: Vec<(&str, i32)> = partitions.iter().map(|one| (one.topic.as_str(), one.index)).collect();
    let twice: BTreeSet<&(&str, i32)> = repeated(names.iter());
    let results = partitions.iter().map(|one| {
        let result = if twice.contains(&(one.topic.as_str(), one.index)) {
            let message = "Each partition must appear at most once.";
            Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
        } else {
            reassign_one(image, context, one, allow_factor_change, Reason::Manual, records)
        };
        PartitionResult { topic: one.topic.clone(), index: one.index, result }
    });
    results.collect()
}

/// Starts, changes or cancels one reassignment. A cancel restores the original order of the replicas.
pub(crate) fn reassign_one(
    image: &Image,
    context: &Context<'_>,
    one: &Reassign,
    allow_factor_change: bool,
    reason: Reason,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let (topic, partition) = find(image, &one.topic, one.index)?;
    let original =
        image.move_of(topic.id, one.index).map_or_else(|| partition.replicas.clone(), |it| it.original);
    let target = match &one.replicas {
        Some(target) => {
            check_target(image, partition, target, allow_factor_change)?;
            // The balancer lowers a factor only on a request that has passed the policy.
            let factor = original.len().min(partition.replication_factor());
            if reason == Reason::Manual && target.len() < factor {
                let layers = image.layers(context.node_id, context.settings);
                Policy::of(image).check_factor(topic, layers, factor, target.len())?;
            }
            target.clone()
        }
        None if !partition.is_reassigning() => {
            let message = "No partition reassignment is in progress.";
            return Err(ApiError::new(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS, message));
        }
        None => original.clone(),
    };
    let mut after = towards(partition, &target);
    let copies = image.copies(topic, &after);
    // Who has everything is let go only for others in sync: those that are eligible may be gone for good.
    let have_all = |partition: &Partition| partition.isr.len() + partition.elr.len();
    if have_all(&after) < have_all(partition) && after.isr.len() < copies {
        let message = format!(
            "{}-{} would be left with {} replicas in sync, and {copies} hold what was acknowledged: wait until more of those \
             that are to stay are in sync.",
            one.topic,
            one.index,
            after.isr.len()
        );
        return Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
    }
    if is_stranded(partition, &after) {
        let message = format!(
            "Unable to revert partition assignment for {}-{} because it would require an unclean leader election.",
            one.topic, one.index
        );
        return Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
    }
    complete((image, topic), &mut after, &context.reports.behind, |id| {
        image.can_lead(id, topic.id, one.index)
    });
    let is_moving = after.is_reassigning();
    records.extend(partition_record(image, (topic, one.index), partition, after, false));
    if one.replicas.is_some() {
        records.extend(is_moving.then(|| move_record((topic.id, one.index), &Move { reason, original })));
        if reason == Reason::Manual && !image.is_manual(topic.id, one.index) {
            records.push(manual_record(topic.id, [one.index].into_iter()));
        }
    }
    Ok(())
}

fn check_target(
    image: &Image,
    partition: &Partition,
    target: &[i32],
    allow_factor_change: bool,
) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
    if target.is_empty() {
        return invalid("The manual partition assignment includes an empty replica list.".into());
    }
    if let Some(id) = repeated(target.iter()).first() {
        return invalid(format!("The manual partition assignment includes the broker {id} more than once."));
    }
    if let Some(id) = target.iter().find(|id| image.broker(**id).is_none()) {
        return invalid(format!(
            "The manual partition assignment includes broker {id}, but no such broker is registered."
        ));
    }
    // Unlike in Kafka who has a replica may keep it: the order of the others can change while a broker is emptied.
    check_cordoned(image, target.iter().filter(|id| !partition.replicas.contains(id)))?;
    let factor = original(partition).len();
    if !allow_factor_change && target.len() != factor {
        let message = format!("The replication factor is changed from {factor} to {}", target.len());
        return Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message));
    }
    Ok(())
}

/// Who held a partition before its reassignment began.
fn original(partition: &Partition) -> Vec<i32> {
    partition.replicas.iter().copied().filter(|id| !partition.adding.contains(id)).collect()
}

/// The partition on its way to other replicas. Who was only to come and is not wanted any more is out at once.
fn towards(partition: &Partition, target: &[i32]) -> Partition {
    let original = original(partition);
    let mut after = partition.clone();
    after.adding = target.iter().copied().filter(|id| !original.contains(id)).collect();
    after.removing = original.into_iter().filter(|id| !target.contains(id)).collect();
    after.replicas = [target, &after.removing].concat();
    keep_within(&mut after);
    after
}

/// As [`complete_synced`], but a partition that [leaves `quorum`](Partition::is_leaving_quorum) waits for an ISR change:
/// its leader proposes one only when the ISR has synced.
pub(super) fn complete(
    (image, topic): (&Image, &Topic),
    partition: &mut Partition,
    behind: &BTreeSet<i32>,
    usable: impl Fn(i32) -> bool,
) {
    let awaits_leader =
        partition.is_leaving_quorum() && !durability_mutant::on(durability_mutant::Mutant::ShrinksUnsynced);
    if !awaits_leader {
        complete_synced(partition, image.copies(topic, partition), behind, usable);
    } else if partition.leader.is_none() {
        elect(partition, behind, usable, |_| false);
    }
}

/// Ends a reassignment whose new replicas are all in sync, and with them so many `copies` as there must be: those to be
/// removed go, with what they hold. Where the leader is one of them, or went before, another in-sync replica leads.
pub(super) fn complete_synced(
    partition: &mut Partition,
    copies: usize,
    behind: &BTreeSet<i32>,
    usable: impl Fn(i32) -> bool,
) {
    let stays = |id: &&i32| partition.isr.contains(id) && !partition.removing.contains(id);
    let can_lead = partition.replicas.iter().any(|id| stays(&id) && usable(*id));
    let has_copies =
        partition.replicas.iter().filter(stays).count() >= copies || mutant::on(Mutant::CompletesUnderMinIsr);
    let are_added =
        partition.adding.iter().all(|id| stays(&id)) || mutant::on(Mutant::CompletesBeforeCatchUp);
    if partition.is_reassigning() && can_lead && has_copies && are_added {
        let removing = std::mem::take(&mut partition.removing);
        partition.adding.clear();
        partition.replicas.retain(|id| !removing.contains(id));
        keep_within(partition);
    }
    if partition.leader.is_none() {
        elect(partition, behind, usable, |_| false);
    }
}

/// Nobody is in sync, eligible or leader who is no replica.
fn keep_within(partition: &mut Partition) {
    let Partition { replicas, isr, elr, leader, last_known_leader, .. } = partition;
    isr.retain(|id| replicas.contains(id));
    elr.retain(|id| replicas.contains(id));
    *leader = leader.filter(|id| replicas.contains(id));
    *last_known_leader = last_known_leader.filter(|id| replicas.contains(id));
}

/// Whether who led last is let go although nobody holds everything.
fn is_stranded(before: &Partition, after: &Partition) -> bool {
    let nobody_has_all = before.isr.is_empty() && before.elr.is_empty();
    nobody_has_all && before.last_known_leader != after.last_known_leader
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::{Cluster, registration};
    use crate::cluster::metadata::{Command, IsrChange, Registration, Reply};
    use uuid::Uuid;

    fn run(cluster: &mut Cluster, replicas: Option<&[i32]>, allow_factor_change: bool) -> Option<ErrorCode> {
        let one = Reassign { topic: "t".into(), index: 0, replicas: replicas.map(<[i32]>::to_vec) };
        let command = Command::AlterPartitionReassignments { partitions: vec![one], allow_factor_change };
        let Reply::Reassigned(mut results) = cluster.run(&command) else { panic!() };
        results.remove(0).result.err().map(|error| error.code)
    }

    /// The leader proposes its ISR again, as it does once that has synced for a factor below three.
    fn confirm_isr(cluster: &mut Cluster, topic: Uuid) {
        let partition = cluster.image.partition(topic, 0).unwrap();
        let Partition { leader_epoch, partition_epoch, .. } = **partition;
        let isr = partition.isr.iter().map(|id| (*id, cluster.epoch(*id))).collect();
        let changes = vec![IsrChange { topic, index: 0, leader_epoch, partition_epoch, isr }];
        let broker = partition.leader.unwrap();
        cluster.run(&Command::ChangeIsr { broker, epoch: cluster.epoch(broker), changes });
    }

    fn lists(cluster: &Cluster, id: Uuid) -> (Vec<i32>, Vec<i32>, Vec<i32>) {
        let partition = cluster.image.partition(id, 0).unwrap();
        (partition.replicas.clone(), partition.adding.clone(), partition.removing.clone())
    }

    #[test]
    fn data_that_must_move_wait_and_can_be_given_up() {
        let mut cluster = Cluster::of(5);
        let id = cluster.on("t", &[1, 2, 3]);
        assert_eq!(run(&mut cluster, Some(&[4, 2, 5]), false), None);
        assert_eq!(lists(&cluster, id), (vec![4, 2, 5, 1, 3], vec![4, 5], vec![1, 3]));
        assert_eq!(cluster.led(id), (Some(1), vec![1, 2, 3], vec![]));
        assert_eq!(cluster.image.topic(id).unwrap().replication_factor(), 3);
        assert_eq!(cluster.image.reassignments().count(), 1);
        cluster.caught_up(id, 4);
        assert_eq!(run(&mut cluster, None, false), None);
        assert_eq!(lists(&cluster, id), (vec![1, 2, 3], vec![], vec![]));
        assert_eq!(cluster.led(id), (Some(1), vec![1, 2, 3], vec![]));
        assert_eq!(cluster.image.reassignments().count(), 0);
        assert_eq!(cluster.image.load(4).replicas, 0);
        assert_eq!(run(&mut cluster, None, false), Some(ErrorCode::NO_REASSIGNMENT_IN_PROGRESS));
    }

    #[test]
    fn another_target_counts_from_who_held_it_at_first() {
        let mut cluster = Cluster::of(5);
        let id = cluster.on("t", &[1, 2, 3]);
        run(&mut cluster, Some(&[4, 2, 3]), false);
        assert_eq!(run(&mut cluster, Some(&[1, 2, 5]), false), None);
        assert_eq!(lists(&cluster, id), (vec![1, 2, 5, 3], vec![5], vec![3]));
        assert_eq!(run(&mut cluster, Some(&[3, 2, 1]), false), None);
        assert_eq!(lists(&cluster, id), (vec![3, 2, 1], vec![], vec![]), "nobody has to move");
    }

    #[test]
    fn it_is_done_once_all_who_come_are_in_sync() {
        let mut cluster = Cluster::of(4);
        let id = cluster.on("t", &[1, 2, 3]);
        run(&mut cluster, Some(&[4, 2, 3]), false);
        let epoch = cluster.image.partition(id, 0).unwrap().leader_epoch;
        cluster.caught_up(id, 4);
        assert_eq!(run(&mut cluster, Some(&[4, 2, 3]), false), None);
        assert_eq!(lists(&cluster, id), (vec![4, 2, 3], vec![], vec![]));
        assert_eq!(cluster.led(id), (Some(4), vec![2, 3, 4], vec![]), "the leader was to go");
        assert_eq!(cluster.image.partition(id, 0).unwrap().leader_epoch, epoch + 1);
    }

    #[test]
    fn fewer_replicas_need_nothing_moved() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[1, 2, 3]);
        assert_eq!(run(&mut cluster, Some(&[3]), false), Some(ErrorCode::INVALID_REPLICATION_FACTOR));
        assert_eq!(run(&mut cluster, Some(&[3]), true), None);
        confirm_isr(&mut cluster, id);
        assert_eq!(lists(&cluster, id), (vec![3], vec![], vec![]));
        assert_eq!(cluster.led(id), (Some(3), vec![3], vec![]));
    }

    #[test]
    fn what_would_leave_nobody_who_holds_everything_is_refused() {
        let mut cluster = Cluster::of(4);
        let id = cluster.on("t", &[1, 2]);
        run(&mut cluster, Some(&[3, 4]), false);
        cluster.caught_up(id, 3);
        cluster.fence(1);
        cluster.fence(2);
        assert_eq!(cluster.led(id), (Some(3), vec![3], vec![]));
        let before = lists(&cluster, id);
        assert_eq!(run(&mut cluster, None, false), Some(ErrorCode::INVALID_REPLICA_ASSIGNMENT));
        assert_eq!(lists(&cluster, id), before);
    }

    /// Broker 1 has lost what it acknowledged from memory; broker 4, which was to come, has it, and is away.
    #[test]
    fn who_alone_holds_everything_is_not_given_up_for_who_led_last() {
        let mut cluster = Cluster::of(5);
        let id = cluster.on("t", &[1, 2, 3]);
        run(&mut cluster, Some(&[1, 4, 5]), false);
        cluster.caught_up(id, 4);
        [2, 3, 4, 1].into_iter().for_each(|broker| cluster.fence(broker));
        let incarnation = Uuid::from_u128(7000);
        let crashed =
            Registration { incarnation, unfenced: false, unsynced: vec![(id, 0)], ..registration(1) };
        cluster.run(&Command::RegisterBroker(crashed));
        cluster.unfence(1);
        assert_eq!(cluster.led(id), (None, vec![], vec![4]));
        assert_eq!(run(&mut cluster, None, false), Some(ErrorCode::INVALID_REPLICA_ASSIGNMENT));
    }

    /// Brokers 2 and 3 lack what 4 and 5 have copied by then.
    #[test]
    fn a_move_is_not_given_up_while_its_new_replicas_are_needed() {
        let mut cluster = Cluster::of(6);
        let id = cluster.on("t", &[1, 2, 3]);
        assert_eq!(run(&mut cluster, Some(&[4, 5, 6]), false), None);
        [4, 5].into_iter().for_each(|broker| cluster.caught_up(id, broker));
        [2, 3].into_iter().for_each(|broker| cluster.fence(broker));
        let before = lists(&cluster, id);
        for target in [None, Some(&[1, 2, 3][..])] {
            assert_eq!(run(&mut cluster, target, false), Some(ErrorCode::INVALID_REPLICA_ASSIGNMENT));
        }
        assert_eq!(lists(&cluster, id), before);
        cluster.unfence(2);
        cluster.caught_up(id, 2);
        assert_eq!(run(&mut cluster, None, false), None);
        assert_eq!(lists(&cluster, id), (vec![1, 2, 3], vec![], vec![]));
    }

    /// Brokers 2 and 3 lack what 4 has copied by then, and 4 is away for a moment.
    #[test]
    fn a_move_is_not_given_up_while_who_is_eligible_is_needed() {
        let mut cluster = Cluster::of(5);
        let id = cluster.on("t", &[1, 2, 3]);
        assert_eq!(run(&mut cluster, Some(&[1, 4, 5]), false), None);
        cluster.caught_up(id, 4);
        [2, 3, 4].into_iter().for_each(|broker| cluster.fence(broker));
        let refused = |cluster: &mut Cluster| {
            let before = lists(cluster, id);
            for target in [None, Some(&[1, 2, 3][..])] {
                assert_eq!(run(cluster, target, false), Some(ErrorCode::INVALID_REPLICA_ASSIGNMENT));
            }
            assert_eq!(lists(cluster, id), before);
        };
        assert_eq!(cluster.led(id), (Some(1), vec![1], vec![4]));
        refused(&mut cluster);
        cluster.fence(1);
        assert_eq!(cluster.led(id), (None, vec![], vec![4, 1]));
        refused(&mut cluster);
        cluster.unfence(4);
        assert_eq!(cluster.led(id), (Some(4), vec![4], vec![1]));
        refused(&mut cluster);
        for broker in [1, 2] {
            cluster.unfence(broker);
            cluster.caught_up(id, broker);
        }
        assert_eq!(run(&mut cluster, None, false), None);
        assert_eq!(lists(&cluster, id), (vec![1, 2, 3], vec![], vec![]));
        assert_eq!(cluster.led(id), (Some(1), vec![1, 2], vec![]));
    }

    /// Broker 3 has what broker 2 lacks for a while.
    #[test]
    fn who_is_removed_stays_until_others_have_as_many_copies() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[1, 2, 3]);
        cluster.fence(2);
        assert_eq!(run(&mut cluster, Some(&[1, 2]), true), None);
        assert_eq!(lists(&cluster, id), (vec![1, 2, 3], vec![], vec![3]));
        cluster.unfence(2);
        confirm_isr(&mut cluster, id);
        assert_eq!(lists(&cluster, id), (vec![1, 2, 3], vec![], vec![3]));
        cluster.caught_up(id, 2);
        confirm_isr(&mut cluster, id);
        assert_eq!(lists(&cluster, id), (vec![1, 2], vec![], vec![]));
    }

    /// Brokers 1 and 2 are gone for good.
    #[test]
    fn it_is_done_once_who_is_to_stay_is_back() {
        for is_eligible in [true, false] {
            let mut cluster = Cluster::of(3);
            let id = cluster.on("t", &[1, 2, 3]);
            let fenced = if is_eligible { [1, 2, 3] } else { [3, 2, 1] };
            fenced.into_iter().for_each(|broker| cluster.fence(broker));
            assert_eq!(run(&mut cluster, Some(&[3]), true), None);
            assert_eq!(lists(&cluster, id), (vec![3, 1, 2], vec![], vec![1, 2]));
            cluster.unfence(3);
            if !is_eligible {
                cluster.run(&Command::ElectLeaders { unclean: true, partitions: None });
            }
            confirm_isr(&mut cluster, id);
            assert_eq!(lists(&cluster, id), (vec![3], vec![], vec![]), "eligible: {is_eligible}");
            assert_eq!(cluster.led(id), (Some(3), vec![3], vec![]));
        }
    }

    #[test]
    fn new_replicas_keep_nobody_from_acknowledging_while_they_copy() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[1]);
        let min_isr = |cluster: &Cluster| {
            let image = &cluster.image;
            image.min_insync(image.topic(id).unwrap(), image.partition(id, 0).unwrap())
        };
        assert_eq!(run(&mut cluster, Some(&[1, 2, 3]), true), None);
        assert_eq!((cluster.led(id).1, min_isr(&cluster)), (vec![1], 1));
        [2, 3].into_iter().for_each(|broker| cluster.caught_up(id, broker));
        assert_eq!(run(&mut cluster, Some(&[1, 2, 3]), true), None);
        assert_eq!((lists(&cluster, id), min_isr(&cluster)), ((vec![1, 2, 3], vec![], vec![]), 2));
        assert_eq!(run(&mut cluster, Some(&[1]), true), None);
        assert_eq!(min_isr(&cluster), 1);
    }

    #[test]
    fn who_is_cordoned_keeps_a_replica_and_gets_none() {
        let mut cluster = Cluster::of(3);
        let id = cluster.on("t", &[1, 2]);
        [2, 3].into_iter().for_each(|broker| cluster.cordon(broker));
        assert_eq!(run(&mut cluster, Some(&[2, 1]), false), None);
        assert_eq!(lists(&cluster, id), (vec![2, 1], vec![], vec![]));
        assert_eq!(run(&mut cluster, Some(&[1, 3]), false), Some(ErrorCode::INVALID_REPLICA_ASSIGNMENT));
    }

    #[test]
    fn refusals() {
        let mut cluster = Cluster::of(3);
        cluster.on("t", &[1, 2]);
        for bad in [&[][..], &[1, 1], &[1, 9]] {
            assert_eq!(run(&mut cluster, Some(bad), false), Some(ErrorCode::INVALID_REPLICA_ASSIGNMENT));
        }
        let one = |topic: &str, index| Reassign { topic: topic.into(), index, replicas: None };
        let partitions = vec![one("x", 0), one("t", 5), one("t", 0), one("t", 0)];
        let command = Command::AlterPartitionReassignments { partitions, allow_factor_change: false };
        let Reply::Reassigned(results) = cluster.run(&command) else { panic!() };
        let codes: Vec<_> = results.into_iter().map(|r| r.result.unwrap_err().code).collect();
        let (unknown, twice) = (ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, ErrorCode::INVALID_REQUEST);
        assert_eq!(codes, [unknown, unknown, twice, twice]);
    }
}
