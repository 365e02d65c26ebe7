//! Turns the operator's changes and the planner's steps into records. A change that cannot be met is refused with its
//! reason, and makes no record.

use super::goals::repair::INTERNAL_FACTOR;
use super::{Change, PlannedMoves, Step, directories};
use crate::base::error::ErrorCode;
use crate::base::escape::CommandLine;
use crate::base::topics::is_internal;
use crate::cluster::config::min_insync;
use crate::cluster::config::{BalanceConfig, BalanceMode};
use crate::cluster::metadata::balancing::{
    BrokerMode, Reason, StoredMode, factor_record, mode_record, rebalance_record,
};
use crate::cluster::metadata::policy::Policy;
use crate::cluster::metadata::{
    ApiError, Context, Image, Reassign, Record, Topic, move_leader, reassign_one,
};
use std::collections::BTreeSet;

type Records = Result<Vec<Record>, ApiError>;

fn refuse<T>(message: String) -> Result<T, ApiError> {
    Err(ApiError::new(ErrorCode::INVALID_REQUEST, message))
}

/// Appends the records of an operator's change, and returns whether it has any.
pub(crate) fn alter(
    image: &Image,
    context: &Context<'_>,
    change: &Change,
    records: &mut Vec<Record>,
) -> Result<bool, ApiError> {
    let decided = decide(image, context, change)?;
    let has_records = !decided.is_empty();
    records.extend(decided);
    Ok(has_records)
}

/// Appends the records of a plan, and returns the steps that they start.
pub(crate) fn start_moves(
    image: &Image,
    context: &Context<'_>,
    moves: &PlannedMoves,
    records: &mut Vec<Record>,
) -> Vec<Step> {
    let started = moves.steps.iter().filter(|step| start(image, context, step, records)).cloned().collect();
    directories::changes::start(image, context, moves, records);
    let resized = moves.resized_topics.iter().filter(|topic| image.topic(**topic).is_some());
    records.extend(resized.map(|topic| factor_record(*topic, None)));
    records.extend(moves.ends_rebalance.then(|| rebalance_record(false)));
    started
}

/// Decides an operator's change.
pub fn decide(image: &Image, context: &Context<'_>, change: &Change) -> Records {
    match change {
        Change::Rebalance { include_manual } => {
            let released = image.release_manual_records().filter(|_| *include_manual);
            Ok(released.chain([rebalance_record(true)]).collect())
        }
        Change::Decommission { node, force } => decommission(image, context, *node, *force),
        Change::Maintenance { node, force } => maintenance(image, context, *node, *force),
        Change::Recommission { node } if image.stored_modes().contains_key(node) => {
            Ok(vec![mode_record(*node, None)])
        }
        Change::Recommission { node } => check_registered(image, *node).map(|()| Vec::new()),
        Change::Move { topic, partition, replicas, force } => {
            assign(image, context, (find_topic(image, topic)?, *partition), replicas, *force)
        }
        Change::SetReplicationFactor { topic, factor } => {
            set_factor(image, context, find_topic(image, topic)?, *factor)
        }
        Change::Directory { node, id, path, action } => {
            directories::changes::decide(image, context, (*node, *id, path), *action)
        }
        Change::Cancel { topic, partition } => cancel(image, context, topic.as_deref(), *partition),
    }
}

/// Appends the records that start a step. Returns false, and appends nothing, if the step is out of date.
pub(crate) fn start(image: &Image, context: &Context<'_>, step: &Step, records: &mut Vec<Record>) -> bool {
    let partition = image.partition(step.topic_id, step.partition);
    let is_current = partition.is_some_and(|partition| partition.partition_epoch == step.partition_epoch);
    if !is_current || !step.added().all(|node| image.is_unfenced(node)) {
        return false;
    }
    let result = match step.leader {
        Some(leader) => move_leader(image, context, (&step.topic, step.partition), &step.to, leader, records),
        None => {
            let one = Reassign {
                topic: step.topic.clone(),
                index: step.partition,
                replicas: Some(step.to.clone()),
            };
            reassign_one(image, context, &one, true, step.reason, records)
        }
    };
    result.is_ok()
}

fn check_registered(image: &Image, node: i32) -> Result<(), ApiError> {
    image.broker(node).map(drop).ok_or_else(|| ApiError::not_registered(node))
}

fn find_topic<'a>(image: &'a Image, name: &str) -> Result<&'a Topic, ApiError> {
    let unknown = || ApiError::new(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, format!("No such topic as {name}"));
    image.topic_named(name).map(|topic| &**topic).ok_or_else(unknown)
}

