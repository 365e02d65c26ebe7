//! Random faults. A world injects only those that its [`Promise`] covers.

use super::wires::pair;
use super::{Event, Node, Promise, Proposer, World};
use crate::cluster::broker::Replica;
use crate::disk::Survives;
use crate::rng::Rng;
use ringlog_machine::cluster::metadata::Command;
use ringlog_storage::PartitionKey;

/// What may go wrong, and that it is well again.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    PowerLoss,
    Stop,
    Crash,
    PowerLossOfAll,
    CutLink,
    /// A node loses all its control connections.
    CutOff,
    /// The active controller crashes, freezes or is cut off.
    ChangeController,
    Freeze,
    FullDisk,
    SlowDisk,
    ReplaceDisk,
    LoseRecords,
    RestorePreferred,
    Mend,
}

/// How often each happens among a hundred.
const FAULTS: [(Fault, usize); 14] = [
    (Fault::PowerLoss, 22),
    (Fault::Stop, 6),
    (Fault::Crash, 14),
    (Fault::PowerLossOfAll, 7),
    (Fault::CutLink, 12),
    (Fault::CutOff, 5),
    (Fault::ChangeController, 3),
    (Fault::Freeze, 8),
    (Fault::FullDisk, 4),
    (Fault::SlowDisk, 3),
    (Fault::ReplaceDisk, 6),
    (Fault::LoseRecords, 5),
    (Fault::RestorePreferred, 2),
    (Fault::Mend, 3),
];

/// Any fault may follow any other in half of the worlds. In the others it is a few kinds again and again, which meets
/// what only they lead to far more often (Groce et al., Swarm Testing, 2012).
pub(super) fn some(rng: &mut Rng) -> Vec<Fault> {
    let all: Vec<Fault> = FAULTS.iter().flat_map(|(fault, often)| vec![*fault; *often]).collect();
    if rng.percent(50) {
        return all;
    }
    let few = (0..rng.between(1, 4)).map(|_| rng.pick(&FAULTS).0);
    few.chain([Fault::Mend]).collect()
}

impl World {
    pub(super) fn fault(&mut self) {
        if self.is_calm {
            return;
        }
        let pause = self.rng.between(20_000, self.fault_every_us);
        self.after(pause, Event::Fault);
        let (mut at, mut fault) = (self.rng.index(self.nodes.len()), self.rng.pick(&self.faults));
        if fault == Fault::ChangeController {
            at = *self.controllers.values().next_back().expect("the cluster has formed");
            fault = self.rng.pick(&[Fault::PowerLoss, Fault::Crash, Fault::Freeze, Fault::CutOff]);
        }
        let (back, is_voter) = (self.rng.pick(&[10_000, 300_000, 2_000_000]), self.voters.contains(&at));
        if self.promise == Promise::Memory && !self.are_others_well(at) {
            return self.mend();
        }
        match fault {
            Fault::PowerLoss => self.lose_power(at, back),
            Fault::Stop if self.is_registered(at) && self.is_awake(at) => self.shut_down(at, back),
            Fault::Crash | Fault::Stop => {
                self.counts.note("process crashes");
                self.crash(at, Survives::Written);
                self.after(back, Event::Start(at));
                if self.promise != Promise::Memory && self.rng.percent(25) {
                    // The next process sees writes that the killed one has not synced.
                    let uptime_us = self.rng.below(500_000);
                    self.after(back + uptime_us, Event::PowerLoss(at));
                }
            }
            Fault::PowerLossOfAll if self.promise != Promise::Memory => {
                let stays = (self.rng.below(2) == 0).then_some(at);
                self.counts.note(match stays {
                    None => "power losses of all",
                    Some(_) => "power losses of all but one",
                });
                let survives = self.rng.pick(&[0, 10, 50, 100]);
                for at in (0..self.nodes.len()).filter(|at| Some(*at) != stays) {
                    self.crash(at, Survives::Percent(survives));
                    let back = self.rng.below(1_000_000);
                    self.after(back, Event::Start(at));
                }
            }
            Fault::CutLink => self.cut_link(at),
            Fault::CutOff => {
                self.log(|| format!("broker {at} is cut off"));
                self.counts.note(if is_voter { "voters cut off" } else { "learners cut off" });
                self.nodes[at].is_cut_off = true;
            }
            // Not again before it thaws: the events that wait for that would be overtaken.
            Fault::Freeze if self.nodes[at].frozen_until_us <= self.now_us => {
                self.counts.note(if is_voter { "voters frozen" } else { "learners frozen" });
                self.freeze(at, back);
            }
            Fault::FullDisk => {
                self.log(|| format!("the disk of broker {at} is full"));
                self.counts.note("full disks");
                self.nodes[at].drives[0].disk.set_full(true);
            }
            Fault::SlowDisk => {
                self.counts.note("slow disks");
                self.slow_down(at, self.now_us + back);
            }
            Fault::ReplaceDisk if self.promise == Promise::Copies && !self.is_replacing => {
                self.is_replacing = true;
                self.replace_disk(at);
            }
            Fault::LoseRecords if self.promise == Promise::Copies => self.lose_records(at),
            Fault::RestorePreferred if self.commands.is_empty() => {
                self.command(Command::ElectLeaders { unclean: false, partitions: None });
            }
            _ => self.mend(),
        }
    }

