//! The machine itself: what goes in.

use super::action::{Action, Actions, BadFrame, Part, ReadId, RefusedFolder, Role};
use super::counting::Counting;
use super::frame::Frame;
use super::gate::{Gate, WRITES_MAX};
use super::log::{Body, HardState, Snapshot, Stored};
use super::member::{Folders, Members, Peer, node_of, raft_id};
use super::membership::Change;
use super::mutant::{self, Mutant};
use super::reads::Reads;
use super::roll_call::RollCall;
use super::settings::{Settings, Timing};
use super::stream::{Receiving, Sending};
use super::timeouts;
use super::view::View;
use bytes::Bytes;
use raft::eraftpb::{ConfChangeV2, Message, MessageType};
use raft::{Config, RawNode, ReadOnlyOption, StateRole};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// One node of the group.
///
/// Contract: every method takes what has happened and appends to the caller's queue what is to be done, in order.
/// The caller calls [`tick`](Consensus::tick) every [`TICK_MS`](super::TICK_MS) of its own clock (late ticks are
/// not made up for: a process that was stopped must not campaign for it), carries out the actions, and says so:
/// [`persisted`](Consensus::persisted) in the order of the writes, [`applied`](Consensus::applied) in the order of
/// the entries. Whatever is in the queue may be sent at once. Nothing here waits, reads a clock or touches a file.
/// [`check`](Consensus::check) asserts every invariant.
pub struct Consensus {
    pub(super) settings: Settings,
    pub(super) raw: RawNode<View>,
    pub(super) gate: Gate,
    pub(super) reads: Reads,
    pub(super) counting: Counting,
    /// After the last entry that was applied.
    pub(super) members: Members,
    pub(super) role: Role,
    /// The last term and vote, and the commit index, that a write was asked for.
    pub(super) hard: HardState,
    /// Changes of members that were handed out and are not applied.
    pub(super) changes: VecDeque<(u64, ConfChangeV2, Folders)>,
    /// Everything up to here was handed out.
    pub(super) handed: u64,
    pub(super) applied: u64,
    /// Snapshots that are handed out once their write is durable.
    pub(super) installs: VecDeque<(u64, Arc<Snapshot>)>,
    /// A snapshot that came in whole, until raft has taken it or not.
    pub(super) arrived: Option<Arc<Snapshot>>,
    pub(super) sending: BTreeMap<i32, Sending>,
    pub(super) receiving: Option<Receiving>,
    pub(super) streams: u64,
    /// When the state machine was asked for a snapshot that it has not given.
    pub(super) asked_snapshot_ms: Option<u64>,
    /// From which folder a node last spoke.
    pub(super) spoke: BTreeMap<i32, Peer>,
    pub(super) has_room: bool,
    pub(super) has_reserve: bool,
    pub(super) now_ms: u64,
    /// When to campaign, in this term, on proof that the leader is gone.
    pub(super) campaign: Option<(u64, u64)>,
    /// Changes of the members that are done, if this node still leads, each with the read that tells; none once it has.
    pub(super) unconfirmed: Vec<(Change, Option<ReadId>)>,
    /// To whom leadership was last offered for want of room or a disk that answers.
    pub(super) offered: Option<i32>,
    pub(super) roll_call: RollCall,
}

fn config(settings: &Settings, applied: u64) -> Config {
    let (timing, limits) = (&settings.timing, &settings.limits);
    let election = Timing::ticks(timing.election_ms);
    // Every value is set: raft-rs' defaults have neither check-quorum nor pre-vote, and no bounds.
    Config {
        id: raft_id(settings.me.node),
        election_tick: election,
        heartbeat_tick: Timing::ticks(timing.heartbeat_ms),
        applied,
        max_size_per_msg: limits.message_bytes,
        max_inflight_msgs: limits.messages_in_flight,
        check_quorum: true,
        pre_vote: !mutant::on(Mutant::StandsUnasked),
        min_election_tick: election,
        max_election_tick: 2 * election,
        read_only_option: ReadOnlyOption::Safe,
        skip_bcast_commit: false,
        batch_append: false,
        priority: 0,
        max_uncommitted_size: limits.uncommitted_bytes,
        max_committed_size_per_ready: limits.committed_bytes,
    }
}

