//! The shell of a simulated process: carries out the effects of its `ControlNode` over the simulated disk and network, and
//! shows its events to the checkers.

use super::check::controllers::Controllers;
use super::check::images::Images;
use super::check::logs::Logs;
use super::check::promises::Durable;
use super::node::Job;
use super::world::{World, running};
use crate::control_host::{Body, Message, Output, registration};
use crate::disk::Survives;
use crate::seeds::is_repeated;
use ringlog_machine::base::io::DriveState;
use ringlog_machine::cluster::metadata::{Batch, BrokerState, Image, Record, Reply};
use ringlog_machine::control_plane::consensus::{Committed, Members, Part, Role};
use ringlog_machine::control_plane::control::{Effect, Event, Exit, Sample, Usage, encode_snapshot};
use std::sync::Arc;

impl World {
    /// Carries out all effects of a node.
    pub fn act(&mut self, at: usize) {
        loop {
            let Some(process) = &mut self.nodes[at].process else { return };
            match process.endpoint.poll(process.clock_ms(self.now_us)) {
                Some(Output::Send(message)) => self.send(at, message),
                Some(Output::Effect(effect)) => self.carry_out(at, effect),
                None => break,
            }
        }
        let process = running(&mut self.nodes[at]);
        if let Some(term) = process.control().active_term() {
            self.controllers.is_active(term, process.me);
        }
        if !is_repeated() {
            process.control().check();
        }
        self.begin_write(at);
    }

    /// Finishes the jobs that are due, and ticks the node.
    pub fn tick(&mut self, at: usize) {
        let now = self.now_us;
        let jobs = &mut running(&mut self.nodes[at]).jobs;
        for (_, job) in jobs.extract_if(.., |(due_us, _)| *due_us <= now).collect::<Vec<_>>() {
            self.finish(at, job);
        }
        let is_connected = |other: &i32| *other != at as i32 && self.reaches(at, *other);
        let connected: Vec<i32> = (0..self.style.voters).filter(is_connected).collect();
        let process = running(&mut self.nodes[at]);
        let now_ms = process.clock_ms(now);
        process.latest_ms = process.latest_ms.max(now_ms);
        let sample = Sample {
            wall_ms: now_ms as i64,
            connected: &connected,
            log_bytes: process.log.bytes(),
            log_has_reserve: true,
            disk: DriveState::default(),
            usage: Usage::default(),
            paused_ms: 0,
            drives: &[],
            links: &[],
            has_stuck_shard: false,
        };
        process.endpoint.node.tick(now_ms, &sample);
        self.act(at);
    }

    fn reaches(&self, at: usize, other: i32) -> bool {
        self.nodes[other as usize].process.is_some() && !self.net.is_cut(at as i32, other)
    }

    fn send(&mut self, at: usize, message: Message) {
        let is_reachable = self.reaches(at, message.to);
        let process = running(&mut self.nodes[at]);
        match &message.body {
            Body::Raft { frame, is_bulk: true, .. } => {
                self.trace.note("bulk", "", (frame.len() as u64) << 8 | at as u64);
                return self.net.send_bulk(self.now_us, message);
            }
            Body::Raft { frame, .. } => {
                let is_member = process.consensus().members().knows(process.me);
                self.promises.sends(process.me, is_member, frame, &process.durable);
                self.trace.note("send", "", (frame.len() as u64) << 8 | at as u64);
            }
            Body::Request { call, request } => {
                if let Some(asked) = request.command() {
                    Controllers::asks_another(&asked.command);
                }
                // The sender may know that it has no connection.
                if !is_reachable && self.rng.percent(50) {
                    let (node, now_ms) = process.input(self.now_us);
                    return node.on_response(now_ms, *call, None);
                }
            }
            Body::Response { .. } => {}
        }
        self.net.send(self.now_us, message);
    }

    fn carry_out(&mut self, at: usize, effect: Effect) {
        let process = running(&mut self.nodes[at]);
        match effect {
            Effect::Persist(write) => process.writes.push_back(write),
            Effect::EncodeSnapshot { point, image } => {
                self.counts.note("snapshots taken");
                self.begin(at, Job::Snapshot(point, image), &[0, 0, 10, 50]);
            }
            Effect::Recover(_) => self.begin(at, Job::Recover, &[0, 20, 200]),
            Effect::StartShards(image) => {
                process.shards = vec![Arc::default(); process.endpoint.config.shards];
                self.publish(at, &image, &[0, 20, 200]);
            }
            Effect::PublishImage(image) => {
                if image.offset() > process.image().offset() {
                    self.counts.note("images published ahead of the log");
                    self.images.holds(&image);
                }
                self.publish(at, &image, &[0, 0, 0, 0, 0, 10]);
            }
            Effect::Serving => self.counts.note("brokers taken into service"),
            Effect::ShutdownComplete => {
                self.counts.note("brokers stopped in order");
                self.crash(at, Survives::Written);
            }
            Effect::Complete { token, result } => self.command_completed(at, token, result),
            Effect::CompleteRead { token, is_current } => self.read_completed(at, token, is_current),
            Effect::CompleteQuorum { token, result } => self.quorum_completed(at, token, result),
            Effect::Event(event) => self.observe(at, event),
            Effect::Exit(Exit::StaleDirectory(why)) => {
                process.refused = true;
                self.say(|| format!("node {at}: refused: {why:?}"));
                self.counts.note("older copies refused");
                assert_eq!(self.replaced, Some(at as i32), "only an older copy is refused: {why:?}");
            }
            Effect::Exit(why) => panic!("node {at} exits: {why:?}"),
            Effect::Plan(job) => {
                let (node, now_ms) = process.input(self.now_us);
                node.on_planned(now_ms, job.run());
            }
            Effect::UpdatePeers(_)
            | Effect::SetIsolation(_)
            | Effect::Reconfigure(_)
            | Effect::SampleLoad { .. } => {}
            other => unreachable!("the endpoint handles {other:?}"),
        }
    }

