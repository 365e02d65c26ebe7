//! The assignment that the goals work on: that of the image once its moves are done. Brokers and partitions are named by
//! their indexes here.

use super::moves::Rest;
use super::mutant::{self, Mutant};
use super::plan::{Blocked, Obstacle, Situation, Step};
use super::presence::Presence;
use crate::cluster::metadata::balancing::{BrokerMode, Reason};
use crate::cluster::metadata::{Image, LeaderRacks, Partition, Topic};
use crate::cluster::placement::{self, Candidate};
use ringlog_storage::PartitionKey;
use std::ops::Range;

/// Relief of a disk ends this far below its limit.
pub(super) const DISK_MARGIN: f64 = 0.10;
/// No replica goes to a disk that would then be fuller than this, unless the limit is higher.
pub(super) const DISK_USAGE_MAX: f64 = 0.95;
/// Disks that differ by less are equally full.
const DISK_TOLERANCE: f64 = 0.01;

/// The goals that may change a partition. Each level includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Freedom {
    /// It has no leader, so a dead replica may be the only complete one. Or its repair was cancelled.
    None,
    /// It is moving already.
    Evacuation,
    /// It was assigned by hand, another move of it was cancelled, or a replica is out of sync or in a full directory.
    Disk,
    /// It has been moved recently.
    Counts,
    Any,
}

pub(super) struct Node {
    pub id: i32,
    pub rack: usize,
    /// Whether it has no rack although other brokers do. It may be in any of theirs.
    pub lacks_rack: bool,
    pub weight: f64,
    pub presence: Presence,
    pub mode: BrokerMode,
    /// Whether it may get replicas. Only such brokers take part in goals 4 and 5.
    pub is_target: bool,
    pub may_lead: bool,
    /// Why all its replicas must leave.
    pub evacuation: Option<Reason>,
    /// Whether replicas are leaving because of its disk.
    pub is_being_relieved: bool,
    pub disk_bytes: u64,
    pub disk_used_bytes: u64,
    /// Its replicas, and the partitions of which it is the preferred leader.
    pub counts: [u64; 2],
    /// The partitions that it held at the start. Goals shorten and reorder the list.
    pub held: Vec<usize>,
}

pub(super) const REPLICAS: usize = 0;
pub(super) const LEADERS: usize = 1;

impl Node {
    /// The used share of its disk with `bytes` more.
    pub fn disk_usage(&self, bytes: u64) -> f64 {
        if self.disk_bytes == 0 {
            0.0
        } else {
            (self.disk_used_bytes + bytes) as f64 / self.disk_bytes as f64
        }
    }

    /// How loaded it is at the midpoint between its count and the next higher one (Webster's method, as in placement).
    /// A move pays if the target's level is below the source's [`level_below`](Node::level_below).
    pub fn level_above(&self, kind: usize) -> f64 {
        (self.counts[kind] as f64 + 0.5) / self.weight
    }

    pub fn level_below(&self, kind: usize) -> f64 {
        (self.counts[kind] as f64 - 0.5) / self.weight
    }
}

pub(super) struct Part<'a> {
    /// The index in [`Model::topics`].
    pub topic: usize,
    pub index: i32,
    pub state: &'a Partition,
    pub replicas: Vec<usize>,
    pub bytes: u64,
    pub bytes_per_s: u64,
    pub freedom: Freedom,
    /// The index in [`Model::changes`].
    change: Option<usize>,
}

pub(super) struct TopicParts<'a> {
    pub topic: &'a Topic,
    pub parts: Range<usize>,
    pub leader_racks: LeaderRacks,
    /// See [`Model::surplus`]. Empty for a topic of one partition, which is even wherever it is.
    surpluses: Vec<[i32; 2]>,
}

/// A partition's first change since the last [`Model::take_steps`].
struct Changed {
    part: usize,
    reason: Reason,
    before: Vec<usize>,
    leader: Option<usize>,
}

