//! Placing new partitions, and CreatePartitions.

use std::collections::BTreeMap;

use super::create::new_partition;
use super::shard_keys::KeyChooser;
use super::{Context, repeated};
use crate::base::error::ErrorCode;
use crate::base::limits::{PARTITIONS_PER_COMMAND_MAX, PARTITIONS_PER_TOPIC_MAX};
use crate::base::topics::is_internal;
use crate::cluster::metadata::LeaderRacks;
use crate::cluster::metadata::balancing::manual_record;
use crate::cluster::metadata::command::{ApiError, MorePartitions};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::policy::{Policy, Shape};
use crate::cluster::metadata::record::{Broker, BrokerState, Record};
use crate::cluster::placement::{self, Candidate};

/// Brokers in service that may get new replicas, with what they carry.
pub(super) fn candidates(image: &Image) -> Vec<Candidate> {
    candidates_where(image, |broker| broker.state == BrokerState::Unfenced)
}

fn candidates_where(image: &Image, may: impl Fn(&Broker) -> bool) -> Vec<Candidate> {
    image
        .brokers()
        .filter(|broker| may(broker) && !image.is_cordoned(broker.id))
        .map(|broker| {
            let load = image.load(broker.id);
            Candidate {
                id: broker.id,
                rack: broker.rack.clone(),
                replicas: load.replicas,
                leaders: load.leaders,
                capacity: broker.capacity,
            }
        })
        .collect()
}

/// Counts what was just placed, so that the next topic of the command goes elsewhere.
pub(super) fn charge(candidates: &mut [Candidate], placed: &[Vec<i32>]) {
    let mut at: BTreeMap<i32, &mut Candidate> =
        candidates.iter_mut().map(|candidate| (candidate.id, candidate)).collect();
    for replicas in placed {
        for id in replicas {
            // A fenced broker may be in a manual assignment; it is no candidate.
            if let Some(candidate) = at.get_mut(id) {
                candidate.replicas += 1;
                candidate.leaders += u64::from(replicas[0] == *id);
            }
        }
    }
}

/// Brokers for new partitions. Those that are away get replicas, too, where too few are in service: a topic can be made while
/// a broker restarts, and is whole once that is back.
pub(super) fn place(
    image: &Image,
    context: &Context<'_>,
    mut candidates: Vec<Candidate>,
    racks: &LeaderRacks,
    count: usize,
    factor: usize,
) -> Result<Vec<Vec<i32>>, ApiError> {
    let refuse = |why: String| {
        let message = format!("Unable to replicate the partition {factor} time(s): {why}");
        Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message))
    };
    let cordoned = image.brokers().filter(|broker| image.is_cordoned(broker.id)).count();
    let (fenced, registered) = match cordoned {
        0 => ("fenced", "registered"),
        _ => ("fenced or cordoned", "registered and not cordoned"),
    };
    if candidates.is_empty() {
        return refuse(format!("All brokers are currently {fenced}."));
    }
    let usable = image.brokers().count() - cordoned;
    if factor > usable {
        return refuse(format!(
            "The target replication factor of {factor} cannot be reached because only {usable} broker(s) are \
             {registered}."
        ));
    }
    let has_room = |candidate: &Candidate| !context.reports.crowded.contains(&candidate.id);
    if candidates.iter().filter(|candidate| has_room(candidate)).count() >= factor {
        candidates.retain(has_room);
    }
    let here = factor.min(candidates.len());
    let mut placed = placement::place_led_by(candidates, racks.brokers(), count, here);
    if here < factor {
        let away = candidates_where(image, |broker| broker.state != BrokerState::Unfenced);
        for (index, away) in placement::place(away, count, factor - here).into_iter().enumerate() {
            // Each is to lead its part of them later: who comes first is the preferred leader.
            let at = if index % factor < here { here } else { 0 };
            placed[index].splice(at..at, away);
        }
    }
    // A failover takes the next replica, so it stays in the leader racks if it can.
    placed.iter_mut().for_each(|replicas| replicas.sort_by_key(|id| !racks.has(*id)));
    Ok(placed)
}

