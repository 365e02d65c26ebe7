//! ElectLeaders: preferred and unclean.

use std::collections::BTreeSet;

use super::Context;
use super::held::{has_lost, partition_record};
use super::reassign::complete;
use super::unclean::UncleanElection;
use crate::base::error::ErrorCode;
use crate::cluster::metadata::LeaderRacks;
use crate::cluster::metadata::balance::may_lead;
use crate::cluster::metadata::command::{ApiError, PartitionResult};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::policy::Policy;
use crate::cluster::metadata::record::{Partition, Record, Topic};
use ringlog_storage::PartitionKey;

/// Elects leaders for some partitions, or for all that need one.
pub(super) fn elect_leaders(
    image: &Image,
    context: &Context<'_>,
    unclean: bool,
    partitions: Option<&[(String, Vec<i32>)]>,
    records: &mut Vec<Record>,
) -> Vec<PartitionResult> {
    let pairs: BTreeSet<(&str, i32)> = match partitions {
        Some(asked) => asked
            .iter()
            .flat_map(|(topic, indexes)| indexes.iter().map(move |index| (topic.as_str(), *index)))
            .collect(),
        None => image.needing_election(unclean).into_iter().collect(),
    };
    let policy = Policy::of(image);
    let results = pairs.into_iter().map(|(name, index)| {
        let result = find(image, name, index).and_then(|(topic, partition)| {
            elect_one(image, &policy, &context.reports.behind, unclean, (topic, index), partition, records)
        });
        PartitionResult { topic: name.to_owned(), index, result }
    });
    results.collect()
}

/// Gives a partition another leader from its ISR, and its replicas another order.
pub(crate) fn move_leader(
    image: &Image,
    context: &Context<'_>,
    (name, index): (&str, i32),
    order: &[i32],
    leader: i32,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let (topic, partition) = find(image, name, index)?;
    let is_permutation =
        order.len() == partition.replicas.len() && order.iter().all(|id| partition.replicas.contains(id));
    assert!(is_permutation && !partition.is_reassigning(), "a leader move copies no replica");
    let may_lead = image.can_take_over(leader, topic.id, index) && !context.reports.behind.contains(&leader);
    if !(may_lead && partition.leader.is_some() && partition.isr.contains(&leader)) {
        return Err(ApiError::bare(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE));
    }
    let after = Partition { replicas: order.to_vec(), leader: Some(leader), ..partition.clone() };
    records.extend(partition_record(image, (topic, index), partition, after, false));
    Ok(())
}

/// A partition by its topic's name.
pub(super) fn find<'a>(
    image: &'a Image,
    name: &str,
    index: i32,
) -> Result<(&'a Topic, &'a Partition), ApiError> {
    let unknown = |message: String| ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message);
    let topic = image.topic_named(name).ok_or_else(|| unknown(format!("No such topic as {name}")))?;
    let partition = image.partition(topic.id, index);
    let partition = partition.ok_or_else(|| unknown(format!("No such partition as {name}-{index}")))?;
    Ok((topic, partition))
}

