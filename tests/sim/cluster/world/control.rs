//! Starts and ends processes, and carries the effects of their control nodes.

use super::node::{random_id, shard_count};
use super::transfers::Part;
use super::{Event, Promise, ShardEvent, ShardId, World};
use crate::cluster::broker::{Process, Shard, SimHost, Volume};
use crate::control_host::{Body, Message, Output, registration};
use crate::disk::Survives;
use crate::seeds::is_repeated;
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::io::{DriveCheck, DriveState, DriveTimeouts, WriteWatch};
use ringlog_machine::cluster::metadata::sharding::Sharding;
use ringlog_machine::cluster::metadata::{Command, Image, Registration, Reply};
use ringlog_machine::control_plane::control::{self, Effect, Planned, Token};
use ringlog_machine::data_plane::replica::{ReplicaManager, ShardIdentity};
use ringlog_machine::shard::ShardMachine;
use ringlog_storage::recovery::{Plan, Recovered, recover};
use ringlog_storage::store::Store;
use std::rc::Rc;
use std::sync::Arc;
use uuid::Uuid;

/// A control node's invariants are checked after one in this many inputs.
const CHECK_EVERY: u64 = 8;

/// An input of a control node.
pub(super) enum ControlEvent {
    Tick,
    Message(Box<Message>),
    Propose(Proposer, Box<Command>, u64),
    ShardApplied(usize, Option<i64>),
    /// The connection to a killed process was reset.
    PeerKilled(i32, Uuid),
    Planned(Box<Planned>),
    /// A recovery that takes time is over.
    Recovered(Box<Registration>),
    SampleLoad {
        only_moving: bool,
    },
    /// A controlled shutdown is over.
    Exit,
}

/// Where the result of a command goes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Proposer {
    Admin,
    AclAdmin,
    Operator,
    Transfer(Part),
    /// The result is discarded.
    Detached,
    /// `expands_isr` is set for an ISR change.
    Shard {
        shard: usize,
        id: u64,
        expands_isr: Option<bool>,
    },
}

impl World {
    pub(super) fn start(&mut self, at: usize) {
        let (node, rng) = (&mut self.nodes[at], &mut self.rng);
        if node.process.is_some() || node.is_absent {
            return;
        }
        match &node.backup {
            // Each start raises the run counter, which must not catch up with the registered one.
            Some((_, stored)) if node.is_restored => node.control.stored = stored.clone(),
            None if !self.directories.is_enabled && rng.percent(30) => {
                node.backup = Some((node.drives[0].disk.copy(rng.fork()), node.control.stored.clone()));
            }
            _ => {}
        }
        let (before, incarnation) = (node.control.config.shards, random_id(rng));
        let shards = if rng.percent(30) && !self.elastic.is_enabled { shard_count(rng) } else { before };
        // Each shard has a WAL in every directory, so more would mostly cost time.
        let shards = if self.directories.is_enabled { 2 - shards % 2 } else { shards };
        self.counts.add("restarts with another shard count", u64::from(shards != before && node.run > 0));
        (node.control.config.shards, node.control.config.settings) = (shards, self.settings.clone());
        node.control.start(node.time(self.now_us).ms(), incarnation);
        node.process = Some(Process { incarnation, ..Process::default() });
        node.run += 1;
        self.log(|| format!("broker {at} starts with {shards} shards"));
        self.pump_control(at);
    }