/// Checks that no broker to which a client gives a new replica is cordoned.
pub(super) fn check_cordoned<'a>(
    image: &Image,
    mut given: impl Iterator<Item = &'a i32>,
) -> Result<(), ApiError> {
    let Some(id) = given.find(|id| image.is_cordoned(**id)) else { return Ok(()) };
    let message = format!(
        "The manual partition assignment includes broker {id}, but all its log directories are cordoned."
    );
    Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message))
}

/// Checks the brokers that a client assigned to new partitions, the first of which has index `first`.
pub(super) fn check_assignments(
    image: &Image,
    first: usize,
    assignments: &[Vec<i32>],
    factor: usize,
) -> Result<(), ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
    for (index, replicas) in (first..).zip(assignments) {
        if replicas.is_empty() {
            return invalid("The manual partition assignment includes an empty replica list.".into());
        }
        if let Some(id) = repeated(replicas.iter()).first() {
            return invalid(format!(
                "The manual partition assignment includes the broker {id} more than once."
            ));
        }
        if let Some(id) = replicas.iter().find(|id| image.broker(**id).is_none()) {
            return invalid(format!(
                "The manual partition assignment includes broker {id}, but no such broker is registered."
            ));
        }
        check_cordoned(image, replicas.iter())?;
        if replicas.len() != factor {
            return invalid(format!(
                "The manual partition assignment includes a partition with {} replica(s), but this is not \
                 consistent with previous partitions, which have {factor} replica(s).",
                replicas.len()
            ));
        }
        if !replicas.iter().any(|id| image.is_unfenced(*id)) {
            return invalid(format!(
                "All brokers specified in the manual partition assignment for partition {index} are fenced or in \
                 controlled shutdown."
            ));
        }
    }
    Ok(())
}

/// What the earlier topics of a command have used.
struct Progress<'a> {
    candidates: Vec<Candidate>,
    keys: KeyChooser<'a>,
    left: usize,
    policy: Policy<'a>,
}

pub(super) fn create_partitions(
    image: &Image,
    context: &Context<'_>,
    topics: &[MorePartitions],
    records: &mut Vec<Record>,
) -> Vec<(String, Result<(), ApiError>)> {
    let twice = repeated(topics.iter().map(|topic| topic.name.as_str()));
    let mut progress = Progress {
        candidates: candidates(image),
        keys: KeyChooser::new(image),
        left: PARTITIONS_PER_COMMAND_MAX,
        policy: Policy::of(image),
    };
    let mut results = Vec::with_capacity(topics.len());
    for topic in topics {
        let result = if twice.contains(topic.name.as_str()) {
            Err(ApiError::new(ErrorCode::INVALID_REQUEST, "Duplicate topic name."))
        } else {
            add_partitions(image, context, topic, &mut progress, records)
        };
        results.push((topic.name.clone(), result));
    }
    results
}

