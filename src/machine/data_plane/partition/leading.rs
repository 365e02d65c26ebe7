//! The leader's side: followers ask, and are sent what there is.
//!
//! `number` is a follower's connection here, and `slot` a partition on it: both together are one follower of a partition.

use super::action::{Action, Actions, Broken};
use super::message::{Ask, DurableEnd, FetchFrom, Head, Mark, Tell};
use super::mutant::{self, Mutant};
use super::parting::Log;
use super::position::WalPosition;
use super::purge::PurgeOffset;
use super::quota::Traffic;
use super::replication::{Led, Place, Replica, Replication};
use super::seed::{self, Rejection, SeedResponse};
use super::source::Source;
use super::steps::STEP_PARTITIONS;
use ringlog_storage::PartitionKey;
use ringlog_storage::read_plan::ReadPlan;
use ringlog_storage::store::{PartitionIx, Store};
use ringlog_storage::wal::writer::CommitBuffer;

impl Replication {
    /// A follower's connection was accepted; the number is new. One that registers again connects again: who may be in sync
    /// is known by the epoch of its registration.
    pub fn accepted(&mut self, number: u64, node: i32, broker_epoch: i64) {
        let known = self.sources.insert(number, Source::new(node, broker_epoch));
        assert!(known.is_none(), "a connection has a number of its own");
    }

    /// A follower's connection has ended. What it told stays true.
    pub fn ended(&mut self, now_ms: u64, number: u64) {
        let Some(mut source) = self.sources.remove(&number) else { return };
        for (_, slot) in source.slots.extract_if(|_, _| true).take(STEP_PARTITIONS) {
            if let Some(led) = self.led(slot.ix) {
                led.followers.retain(|(connection, _)| *connection != number);
                led.leads.note_broken(source.node, Some(now_ms));
            }
        }
        if !source.slots.is_empty() {
            self.sources.insert(number, source);
            self.steps.closed.insert(number, now_ms);
        }
    }

    #[inline]
    pub(super) fn led(&mut self, ix: PartitionIx) -> Option<&mut Led> {
        match self.replicas.get_mut(&ix).map(|replica| &mut replica.place) {
            Some(Place::Leading(led)) => Some(led),
            _ => None,
        }
    }

    /// This broker does not lead the partition any more: its followers hear so.
    pub(super) fn send_away(&mut self, led: &Led, out: &mut Actions) {
        for (number, slot) in &led.followers {
            if let Some(source) = self.sources.get_mut(number) {
                source.slots.remove(slot);
                out.push(Action::Tell(*number, Tell::Refused { slot: *slot }));
            }
        }
    }

    /// What a follower said. `find` gives the partition of a key.
    ///
    /// # Errors
    /// It is nothing that a follower says: the connection is to be closed.
    pub fn take_asked<B: CommitBuffer>(
        &mut self,
        (now_ms, number): (u64, u64),
        ask: Ask,
        find: impl Fn(&PartitionKey) -> Option<PartitionIx>,
        store: &Store<B>,
        out: &mut Actions,
    ) -> Result<(), Broken> {
        match ask {
            Ask::Fetch(fetches) => {
                for fetch in fetches {
                    if self.sources.get(&number).ok_or(Broken)?.slots.contains_key(&fetch.slot) {
                        return Err(Broken);
                    }
                    if let Err(tell) = self.begin(now_ms, number, &fetch, find(&fetch.key), store, out) {
                        out.push(Action::Tell(number, tell));
                    }
                }
            }
            Ask::Leave(slots) => {
                for slot in slots {
                    self.drop_slot(number, slot);
                }
            }
            Ask::Damaged { slot, offset } => {
                let known = self.sources.get(&number).ok_or(Broken)?.slots.get(&slot).copied();
                if let Some(known) = known {
                    self.note_damaged(known.ix, offset, store, out);
                }
            }
            Ask::Ends { taken, ends } => {
                let source = self.sources.get_mut(&number).ok_or(Broken)?;
                if taken < source.taken || taken > source.sent {
                    return Err(Broken);
                }
                source.taken = taken;
                source.path.on_message(now_ms, source.sent, taken);
                self.ready.insert(number);
                for DurableEnd { slot, end } in ends {
                    self.take_end(now_ms, number, slot, end, store, out)?;
                }
            }
            Ask::Starts(starts) => {
                for (slot, start) in starts {
                    let source = self.sources.get(&number).ok_or(Broken)?;
                    let Some(known) = source.slots.get(&slot).copied() else { continue };
                    let node = source.node;
                    if let Some(led) = self.led(known.ix) {
                        led.leads.note_followers_start(node, start);
                        self.move_watermark(known.ix, store, out);
                    }
                }
            }
        }
        Ok(())
    }

