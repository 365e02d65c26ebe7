//! The goal of even bytes and traffic. An overloaded broker swaps a heavy partition for a light one, so that no count
//! changes and no topic becomes less even. It swaps leaderships if that helps, and otherwise replicas.

use super::lowest;
use crate::cluster::metadata::balancing::Reason;
use crate::control_plane::balance::model::{Freedom, LEADERS, Model, Part, REPLICAS};
use crate::control_plane::balance::plan::Overloaded;
use std::collections::BTreeMap;

/// A broker is overloaded from this multiple of its share on...
const START_RATIO: f64 = 1.2;
/// ...until it is down to this one.
const STOP_RATIO: f64 = 1.1;
/// A swap must remove this part of a broker's excess.
const GAIN_MIN: f64 = 0.02;
/// For stored bytes and for bytes per second: the reason of a step, and an excess that is too small to act on.
const RESOURCES: [(Reason, f64); 2] = [(Reason::Bytes, 1e9), (Reason::Traffic, 1e6)];

/// An amount of each of [`RESOURCES`].
type Load = [f64; 2];

/// What is swapped, cheapest first.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Swap {
    Leadership,
    Follower,
    Leader,
}

impl Swap {
    /// The load that moves with a partition. A leader also sends each byte to its followers and to one consumer.
    fn load(self, part: &Part<'_>) -> Load {
        let (bytes, received) = (part.bytes as f64, part.bytes_per_s as f64);
        let sent = received * part.replicas.len() as f64;
        match self {
            Swap::Leadership => [0.0, sent],
            Swap::Follower => [bytes, received],
            Swap::Leader => [bytes, received + sent],
        }
    }

    /// Whether a partition's topic is no less even once `from` has given it to `to` in this way.
    fn keeps_topic_even(self, model: &Model<'_>, part: usize, from: usize, to: usize) -> bool {
        (self == Swap::Leadership || model.topic_gain(part, from, to, REPLICAS) >= 0)
            && (self == Swap::Follower || model.topic_gain(part, from, to, LEADERS) >= 0)
    }

    /// The partitions that `from` can give to `to` in this way.
    fn candidates<'m>(
        self,
        model: &'m Model<'_>,
        from: usize,
        to: usize,
    ) -> impl Iterator<Item = usize> + 'm {
        model.nodes[from].held.iter().copied().filter(move |&at| {
            let part = &model.parts[at];
            let is_possible = match self {
                Swap::Leadership => part.replicas.contains(&to) && model.may_prefer(at, to),
                _ => model.can_take(at, from, to) && model.has_room_for_balance(from, to, part.bytes),
            };
            is_possible
                && part.freedom == Freedom::Any
                && (part.replicas[0] == from) == (self != Swap::Follower)
        })
    }
}

/// A broker's load, and its share of the total.
#[derive(Clone, Copy, Default)]
struct Balance {
    load: Load,
    share: Load,
}

impl Balance {
    fn excess(&self, resource: usize) -> f64 {
        self.load[resource] - self.share[resource]
    }

    /// Whether its load, with this much more, is notably above a multiple of its share.
    fn exceeds(&self, resource: usize, more: f64, ratio: f64) -> bool {
        self.excess(resource) + more > ((ratio - 1.0) * self.share[resource]).max(RESOURCES[resource].1)
    }
}

