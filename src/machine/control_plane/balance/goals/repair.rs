//! The goals that keep partitions redundant: no replicas on dead or draining brokers, the right number of replicas, and
//! as many racks as possible.

use super::lowest;
use crate::base::topics::is_internal;
use crate::cluster::metadata::balancing::{BrokerMode, Reason};
use crate::control_plane::balance::model::{Freedom, Model, Node, REPLICAS};
use crate::control_plane::balance::presence::Presence;
use crate::control_plane::balance::{directories, topology};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The replicas that an internal topic grows to, unless its replication factor is set.
pub(in crate::control_plane::balance) const INTERNAL_FACTOR: usize = 3;

/// The best broker for a new replica, which may replace the one on `from`: by rack, disk and leader racks, and then the one with the
/// fewest replicas of the topic and in total.
pub(super) fn best_target(
    model: &Model<'_>,
    part: usize,
    from: Option<usize>,
    accepts: impl Fn(&Model<'_>, usize) -> bool,
) -> Option<usize> {
    let (replicas, bytes) = (&model.parts[part].replicas, model.parts[part].bytes);
    let may_take = |node: &usize| {
        model.nodes[*node].is_target
            && !replicas.contains(node)
            && !(model.parts[part].state.replicas.contains(&model.nodes[*node].id)
                && model.is_offline(part, *node))
            && model.has_room_for_repair(*node, bytes)
            && accepts(model, *node)
    };
    let candidates: Vec<usize> = (0..model.nodes.len()).filter(may_take).collect();
    // A broker that lacks a rack is no better than the best one with a rack, or it would get every replica.
    let with_rack = candidates.iter().filter(|node| !model.nodes[**node].lacks_rack);
    let fewest_mates = with_rack.map(|node| model.rack_mates(part, *node, from)).min().unwrap_or(0);
    lowest(candidates, |&node| {
        let is_full = model.nodes[node].disk_usage(bytes) > model.disk_limit();
        let level = model.nodes[node].level_above(REPLICAS);
        let surplus = model.surplus(model.parts[part].topic, node, REPLICAS);
        let leaves_leader_rack = from.is_some_and(|from| !model.keeps_leader_rack(part, from, node));
        (model.rack_mates(part, node, from).max(fewest_mates), is_full, leaves_leader_rack, surplus, level)
    })
}

/// Moves replicas off dead directories and dead and draining brokers, and finds other targets for moves to absent ones.
pub(in crate::control_plane::balance) fn evacuate(model: &mut Model<'_>) {
    if model.situation.repairs() {
        mark_dead(model);
    }
    let degraded: BTreeSet<i32> =
        directories::offline(&model.situation.image).map(|(node, _)| node).collect();
    let is_affected =
        |node: &&Node| node.evacuation.is_some() || !node.is_target || degraded.contains(&node.id);
    let mut parts: Vec<usize> =
        model.nodes.iter().filter(is_affected).flat_map(|node| node.held.clone()).collect();
    // The partitions with the fewest copies go first.
    parts.sort_unstable_by_key(|part| (model.parts[*part].state.isr.len(), *part));
    parts.dedup();
    parts.retain(|part| !model.has_changed(*part));
    for part in parts {
        let mut is_blocked = false;
        for from in model.parts[part].replicas.clone() {
            let Some(reason) = reason_to_leave(model, part, from) else { continue };
            is_blocked |= model.parts[part].freedom == Freedom::None || !leave(model, part, from, reason);
        }
        match model.parts[part].freedom {
            _ if !is_blocked => {}
            Freedom::None if model.parts[part].state.leader.is_none() => model.blocked.leaderless += 1,
            Freedom::None => model.blocked.cancelled += 1,
            _ => report_without_target(model, part),
        }
    }
}

/// Counts a partition that needs another broker, and records why the candidates cannot take it.
fn report_without_target(model: &mut Model<'_>, part: usize) {
    model.blocked.without_target += 1;
    for node in 0..model.nodes.len() {
        if !model.parts[part].replicas.contains(&node) {
            let obstacle = model.obstacle(node, model.parts[part].bytes);
            model.blocked.target_obstacles.extend(obstacle);
        }
    }
}

/// If many brokers are down at once, the cause is probably a network or a rack that will return, and copying all their
/// replicas would overload the rest.
fn mark_dead(model: &mut Model<'_>) {
    let image = &model.situation.image;
    let is_down = |node: &&Node| {
        node.mode == BrokerMode::Active && !image.is_active(node.id) && node.counts[REPLICAS] > 0
    };
    let down = model.nodes.iter().filter(is_down).count();
    let is_outage = down >= 2 && 3 * down >= model.nodes.len();
    for node in
        model.nodes.iter_mut().filter(|node| node.presence == Presence::Dead && node.evacuation.is_none())
    {
        node.evacuation = (!is_outage).then_some(Reason::Dead);
        model.blocked.is_repair_suspended |= is_outage;
    }
}

fn reason_to_leave(model: &Model<'_>, part: usize, node: usize) -> Option<Reason> {
    let (situation, key, is_offline) = (model.situation, model.key(part), model.is_offline(part, node));
    let (node, part) = (&model.nodes[node], &model.parts[part]);
    let directory = situation.image.directory_of(node.id, &key).filter(|_| situation.repairs());
    let is_dead = directory.is_some_and(|id| situation.directories.dead.contains(&(node.id, id)));
    let is_own_move = || {
        let record = model.situation.image.move_of(model.topics[part.topic].topic.id, part.index);
        record.is_some_and(|it| it.reason != Reason::Manual)
    };
    let is_absent = is_offline || matches!(node.presence, Presence::Absent | Presence::Dead);
    let is_stuck = is_absent && part.state.adding.contains(&node.id) && is_own_move();
    node.evacuation.or(is_stuck.then_some(Reason::Retarget)).or(is_dead.then_some(Reason::Dead))
}

/// Returns whether the replica could leave.
fn leave(model: &mut Model<'_>, part: usize, from: usize, reason: Reason) -> bool {
    let (state, replicas) = (model.parts[part].state, &model.parts[part].replicas);
    // A replica that was about to be removed needs no copy.
    let removing = state.removing.iter().map(|id| model.node_of(*id));
    let mut kept = removing.filter(|node| {
        model.nodes[*node].is_target && !replicas.contains(node) && !model.is_offline(part, *node)
    });
    let kept = kept.next().filter(|_| state.adding.contains(&model.nodes[from].id));
    if let Some(to) = kept.or_else(|| best_target(model, part, Some(from), |_, _| true)) {
        model.replace(part, from, to, reason);
        return true;
    }
    // Internal topics shrink with the cluster, as they have grown with it.
    let remaining = model.nodes.iter().filter(|node| node.mode != BrokerMode::Draining).count();
    let name = &model.topics[model.parts[part].topic].topic.name;
    let shrinks = reason == Reason::Drain
        && is_internal(name)
        && model.situation.config.internal_factor(name).is_none()
        && model.parts[part].replicas.len() > remaining.max(1);
    if shrinks {
        model.change(part, reason, |replicas| replicas.retain(|node| *node != from));
    }
    shrinks
}

/// Gives topics their requested replication factor, and grows internal topics. Returns the topics whose request is met.
pub(in crate::control_plane::balance) fn resize(model: &mut Model<'_>) -> Vec<Uuid> {
    let (situation, mut resized) = (model.situation, Vec::new());
    for at in 0..model.topics.len() {
        let (topic, parts) = (model.topics[at].topic, model.topics[at].parts.clone());
        if let Some(&factor) = situation.image.target_factors().get(&topic.id) {
            if topic.partitions.iter().all(|it| it.replicas.len() == factor && !it.is_reassigning()) {
                resized.push(topic.id);
            }
            for part in parts {
                if model.parts[part].freedom >= Freedom::Disk {
                    shrink(model, part, factor);
                    if !grow(model, part, factor) {
                        report_without_target(model, part);
                    }
                } else if model.parts[part].state.leader.is_none() {
                    model.blocked.leaderless += 1;
                }
            }
        } else if situation.repairs() && is_internal(&topic.name) {
            for part in parts {
                if model.parts[part].freedom >= Freedom::Counts {
                    grow(
                        model,
                        part,
                        situation.config.internal_factor(&topic.name).unwrap_or(INTERNAL_FACTOR),
                    );
                }
            }
        }
    }
    resized
}

/// Returns whether there were enough brokers.
fn grow(model: &mut Model<'_>, part: usize, factor: usize) -> bool {
    while model.parts[part].replicas.len() < factor {
        let Some(node) = best_target(model, part, None, |_, _| true) else { return false };
        model.change(part, Reason::Factor, |replicas| replicas.push(node));
    }
    true
}

fn shrink(model: &mut Model<'_>, part: usize, factor: usize) {
    while model.parts[part].replicas.len() > factor {
        let is_in_sync = |node: usize| model.parts[part].state.isr.contains(&model.nodes[node].id);
        let least_useful = lowest(model.parts[part].replicas.iter().copied(), |&node| {
            let is_alone_in_rack = model.rack_mates(part, node, Some(node)) == 0;
            (
                is_in_sync(node),
                is_alone_in_rack,
                leads(model, part, node),
                -model.nodes[node].level_below(REPLICAS),
            )
        });
        model.change(part, Reason::Factor, |replicas| replicas.retain(|node| Some(*node) != least_useful));
    }
}

fn leads(model: &Model<'_>, part: usize, node: usize) -> bool {
    model.parts[part].state.leader == Some(model.nodes[node].id)
}

/// Moves one replica of each partition that has two in one rack and none in another, unless the racks look temporary.
pub(in crate::control_plane::balance) fn spread_over_racks(model: &mut Model<'_>) {
    let is_requested = model.situation.is_requested;
    model.blocked.wait = topology::missing_racks(&model.situation.image).filter(|_| !is_requested);
    if model.blocked.wait.is_some() {
        return;
    }
    let small_rack = topology::small_rack(model).filter(|_| !is_requested);
    let is_settled = |node: &Node| {
        node.is_target && !node.lacks_rack && (is_requested || node.presence == Presence::Serving)
    };
    let racks: BTreeSet<usize> =
        model.nodes.iter().filter(|node| is_settled(node)).map(|node| node.rack).collect();
    for part in 0..model.parts.len() {
        let replicas = model.parts[part].replicas.iter().copied();
        let crowded = replicas.clone().filter(|node| model.rack_mates(part, *node, Some(*node)) > 0);
        let from =
            lowest(crowded, |&node| (leads(model, part, node), -model.nodes[node].level_below(REPLICAS)));
        let Some(from) = from.filter(|_| model.parts[part].freedom >= Freedom::Counts) else { continue };
        if racks.iter().all(|rack| replicas.clone().any(|node| model.nodes[node].rack == *rack)) {
            continue;
        }
        let is_in_new_rack = |model: &Model<'_>, node| {
            is_settled(&model.nodes[node]) && model.rack_mates(part, node, None) == 0
        };
        if let Some(to) = best_target(model, part, Some(from), is_in_new_rack) {
            if small_rack.is_some() {
                model.blocked.wait = small_rack;
                return;
            }
            model.replace(part, from, to, Reason::Rack);
            assert_eq!(model.rack_mates(part, to, Some(to)), 0, "the move adds a rack");
        }
    }
}