    /// Ends a process. A power loss also affects the disk of a node that is already down.
    pub(super) fn crash(&mut self, at: usize, survives: Survives) {
        self.interrupt_moves(at, survives);
        let (node, is_kill) = (&mut self.nodes[at], survives == Survives::Written);
        if node.process.is_some() || !is_kill {
            let has_restarted = node.was_killed && !node.shards().is_empty();
            self.counts.add("kills, then restarts, then power losses", u64::from(has_restarted && !is_kill));
            node.was_killed = is_kill;
            node.disks().for_each(|disk| disk.power_on(survives));
        }
        let mut ends = std::mem::take(&mut node.closed);
        ends.extend(node.replicas().map(|it| (it.partition.key, (it.durable(), it.counted_end()))));
        for (key, (durable, counted)) in ends {
            node.durable.insert(key, durable);
            if self.promise == Promise::Memory {
                node.note_gone(key, counted);
            } else if self.has_stalls {
                node.note_forgotten(key, counted);
            }
        }
        let Some(process) = node.process.take() else { return };
        (node.stalled_until_us, node.control.drive, node.control.paused_ms, node.control.links) =
            Default::default();
        let was_controller = node.control.node().active_term().is_some();
        node.control.crash(self.rng.index(3));
        node.run += 1;
        self.counts.add("controllers crashed", u64::from(was_controller));
        for proposer in process.proposals.values() {
            match proposer {
                Proposer::Admin => self.after(10_000, Event::Admin),
                Proposer::AclAdmin | Proposer::Operator | Proposer::Transfer(_) | Proposer::Detached => {}
                Proposer::Shard { expands_isr, .. } => {
                    self.counts.add("ISR changes whose leader crashed", u64::from(expands_isr.is_some()));
                }
            }
        }
        self.break_wires_of(at);
        if is_kill && self.rng.percent(50) {
            for peer in (0..self.nodes.len()).filter(|peer| *peer != at) {
                if self.is_reachable(at, peer) {
                    self.on_control(peer, 2_000, ControlEvent::PeerKilled(at as i32, process.incarnation));
                }
            }
        }
        self.log(|| format!("broker {at} crashes: {survives:?}"));
    }

    fn is_reachable(&self, from: usize, to: usize) -> bool {
        !self.nodes[from].is_cut_off && !self.nodes[to].is_cut_off && !self.cut_control.contains(&(from, to))
    }

    pub(super) fn control_event(&mut self, at: usize, event: ControlEvent) {
        let (now_us, now_ms) = (self.now_us, self.time(at).ms());
        match event {
            ControlEvent::Tick => {
                if self.process(at).tick_us.take_if(|due_us| *due_us <= now_us).is_none() {
                    return;
                }
                self.nodes[at].control.disk = self.disk_state(at);
                self.sample_stuck_wires(at);
                self.nodes[at].control.tick(now_ms);
            }
            ControlEvent::Message(message) => self.nodes[at].control.receive(now_ms, *message),
            ControlEvent::Propose(proposer, command, timeout_ms) => {
                // While the controller counts on a disk that is gone, a corrupt replica may be the only complete one.
                if matches!(*command, Command::LoseRecords { .. }) && !self.are_disks_known() {
                    return self.on_control(
                        at,
                        100_000,
                        ControlEvent::Propose(proposer, command, timeout_ms),
                    );
                }
                self.delay_move_commit(at, &command);
                self.propose(at, proposer, *command, timeout_ms);
            }
            ControlEvent::ShardApplied(shard, offset) => {
                self.nodes[at].control.node().on_shard_applied(now_ms, shard, offset);
            }
            ControlEvent::PeerKilled(peer, incarnation) => {
                self.nodes[at].control.node().on_disconnected(now_ms, peer);
                self.nodes[at].control.node().on_process_gone(now_ms, peer, Some(incarnation));
            }
            ControlEvent::Recovered(registration) => {
                self.nodes[at].control.node().on_recovered(now_ms, *registration)
            }
            ControlEvent::Planned(planned) => self.nodes[at].control.node().on_planned(now_ms, *planned),
            ControlEvent::SampleLoad { only_moving } => {
                let samples = self.log_samples(at, only_moving);
                self.nodes[at].control.node().on_load_sampled(now_ms, samples);
            }
            ControlEvent::Exit => {
                let downtime_us = self.process(at).downtime_us.expect("the shutdown was requested");
                self.counts.note("brokers stopped in order");
                self.advance_counters(at);
                self.after(downtime_us, Event::Start(at));
                return self.crash(at, Survives::Written);
            }
        }
        self.pump_control(at);
    }

    pub(super) fn propose(
        &mut self,
        at: usize,
        proposer: Proposer,
        command: Command,
        timeout_ms: u64,
    ) -> Token {
        self.log(|| format!("broker {at} proposes {command:?}"));
        let (token, now_ms) = (Token(self.next_id()), self.time(at).ms());
        self.process(at).proposals.insert(token, proposer);
        self.nodes[at].control.node().submit(now_ms, token, command, now_ms + timeout_ms);
        token
    }

