//! The state that every part of a node uses.

use super::controller::queries::{BalanceResult, Sender};
use super::loader::Loader;
use super::proposals::Caller;
use super::rpc::{self, Call, Purpose, Refused, Request};
use super::{Config, Effect, Event, Token, VoterChange};
use crate::cluster::metadata::{ApiError, Asked, Command, Image, Reply};
use crate::control_plane::consensus::log::Stored;
use crate::control_plane::consensus::{Actions, Consensus, Part, Settings, TICK_MS};
use bytes::Bytes;
use serde::Serialize;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// Work that one part of a node passes to another.
#[derive(Debug)]
pub(super) enum Message {
    /// To the controller: a command of this node.
    Command(Asked),
    /// To the proposals: the controller's result for it.
    Result { sequence: u64, result: Result<Reply, Refused> },
    /// To a command's caller. It has no sequence number if it was refused on submission.
    Done { caller: Caller, sequence: Option<u64>, result: Result<Reply, ApiError> },
    /// To the proposals: a command of the controller's own.
    Submit(Command),
    /// To the quorum: the balancer wants this change.
    ChangeVoters(VoterChange),
    /// To the queries: the balancer's response.
    QueryResult(Sender, BalanceResult),
}

pub(super) struct Context {
    pub(super) config: Config,
    /// The time of the latest input. It never decreases.
    pub(super) now_ms: u64,
    /// The wall clock minus `now_ms`, as of the last tick.
    pub(super) wall_offset_ms: i64,
    pub(super) consensus: Consensus,
    /// The times of Raft ticks that need no wake-up, [`TICK_MS`] apart. Each runs with the first input after its time.
    pub(super) deferred_ticks: Range<u64>,
    /// The output queue of `consensus`.
    pub(super) actions: Actions,
    pub(super) loader: Loader,
    pub(super) messages: VecDeque<Message>,
    pub(super) effects: VecDeque<Effect>,
    /// Whether an [`Effect::UpdatePeers`] is due.
    pub(super) is_peer_view_stale: bool,
}

impl Context {
    pub(super) fn new(now_ms: u64, config: Config, stored: Stored) -> Context {
        let settings = Settings {
            me: config.me,
            incarnation: config.incarnation.as_u64_pair().0,
            seed: config.seed,
            timing: config.quorum.timing,
            limits: config.limits,
            journal: config.journal,
        };
        let mut actions = Vec::new();
        let consensus = Consensus::new(settings, stored, now_ms, &mut actions);
        Context {
            config,
            now_ms,
            wall_offset_ms: 0,
            consensus,
            deferred_ticks: 0..0,
            actions,
            loader: Loader::default(),
            messages: VecDeque::new(),
            effects: VecDeque::new(),
            is_peer_view_stale: true,
        }
    }

    pub(super) fn advance(&mut self, now_ms: u64) {
        self.now_ms = self.now_ms.max(now_ms);
        while !self.deferred_ticks.is_empty() && self.deferred_ticks.start <= self.now_ms {
            self.consensus.tick(self.deferred_ticks.start, &mut self.actions);
            self.deferred_ticks.start += TICK_MS;
        }
    }

    pub(super) fn wall_ms(&self) -> i64 {
        self.wall_offset_ms.saturating_add_unsigned(self.now_ms)
    }

    pub(super) fn node_id(&self) -> i32 {
        self.config.me.node
    }

    pub(super) fn has_peer_listener(&self) -> bool {
        self.config.peer_address.is_some()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.consensus.role().part == Part::Leader
    }

    pub(super) fn image(&self) -> &Arc<Image> {
        self.loader.image()
    }

    pub(super) fn send(&mut self, message: Message) {
        self.messages.push_back(message);
    }

    /// Submits commands of the controller's own.
    pub(super) fn submit(&mut self, commands: impl IntoIterator<Item = Command>) {
        self.messages.extend(commands.into_iter().map(Message::Submit));
    }

    pub(super) fn emit(&mut self, effect: Effect) {
        self.effects.push_back(effect);
    }

    pub(super) fn report(&mut self, event: Event) {
        self.emit(Effect::Event(event));
    }

    pub(super) fn request(&mut self, to: i32, purpose: Purpose, body: Bytes, timeout_ms: u64) {
        let request = Request { code: purpose.code() as u16, timeout_ms, body };
        self.emit(Effect::Request { to, call: Call { to, purpose }, request });
    }

    pub(super) fn respond(&mut self, token: Token, body: &impl Serialize) {
        self.emit(Effect::Respond { token, body: Some(rpc::encode(body)) });
    }

    pub(super) fn drop_request(&mut self, token: Token) {
        self.emit(Effect::Respond { token, body: None });
    }
}
