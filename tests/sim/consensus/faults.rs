//! Faults. Never more than the group is made for where that would be the end of it: one disk is lost at a time, and
//! the next only when its node is a member again.

use super::world::{World, running};
use crate::disk::{SimDisk, Survives};
use ringlog_machine::control_plane::consensus::Members;
use ringlog_machine::control_plane::consensus::membership::Change;
use ringlog_machine::control_plane::files::raft_log;

impl World {
    pub fn fault(&mut self) {
        // Half of all trouble is the leader's.
        let any = self.rng.index(self.nodes.len());
        let at = if self.rng.percent(50) { any } else { self.leader().unwrap_or(any) };
        if self.style.loses_disks && self.rng.percent(70) {
            return self.disk_fault(any);
        }
        match self.rng.below(100) {
            0..14 => self.crash_now(at),
            14..20 => self.partition(),
            20..26 => self.one_way(at),
            26..30 => self.stop_process(at),
            30..32 => {
                let to = self.rng.index(self.nodes.len());
                self.net.cut_link(at as i32, to as i32);
                self.counts.note("links cut");
            }
            32..46 => self.net.mend(),
            46..52 => {
                self.nodes[at].write_us = self.rng.pick(&[2_000, 20_000, 80_000]);
                self.counts.note("slow disks");
            }
            52..58 => {
                self.nodes[at].stalled_until_us = self.now_us + self.rng.pick(&[500_000, 1_200_000]);
                self.counts.note("stalled disks");
            }
            58..62 => {
                self.nodes[at].disk.set_full(true);
                self.counts.note("full disks");
            }
            62..70 => self.nodes.iter().for_each(|node| node.disk.set_full(false)),
            70..74 => self.jump_clock(at),
            74..79 => self.copy_disks(),
            79..86 => self.restore_disk(at),
            86..90 => self.replace_disk(at),
            90..93 => self.hand_over(),
            93..95 => self.prove_gone(),
            95..98 => self.stop_in_order(at),
            _ => self.remove_and_add(at),
        }
    }

    /// The broker of a node is to stop, as it should.
    fn stop_in_order(&mut self, at: usize) {
        let Some(process) = &mut self.nodes[at].process else { return };
        let (node, now_ms) = process.input(self.now_us);
        node.begin_shutdown(now_ms);
        self.act(at);
    }

    /// What happens where little else does than that disks are lost.
    fn disk_fault(&mut self, at: usize) {
        match self.rng.below(100) {
            0..20 => self.copy_disks(),
            20..55 => self.restore_disk(at),
            55..90 => self.replace_disk(at),
            _ => self.remove_and_add(at),
        }
    }

    fn crash_now(&mut self, at: usize) {
        if self.nodes[at].process.is_none() {
            return;
        }
        if self.rng.percent(40) {
            // Within one of the next writes.
            let operations = self.rng.below(8);
            return self.nodes[at].disk.crash_in(Some(operations));
        }
        let survives = if self.rng.percent(30) {
            self.counts.note("process crashes");
            Survives::Written
        } else {
            self.counts.note("power losses");
            Survives::Percent(self.rng.pick(&[0, 50, 100]))
        };
        self.crash(at, survives);
    }

    fn partition(&mut self) {
        let side: Vec<bool> = self.nodes.iter().map(|_| self.rng.percent(50)).collect();
        for from in 0..side.len() {
            for to in 0..side.len() {
                if side[from] != side[to] {
                    self.net.cut_link(from as i32, to as i32);
                }
            }
        }
        self.counts.note("partitions");
    }

    fn one_way(&mut self, at: usize) {
        let hears = self.rng.percent(50);
        for other in 0..self.nodes.len() {
            let (me, them) = (at as i32, other as i32);
            if hears { self.net.cut_link(me, them) } else { self.net.cut_link(them, me) }
        }
        self.counts.note("one-way partitions");
    }

    /// A process is stopped and goes on as if nothing had happened.
    fn stop_process(&mut self, at: usize) {
        let until = self.now_us + self.rng.between(100, 1_500) * 1_000;
        let Some(process) = &mut self.nodes[at].process else { return };
        process.stopped_until_us = until;
        self.counts.note("processes stopped");
    }

