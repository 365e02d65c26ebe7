//! The methods that change one log.

#[cfg(doc)]
use super::Event;
use super::{Appended, DIRECT_RUN_BYTES, LogSettings, PartitionIx, ReusePolicy, StartCause, Store, VolumeIx};
use crate::batch::Checked;
use crate::partition::{FrameSink, Target};
use crate::prefetch;
use crate::seed::Seed;
use crate::wal::writer::CommitBuffer;
use crate::wal::{Frame, Lsn};

/// The state of fewer logs stays in the CPU's caches.
const PREFETCH_LOGS_MIN: usize = 256;

impl<B: CommitBuffer> Store<B> {
    /// Changes a partition's settings, from the next append on.
    pub fn configure(&mut self, ix: PartitionIx, settings: LogSettings) {
        self.log_mut(ix).settings = settings;
    }

    /// Whether the next append must wait; starts reading the last block back where that is missing.
    /// [`Event::BlockLoaded`] follows then, or [`Event::Offline`]. Where it waits for a truncation, [`Event::Truncated`]
    /// follows, or [`Event::TruncationFailed`]. One to a partition that [is offline](Self::is_offline) waits for ever.
    pub fn must_wait(&mut self, ix: PartitionIx) -> bool {
        if self.log(ix).truncation.is_some() || self.log(ix).is_offline() || self.is_paused(ix) {
            return true;
        }
        if !self.log(ix).needs_block() {
            return false;
        }
        self.read_last_block(ix);
        true
    }

    /// Reads the last block of an [offline](Self::is_offline) partition again. If that succeeds, it takes appends again.
    pub fn retry_offline(&mut self, ix: PartitionIx) {
        if self.log(ix).is_offline() && self.log(ix).truncation.is_none() && !self.is_paused(ix) {
            self.read_last_block(ix);
        }
    }

    fn read_last_block(&mut self, ix: PartitionIx) {
        let (volume, log) = self.volume_and_log(ix);
        volume.last_blocks.load(ix, log, &mut volume.jobs);
    }

    /// The log gets a backlog, so its large batches go direct from the start.
    pub fn expect_backlog(&mut self, ix: PartitionIx) {
        let direct = &mut self.log_mut(ix).direct;
        direct.waiting_bytes = direct.waiting_bytes.max(2 * DIRECT_RUN_BYTES);
    }

    /// Whether the shard has so many logs that prefetching pays.
    #[must_use]
    pub fn wants_prefetch(&self) -> bool {
        self.shard.logs.live_count() >= PREFETCH_LOGS_MIN
    }

    /// Prefetches a log's own fields, well before an append.
    pub fn prefetch_log(&self, ix: PartitionIx) {
        self.shard.logs.get(ix).into_iter().for_each(prefetch::value);
    }

    /// Prefetches the lists that an append uses, while its batch is validated.
    pub fn prefetch_lists(&self, ix: PartitionIx) {
        if self.wants_prefetch() {
            let log = self.log(ix);
            log.tail.prefetch_lists();
            log.active.index.prefetch();
            prefetch::list_end(log.state.epochs.entries().last());
        }
    }

    /// Appends a batch. [`must_wait`](Self::must_wait) said no just before.
    pub fn append(
        &mut self,
        ix: PartitionIx,
        batch: &Checked<'_>,
        leader_epoch: i32,
        wall_ms: i64,
    ) -> Appended {
        let volume = self.volume_for_append(ix, batch);
        self.volumes[volume].append(&mut self.shard, ix, batch, leader_epoch, wall_ms, false)
    }

    /// As [`append`](Self::append), but at the volume's [`Pace`](super::Pace). A batch that waits for its frame gets the LSN
    /// [`Appended::GATHERED`], and only the log's durable offset shows when it is durable.
    pub fn append_or_gather(
        &mut self,
        ix: PartitionIx,
        batch: &Checked<'_>,
        leader_epoch: i32,
        wall_ms: i64,
    ) -> Appended {
        let volume = self.volume_for_append(ix, batch);
        self.volumes[volume].append(&mut self.shard, ix, batch, leader_epoch, wall_ms, true)
    }

    #[inline]
    fn volume_for_append(&self, ix: PartitionIx, batch: &Checked<'_>) -> usize {
        if self.wants_prefetch() {
            self.log(ix).tail.prefetch_chunk(batch.info.size);
        }
        self.volume_of(ix).index()
    }

    /// The log's batches are never gathered: other work waits for each of them.
    pub fn exempt_from_gathering(&mut self, ix: PartitionIx) {
        self.log_mut(ix).direct.gathered.is_exempt = true;
    }