impl Consensus {
    /// A node that starts on what its folder holds; its count was raised durably before. The snapshot, if there is
    /// one, is in the queue to be installed.
    ///
    /// # Panics
    /// Timing or limits are wrong: the caller checks them first.
    pub fn new(settings: Settings, stored: Stored, now_ms: u64, out: &mut Actions) -> Consensus {
        settings.timing.check().expect("the caller checks the timing");
        settings.limits.check().expect("the caller checks the limits");
        let view = View::new(&stored);
        let applied = stored.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
        let members = stored.snapshot.as_ref().map(|snapshot| snapshot.members.clone()).unwrap_or_default();
        let raw = RawNode::new(&config(&settings, applied), view, &settings.journal.logger())
            .expect("recovery has checked what raft-rs is given");
        out.extend(stored.snapshot.clone().map(Action::Install));
        let counting = Counting::new(&settings, &stored, &members, now_ms);
        let role = Role { part: Part::Follower, term: stored.hard.term, leader: None };
        let mut node = Consensus {
            reads: Reads::new(settings.me.node, settings.incarnation),
            settings,
            raw,
            gate: Gate::new(stored.hard.term),
            counting,
            members,
            role,
            hard: stored.hard,
            changes: VecDeque::new(),
            handed: applied,
            applied,
            installs: VecDeque::new(),
            arrived: None,
            sending: BTreeMap::new(),
            receiving: None,
            streams: 0,
            asked_snapshot_ms: None,
            spoke: BTreeMap::new(),
            has_room: true,
            has_reserve: true,
            now_ms,
            campaign: None,
            unconfirmed: Vec::new(),
            offered: None,
            roll_call: RollCall::default(),
        };
        node.settle(out);
        node
    }

