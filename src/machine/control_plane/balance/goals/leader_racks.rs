//! The goal of `ringlog.leader.racks`. The goals after it never take a preferred leader out of those racks.

use super::leaders::may_lead;
use super::lowest;
use super::repair::best_target;
use crate::cluster::metadata::balancing::Reason;
use crate::control_plane::balance::model::{Freedom, LEADERS, Model};

/// The partitions that may change, and whose first replica is outside their leader racks.
fn misplaced(model: &Model<'_>) -> Vec<usize> {
    let topics = model.topics.iter().filter(|topic| !topic.leader_racks.brokers().is_empty());
    let is_misplaced = |part: &usize| {
        model.parts[*part].freedom >= Freedom::Counts
            && !model.is_in_leader_rack(*part, model.parts[*part].replicas[0])
    };
    topics.flat_map(|topic| topic.parts.clone()).filter(is_misplaced).collect()
}

/// Moves the first replica of each partition that has none in a leader rack. That rack is new to the partition, so its
/// spread does not suffer.
pub(in crate::control_plane::balance) fn place_replicas(model: &mut Model<'_>) {
    for part in misplaced(model) {
        if model.rack_leader(part).is_some() {
            continue;
        }
        let from = model.parts[part].replicas[0];
        let accepts = |model: &Model<'_>, to: usize| {
            model.is_in_leader_rack(part, to) && model.has_room_for_balance(from, to, model.parts[part].bytes)
        };
        if let Some(to) = best_target(model, part, Some(from), accepts) {
            model.replace(part, from, to, Reason::Rack);
        }
    }
}

/// Puts a replica in a leader rack first, and elects it.
pub(super) fn prefer_replicas(model: &mut Model<'_>) {
    for part in misplaced(model) {
        let (topic, replicas) = (model.parts[part].topic, model.parts[part].replicas.iter().copied());
        let able =
            replicas.filter(|node| model.is_in_leader_rack(part, *node) && may_lead(model, part, *node));
        let load =
            |node: &usize| (model.surplus(topic, *node, LEADERS), model.nodes[*node].level_above(LEADERS));
        if let Some(to) = lowest(able, load) {
            model.prefer(part, to, Reason::Leaders);
        }
    }
}
