//! Evens out the preferred leaders of each topic. A leadership passes along a path of the topic's partitions. If that would
//! make the brokers' totals less even, one returns along partitions of other topics, none of which is less even for it. So
//! neither the leader goal nor a later step has anything to undo.

use super::leaders::SAMPLE;
use super::lowest;
use crate::cluster::metadata::balancing::Reason;
use crate::control_plane::balance::model::{Freedom, LEADERS, Model};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// Partitions with their new leaders, from the last broker of a path to the first.
type Path = Vec<(usize, usize)>;

/// `nodes` are the brokers that may lead, sorted.
pub(super) fn even_out(model: &mut Model<'_>, nodes: &[usize]) {
    assert!(nodes.is_sorted(), "brokers are found by binary search");
    let mut all = None;
    // The pairs of brokers without a return path. Searching again for every topic would take too long.
    let mut one_way = BTreeSet::new();
    for topic in 0..model.topics.len() {
        if model.is_topic_even(topic, nodes, LEADERS) {
            continue;
        }
        let mut own = Handovers::new(model, nodes, model.topics[topic].parts.clone());
        let mut sources = nodes.to_vec();
        while let Some(from) = lowest(sources.iter().copied(), |&node| -model.surplus(topic, node, LEADERS)) {
            let gain =
                |to: usize| model.surplus(topic, from, LEADERS) - model.surplus(topic, to, LEADERS) - 1;
            let Some(most) = nodes.iter().map(|to| gain(*to)).max().filter(|most| *most > 0) else { break };
            let score = |to: usize| if gain(to) > 0 && !one_way.contains(&(from, to)) { gain(to) } else { 0 };
            let pick = |parts: &mut Vec<usize>, _, _| last_usable(model, parts, usize::MAX, |_| true);
            let Some(path) = own.path(from, pick, score, most) else {
                sources.retain(|node| *node != from);
                continue;
            };
            let to = path[0].1;
            let all = all.get_or_insert_with(|| Handovers::new(model, nodes, 0..model.parts.len()));
            let Some(back) = all.return_path(model, topic, from, to) else {
                one_way.insert((from, to));
                continue;
            };
            path.into_iter().chain(back).for_each(|(part, node)| model.prefer(part, node, Reason::Leaders));
        }
    }
}

/// For each preferred leader and each of its followers, the sorted partitions that they share.
struct Handovers(Vec<BTreeMap<usize, Vec<usize>>>);

impl Handovers {
    fn new(model: &Model<'_>, nodes: &[usize], parts: Range<usize>) -> Handovers {
        let mut edges = vec![BTreeMap::<usize, Vec<usize>>::new(); model.nodes.len()];
        for part in parts {
            let replicas = &model.parts[part].replicas;
            let may_lead =
                |node: &&usize| nodes.binary_search(node).is_ok() && model.may_prefer(part, **node);
            for follower in replicas[1..].iter().filter(may_lead) {
                edges[replicas[0]].entry(*follower).or_default().push(part);
            }
        }
        Handovers(edges)
    }

    /// The path that keeps the totals even when `to` gets a leadership of `topic` from `from`. It may be empty.
    fn return_path(&mut self, model: &Model<'_>, topic: usize, from: usize, to: usize) -> Option<Path> {
        let own = &model.topics[topic].parts;
        let pick = |parts: &mut Vec<usize>, leader: usize, follower: usize| {
            let is_harmless = |part: usize| model.topic_gain(part, leader, follower, LEADERS) >= 0;
            let last = last_usable(model, parts, usize::MAX, is_harmless)?;
            let last =
                if own.contains(&last) { last_usable(model, parts, own.start, is_harmless)? } else { last };
            // An election interrupts the clients, so a quieter partition is better.
            let traffic = |part: &usize| model.parts[*part].bytes_per_s;
            let others = parts.iter().rev().take(if traffic(&last) > 0 { SAMPLE } else { 0 }).copied();
            let usable = others.filter(|part| {
                !own.contains(part) && model.parts[*part].freedom >= Freedom::Counts && is_harmless(*part)
            });
            lowest([last].into_iter().chain(usable), traffic)
        };
        self.path(to, pick, |end| i32::from(end == from || model.keeps_totals_even(from, end, LEADERS)), 1)
    }

    /// The shortest path to the broker in reach with the highest score, if that is positive. No score exceeds `most`. `pick`
    /// chooses among the partitions of a leader and a follower.
    fn path(
        &mut self,
        start: usize,
        pick: impl Fn(&mut Vec<usize>, usize, usize) -> Option<usize>,
        score: impl Fn(usize) -> i32,
        most: i32,
    ) -> Option<Path> {
        let mut previous: Vec<Option<(usize, usize)>> = vec![None; self.0.len()];
        let (mut end, mut best) = (start, score(start));
        let mut queue = VecDeque::from([start]);
        while let Some(node) = queue.pop_front().filter(|_| best < most) {
            for (&next, parts) in &mut self.0[node] {
                if best == most || next == start || previous[next].is_some() {
                    continue;
                }
                let Some(part) = pick(parts, node, next) else { continue };
                previous[next] = Some((node, part));
                queue.push_back(next);
                if score(next) > best {
                    (end, best) = (next, score(next));
                }
            }
        }
        let mut path = Vec::new();
        while let Some((node, part)) = previous[end] {
            path.push((part, end));
            end = node;
        }
        (best > 0).then_some(path)
    }
}

/// The last partition below `limit` that may change and `fits`. Removes those that it rejects, which bounds a plan's time.
fn last_usable(
    model: &Model<'_>,
    parts: &mut Vec<usize>,
    limit: usize,
    fits: impl Fn(usize) -> bool,
) -> Option<usize> {
    let end = parts.partition_point(|part| *part < limit);
    let found =
        parts[..end].iter().rposition(|part| model.parts[*part].freedom >= Freedom::Counts && fits(*part));
    parts.drain(found.map_or(0, |at| at + 1)..end);
    found.map(|at| parts[at])
}