    pub(super) fn freeze(&mut self, at: usize, us: u64) {
        self.log(|| format!("broker {at} freezes for {us} us"));
        self.nodes[at].frozen_until_us = self.now_us + us;
        self.nodes[at].control.paused_ms += if self.has_stalls { us / 1_000 } else { 0 };
    }

    pub(super) fn shut_down(&mut self, at: usize, downtime_us: u64) {
        self.log(|| format!("broker {at} shuts down"));
        let now_ms = self.time(at).ms();
        self.process(at).downtime_us = Some(downtime_us);
        self.nodes[at].control.node().begin_shutdown(now_ms);
        self.pump_control(at);
    }

    pub(super) fn lose_power(&mut self, at: usize, back_us: u64) {
        self.counts.note("power losses");
        let survives = self.rng.pick(&[0, 10, 50, 100]);
        self.crash(at, Survives::Percent(survives));
        self.after(back_us, Event::Start(at));
    }

    /// Cuts replication between two brokers, and sometimes their control connection too.
    fn cut_link(&mut self, at: usize) {
        let (other, is_one_way) = (self.rng.index(self.nodes.len()), self.rng.percent(50));
        self.log(|| format!("the link from {at} to {other} is cut; one way: {is_one_way}"));
        self.counts.note("links cut");
        if is_one_way {
            self.counts.note("links cut one way");
            self.cut_one_way.insert((at, other));
        } else {
            self.cut.insert(pair(at, other));
        }
        if self.rng.percent(30) {
            self.cut_control.insert((at, other));
            self.cut_control.extend((!is_one_way).then_some((other, at)));
        }
    }

    /// Slows a disk down. In half of the cases the Raft log stalls with it.
    pub(super) fn slow_down(&mut self, at: usize, until_us: u64) {
        self.log(|| format!("the disk of broker {at} is slow until {until_us}"));
        let node = &mut self.nodes[at];
        node.slow_us = self.now_us..until_us;
        if self.rng.percent(50) {
            node.control.stalled_until_ms = node.time(until_us.min(1 << 40)).ms();
        }
    }

    /// Now and then a follower that is about to join the ISR loses its memory. It is back before the controller decides,
    /// but cannot reach its leader. Returns whether that happens.
    pub(super) fn lose_joining(&mut self, leader: usize, at: usize) -> bool {
        let may = self.promise == Promise::Memory && !self.is_calm && self.rng.percent(30);
        if !may || !self.are_others_well(at) {
            return false;
        }
        self.counts.note("replicas lost on their way into sync");
        self.cut.insert(pair(at, leader));
        self.crash(at, Survives::Percent(0));
        self.after(10_000, Event::Start(at));
        true
    }

