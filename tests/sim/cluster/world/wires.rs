//! Replication connections: frames arrive in order, or the connection breaks and both sides learn that.

use super::{Event, ShardEvent, ShardId, World};

use ringlog_machine::control_plane::control::LinkSample;
use ringlog_machine::data_plane::partition::{Ask, Head, Leader, PurgeOffset, Receipt, SeedResponse, Tell};
use std::collections::BTreeSet;

/// The time between two attempts to connect.
const RECONNECT_US: u64 = 100_000;
/// How long the frames of a closed connection may be in transit: until a link has healed and the kernel retransmits.
const LATE_US: [u64; 4] = [0, 1_000, 200_000, 3_000_000];
/// The time between the last frame and the end of a connection.
const END_US: u64 = 5_000;

/// The shortest retransmission timeout, and how long the kernel retransmits before it ends a connection.
const RETRANSMISSION_US: (u64, u64) = (200_000, 5_000_000);

/// A lasting fault in one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkFault {
    /// Frames with records never arrive.
    DropsLarge,
    /// This percentage of the segments is lost.
    Loses(u64),
}

/// A connection from a follower's shard to a leader's.
pub(super) struct Wire {
    follower: ShardId,
    leader: Leader,
    /// When the last frame arrives: at the leader, and at the follower.
    last_us: [u64; 2],
    /// Set once the follower has closed it: when the frames that it sent earlier arrive.
    closed_us: Option<u64>,
    /// The slots whose records were corrupted in transit.
    corrupted: BTreeSet<u64>,
    /// Since when the leader retransmits a frame in vain.
    stuck_us: Option<u64>,
}

#[derive(Debug)]
pub(super) enum Frame {
    ToLeader(Ask),
    Receipts(Vec<Receipt>),
    ToFollower(Tell),
    PurgeOffset(PurgeOffset),
    Seed(Box<SeedResponse>),
    Records(Head, Vec<u8>),
}

fn shard_of(leader: Leader) -> ShardId {
    ShardId { at: leader.node as usize, shard: leader.shard }
}

pub(super) fn pair(a: usize, b: usize) -> (usize, usize) {
    (a.min(b), a.max(b))
}

fn link_to(links: &mut Vec<LinkSample>, peer: usize) -> &mut LinkSample {
    let at = links.iter().position(|link| link.peer == peer as i32).unwrap_or_else(|| {
        links.push(LinkSample::to(peer as i32));
        links.len() - 1
    });
    &mut links[at]
}

impl World {
    pub(super) fn sample_stuck_wires(&mut self, at: usize) {
        if self.nodes[at].link_faults.is_empty() {
            return;
        }
        let node = &mut self.nodes[at];
        if node.control.node().image().health().loses_packets(at as i32) {
            // The probes of a degraded broker.
            for (peer, _) in node.link_faults.iter().filter(|(_, it)| **it == LinkFault::DropsLarge) {
                link_to(&mut node.control.links, *peer).stuck += 1;
            }
        }
        for wire in self.wires.values().filter(|it| it.leader.node as usize == at && it.closed_us.is_none()) {
            let is_stuck = wire.stuck_us.is_some_and(|us| self.now_us >= us + 3 * RETRANSMISSION_US.0);
            link_to(&mut self.nodes[at].control.links, wire.follower.at).stuck += u64::from(is_stuck);
        }
    }

    pub(super) fn connect(&mut self, id: ShardId, leader: Leader) {
        let (shard, to) = (self.shard(id), shard_of(leader));
        if !shard.manager().replication().wants(leader) || shard.links.contains_key(&leader) {
            return;
        }
        let epoch = shard.manager().view().broker_epoch().expect("shards start after the registration");
        let is_cut = self.cut.contains(&pair(id.at, to.at))
            || [(id.at, to.at), (to.at, id.at)].iter().any(|way| self.cut_one_way.contains(way));
        if is_cut || to.shard >= self.nodes[to.at].shards().len() {
            return self.on_shard(id, RECONNECT_US, ShardEvent::Connect(leader));
        }
        self.counts.add("connections between unequal shards", u64::from(id.shard != to.shard));
        let (number, last_us) = (self.next_id(), [self.now_us; 2]);
        self.wires.insert(
            number,
            Wire {
                follower: id,
                leader,
                last_us,
                closed_us: None,
                corrupted: BTreeSet::new(),
                stuck_us: None,
            },
        );
        self.shard_mut(to).machine.replicas.peers().on_follower_connected(number, id.at as i32, epoch);
        self.shard_mut(id).links.insert(leader, number);
        self.shard_mut(id).machine.replicas.peers().on_leader_connection(leader, true);
        if !self.is_calm && self.rng.percent(10) {
            // The first fetch is in transit then, and may arrive long after it was sent again.
            self.counts.note("connections lost at once");
            let soon = self.rng.below(4_000);
            self.after(soon, Event::Break(number));
        }
    }

