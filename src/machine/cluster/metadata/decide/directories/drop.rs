//! Dropping a directory: its replicas are lost, and are created again in the broker's other directories.
//!
//! A move may have left an incomplete copy there. So each replica leaves the ELR, and returns to the ISR only by catching up
//! with a leader. If no complete replica remains and the operator accepts that, the first row that fits names the last known
//! leader, which leads as soon as it is available:
//!
//! | replica | why |
//! |---|---|
//! | another that has lost nothing and is available | it has most of the records |
//! | another that has lost nothing | the same; an unclean election ends the wait for it |
//! | the dropped one | nothing else is left |

use super::{Draft, invalid, replicas_in};
use crate::base::escape::CommandLine;
use crate::base::topics::is_internal;
use crate::cluster::config::Durability;
use crate::cluster::metadata::command::ApiError;
use crate::cluster::metadata::decide::Context;
use crate::cluster::metadata::decide::durability;
use crate::cluster::metadata::decide::held::{Held, each_held, has_lost};
use crate::cluster::metadata::directories::mutant::{self, Mutant};
use crate::cluster::metadata::directories::{Directory, DirectoryState};
use crate::cluster::metadata::durability::QUORUM_REPLICAS_MIN;
use crate::cluster::metadata::election::{Departure, depart};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::{Broker, Partition, Record};
use crate::cluster::metadata::replaced::has_sole_copy;
use ringlog_storage::PartitionKey;
use std::collections::BTreeSet;

/// The most partitions that a refusal names.
const NAMED_MAX: usize = 5;

pub(super) fn drop_directory(
    draft: &mut Draft<'_>,
    context: &Context<'_>,
    node: i32,
    directory: Directory,
    accept_data_loss: bool,
) -> Result<(), ApiError> {
    if directory.state == DirectoryState::Dropped {
        return Ok(());
    }
    check_unused(&draft.image, node, &directory)?;
    let keys = BTreeSet::from_iter(replicas_in(&draft.image, node, directory.id));
    if !accept_data_loss {
        check_copies(&draft.image, context, node, &directory.path, &keys)?;
    }
    let state = DirectoryState::Dropped;
    draft.update(
        node,
        &Directory { state, is_draining: false, is_full: false, is_retry_requested: false, ..directory },
    );
    draft.vacate_dropped(node);
    if !keys.is_empty() {
        lose(draft, context, node, &keys, accept_data_loss);
    }
    Ok(())
}

fn check_unused(image: &Image, node: i32, directory: &Directory) -> Result<(), ApiError> {
    let Directory { id, path, .. } = directory;
    if !(directory.is_online() && image.is_active(node)) {
        return Ok(());
    }
    if !image.directories(node).iter().any(|other| other.id != *id && other.is_online()) {
        return invalid(format!(
            "{path} is the last online data directory of broker {node}: add another, or decommission the broker."
        ));
    }
    match image.directory_replicas(node, *id) {
        0 => Ok(()),
        replicas => invalid(format!(
            "Data directory {path} of broker {node} is online and holds {replicas} replica(s): run `{}` \
             first.",
            CommandLine::new("ringlog disk drain").operand(node).operand(path)
        )),
    }
}

fn check_copies(
    image: &Image,
    context: &Context<'_>,
    node: i32,
    path: &str,
    keys: &BTreeSet<PartitionKey>,
) -> Result<(), ApiError> {
    let mut last = Vec::new();
    for key in keys {
        let topic = image.topic(key.topic).expect("the key is from this image");
        let partition = &topic.partitions[key.partition as usize];
        let may_be_best = lacks_complete(partition)
            && partition.last_known_leader.is_none()
            && !has_lost(image, topic, key.partition, node);
        let is_quorum = partition.replicas.len() >= QUORUM_REPLICAS_MIN
            && context.topic_config(image, topic).durability == Durability::Quorum;
        let witnesses = partition.replicas.iter().filter(|id| image.health().is_witness(**id, key)).count();
        // The other replica may have acknowledged records from memory. After a crash it is complete only with a witness.
        let is_last_witness = is_quorum && witnesses <= 2 && image.health().is_witness(node, key);
        if has_sole_copy(partition, node) || may_be_best || is_last_witness {
            last.push((is_internal(&topic.name), &topic.name, key.partition));
        }
    }
    if last.is_empty() {
        return Ok(());
    }
    last.sort();
    let mut named: Vec<String> =
        last.iter().take(NAMED_MAX).map(|(_, name, index)| format!("{name}-{index}")).collect();
    named.extend((last.len() > NAMED_MAX).then(|| "...".to_owned()));
    invalid(format!(
        "Data directory {path} of broker {node} holds the last complete copy of {} partition(s) ({}): bring it back, wait \
         for replicas that are catching up, or give up their records with --accept-data-loss.",
        last.len(),
        named.join(", ")
    ))
}

fn lacks_complete(partition: &Partition) -> bool {
    partition.isr.is_empty() && partition.elr.is_empty()
}

fn lose(
    draft: &mut Draft<'_>,
    context: &Context<'_>,
    node: i32,
    keys: &BTreeSet<PartitionKey>,
    accept_data_loss: bool,
) {
    let (image, mut records, mut marks) = (&*draft.image, Vec::new(), Vec::new());
    let mut broker = Broker::clone(image.broker(node).expect("it has a table"));
    let how = if mutant::on(Mutant::DroppedStaysEligible) { Departure::Fenced } else { Departure::Lost };
    each_held(image, context, node, &mut records, |held| {
        if !keys.contains(&held.key()) {
            return (held.partition.clone(), false);
        }
        let mut after = depart(held.partition, node, how, held.min_isr());
        let is_given_up = accept_data_loss && lacks_complete(&after);
        if is_given_up {
            after.last_known_leader = Some(heir(held, node));
            broker.lost.remove(&(held.topic.id, held.index));
        } else {
            broker.lost.insert((held.topic.id, held.index));
        }
        let usable = |id| image.is_unfenced(id) && (id != node || is_given_up || how != Departure::Lost);
        let after = held.with_leader(after, usable);
        marks.extend(durability::emptied(image, held.key(), node, &after));
        // A new leader epoch makes the leader forget how far the lost replica had come.
        (after, held.partition.leader.is_some())
    });
    draft.push(Record::Broker(broker));
    draft.extend(records);
    draft.extend(marks);
}

/// The table at the top of the file.
fn heir(held: &Held<'_>, node: i32) -> i32 {
    let Held { image, topic, index, partition, .. } = *held;
    let others =
        partition.replicas.iter().copied().filter(|id| *id != node && !has_lost(image, topic, index, *id));
    let rank = |id: &i32| {
        // A replica that is being added may be empty.
        (
            partition.adding.contains(id),
            !image.can_lead(*id, topic.id, index),
            partition.last_known_leader != Some(*id),
        )
    };
    others.min_by_key(rank).unwrap_or(node)
}