    /// Now and then a broker loses what it has in memory while the administrator asks for records on disks: what it held
    /// counted before. Most often it is the leader, which may lead again.
    pub(super) fn lose_unsynced(&mut self, key: &PartitionKey) -> bool {
        let any = self.rng.index(self.nodes.len());
        let leader = self.image.partition(key.topic, key.partition).and_then(|record| record.leader);
        let at = leader.filter(|_| self.rng.percent(70)).map_or(any, |leader| leader as usize);
        if self.is_calm || !self.are_others_well(at) {
            return false;
        }
        self.counts.note("replicas lost while durability changes");
        self.crash(at, Survives::Percent(0));
        let back = self.rng.pick(&[10_000, 300_000, 2_000_000]);
        self.after(back, Event::Start(at));
        true
    }

    /// Another disk takes the place of a broker's, as soon as that loses nothing.
    pub(super) fn replace_disk(&mut self, at: usize) {
        if self.is_calm {
            return;
        }
        if !self.may_lose_disk(at) {
            return self.after(20_000, Event::Replace(at));
        }
        if self.nodes[at].backup.is_some() {
            // A copy is recognised only after a later start.
            self.crash(at, Survives::Written);
            self.after(10_000, Event::Start(at));
            return self.after(500_000, Event::Restore(at));
        }
        let is_amid = !self.is_all_whole();
        self.counts.note("disks replaced");
        self.counts.add("disks replaced while others lacked something", u64::from(is_amid));
        self.put_empty_disk(at);
    }

    /// Restores an older copy of a data directory. It has forgotten what the broker has promised since, so the broker must
    /// exit. The operator then gives it an empty disk.
    pub(super) fn restore_directory(&mut self, at: usize) {
        if self.is_calm || self.nodes[at].backup.is_none() {
            return;
        }
        // The later start must have been registered.
        if !self.may_lose_disk(at) || !self.is_registered(at) {
            return self.after(100_000, Event::Restore(at));
        }
        self.counts.note("directories restored");
        self.crash(at, Survives::Percent(0));
        let node = &mut self.nodes[at];
        (node.drives[0].disk, node.is_restored) =
            (node.backup.as_ref().expect("it was checked above").0.clone(), true);
        node.note_all_gone();
        self.log(|| format!("broker {at} has an older copy of its directory"));
        self.after(10_000, Event::Start(at));
    }

    /// A broker loses its disk, and gets another one.
    pub(super) fn put_empty_disk(&mut self, at: usize) {
        self.crash(at, Survives::Percent(0));
        self.nodes[at].replace_disk(&mut self.rng);
        self.log(|| format!("broker {at} has another disk"));
        self.after(1_500_000, Event::Start(at));
        self.after(1_500_000, Event::Replaced);
    }

    /// The next disk goes once every partition has had all its replicas in sync again: who loses a second one before that loses
    /// records.
    pub(super) fn await_copies(&mut self) {
        self.is_replacing = !self.is_all_whole() || !self.is_quorum_whole();
        if self.is_replacing {
            self.after(20_000, Event::Replaced);
        }
    }

    /// Whether a broker may lose its disk: each of its partitions has another replica that is in sync or eligible and not
    /// corrupt, whether it runs or not. No command that could change that may be in flight.
    fn may_lose_disk(&self, at: usize) -> bool {
        let is_kept = |key: &PartitionKey| {
            let (id, record) = (at as i32, self.record(key));
            let has_all = |other: &i32| {
                *other != id && !self.nodes[*other as usize].replica(key).is_some_and(Replica::is_corrupt)
            };
            !record.replicas.contains(&id)
                || (record.isr.iter().chain(&record.elr).any(has_all) && self.has_witnesses_without(at, key))
        };
        let is_isr_change =
            |proposer: &Proposer| matches!(proposer, Proposer::Shard { expands_isr: Some(_), .. });
        let mut processes = self.nodes.iter().filter_map(|node| node.process.as_ref());
        self.commands.is_empty()
            && processes.all(|process| process.proposals.values().all(is_isr_change))
            && self.keys.iter().all(is_kept)
    }

    /// Whether a broker may lose its memory: the others have all records, and stay.
    pub(super) fn are_others_well(&self, at: usize) -> bool {
        let stays = |node: &Node| !node.is_cut_off && !node.is_stopping();
        let is_well =
            |(other, node)| other == at || (stays(node) && self.is_awake(other) && self.is_whole(other));
        self.nodes.iter().enumerate().all(is_well)
    }

