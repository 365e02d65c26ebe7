//! Data directories that a node no longer runs on, and the partitions that may still depend on them.
//!
//! A broker that registers with another directory loses its place in every ISR and ELR. The old directory may be intact,
//! though: a mistyped path, or a volume that was not mounted. So for each partition that is left without a leader, the image
//! keeps a [`Claim`] of the old directory. A claim holds while the partition stays in the same leader epoch: no broker has
//! led it, so nothing was acknowledged that the directory lacks.
//!
//! Claims travel as broker settings under a reserved name. Release 0.1.0 stores such a setting and ignores it, so they can
//! be written at every metadata level. A claim is checked when it is used, so it is safe under a controller that ignores
//! it. Such a controller refuses a non-incremental AlterConfigs for that broker, which would delete the unknown setting.
//!
//! ```text
//! name    ringlog.replaced.directory.<directory id>
//! value   <topic id>=<claim>,<claim>;<topic id>=...
//! claim   <partition index>:<leader epoch>:<e if eligible><l if it led last>
//! ```

use super::image::Image;
use super::names::is_internal;
use super::record::{Partition, Record};
use std::collections::BTreeMap;
use std::fmt::Write;
use uuid::Uuid;

const NAME_PREFIX: &str = "ringlog.replaced.directory.";

/// The place that a replaced directory had in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    /// The partition's leader epoch once the directory was replaced.
    leader_epoch: i32,
    /// It was in the ISR or the ELR, so it holds every acknowledged record.
    is_eligible: bool,
    /// It was the leader, or the last known leader.
    led_last: bool,
}

/// The claims of one directory, by topic id and partition index.
pub(super) type Claims = BTreeMap<(Uuid, i32), Claim>;

impl Claim {
    /// The claim that `node` leaves when its new directory changes a partition from `before` to `after`.
    pub(super) fn of(node: i32, before: &Partition, after: &Partition) -> Option<Claim> {
        let is_eligible = is_complete(before, node);
        let led_last = before.leader.or(before.last_known_leader) == Some(node);
        let claim = Claim { leader_epoch: after.leader_epoch, is_eligible, led_last };
        (after.leader.is_none() && (is_eligible || led_last)).then_some(claim)
    }

    /// Whether no broker has led the partition since the claim was made.
    pub(super) fn holds(self, partition: &Partition) -> bool {
        partition.leader.is_none() && partition.leader_epoch == self.leader_epoch
    }

    /// The partition with `node` back in its place.
    pub(super) fn restore(self, node: i32, partition: &Partition) -> Partition {
        assert!(self.holds(partition), "a directory may lack what a later leader acknowledged");
        assert!(partition.replicas.contains(&node), "removing a replica raises the leader epoch");
        let mut restored = partition.clone();
        if self.is_eligible && !is_complete(partition, node) {
            restored.elr.push(node);
        }
        if self.led_last {
            restored.last_known_leader = Some(node);
        }
        restored
    }
}

/// Whether a replica is known to hold every acknowledged record.
fn is_complete(partition: &Partition, node: i32) -> bool {
    partition.isr.contains(&node) || partition.elr.contains(&node)
}

/// The record that stores a directory's claims, or drops them if there are none.
pub(super) fn record(node: i32, directory: Uuid, claims: &Claims) -> Record {
    let mut value = String::new();
    let mut current = None;
    for ((topic, index), claim) in claims {
        let before = match current.replace(topic) {
            None => format!("{topic}="),
            Some(last) if last == topic => ",".to_owned(),
            Some(_) => format!(";{topic}="),
        };
        let (eligible, led) =
            (if claim.is_eligible { "e" } else { "" }, if claim.led_last { "l" } else { "" });
        write!(value, "{before}{index}:{}:{eligible}{led}", claim.leader_epoch).expect("a string grows");
    }
    let value = Some(value).filter(|value| !value.is_empty());
    Record::BrokerSetting { broker: Some(node), name: format!("{NAME_PREFIX}{directory}"), value }
}

/// The directory whose claims a broker setting of this name holds.
pub(super) fn directory_named(name: &str) -> Option<Uuid> {
    name.strip_prefix(NAME_PREFIX)?.parse().ok()
}

/// The claims in a value that [`record`] wrote.
pub(super) fn parse(value: &str) -> Option<Claims> {
    let mut claims = Claims::new();
    for topic in value.split(';') {
        let (topic, partitions) = topic.split_once('=')?;
        let topic: Uuid = topic.parse().ok()?;
        for partition in partitions.split(',') {
            let (index, rest) = partition.split_once(':')?;
            let (epoch, flags) = rest.split_once(':')?;
            let (is_eligible, led_last) = (flags.contains('e'), flags.contains('l'));
            let claim = Claim { leader_epoch: epoch.parse().ok()?, is_eligible, led_last };
            claims.insert((topic, index.parse().ok()?), claim);
        }
    }
    Some(claims)
}

impl Image {
    /// The replaced directories of a node that have claims. Some of those may no longer hold.
    pub(super) fn replaced_directories(&self, node: i32) -> impl Iterator<Item = (Uuid, &Claims)> {
        let of_node = self.replaced.range((node, Uuid::nil())..=(node, Uuid::max()));
        of_node.map(|((_, directory), claims)| (*directory, &**claims))
    }

    /// Whether the metadata count on records in this directory: it is the node's registered one, or has claims.
    #[doc(hidden)]
    pub fn relies_on_directory(&self, node: i32, directory: Uuid) -> bool {
        self.broker(node).is_some_and(|broker| broker.directory == directory)
            || self.replaced.contains_key(&(node, directory))
    }

    /// The partitions, as `topic-index`, whose only known complete copy is in the node's registered directory. Users' topics
    /// come first.
    #[doc(hidden)]
    pub fn sole_copies(&self, node: i32) -> Vec<String> {
        let is_sole = |partition: &Partition| {
            let mut complete = partition.isr.iter().chain(&partition.elr);
            let has_copy = is_complete(partition, node) || partition.last_known_leader == Some(node);
            has_copy && complete.all(|id| *id == node)
        };
        let mut sole: Vec<_> = self.partitions().filter(|(_, _, partition)| is_sole(partition)).collect();
        sole.sort_by_key(|(topic, index, _)| (is_internal(&topic.name), &topic.name, *index));
        sole.iter().map(|(topic, index, _)| format!("{}-{index}", topic.name)).collect()
    }
}