    /// A slow disk counts as one that completes nothing.
    fn disk_state(&self, at: usize) -> DriveState {
        let (node, mut watch) = (&self.nodes[at], WriteWatch::default());
        let is_full = |volume| node.shards().iter().any(|shard| shard.manager().view().is_read_only(volume));
        let check = DriveCheck {
            is_waiting: node.slow_us.contains(&self.now_us),
            is_full: node
                .shards()
                .first()
                .is_some_and(|shard| shard.manager().store().volumes().all(is_full)),
            paused_ms: 0,
        };
        let timeouts = DriveTimeouts { replica_lag_ms: self.sizes.replication.lag_ms, failure_ms: u64::MAX };
        watch.on_progress(node.slow_us.start / 1_000);
        let has_hung_read = node.hung_reads.as_ref().is_some_and(|it| it.is_hung(self.now_us));
        DriveState { has_hung_read, ..watch.check(self.now_us / 1_000, check, timeouts) }
    }

    /// Carries out a control node's effects until it has none, and schedules its next tick.
    pub(super) fn pump_control(&mut self, at: usize) {
        let now_ms = self.time(at).ms();
        while let Some(output) = self.nodes[at].control.poll(now_ms) {
            // The checkers must know an image before any shard acts on it.
            let image = self.nodes[at].control.node().image();
            if image.offset() > self.image.offset() {
                let image = Arc::clone(image);
                self.on_committed(image);
            }
            match output {
                Output::Send(message) => self.send_message(at, message),
                Output::Effect(effect) => self.carry_out_control(at, effect),
            }
        }
        let node = &mut self.nodes[at];
        let Some(due_ms) = node.control.next_deadline() else { return };
        let due_us = node.world_us(due_ms).max(self.now_us);
        if self.last_id.is_multiple_of(CHECK_EVERY) && !is_repeated() {
            node.control.node().check();
        }
        if let Some(term) = node.control.node().active_term() {
            self.on_active_controller(at, term);
        }
        if self.process(at).tick_us.is_none_or(|tick_us| due_us < tick_us) {
            self.process(at).tick_us = Some(due_us);
            self.on_control(at, due_us - self.now_us, ControlEvent::Tick);
        }
    }

    /// Messages overtake each other, except for the chunks of a snapshot.
    pub(super) fn send_message(&mut self, from: usize, message: Message) {
        if let Some(delayed) = self.directories.delayed.get_mut(&from)
            && message.from.incarnation == delayed.incarnation
            && matches!(message.body, Body::Request { .. })
        {
            return delayed.requests.push(message);
        }
        let to = message.to as usize;
        if self.is_reachable(from, to) {
            let is_bulk = matches!(message.body, Body::Raft { is_bulk: true, .. });
            let delay_us = if is_bulk { 1_000 } else { 100 + self.rng.below(1_000) };
            let delay_us = delay_us + self.nodes[from].control_delay_us + self.nodes[to].control_delay_us;
            self.on_control(to, delay_us, ControlEvent::Message(Box::new(message)));
        }
    }