    fn jump_clock(&mut self, at: usize) {
        let jump_ms = self.rng.between(1, 5_000);
        let is_back = self.rng.percent(50);
        let Some(process) = &mut self.nodes[at].process else { return };
        let offset = process.offset_ms;
        process.offset_ms = if is_back { offset.saturating_sub(jump_ms) } else { offset + jump_ms };
        self.counts.note("clock jumps");
    }

    fn copy_disks(&mut self) {
        for at in 0..self.nodes.len() {
            let is_kept = if self.style.loses_disks { 80 } else { 50 };
            if self.nodes[at].copy.is_none() || !self.rng.percent(is_kept) {
                self.copy_disk(at);
            }
        }
    }

    /// A copy of a node's disk is kept, in place of an older one.
    pub fn copy_disk(&mut self, at: usize) {
        let rng = self.rng.fork();
        let node = &mut self.nodes[at];
        let Some(process) = &node.process else { return };
        // One of when the node was the only voter would have nobody to ask, and go on by itself.
        let is_alone = |members: &Members| members.voting().eq([process.me]);
        if node.disk.has_crashed() || process.refused || !process.consensus().takes_part() {
            return;
        }
        let copy = node.disk.copy(rng);
        // The disk may not know yet of whom the node knows.
        let kept = raft_log::read(&copy).ok().and_then(|read| read.stored.snapshot().cloned());
        if !is_alone(process.consensus().members()) && !kept.is_some_and(|kept| is_alone(&kept.members)) {
            node.copy = Some((copy, process.consensus().count()));
        }
    }

    /// Whether this node's disk may be lost now.
    fn may_lose_a_disk(&self, at: usize) -> bool {
        // One that was told that it is the only voter would found a cluster of its own.
        let is_alone = self.style.voters == 1 || self.listed.len() == 1 && at == 0;
        let leader = self.leader().and_then(|leader| self.nodes[leader].process.as_ref());
        let has_grown = leader.is_some_and(|leader| leader.consensus().members().voters.len() >= 3);
        let all_up =
            self.nodes.iter().all(|node| node.process.as_ref().is_some_and(|p| p.consensus().takes_part()));
        let is_due = self.replaced.is_none() && self.wishes.is_empty() && all_up;
        is_due && !is_alone && (self.listed.len() > 1 || has_grown)
    }

    /// A node comes back on an older copy of its folder. Its peers have heard a higher count.
    pub fn restore_disk(&mut self, at: usize) {
        let with_copy: Vec<usize> = (0..self.nodes.len())
            .filter(|at| self.nodes[*at].copy.is_some() && self.may_lose_a_disk(*at))
            .collect();
        if with_copy.is_empty() {
            return;
        }
        let at = if with_copy.contains(&at) { at } else { self.rng.pick(&with_copy) };
        let me = running(&mut self.nodes[at]).me;
        let count = self.nodes[at].copy.as_ref().map_or(0, |(_, count)| *count);
        // The copy's last word must be one that every voter has heard passed.
        let known = |other: &super::node::Process| other.consensus().remembers(me);
        let mut others = self.nodes.iter().filter(|node| node.id != me.node && node.id < self.style.voters);
        let is_known = others.all(|node| node.process.as_ref().is_some_and(|process| known(process) > count));
        if !is_known {
            return;
        }
        self.kill(at, Survives::Written);
        self.promises.restored(me);
        let (copy, _) = self.nodes[at].copy.take().expect("it was just looked at");
        self.nodes[at].disk = copy;
        self.nodes[at].start_at_us = Some(self.now_us + 20_000);
        self.replaced = Some(at as i32);
        self.counts.note("folders restored");
        let is_outside = raft_log::read(&self.nodes[at].disk).is_ok_and(|read| read.stored.is_fresh());
        self.counts.add("folders restored from before they joined", u64::from(is_outside));
        if !self.is_calm && self.rng.percent(50) {
            // The moment for a word that counts: until others' disks let them answer, nobody objects.
            self.nodes.iter_mut().filter(|node| node.id != me.node).for_each(|node| node.write_us = 80_000);
        }
        self.say(|| format!("node {at} comes back on an older copy, of count {count}"));
    }

