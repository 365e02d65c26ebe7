//! Connections between brokers: what is said on one arrives in order, or the connection breaks and both sides hear so.

use super::{Promise, What, World};
use crate::replication::history::batches;
use bytes::Bytes;
use ringlog::machine::partition::{Ask, Head, Lane, Leader, Tell};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::{ColdRead, PartitionIx};
use std::collections::BTreeSet;

/// A connection that a follower dialled.
pub struct Wire {
    pub follower: usize,
    pub leader: usize,
    lane: Lane,
    /// When the last word arrives, in both directions.
    last_us: [u64; 2],
    /// The follower has ended it. What it said before is still on its way, and arrives then.
    is_over: Option<u64>,
    /// Slots of which it has changed records.
    damaged: BTreeSet<u64>,
}

impl Wire {
    /// What the follower takes it for.
    fn dialled(&self) -> Leader {
        Leader { node: self.leader as i32, shard: 0, lane: self.lane }
    }
}

/// Between two attempts.
const REDIAL_US: u64 = 100_000;
/// How long the words of a connection that is over may be on their way: until a cut has healed, and the kernel tries again.
const LATE_US: [u64; 4] = [0, 1_000, 200_000, 3_000_000];
/// Between the last word and the end of a connection.
const END_US: u64 = 5_000;

fn pair(a: usize, b: usize) -> (usize, usize) {
    (a.min(b), a.max(b))
}

impl World {
    pub(super) fn dial(&mut self, at: usize, run: u64, leader: Leader) {
        let to = leader.node as usize;
        let is_wanted = self.process(at).replication.wants(leader);
        if !is_wanted || self.process(at).links.contains_key(&leader) {
            return;
        }
        let epoch = self.process(at).epoch;
        let is_cut = self.cut.contains(&pair(at, to))
            || [(at, to), (to, at)].iter().any(|way| self.cut_one_way.contains(way));
        let is_there = self.nodes[to].process.is_some() && !is_cut;
        let Some(epoch) = epoch.filter(|_| is_there) else {
            return self.after(REDIAL_US, What::Dial { at, run, leader });
        };
        let number = self.rng.next();
        let wire = Wire {
            follower: at,
            leader: to,
            lane: leader.lane,
            last_us: [self.now_us; 2],
            is_over: None,
            damaged: BTreeSet::new(),
        };
        self.wires.insert(number, wire);
        self.process(to).replication.accepted(number, at as i32, epoch);
        let process = self.process(at);
        process.links.insert(leader, number);
        process.replication.connected(leader, true, &process.store);
        if !self.is_calm && self.rng.percent(10) {
            // What was asked for first is on its way then, and may arrive long after it was asked for again.
            self.counts.note("connections lost at once");
            let soon = self.rng.below(4_000);
            self.after(soon, What::Lose(number));
        }
    }

    /// Sends in a direction, 0 to the leader and 1 to the follower.
    pub(super) fn send(&mut self, number: u64, direction: usize, what: What) {
        let mut delay = 50 + self.rng.below(2_000);
        let Some(wire) = self.wires.get_mut(&number).filter(|wire| wire.is_over.is_none()) else { return };
        if self.cut.contains(&pair(wire.follower, wire.leader)) {
            return self.break_wire(number);
        }
        let way = [(wire.follower, wire.leader), (wire.leader, wire.follower)][direction];
        if self.cut_one_way.contains(&way) {
            // The kernel sends it again and again; sooner or later one of the two gives up.
            match self.rng.below(10) {
                0 => return self.break_wire(number),
                tries => delay += 200_000 << (tries % 4),
            }
        }
        let at = (self.now_us + delay).max(wire.last_us[direction] + 1);
        wire.last_us[direction] = at;
        self.after(at - self.now_us, what);
    }

    pub(super) fn send_ask(&mut self, at: usize, leader: Leader, ask: Ask) {
        let Some(number) = self.process(at).links.get(&leader).copied() else { return };
        if let Ask::Damaged { slot, offset } = &ask {
            let is_damaged = self.wires.get(&number).is_none_or(|wire| wire.damaged.contains(slot));
            assert!(is_damaged, "leaders send what followers take: {leader:?} to broker {at} at {offset}");
        }
        self.send(number, 0, What::Asked(number, ask));
    }