    pub(super) fn view(&self) -> &View {
        self.raw.raft.store()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Whether this folder may bind itself by a vote.
    fn may_vote(&self) -> bool {
        if mutant::on(Mutant::WipedVotes) {
            return true;
        }
        self.counting.takes_part() && self.has_room && self.members.knows(self.settings.me)
    }

    /// Whether it may campaign: besides voting, nothing may be on its way to the disk or to the state machine.
    /// raft-rs makes a single voter leader at once and takes for granted that its log is durable, and looks for
    /// changes of members among entries that a snapshot under way has replaced.
    fn may_campaign(&self) -> bool {
        let installed = self.view().snapshot_taken().is_none_or(|snapshot| self.applied >= snapshot.index);
        self.may_vote() && self.gate.is_idle() && installed && self.members.is_voter(self.settings.me.node)
    }

    /// The caller's clock has moved on by a tick. `now_ms` may jump; it never counts backwards here.
    pub fn tick(&mut self, now_ms: u64, out: &mut Actions) {
        self.now_ms = self.now_ms.max(now_ms);
        self.tick_counting(out);
        if self.counting.hears() {
            let raft = &self.raw.raft;
            let would_campaign =
                !self.is_leader() && raft.election_elapsed + 1 >= raft.randomized_election_timeout();
            if !would_campaign || self.may_campaign() || !raft.promotable() {
                self.raw.tick();
            }
            self.campaign_on_proof();
            self.campaign_alone();
            self.lead(out);
        }
        self.tick_streams(out);
        self.settle(out);
    }

    /// How many of the next ticks will only count, unless another input comes first. The caller may run them late, as long as
    /// it does so before the next input.
    pub(crate) fn deferrable_ticks(&self) -> u64 {
        let raft = &self.raw.raft;
        let is_settled = self.counting.is_inside()
            && raft.leader_id != 0
            && raft.lead_transferee.is_none()
            && self.campaign.is_none()
            && self.gate.is_idle()
            && self.has_room
            && self.sending.is_empty()
            && self.receiving.is_none()
            && !self.members.is_joint();
        if !is_settled {
            return 0;
        }
        let until_due = if self.is_leader() {
            let until_quorum_check = raft.election_timeout().saturating_sub(raft.election_elapsed);
            until_quorum_check.min(raft.heartbeat_timeout().saturating_sub(raft.heartbeat_elapsed()))
        } else {
            // A paused process runs its deferred ticks before it sees the waiting heartbeats. They must not start an election.
            let until_election = raft.randomized_election_timeout().saturating_sub(raft.election_elapsed);
            until_election.min(raft.election_timeout() / 3)
        };
        until_due.saturating_sub(1) as u64
    }

    /// The only voter has nobody to wait for: a single node leads as soon as it has started.
    fn campaign_alone(&mut self) {
        let me = self.settings.me.node;
        let is_alone = !self.members.is_joint() && self.members.voters.iter().eq([&me]);
        if is_alone && self.raw.raft.state == StateRole::Follower && self.may_campaign() {
            let _ = self.raw.campaign();
        }
    }

    fn campaign_on_proof(&mut self) {
        let Some((at_ms, term)) = self.campaign else { return };
        let raft = &self.raw.raft;
        if raft.term != term || raft.leader_id != 0 || raft.state != StateRole::Follower {
            self.campaign = None;
        } else if self.now_ms >= at_ms && self.may_campaign() {
            self.campaign = None;
            // Pre-vote asks the others first, whose own leases still stand.
            let _ = self.raw.campaign();
        }
    }

    /// The process of that node is gone, by proof (its port refuses): if it leads, its lease ends at once, and this
    /// voter campaigns after a short random wait.
    pub fn leader_process_gone(&mut self, node: i32, out: &mut Actions) {
        let raft = &mut self.raw.raft;
        if raft.state != StateRole::Follower || raft.leader_id != raft_id(node) {
            return;
        }
        raft.leader_id = 0;
        let (seed, id, term) = (self.settings.seed, raft.id, raft.term);
        let delay = timeouts::proof_delay(seed, id, term, self.settings.timing.proof_delay_ms_max);
        self.campaign = Some((self.now_ms + delay, term));
        self.settle(out);
    }

    /// Whether there is room on the disk. A voter without room neither votes nor campaigns nor takes entries; a
    /// leader without room hands over at the next tick.
    pub fn set_room(&mut self, has_room: bool) {
        self.has_room = has_room;
    }

    /// Whether the log has room in advance on the disk. Without it what is left is for entries and votes: counts are written
    /// seldom.
    pub fn set_reserve(&mut self, has_reserve: bool) {
        self.has_reserve = has_reserve;
    }

    /// A peer's frame, whose size was bounded and whose origin was proved by its connection.
    ///
    /// # Errors
    /// It is none that a peer sends. The connection is to be closed.
    #[inline]
    pub fn step(&mut self, from: Peer, frame: &Bytes, out: &mut Actions) -> Result<(), BadFrame> {
        match Frame::decode(frame).ok_or(BadFrame::Malformed)? {
            Frame::Ask { run } => self.asked(from, run, out),
            Frame::Recall { run, known, index, members } => {
                self.recalled(from, run, known, (index, *members), out);
            }
            Frame::Announce { count, run } => self.announced(from, count, run, out),
            Frame::Remember { count, run, known } => self.remembered(from, count, run, known, out),
            _ if !self.counting.hears() => {}
            Frame::Raft(message) => self.step_raft(from, *message, out)?,
            Frame::Chunk(chunk) => self.take_chunk(from, &chunk, out),
            Frame::Taken { stream, verdict, bytes } => self.chunk_taken(from, stream, verdict, bytes, out),
            Frame::Call { run, number } => self.called(from, run, number, out),
            Frame::Present { run, number } => self.is_there(from, run, number),
        }
        self.settle(out);
        Ok(())
    }

    fn step_raft(&mut self, from: Peer, message: Message, out: &mut Actions) -> Result<(), BadFrame> {
        let kind = message.get_msg_type();
        if message.from != raft_id(from.node) || message.to != self.raw.raft.id {
            return Err(BadFrame::Misdirected);
        }
        check_shape(&message)?;
        self.spoke.insert(from.node, from);
        let is_answer = matches!(
            kind,
            MessageType::MsgAppendResponse
                | MessageType::MsgHeartbeatResponse
                | MessageType::MsgRequestVoteResponse
                | MessageType::MsgRequestPreVoteResponse
        );
        // What a node says on one folder does not count for what it promised on another. What a leader says on a
        // folder not heard of yet does: this node may be behind.
        if is_answer && !self.members.knows(from) && !mutant::on(Mutant::WipedVotes) {
            return Ok(());
        }
        match kind {
            MessageType::MsgRequestVote | MessageType::MsgRequestPreVote if !self.may_vote() => return Ok(()),
            MessageType::MsgTimeoutNow if !self.may_campaign() => return Ok(()),
            MessageType::MsgAppend if !message.entries.is_empty() && !self.can_take_entries() => {
                return Ok(());
            }
            // raft-rs would pass it on in the asker's name; the asker asks again, whoever leads then.
            MessageType::MsgReadIndex if !self.is_leader() => return Ok(()),
            MessageType::MsgHeartbeat if self.has_lost(&message, out) => return Ok(()),
            _ => {}
        }
        // A peer that raft does not know, or a message that it drops: lost, as on a network.
        let _ = self.raw.step(message);
        Ok(())
    }

    pub(super) fn can_take_entries(&self) -> bool {
        self.has_room && self.gate.writes() < WRITES_MAX
    }

    /// Whether the leader knows more of this folder than the folder does: raft-rs would panic.
    fn has_lost(&mut self, heartbeat: &Message, out: &mut Actions) -> bool {
        let last = self.raw.raft.raft_log.last_index();
        let is_older = heartbeat.term < self.raw.raft.term;
        if is_older || heartbeat.commit <= last || mutant::on(Mutant::RestoredAccepted) {
            return false;
        }
        let leader = node_of(heartbeat.from).unwrap_or(-1);
        self.refuse(RefusedFolder::LostEntries { leader, held: heartbeat.commit, last }, out);
        true
    }

    pub(super) fn refuse(&mut self, why: RefusedFolder, out: &mut Actions) {
        if self.counting.refuse() {
            out.push(Action::Refused(why));
        }
    }

    /// A write, and all before it, is durable.
    pub fn persisted(&mut self, number: u64, out: &mut Actions) {
        if let Some(ready) = self.gate.complete(number) {
            self.raw.on_persist_ready(ready);
        }
        while let Some((_, snapshot)) = self.installs.pop_front_if(|(write, _)| *write <= number) {
            self.handed = self.handed.max(snapshot.index);
            self.members = snapshot.members.clone();
            self.counting.joined(self.now_ms);
            out.push(Action::Install(snapshot));
            out.push(Action::Members(self.members.clone()));
        }
        self.settle(out);
    }

    /// The state machine has applied all entries up to here.
    pub fn applied(&mut self, index: u64, out: &mut Actions) {
        assert!(index <= self.handed, "entry {index} was never handed out, only up to {}", self.handed);
        if index <= self.applied {
            return;
        }
        let mut has_changed = false;
        while let Some((_, change, folders)) = self.changes.pop_front_if(|(at, ..)| *at <= index) {
            // What raft-rs refuses, it refuses on every node alike: the entry then changes nothing.
            if let Ok(state) = self.raw.apply_conf_change(&change) {
                self.members.take_over(&state, &change, &folders);
                let members = &self.members.directories;
                self.spoke.retain(|node, _| members.contains_key(node));
                self.leave_if_removed();
                out.push(Action::Members(self.members.clone()));
                has_changed = true;
            }
        }
        self.applied = index;
        self.raw.advance_apply_to(index);
        if has_changed && self.can_take_entries() {
            // The commit index goes to the disk at once: a start that takes an old majority for the present one may wait
            // for a disk that is lost.
            self.write(Body::default(), out);
        }
        self.settle(out);
    }

    /// A node that won its election before it knew of its own removal: raft-rs would go on leading without a progress
    /// of its own, and panic.
    fn leave_if_removed(&mut self) {
        if self.is_leader() && !self.members.directories.contains_key(&self.settings.me.node) {
            let term = self.raw.raft.term;
            self.raw.raft.become_follower(term, 0);
        }
    }

    /// The node's role.
    #[must_use]
    pub fn role(&self) -> Role {
        self.role
    }

    /// The members after the last applied entry.
    #[must_use]
    pub fn members(&self) -> &Members {
        &self.members
    }

    /// Whether the folder takes part: it has asked its peers, and none objects.
    #[must_use]
    pub fn takes_part(&self) -> bool {
        self.counting.takes_part()
    }

    /// The highest count that was heard of a peer's folder, 0 for none.
    #[must_use]
    pub fn remembers(&self, peer: Peer) -> u64 {
        self.counting.known(peer)
    }

    /// How far this folder has counted.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counting.counts().own
    }
}

/// What raft-rs takes for granted of a message from outside.
fn check_shape(message: &Message) -> Result<(), BadFrame> {
    let may_be_without_term = match message.get_msg_type() {
        MessageType::MsgReadIndex if message.entries.len() == 1 => true,
        MessageType::MsgAppend
        | MessageType::MsgAppendResponse
        | MessageType::MsgHeartbeat
        | MessageType::MsgHeartbeatResponse
        | MessageType::MsgRequestVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse
        | MessageType::MsgReadIndexResp
        | MessageType::MsgTimeoutNow => false,
        _ => return Err(BadFrame::Malformed),
    };
    let follows = |(i, entry): (usize, &raft::eraftpb::Entry)| entry.index == message.index + 1 + i as u64;
    let is_append = message.get_msg_type() == MessageType::MsgAppend;
    if (message.term == 0 && !may_be_without_term)
        || (is_append && !message.entries.iter().enumerate().all(follows))
    {
        return Err(BadFrame::Malformed);
    }
    Ok(())
}