    fn drop_slot(&mut self, number: u64, slot: u64) {
        let Some(dropped) = self.sources.get_mut(&number).and_then(|source| source.slots.remove(&slot))
        else {
            return;
        };
        if let Some(led) = self.led(dropped.ix) {
            led.followers.retain(|follower| *follower != (number, slot));
        }
    }

    /// Whether a fetch of a partition is the newest one of its broker. Nothing counts any more then of what that one said on
    /// other connections, which may still be on its way.
    fn is_newest(&mut self, number: u64, ix: PartitionIx, slot: u64) -> bool {
        let source = &self.sources[&number];
        let (node, fetch) = (source.node, (source.broker_epoch, slot));
        let led = self.led(ix).expect("looked at by the caller");
        if led.newest.get(&node).is_some_and(|newest| fetch < *newest) && !mutant::on(Mutant::LateWordsCount)
        {
            return false;
        }
        led.newest.insert(node, fetch);
        led.leads.note_broken(node, None);
        let older = led.followers.clone();
        for (number, slot) in older {
            if self.sources[&number].node == node && !mutant::on(Mutant::LateWordsCount) {
                self.drop_slot(number, slot);
            }
        }
        true
    }

    /// Begins to send, if the follower's log is a part of this one.
    fn begin<B: CommitBuffer>(
        &mut self,
        now_ms: u64,
        number: u64,
        fetch: &FetchFrom,
        ix: Option<PartitionIx>,
        store: &Store<B>,
        out: &mut Actions,
    ) -> Result<(), Tell> {
        let FetchFrom { slot, offset, .. } = *fetch;
        let refused = Tell::Refused { slot };
        let ix = ix.ok_or(refused.clone())?;
        let leads = self.leadership(ix).ok_or(refused.clone())?;
        let epoch = leads.epoch();
        let is_it = epoch == fetch.leader_epoch || mutant::on(Mutant::AnyEpochFollows);
        // Who becomes a replica may hear of that first. What it told by then would count for nothing, and is not told again.
        if !is_it || !leads.has_replica(self.sources[&number].node) || !self.is_newest(number, ix, slot) {
            return Err(refused);
        }
        let Source { node, broker_epoch, .. } = self.sources[&number];
        match seed::check(self.replicas[&ix].archive, self.presences.get(&ix).copied(), store, ix, fetch) {
            Ok(()) => {}
            Err(Rejection::Unchecked) => {
                out.push(Action::CheckArchive(ix));
                return Err(refused);
            }
            Err(Rejection::Tell(response)) => return Err(response),
            Err(Rejection::Seed(archive)) => {
                // The follower drops its log, so the end that it has reported no longer counts.
                self.led(ix).expect("it is led").leads.note_follower(now_ms, node, broker_epoch, -1);
                let seed = archive.seed(store.producers(ix));
                out.push(Action::Seed(number, Box::new(SeedResponse { slot, seed })));
                return Ok(());
            }
        }

        let source = self.sources.get_mut(&number).expect("looked at by the caller");
        source.path.on_message(now_ms, source.sent, source.taken);
        source.open_slot(fetch, ix, epoch, store.end_offset(ix));
        self.ready.insert(number);
        if let offset @ 1.. = store.compaction_state(ix).purge_offset {
            out.push(Action::PurgeOffset(number, PurgeOffset { slot, offset }));
        }
        let led = self.led(ix).expect("looked at above");
        led.absent_since_ms.remove(&node);
        led.followers.push((number, slot));
        led.leads.note_followers_start(node, 0);
        let known = if fetch.durable_end > offset { offset } else { fetch.durable_end };
        let delay_ms = led.leads.note_follower(now_ms, node, broker_epoch, known);
        self.note_delay(delay_ms);
        self.restless.insert(ix);
        self.move_watermark(ix, store, out);
        Ok(())
    }