    /// Whether the controller knows of every replaced disk. Until then it counts on records that are gone.
    pub(super) fn are_disks_known(&self) -> bool {
        let is_known = |(id, node): (i32, &Node)| {
            let directory = node.control.config.me.directory;
            !node.is_restored && self.image.broker(id).is_some_and(|broker| broker.directory == directory)
        };
        (0..).zip(&self.nodes).all(is_known)
    }

    /// Whether records may be corrupted now.
    pub(super) fn may_corrupt(&self) -> bool {
        !self.is_calm && self.promise == Promise::Copies && self.are_disks_known()
    }

    /// Whether the running process is the one that the controller knows.
    pub(super) fn is_registered(&self, at: usize) -> bool {
        let known = self.image.broker(at as i32).map(|broker| broker.incarnation);
        self.nodes[at].process.as_ref().is_some_and(|process| Some(process.incarnation) == known)
    }

    /// Whether a broker is registered, is in the ISR of all its partitions, and can read them.
    fn is_whole(&self, at: usize) -> bool {
        let is_in_sync = |key: &PartitionKey| {
            let (id, record) = (at as i32, self.record(key));
            record.isr.contains(&id) || !record.replicas.contains(&id)
        };
        self.is_registered(at)
            && !self.nodes[at].replicas().any(Replica::is_corrupt)
            && self.keys.iter().all(is_in_sync)
    }

    fn is_all_whole(&self) -> bool {
        (0..self.nodes.len()).all(|at| self.is_whole(at))
    }

    /// A broker finds that it cannot read a partition from some offset on.
    fn lose_records(&mut self, at: usize) {
        let replicas: Vec<_> = self.nodes[at].replicas().collect();
        if replicas.is_empty() || !self.may_corrupt() || !self.is_awake(at) {
            return;
        }
        let replica = self.rng.pick(&replicas);
        let offset = replica.start() + self.rng.below((replica.end() - replica.start() + 1) as u64) as i64;
        self.corrupt(at, replica.partition.key, offset);
    }

    pub(super) fn corrupt(&mut self, at: usize, key: PartitionKey, offset: i64) {
        self.log(|| format!("broker {at} has lost {key} from {offset} on"));
        let id = self.shard_with(at, &key).expect("the broker has the partition");
        let Replica { store, ix, .. } = self.shard(id).replica(&key).expect("the broker has the partition");
        let segment = store.plan_reads_since(ix, offset, i64::MIN).into_iter().next();
        self.shard_mut(id).corrupt.extend(segment.map(|segment| (key, segment)));
        self.shard_mut(id).machine.replicas.damage().on_corrupt_records(ix, offset);
        self.note_gone(id, key);
        self.pump(id);
    }

    pub(super) fn mend(&mut self) {
        self.cut.clear();
        self.cut_one_way.clear();
        self.cut_control.clear();
        self.log(|| "mended".to_owned());
        for node in &mut self.nodes {
            (node.is_cut_off, node.slow_us, node.control.stalled_until_ms) = (false, 0..0, 0);
            node.link_faults.clear();
            node.disks().for_each(|disk| disk.set_full(false));
        }
    }

    /// The last things go wrong, and everybody is back. What they leave behind nothing else puts right.
    pub(super) fn calm(&mut self) {
        self.log(|| "calm".to_owned());
        self.is_calm = true;
        self.mend_store();
        self.mend();
        for number in self.wires.keys().copied().collect::<Vec<_>>() {
            if self.rng.percent(30) {
                self.break_wire(number);
            }
        }
        for key in self.keys.clone() {
            let leaders = self.leaders(&key);
            if let [id] = leaders[..]
                && !self.is_internal(&key)
                && !self.is_output(&key)
                && self.rng.percent(20)
            {
                self.delete_records(id, key, i64::MAX);
            }
        }
        for at in 0..self.nodes.len() {
            self.after(0, Event::Start(at));
        }
    }
}
