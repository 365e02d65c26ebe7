//! Bounds the Raft log. When the file has grown by `snapshot_bytes`, or a change is older than `snapshot_interval_ms`, the
//! host encodes the image, and consensus switches to a new file that starts after the snapshot.

use super::Effect;
use super::context::Context;
use crate::control_plane::consensus::{Action, Persist, SnapshotPoint, Write};
use bytes::Bytes;
use std::sync::Arc;

pub(super) struct Snapshots {
    /// The size of the log file, as last reported.
    log_bytes: u64,
    /// The size beyond which the next snapshot is due. `None` while one is being encoded or written.
    due_bytes: Option<u64>,
    /// The number of the write that switches to a new file, until it is durable.
    switch: Option<u64>,
    /// The time of the oldest change that is in no snapshot.
    dirty_since_ms: Option<u64>,
    is_stopped: bool,
}

impl Snapshots {
    pub(super) fn new(cx: &Context, log_bytes: u64) -> Snapshots {
        let due_bytes = Some(log_bytes + cx.config.quorum.snapshot_bytes);
        Snapshots { log_bytes, due_bytes, switch: None, dirty_since_ms: None, is_stopped: false }
    }

    pub(super) fn on_image_changed(&mut self, cx: &Context) {
        self.dirty_since_ms.get_or_insert(cx.now_ms);
    }

    pub(super) fn on_write(&mut self, persist: &Persist) {
        if matches!(persist.write, Write::Switch { .. }) {
            self.switch = Some(persist.number);
        }
    }

    pub(super) fn on_persisted(&mut self, cx: &Context, number: u64, log_bytes: u64) {
        self.log_bytes = log_bytes;
        if self.switch.take_if(|switch| *switch <= number).is_some() {
            self.schedule_next(cx);
        }
    }

    /// The size is checked here too, because run counters make the file grow while nothing is applied.
    pub(super) fn tick(&mut self, cx: &mut Context, log_bytes: u64) {
        self.log_bytes = log_bytes;
        self.bound_log(cx);
        let age = self.dirty_since_ms.zip(cx.config.quorum.snapshot_interval_ms);
        if !self.is_in_progress() && age.is_some_and(|(since_ms, max_ms)| cx.now_ms >= since_ms + max_ms) {
            self.begin(cx);
        }
    }

    /// Starts a new file if the log has grown too much. The last snapshot is reused if it is still current.
    pub(super) fn bound_log(&mut self, cx: &mut Context) {
        if self.is_stopped || self.due_bytes.is_none_or(|due_bytes| self.log_bytes <= due_bytes) {
            return;
        }
        if cx.consensus.renew_log(&mut cx.actions) {
            self.due_bytes = None;
        } else {
            self.begin(cx);
        }
    }

    pub(super) fn begin(&mut self, cx: &mut Context) {
        let Some(point) = cx.consensus.snapshot_point().filter(|_| !self.is_stopped) else { return };
        assert_eq!(point.index, cx.loader.applied_index(), "the image is that of the snapshot point");
        (self.due_bytes, self.dirty_since_ms) = (None, None);
        cx.emit(Effect::EncodeSnapshot { point, image: Arc::clone(cx.image()) });
    }

    pub(super) fn on_encoded(&mut self, cx: &mut Context, point: SnapshotPoint, data: Bytes) {
        let before = cx.actions.len();
        cx.consensus.compact(point, data, &mut cx.actions);
        // Consensus discards the snapshot if the leader's came first or the disk is full.
        if !cx.actions[before..].iter().any(|action| matches!(action, Action::Persist(_))) {
            self.schedule_next(cx);
        }
    }

    fn schedule_next(&mut self, cx: &Context) {
        self.due_bytes = Some(self.log_bytes + cx.config.quorum.snapshot_bytes);
    }

    pub(super) fn stop(&mut self) {
        self.is_stopped = true;
    }

    pub(super) fn is_in_progress(&self) -> bool {
        self.due_bytes.is_none()
    }
}