    fn publish(&mut self, at: usize, image: &Arc<Image>, delays_ms: &[u64]) {
        for shard in 0..running(&mut self.nodes[at]).shards.len() {
            self.begin(at, Job::Apply(shard, Arc::clone(image)), delays_ms);
        }
    }

    /// Begins a job that takes one of these times.
    fn begin(&mut self, at: usize, job: Job, delays_ms: &[u64]) {
        match self.rng.pick(delays_ms) {
            0 => self.finish(at, job),
            delay_ms => running(&mut self.nodes[at]).jobs.push((self.now_us + delay_ms * 1_000, job)),
        }
    }

    fn finish(&mut self, at: usize, job: Job) {
        let process = running(&mut self.nodes[at]);
        let (now_ms, endpoint) = (process.clock_ms(self.now_us), &mut process.endpoint);
        match job {
            Job::Recover => endpoint.node.on_recovered(now_ms, registration(&endpoint.config)),
            Job::Snapshot(point, image) => endpoint.node.on_snapshot(now_ms, point, encode_snapshot(&image)),
            Job::Apply(shard, image) => {
                assert!(image.offset() > process.shards[shard].offset(), "a shard gets ever newer images");
                endpoint.node.on_shard_applied(now_ms, shard, image.offset());
                process.shards[shard] = image;
            }
        }
    }

    fn observe(&mut self, at: usize, event: Event) {
        let process = running(&mut self.nodes[at]);
        match event {
            Event::RoleChanged(role) => self.has_role(at, role),
            Event::MembersChanged(members) => self.has_members(at, *members),
            Event::Proposed(proposed) => {
                self.trace.note("propose", "", proposed.map_or(0, |entry| entry.index) << 8 | at as u64);
            }
            Event::Applied(entries) => self.applied(at, &entries),
            Event::Installed(index) => {
                self.images.installs(process.image());
                let is_leaders = index > 1;
                self.counts.add("snapshots installed", u64::from(is_leaders));
                if is_leaders && !self.is_calm && self.rng.percent(10) {
                    // The moment at which a hard state that was forgotten would show.
                    let operations = self.rng.below(6);
                    self.nodes[at].disk.crash_in(Some(operations));
                }
            }
            Event::SnapshotRequested => self.counts.note("snapshots asked for"),
            Event::Resolved { token, sequence } => {
                let sequence = sequence.expect("few commands are in flight");
                process.resolved.insert(token, (sequence, !process.shards.is_empty()));
            }
            Event::Registered { sequence, epoch } => {
                let incarnation = process.endpoint.config.incarnation;
                self.acknowledged.command(
                    process.me.node,
                    incarnation,
                    sequence,
                    &Reply::Registered(Ok(epoch)),
                );
                self.counts.note("registrations");
            }
            Event::InvalidRaftMessage(_) | Event::UnknownRequest { .. } => panic!("node {at}: {event:?}"),
            event => self.say(|| format!("node {at}: {event:?}")),
        }
    }

    fn has_role(&mut self, at: usize, role: Role) {
        let process = running(&mut self.nodes[at]);
        self.trace.note("role", "", role.term << 8 | role.part as u64);
        let was_leader = std::mem::replace(&mut process.is_leader, role.part == Part::Leader);
        if process.is_leader {
            Logs::leads(process.consensus(), &self.history);
            let is_new = self.elections.leads(role.term, process.me);
            self.counts.add("elections won", u64::from(is_new));
        } else {
            self.counts.add("leaders that stepped down", u64::from(was_leader));
        }
        self.say(|| format!("node {at}: {role:?}"));
    }

    fn has_members(&mut self, at: usize, members: Members) {
        self.say(|| format!("node {at}: {members:?}"));
        self.counts.add("joint configurations", u64::from(members.is_joint()));
        let process = running(&mut self.nodes[at]);
        let (before, after) = (std::mem::replace(&mut process.members, members), &process.members);
        if process.is_leader {
            self.counts
                .add("members added", after.peers().filter(|peer| !before.knows(*peer)).count() as u64);
            self.counts.add("voters promoted", after.voters.difference(&before.voters).count() as u64);
            self.counts.add("voters removed", before.voters.difference(&after.voters).count() as u64);
        }
    }

