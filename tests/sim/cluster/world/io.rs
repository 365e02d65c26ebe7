//! Carries the effects of shards: the part that the broker's shell plays.

use super::transfers::Part;
use super::wires::Frame;
use super::{ControlEvent, Fault, Promise, Proposer, ShardId, World};
use crate::cluster::broker::{Replica, SimHost, Volume};
use crate::seeds::is_repeated;
use crate::trace::Trace;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ImageChange;
use ringlog_machine::cluster::metadata::{Command, Image, IsrChange, Reply};
use ringlog_machine::coordinators::coordinator::{CoordinatorEffect, JobResult, LoadId, LoadStep};
use ringlog_machine::coordinators::share::ShareEffect;
use ringlog_machine::data_plane::call::Call;
use ringlog_machine::data_plane::partition::Leader;
use ringlog_machine::data_plane::replica::archive::{ArchiveJob, ArchiveOutput};
use ringlog_machine::data_plane::replica::repair::{RepairJob, RepairOutput};
use ringlog_machine::data_plane::replica::{
    Effect, FileCheck, FileRead, LogEvent, PeerEffect, SegmentRead, TICK_INTERVAL_MS_MAX, Validation,
    shard_moves,
};
use ringlog_machine::shard::ShardEffect;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, Checked};
use ringlog_storage::compaction::{Budget, Pass};
use ringlog_storage::job::{self, Job, JobId, Output};
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::FileRecords;
use ringlog_storage::store::{PartitionIx, VolumeIx};
use std::io;
use std::sync::Arc;

/// The longest commit on a slow disk. Other brokers may lead by then.
const SLOW_US: u64 = 1_500_000;
/// A commit on a disk that hangs for good.
const NEVER_US: u64 = 1 << 50;
/// A shard's invariants are checked after one in this many inputs.
const CHECK_EVERY: u64 = 4;

/// An input of a shard.
pub(super) enum ShardEvent {
    Tick,
    Image(Arc<Image>),
    Commit {
        volume: VolumeIx,
        commit: u64,
        write: u64,
    },
    Job(JobId, Box<Job>),
    ArchiveJob(u64, Box<ArchiveJob>),
    ArchiveOutput(u64, Box<ArchiveOutput>),
    Repair(Box<RepairJob>),
    Repaired(Box<RepairOutput>),
    Validate(Box<Validation>),
    Proposed(u64, Box<Result<Reply, ErrorCode>>),
    ReadFile(Box<FileRead>),
    CheckFile(Box<FileCheck>),
    /// The next steps of loading a coordinator, after a file read if one is needed.
    Load(LoadId, Option<Box<SegmentRead>>),
    Clean(Box<Pass>, Budget),
    Call(Box<Call>),
    ShardMove(Box<shard_moves::Message>),
    GroupJob(Box<JobResult>),
    ShareWork(Box<ShareEffect<u64>>),
    Connect(Leader),
    /// A follower's connection has closed.
    Disconnected(u64),
    /// The long poll with this token times out.
    CancelPoll(u64),
    Serve(Part),
    ResumeImports,
    /// The next step of the image with this offset.
    ContinueImage(Option<i64>),
    Stop,
}

