//! Evens out the replicas of each topic. If a move would make the brokers' totals less even, the target gives back a replica
//! of a topic that is no less even for it. So neither the count goal nor a later step has anything to undo.

use super::lowest;
use crate::machine::balance::Reason;
use crate::machine::balance::model::{Freedom, Model, REPLICAS};
use std::cmp::Reverse;
use std::ops::Range;

pub(super) fn even_out(model: &mut Model<'_>, nodes: &[usize]) {
    let mut all = None;
    for topic in 0..model.topics.len() {
        if !model.is_topic_even(topic, nodes, REPLICAS) {
            let all = all.get_or_insert_with(|| Movable::new(model, 0..model.parts.len()));
            even_out_topic(model, topic, nodes, all);
        }
    }
}

fn even_out_topic(model: &mut Model<'_>, topic: usize, nodes: &[usize], all: &mut Movable) {
    let mut own = Movable::new(model, model.topics[topic].parts.clone());
    let surplus = |model: &Model<'_>, node: usize| model.surplus(topic, node, REPLICAS);
    let (mut sources, mut targets) = (nodes.to_vec(), nodes.to_vec());
    while let Some(to) = lowest(targets.iter().copied(), |&node| {
        (surplus(model, node), model.nodes[node].level_above(REPLICAS))
    }) {
        sources.sort_by_key(|node| Reverse((surplus(model, *node), model.nodes[*node].counts[REPLICAS])));
        let gains = |from: &usize| surplus(model, *from) > surplus(model, to) + 1;
        if !gains(&sources[0]) {
            return;
        }
        let found = sources.iter().copied().take_while(gains).find_map(|from| {
            let part = own.find(model, from, to)?;
            let returned = if model.keeps_totals_even(from, to, REPLICAS) {
                None
            } else {
                Some(all.find(model, to, from)?)
            };
            Some((from, part, returned))
        });
        let Some((from, part, returned)) = found else {
            targets.retain(|node| *node != to);
            continue;
        };
        model.replace(part, from, to, Reason::Replicas);
        if let Some(part) = returned {
            model.replace(part, to, from, Reason::Replicas);
        }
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
    cursors: Vec<[usize; 3]>,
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

    /// A replica that can move without making its topic less even. A planned one is best, then one whose topic gains.
    fn find(&mut self, model: &Model<'_>, from: usize, to: usize) -> Option<usize> {
        let Replicas { planned, stored, cursors } = &mut self.0[from];
        cursors.resize(model.nodes.len(), [0; 3]);
        let searches = [(&*planned, 0..=i32::MAX), (&*stored, 1..=i32::MAX), (&*stored, 0..=0)];
        searches.into_iter().zip(&mut cursors[to]).find_map(|((parts, gains), cursor)| {
            let fits = |part: usize| {
                gains.contains(&model.topic_gain(part, from, to, REPLICAS))
                    && model.can_take(part, from, to)
                    && model.parts[part].replicas.contains(&from)
                    && model.has_room_for_balance(from, to, model.parts[part].bytes)
            };
            *cursor += parts[*cursor..].iter().take_while(|part| !fits(**part)).count();
            parts.get(*cursor).copied()
        })
    }
}