    fn applied(&mut self, at: usize, entries: &[Committed]) {
        for entry in entries {
            self.trace.note("apply", "", entry.index << 8 | at as u64);
            if self.history.applies(entry.index, entry.term, &entry.data) && !entry.data.is_empty() {
                let batch = self.images.applies(entry.index, &entry.data);
                self.acknowledged.takes_effect(&batch, entry.index);
                Images::places(&batch, self.images.latest());
                self.check_broker_records(&batch);
            }
        }
        if entries.iter().any(|entry| !entry.data.is_empty()) {
            self.images.holds(running(&mut self.nodes[at]).image());
        }
    }

    /// A broker is unfenced only after all of its shards have applied its registration.
    fn check_broker_records(&mut self, batch: &Batch) {
        for record in &batch.records {
            let Record::Broker(broker) = record else { continue };
            self.counts.add("brokers fenced", u64::from(broker.state == BrokerState::Fenced));
            let process = self.nodes[broker.id as usize].process.as_ref();
            let Some(process) = process.filter(|it| it.control().broker_epoch() == Some(broker.epoch)) else {
                continue;
            };
            let knows =
                |image: &Arc<Image>| image.broker(broker.id).is_some_and(|it| it.epoch == broker.epoch);
            assert!(
                broker.state != BrokerState::Unfenced
                    || process.shards.iter().chain([process.image()]).all(knows),
                "node {} goes into service and knows nothing of its registration",
                broker.id
            );
        }
    }

    /// The disk takes on all writes that wait.
    fn begin_write(&mut self, at: usize) {
        let now = self.now_us;
        let node = &mut self.nodes[at];
        let free_at = now.max(node.stalled_until_us);
        let delay = 1 + self.rng.below(node.write_us);
        let Some(process) = &mut node.process else { return };
        if process.disk_busy.is_none() && !process.writes.is_empty() {
            let most = self.rng.between(1, 4) as usize;
            process.disk_busy = Some((free_at + delay, process.writes.len().min(most)));
        }
    }

    pub fn disk_done(&mut self, at: usize) {
        let (now, is_calm) = (self.now_us, self.is_calm);
        let node = &mut self.nodes[at];
        if node.stalled_until_us > now {
            running(node).disk_busy =
                Some((node.stalled_until_us, running(node).disk_busy.map_or(1, |(_, n)| n)));
            return;
        }
        let process = running(node);
        let (_, number) = process.disk_busy.take().expect("the disk was busy");
        let writes: Vec<_> = process.writes.iter().take(number).cloned().collect();
        writes.iter().for_each(|write| self.promises.begins(process.me, write.last));
        let done = match process.log.persist(&writes) {
            Ok(done) => done,
            Err(_) if node.disk.has_crashed() => {
                self.counts.note("crashes within a write");
                self.crash(at, Survives::Percent(50));
                return;
            }
            Err(e) => panic!("node {at} cannot write: {e}"),
        };
        for write in writes.iter().take(done) {
            process.writes.pop_front();
            let last_max = process.durable.last_max.max(process.durable.last);
            process.durable = Durable { hard: write.hard, last: write.last, last_max };
            self.promises.holds(process.me, write.hard);
        }
        let is_full = done < writes.len();
        assert!(!(is_full && is_calm), "there is room in calm times");
        if is_full != process.is_full {
            process.is_full = is_full;
            process.endpoint.node.set_log_full(is_full);
        }
        if is_full {
            self.counts.note("writes refused for want of room");
            process.disk_busy = Some((now + 20_000, process.writes.len()));
        } else if process.writes.is_empty() && self.rng.percent(20) {
            match process.log.state_durable() {
                Err(_) if node.disk.has_crashed() => {
                    self.crash(at, Survives::Percent(50));
                    return;
                }
                other => drop(other.expect("only a crash fails a write")),
            }
        }
        let process = running(&mut self.nodes[at]);
        if let Some(last) = writes[..done].last() {
            let log_bytes = process.log.bytes();
            let (node, now_ms) = process.input(now);
            node.on_persisted(now_ms, last.number, log_bytes);
        }
        self.act(at);
    }

    /// The process ends, and starts again after a while.
    pub fn crash(&mut self, at: usize, survives: Survives) {
        self.say(|| format!("node {at} crashes: {survives:?}"));
        let lost = self.nodes[at].process.as_ref().is_some_and(|process| !process.writes.is_empty());
        self.counts.add("torn tails or lost writes", u64::from(lost));
        self.kill(at, survives);
        // Some of the others notice that its connections have closed.
        for process in self.nodes.iter_mut().filter_map(|node| node.process.as_mut()) {
            if self.rng.percent(50) {
                let (node, now_ms) = process.input(self.now_us);
                node.on_disconnected(now_ms, at as i32);
            }
        }
        let after = self.rng.pick(&[10, 50, 300, 1_500]) * 1_000;
        self.nodes[at].start_at_us = Some(self.now_us + after);
    }
}
