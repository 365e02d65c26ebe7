//! Gives gathered batches their frames: in a turn, or at once because another frame of their log must follow them.

use super::{Pending, Volume};
use crate::batch::BatchInfo;
use crate::disk::BLOCK;
use crate::partition::gathered::{self, Run};
use crate::partition::{FrameSink, PartitionLog};
use crate::store::gather::{Pace, TURN_RUNS_MAX};
use crate::store::logs::Logs;
use crate::store::{DIRECT_RUN_BYTES, PartitionIx};
use crate::wal::mutant::{self, Mutant};
use crate::wal::writer::{COMMIT_BYTES, CommitBuffer, WalWriter};

/// What a run has cost the drive.
struct Written {
    bytes: u64,
    is_direct: bool,
}

struct Sink<'a, B> {
    volume: &'a mut Volume<B>,
    ix: PartitionIx,
}

impl<B: CommitBuffer> FrameSink for Sink<'_, B> {
    type Buffer = B;

    #[inline]
    fn wal(&mut self) -> &mut WalWriter<B> {
        &mut self.volume.wal
    }

    #[inline]
    fn write_gathered(&mut self, log: &mut PartitionLog) {
        while log.direct.gathered.bytes > 0 {
            self.volume.write_run(self.ix, log, COMMIT_BYTES as u64, true);
        }
    }
}

impl<B: CommitBuffer> Volume<B> {
    /// What a log needs to write a frame.
    #[inline]
    pub fn sink(&mut self, ix: PartitionIx) -> impl FrameSink {
        Sink { volume: self, ix }
    }

    pub fn set_pace(&mut self, logs: &mut Logs, pace: Pace) {
        self.gather.set_pace(pace, &mut self.wal);
        if pace.gathering.is_none() {
            self.write_all_gathered(logs);
        }
    }

    /// Counts the next batch of a log, and returns whether to gather it.
    #[inline]
    pub(super) fn gathers(&mut self, log: &mut PartitionLog, info: &BatchInfo) -> bool {
        if self.gather.pace().gathering.is_none() {
            return false;
        }
        let (size, totals) = (info.size as u64, &mut self.gather.totals);
        // Its small batches would never make a run, and cost little. Those behind gathered ones must not overtake them.
        let is_quiet =
            log.direct.gathered.is_quiet_with(size, totals.appended) && log.direct.gathered.bytes == 0;
        // Only a frame with the whole marker ends a transaction.
        let is_marker = info.is_control() && !mutant::on(Mutant::MarkerGathered);
        let passes = is_quiet || is_marker || log.direct.gathered.is_exempt;
        totals.passed += if passes { size } else { 0 };
        !passes
    }

    /// Writes the runs that have waited longest, and lets all waiting commits start.
    pub fn take_turn(&mut self, logs: &mut Logs) {
        if let Some(size) = self.gather.pace().gathering {
            let (mut bytes, mut runs, mut has_carried) = (0, 0, false);
            while bytes < size.bytes
                && runs < TURN_RUNS_MAX
                && runs * size.operation_bytes < size.bytes
                && let Some((ix, log)) = self.pop_gathering(logs)
            {
                // The first direct write of a partition also carries what was logged before. Doing that for all partitions
                // in one round would stall the producers, so a turn takes one such write, on top of its size.
                let carried = log.active.carried_bytes(log.active.bytes - log.direct.gathered.bytes);
                let carries_much = carried > (size.bytes / 4).max(DIRECT_RUN_BYTES);
                // Readers leave the producers no time to make up for it, so then it waits until their queue fits a turn.
                let may_carry =
                    !has_carried && (!size.is_for_readers || self.wal.gathered_bytes() <= size.bytes);
                let written = self.write_run(ix, log, size.bytes, may_carry || !carries_much);
                has_carried |= written.is_direct && carries_much;
                bytes += written.bytes + if written.is_direct && !carries_much { carried } else { 0 };
                runs += u64::from(written.is_direct);
                if log.direct.gathered.bytes > 0 {
                    self.gather.queue.push_back(ix);
                }
            }
        }
        self.gather.end_turn(&mut self.wal);
    }

    /// Takes the log that has waited longest from the queue.
    fn pop_gathering<'a>(&mut self, logs: &'a mut Logs) -> Option<(PartitionIx, &'a mut PartitionLog)> {
        let is_waiting =
            |log: &PartitionLog| log.direct.gathered.bytes > 0 && log.directory.volume == self.ix;
        let ix = std::iter::from_fn(|| self.gather.queue.pop_front())
            .find(|ix| logs.get(*ix).is_some_and(is_waiting))?;
        Some((ix, &mut logs[ix]))
    }

    /// Gives the gathered batches of all logs their frames now.
    pub fn write_all_gathered(&mut self, logs: &mut Logs) {
        while let Some((ix, log)) = self.pop_gathering(logs) {
            self.sink(ix).write_gathered(log);
        }
    }

    /// Whether the checkpoint in progress waits for batches that have no frame yet.
    pub(super) fn awaits_gathered_batches(&self, logs: &Logs) -> bool {
        self.gather.queue.iter().filter_map(|ix| logs.get(*ix)).any(gathered::is_captured)
            && !mutant::on(Mutant::NoRoomForGathered)
    }

    fn write_run(
        &mut self,
        ix: PartitionIx,
        log: &mut PartitionLog,
        bytes_wanted: u64,
        may_go_direct: bool,
    ) -> Written {
        let (run, is_captured) = (Run::of(log, bytes_wanted), gathered::is_captured(log));
        let pending = |lsn, log: &PartitionLog, position, last: &BatchInfo| Pending {
            lsn,
            partition: ix,
            segment: log.active.base,
            position,
            end: last.last_offset() + 1,
            max_timestamp: last.max_timestamp,
            direct_bytes: 0,
        };
        let carried = log.active.carried_bytes(run.positions.start);
        let pays = run.bytes() >= self.gather.direct_bytes_min(carried).max(2 * run.direct_frame_bytes())
            || (run.bytes() < BLOCK as u64 && mutant::on(Mutant::RunWithinBlock));
        if pays {
            self.direct.give_share(log);
        }
        // The commit would have to wait for a background write, which waits for its own turn at the drive.
        let is_direct = pays
            && self.is_ready_for_direct(ix, log, run.bytes())
            && may_go_direct
            && !log.active.direct.is_written_in_background;
        if is_direct {
            self.direct.begin_due_run(ix, log, &mut self.wal);
            let lsn = run.write_direct(log, &mut self.wal);
            let last = run.batches.last().expect("a run has a batch");
            let max_timestamp = run.batches.iter().map(|info| info.max_timestamp).fold(i64::MIN, i64::max);
            let last = pending(lsn, log, run.positions.end, last);
            self.pending.push_back(Pending { max_timestamp, direct_bytes: run.bytes(), ..last });
        } else {
            let mut position = run.positions.start;
            for info in &run.batches {
                let lsn = run.write_batch(log, &mut self.wal, position..position + info.size as u64);
                position += info.size as u64;
                self.pending.push_back(pending(lsn, log, position, info));
            }
            self.gather.totals.logged += run.bytes();
        }
        if is_captured {
            self.cycle.on_captured_frame(log.coverage.last_lsn);
        }
        self.cycle.note_dirty(ix, log);
        self.gather.charge(run.bytes(), is_direct);
        Written { bytes: run.bytes() + if is_direct { run.direct_frame_bytes() } else { 0 }, is_direct }
    }
}