fn add_partitions(
    image: &Image,
    context: &Context<'_>,
    more: &MorePartitions,
    Progress { candidates, keys, left, policy }: &mut Progress<'_>,
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    let Some(topic) = image.topic_named(&more.name) else {
        let message = "This server does not host this topic-partition.";
        return Err(ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, message));
    };
    let have = topic.partitions.len();
    let added = check_count(&more.name, have, more.count)?;
    if added > *left {
        let message = "Excessively large number of partitions per request.";
        return Err(ApiError::new(ErrorCode::POLICY_VIOLATION, message));
    }
    let (factor, racks) = (topic.replication_factor(), LeaderRacks::of(image, &topic.settings));
    let placed = match &more.assignments {
        None => place(image, context, candidates.clone(), &racks, added, factor)?,
        Some(assignments) if assignments.len() != added => {
            let message = format!(
                "Attempted to add {added} additional partition(s), but only {} assignment(s) were specified.",
                assignments.len()
            );
            return Err(ApiError::new(ErrorCode::INVALID_REPLICA_ASSIGNMENT, message));
        }
        Some(assignments) => {
            check_assignments(image, have, assignments, factor)?;
            assignments.clone()
        }
    };
    let layers = image.layers(context.node_id, context.settings);
    let shape = |partitions| Shape::new(partitions, factor, &topic.settings, layers);
    policy.admit(&more.name, Some(shape(have)), shape(have + added))?;
    *left -= added;
    charge(candidates, &placed);
    records.push(keys.record(topic.id, &placed));
    if more.assignments.is_some() {
        records.push(manual_record(topic.id, (0..more.count).skip(have)));
    }
    records.extend((have..).zip(placed).map(|(index, replicas)| Record::Partition {
        topic: topic.id,
        index: i32::try_from(index).expect("bounded by the limit of a topic"),
        partition: new_partition(image, context, &racks, replicas),
    }));
    Ok(())
}

