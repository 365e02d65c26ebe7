//! The follower's side: what its logs are asked for, and what comes of the answers.

use super::action::{Action, Actions, Lane, Leader};
use super::intake::{ReserveUse, Space};
use super::message::{Ask, DurableEnd, FetchFrom, Head, Mark, Tell};
use super::mutant::{self, Mutant};
use super::parting::{self, Log, Step};
use super::position::{AppendPosition, WalPosition};
use super::replication::{Place, Replication};
use bytes::{Buf, Bytes};
use ringlog_storage::batch::{self, BatchInfo};
use ringlog_storage::store::{PartitionIx, StartCause, Store};
use ringlog_storage::wal::writer::CommitBuffer;
use std::collections::VecDeque;

/// A smaller copy is not worth the preallocation for direct writes.
const BACKLOG_BYTES_MIN: u64 = 16 << 20;

/// How far the following of a partition has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// It is asked for as soon as its leader is connected and the log can take something.
    Waits,
    /// It is asked for under this slot.
    Follows(u64),
    /// Its log is being cut; then it is asked for.
    Cuts,
    /// The leader refused, or had no answer: it is asked for at the next look.
    Later,
}

/// A partition that another broker leads.
#[derive(Debug)]
pub(super) struct Following {
    pub leader: Leader,
    pub epoch: i32,
    /// Whether the log counted when this broker began to follow so: it was in sync, or eligible.
    pub counts: bool,
    pub stage: Stage,
    /// The partition is under min ISR, so this replica is not paced.
    pub is_urgent: bool,
    /// Bytes per offset in the last batch that was copied out of sync.
    pub offset_bytes: u64,
    /// The leader's purge offset, as of the last message of the current slot.
    pub leader_purge_offset: i64,
    /// Whether records have arrived in the current slot.
    pub has_received: bool,
    /// The log begins anew with the batch that holds this offset, once it has come.
    anew: Option<i64>,
    /// The truncation that the store is carrying out, kept to check its result. The next fetch clears it.
    planned: Option<Step>,
    /// The log is empty, and the leader had all that was deleted of it, too.
    is_compared: bool,
    /// What the leader told last: the log may not reach that far yet.
    mark: Mark,
    /// Whether the leader has sent a mark yet.
    has_mark: bool,
    /// Where the leader is told, or will be, that the log starts.
    told_start: i64,
    /// Records that wait for the log's last block, for room on the disk, or for their turn as a copy.
    held: VecDeque<(Mark, Bytes)>,
    /// Records or a log start of the current slot were dropped, because the log is paused or its volume is isolated. Later
    /// records are dropped too, until the next fetch. The slot stays: the leader's log start is what frees a full volume.
    must_refetch: bool,
}

impl Following {
    pub fn new(leader: Leader, epoch: i32, counts: bool) -> Following {
        Following {
            leader,
            epoch,
            counts,
            stage: Stage::Waits,
            is_urgent: false,
            offset_bytes: 0,
            leader_purge_offset: 0,
            has_received: false,
            anew: None,
            planned: None,
            is_compared: false,
            mark: Mark { high_watermark: 0, log_start: 0 },
            has_mark: false,
            told_start: 0,
            held: VecDeque::new(),
            must_refetch: false,
        }
    }

    /// Whether nothing that the log has will stay.
    pub fn begins_anew(&self) -> bool {
        self.anew.is_some()
    }

    /// Acknowledged records that the log lacks which ends there, as far as the leader told.
    pub fn lacks(&self, end: i64) -> u64 {
        u64::try_from(self.mark.high_watermark - end).unwrap_or(0)
    }

    /// Whether a log with this end is known to have reached the leader's high watermark.
    pub fn has_caught_up(&self, end: i64) -> bool {
        self.has_mark && !self.begins_anew() && self.lacks(end) == 0
    }

    /// Whether received records wait until the log accepts them.
    pub fn holds_records(&self) -> bool {
        !self.held.is_empty()
    }

    pub fn held_bytes(&self) -> u64 {
        self.held.iter().map(|(_, records)| records.len() as u64).sum()
    }

    /// The log restarts with a seed, and then fetches from there.
    pub fn await_seed(&mut self) {
        self.begin_again();
        (self.anew, self.stage) = (None, Stage::Cuts);
    }