    fn take_end<B: CommitBuffer>(
        &mut self,
        now_ms: u64,
        number: u64,
        slot: u64,
        end: i64,
        store: &Store<B>,
        out: &mut Actions,
    ) -> Result<(), Broken> {
        let source = self.sources.get_mut(&number).ok_or(Broken)?;
        source.reported_ms = Some(now_ms);
        // Told before the follower heard that it is sent nothing more.
        let Some(known) = source.slots.get(&slot).copied() else { return Ok(()) };
        if end > known.next {
            return Err(Broken);
        }
        let (node, broker_epoch) = (source.node, source.broker_epoch);
        let Some(led) = self.led(known.ix) else { return Ok(()) };
        assert_eq!(led.leads.epoch(), known.epoch, "slots go with the leadership");
        let delay_ms = led.leads.note_follower(now_ms, node, broker_epoch, end);
        self.note_delay(delay_ms);
        self.move_watermark(known.ix, store, out);
        Ok(())
    }

    /// A led partition has grown: its followers are sent that with the next flush.
    #[inline]
    pub fn note_append<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &Store<B>, out: &mut Actions) {
        self.note_own(ix, store, out);
        let Some(replica) = self.replicas.get(&ix) else { return };
        let Place::Leading(led) = &replica.place else { return };
        if led.followers.is_empty() && led.leads.lags().next().is_none() {
            return;
        }
        for (number, slot) in &led.followers {
            if let Some(source) = self.sources.get_mut(number) {
                source.enqueue(*slot);
                self.ready.insert(*number);
            }
        }
        self.restless.insert(ix);
    }

    /// A log's local start has moved. A leader informs its followers with the next flush, and a follower its leader.
    pub fn note_start<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &Store<B>, out: &mut Actions) {
        self.are_marks_due = true;
        if let Some(replica) = self.replicas.get_mut(&ix) {
            replica.start_frame = WalPosition::last(ix, store);
        }
        self.forget_lost(ix, store);
        self.report_start(ix, store);
        self.move_watermark(ix, store, out);
    }

    /// The log's end, or what is durable of it, has moved.
    pub(super) fn note_own<B: CommitBuffer>(&mut self, ix: PartitionIx, store: &Store<B>, out: &mut Actions) {
        let Some(replica) = self.replicas.get_mut(&ix) else { return };
        let (own, received) = (replica.end(ix, store), replica.received_end(ix, &self.settings, store));
        let Place::Leading(led) = &mut replica.place else { return };
        led.leads.on_received(self.me, received.unwrap_or(own));
        led.leads.note_log(own, store.end_offset(ix));
        self.move_watermark(ix, store, out);
    }

    /// Moves the watermarks as far as they may go. Followers hear of it with the next flush.
    pub(super) fn move_watermark<B: CommitBuffer>(
        &mut self,
        ix: PartitionIx,
        store: &Store<B>,
        out: &mut Actions,
    ) {
        let Some(replica) = self.replicas.get_mut(&ix) else { return };
        let Replica { place: Place::Leading(led), is_moved, archive, .. } = replica else { return };
        let log_start = match archive {
            None => store.start_offset(ix),
            Some(_) => seed::replicated_start(*archive, Log::of(store, ix), led.leads.log_start()),
        };
        led.leads.note_start(log_start);
        if led.leads.advance() {
            out.push(Action::Watermark(ix));
            if !std::mem::replace(is_moved, true) {
                self.moved.push(ix);
            }
        }
        let mark = Mark { high_watermark: led.leads.high_watermark(), log_start };
        for (number, slot) in &led.followers {
            if let Some(source) = self.sources.get_mut(number)
                && source.slots.get(slot).is_some_and(|slot| slot.told != mark)
            {
                source.note_mark(*slot);
                self.ready.insert(*number);
            }
        }
    }

    /// Sends what there is on a connection, as far as its window goes.
    pub(super) fn send<B: CommitBuffer>(&mut self, number: u64, store: &Store<B>, out: &mut Actions) {
        let (window, actions) = (self.window(), out.len());
        while let Some(slot) = self.sources.get_mut(&number).and_then(|source| source.next(window)) {
            self.send_records((number, slot), false, store, out);
        }
        // A word of its own wakes the follower up.
        let is_heard_anyway = out.len() > actions;
        let Some(source) = self.sources.get_mut(&number) else { return };
        if !(is_heard_anyway || self.are_marks_due || self.settings.marks_at_once) {
            return;
        }
        let news = source.take_marks(|ix| self.replicas[&ix].mark(ix, store));
        if !news.is_empty() {
            out.push(Action::Tell(number, Tell::Marks(news)));
        }
    }

    /// Sends the next records of one slot, unless a throttle holds them back. A copy waits until it `has_turn`.
    pub(super) fn send_records<B: CommitBuffer>(
        &mut self,
        (number, slot): (u64, u64),
        has_turn: bool,
        store: &Store<B>,
        out: &mut Actions,
    ) {
        let Some(source) = self.sources.get(&number) else { return };
        let Some(known) = source.slots.get(&slot) else { return };
        let (ix, next, is_copy) = (known.ix, known.next, self.is_copy(source.node, known));
        if is_copy && !has_turn {
            return self.queue_copy(number, slot);
        }
        let (end, mark) = (store.end_offset(ix), self.replicas[&ix].mark(ix, store));
        let traffic = self.leader_traffic(ix, source.node);
        let mut max_bytes = self.settings.read_bytes;
        if is_copy {
            max_bytes = max_bytes.min(self.pacing.piece_bytes());
        }
        if traffic == Traffic::Throttled && next < end {
            match self.throttle.leader.share.request() {
                0 => return self.park(number, slot),
                credit => max_bytes = max_bytes.min(usize::try_from(credit).unwrap_or(usize::MAX)),
            }
        }
        let source = self.sources.get_mut(&number).expect("looked at above");
        let known = source.slots.get_mut(&slot).expect("looked at above");
        let head = Head { slot, mark };
        match store.plan_read(ix, next, end, max_bytes) {
            ReadPlan::Empty => {}
            ReadPlan::Tail(read) => {
                (known.next, known.told, known.is_at_end) = (read.end_offset, mark, read.end_offset >= end);
                source.sent += read.bytes as u64;
                self.throttle.leader.share.charge(traffic, read.bytes as u64);
                if is_copy {
                    self.pacing.sent.charge(read.bytes as u64);
                }
                if read.end_offset < end {
                    source.enqueue(slot);
                }
                out.push(Action::Records { to: number, head, slices: read.slices });
            }
            // One file at a time: the others have their turns behind this one.
            ReadPlan::Cold(_) if source.is_reading => source.enqueue_later(slot),
            ReadPlan::Cold(read) => {
                (known.is_reading, source.is_reading) = (true, true);
                (source.read_traffic, source.is_reading_copy) = (traffic, is_copy);
                if !is_copy {
                    self.pacing.note_urgent_read();
                }
                out.push(Action::ReadFile {
                    to: number,
                    head,
                    ix,
                    read,
                    offset: next,
                    limit: end,
                    max_bytes,
                });
            }
            ReadPlan::OutOfRange => {
                self.drop_slot(number, slot);
                let response = match self.replicas[&ix].archive {
                    // The follower's next fetch gets a seed.
                    Some(_) => Tell::Refused { slot },
                    None => Tell::OutOfRange { slot, start: store.start_offset(ix), end },
                };
                out.push(Action::Tell(number, response));
            }
        }
    }

    /// Records that were to be read from a file are damaged: the follower asks again later.
    pub fn file_lost<B: CommitBuffer>(
        &mut self,
        number: u64,
        head: Head,
        (ix, offset): (PartitionIx, i64),
        store: &Store<B>,
        out: &mut Actions,
    ) {
        self.drop_slot(number, head.slot);
        out.push(Action::Tell(number, Tell::Refused { slot: head.slot }));
        self.file_read(number, head, None, store);
        self.note_lost(ix, offset, out);
    }

    /// Records were read from a file and sent: so many bytes, up to this offset. None where they could not be read, or the
    /// file was cut meanwhile: they are planned again.
    pub fn file_read<B: CommitBuffer>(
        &mut self,
        number: u64,
        head: Head,
        read: Option<(i64, u64)>,
        store: &Store<B>,
    ) {
        let Some(source) = self.sources.get_mut(&number) else { return };
        if mutant::on(Mutant::ReadsForGone) && !source.slots.contains_key(&head.slot) {
            return;
        }
        source.is_reading = false;
        let bytes = read.map_or(0, |(_, bytes)| bytes);
        source.sent += bytes;
        self.throttle.leader.share.charge(source.read_traffic, bytes);
        if source.is_reading_copy {
            self.pacing.charge_read(bytes);
        }
        if let Some(known) = source.slots.get_mut(&head.slot) {
            known.is_reading = false;
            if let Some((end, _)) = read {
                (known.next, known.told) = (end, head.mark);
            }
            known.is_at_end = known.next >= store.end_offset(known.ix);
            if !known.is_at_end {
                source.enqueue(head.slot);
            }
        }
        self.ready.insert(number);
    }
}

#[cfg(test)]
mod tests;
