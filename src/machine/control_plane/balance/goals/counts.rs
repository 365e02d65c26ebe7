//! The replica count goal. Each step moves a replica from the most loaded broker that can give one to the least loaded, so
//! a broker that joins gets its share and nothing else moves. The choice of the replica leaves little to do for
//! `topic_replicas`.

use super::{lowest, topic_replicas};
use crate::cluster::metadata::balancing::{PartitionId, Reason};
use crate::control_plane::balance::model::{Freedom, LEADERS, Model, REPLICAS};
use crate::control_plane::balance::mutant::{self, Mutant};
use std::collections::BTreeSet;

/// How many movable replicas are compared for one step.
const SAMPLE: usize = 32;

enum Search {
    Found(usize),
    /// A replica could move once its partition has finished another move. Taking one from a less loaded broker instead
    /// would cost an extra step.
    Later,
    Nothing,
}

/// Returns the partitions that it has changed to even out a topic.
pub(in crate::control_plane::balance) fn even_out(model: &mut Model<'_>) -> BTreeSet<PartitionId> {
    let mut nodes = model.targets();
    if mutant::on(Mutant::SkipsEmptyBrokers) {
        nodes.retain(|node| model.nodes[*node].counts[REPLICAS] > 0);
    }
    let total: u64 = model.replica_counts().iter().sum();
    even_out_totals(model, &nodes);
    let changed = topic_replicas::even_out(model, &nodes);
    assert_eq!(model.replica_counts().iter().sum::<u64>(), total, "balancing keeps the number of replicas");
    changed
}

fn even_out_totals(model: &mut Model<'_>, nodes: &[usize]) {
    let mut targets = nodes.to_vec();
    // For each target, the sources that have nothing to give it.
    let mut exhausted = vec![vec![false; model.nodes.len()]; model.nodes.len()];
    let mut cursors = vec![None; model.nodes.len()];
    while let Some(to) = lowest(targets.iter().copied(), |&node| model.nodes[node].level_above(REPLICAS)) {
        let sources = nodes.iter().copied().filter(|from| !exhausted[to][*from]);
        let from = lowest(sources, |&node| -model.nodes[node].level_below(REPLICAS));
        let pays = |from: &usize| {
            let gain = model.nodes[*from].level_below(REPLICAS) - model.nodes[to].level_above(REPLICAS);
            gain > 0.0 || (gain == 0.0 && mutant::on(Mutant::MovesWithoutGain))
        };
        let Some(from) = from.filter(pays) else {
            targets.retain(|node| *node != to);
            continue;
        };
        let cursor = cursors[from].get_or_insert_with(|| {
            // A sample should span many topics.
            model.nodes[from]
                .held
                .sort_unstable_by_key(|part| (*part as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15));
            0
        });
        match search(model, from, to, cursor) {
            Search::Found(part) => model.replace(part, from, to, Reason::Replicas),
            Search::Later => targets.retain(|node| *node != to),
            Search::Nothing
                if model.nodes[from].held.iter().any(|part| model.keeps_racks(*part, from, to)) =>
            {
                exhausted[to][from] = true;
            }
            Search::Nothing => {
                let in_rack = nodes.iter().filter(|node| model.nodes[**node].rack == model.nodes[to].rack);
                in_rack.for_each(|node| exhausted[*node][from] = true);
            }
        }
    }
}

/// Looks for the best replica to move, from `cursor` on in the source's list, and removes it from the list.
fn search(model: &mut Model<'_>, from: usize, to: usize, cursor: &mut usize) -> Search {
    let held = &model.nodes[from].held;
    let (mut sample, mut is_any_moving) = (Vec::with_capacity(SAMPLE), false);
    for _ in 0..held.len() {
        *cursor = (*cursor + 1) % held.len();
        let part = held[*cursor];
        let state = &model.parts[part];
        let is_possible = model.can_take(part, from, to)
            && state.replicas.contains(&from)
            && model.has_room_for_balance(from, to, state.bytes);
        is_any_moving |= is_possible && state.freedom == Freedom::Evacuation;
        if is_possible && state.freedom >= Freedom::Counts {
            sample.push((*cursor, part));
        }
        if sample.len() == SAMPLE {
            break;
        }
    }
    // A preferred leader moves with its replica, which can save a step of the leader goal.
    let leads_more = model.nodes[from].level_below(LEADERS) > model.nodes[to].level_above(LEADERS);
    let best = lowest(sample, |&(_, part)| {
        let wants_leader = model.topic_gain(part, from, to, LEADERS) + i32::from(leads_more) > 0;
        let gain = model.topic_gain(part, from, to, REPLICAS);
        let state = &model.parts[part];
        // A source that falls below its share of the topic would need a replica back.
        let surplus = model.surplus(state.topic, from, REPLICAS);
        (-gain, -surplus, (state.replicas[0] == from) != wants_leader, state.freedom != Freedom::Any)
    });
    match best {
        Some((at, _)) => Search::Found(model.nodes[from].held.swap_remove(at)),
        None if is_any_moving => Search::Later,
        None => Search::Nothing,
    }
}