impl World {
    pub(super) fn shard_event(&mut self, id: ShardId, event: ShardEvent) {
        let is_read = || matches!(&event, ShardEvent::Job(_, job) if job.name() == "read block");
        if self.nodes[id.at].hung_reads.is_some() && is_read() {
            return self.hang_read(id, event);
        }
        let (now, now_us) = (self.time(id.at), self.now_us);
        let shard = self.shard_mut(id);
        let replicas = &mut shard.machine.replicas;
        match event {
            ShardEvent::Tick if shard.tick_us.take_if(|due_us| *due_us <= now_us).is_none() => return,
            ShardEvent::Tick => {
                shard.machine.tick_due(now);
                if shard.scrub(now) {
                    self.counts.note("reads of the scrub");
                }
                self.change_pace(id);
            }
            ShardEvent::ShardMove(message) => replicas.shard_moves().on_message(*message),
            ShardEvent::Call(call) => shard.machine.on_call(now, *call),
            ShardEvent::GroupJob(result) => {
                shard.machine.with_groups(now, |groups, replicas| groups.on_job(now, replicas, *result))
            }
            ShardEvent::ShareWork(work) => self.do_share_work(id, *work),
            ShardEvent::Image(image) => {
                self.before_image(id, &image);
                let machine = &mut self.shard_mut(id).machine;
                machine.begin_image(now, &ImageChange::between(machine.replicas.image(), &image));
                self.confirm_image(id, image.offset());
            }
            ShardEvent::ContinueImage(offset) => {
                let image = Arc::clone(replicas.image());
                self.before_image(id, &image);
                self.shard_mut(id).machine.continue_image(now);
                self.counts.note("later steps of images");
                self.confirm_image(id, offset);
            }
            ShardEvent::Commit { volume, commit, write } => {
                let Volume { disk, commits, .. } = &mut shard.volumes[volume.index()];
                disk.complete(write).expect("the disk works");
                replicas.on_commit(now, volume, commit);
                commits.end(replicas.store().volume(volume).wal().durable(), now.monotonic_ns);
            }
            ShardEvent::Job(job_id, job) => return self.run_job(id, job_id, *job),
            ShardEvent::ArchiveJob(job_id, job) => return self.run_archive_job(id, job_id, *job),
            ShardEvent::ArchiveOutput(job_id, output) => replicas.on_archive_job(now, job_id, *output),
            ShardEvent::Repair(job) => {
                let output = self.run_repair_job(id, *job);
                return self.on_pool(id, ShardEvent::Repaired(Box::new(output)));
            }
            ShardEvent::Repaired(output) => shard.machine.on_repair_job(now, *output),
            ShardEvent::Clean(pass, budget) => return self.clean(id, pass, budget),
            ShardEvent::Validate(validation) => {
                let result = batch::check(&validation.records, &validation.rules, now.wall_ms);
                replicas.on_validated(now, validation.ix, validation.id, result.map(Checked::into_owned));
                self.counts.note("batches validated off the shard");
            }
            ShardEvent::Proposed(proposal, result) => replicas.on_proposal(now, proposal, *result),
            ShardEvent::ReadFile(read) => self.read_file(id, &read),
            ShardEvent::CheckFile(check) => {
                if self.meets_corruption(id, (check.ix, &check.read, check.offset), 2) {
                    self.shard_mut(id).machine.replicas.damage().on_corrupt_file(&check);
                }
            }
            ShardEvent::Load(load, read) => self.load(id, load, read.as_deref()),
            ShardEvent::Connect(leader) => self.connect(id, leader),
            ShardEvent::Disconnected(number) => {
                replicas.peers().on_follower_disconnected(now, number);
                self.wires.remove(&number);
            }
            ShardEvent::CancelPoll(token) => return self.cancel_poll(id, token),
            ShardEvent::Serve(part) => self.serve(id, part),
            ShardEvent::ResumeImports => replicas.resume_imports(now),
            ShardEvent::Stop => replicas.stop(),
        }
        self.pump(id);
    }

    fn confirm_image(&mut self, id: ShardId, offset: Option<i64>) {
        if self.shard(id).machine.replicas.view().is_applying_image() {
            self.on_shard(id, 2_000, ShardEvent::ContinueImage(offset));
        } else {
            self.on_control(id.at, 0, ControlEvent::ShardApplied(id.shard, offset));
        }
    }

    /// Carries out a shard's effects until it has none, runs the checkers, and schedules its next tick.
    pub(super) fn pump(&mut self, id: ShardId) {
        self.drain_effects(id);
        while self.submit_commits(id) | self.drain_effects(id) {}
        self.observe(id);
        self.check_last_copies();
        if self.last_id.is_multiple_of(CHECK_EVERY) && !is_repeated() {
            self.shard(id).machine.check();
        }
        let now_ms = self.time(id.at).ms();
        let due_ms = self.shard(id).machine.next_deadline().unwrap_or(u64::MAX);
        let due_us = self.nodes[id.at].world_us(due_ms.clamp(now_ms + 1, now_ms + TICK_INTERVAL_MS_MAX));
        if self.shard(id).tick_us.is_none_or(|tick_us| due_us < tick_us) {
            self.shard_mut(id).tick_us = Some(due_us);
            self.on_shard(id, due_us - self.now_us, ShardEvent::Tick);
        }
    }

