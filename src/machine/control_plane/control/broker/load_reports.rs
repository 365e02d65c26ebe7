//! When this broker reports the sizes of its logs to the balancer.

use crate::control_plane::balance::can_move_replicas;
use crate::control_plane::control::Effect;
use crate::control_plane::control::context::Context;

/// The interval for the logs that are being moved.
const MOVING_INTERVAL_MS: u64 = 1_000;
/// The wait after a report that no active controller has taken.
const RETRY_MS: u64 = 250;
pub(crate) const REPORT_TIMEOUT_MS: u64 = 5_000;

#[derive(Default)]
pub(crate) struct LoadReports {
    /// The term of the last full report. A new controller knows no loads.
    term: u64,
    next_full_ms: u64,
    next_moving_ms: u64,
}

impl LoadReports {
    #[inline]
    pub(crate) fn tick(&mut self, cx: &mut Context) {
        let (image, role, me) = (cx.image(), cx.consensus.role(), cx.node_id());
        let is_full_due = cx.now_ms >= self.next_full_ms || role.term != self.term;
        if !is_full_due && cx.now_ms < self.next_moving_ms {
            return;
        }
        let has_choices = can_move_replicas(image) || cx.config.shards > 1;
        if !has_choices || role.leader.is_none() || !cx.loader.has_shards() {
            return;
        }
        self.next_moving_ms = cx.now_ms + MOVING_INTERVAL_MS;
        if is_full_due {
            let interval_ms = image.balance_config(me, &cx.config.settings).interval_ms();
            (self.term, self.next_full_ms) = (role.term, cx.now_ms + interval_ms);
        }
        if is_full_due || image.moving().any(|(_, it)| it.leader == Some(me) || it.adding.contains(&me)) {
            cx.emit(Effect::SampleLoad { only_moving: !is_full_due });
        }
    }

    pub(crate) fn on_response(&mut self, cx: &Context, is_taken: bool) {
        if !is_taken {
            self.next_full_ms = self.next_full_ms.min(cx.now_ms + RETRY_MS);
        }
    }
}