pub(super) struct Model<'a> {
    pub situation: &'a Situation,
    /// Sorted by id.
    pub nodes: Vec<Node>,
    pub topics: Vec<TopicParts<'a>>,
    pub parts: Vec<Part<'a>>,
    pub blocked: Blocked,
    pub has_own_moves: bool,
    changes: Vec<Changed>,
}

/// Each broker's rack number and weight, in the order of their ids.
pub(super) fn racks_and_weights(image: &Image) -> (Vec<usize>, Vec<u64>) {
    let candidates = image.brokers().map(|broker| Candidate {
        id: broker.id,
        rack: broker.rack.clone(),
        replicas: 0,
        leaders: 0,
        capacity: broker.capacity,
    });
    let candidates: Vec<Candidate> = candidates.collect();
    (placement::rack_numbers(&candidates), placement::weights(&candidates))
}

fn nodes(situation: &Situation) -> Vec<Node> {
    let image = &situation.image;
    let (racks, weights) = racks_and_weights(image);
    let has_racks = image.brokers().any(|broker| broker.rack.is_some());
    let node = |(at, (id, has_rack)): (usize, (i32, bool))| {
        let (view, mode) = (situation.brokers[&id], image.broker_mode(id));
        let is_available = image.is_unfenced(id) && mode != BrokerMode::Maintenance;
        Node {
            id,
            rack: racks[at],
            lacks_rack: has_racks && !has_rack,
            weight: weights[at] as f64,
            presence: view.presence,
            mode,
            is_target: is_available && !image.is_cordoned(id),
            may_lead: is_available && !view.is_behind,
            evacuation: (mode == BrokerMode::Draining).then_some(Reason::Drain),
            is_being_relieved: false,
            disk_bytes: view.disk_bytes,
            disk_used_bytes: view.disk_used_bytes.saturating_sub(view.deleting_bytes),
            counts: [0; 2],
            held: Vec::with_capacity(image.load(id).replicas as usize),
        }
    };
    image.brokers().map(|broker| (broker.id, broker.rack.is_some())).enumerate().map(node).collect()
}