    /// Returns whether there were any.
    fn drain_effects(&mut self, id: ShardId) -> bool {
        let (now, mut any) = (self.time(id.at), false);
        while let Some(effect) = self.shard_mut(id).machine.poll(now) {
            any = true;
            match effect {
                ShardEffect::Transaction(CoordinatorEffect::Reply(token, reply, _)) => {
                    self.on_transaction_reply(id, token, reply)
                }
                ShardEffect::Replica(effect) => self.carry_out(id, effect),
                ShardEffect::Group(CoordinatorEffect::Reply(token, reply, _)) => {
                    self.on_group_reply(id, token, reply)
                }
                ShardEffect::Share(effect) => self.carry_out_share(id, effect),
                ShardEffect::Group(CoordinatorEffect::Job(job)) => {
                    self.counts.note("coordinator jobs");
                    let delay_us = self.rng.pick(&[100, 1_000, 1_000, 20_000, 200_000]);
                    self.on_shard(id, delay_us, ShardEvent::GroupJob(Box::new(job.run())));
                }
                ShardEffect::Transaction(CoordinatorEffect::Job(_)) => {
                    unreachable!("transactions have no jobs")
                }
                ShardEffect::Group(CoordinatorEffect::Load(load))
                | ShardEffect::Transaction(CoordinatorEffect::Load(load)) => {
                    self.on_shard(id, 100, ShardEvent::Load(load, None))
                }
                ShardEffect::Group(
                    CoordinatorEffect::Loaded { .. } | CoordinatorEffect::LimitReached { .. },
                )
                | ShardEffect::Transaction(
                    CoordinatorEffect::Loaded { .. } | CoordinatorEffect::LimitReached { .. },
                ) => {}
                ShardEffect::Group(CoordinatorEffect::LoadFailed { .. })
                | ShardEffect::Transaction(CoordinatorEffect::LoadFailed { .. }) => {
                    self.counts.note("loads of groups that failed")
                }
                ShardEffect::Group(CoordinatorEffect::InvalidRecord { error, .. })
                | ShardEffect::Transaction(CoordinatorEffect::InvalidRecord { error, .. }) => {
                    panic!("a coordinator wrote {error}")
                }
            }
        }
        any
    }

    /// Returns whether there were any.
    fn submit_commits(&mut self, id: ShardId) -> bool {
        let mut any = false;
        for volume in self.shard(id).manager().store().volumes() {
            any |= self.submit_commits_of(id, volume);
        }
        any
    }

    fn submit_commits_of(&mut self, id: ShardId, volume: VolumeIx) -> bool {
        let (now, slow_us, mut any) = (self.time(id.at), self.nodes[id.at].slow_us.clone(), false);
        any |= self.take_turn(id, volume);
        while let Some(submission) = self.shard_mut(id).machine.replicas.next_commit(volume) {
            any = true;
            let shard = self.shard_mut(id);
            let path = shard.manager().store().volume(volume).wal_path(submission.file);
            let Volume { disk, commits, .. } = &mut shard.volumes[volume.index()];
            let write = disk.submit(&path, submission.position, &submission.buffer).expect("the disk works");
            commits.begins(submission.last_lsn, now.monotonic_ns);
            self.nodes[id.at].control.drive.written_bytes += submission.buffer.len() as u64;
            let delay_us = match slow_us.contains(&self.now_us) {
                true if slow_us.end == u64::MAX => NEVER_US,
                true => self.rng.below(SLOW_US),
                // Slower commits keep acknowledged records in memory for longer.
                false if self.promise == Promise::Memory => self.rng.below(20_000),
                false => self.rng.below(2_000),
            };
            let queued_us = self.charge_drive(id, volume, submission.buffer.len() as u64);
            self.on_shard(
                id,
                100 + delay_us + queued_us,
                ShardEvent::Commit { volume, commit: submission.commit, write },
            );
        }
        any
    }

