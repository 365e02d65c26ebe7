//! The store's side of [compaction](crate::compaction): begins passes, and swaps their outputs into the logs.

use super::{PartitionIx, Store};
use crate::checkpoint::SegmentState;
use crate::compaction::mutant::{self, Mutant};
use crate::compaction::{CompactionState, Filter, Input, Pass, PassOptions, PassStatus};
use crate::partition::PartitionLog;
use crate::wal::Frame;
use crate::wal::writer::CommitBuffer;

/// A pass ends early rather than hold the aborted ranges of more files than about this in memory.
const ABORTED_FILES_MAX: usize = 128;

impl<B: CommitBuffer> Store<B> {
    /// A log's compaction state.
    #[must_use]
    pub fn compaction_state(&self, ix: PartitionIx) -> &CompactionState {
        &self.log(ix).state.compaction
    }

    /// The sealed segments, oldest first.
    pub fn sealed_segments(&self, ix: PartitionIx) -> impl Iterator<Item = &SegmentState> {
        self.log(ix).sealed.iter()
    }

    /// Whether a segment was rolled and is not sealed yet.
    #[must_use]
    pub fn is_sealing(&self, ix: PartitionIx) -> bool {
        !self.log(ix).rolled.is_empty()
    }

    /// The segment that is appended to.
    #[must_use]
    pub fn active_segment(&self, ix: PartitionIx) -> SegmentState {
        self.log(ix).active.state()
    }

    /// Logs the purge offset that holds for the records that are appended next.
    pub fn set_purge_offset(&mut self, ix: PartitionIx, offset: i64) {
        let (volume, log) = self.volume_and_log(ix);
        volume.log_frame(ix, log, &Frame::PurgeOffset { offset });
    }

    /// Begins a pass. It must be run until it has ended, and then be given to [`end_pass`](Self::end_pass).
    pub fn begin_pass(&mut self, ix: PartitionIx, options: PassOptions) -> Pass {
        self.moves.restart(&mut self.shard, ix);
        let mut aborted = self.aborted(ix, 0..options.end_offset);
        let end_offset = aborted
            .end_of_files(ABORTED_FILES_MAX)
            .map_or(options.end_offset, |end| end.min(options.end_offset));
        aborted.end_at(end_offset);
        let hash_key = [self.shard.random.draw(), self.shard.random.draw()];
        let log = self.change_compaction(ix);
        assert!(log.cleaning.pass_cuts.replace(log.cuts).is_none(), "a log has one pass at a time");
        assert!(
            log.sealed.back().is_some_and(|last| options.end_offset <= last.end),
            "a pass reads sealed segments"
        );
        let state = &mut log.state.compaction;
        assert!(
            options.purge_offset <= state.clean_offset,
            "a tombstone outlives the values that it deletes"
        );
        state.purge_offset = state.purge_offset.max(options.purge_offset);
        state.last_revision = state.last_revision.checked_add(1).expect("a log has fewer than 2^32 passes");
        let start = state.clean_offset.max(log.sealed[0].base);
        let producers = (&log.state.producers, options.high_watermark);
        let filter =
            Filter::new(start..end_offset.max(start), state.purge_offset, aborted, producers, hash_key);
        let input = |segment: &SegmentState| Input {
            path: state.segment(segment.base).log_file(&log.key),
            segment: *segment,
            epochs: log.state.epochs.within(segment.base..segment.end),
        };
        let inputs = log.sealed.iter().map(input).collect();
        Pass::new(
            log.directory.volume,
            log.key,
            options,
            log.settings.segment_bytes,
            state.last_revision,
            filter,
            inputs,
        )
    }

    /// Whether a pass still applies to its log. Call it before every other use of the pass, and cancel the pass if not.
    pub fn revalidate(&self, ix: PartitionIx, pass: &mut Pass) -> bool {
        let log = self.log(ix);
        pass.first_segment = log.first_segment();
        let is_truncated = log.truncation.is_some() || log.cleaning.pass_cuts != Some(log.cuts);
        log.deleted.is_none() && !is_truncated && !pass.has_lost_input()
    }

    /// Replaces segments with the pass's output. Returns false while a checkpoint has captured the log.
    pub fn install(&mut self, ix: PartitionIx, pass: &mut Pass) -> bool {
        assert!(self.revalidate(ix, pass), "the pass applies to the log");
        if self.log(ix).coverage.capture.is_some() {
            return false;
        }
        let (output, log) = (pass.take_output(), self.change_compaction(ix));
        let [first, after] =
            [output.base, output.end].map(|offset| log.sealed.partition_point(|s| s.base < offset));
        assert_eq!(
            (log.sealed[first].base, log.sealed[after - 1].end),
            (output.base, output.end),
            "an output replaces whole segments"
        );
        let state = &mut log.state.compaction;
        log.cleaning.on_replaced(
            log.sealed.drain(first..after).flat_map(|input| state.segment(input.base).files(&log.key)),
            output.bytes,
        );
        log.sealed.insert(first, output);
        state.revisions.retain(|base, _| !(output.base..output.end).contains(base));
        state.revisions.insert(output.base, pass.revision);
        state.rewritten_end = state.rewritten_end.max(output.end);
        let freed = log.tail.forget_before(output.end);
        if mutant::on(Mutant::InputsRemovedEarly) && log.cleaning.on_checkpoint(0) {
            self.volume_and_log(ix).0.removals.remove_replaced(ix);
        }
        self.shard.memory.release(freed);
        self.with_replaced.insert(ix);
        self.volume_and_log(ix).0.cycle.has_replaced = true;
        true
    }

    /// Ends a pass. If it has succeeded, the clean offset moves.
    pub fn end_pass(&mut self, ix: PartitionIx, pass: &Pass, wall_ms: i64) {
        let PassStatus::Ended(result) = pass.status() else { panic!("the pass has not ended") };
        self.log_mut(ix).cleaning.pass_cuts = None;
        if result.is_ok() {
            let (state, findings) = (&mut self.change_compaction(ix).state.compaction, pass.filter.findings);
            state.advance(pass.filter.mapped.end, wall_ms, pass.options.delete_retention_ms);
            state.first_tombstone = findings.first_tombstone;
            state.undecodable_batches = findings.undecodable_batches;
            state.last_pass_ms = Some(wall_ms);
            self.log_mut(ix).state.transactions.aborted.forget_below(pass.filter.mapped.end);
        }
    }

    /// The size of the outputs whose inputs still wait for a checkpoint or for their removal.
    pub fn duplicated_bytes(&mut self) -> u64 {
        let bytes =
            |ix: &PartitionIx| self.shard.logs.get(*ix).map_or(0, |log| log.cleaning.duplicated_bytes());
        self.with_replaced.retain(|ix| bytes(ix) > 0);
        self.with_replaced.iter().map(bytes).sum()
    }

    /// Begins a checkpoint now if replaced segments wait for one.
    pub fn release_replaced(&mut self) {
        for volume in self.volumes.iter_mut().filter(|volume| volume.cycle.has_replaced) {
            volume.begin_checkpoint(&mut self.shard);
        }
    }

    /// A log whose compaction state is about to change without a frame. The next checkpoint includes it.
    fn change_compaction(&mut self, ix: PartitionIx) -> &mut PartitionLog {
        let (volume, log) = self.volume_and_log(ix);
        log.cleaning.changes += 1;
        volume.cycle.note_dirty(ix, log);
        log
    }
}