impl<'a> Model<'a> {
    pub fn new(situation: &'a Situation) -> Model<'a> {
        let mut model = Model {
            situation,
            nodes: nodes(situation),
            topics: Vec::with_capacity(situation.image.topic_count()),
            parts: Vec::with_capacity(situation.image.partition_count()),
            blocked: Blocked::default(),
            has_own_moves: false,
            changes: Vec::new(),
        };
        assert!(model.nodes.is_sorted_by(|a, b| a.id < b.id), "brokers are found by binary search");
        situation.image.topics().for_each(|topic| model.add_topic(topic));
        model
    }

    fn add_topic(&mut self, topic: &'a Topic) {
        let Situation { image, loads, rests, include_manual, .. } = self.situation;
        let manual =
            image.manual_partitions(topic.id).filter(|_| !include_manual && !mutant::on(Mutant::MovesManual));
        let (first, loads) = (self.parts.len(), loads.of_topic(topic.id));
        for (index, state) in (0..).zip(&topic.partitions) {
            let rest = rests.get(&(topic.id, index));
            let is_repair_cancelled =
                matches!(rest, Some(Rest::Cancelled(Reason::Dead | Reason::Drain | Reason::Disk)));
            let is_pinned =
                matches!(rest, Some(Rest::Cancelled(_))) || manual.is_some_and(|all| all.contains(&index));
            let key = PartitionKey { topic: topic.id, partition: index };
            let is_full = state.isr.iter().any(|node| image.health().is_last_resort(*node, &key));
            let is_leaderless = state.leader.is_none() && !mutant::on(Mutant::MovesLeaderless);
            let freedom = if is_leaderless || (is_repair_cancelled && !state.is_reassigning()) {
                Freedom::None
            } else if state.is_reassigning() {
                Freedom::Evacuation
            } else if state.isr.len() < state.replicas.len() || is_pinned || is_full {
                Freedom::Disk
            } else if rest.is_some() {
                Freedom::Counts
            } else {
                Freedom::Any
            };
            // The replicas that a reassignment removes come last.
            let targets = state.replicas[..state.replication_factor()].iter();
            let replicas: Vec<usize> = targets.map(|id| self.node_of(*id)).collect();
            for (rank, node) in replicas.iter().enumerate() {
                let node = &mut self.nodes[*node];
                node.counts[REPLICAS] += 1;
                node.counts[LEADERS] += u64::from(rank == 0);
                node.held.push(self.parts.len());
            }
            let load = loads.get(index as usize).copied().unwrap_or_default();
            let (bytes, bytes_per_s) = (load.bytes, load.bytes_per_s);
            if state.is_reassigning() {
                self.add_move(topic, index, state, bytes);
            }
            let topic = self.topics.len();
            self.parts.push(Part {
                topic,
                index,
                state,
                replicas,
                bytes,
                bytes_per_s,
                freedom,
                change: None,
            });
        }
        let leader_racks = LeaderRacks::of(image, &topic.settings);
        let surpluses = self.surpluses(&self.parts[first..], &leader_racks);
        self.topics.push(TopicParts { topic, parts: first..self.parts.len(), leader_racks, surpluses });
    }

    fn surpluses(&self, parts: &[Part<'_>], racks: &LeaderRacks) -> Vec<[i32; 2]> {
        if parts.len() == 1 {
            return Vec::new();
        }
        let has_share =
            |node: &Node, kind: usize| kind == REPLICAS || racks.brokers().is_empty() || racks.has(node.id);
        let weights: [f64; 2] = [REPLICAS, LEADERS].map(|kind| {
            self.nodes
                .iter()
                .filter(|node| node.is_target && has_share(node, kind))
                .map(|node| node.weight)
                .sum()
        });
        let totals = [parts.iter().map(|part| part.replicas.len()).sum(), parts.len()];
        let without_any = |node: &Node| {
            [REPLICAS, LEADERS].map(|kind| {
                let total = if has_share(node, kind) { totals[kind] } else { 0 };
                -((total as f64 * node.weight / weights[kind].max(node.weight)) as i32)
            })
        };
        let mut surpluses: Vec<[i32; 2]> = self.nodes.iter().map(without_any).collect();
        for part in parts {
            surpluses[part.replicas[0]][LEADERS] += 1;
            part.replicas.iter().for_each(|node| surpluses[*node][REPLICAS] += 1);
        }
        surpluses
    }

    /// Accounts for the disk space that a move in progress will take and free.
    fn add_move(&mut self, topic: &Topic, index: i32, state: &Partition, bytes: u64) {
        let Situation { image, loads, .. } = self.situation;
        let is_own = image.move_of(topic.id, index).is_some_and(|it| it.reason != Reason::Manual);
        self.has_own_moves |= is_own && state.leader.is_some();
        for id in &state.adding {
            let node = self.node_of(*id);
            self.nodes[node].disk_used_bytes +=
                bytes.saturating_sub(loads.copy((topic.id, index), *id).bytes);
        }
        for id in &state.removing {
            let node = self.node_of(*id);
            self.nodes[node].disk_used_bytes = self.nodes[node].disk_used_bytes.saturating_sub(bytes);
        }
    }

    pub fn node_of(&self, id: i32) -> usize {
        self.nodes.binary_search_by_key(&id, |node| node.id).expect("replicas are registered brokers")
    }

    pub fn targets(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].is_target).collect()
    }

    /// Whether no broker has just started or is expected back. Balancing during a rolling restart would have to be undone.
    pub fn is_steady(&self) -> bool {
        self.nodes.iter().filter(|node| node.evacuation.is_none()).all(|node| match node.presence {
            Presence::New => false,
            Presence::Serving if node.mode == BrokerMode::Active => true,
            _ => node.counts[REPLICAS] == 0,
        })
    }

