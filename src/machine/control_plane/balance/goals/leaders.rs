//! The goals that move only leaderships.

use super::{leader_racks, lowest, topic_leaders};
use crate::cluster::metadata::balancing::{BrokerMode, Reason};
use crate::control_plane::balance::model::{Freedom, LEADERS, Model};
use std::collections::VecDeque;

/// How many partitions are compared for one step.
pub(super) const SAMPLE: usize = 64;

/// Moves leaderships off brokers in maintenance. The order of the replicas stays, so that they return afterwards.
pub(in crate::control_plane::balance) fn leave_maintenance(model: &mut Model<'_>) {
    let image = &model.situation.image;
    let mut leaders: Vec<u64> = model.nodes.iter().map(|node| image.load(node.id).leaders).collect();
    for from in 0..model.nodes.len() {
        if model.nodes[from].mode != BrokerMode::Maintenance {
            continue;
        }
        for part in model.nodes[from].held.clone() {
            let state = model.parts[part].state;
            if state.leader != Some(model.nodes[from].id) || state.is_reassigning() {
                continue;
            }
            let heirs =
                state.isr.iter().map(|id| model.node_of(*id)).filter(|node| may_lead(model, part, *node));
            let rank = |&node: &usize| {
                (!model.is_in_leader_rack(part, node), leaders[node] as f64 / model.nodes[node].weight)
            };
            if let Some(to) = lowest(heirs, rank) {
                leaders[to] += 1;
                // A cancel keeps the replicas in place, not the leader.
                model.parts[part].freedom = Freedom::Evacuation;
                model.elect(part, to, Reason::Maintenance);
            }
        }
    }
}

/// Evens out the preferred leaders by reordering replicas, in total and then for each topic. A requested rebalance also
/// elects all preferred leaders.
pub(in crate::control_plane::balance) fn even_out(model: &mut Model<'_>) {
    let nodes: Vec<usize> = model.targets().into_iter().filter(|node| model.nodes[*node].may_lead).collect();
    let replica_counts = model.replica_counts();
    leader_racks::prefer_replicas(model);
    let mut graph = None;
    let mut sources = nodes.clone();
    while let Some(from) = lowest(sources.iter().copied(), |&node| -model.nodes[node].level_below(LEADERS)) {
        let least = nodes.iter().map(|node| model.nodes[*node].level_above(LEADERS)).fold(f64::MAX, f64::min);
        if model.nodes[from].level_below(LEADERS) <= least {
            break;
        }
        let graph = graph.get_or_insert_with(|| Graph::new(model, &nodes));
        let path = graph.path(model, from, least);
        if path.is_empty() {
            sources.retain(|node| *node != from);
        }
        path.into_iter().for_each(|(from, to)| graph.hand_over(model, from, to));
    }
    topic_leaders::even_out(model, &nodes);
    if model.situation.is_requested {
        elect_preferred(model);
    }
    assert_eq!(model.replica_counts(), replica_counts, "the leader goal moves no replica");
}

pub(super) fn may_lead(model: &Model<'_>, part: usize, node: usize) -> bool {
    let node = &model.nodes[node];
    node.may_lead && !model.situation.image.health().is_last_resort(node.id, &model.key(part))
}

fn elect_preferred(model: &mut Model<'_>) {
    for part in 0..model.parts.len() {
        let state = model.parts[part].state;
        let preferred = model.rack_leader(part).unwrap_or(model.parts[part].replicas[0]);
        let node = &model.nodes[preferred];
        let is_due =
            state.leader != Some(node.id) && may_lead(model, part, preferred) && state.isr.contains(&node.id);
        if is_due && model.parts[part].freedom >= Freedom::Disk {
            model.elect(part, preferred, Reason::Leaders);
        }
    }
}

/// For each pair of brokers, the partitions whose leadership the first can hand to the second. An overloaded broker may
/// share no partition with an underloaded one, so a leadership is passed along a path.
struct Graph {
    edges: Vec<Vec<Vec<usize>>>,
}

impl Graph {
    fn new(model: &Model<'_>, nodes: &[usize]) -> Graph {
        let mut edges = vec![vec![Vec::new(); model.nodes.len()]; model.nodes.len()];
        for (at, part) in model.parts.iter().enumerate().filter(|(_, part)| part.freedom >= Freedom::Counts) {
            let may_lead = |node: &&usize| nodes.binary_search(node).is_ok() && model.may_prefer(at, **node);
            for follower in part.replicas[1..].iter().filter(may_lead) {
                edges[part.replicas[0]][*follower].push(at);
            }
        }
        Graph { edges }
    }

    /// The shortest path to the least loaded broker in reach, if handing a leadership over to that one pays. `least` is
    /// the lowest level of all brokers.
    fn path(&self, model: &Model<'_>, from: usize, least: f64) -> Vec<(usize, usize)> {
        let mut previous = vec![None; model.nodes.len()];
        let (mut best, mut best_level) = (from, model.nodes[from].level_below(LEADERS));
        let mut queue = VecDeque::from([from]);
        while let Some(node) = queue.pop_front().filter(|_| best_level > least) {
            for (next, parts) in self.edges[node].iter().enumerate() {
                if next != from && previous[next].is_none() && !parts.is_empty() {
                    previous[next] = Some(node);
                    queue.push_back(next);
                    if model.nodes[next].level_above(LEADERS) < best_level {
                        (best, best_level) = (next, model.nodes[next].level_above(LEADERS));
                    }
                }
            }
        }
        let last = previous[best].map(|node| (node, best));
        std::iter::successors(last, |(node, _)| previous[*node].map(|before| (before, *node))).collect()
    }

    /// Reorders the partition of this edge whose topic gains most, and takes it out of the graph. Of equal ones it
    /// takes the quietest, because an election interrupts the clients.
    fn hand_over(&mut self, model: &mut Model<'_>, from: usize, to: usize) {
        let parts = &self.edges[from][to];
        let sample = parts.iter().copied().step_by(parts.len().div_ceil(SAMPLE));
        let best = lowest(sample, |&part| {
            (-model.topic_gain(part, from, to, LEADERS), model.parts[part].bytes_per_s)
        });
        let part = best.expect("an edge has a partition");
        assert_eq!(model.parts[part].replicas[0], from, "an edge starts at the preferred leader");
        for follower in &model.parts[part].replicas[1..] {
            let parts = &mut self.edges[from][*follower];
            if let Ok(at) = parts.binary_search(&part) {
                parts.remove(at);
            }
        }
        model.prefer(part, to, Reason::Leaders);
    }
}
