//! A broker whose disk is stalled cannot append to the metadata log, so its shards would keep leading partitions that have
//! moved to other brokers. It fetches the committed entries from a peer instead, for the shards alone.

use super::context::Context;
use super::rpc::{self, Purpose};
use super::{Sample, Token};

/// A write to the metadata log that takes this long counts as stalled.
const STALLED_MS: u64 = 500;
const FETCH_INTERVAL_MS: u64 = 100;
const FETCH_TIMEOUT_MS: u64 = 1_000;
/// The most bytes of entries in one response.
const FETCH_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Lookahead {
    next_fetch_ms: u64,
}

impl Lookahead {
    /// Fetches from the leader, or from the other nodes in turn if this node leads or knows no leader.
    pub(super) fn tick(&mut self, cx: &mut Context, sample: &Sample<'_>) {
        let is_log_stalled =
            cx.consensus.writes_since_ms().is_some_and(|since| cx.now_ms >= since + STALLED_MS);
        if !(is_log_stalled || sample.disk.is_stalled) || cx.now_ms < self.next_fetch_ms {
            return;
        }
        self.next_fetch_ms = cx.now_ms + FETCH_INTERVAL_MS;
        let leader = cx.consensus.role().leader.filter(|leader| *leader != cx.node_id());
        let turn =
            usize::try_from(cx.now_ms / FETCH_INTERVAL_MS).unwrap_or(0) % sample.connected.len().max(1);
        if let Some(to) = leader.or_else(|| sample.connected.get(turn).copied()) {
            cx.request(to, Purpose::Fetch, rpc::encode(&cx.loader.newest_index()), FETCH_TIMEOUT_MS);
        }
    }
}

/// Responds to a peer's fetch of the entries after `index`.
pub(super) fn serve(cx: &mut Context, token: Token, index: u64) {
    cx.respond(token, &cx.consensus.applied_after(index, FETCH_BYTES_MAX));
}