    fn carry_out(&mut self, id: ShardId, effect: Effect<SimHost>) {
        match effect {
            Effect::Appended(token, result) => self.on_appended(id, token, result),
            Effect::ReleaseMemory(token, _) => {
                assert!(self.shard(id).requests.contains_key(&token), "only a pending request holds memory");
            }
            Effect::Completed(token, result) => self.on_completed(id, token, result),
            Effect::Imported(token, result) => self.on_imported(id, token, result),
            Effect::ResumeImports => self.on_shard(id, 100, ShardEvent::ResumeImports),
            Effect::Validate(validation) => self.on_pool(id, ShardEvent::Validate(Box::new(validation))),
            Effect::Job(job_id, job) if self.metered.is_some() && job.is_direct_write() => {
                let queued_us =
                    self.charge_drive(id, VolumeIx::of_job(job_id), job.write_sizes().iter().sum());
                self.on_shard(id, queued_us, ShardEvent::Job(job_id, Box::new(job)));
            }
            Effect::Job(job_id, job) => self.on_pool(id, ShardEvent::Job(job_id, Box::new(job))),
            Effect::Propose { id: proposal, command, timeout_ms } => {
                self.carry_out_proposal(id, proposal, command, timeout_ms)
            }
            Effect::Clean(pass, budget) => {
                let most_us = if self.rng.percent(2) { 30_000 } else { 500 };
                let delay_us = self.rng.between(50, most_us);
                self.on_shard(id, delay_us, ShardEvent::Clean(pass, budget));
            }
            Effect::Log(LogEvent::Compaction { topic, partition, event }) => {
                self.on_compaction(id, self.key_by_name(id, &topic, partition), &event)
            }
            Effect::Log(LogEvent::ProducersRefused { .. }) => self.counts.note("new producers refused"),
            Effect::Log(LogEvent::Move(event)) => self.log(|| format!("{id:?}: {event:?}")),
            Effect::Archive(job_id, job) => self.on_worker_thread(id, ShardEvent::ArchiveJob(job_id, job)),
            Effect::Log(LogEvent::Archive { topic, partition, message }) => {
                self.log(|| format!("{id:?}, {topic}-{partition}: {message}"))
            }
            Effect::ShardMove(shard, message) => {
                let delay_us = self.rng.pick(&[10, 10, 1_000, 50_000]);
                self.on_shard(ShardId { shard, ..id }, delay_us, ShardEvent::ShardMove(message));
            }
            Effect::Log(LogEvent::ShardMove { .. }) => self.counts.note("replicas moved between shards"),
            Effect::Repair(job) if job.is_housekeeping() => {
                let (now, output) = (self.time(id.at), self.run_repair_job(id, *job));
                self.shard_mut(id).machine.on_repair_job(now, output);
            }
            Effect::Repair(job) => self.on_pool(id, ShardEvent::Repair(job)),
            Effect::Log(LogEvent::Repair { topic, partition, event }) => {
                self.on_repair_event(id, &topic, partition, &event)
            }
            Effect::Call(to, call) => self.send_call(id, to, &call),
            Effect::Peer(effect) => self.carry_out_peer(id, effect),
            // `pump` always does.
            Effect::Reschedule => {}
            Effect::Log(LogEvent::Retention { topic, partition, log_start_offset }) => {
                self.on_retention(id, self.key_by_name(id, &topic, partition), log_start_offset);
            }
            Effect::Log(LogEvent::CorruptReplica { topic, partition, .. }) => {
                self.counts.note("records lost");
                self.note_gone(id, self.key_by_name(id, &topic, partition));
            }
        }
    }

    fn carry_out_proposal(&mut self, id: ShardId, proposal: u64, command: Command, timeout_ms: u64) {
        let (mut expands_isr, mut delay_us) = (None, 500 + self.rng.below(20_000));
        if let Command::ChangeIsr { changes, .. } = &command {
            let joining = self.joining(id.at, &changes[0]);
            expands_isr = Some(joining.is_some());
            if joining.is_some_and(|follower| self.lose_joining(id.at, follower)) {
                // Long enough for the follower to register again.
                delay_us += 400_000;
            }
        }
        let mut proposer = Proposer::Shard { shard: id.shard, id: proposal, expands_isr };
        let late_us = match &command {
            Command::AlterDirectories(changes) => self.on_directory_proposal(id, changes),
            Command::AlterArchives(changes) => self.on_archive_proposal(id, changes),
            _ => None,
        };
        if let Some(late_us) = late_us {
            self.on_shard(
                id,
                1_000,
                ShardEvent::Proposed(proposal, Box::new(Err(ErrorCode::REQUEST_TIMED_OUT))),
            );
            (proposer, delay_us) = (Proposer::Detached, late_us);
        }
        self.on_control(id.at, delay_us, ControlEvent::Propose(proposer, Box::new(command), timeout_ms));
    }

    fn key_by_name(&self, id: ShardId, topic: &str, partition: i32) -> PartitionKey {
        let topic = self.shard(id).manager().image().topic_id(topic).expect("the shard knows the topic");
        PartitionKey { topic, partition }
    }