    /// Whether all but a newcomer take part, and nobody else is to change.
    fn may_lose_a_newcomer(&self, node: i32) -> bool {
        let takes_part = |process: &super::node::Process| process.consensus().takes_part();
        let mut others = self.nodes.iter().filter(|other| other.id != node);
        let is_its = |wish: &Change| !matches!(wish, Change::Remove(_)) && wish.node() == node;
        self.nodes[node as usize].process.is_some()
            && others.all(|other| other.process.as_ref().is_some_and(takes_part))
            && !self.wishes.is_empty()
            && self.wishes.iter().all(is_its)
    }

    fn replace_disk(&mut self, at: usize) {
        if let Some(node) = self.newcomer
            && self.may_lose_a_newcomer(node)
        {
            self.wipe(node as usize);
            self.counts.note("disks replaced again while their node joined");
        } else if self.may_lose_a_disk(at) {
            self.wipe(at);
            if self.rng.percent(40) {
                // The moment for an operator who does not know of it to want another voter gone.
                let after = 1 + self.rng.index(self.nodes.len() - 1);
                self.remove_and_add((at + after) % self.nodes.len());
            }
        }
    }

    /// A node gets an empty disk.
    pub fn wipe(&mut self, at: usize) {
        self.say(|| format!("node {at} gets an empty disk"));
        self.kill(at, Survives::Written);
        let rng = self.rng.fork();
        let node = &mut self.nodes[at];
        (node.disk, node.copy) = (SimDisk::new(rng), None);
        node.start_at_us = Some(self.now_us + self.rng.pick(&[20_000, 200_000]));
        self.replaced = Some(at as i32);
        self.newcomer = self.replaced.filter(|node| !self.wishes.contains(&Change::Remove(*node)));
        self.counts.note("disks replaced");
        // The moment at which a vote that was forgotten would show.
        if !self.is_calm
            && self.rng.percent(50)
            && let Some(leader) = self.leader()
        {
            self.crash(leader, Survives::Written);
        }
    }

    fn hand_over(&mut self) {
        let Some(at) = self.leader() else { return };
        let (consensus, out) = running(&mut self.nodes[at]).endpoint.node.consensus_mut();
        if consensus.transfer_leader(None, out).is_ok() {
            self.counts.note("leadership handed over");
        }
        self.act(at);
    }

    /// The leader's process ends, and all the others see its port refuse.
    pub fn prove_gone(&mut self) {
        let Some(leader) = self.leader() else { return };
        self.crash(leader, Survives::Written);
        for at in 0..self.nodes.len() {
            let cut = self.net.is_cut(at as i32, leader as i32);
            if let Some(process) = &mut self.nodes[at].process
                && !process.refused
                && process.stopped_until_us <= self.now_us
                && !cut
            {
                let (node, now_ms) = process.input(self.now_us);
                node.on_process_gone(now_ms, leader as i32, None);
                self.counts.note("elections by proof");
                self.act(at);
            }
        }
    }

    /// A voter is removed and, as it is wanted after all, added again.
    pub fn remove_and_add(&mut self, at: usize) {
        if self.style.voters < 3 || !self.wishes.is_empty() {
            return;
        }
        let Some(process) = &self.nodes[at].process else { return };
        let me = process.me;
        if !process.consensus().members().knows(me) {
            return;
        }
        self.wishes.push(Change::Remove(me.node));
        self.newcomer = self.newcomer.filter(|node| *node != me.node);
        self.returns = Some(me);
    }

    /// The last fault is over: everything is repaired, and every node starts again.
    pub fn calm_down(&mut self) {
        self.say(|| "calm".to_owned());
        self.is_calm = true;
        self.net.calm();
        for at in 0..self.nodes.len() {
            let node = &mut self.nodes[at];
            node.disk.set_full(false);
            node.disk.crash_in(None);
            (node.write_us, node.stalled_until_us) = (2_000, 0);
            if let Some(process) = &mut node.process {
                process.stopped_until_us = 0;
                // A clock that was set back stands still for a machine until it has caught up.
                process.offset_ms += process.latest_ms.saturating_sub(process.clock_ms(self.now_us));
            } else {
                node.start_at_us = Some(self.now_us + 1_000);
            }
        }
        // A removal that is still wanted is given up.
        self.wishes.retain(|wish| !matches!(wish, Change::Remove(_)));
        self.take_back();
    }
}