/// Plans one swap at most for each broker. The model must have no other changes.
pub(in crate::control_plane::balance) fn even_out(model: &mut Model<'_>, overloaded: &mut Overloaded) {
    assert!(!model.has_steps(), "loads are balanced only while nothing else changes");
    let mut free: Vec<usize> =
        model.targets().into_iter().filter(|node| model.nodes[*node].may_lead).collect();
    let (nodes, balances) = (free.clone(), balances(model, &free));
    for (resource, (reason, _)) in RESOURCES.into_iter().enumerate() {
        if reason == Reason::Traffic && !model.situation.knows_traffic {
            continue;
        }
        free.sort_by(|a, b| balances[*a].excess(resource).total_cmp(&balances[*b].excess(resource)));
        for &from in &nodes {
            let key = (reason, model.nodes[from].id);
            let ratio = if overloaded.remove(&key) { STOP_RATIO } else { START_RATIO };
            if !balances[from].exceeds(resource, 0.0, ratio) {
                continue;
            }
            overloaded.insert(key);
            if !free.contains(&from) {
                continue;
            }
            let targets = || free.iter().copied().filter(|to| balances[*to].excess(resource) < 0.0);
            let mut tries = [Swap::Leadership, Swap::Follower, Swap::Leader]
                .into_iter()
                .flat_map(|swap| targets().map(move |to| (swap, to)));
            let found = tries
                .find_map(|(swap, to)| Some((swap, to, pair(model, &balances, resource, swap, from, to)?)));
            let Some((swap, to, (heavy, light))) = found else { continue };
            let counts = [from, to].map(|node| model.nodes[node].counts);
            for (part, from, to) in [(heavy, from, to), (light, to, from)] {
                match swap {
                    Swap::Leadership => model.prefer(part, to, reason),
                    Swap::Follower | Swap::Leader => model.replace(part, from, to, reason),
                }
            }
            assert_eq!([from, to].map(|node| model.nodes[node].counts), counts, "a swap changes no count");
            free.retain(|node| ![from, to].contains(node));
        }
    }
}

fn balances(model: &Model<'_>, nodes: &[usize]) -> Vec<Balance> {
    let mut balances = vec![Balance::default(); model.nodes.len()];
    for part in &model.parts {
        for (rank, node) in part.replicas.iter().enumerate() {
            let load = if rank == 0 { Swap::Leader } else { Swap::Follower }.load(part);
            balances[*node].load = [0, 1].map(|resource| balances[*node].load[resource] + load[resource]);
        }
    }
    let weight: f64 = nodes.iter().map(|node| model.nodes[*node].weight).sum();
    let total = [0, 1].map(|resource| nodes.iter().map(|node| balances[*node].load[resource]).sum::<f64>());
    for node in nodes {
        balances[*node].share = total.map(|total| total * model.nodes[*node].weight / weight);
    }
    balances
}

/// The heavy partition of `from` and the light one of `to` whose swap moves most without overloading either broker. They are
/// of one topic, or each can move without making its topic less even.
fn pair(
    model: &Model<'_>,
    balances: &[Balance],
    resource: usize,
    swap: Swap,
    from: usize,
    to: usize,
) -> Option<(usize, usize)> {
    let load = |part: usize| swap.load(&model.parts[part]);
    let amount = |part: &usize| load(*part)[resource];
    // The lightest partition of each topic. Either all candidates of a topic keep it even, or none does.
    let mut lightest = BTreeMap::new();
    for part in swap.candidates(model, to, from) {
        let light = lightest.entry(model.parts[part].topic).or_insert(part);
        if amount(&part) < amount(light) {
            *light = part;
        }
    }
    let spare = lowest(
        lightest.values().copied().filter(|part| swap.keeps_topic_even(model, *part, to, from)),
        amount,
    );
    let pairs = swap.candidates(model, from, to).flat_map(|heavy| {
        let spare = spare.filter(|_| swap.keeps_topic_even(model, heavy, from, to));
        lightest
            .get(&model.parts[heavy].topic)
            .copied()
            .into_iter()
            .chain(spare)
            .map(move |light| (heavy, light))
    });
    let helps = |&(heavy, light): &(usize, usize)| {
        let moved = [0, 1].map(|resource| load(heavy)[resource] - load(light)[resource]);
        let overloads = |resource: usize| {
            let receiver = if moved[resource] > 0.0 { to } else { from };
            moved[resource] != 0.0 && balances[receiver].exceeds(resource, moved[resource].abs(), STOP_RATIO)
        };
        moved[resource] >= GAIN_MIN * balances[from].excess(resource) && !overloads(0) && !overloads(1)
    };
    lowest(pairs.filter(helps), |(heavy, light)| amount(light) - amount(heavy))
}