fn elect_one(
    image: &Image,
    policy: &Policy<'_>,
    behind: &BTreeSet<i32>,
    unclean: bool,
    (topic, index): (&Topic, i32),
    partition: &Partition,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let refuse = |code| Err(ApiError::bare(code));
    let racks = LeaderRacks::of(image, &topic.settings);
    if !racks.needs_election(partition, unclean) {
        return refuse(ErrorCode::ELECTION_NOT_NEEDED);
    }
    let mut after = partition.clone();
    if unclean {
        policy.check_unclean_election(&topic.name)?;
        // An unverified replica may lead too.
        let key = PartitionKey { topic: topic.id, partition: index };
        let usable = |id| image.is_unfenced(id) && !image.is_replica_offline(id, &key);
        UncleanElection { image, key, behind, waits: false }
            .elect(&mut after, usable, |id| !has_lost(image, topic, index, id));
        if after.leader.is_none() {
            return refuse(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE);
        }
        complete((image, topic), &mut after, behind, usable);
    } else {
        after.leader = racks
            .better_leaders(partition)
            .find(|id| may_lead(image, behind, (topic.id, index), partition, *id));
        if after.leader.is_none() {
            return refuse(ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE);
        }
    }
    records.extend(partition_record(image, (topic, index), partition, after, false));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::{Cluster, registration};
    use crate::cluster::metadata::{Command, Registration, Reply};
    use uuid::Uuid;

    fn run(
        cluster: &mut Cluster,
        unclean: bool,
        partitions: Option<&[(&str, i32)]>,
    ) -> Vec<(String, i32, Option<ErrorCode>)> {
        let partitions = partitions
            .map(|list| list.iter().map(|(topic, index)| ((*topic).into(), vec![*index])).collect());
        let Reply::Elected(results) = cluster.run(&Command::ElectLeaders { unclean, partitions }) else {
            panic!()
        };
        results.into_iter().map(|r| (r.topic, r.index, r.result.err().map(|error| error.code))).collect()
    }

    fn one(cluster: &mut Cluster, unclean: bool, topic: &str) -> Option<ErrorCode> {
        run(cluster, unclean, Some(&[(topic, 0)])).remove(0).2
    }

    #[test]
    fn preferred() {
        let mut cluster = Cluster::of(2);
        let id = cluster.on("t", &[1, 2]);
        assert_eq!(one(&mut cluster, false, "t"), Some(ErrorCode::ELECTION_NOT_NEEDED));
        cluster.fence(1);
        assert_eq!(one(&mut cluster, false, "t"), Some(ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE));
        cluster.unfence(1);
        assert_eq!(
            one(&mut cluster, false, "t"),
            Some(ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE),
            "not in sync yet"
        );
        cluster.caught_up(id, 1);
        assert_eq!(one(&mut cluster, false, "t"), None);
        assert_eq!(cluster.led(id), (Some(1), vec![2, 1], vec![]));
        assert_eq!(cluster.image.partition(id, 0).unwrap().leader_epoch, 2);
    }

    #[test]
    fn unclean() {
        let mut cluster = Cluster::of(2);
        let id = cluster.on("t", &[1, 2]);
        assert_eq!(one(&mut cluster, true, "t"), Some(ErrorCode::ELECTION_NOT_NEEDED));
        cluster.fence(2);
        cluster.fence(1);
        assert_eq!(one(&mut cluster, true, "t"), Some(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE));
        cluster.unfence(2);
        assert_eq!(cluster.led(id).0, None, "it does not hold everything");
        assert_eq!(one(&mut cluster, true, "t"), None);
        assert_eq!(cluster.led(id), (Some(2), vec![2], vec![]));
    }

    #[test]
    fn an_empty_disk_leads_nothing_also_when_asked_for() {
        let mut cluster = Cluster::of(1);
        cluster.on("t", &[1]);
        let (incarnation, directory) = (Uuid::from_u128(71), Uuid::from_u128(1));
        let replaced = Registration { incarnation, directory, ..registration(1) };
        cluster.run(&Command::RegisterBroker(replaced));
        assert_eq!(one(&mut cluster, true, "t"), Some(ErrorCode::ELIGIBLE_LEADERS_NOT_AVAILABLE));
    }

    #[test]
    fn all_named_and_unknown() {
        let mut cluster = Cluster::of(2);
        for (name, replicas) in [("a", [1, 2]), ("b", [2, 1]), ("c", [1, 2])] {
            cluster.on(name, &replicas);
        }
        cluster.fence(1);
        let unavailable = Some(ErrorCode::PREFERRED_LEADER_NOT_AVAILABLE);
        let all = run(&mut cluster, false, None);
        assert_eq!(all, [("a".into(), 0, unavailable), ("c".into(), 0, unavailable)], "b needs none");
        let unknown = Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
        let named = run(&mut cluster, false, Some(&[("x", 0), ("a", 7), ("a", 7)]));
        assert_eq!(named, [("a".into(), 7, unknown), ("x".into(), 0, unknown)], "each once");
    }
}