    /// The bytes at a log's end that have no frame yet.
    #[must_use]
    pub fn gathered_bytes(&self, ix: PartitionIx) -> u64 {
        self.log(ix).direct.gathered.bytes
    }

    /// Whether a log still has records below `offset` that are not durable. A deleted or closed log has none.
    #[must_use]
    pub fn has_unsynced_below(&self, ix: PartitionIx, offset: i64) -> bool {
        self.shard.logs.live(ix).is_some_and(|log| log.durable_end < offset.min(log.end()))
    }

    /// The frame of a log's last durable batch, or 0.
    #[must_use]
    pub fn last_durable_append(&self, ix: PartitionIx) -> Lsn {
        self.log(ix).coverage.durable_append
    }

    /// Notes that leader epoch `epoch` begins at the log's end, before it has a record. Returns the frame to wait for
    /// before anybody is told; none where the epoch has begun already. An epoch below the log's latest is never begun.
    pub fn start_epoch(&mut self, ix: PartitionIx, epoch: i32) -> Option<Lsn> {
        assert!(self.log(ix).truncation.is_none(), "a log that is being cut has no leader here");
        let (volume, log) = self.volume_and_log(ix);
        let lsn = log.start_epoch(&mut volume.sink(ix), epoch)?;
        volume.cycle.note_dirty(ix, log);
        Some(lsn)
    }

    /// Notes the high watermark, which lies in the log and only moves forward, but for a truncation, which lowers it to
    /// the log's new end. Each one noted is a frame in the log: the caller says how often. Returns that frame; none
    /// where the watermark is not above the one noted before.
    pub fn note_high_watermark(&mut self, ix: PartitionIx, offset: i64) -> Option<Lsn> {
        let (volume, log) = self.volume_and_log(ix);
        if log.rejects_changes() {
            return None;
        }
        let lsn = log.note_high_watermark(&mut volume.sink(ix), offset)?;
        volume.cycle.note_dirty(ix, log);
        Some(lsn)
    }

    /// Notes whether records may count before they are durable. Until that is durable they may not, where they did not
    /// before; and as long as it is not, a crash leaves the log as one where they did. Nothing happens while the log is
    /// being cut.
    pub fn note_in_memory(&mut self, ix: PartitionIx, counts: bool) {
        let (volume, log) = self.volume_and_log(ix);
        if log.state.in_memory.is_some() != counts && log.truncation.is_none() && !log.rejects_changes() {
            volume.log_frame(ix, log, &Frame::InMemory { counts });
        }
    }

    /// As [`note_in_memory`](Self::note_in_memory), for records that the other replicas have on disk. Each ends the other.
    pub fn set_quorum_durability(&mut self, ix: PartitionIx, is_on: bool) {
        let (volume, log) = self.volume_and_log(ix);
        if log.state.quorum.is_some() != is_on && log.truncation.is_none() && !log.rejects_changes() {
            let frame = if is_on { Frame::QuorumDurability } else { Frame::InMemory { counts: false } };
            volume.log_frame(ix, log, &frame);
        }
    }

    /// Starts a new segment, so that the old one can be deleted by retention. Nothing happens to an empty one, nor
    /// while the log is being cut.
    pub fn roll(&mut self, ix: PartitionIx) {
        let (volume, log) = self.volume_and_log(ix);
        volume.roll(ix, log);
    }

    /// Moves the log start offset forward and lets go of the segments below it. Returns the frame to wait for
    /// before anybody is told. A log of which nothing is left goes on in a new segment where the old one takes much room, or
    /// the log was [offline](Self::is_offline).
    pub fn advance_start(&mut self, ix: PartitionIx, start: i64) -> Lsn {
        self.advance_start_for(ix, start, StartCause::Deletion)
    }

    /// As [`advance_start`](Self::advance_start). The cause decides whether the segments may be reused.
    pub fn advance_start_for(&mut self, ix: PartitionIx, start: i64, cause: StartCause) -> Lsn {
        let volume = self.volume_of(ix);
        self.volumes[volume.index()].advance_start(&mut self.shard, ix, start, cause)
    }

    /// A log reuses its expired segments only while it has a policy.
    pub fn set_reuse_policy(&mut self, ix: PartitionIx, policy: Option<ReusePolicy>) {
        self.log_mut(ix).directory.spares.set_policy(policy);
    }

