//! Drives one pass: keeps it within the rate limit and the free disk space, and installs its outputs.

use super::Context;
use crate::cluster::config::CleanerConfig;
use crate::data_plane::replica::{Effect, Host};
use ringlog_storage::background::Debt;
use ringlog_storage::compaction::{Budget, Pass, PassStatus};
use ringlog_storage::store::{PartitionIx, VolumeIx};

/// The size of a step beside producers. A smaller one would not fill a turn at the device.
const BUSY_PIECES: usize = 2;
/// Its size on an idle disk, or at full debt.
const FULL_SPEED_PIECES: usize = 8;
/// A wait for the rate limit or for disk space is evaluated again after this time.
const RECHECK_NS: u64 = 100_000_000;
/// Outputs may use this much of the disk's reserve, so that a disk that is full of superseded records can recover.
const RESERVE_BYTES: u64 = 1 << 20;

pub(super) struct Running {
    pub ix: PartitionIx,
    pub volume: VolumeIx,
    /// `None` while a worker has it.
    pass: Option<Box<Pass>>,
    pub began_ns: u64,
    resume_ns: u64,
    /// The bytes read and written.
    pub io_bytes: (u64, u64),
}

impl Running {
    pub fn new(ix: PartitionIx, pass: Pass, now_ns: u64) -> Running {
        Running {
            ix,
            volume: pass.volume(),
            pass: Some(Box::new(pass)),
            began_ns: now_ns,
            resume_ns: now_ns,
            io_bytes: (0, 0),
        }
    }

    pub fn is_on_worker(&self) -> bool {
        self.pass.is_none()
    }

    /// An output that waits for a checkpoint needs no timer: the checkpoint's last job is an input.
    pub fn next_deadline(&self) -> Option<u64> {
        self.pass
            .as_ref()
            .filter(|pass| pass.status() == PassStatus::Working)
            .map(|_| self.resume_ns.div_ceil(1_000_000))
    }

    /// A worker has returned the pass. Returns the bytes that the step has read and written.
    pub fn on_step<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        config: &CleanerConfig,
        mut pass: Box<Pass>,
    ) -> (u64, u64) {
        let (now_ns, (read, written)) = (cx.now.monotonic_ns, pass.take_io_bytes());
        self.io_bytes = (self.io_bytes.0 + read, self.io_bytes.1 + written);
        cx.host.take_disk_headroom(pass.volume(), written);
        cx.host.with_cleaner_limits(|limits| limits.charge(now_ns, read + written, config.bytes_per_s));
        assert!(self.pass.replace(pass).is_none(), "one step runs at a time");
        (read, written)
    }

    /// Does what is due. Returns the pass once it has ended.
    pub fn advance<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        config: &CleanerConfig,
        debt: Debt,
    ) -> Option<Box<Pass>> {
        let pass = self.pass.as_mut()?;
        let is_wanted = config.passes_max > 0 && cx.cleanable(self.ix).is_some();
        if !(is_wanted && cx.logs.store.revalidate(self.ix, pass)) {
            pass.cancel();
            if pass.status() == PassStatus::Working {
                cx.out.push(Effect::Clean(self.pass.take()?, Budget { piece_bytes: 0, output_bytes: 0 }));
                return None;
            }
        }
        if pass.status() == PassStatus::Rewritten && cx.logs.store.install(self.ix, pass) {
            cx.out.push(Effect::Reschedule);
        }
        match pass.status() {
            PassStatus::Ended(_) => return self.pass.take(),
            PassStatus::Working if cx.now.monotonic_ns >= self.resume_ns => self.step(cx, config, debt),
            PassStatus::Working | PassStatus::Rewritten => {}
        }
        None
    }

    fn step<H: Host>(&mut self, cx: &mut Context<'_, H>, config: &CleanerConfig, debt: Debt) {
        let (now_ns, store) = (cx.now.monotonic_ns, &mut cx.logs.store);
        let mut wait_ns =
            cx.host.with_cleaner_limits(|limits| limits.charge(now_ns, 0, config.bytes_per_s)).unwrap_or(0);
        // The headroom falls as an output grows, so an output gets half of what there was. Producers keep the rest.
        let output_bytes = cx.host.disk_headroom(store.volume_of(self.ix)).max(RESERVE_BYTES);
        let pass = self.pass.take().expect("no step is running");
        assert!(pass.status() == PassStatus::Working, "an output is installed before the next step");
        let duplicated_bytes = store.duplicated_bytes();
        if duplicated_bytes > 0 && duplicated_bytes + pass.output_bytes() > output_bytes / 2 {
            store.release_replaced();
            wait_ns = RECHECK_NS;
        }
        if wait_ns > 0 {
            (self.pass, self.resume_ns) = (Some(pass), now_ns + wait_ns.min(RECHECK_NS));
            return cx.out.push(Effect::Reschedule);
        }
        let speed = if cx.host.is_disk_busy(cx.now) { debt.ratio() } else { 1.0 };
        let piece_bytes = config.piece_bytes * ((FULL_SPEED_PIECES as f64 * speed) as usize).max(BUSY_PIECES);
        let piece_bytes = piece_bytes.min((config.bytes_per_s / 10.0) as usize);
        cx.out.push(Effect::Clean(pass, Budget { piece_bytes, output_bytes }));
    }
}