    pub(super) fn send(&mut self, number: u64, frame: Frame) {
        let mut delay_us = 50 + self.rng.below(2_000);
        let Some(wire) = self.wires.get_mut(&number).filter(|wire| wire.closed_us.is_none()) else { return };
        let (follower, leader) = (wire.follower.at, wire.leader.node as usize);
        if self.cut.contains(&pair(follower, leader)) {
            return self.break_wire(number);
        }
        delay_us += self.nodes[follower].replication_delay_us + self.nodes[leader].replication_delay_us;
        let direction = usize::from(!matches!(frame, Frame::ToLeader(_) | Frame::Receipts(_)));
        if self.cut_one_way.contains(&[(follower, leader), (leader, follower)][direction]) {
            // The kernel retransmits until one side gives up.
            match self.rng.below(10) {
                0 => return self.break_wire(number),
                tries => delay_us += 200_000 << (tries % 4),
            }
        }
        let (from, to) = [(follower, leader), (leader, follower)][direction];
        // Records stand for larger ones, which take several segments.
        let (sent, mut lost) = (if matches!(frame, Frame::Records(..)) { 8 } else { 1 }, 0);
        match self.nodes[from].link_faults.get(&to) {
            _ if direction == 1 && wire.stuck_us.is_some() => return,
            Some(LinkFault::DropsLarge) if sent > 1 => {
                wire.stuck_us = Some(self.now_us);
                return self.after(RETRANSMISSION_US.1, Event::Break(number));
            }
            Some(LinkFault::Loses(percent)) => {
                lost = (0..sent).filter(|_| self.rng.percent(*percent)).count() as u64;
                delay_us += lost.min(1) * RETRANSMISSION_US.0;
            }
            _ => {}
        }
        let link = link_to(&mut self.nodes[from].control.links, to);
        (link.sent, link.lost) = (link.sent + sent, link.lost + lost);
        let due_us = (self.now_us + delay_us).max(wire.last_us[direction] + 1);
        wire.last_us[direction] = due_us;
        self.after(due_us - self.now_us, Event::Frame(number, frame));
    }

    pub(super) fn send_to_leader(&mut self, id: ShardId, leader: Leader, message: Ask) {
        let Some(number) = self.shard(id).links.get(&leader).copied() else { return };
        if let Ask::Damaged { slot, offset } = &message {
            let is_corrupted = self.wires.get(&number).is_none_or(|wire| wire.corrupted.contains(slot));
            assert!(is_corrupted, "leaders send what followers take: {leader:?} to {id:?} at {offset}");
        }
        self.send(number, Frame::ToLeader(message));
    }

    /// The open connections between two brokers deliver nothing any more, but do not break.
    pub(super) fn silence(&mut self, a: usize, b: usize) {
        for wire in self.wires.values_mut() {
            if pair(wire.follower.at, wire.leader.node as usize) == pair(a, b) {
                wire.last_us = [1 << 50; 2];
            }
        }
    }

    /// Breaks all connections of a broker whose process has ended.
    pub(super) fn break_wires_of(&mut self, at: usize) {
        let is_leader = |wire: &Wire| wire.leader.node as usize == at;
        let broken = self.wires.iter().filter(|(_, wire)| wire.follower.at == at || is_leader(wire));
        broken
            .map(|(number, _)| *number)
            .collect::<Vec<_>>()
            .into_iter()
            .for_each(|number| self.break_wire(number));
        self.wires.retain(|_, wire| !is_leader(wire));
    }