    /// Nothing that came counts any more, nor what was asked for. That the log is to begin anew stays true.
    pub fn begin_again(&mut self) {
        let (anew, is_urgent) = (self.anew, self.is_urgent);
        *self = Following { anew, is_urgent, ..Following::new(self.leader, self.epoch, self.counts) };
    }
}

impl Replication {
    /// The partition is not followed any more.
    pub(super) fn stop_following(&mut self, ix: PartitionIx, following: &Following, out: &mut Actions) {
        let Some(link) = self.links.get_mut(&following.leader) else { return };
        if let Stage::Follows(slot) = following.stage {
            link.leave(slot);
            self.talkative.insert(following.leader);
        }
        link.taken += following.held_bytes();
        link.parts.remove(&ix);
        if link.parts.is_empty() {
            self.links.remove(&following.leader);
            self.steps.resets.remove(&following.leader);
            out.push(Action::HangUp(following.leader));
        }
    }

    /// Asks for the records behind a log's end, if its leader is connected.
    pub(super) fn ask_for<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &Store<B>) {
        let Some(replica) = self.replicas.get_mut(&ix) else { return };
        let durable_end = replica.end(ix, store);
        let Place::Following(following) = &mut replica.place else { return };
        let Some(link) = self.links.get_mut(&following.leader) else { return };
        if let Stage::Follows(slot) = following.stage {
            link.leave(slot);
        }
        link.taken += following.held.drain(..).map(|(_, records)| records.len() as u64).sum::<u64>();
        self.talkative.insert(following.leader);
        if store.is_truncating(ix) {
            following.stage = Stage::Cuts;
            return;
        }
        (following.stage, following.planned) = (Stage::Waits, None);
        // What came for a log that takes nothing would be held. A leader sends only so much ahead of what is taken: in the end
        // nothing for any partition.
        if !link.is_up || (store.is_offline(ix) && following.anew.is_none()) {
            return;
        }
        let slot = self.next_slot;
        self.next_slot += 1;
        let (start, end) = (store.start_offset(ix), store.end_offset(ix));
        // Of the last record: an epoch may have begun here and written none. Where every record was deleted, and nobody counts on
        // that, the latest one is told all the same: they may have been another history's. A log that began anew may know none,
        // and is compared as if it were of the first.
        let last = if end > start {
            store.epochs(ix).epoch_at(end - 1)
        } else if start == 0 || following.counts || following.is_compared {
            None
        } else {
            Some(store.epochs(ix).latest().map_or(0, |latest| latest.epoch))
        };
        let last_epoch = if mutant::on(Mutant::NeverParts) { -1 } else { last.unwrap_or(-1) };
        let (key, leader_epoch) = (replica.key, following.epoch);
        let fetch = match following.anew {
            None => FetchFrom { slot, key, leader_epoch, offset: end, last_epoch, durable_end },
            Some(offset) => FetchFrom { slot, key, leader_epoch, offset, last_epoch: -1, durable_end: -1 },
        };
        link.fetches.insert(slot, fetch);
        link.slots.insert(slot, ix);
        following.stage = Stage::Follows(slot);
        (following.told_start, following.must_refetch) = (0, false);
        (following.leader_purge_offset, following.has_received) = (0, false);
        replica.told_epoch = following.epoch;
        self.intake.receipts.on_unsynced(ix, replica, store);
    }

    /// Records of a followed partition have come. Where they are damaged, or not what comes next, the leader is told, and they
    /// are asked for again.
    pub fn take_records<B: CommitBuffer>(
        &mut self,
        leader: Leader,
        head: Head,
        records: &[u8],
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) {
        let Some(link) = self.links.get_mut(&leader) else { return };
        self.talkative.insert(leader);
        // Said before the follower asked anew.
        let Some(ix) = link.slots.get(&head.slot).copied() else {
            link.taken += records.len() as u64;
            return;
        };
        self.following(ix).expect("a slot belongs to a followed partition").has_received = true;
        if !self.defer_records((leader, ix), head, records, store, out) {
            self.append_or_hold(ix, head.mark, records, (store, wall_ms), out);
        }
    }

    /// Appends the next records of a partition's current slot, and holds those that the log does not accept yet.
    pub(super) fn append_or_hold<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        mark: Mark,
        records: &[u8],
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) {
        let replica = self.replicas.get_mut(&ix).expect("a slot is of a partition that is there");
        let Place::Following(following) = &mut replica.place else {
            unreachable!("a slot is of a partition that is followed")
        };
        let is_next = following.held.is_empty();
        let appended = if is_next { self.append(ix, records, (store, wall_ms), out) } else { 0 };
        if appended == records.len() {
            self.take_mark(ix, mark, store, out);
        } else if let Some(following) = self.following(ix) {
            following.held.push_back((mark, Bytes::copy_from_slice(&records[appended..])));
        }
    }

    #[inline]
    pub(super) fn following(&mut self, ix: PartitionIx) -> Option<&mut Following> {
        match self.replicas.get_mut(&ix).map(|replica| &mut replica.place) {
            Some(Place::Following(following)) => Some(following),
            _ => None,
        }
    }

    /// Appends what was held, as far as the log takes it now. What turns out to be damaged is asked for again.
    pub(super) fn go_on<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        store: &mut Store<B>,
        wall_ms: i64,
        out: &mut Actions,
    ) {
        if self
            .following(ix)
            .is_some_and(|following| following.must_refetch && matches!(following.stage, Stage::Follows(_)))
            && !store.is_paused(ix)
        {
            return self.ask_for(ix, store);
        }
        while let Some((mark, mut records)) =
            self.following(ix).and_then(|following| following.held.pop_front())
        {
            let appended = self.append(ix, &records, (store, wall_ms), out);
            if appended < records.len() {
                records.advance(appended);
                self.following(ix).expect("it was just now").held.push_front((mark, records));
                return;
            }
            self.take_mark(ix, mark, store, out);
        }
    }

    /// Counts records as taken without appending them, so that they do not hold the connection's window.
    fn drop_records(&mut self, ix: PartitionIx, bytes: usize) {
        let following = self.following(ix).expect("only a follower drops records");
        following.must_refetch = true;
        let leader = following.leader;
        self.links.get_mut(&leader).expect("a follower has a link").taken += bytes as u64;
        self.talkative.insert(leader);
    }

    /// Appends or drops the next batches. Returns their size; the caller holds the rest.
    fn append<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        records: &[u8],
        (store, wall_ms): (&mut Store<B>, i64),
        out: &mut Actions,
    ) -> usize {
        if store.is_paused(ix) {
            self.drop_records(ix, records.len());
        } else if self.admits_records(ix, store, out) {
            return self.append_admitted(ix, records, (store, wall_ms));
        } else {
            let leader = self.following(ix).expect("only a follower drops records").leader;
            self.links.get_mut(&leader).expect("a follower has a link").taken += records.len() as u64;
        }
        records.len()
    }

    /// Appends batches that come next, as far as the log takes them now. Returns how many bytes that were.
    fn append_admitted<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        records: &[u8],
        (store, wall_ms): (&mut Store<B>, i64),
    ) -> usize {
        let mut appended = 0;
        let Some(replica) = self.replicas.get_mut(&ix) else { return appended };
        let early = replica.counts_in_memory(ix, store) || mutant::on(Mutant::EndsBeforeDurable);
        let Place::Following(following) = &mut replica.place else { return appended };
        let Stage::Follows(slot) = following.stage else { return appended };
        let link = self.links.get_mut(&following.leader).expect("it is followed over this one");
        let volume = store.volume_of(ix);
        let space = self.intake.space(volume);
        while appended < records.len() {
            let reserve_use = || match batch::peek(&records[appended..]) {
                Ok(info) if info.is_control() => ReserveUse::All,
                _ => replica.reserve_use,
            };
            let has_room =
                space == Space::Available || self.intake.has_reserve(volume, reserve_use(), &self.settings);
            if following.must_refetch || (!has_room && space == Space::Isolated) {
                self.drop_records(ix, records.len() - appended);
                return records.len();
            }
            // A log that begins anew needs nothing of what it was.
            if !has_room || store.is_truncating(ix) || (following.anew.is_none() && store.must_wait(ix)) {
                break;
            }
            let (start, end) = (store.start_offset(ix), store.end_offset(ix));
            let is_copy = self.pacing.receives_copy(following, end);
            if is_copy && self.pacing.must_hold(ix, self.intake.copied_bytes()) {
                break;
            }
            if is_copy && following.lacks(end).saturating_mul(following.offset_bytes) >= BACKLOG_BYTES_MIN {
                store.expect_backlog(ix);
            }
            let (next, begins) = (following.anew.unwrap_or(end), following.anew.is_some() || start == end);
            let batch = batch::stored(&records[appended..]).ok();
            let filler = batch.as_ref().and_then(|batch| rest_of_filler(&batch.info, next));
            let batch = filler.as_ref().map_or(batch, |filler| batch::stored(filler).ok());
            let batch = batch.filter(|batch| comes_next(&batch.info, next, begins, following.epoch));
            let Some(batch) = batch else {
                // The leader's copy is damaged, perhaps. Others of the connection go on.
                link.damaged.push(Ask::Damaged { slot, offset: next });
                link.taken += (records.len() - appended) as u64;
                self.set_stage(ix, Stage::Later);
                return records.len();
            };
            let size = batch.info.size;
            // An empty log may begin anew, too: a cut leaves one where the log start lay inside a batch that went.
            if following.anew.take().is_some() || batch.info.base_offset < end {
                assert!(begins, "a fetched batch replaces only a log that is empty or was given up");
                // A missed tombstone also leads here, and then no repair has asked for the segments.
                if let Some(lost) = self.lost.remove(&ix).filter(|_| start < end) {
                    store.keep_damaged(ix, lost.first());
                }
                // The log starts where it was asked for, also within the batch. Where it did before may be another history's.
                let log_start = if mutant::on(Mutant::OldStartStays) { start } else { next };
                following.mark.log_start = following.mark.log_start.max(log_start);
                replica.high_watermark = replica.high_watermark.min(batch.info.base_offset);
                store.restart_at(ix, batch.info.base_offset);
                break;
            }
            let stored = store.append_or_gather(ix, &batch, batch.info.leader_epoch, wall_ms);
            assert_eq!(
                stored.base_offset, batch.info.base_offset,
                "a replica stores a batch at the leader's offset"
            );
            if following.lacks(stored.last_offset + 1) > 0 {
                store.expire_copied_producers(ix, wall_ms);
            }
            let position = AppendPosition::of(ix, stored.lsn, store);
            self.intake.note_append(volume, position, following.leader.lane, size as u64);
            appended += size;
            link.taken += size as u64;
            if following.leader.lane == Lane::CatchUp {
                let (bytes, end) = (size as u64, store.end_offset(ix));
                following.offset_bytes = bytes.div_ceil(end.abs_diff(stored.base_offset).max(1));
                self.pacing.received.charge(if is_copy { bytes } else { 0 });
            }
            if early {
                link.ends.push(DurableEnd { slot, end: store.async_end_offset(ix) });
            }
        }
        self.intake.receipts.on_unsynced(ix, replica, store);
        appended
    }

    /// What a leader said besides records.
    pub fn take_told<B: CommitBuffer>(
        &mut self,
        leader: Leader,
        tell: &Tell,
        store: &mut Store<B>,
        out: &mut Actions,
    ) {
        let Some(link) = self.links.get(&leader) else { return };
        let at = |slot: &u64| link.slots.get(slot).copied();
        match tell {
            Tell::Marks(marks) => {
                for (slot, mark) in marks {
                    if let Some(ix) = self.links.get(&leader).and_then(|link| link.slots.get(slot)) {
                        self.take_mark(*ix, *mark, store, out);
                    }
                }
            }
            Tell::Refused { slot } => {
                if let Some(ix) = at(slot) {
                    self.set_stage(ix, Stage::Later);
                }
            }
            // No log has this range, so the response is corrupt. The follower keeps its log and fetches again later.
            Tell::Parted { slot, log: (start, end), .. } | Tell::OutOfRange { slot, start, end }
                if !parting::is_valid_range(*start, *end) =>
            {
                self.take_told(leader, &Tell::Refused { slot: *slot }, store, out);
            }
            Tell::Parted { slot, epoch, end, log: leaders } => {
                let Some(ix) = at(slot) else { return };
                let step = parting::parted(Log::of(store, ix), *epoch, *end, *leaders);
                self.part(ix, step, store);
            }
            Tell::OutOfRange { slot, start, end } => {
                let Some(ix) = at(slot) else { return };
                let start = if mutant::on(Mutant::RestartsAtEnd) { end } else { start };
                let mut known = Log::of(store, ix);
                // It asked from where it begins anew: nothing that it has still counts.
                if let Some(at) = self.following(ix).and_then(|following| following.anew) {
                    (known.start, known.end) = (at, at);
                }
                let step = parting::out_of_range(known, *start, *end);
                self.part(ix, step, store);
            }
        }
    }

    pub(super) fn part<B: CommitBuffer>(&mut self, ix: PartitionIx, step: Step, store: &mut Store<B>) {
        // A log that begins anew may hear that the leader's log start has passed it meanwhile. It asks again after the cut.
        if store.is_truncating(ix) {
            return self.set_stage(ix, Stage::Cuts);
        }
        if store.is_paused(ix) {
            return self.set_stage(ix, Stage::Later);
        }
        let Some(replica) = self.replicas.get_mut(&ix) else { return };
        let Place::Following(following) = &mut replica.place else {
            unreachable!("only a follower truncates its log")
        };
        let (start, end) = (store.start_offset(ix), store.end_offset(ix));
        match step {
            // The records that would go have superseded others, or have ended transactions that are forgotten.
            Step::Cut(to) if to < store.truncation_floor(ix) => {
                return self.part(ix, Step::Anew(0), store);
            }
            Step::Cut(to) => {
                assert!((start..end).contains(&to), "a truncation to {to} is within the log {start}..{end}");
                replica.high_watermark = replica.high_watermark.min(to);
                store.truncate(ix, to);
            }
            Step::Restart(at) => {
                self.lost.remove(&ix);
                replica.high_watermark = replica.high_watermark.min(at);
                if !mutant::on(Mutant::AnewForEver) {
                    following.anew = None;
                }
                store.restart_at(ix, at);
            }
            Step::Anew(at) => {
                following.anew = Some(at);
                if at >= end && start < end {
                    // All of it lies below the leader's log start: nobody misses it, and it may be what fills the disk.
                    replica.start_frame = WalPosition::of(ix, store.advance_start(ix, end), store);
                }
                return self.ask_for(ix, store);
            }
            Step::GoOn => {
                assert_eq!(start, end, "only an empty log skips the comparison of epochs");
                following.is_compared = true;
                return self.ask_for(ix, store);
            }
            Step::Wait => return self.set_stage(ix, Stage::Later),
        }
        assert!(store.is_truncating(ix), "the store accepted {step:?}");
        following.planned = Some(step);
        self.set_stage(ix, Stage::Cuts);
    }

    /// A log was cut: it is asked for, or goes on with the batch with which it begins anew.
    pub(super) fn note_cut<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        store: &mut Store<B>,
        wall_ms: i64,
        out: &mut Actions,
    ) {
        // The event may be of an earlier truncation, while the planned one is still running.
        if let Some(following) = self.following(ix).filter(|_| !store.is_truncating(ix)) {
            let (start, end) = (store.start_offset(ix), store.end_offset(ix));
            match following.planned.take() {
                // Whole batches are removed, so the log may end earlier. It is empty if its start passed `to` meanwhile.
                Some(Step::Cut(to)) => {
                    assert!(end <= to || start == end, "the log {start}..{end} was truncated to {to}")
                }
                Some(Step::Restart(at)) => assert_eq!((start, end), (at, at), "the log was fully truncated"),
                _ => {}
            }
        }
        match self.replicas.get(&ix).map(|replica| &replica.place) {
            Some(Place::Following(following)) if matches!(following.stage, Stage::Follows(_)) => {
                self.go_on(ix, store, wall_ms, out);
            }
            _ => self.resume(ix, store),
        }
    }

    pub(super) fn set_stage(&mut self, ix: PartitionIx, stage: Stage) {
        let Some(replica) = self.replicas.get_mut(&ix) else { return };
        let Place::Following(following) = &mut replica.place else { return };
        if let Stage::Follows(slot) = following.stage
            && let Some(link) = self.links.get_mut(&following.leader)
        {
            link.leave(slot);
            link.taken += following.held.drain(..).map(|(_, records)| records.len() as u64).sum::<u64>();
            self.talkative.insert(following.leader);
        }
        if stage == Stage::Later {
            self.steps.later.insert(ix);
        }
        following.stage = stage;
    }

    /// Takes over how far consumers may read and where the log starts.
    pub(super) fn take_mark<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        mark: Mark,
        store: &mut Store<B>,
        out: &mut Actions,
    ) {
        let Some(replica) = self.replicas.get_mut(&ix) else { return };
        let Place::Following(following) = &mut replica.place else { return };
        let high_watermark = mark.high_watermark.max(following.mark.high_watermark);
        let mark = Mark { high_watermark, log_start: mark.log_start.max(following.mark.log_start) };
        if following.offset_bytes > 0 && following.has_mark && !following.is_urgent {
            let produced = high_watermark.abs_diff(following.mark.high_watermark);
            self.pacing.received.note_ingest(produced.saturating_mul(following.offset_bytes));
        }
        (following.mark, following.has_mark) = (mark, true);
        // What holds for the log to come does not for the one that is there.
        if following.anew.is_some() || store.is_truncating(ix) {
            return;
        }
        let end = store.end_offset(ix);
        let told = if mutant::on(Mutant::FollowerShowsAll) { end } else { mark.high_watermark.min(end) };
        if told > replica.high_watermark {
            replica.high_watermark = told;
            out.push(Action::Watermark(ix));
            if !std::mem::replace(&mut replica.is_moved, true) {
                self.moved.push(ix);
            }
        }
        let start = mark.log_start.min(end);
        if start > store.start_offset(ix) {
            if store.is_paused(ix) {
                following.must_refetch = true;
                return;
            }
            replica.start_frame =
                WalPosition::of(ix, store.advance_start_for(ix, start, StartCause::Leader), store);
        }
        self.report_start(ix, store);
    }

    /// Sends a follower's local start to its leader once it is durable.
    pub(super) fn report_start<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &Store<B>) {
        let Some(replica) = self.replicas.get_mut(&ix) else { return };
        let Place::Following(following @ Following { anew: None, has_mark: true, .. }) = &mut replica.place
        else {
            return;
        };
        let start = store.start_offset(ix);
        if start > std::mem::replace(&mut following.told_start, start) {
            self.starts.insert((replica.start_frame, ix, start));
            self.forget_lost(ix, store);
        }
    }

    /// Tells leaders of log starts that are on the disk by now.
    pub(super) fn tell_starts<B: CommitBuffer>(&mut self, store: &Store<B>) {
        if self.starts.is_empty() {
            return;
        }
        let is_known =
            |frame: WalPosition| frame.is_durable(store) || mutant::on(Mutant::DeletedBeforeDurable);
        for (_, ix, start) in self.starts.extract_if(.., |(frame, ..)| is_known(*frame)) {
            // It may be of a log that was given up since. What starts here now is said again.
            if let Some(Place::Following(following)) = self.replicas.get(&ix).map(|replica| &replica.place)
                && let Stage::Follows(slot) = following.stage
                && following.told_start == start
                && let Some(link) = self.links.get_mut(&following.leader)
            {
                link.starts.insert(slot, start);
                self.talkative.insert(following.leader);
            }
        }
    }

    /// More of a followed partition is durable.
    #[inline]
    pub(super) fn note_end(&mut self, ix: PartitionIx, end: i64) {
        let Some(Place::Following(following)) = self.replicas.get(&ix).map(|replica| &replica.place) else {
            return;
        };
        // What is durable of a log that is to begin anew says nothing of the leader's.
        if let Stage::Follows(slot) = following.stage
            && following.anew.is_none()
            && let Some(link) = self.links.get_mut(&following.leader)
        {
            link.ends.push(DurableEnd { slot, end });
            self.talkative.insert(following.leader);
        }
    }
}

/// The part of a filler from `offset` on. This log may have some of the batches that the leader has replaced with it.
#[inline]
fn rest_of_filler(info: &BatchInfo, offset: i64) -> Option<[u8; batch::HEADER_BYTES]> {
    (info.is_filler() && info.contains(offset))
        .then(|| batch::filler(offset..info.last_offset() + 1, info.leader_epoch))
}

/// Whether a batch is the next one of a log that goes on at this offset, or `begins` with whatever batch holds it. The checksum
/// covers neither where a batch is nor its epoch, which is neither below 0 nor one that is still to come.
#[inline]
fn comes_next(info: &BatchInfo, offset: i64, begins: bool, epoch: i32) -> bool {
    let is_in_place = if begins { info.contains(offset) } else { info.continues(offset) };
    is_in_place && (0..=epoch).contains(&info.leader_epoch)
}

#[cfg(test)]
mod tests;