    fn carry_out_control(&mut self, at: usize, effect: Effect) {
        match effect {
            Effect::Recover(image) if self.directories.is_enabled => self.recover_directories(at, &image),
            Effect::Recover(image) => self.recover(at, &image),
            Effect::StartShards(image) => self.start_shards(at, &image),
            Effect::PublishImage(image) => {
                for shard in 0..self.nodes[at].shards().len() {
                    let most_us = self.rng.pick(&[500, 5_000, 30_000]);
                    let delay_us = self.rng.below(most_us);
                    self.on_shard(ShardId { at, shard }, delay_us, ShardEvent::Image(Arc::clone(&image)));
                }
            }
            Effect::SetIsolation(isolation) => {
                self.nodes[at].shards().iter().for_each(|it| it.manager().host().isolation.set(isolation));
            }
            Effect::Complete { token, result } => self.complete_proposal(at, token, result),
            Effect::ShutdownComplete => {
                for shard in 0..self.nodes[at].shards().len() {
                    self.on_shard(ShardId { at, shard }, 0, ShardEvent::Stop);
                }
                let delay_us = self.rng.below(20_000);
                self.on_control(at, delay_us, ControlEvent::Exit);
            }
            Effect::Exit(why) if self.uses_dropped_directory(at) => {
                self.refuse_start(at, &format!("{why:?}"))
            }
            Effect::Exit(why) => {
                assert!(self.nodes[at].is_restored, "broker {at} exits: {why:?}");
                self.put_empty_disk(at);
            }
            Effect::Plan(job) => {
                let delay_us = match self.elastic.is_enabled {
                    true => self.rng.pick(&[100, 1_000, 1_000, 50_000, 400_000]),
                    false => 0,
                };
                self.on_control(at, delay_us, ControlEvent::Planned(Box::new(job.run())));
            }
            Effect::SampleLoad { only_moving } if self.elastic.is_enabled || self.directories.is_enabled => {
                self.on_control(at, 1_000, ControlEvent::SampleLoad { only_moving });
            }
            Effect::CompleteBalance { token, result } => self.elastic.on_response(token, result),
            Effect::Event(control::Event::Applied(entries)) if self.elastic.is_enabled => {
                self.check_entries(&entries)
            }
            Effect::Event(control::Event::Balance(event)) => self.on_balancer_event(at, event),
            Effect::Event(control::Event::Installed(2..)) => {
                self.counts.note("metadata snapshots installed");
            }
            Effect::Event(control::Event::RoleChanged(role)) => self.log(|| format!("broker {at}: {role:?}")),
            _ => {}
        }
    }

    fn recover(&mut self, at: usize, image: &Image) {
        let recovered = self.recover_drive(at, 0, image, false).unwrap_or_else(|e| panic!("recovery: {e}"));
        let (now_ms, registration) =
            (self.time(at).ms(), self.finish_recovery(at, image, vec![(0, recovered)]));
        self.nodes[at].control.node().on_recovered(now_ms, registration);
    }

    pub(super) fn recover_drive(
        &mut self,
        at: usize,
        drive: usize,
        image: &Image,
        expects_data: bool,
    ) -> Result<Recovered, String> {
        let (now, mut rng) = (self.time(at), self.rng.fork());
        let node = &mut self.nodes[at];
        let shards = node.control.config.shards;
        let sharding = Sharding::for_start(image, at as i32, shards);
        let mut plan = Plan {
            shards: shards as u32,
            shard_of: &|key| sharding.recovery_shard(image, key),
            knows: &|topic| image.topic(topic).is_some(),
            expects_data,
            random: &mut || rng.next(),
            first_file_bytes: 64 << 10,
            wall_ms: now.wall_ms,
        };
        let disk = &node.drives[drive].disk;
        // On a full disk, recovery uses the reserve.
        disk.set_full(false);
        let recovered = recover(disk, &mut plan).map_err(|error| error.to_string());
        disk.take_segment_writes();
        recovered
    }

    /// Keeps each volume's drive and recovered state for the shards, and returns the registration.
    pub(super) fn finish_recovery(
        &mut self,
        at: usize,
        image: &Image,
        volumes: Vec<(usize, Recovered)>,
    ) -> Registration {
        let node = &self.nodes[at];
        let shards = node.control.config.shards;
        let unsynced = volumes.iter().flat_map(|(_, recovered)| recovered.may_lack());
        let unsynced: Vec<_> = unsynced.map(|key| (key.topic, key.partition)).collect();
        let mut registration = Registration {
            capacity: Capacity { cores: shards as u32, ..Capacity::default() },
            clean: unsynced.is_empty(),
            unsynced,
            unverified: volumes
                .iter()
                .flat_map(|(_, it)| it.unverified())
                .map(|key| (key.topic, key.partition))
                .collect(),
            rack: node.rack.clone(),
            ..registration(&node.control.config)
        };
        registration.features.hash_base = Sharding::for_start(image, at as i32, shards).stated_hash_base();
        registration.features.founder_level =
            Some(self.founder_level).filter(|it| *it > image.metadata_level());
        registration.features.has_remote_store = self.tiering.is_enabled;
        // Commits that were in flight may have survived.
        let logs = volumes.iter().flat_map(|(_, it)| &it.shards).flat_map(|it| &it.partitions);
        for log in logs.filter(|_| self.has_stalls) {
            self.nodes[at].durable.entry(log.key).and_modify(|end| *end = log.end().max(*end));
        }
        let process = self.process(at);
        (process.drives, process.recovered) =
            volumes.into_iter().map(|(drive, it)| (drive, it.shards)).unzip();
        registration
    }