/// The brokers that can get replicas.
fn targets(image: &Image) -> impl Iterator<Item = i32> {
    image.brokers().map(|broker| broker.id).filter(|id| image.is_active(*id) && !image.is_cordoned(*id))
}

/// The racks of some brokers. One without a rack is a rack of its own.
fn racks(image: &Image, nodes: impl IntoIterator<Item = i32>) -> BTreeSet<Result<&str, i32>> {
    nodes.into_iter().map(|id| image.broker(id).and_then(|broker| broker.rack.as_deref()).ok_or(id)).collect()
}

fn decommission(image: &Image, context: &Context<'_>, node: i32, force: bool) -> Records {
    match image.stored_modes().get(&node) {
        // The record again, so that the repeated command resumes cancelled moves.
        Some(mode) if *mode != StoredMode::Maintenance => return Ok(vec![mode_record(node, Some(*mode))]),
        _ => check_registered(image, node)?,
    }
    let targets: BTreeSet<i32> = targets(image).filter(|id| *id != node).collect();
    if targets.is_empty() {
        return refuse(format!(
            "Broker {node} is the last broker that can hold replicas. Add a broker first."
        ));
    }
    let stays = |id: &i32| *id != node && image.broker_mode(*id) != BrokerMode::Draining;
    let remaining = image.brokers().filter(|broker| stays(&broker.id)).count();
    let target_racks = racks(image, targets.iter().copied());
    let config = image.balance_config(context.node_id, context.settings);
    for (topic, index, partition) in image.partitions().filter(|(_, _, it)| it.replicas.contains(&node)) {
        let (name, replicas) = (&topic.name, &partition.replicas[..partition.replication_factor()]);
        if is_internal(name) && config.internal_factor(name).is_none() && remaining < replicas.len() {
            // The planner shrinks it with the cluster.
            check_min_isr(image, topic, remaining)?;
            continue;
        }
        let kept = || replicas.iter().copied().filter(stays).filter(|id| !targets.contains(id));
        let factor = image.target_factors().get(&topic.id).copied().unwrap_or(replicas.len());
        let brokers = targets.len() + kept().count();
        if brokers < factor {
            let alter =
                CommandLine::new("ringlog topic alter").operand(name).option("--replication-factor", brokers);
            return refuse(format!(
                "{name}-{index} has {factor} replicas, but only {brokers} broker(s) could hold them without broker {node}. \
                 Add a broker, or run `{alter}`."
            ));
        }
        let before = racks(image, replicas.iter().copied()).len().min(factor);
        let after = target_racks.len() + racks(image, kept()).difference(&target_racks).count();
        if after < before && !force {
            return refuse(format!(
                "{name}-{index} is on {before} racks, but only {after} would be left without broker {node}. Add a broker to \
                 its rack, or use --force."
            ));
        }
    }
    // While another voter is being replaced, the quorum is one larger than it is to stay.
    let earlier = image.stored_modes().iter().filter(|(id, _)| context.voters.contains(id));
    let earlier = earlier.filter_map(|(_, mode)| match mode {
        StoredMode::Draining { voters } if *voters > 0 => Some(*voters),
        _ => None,
    });
    let voters = earlier.min().unwrap_or(context.voters.len());
    Ok(vec![mode_record(node, Some(StoredMode::Draining { voters }))])
}

fn maintenance(image: &Image, context: &Context<'_>, node: i32, force: bool) -> Records {
    check_registered(image, node)?;
    match image.broker_mode(node) {
        BrokerMode::Active => {}
        BrokerMode::Maintenance => return Ok(Vec::new()),
        BrokerMode::Draining => {
            return refuse(format!(
                "Broker {node} is draining. Run `ringlog cluster recommission {node}` first."
            ));
        }
    }
    let stays = |id: &&i32| {
        **id != node && image.is_unfenced(**id) && image.broker_mode(**id) != BrokerMode::Maintenance
    };
    let (voters, left) = (context.voters.len(), context.voters.iter().filter(stays).count());
    if !force && context.voters.contains(&node) && left <= voters / 2 {
        return refuse(format!(
            "Stopping broker {node} would leave {left} of {voters} voters, which is no majority. Bring the other voters back \
             into service, or use --force."
        ));
    }
    for (topic, index, partition) in image.partitions().filter(|(_, _, it)| !force && it.isr.contains(&node))
    {
        let (left, needed) = (partition.isr.iter().filter(stays).count(), image.min_insync(topic, partition));
        if left < needed {
            return refuse(format!(
                "Stopping broker {node} would leave {}-{index} with {left} in-sync replica(s), and min.insync.replicas is \
                 {needed}. Wait for its other replicas, raise its replication factor, or use --force.",
                topic.name
            ));
        }
    }
    Ok(vec![mode_record(node, Some(StoredMode::Maintenance))])
}