    /// Deletes a partition: logged first, removed once that is durable. The handle is dead from now on. The key
    /// may be opened in the same volume again once the files are removed and a checkpoint covers the deletion.
    pub fn delete(&mut self, ix: PartitionIx) -> Lsn {
        self.cancel_move(ix);
        let key = self.log(ix).key;
        self.shard.logs.remove_key(&key);
        let volume = self.volume_of(ix);
        self.volumes[volume.index()].delete(&mut self.shard, ix)
    }

    /// Cuts the log so that only batches wholly below `to` stay; `to` is at least the log start. Should the log start
    /// lie inside a batch that goes, nothing stays and the log goes on at its start.
    ///
    /// Returns whether there is anything to cut: if so, [`Event::Truncated`] follows once the cut is durable, or
    /// [`Event::TruncationFailed`]. Until then [`must_wait`](Self::must_wait) says that appending must wait, the
    /// log's end is where it was until the cut is logged, and what is read beyond `to` may be gone at any time.
    ///
    /// # Panics
    /// When another truncation of the partition is under way.
    pub fn truncate(&mut self, ix: PartitionIx, to: i64) -> bool {
        assert!(to >= self.log(ix).state.start, "nothing below the log start is cut: it restarts there");
        if to >= self.log(ix).end() {
            return false;
        }
        self.request_truncation(ix, Target::Below(to), true);
        true
    }

    /// Drops all of the log and lets it go on at `start`: for a follower that has nothing of its leader's log. Only this
    /// takes the log start back: where it lay inside a batch of the leader's, the log begins anew with that batch.
    /// [`Event::Truncated`] follows as for [`truncate`](Self::truncate).
    ///
    /// # Panics
    /// When a truncation of the partition is under way.
    pub fn restart_at(&mut self, ix: PartitionIx, start: i64) {
        self.request_truncation(ix, Target::Restart(start), true);
    }

    /// As [`restart_at`](Self::restart_at), with the state of a [valid](Seed::is_valid) seed.
    pub fn restart_with(&mut self, ix: PartitionIx, seed: Seed) {
        self.request_truncation(ix, Target::Seed(seed), true);
    }

    /// Empties the log of a replica that has moved away. It is a [restart](Self::restart_at) at offset 0 that does not speed
    /// up flushes. A replica that is assigned back meanwhile waits for the current checkpoint at its normal pace.
    pub fn discard(&mut self, ix: PartitionIx) {
        self.request_truncation(ix, Target::Restart(0), false);
    }

    fn request_truncation(&mut self, ix: PartitionIx, target: Target, is_urgent: bool) {
        self.moves.restart(&mut self.shard, ix);
        self.end_appends(ix);
        let (volume, log) = self.volume_and_log(ix);
        volume.truncations.request(ix, log, target, is_urgent);
    }

    /// A truncation or a move begins. It waits for the log's writes, so those must not wait for a turn.
    pub(super) fn end_appends(&mut self, ix: PartitionIx) {
        let (volume, log) = self.volume_and_log(ix);
        volume.sink(ix).write_gathered(log);
    }

    /// Says that the segment with this offset is damaged, before a truncation that removes it for that: its file is kept
    /// in `stray/damaged/`, one for each partition. The other removed segments are kept as files of the repair.
    pub fn keep_damaged(&mut self, ix: PartitionIx, offset: i64) {
        let segment = self.segment_start(ix, offset);
        self.log_mut(ix).damage.segment = Some(segment);
    }

    /// Begins to move a log to another volume, and deletes any copy that is there. [`Event::BlockLoaded`] follows each change
    /// of phase, and the end. A truncation or a new compaction pass restarts the copy.
    pub fn begin_move(&mut self, ix: PartitionIx, target: VolumeIx) {
        self.moves.begin(&mut self.shard, &mut self.volumes[target.index()], ix);
    }

    /// Sets how many more bytes a move may copy before its pause, rounded up to a block. At first there is no limit.
    pub fn set_move_budget(&mut self, ix: PartitionIx, bytes: u64) {
        self.moves.set_budget(ix, bytes);
    }

    /// [Pauses](Self::is_paused) a log whose move has caught up.
    pub fn pause_move(&mut self, ix: PartitionIx) {
        self.end_appends(ix);
        self.moves.pause(&mut self.shard, ix);
    }

    /// Switches a log whose move is ready to the target, and deletes the source. Its earlier LSNs are durable, and mean
    /// nothing from now on.
    pub fn finish_move(&mut self, ix: PartitionIx) {
        self.moves.finish(&mut self.shard, &mut self.volumes, ix);
    }

    /// Ends a log's move, if it has one, and deletes the target.
    pub fn cancel_move(&mut self, ix: PartitionIx) {
        self.moves.cancel(&mut self.shard, &mut self.volumes, ix);
    }
}
