//! A broker whose disk is stalled, or that cannot reach the controller, does not advance its metadata log. Its shards would
//! keep leading partitions that have moved to other brokers. It fetches the committed entries from a peer instead, for the
//! shards alone.

use super::broker::lifecycle::BrokerLifecycle;
use super::context::Context;
use super::rpc::{self, Purpose};
use super::{Effect, Isolation, Sample, Stage, Token};
use crate::cluster::metadata::BrokerState;

/// A write to the metadata log, or the arrival of an entry, that takes this long counts as stalled.
const STALLED_MS: u64 = 500;
const FETCH_INTERVAL_MS: u64 = 100;
const FETCH_TIMEOUT_MS: u64 = 1_000;
/// The most bytes of entries in one response.
const FETCH_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Lookahead {
    next_fetch_ms: u64,
    /// Selects the peer.
    turn: usize,
    last_leader: Option<i32>,
    isolation: Isolation,
    /// Since when the controller reports this broker as fenced, and the metadata here does not.
    stale_since_ms: Option<u64>,
}

impl Lookahead {
    /// Fetches from the leader, or from the other nodes in turn if this node leads or reaches no leader.
    pub(super) fn tick(&mut self, cx: &mut Context, sample: &Sample<'_>, lifecycle: &BrokerLifecycle) {
        let is_out_of_touch = lifecycle.has_served() && !lifecycle.is_in_touch(cx);
        self.publish_isolation(cx, lifecycle, is_out_of_touch);
        self.last_leader = cx.consensus.role().leader.or(self.last_leader);
        let is_log_stalled =
            cx.consensus.writes_since_ms().is_some_and(|since| cx.now_ms >= since + STALLED_MS);
        if !(is_log_stalled || sample.disk.is_hung() || is_out_of_touch) || cx.now_ms < self.next_fetch_ms {
            return;
        }
        self.next_fetch_ms = cx.now_ms + FETCH_INTERVAL_MS;
        let leader = cx.consensus.role().leader.filter(|leader| *leader != cx.node_id() && !is_out_of_touch);
        self.turn += 1;
        // A large response from the controller could get stuck, and those to heartbeats behind it.
        let peers =
            sample.connected.iter().copied().filter(|id| !is_out_of_touch || Some(*id) != self.last_leader);
        let next = || peers.clone().nth(self.turn % peers.clone().count().max(1));
        if let Some(to) = leader.or_else(next) {
            cx.request(to, Purpose::Fetch, rpc::encode(&cx.loader.newest_index()), FETCH_TIMEOUT_MS);
        }
    }

    fn publish_isolation(&mut self, cx: &mut Context, lifecycle: &BrokerLifecycle, is_out_of_touch: bool) {
        let is_fenced =
            || cx.loader.newest().broker(cx.node_id()).is_some_and(|it| it.state == BrokerState::Fenced);
        let is_stale = lifecycle.has_served() && lifecycle.stage() == Stage::Fenced && !is_fenced();
        self.stale_since_ms = is_stale.then(|| self.stale_since_ms.unwrap_or(cx.now_ms));
        let isolation = match is_out_of_touch {
            _ if self.stale_since_ms.is_some_and(|since_ms| cx.now_ms >= since_ms + STALLED_MS) => {
                Isolation::Stale
            }
            false => Isolation::None,
            // No shard gets a new image until the stuck one has applied the last.
            true if lifecycle.is_stuck() => Isolation::Stale,
            true if is_fenced() => Isolation::Fenced,
            true => Isolation::NoController,
        };
        if std::mem::replace(&mut self.isolation, isolation) != isolation {
            cx.emit(Effect::SetIsolation(isolation));
        }
    }
}

/// Responds to a peer's fetch of the entries after `index`.
pub(super) fn serve(cx: &mut Context, token: Token, index: u64) {
    cx.respond(token, &cx.consensus.applied_after(index, FETCH_BYTES_MAX));
}