    /// Why a broker that stays takes no replica of this size.
    pub fn obstacle(&self, at: usize, bytes: u64) -> Option<(i32, Obstacle)> {
        let node = &self.nodes[at];
        let obstacle = match node.mode {
            BrokerMode::Draining => return None,
            BrokerMode::Maintenance => Obstacle::Maintenance,
            _ if !self.situation.image.is_unfenced(node.id) => Obstacle::OutOfService,
            _ if !node.is_target => Obstacle::Cordoned,
            _ if !self.has_room_for_repair(at, bytes) => Obstacle::FullDisk,
            _ => return None,
        };
        Some((node.id, obstacle))
    }

    /// The largest distance of a broker from its share, for both counts.
    pub fn imbalance(&self) -> [u64; 2] {
        let nodes = || self.nodes.iter().filter(|node| node.is_target);
        let weight: f64 = nodes().map(|node| node.weight).sum();
        [REPLICAS, LEADERS].map(|kind| {
            let total = nodes().map(|node| node.counts[kind]).sum::<u64>() as f64;
            let distance =
                |node: &Node| (node.counts[kind] as f64 - total * node.weight / weight).abs() as u64;
            nodes().map(distance).max().unwrap_or(0)
        })
    }

    /// Whether the brokers' totals are no less even once a replica or leadership has moved.
    pub fn keeps_totals_even(&self, from: usize, to: usize, kind: usize) -> bool {
        self.nodes[from].level_below(kind) >= self.nodes[to].level_above(kind)
    }

    /// A broker's replicas or leaders of a topic, less its share rounded down. Any broker may hold the remainder: by
    /// Webster's method, every small topic would belong on the largest brokers.
    pub fn surplus(&self, topic: usize, node: usize, kind: usize) -> i32 {
        self.topics[topic].surpluses.get(node).map_or(0, |surplus| surplus[kind])
    }

    /// Whether the surpluses of these brokers differ by one at most.
    pub fn is_topic_even(&self, topic: usize, nodes: &[usize], kind: usize) -> bool {
        let surpluses = || nodes.iter().map(|node| self.surplus(topic, *node, kind));
        self.topics[topic].surpluses.is_empty()
            || surpluses().max() <= surpluses().min().map(|least| least + 1)
    }

    /// Positive if moving a replica or leadership makes the partition's topic more even, and negative if less.
    pub fn topic_gain(&self, part: usize, from: usize, to: usize, kind: usize) -> i32 {
        let surpluses = &self.topics[self.parts[part].topic].surpluses;
        if surpluses.is_empty() { 0 } else { surpluses[from][kind] - surpluses[to][kind] - 1 }
    }

    /// The partition's replicas in the rack of `node`, other than the one on `except`.
    pub fn rack_mates(&self, part: usize, node: usize, except: Option<usize>) -> usize {
        let is_mate =
            |other: &&usize| Some(**other) != except && self.nodes[**other].rack == self.nodes[node].rack;
        self.parts[part].replicas.iter().filter(is_mate).count()
    }

    /// Whether `to` can take the replica on `from` without reducing the partition's rack spread, or taking its
    /// preferred leader out of the leader racks.
    pub fn can_take(&self, part: usize, from: usize, to: usize) -> bool {
        !self.parts[part].replicas.contains(&to) && self.keeps_racks(part, from, to)
    }

    /// The same for any broker in the rack of `to` that has no replica of the partition.
    pub fn keeps_racks(&self, part: usize, from: usize, to: usize) -> bool {
        self.keeps_spread(part, from, to) && self.keeps_leader_rack(part, from, to)
    }

    pub fn is_in_leader_rack(&self, part: usize, node: usize) -> bool {
        self.topics[self.parts[part].topic].leader_racks.has(self.nodes[node].id)
    }

    /// The partition's first replica in a leader rack.
    pub fn rack_leader(&self, part: usize) -> Option<usize> {
        self.parts[part].replicas.iter().copied().find(|node| self.is_in_leader_rack(part, *node))
    }

