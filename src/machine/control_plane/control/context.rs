//! The state that every part of a node uses.

use super::loader::Loader;
use super::rpc::{self, Call, Purpose, Request};
use super::{Config, Effect, Event, Token};
use crate::cluster::metadata::Image;
use crate::control_plane::consensus::log::Stored;
use crate::control_plane::consensus::{Actions, Consensus, Part, Settings, TICK_MS};
use bytes::Bytes;
use serde::Serialize;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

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