/// Refuses fewer replicas than a configured `min.insync.replicas`. Its default follows the number of replicas.
fn check_min_isr(image: &Image, topic: &Topic, factor: usize) -> Result<(), ApiError> {
    let name = "min.insync.replicas";
    let is_set = topic.settings.contains_key(name) || image.cluster_settings().contains_key(name);
    let needed = min_insync(&topic.settings, image.cluster_settings(), usize::MAX);
    if is_set && factor < needed && factor < topic.replication_factor() {
        return refuse(format!(
            "{} has {name}={needed}, which {factor} replica(s) cannot meet. Lower that setting first.",
            topic.name
        ));
    }
    Ok(())
}

fn assign(
    image: &Image,
    context: &Context<'_>,
    (topic, index): (&Topic, i32),
    replicas: &[i32],
    force: bool,
) -> Records {
    let (name, mut records) = (&topic.name, Vec::new());
    let one = Reassign { topic: name.to_string(), index, replicas: Some(replicas.to_vec()) };
    reassign_one(image, context, &one, true, Reason::Manual, &mut records)?;
    check_min_isr(image, topic, replicas.len())?;
    let partition = image.partition(topic.id, index).expect("it was just reassigned");
    if let Some(node) =
        replicas.iter().find(|id| !partition.replicas.contains(id) && !image.is_unfenced(**id))
    {
        return refuse(format!("Broker {node} is not in service. Start it, or choose another broker."));
    }
    let before = racks(image, partition.replicas[..partition.replication_factor()].iter().copied()).len();
    let after = racks(image, replicas.iter().copied()).len();
    if after < before.min(replicas.len()) && !force {
        return refuse(format!(
            "{name}-{index} is on {before} racks, and would be on {after}. Choose brokers in other racks, or use --force."
        ));
    }
    Ok(records)
}

fn set_factor(image: &Image, context: &Context<'_>, topic: &Topic, factor: usize) -> Records {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::INVALID_REPLICATION_FACTOR, message));
    let (name, targets) = (&topic.name, targets(image).collect::<BTreeSet<i32>>());
    let room = |replicas: &[i32]| targets.len() + replicas.iter().filter(|id| !targets.contains(id)).count();
    let brokers =
        topic.partitions.iter().map(|it| room(&it.replicas[..it.replication_factor()])).min().unwrap_or(0);
    if !(1..=brokers).contains(&factor) {
        return invalid(format!(
            "The replication factor must be between 1 and {brokers}, the number of brokers that can hold {name}."
        ));
    }
    let most = topic.partitions.iter().map(|it| it.replication_factor()).max().unwrap_or(0);
    Policy::of(image).check_factor(topic, image.layers(context.node_id, context.settings), most, factor)?;
    check_min_isr(image, topic, factor)?;
    if let Some(index) = topic.partitions.iter().position(|partition| partition.leader.is_none()) {
        return refuse(format!(
            "{name}-{index} has no leader to copy from. Start a broker that holds it first."
        ));
    }
    let config = image.balance_config(context.node_id, context.settings);
    let grown = config.internal_factor(name).unwrap_or(INTERNAL_FACTOR).min(targets.len());
    if is_internal(name) && config.mode != BalanceMode::Off && factor < grown {
        return invalid(format!(
            "The balancer keeps {grown} replicas of {name}. Set {} on all brokers first.",
            BalanceConfig::factor_option(name)
        ));
    }
    Ok(vec![factor_record(topic.id, Some(factor))])
}

/// Also ends what would start the same moves again: a change of the replication factor, and a requested rebalance.
fn cancel(image: &Image, context: &Context<'_>, topic: Option<&str>, partition: Option<i32>) -> Records {
    let only = topic.map(|name| find_topic(image, name)).transpose()?.map(|topic| topic.id);
    let mut records = Vec::new();
    for ((topic, index), _) in image.moving() {
        if only.is_none_or(|only| only == topic) && partition.is_none_or(|only| only == index) {
            let name = image.topic(topic).expect("a move ends with its topic").name.to_string();
            let one = Reassign { topic: name, index, replicas: None };
            reassign_one(image, context, &one, true, Reason::Manual, &mut records)?;
        }
    }
    if partition.is_none() || !records.is_empty() {
        let resized = image.target_factors().keys().filter(|topic| only.is_none_or(|only| only == **topic));
        records.extend(resized.map(|topic| factor_record(*topic, None)));
    }
    if image.is_rebalancing() && (only.is_none() || !records.is_empty()) {
        records.push(rebalance_record(false));
    }
    Ok(records)
}