    pub fn keeps_leader_rack(&self, part: usize, from: usize, to: usize) -> bool {
        !self.is_in_leader_rack(part, from)
            || self.is_in_leader_rack(part, to)
            || self.rack_leader(part) != Some(from)
    }

    /// Whether the leader racks allow a replica to become the preferred leader.
    pub fn may_prefer(&self, part: usize, node: usize) -> bool {
        self.is_in_leader_rack(part, node) || self.rack_leader(part).is_none()
    }

    pub fn keeps_spread(&self, part: usize, from: usize, to: usize) -> bool {
        self.rack_mates(part, to, Some(from)) <= self.rack_mates(part, from, Some(from))
            || mutant::on(Mutant::IgnoresRacks)
    }

    /// The used share of a disk above which it is relieved.
    pub fn disk_limit(&self) -> f64 {
        self.situation.config.disk_percent_max as f64 / 100.0
    }

    /// Whether a broker has room for a replica that redundancy needs.
    pub fn has_room_for_repair(&self, node: usize, bytes: u64) -> bool {
        self.nodes[node].disk_usage(bytes) <= self.disk_limit().max(DISK_USAGE_MAX)
    }

    /// Whether `to` has room for bytes that only even out the load: it stays well below the limit, or no fuller than `from` is.
    pub fn has_room_for_balance(&self, from: usize, to: usize, bytes: u64) -> bool {
        let ceiling = (self.disk_limit() - DISK_MARGIN).max(self.nodes[from].disk_usage(0) + DISK_TOLERANCE);
        let target = &self.nodes[to];
        let crosses_limit =
            target.disk_usage(0) <= self.disk_limit() && target.disk_usage(bytes) > self.disk_limit();
        let is_refused = target.is_being_relieved || crosses_limit;
        !is_refused && target.disk_usage(bytes) <= ceiling && self.has_room_for_repair(to, bytes)
    }

    /// Whether a move in progress keeps a replica on this broker, which is out of service. The move may need it in the ISR
    /// to complete.
    pub fn waits_for(&self, part: usize, node: usize) -> bool {
        let (Part { state, freedom, change, .. }, id) = (&self.parts[part], self.nodes[node].id);
        let is_moving = *freedom == Freedom::Evacuation && change.is_none();
        is_moving && !state.isr.contains(&id) && !self.situation.image.is_unfenced(id)
    }

    /// Moves a replica. The new one takes the old one's place in the order, or its own if this plan had removed it.
    pub fn replace(&mut self, part: usize, from: usize, to: usize, reason: Reason) {
        assert!(self.nodes[to].is_target, "a replica moves only to a broker that may get replicas");
        assert!(!self.parts[part].replicas.contains(&to), "a broker holds one replica of a partition");
        let before = self.parts[part].change.map(|change| &self.changes[change].before);
        let own_rank = before.and_then(|before| before.iter().position(|node| *node == to));
        self.change(part, reason, |replicas| {
            let rank = replicas.iter().position(|node| *node == from).expect("it holds a replica");
            replicas[rank] = to;
            if let Some(own_rank) = own_rank.filter(|_| reason == Reason::Replicas) {
                replicas.swap(rank, own_rank);
            }
        });
    }

    /// Makes a replica the preferred leader, and elects it.
    pub fn prefer(&mut self, part: usize, node: usize, reason: Reason) {
        self.change(part, reason, |replicas| {
            let rank = replicas.iter().position(|other| *other == node).expect("it holds a replica");
            replicas.swap(0, rank);
        });
        self.elect(part, node, reason);
    }

    /// Moves the leadership, and leaves the order.
    pub fn elect(&mut self, part: usize, node: usize, reason: Reason) {
        assert!(self.nodes[node].may_lead, "a leadership moves only to a broker that may lead");
        self.change(part, reason, |_| {});
        self.changes[self.parts[part].change.expect("it was just changed")].leader = Some(node);
        self.parts[part].freedom = Freedom::Evacuation;
    }