    /// A follower that an ISR change adds.
    fn joining(&self, leader: usize, change: &IsrChange) -> Option<usize> {
        let isr = &self.image.partition(change.topic, change.index)?.isr;
        // A former leader may ask for itself.
        change.isr.iter().map(|(id, _)| *id as usize).find(|at| *at != leader && !isr.contains(&(*at as i32)))
    }

    fn carry_out_peer(&mut self, id: ShardId, effect: PeerEffect) {
        match effect {
            PeerEffect::Connect(leader) => self.on_shard(id, 1_000, ShardEvent::Connect(leader)),
            PeerEffect::Disconnect(leader) => {
                self.shard(id)
                    .links
                    .get(&leader)
                    .copied()
                    .into_iter()
                    .for_each(|number| self.break_wire(number));
            }
            PeerEffect::DisconnectAll => {
                self.shard(id).links.clone().into_values().for_each(|number| self.break_wire(number))
            }
            PeerEffect::SendToLeader(leader, message) => self.send_to_leader(id, leader, message),
            PeerEffect::SendReceipts(leader, message) => {
                if let Some(number) = self.shard(id).links.get(&leader).copied() {
                    self.send(number, Frame::Receipts(message));
                }
            }
            PeerEffect::SendToFollower(to, message) => self.send(to, Frame::ToFollower(message)),
            PeerEffect::SendPurgeOffset(to, message) => self.send(to, Frame::PurgeOffset(message)),
            PeerEffect::SendSeed(to, message) => self.send(to, Frame::Seed(message)),
            PeerEffect::SendTail(to, head, slices) => {
                let bytes = slices.iter().map(|slice| slice.as_bytes()).collect::<Vec<_>>().concat();
                self.trace.note("records", "", Trace::of(&bytes));
                self.send(to, Frame::Records(head, bytes));
            }
            PeerEffect::SendFile(to, head, records) => {
                self.send(to, Frame::Records(head, records.into_copied().as_bytes().to_vec()))
            }
            PeerEffect::ReadFile(read) => {
                self.counts.note("files read for followers");
                self.after_read(id, ShardEvent::ReadFile(read));
            }
            PeerEffect::CheckFile(check) => self.after_read(id, ShardEvent::CheckFile(check)),
        }
    }

    /// Runs work on the blocking pool.
    fn on_pool(&mut self, id: ShardId, event: ShardEvent) {
        let delay_us = 100 + self.rng.below(5_000);
        self.on_shard(id, delay_us, event);
    }

    /// Reads a file, which is slow now and then.
    pub(super) fn after_read(&mut self, id: ShardId, event: ShardEvent) {
        let most_us = if self.rng.percent(10) { 300_000 } else { 5_000 };
        let delay_us = 200 + self.rng.below(most_us);
        self.on_shard(id, delay_us, event);
    }

    fn run_repair_job(&self, id: ShardId, job: RepairJob) -> RepairOutput {
        let Volume { segments, disk, .. } = &self.shard(id).volumes[job.volume().index()];
        job.run(segments, disk)
    }

    fn run_job(&mut self, id: ShardId, job_id: JobId, job: Job) {
        let (now, is_corrupt, cuts) = (self.time(id.at), self.job_meets_corruption(job.name()), job.cuts());
        self.counts.add("direct writes", u64::from(job.is_direct_write()));
        let volume = VolumeIx::of_job(job_id);
        self.log(|| format!("{id:?} runs a job in {volume:?}: {}", job.name()));
        let (fails_in, copies) = (self.operations_until_failure(id), self.copies_before(id.at, &job));
        let shard = self.shard_mut(id);
        let Volume { disk, files, segments, commits, .. } = &mut shard.volumes[volume.index()];
        disk.crash_in(fails_in);
        let (removed_files, removed_directory) = job.removes();
        let output = match is_corrupt {
            true => Ok(Output::Damaged("a block of the log".to_owned())),
            false => job::run(&*disk, files, job),
        };
        disk.crash_in(None);
        disk.take_segment_writes();
        if disk.has_crashed() {
            return self.on_job_failed(id.at, volume);
        }
        removed_files.iter().for_each(|path| segments.forget(path));
        removed_directory.iter().for_each(|directory| segments.forget_below(directory));
        cuts.iter().for_each(|(dir, cuts)| segments.cut(dir, *cuts));
        shard.machine.replicas.on_job(now, job_id, output.expect("the disk works"));
        commits.end(shard.machine.replicas.store().volume(volume).wal().durable(), now.monotonic_ns);
        self.check_copies_after(id.at, copies);
        self.pump(id);
    }

