//! Evens out the replicas of each topic. If a move would make the brokers' totals less even, the target gives back a replica
//! of a topic that is no less even for it. So neither the count goal nor a later step has anything to undo.

use super::lowest;
use crate::cluster::metadata::balancing::{PartitionId, Reason};
use crate::control_plane::balance::model::{Freedom, Model, REPLICAS};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

/// Returns the partitions that it has changed.
pub(super) fn even_out(model: &mut Model<'_>, nodes: &[usize]) -> BTreeSet<PartitionId> {
    let (mut all, mut changed) = (None, Vec::new());
    for topic in 0..model.topics.len() {
        if !model.is_topic_even(topic, nodes, REPLICAS) {
            let all = all.get_or_insert_with(|| Movable::new(model, 0..model.parts.len()));
            changed.extend(even_out_topic(model, topic, nodes, all));
        }
    }
    let parts = changed.into_iter().map(|part| &model.parts[part]);
    parts.map(|part| (model.topics[part.topic].topic.id, part.index)).collect()
}

fn even_out_topic(model: &mut Model<'_>, topic: usize, nodes: &[usize], all: &mut Movable) -> Vec<usize> {
    let mut own = Movable::new(model, model.topics[topic].parts.clone());
    let (mut targets, mut changed) = (nodes.to_vec(), Vec::new());
    // Whether a broker has a replica that may go to a rack. Unequal racks keep every topic uneven for good, so a plan must
    // not try every pair of brokers.
    let mut may_enter = vec![None; model.nodes.len() * model.nodes.len()];
    loop {
        let surplus = |node: usize| model.surplus(topic, node, REPLICAS);
        let to =
            lowest(targets.iter().copied(), |&node| (surplus(node), model.nodes[node].level_above(REPLICAS)));
        let Some(to) = to else { return changed };
        let (rack, even) = (model.nodes[to].rack, surplus(to) + 1);
        let mut sources: Vec<usize> = nodes.iter().copied().filter(|from| surplus(*from) > even).collect();
        if sources.is_empty() {
            return changed;
        }
        sources.retain(|&from| {
            let mut parts = own.0[from].planned.iter().chain(&own.0[from].stored);
            *may_enter[rack * model.nodes.len() + from]
                .get_or_insert_with(|| parts.any(|part| model.keeps_racks(*part, from, to)))
        });
        sources.sort_by_cached_key(|&from| {
            Reverse((surplus(from), all.undo(model, to, from).is_some(), model.nodes[from].counts[REPLICAS]))
        });
        let found = sources.iter().find_map(|&from| {
            let part = own.find(model, from, to)?;
            let is_one_way = model.keeps_totals_even(from, to, REPLICAS);
            Some((
                from,
                part,
                if is_one_way { all.undo(model, to, from) } else { Some(all.find(model, to, from)?) },
            ))
        });
        let Some((from, part, returned)) = found else {
            targets.retain(|node| *node != to && !(sources.is_empty() && model.nodes[*node].rack == rack));
            continue;
        };
        assert_ne!(returned, Some(part), "a swap does not undo itself");
        model.replace(part, from, to, Reason::Replicas);
        if let Some(part) = returned {
            model.replace(part, to, from, Reason::Replicas);
        }
        changed.extend(returned.into_iter().chain([part]));
    }
}

/// The replicas of some partitions that may move, by broker.
struct Movable(Vec<Replicas>);

#[derive(Clone, Default)]
struct Replicas {
    /// Those that this plan adds. Sending one elsewhere costs no further copy.
    planned: Vec<usize>,
    stored: Vec<usize>,
    /// For each target, where each search continues. No plan examines a rejected replica again, which bounds its time.
    cursors: Vec<[usize; 4]>,
}

impl Movable {
    fn new(model: &Model<'_>, parts: Range<usize>) -> Movable {
        let mut nodes = vec![Replicas::default(); model.nodes.len()];
        for part in parts.filter(|part| model.parts[*part].freedom >= Freedom::Counts) {
            for &node in &model.parts[part].replicas {
                if model.has_changed(part)
                    && !model.parts[part].state.replicas.contains(&model.nodes[node].id)
                {
                    nodes[node].planned.push(part);
                } else {
                    nodes[node].stored.push(part);
                }
            }
        }
        Movable(nodes)
    }

    /// A replica that this plan takes from `to`, and that can stay there without making its topic less even.
    fn undo(&mut self, model: &Model<'_>, from: usize, to: usize) -> Option<usize> {
        self.search(model, from, to, Search::Undo)
    }

    /// The cheapest replica that can move without making its topic less even.
    fn find(&mut self, model: &Model<'_>, from: usize, to: usize) -> Option<usize> {
        let searches = [Search::Undo, Search::Planned, Search::Gaining, Search::Neutral];
        searches.into_iter().find_map(|search| self.search(model, from, to, search))
    }

    fn search(&mut self, model: &Model<'_>, from: usize, to: usize, search: Search) -> Option<usize> {
        let Replicas { planned, stored, cursors } = &mut self.0[from];
        let parts = if matches!(search, Search::Undo | Search::Planned) { planned } else { stored };
        let fits = |part: usize| {
            model.topic_gain(part, from, to, REPLICAS) >= i32::from(search == Search::Gaining)
                && (search != Search::Undo || model.parts[part].state.replicas.contains(&model.nodes[to].id))
                && model.can_take(part, from, to)
                && model.parts[part].replicas.contains(&from)
                && model.has_room_for_balance(from, to, model.parts[part].bytes)
        };
        cursors.resize(model.nodes.len(), [0; 4]);
        let cursor = &mut cursors[to][search as usize];
        *cursor += parts[*cursor..].iter().take_while(|part| !fits(**part)).count();
        parts.get(*cursor).copied()
    }
}

/// The kinds of movable replicas, cheapest first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Search {
    Undo,
    Planned,
    Gaining,
    Neutral,
}