    /// Changes a partition's replicas. Only the goals for replica counts change one again in the same plan.
    pub fn change(&mut self, part: usize, reason: Reason, edit: impl FnOnce(&mut Vec<usize>)) {
        assert!(self.parts[part].freedom > Freedom::None, "a partition without a leader is never moved");
        self.account(part, false);
        let state = &mut self.parts[part];
        state.change.get_or_insert_with(|| {
            self.changes.push(Changed { part, reason, before: state.replicas.clone(), leader: None });
            self.changes.len() - 1
        });
        if reason != Reason::Replicas {
            state.freedom = Freedom::Evacuation;
        }
        edit(&mut state.replicas);
        self.account(part, true);
    }

    /// Adds a partition to the totals of its brokers, or subtracts it.
    fn account(&mut self, part: usize, is_added: bool) {
        let Part { topic, ref replicas, bytes, .. } = self.parts[part];
        let sign = if is_added { 1 } else { -1 };
        for (rank, at) in replicas.iter().enumerate() {
            let node = &mut self.nodes[*at];
            node.disk_used_bytes = node.disk_used_bytes.saturating_add_signed(sign * bytes as i64);
            for kind in if rank == 0 { &[REPLICAS, LEADERS][..] } else { &[REPLICAS] } {
                assert!(is_added || node.counts[*kind] > 0, "only a counted replica is subtracted");
                node.counts[*kind] = node.counts[*kind].wrapping_add_signed(sign);
                if let Some(surplus) = self.topics[topic].surpluses.get_mut(*at) {
                    surplus[*kind] += sign as i32;
                }
            }
        }
    }

    /// Asserts that the brokers' counts match the assignment. It visits every partition.
    pub fn check(&self) {
        let mut counts = vec![[0; 2]; self.nodes.len()];
        for (rank, node) in self.parts.iter().flat_map(|part| part.replicas.iter().enumerate()) {
            counts[*node][REPLICAS] += 1;
            counts[*node][LEADERS] += u64::from(rank == 0);
        }
        assert!(self.nodes.iter().map(|node| node.counts).eq(counts), "every change is counted");
    }

    /// The number of replicas on each broker.
    pub fn replica_counts(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.counts[REPLICAS]).collect()
    }

    pub fn has_changed(&self, part: usize) -> bool {
        self.parts[part].change.is_some()
    }

    pub fn key(&self, part: usize) -> PartitionKey {
        PartitionKey {
            topic: self.topics[self.parts[part].topic].topic.id,
            partition: self.parts[part].index,
        }
    }

    /// Whether the replica on this broker is in an offline directory.
    pub fn is_offline(&self, part: usize, node: usize) -> bool {
        self.situation.image.is_replica_offline(self.nodes[node].id, &self.key(part))
    }

    pub fn has_steps(&self) -> bool {
        !self.changes.is_empty()
    }

    /// The steps for the changes since the last call, in the order in which they were made.
    pub fn take_steps(&mut self) -> Vec<Step> {
        let ids = |nodes: &[usize]| nodes.iter().map(|node| self.nodes[*node].id).collect();
        let steps = self.changes.drain(..).map(|Changed { part, reason, before, leader }| {
            let part = &mut self.parts[part];
            assert!(part.change.take().is_some(), "a partition's changes make one step");
            let topic = self.topics[part.topic].topic;
            Step {
                topic: topic.name.to_string(),
                partition: part.index,
                reason,
                from: ids(&before),
                to: ids(&part.replicas),
                leader: leader.map(|node| self.nodes[node].id),
                bytes: part.bytes * part.replicas.iter().filter(|node| !before.contains(node)).count() as u64,
                topic_id: topic.id,
                partition_epoch: part.state.partition_epoch,
            }
        });
        steps.filter(|step| step.from != step.to || step.leader.is_some()).collect()
    }
}