    /// Whether a job cannot read its log. That happens to one log at a time: a leader that cannot append hands its
    /// leadership on, and several such replicas would pass it round for ever.
    fn job_meets_corruption(&mut self, job: &str) -> bool {
        let (one_in, count) = match job {
            "find where to truncate" => (2, "logs that could not be cut"),
            "read block" => (50, "logs that took no more records"),
            _ => return false,
        };
        let is_intact = |replica: Replica<'_>| replica.store.offline() == 0 && !replica.is_corrupt();
        let is_met = self.faults.contains(&Fault::LoseRecords)
            && self.rng.below(one_in) == 0
            && self.may_corrupt()
            && self.nodes.iter().all(|node| node.replicas().all(is_intact));
        self.counts.add(count, u64::from(is_met));
        is_met
    }

    /// Whether a file read meets corruption: known corruption, or new corruption once in `one_in` reads. After the last
    /// fault everything is readable again, because this broker may hold the only copy.
    fn meets_corruption(
        &mut self,
        id: ShardId,
        (ix, read, offset): (PartitionIx, &ColdRead, i64),
        one_in: u64,
    ) -> bool {
        let Some(key) = self.shard(id).current_key(ix, read, offset).filter(|_| self.may_corrupt()) else {
            return false;
        };
        if self.rng.below(one_in) == 0 {
            self.shard_mut(id).corrupt.insert(key, read.clone());
        }
        let shard = self.shard(id);
        let is_same = |known: &ColdRead| {
            known.location == read.location && shard.manager().store().is_read_current(ix, known)
        };
        let is_met = shard.corrupt.get(&key).is_some_and(is_same);
        if is_met {
            self.counts.note("reads of files that met damage");
            self.note_gone(id, key);
        }
        is_met
    }

    fn read_file(&mut self, id: ShardId, file: &FileRead) {
        let FileRead { ix, ref read, offset, limit, max_bytes, .. } = *file;
        let (now, is_corrupt) = (self.time(id.at), self.meets_corruption(id, (ix, read, offset), 500));
        let shard = self.shard_mut(id);
        let result = match shard.current_key(ix, read, offset) {
            None => Err(io::ErrorKind::NotFound.into()),
            Some(_) if is_corrupt => Err(io::ErrorKind::InvalidData.into()),
            Some(_) => {
                let Volume { segments, disk, .. } = shard.volume_for(read);
                let found = segments.read_records(disk, read, offset, limit, max_bytes);
                assert!(
                    found.is_ok() || disk.has_rotted(),
                    "what was neither truncated nor deleted can be read"
                );
                found.map(|(records, end)| (FileRecords::Copied(records), end))
            }
        };
        shard.machine.replicas.on_file_read(now, file, result);
    }

    /// Loads a few batches into a coordinator. Now and then a read fails, and the load starts again later.
    fn load(&mut self, id: ShardId, load: LoadId, read: Option<&SegmentRead>) {
        let (now, fails) = (self.time(id.at), !self.is_calm && self.rng.percent(10));
        let shard = self.shard_mut(id);
        if let Some(read @ SegmentRead { key, segment, offset, limit, max_bytes, .. }) = read {
            let current =
                shard.replica(key).and_then(|replica| shard.current_key(replica.ix, segment, *offset));
            let result = match current {
                Some(_) if !fails => {
                    let Volume { segments, disk, .. } = shard.volume_for(segment);
                    segments.copy_records(disk, segment, *offset, *limit, *max_bytes)
                }
                _ => Err(io::ErrorKind::Interrupted.into()),
            };
            shard.machine.on_load_read(now, load, read, result);
        }
        for _ in 0..16 {
            match self.shard_mut(id).machine.load_step(now, load) {
                LoadStep::Continue => {}
                LoadStep::Read(read) => {
                    return self.on_pool(id, ShardEvent::Load(load, Some(Box::new(read))));
                }
                LoadStep::Done => return,
            }
        }
        self.on_shard(id, 500, ShardEvent::Load(load, None));
    }
}