/// How many partitions are to be added.
fn check_count(name: &str, have: usize, count: i32) -> Result<usize, ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_PARTITIONS, message));
    if is_internal(name) {
        // Groups find their partition by this number: with another one they would lose their offsets.
        let message = format!("The number of partitions of the internal topic {name} cannot be changed.");
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }
    let wanted = usize::try_from(count).unwrap_or(0);
    if wanted == have {
        return invalid(format!("Topic already has {have} partition(s)."));
    }
    if wanted < have {
        return invalid(format!(
            "The topic {name} currently has {have} partition(s); {count} would not be an increase."
        ));
    }
    if count > PARTITIONS_PER_TOPIC_MAX {
        return invalid(format!(
            "A topic may have at most {PARTITIONS_PER_TOPIC_MAX} partitions, not {count}."
        ));
    }
    Ok(wanted - have)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::decide::fixture::Cluster;
    use crate::cluster::metadata::{Command, Reply};

    fn more(name: &str, count: i32, assignments: Option<&[&[i32]]>) -> MorePartitions {
        let assignments = assignments.map(|lists| lists.iter().map(|list| list.to_vec()).collect());
        MorePartitions { name: name.into(), count, assignments }
    }

    fn run(cluster: &mut Cluster, topics: Vec<MorePartitions>) -> Vec<Result<(), ErrorCode>> {
        let command = Command::CreatePartitions { topics, validate_only: false };
        let Reply::Partitions(results) = cluster.run(&command) else { panic!() };
        results.into_iter().map(|(_, result)| result.map_err(|error| error.code)).collect()
    }

    #[test]
    fn partitions_are_added_evenly() {
        let mut cluster = Cluster::of(3);
        let id = cluster.topic("t", 1, 1);
        assert_eq!(run(&mut cluster, vec![more("t", 6, None)]), [Ok(())]);
        assert_eq!(cluster.image.topic(id).unwrap().partitions.len(), 6);
        assert!((1..=3).all(|broker| cluster.image.load(broker).leaders == 2));
        assert_eq!(run(&mut cluster, vec![more("t", 7, Some(&[&[2]]))]), [Ok(())]);
        assert_eq!(cluster.image.partition(id, 6).unwrap().replicas, [2]);
    }

    #[test]
    fn who_is_away_gets_replicas_where_too_few_are_in_service() {
        let mut cluster = Cluster::of(4);
        cluster.fence(4);
        let without = cluster.topic("without", 6, 3);
        let replicas = |cluster: &Cluster, topic, id| {
            let partitions = &cluster.image.topic(topic).unwrap().partitions;
            partitions.iter().filter(|partition| partition.replicas.contains(&id)).count()
        };
        assert_eq!(replicas(&cluster, without, 4), 0, "three are enough");
        cluster.fence(3);
        let with = cluster.topic("with", 6, 3);
        assert_eq!([1, 2, 3, 4].map(|id| replicas(&cluster, with, id)), [6, 6, 3, 3]);
        let partitions = &cluster.image.topic(with).unwrap().partitions;
        for leader in [1, 2] {
            assert_eq!(partitions.iter().filter(|partition| partition.leader == Some(leader)).count(), 3);
        }
        assert!(partitions.iter().all(|partition| partition.isr.len() == 2), "who is away is not in sync");
        let preferred = partitions.iter().filter(|partition| partition.replicas[0] > 2).count();
        assert_eq!(preferred, 2, "one of three is away");
    }

    /// Broker 3 was emptied. It carries least, and would be the first choice for every small topic.
    #[test]
    fn a_cordoned_broker_gets_no_new_replicas() {
        let mut cluster = Cluster::of(3);
        for (name, broker) in [("a", 1), ("b", 2)] {
            cluster.on(name, &[broker]);
        }
        cluster.cordon(3);
        for name in ["c", "d", "e", "f", "g"] {
            cluster.topic(name, 1, 1);
        }
        assert_eq!(run(&mut cluster, vec![more("g", 4, None)]), [Ok(())]);
        let refused = run(&mut cluster, vec![more("g", 5, Some(&[&[3]]))]);
        assert_eq!(refused, [Err(ErrorCode::INVALID_REPLICA_ASSIGNMENT)]);
        [2, 3].into_iter().for_each(|broker| cluster.fence(broker));
        let wide = cluster.topic("wide", 1, 2);
        assert_eq!(cluster.image.partition(wide, 0).unwrap().replicas, [1, 2], "also not while it is away");
        assert_eq!(cluster.image.load(3).replicas, 0);
    }

    #[test]
    fn a_disk_that_is_nearly_full_gets_replicas_where_others_are_too_few() {
        let mut cluster = Cluster::of(3);
        cluster.reports.crowded.insert(2);
        cluster.topic("narrow", 6, 2);
        assert_eq!([1, 2, 3].map(|id| cluster.image.load(id).replicas), [6, 0, 6]);
        cluster.topic("wide", 6, 3);
        assert_eq!([1, 2, 3].map(|id| cluster.image.load(id).replicas), [12, 6, 12]);
    }

    #[test]
    fn refusals() {
        let mut cluster = Cluster::of(3);
        for name in ["t", "__consumer_offsets"] {
            cluster.topic(name, 3, 1);
        }
        let cases = [
            (more("none", 5, None), ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            (more("t", 3, None), ErrorCode::INVALID_PARTITIONS),
            (more("t", 2, None), ErrorCode::INVALID_PARTITIONS),
            (more("t", -1, None), ErrorCode::INVALID_PARTITIONS),
            (more("t", 100_001, None), ErrorCode::INVALID_PARTITIONS),
            (more("t", 5, Some(&[&[1]])), ErrorCode::INVALID_REPLICA_ASSIGNMENT),
            (more("t", 4, Some(&[&[1, 2]])), ErrorCode::INVALID_REPLICA_ASSIGNMENT),
            (more("t", 4, Some(&[&[9]])), ErrorCode::INVALID_REPLICA_ASSIGNMENT),
            (more("__consumer_offsets", 9, None), ErrorCode::INVALID_REQUEST),
        ];
        for (request, code) in cases {
            assert_eq!(run(&mut cluster, vec![request.clone()]), [Err(code)], "{request:?}");
        }
        let twice = run(&mut cluster, vec![more("t", 5, None), more("t", 6, None)]);
        assert_eq!(twice, [Err(ErrorCode::INVALID_REQUEST); 2]);
        assert_eq!(cluster.image.partition_count(), 6);
    }

    #[test]
    fn validate_only_changes_nothing() {
        let mut cluster = Cluster::of(1);
        cluster.topic("t", 1, 1);
        let command = Command::CreatePartitions { topics: vec![more("t", 2, None)], validate_only: true };
        assert!(cluster.decide(&command).records.is_empty());
    }
}