    /// The follower learns at once that a connection is closed, and reconnects. The leader learns it after the last frame.
    pub(super) fn break_wire(&mut self, number: u64) {
        let late_us = self.rng.pick(&LATE_US);
        let Some(wire) = self.wires.get_mut(&number).filter(|wire| wire.closed_us.is_none()) else { return };
        wire.closed_us = Some(self.now_us + late_us);
        let (leader, follower) = (wire.leader, wire.follower);
        self.on_shard(shard_of(leader), late_us + END_US, ShardEvent::Disconnected(number));
        if self.nodes[follower.at].process.is_some() {
            self.shard_mut(follower).links.remove(&leader);
            self.shard_mut(follower).machine.replicas.peers().on_leader_connection(leader, false);
            self.on_shard(follower, RECONNECT_US, ShardEvent::Connect(leader));
        }
    }

    /// A frame waits while its receiver is frozen, or while it is late.
    pub(super) fn frame_blocked_until_us(&self, number: u64, frame: &Frame) -> u64 {
        let Some(wire) = self.wires.get(&number) else { return 0 };
        match frame {
            Frame::ToLeader(_) | Frame::Receipts(_) => {
                self.nodes[wire.leader.node as usize].frozen_until_us.max(wire.closed_us.unwrap_or(0))
            }
            Frame::ToFollower(_) | Frame::PurgeOffset(_) | Frame::Seed(_) | Frame::Records(..) => {
                self.nodes[wire.follower.at].frozen_until_us
            }
        }
    }

    pub(super) fn deliver(&mut self, number: u64, frame: Frame) {
        let Some(&Wire { follower, leader, closed_us, .. }) = self.wires.get(&number) else { return };
        match frame {
            Frame::ToLeader(message) => return self.deliver_to_leader(shard_of(leader), number, message),
            Frame::Receipts(message) => {
                self.log(|| format!("{leader:?} receives from {follower:?}: receipts {message:?}"));
                let result =
                    self.shard_mut(shard_of(leader)).machine.replicas.peers().on_receipts(number, &message);
                assert!(result.is_ok(), "receipts are valid");
                return self.pump(shard_of(leader));
            }
            _ if closed_us.is_some() => return,
            Frame::ToFollower(message) => {
                if !matches!(message, Tell::Marks(_)) {
                    self.log(|| format!("{follower:?} receives from {leader:?}: {message:?}"));
                }
                self.counts.add("logs begun anew", u64::from(matches!(message, Tell::OutOfRange { .. })));
                self.shard_mut(follower).machine.replicas.peers().on_leader_message(leader, &message);
            }
            Frame::PurgeOffset(message) => {
                self.log(|| format!("{follower:?} receives from {leader:?}: {message:?}"));
                self.shard_mut(follower).machine.replicas.peers().on_purge_offset(leader, message);
            }
            Frame::Seed(message) => {
                self.log(|| format!("{follower:?} receives from {leader:?}: {message:?}"));
                self.disturb_seed(follower.at);
                self.shard_mut(follower).machine.replicas.peers().on_seed(leader, *message);
            }
            Frame::Records(head, mut bytes) => {
                if let Some(key) = self.shard(follower).manager().replication().followed(leader, head.slot) {
                    self.check_replicated_start(key, head.mark.log_start);
                    self.originals
                        .borrow_mut()
                        .expand(key, &bytes)
                        .into_iter()
                        .for_each(|batch| self.history.writes(key, batch));
                }
                // A link or the leader's disk may corrupt records. Only the follower notices.
                if self.rng.below(1_000) == 0 && self.may_corrupt() {
                    self.counts.note("records damaged");
                    *bytes.last_mut().expect("a batch has a header") ^= 1;
                    self.wires.get_mut(&number).expect("it was found above").corrupted.insert(head.slot);
                }
                let now = self.time(follower.at);
                self.shard_mut(follower)
                    .machine
                    .replicas
                    .peers()
                    .on_leader_records(now, leader, head, &bytes);
            }
        }
        self.pump(follower);
    }

    fn deliver_to_leader(&mut self, id: ShardId, number: u64, message: Ask) {
        if !matches!(&message, Ask::Ends { .. }) {
            self.log(|| format!("{id:?} receives from {:?}: {message:?}", self.wires[&number].follower));
        }
        let now = self.time(id.at);
        let replicas = &mut self.shard_mut(id).machine.replicas;
        let corrupt = replicas.replication().corrupt_count();
        assert!(
            replicas.peers().on_follower_message(now, number, message).is_ok(),
            "followers send what leaders take"
        );
        // Records in memory are never corrupt here, and a file is checked before it is given up.
        let is_kept = replicas.replication().corrupt_count() == corrupt;
        assert!(is_kept, "broker {} gives up records that only a follower got damaged", id.at);
        self.pump(id);
    }
}