    pub(super) fn hang_up(&mut self, at: usize, leader: Leader) {
        if let Some(number) = self.process(at).links.get(&leader).copied() {
            self.break_wire(number);
        }
    }

    /// Ends all connections of a broker; only those that it dialled, where it is another registration that follows now.
    pub(super) fn break_all(&mut self, at: usize, only_dialled: bool) {
        let of = |wire: &Wire| wire.follower == at || (wire.leader == at && !only_dialled);
        let broken: Vec<u64> = self.wires.iter().filter(|(_, wire)| of(wire)).map(|(n, _)| *n).collect();
        broken.into_iter().for_each(|number| self.break_wire(number));
        if !only_dialled {
            self.wires.retain(|_, wire| wire.leader != at);
        }
    }

    /// The follower hears that a connection is over, and dials again; the leader hears it behind all that was said.
    pub(super) fn break_wire(&mut self, number: u64) {
        let late = self.rng.pick(&LATE_US);
        let Some(wire) = self.wires.get_mut(&number).filter(|wire| wire.is_over.is_none()) else { return };
        wire.is_over = Some(self.now_us + late);
        let (leader, follower, dialled) = (wire.leader, wire.follower, wire.dialled());
        let leaders_run = self.nodes[leader].run;
        self.after(late + END_US, What::Ended { at: leader, run: leaders_run, number });
        let run = self.nodes[follower].run;
        if let Some(process) = self.nodes[follower].process.as_mut() {
            process.links.remove(&dialled);
            process.replication.connected(dialled, false, &process.store);
            self.after(REDIAL_US, What::Dial { at: follower, run, leader: dialled });
        }
    }

    /// The leader hears that a connection is over.
    pub(super) fn ended(&mut self, at: usize, number: u64) {
        self.wires.remove(&number);
        let now_ms = self.nodes[at].clock_ms(self.now_us);
        self.process(at).replication.ended(now_ms, number);
    }

    /// The side that hears a word, unless it sleeps, or the word is late: then it waits.
    fn hears(&mut self, number: u64, to_leader: bool, what: What) -> Option<(usize, What)> {
        let wire = self.wires.get(&number)?;
        if wire.is_over.is_some() && !to_leader {
            return None;
        }
        let at = if to_leader { wire.leader } else { wire.follower };
        let until = self.nodes[at].frozen_until_us.max(wire.is_over.unwrap_or(0));
        if until > self.now_us {
            self.postpone(until, what);
            return None;
        }
        Some((at, what))
    }

    pub(super) fn asked(&mut self, number: u64, ask: Ask) {
        let Some((at, What::Asked(_, ask))) = self.hears(number, true, What::Asked(number, ask)) else {
            return;
        };
        let now_ms = self.nodes[at].clock_ms(self.now_us);
        if !matches!(&ask, Ask::Ends { .. }) {
            self.say(|| format!("broker {at} is asked: {ask:?}"));
        }
        let process = self.process(at);
        let parts = &process.parts;
        let find = |key: &PartitionKey| parts.get(key).copied();
        let lost = process.replication.lost().count();
        let taken =
            process.replication.take_asked((now_ms, number), ask, find, &process.store, &mut process.out);
        assert!(taken.is_ok(), "followers say what leaders take");
        // What is in memory is never damaged here, and files are looked at first.
        let is_kept = process.replication.lost().count() == lost;
        assert!(is_kept, "broker {at} gives up records that only a follower got damaged");
        self.pump(at);
    }

    pub(super) fn told(&mut self, number: u64, tell: &Tell) {
        let what = What::Told(number, tell.clone());
        let Some((at, _)) = self.hears(number, false, what) else { return };
        let leader = self.wires[&number].dialled();
        let is_out = matches!(tell, Tell::OutOfRange { .. });
        if !matches!(tell, Tell::Marks(_)) {
            self.say(|| format!("broker {at} is told by {leader:?}: {tell:?}"));
        }
        let process = self.process(at);
        process.replication.take_told(leader, tell, &mut process.store, &mut process.out);
        if is_out {
            self.counts.note("logs begun anew");
        }
        self.pump(at);
    }