    fn start_shards(&mut self, at: usize, image: &Arc<Image>) {
        assert!(!self.nodes[at].is_restored, "broker {at} is registered with an older copy of its directory");
        if !self.note_registered(at) {
            return;
        }
        let (now, node_id) = (self.time(at), at as i32);
        let process = self.process(at);
        let (mut states, incarnation) = (std::mem::take(&mut process.recovered), process.incarnation);
        let drives = process.drives.clone();
        let drives: Vec<_> = drives.into_iter().map(|drive| self.nodes[at].drives[drive].clone()).collect();
        let host = SimHost::new(self.sizes, drives.iter().map(|drive| Rc::clone(&drive.is_low)).collect());
        let shards = states[0].len();
        let logs = states.iter().flat_map(|volume| volume.iter().enumerate());
        let logs = logs.flat_map(|(shard, state)| state.partitions.iter().map(move |log| (log.key, shard)));
        host.holders.borrow_mut().add_recovered(logs);
        let volumes: Vec<_> =
            drives.iter().map(|drive| Volume::new(drive.directory, drive.disk.clone())).collect();
        let sharding = Sharding::of_process(image, node_id, shards);
        for shard in 0..shards {
            let directories = drives.iter().map(|drive| drive.directory).collect();
            let static_settings = self.settings.clone();
            let identity =
                ShardIdentity { node_id, incarnation, shard, shards, sharding, static_settings, directories };
            let config = image.resolve_broker_config(node_id, &self.settings);
            let mut store = Store::new(self.sizes.store, states[0].remove(0), self.rng.next());
            for volume in &mut states[1..] {
                store.add_volume(self.sizes.store, volume.remove(0));
            }
            // Every batch that is large enough goes direct.
            for volume in store.volumes() {
                store.volume_mut(volume).set_direct_run_bytes(1);
                store.volume_mut(volume).set_checkpoint_step(self.sizes.checkpoint_step);
            }
            store.set_aborted_ranges_per_file(3);
            let replicas = ReplicaManager::new(now, host.clone(), identity, config, store);
            let started = Shard::new(
                ShardMachine::new(replicas, self.sizes.snapshots),
                volumes.iter().map(Volume::share).collect(),
                Rc::clone(&self.originals),
            );
            self.process(at).shards.push(started);
        }
        let spares = self.spare_copies(at, image);
        for shard in 0..shards {
            self.shard_event(ShardId { at, shard }, ShardEvent::Image(Arc::clone(image)));
        }
        self.check_opened(at, &spares);
    }

    fn complete_proposal(&mut self, at: usize, token: Token, result: Result<Reply, ErrorCode>) {
        self.log(|| format!("broker {at} gets {result:?}"));
        match self.process(at).proposals.remove(&token).expect("a proposal completes once") {
            Proposer::Admin => self.on_command_result(result),
            Proposer::AclAdmin => self.on_acl_result(at, token, result),
            Proposer::Detached => {}
            Proposer::Transfer(part) => self.on_transfer_proposal(part, result),
            Proposer::Operator => self.elastic.on_reply(token, result),
            Proposer::Shard { shard, id, expands_isr } => {
                if matches!(&result, Ok(Reply::IsrChanged(Ok(results))) if results[0].is_ok()) {
                    self.counts.note(if expands_isr == Some(true) {
                        "replicas asked in"
                    } else {
                        "replicas asked out"
                    });
                }
                self.on_shard(ShardId { at, shard }, 100, ShardEvent::Proposed(id, Box::new(result)));
            }
        }
    }
}
