//! When a node has to tick next. Raft counts a tick every [`TICK_MS`], but an idle node wakes only for one that can have an
//! effect. An idle single node needs no Raft ticks, and sleeps until its next timeout.

use super::context::Context;
use crate::control_plane::consensus::TICK_MS;
use std::ops::Range;

/// The longest time between two ticks of an idle single node.
const IDLE_TICK_MS: u64 = 1_000;
/// The longest time between two ticks of an idle node of a cluster.
const DEFERRED_TICK_MS_MAX: u64 = 10 * TICK_MS;

/// Its methods take `idle_until_ms`: the node's next timeout if the node is idle, else `None`.
pub(super) struct TickSchedule {
    next_ms: u64,
}

impl TickSchedule {
    pub(super) fn new(now_ms: u64) -> TickSchedule {
        TickSchedule { next_ms: now_ms }
    }

    pub(super) fn next_ms(&self) -> u64 {
        self.next_ms
    }

    /// Moves the next tick forward, because an idle single node would not tick for up to a second.
    pub(super) fn tick_soon(&mut self, cx: &Context) {
        self.next_ms = self.next_ms.min(cx.now_ms + TICK_MS);
    }

    /// Plans the tick after the one that has just run.
    pub(super) fn plan(&mut self, cx: &mut Context, idle_until_ms: Option<u64>) {
        let now_ms = cx.now_ms;
        let is_alone = !cx.has_peer_listener() && cx.consensus.members().directories.len() == 1;
        if let Some(timeout_ms) = idle_until_ms.filter(|_| is_alone) {
            cx.deferred_ticks = 0..0;
            self.next_ms = timeout_ms.clamp(now_ms + 1, now_ms + IDLE_TICK_MS);
        } else {
            self.next_ms = now_ms + DEFERRED_TICK_MS_MAX;
            cx.deferred_ticks = now_ms + TICK_MS..self.next_ms;
            self.limit_deferred(cx, idle_until_ms);
        }
    }

    /// Moves the next tick forward to the first one that can have an effect.
    #[inline]
    pub(super) fn limit_deferred(&mut self, cx: &mut Context, idle_until_ms: Option<u64>) {
        let Range { start, end } = cx.deferred_ticks;
        if start < end {
            let ticks = idle_until_ms.map_or(0, |timeout_ms| {
                cx.consensus.deferrable_ticks().min(timeout_ms.saturating_sub(start).div_ceil(TICK_MS))
            });
            cx.deferred_ticks.end = end.min(start + ticks * TICK_MS);
            self.next_ms = self.next_ms.min(cx.deferred_ticks.end);
        }
    }
}