    pub(super) fn take_records(&mut self, number: u64, head: Head, bytes: Bytes) {
        let what = What::Records(number, head, bytes);
        let Some((at, What::Records(_, head, bytes))) = self.hears(number, false, what) else { return };
        let leader = self.wires[&number].dialled();
        let now_ms = self.nodes[at].clock_ms(self.now_us);
        let process = self.process(at);
        if let Some(key) = process.replication.followed(leader, head.slot) {
            batches(&bytes).into_iter().for_each(|batch| self.history.writes(key, batch));
        }
        let mut bytes = bytes.to_vec();
        // A link may change what it carries, and a leader's disk what it keeps: only who copies it finds that.
        if !self.is_calm
            && self.promise == Promise::Copies
            && self.rng.below(1_000) == 0
            && self.are_disks_known()
        {
            self.counts.note("records damaged");
            *bytes.last_mut().expect("a batch has a head") ^= 1;
            self.wires.get_mut(&number).expect("looked at above").damaged.insert(head.slot);
        }
        let process = self.process(at);
        let store = (&mut process.store, now_ms as i64);
        process.replication.take_records(leader, head, &bytes, store, &mut process.out);
        self.pump(at);
    }

    /// A follower got records damaged that lie in a file: on their way, or because they are so there.
    pub(super) fn check_file(&mut self, at: usize, ix: PartitionIx, read: &ColdRead, offset: i64) {
        if self.meets_damage(at, ix, (read, offset), 2) {
            let process = self.process(at);
            process.replication.note_lost(ix, offset, &mut process.out);
        }
    }

    /// Whether a read of a file meets damage: what others have met, or new one in one of so many.
    fn meets_damage(
        &mut self,
        at: usize,
        ix: PartitionIx,
        (read, offset): (&ColdRead, i64),
        one_of: u64,
    ) -> bool {
        // What is damaged can be read again at last: else nobody would have what only this broker holds.
        let may_fail = !self.is_calm && self.promise == Promise::Copies && self.are_disks_known();
        let is_damaged = may_fail && self.rng.below(one_of) == 0;
        let process = self.process(at);
        if !may_fail || !process.is_current(ix, read, offset) {
            return false;
        }
        let key = process.keys[&ix];
        if is_damaged {
            process.lost.insert(key, read.clone());
        }
        let lost = process.lost.get(&key).filter(|lost| lost.log == read.log);
        let is_met = lost.is_some_and(|lost| process.store.is_current(ix, lost));
        if is_met {
            self.counts.note("reads of files that met damage");
            self.note_gone(at, key, ix);
        }
        is_met
    }

    /// Records for a follower are read from a file and sent.
    pub(super) fn read_file(
        &mut self,
        at: usize,
        to: u64,
        head: Head,
        ix: PartitionIx,
        read: &ColdRead,
        (offset, limit, max_bytes): (i64, i64, usize),
    ) {
        if self.meets_damage(at, ix, (read, offset), 500) {
            let process = self.process(at);
            return process.replication.file_lost(to, head, (ix, offset), &process.store, &mut process.out);
        }
        let process = self.process(at);
        let is_there = process.is_current(ix, read, offset);
        let found = is_there.then(|| process.segments.read(&process.disk, read, offset, limit, max_bytes));
        let found = found.map(|found| found.expect("what was neither cut nor deleted can be read"));
        let found = found.map(|(records, end)| (records.as_bytes().to_vec(), end));
        let sent = found.as_ref().map(|(bytes, end)| (*end, bytes.len() as u64));
        process.replication.file_read(to, head, sent, &process.store);
        if let Some((bytes, _)) = found {
            self.send(to, 1, What::Records(to, head, bytes.into()));
        }
    }
}
