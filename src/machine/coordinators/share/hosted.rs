//! One group's state of one partition on its leader, from its load until it is fenced or idle.
//!
//! Records are delivered only once the state is loaded and has a committed start offset.

use super::context::{Context, RETRY_MS};
use super::dead_letters::DeadLetters;
use super::mutant::{self, Mutant};
use super::partition::{Lock, SharePartition};
use super::persistence::{RESEND_MS, Writer, is_fenced};
use super::reader::{Fetch, Reader};
use super::validation::Validation;
use super::waits::{AckPart, POLL_MS_MAX, Waits};
use super::{Acknowledgement, Delivery, Holder, ShareEffect};
use crate::base::error::ErrorCode;
use crate::cluster::config::groups::OffsetReset;
use crate::data_plane::call::share::{Load, Loaded, Stored, Version, Written};
use crate::data_plane::replica::Host;

/// A partition without requests, locks or pending work is dropped after this time.
const IDLE_MS: u64 = 60_000;
/// The same for a partition that could not be loaded. Waiting fetches return to it more often.
const UNLOADED_IDLE_MS: u64 = 2 * POLL_MS_MAX;
/// A full window is normal under load. It is logged once it has not moved for this time.
const STALL_MS: u64 = 1_000;

/// The state of a partition that has a start offset.
pub(super) struct Active {
    pub records: SharePartition,
    pub writer: Writer,
    pub reader: Reader,
    pub dead_letters: DeadLetters,
    /// Nothing is delivered before this revision is committed.
    first_revision: u64,
    /// The start offset at which a fetch last found the window full, and since when.
    full_since: Option<(i64, u64)>,
}

enum Phase {
    Unloaded,
    /// The group has no start offset yet. The next attempt to find one is due at the time; `None` during a search.
    Starting(Version, Option<u64>),
    Active(Box<Active>),
    /// The manager drops the partition, and the next fetch loads it again.
    Obsolete,
}

impl Phase {
    fn active(version: Version, records: SharePartition) -> Phase {
        let (first_revision, writer) = (records.revision(), Writer::new(version));
        let (reader, dead_letters) = Default::default();
        Phase::Active(Box::new(Active {
            records,
            writer,
            reader,
            dead_letters,
            first_revision,
            full_since: None,
        }))
    }
}

pub(super) struct Hosted {
    phase: Phase,
    pub validation: Validation,
    /// The ids of waiting fetches, oldest first. Some have ended.
    polls: Vec<u64>,
}

impl Hosted {
    pub fn new(now_ms: u64) -> Hosted {
        Hosted { phase: Phase::Unloaded, validation: Validation::new(now_ms), polls: Vec::new() }
    }

    pub fn active(&self) -> Option<&Active> {
        if let Phase::Active(active) = &self.phase { Some(active) } else { None }
    }

    pub fn active_mut(&mut self) -> Option<&mut Active> {
        if let Phase::Active(active) = &mut self.phase { Some(active) } else { None }
    }

    /// The state, if records may be delivered.
    fn serving(&mut self) -> Option<&mut Active> {
        let is_validated = !self.validation.blocks_all();
        self.active_mut().filter(|active| is_validated && active.writer.committed >= active.first_revision)
    }

    pub fn on_loaded<H: Host>(&mut self, cx: &mut Context<'_, H>, Loaded { load, result }: Loaded) {
        if !self.validation.is_in_flight(load.ticket) || load.leader_epoch != cx.identity.leader_epoch {
            return;
        }
        let known = match &self.phase {
            Phase::Unloaded => None,
            Phase::Starting(version, _) => Some(version.state_epoch),
            Phase::Active(active) => Some(active.writer.version.state_epoch),
            Phase::Obsolete => return,
        };
        match (result, known) {
            (Ok(Stored { version, snapshot, .. }), None) if snapshot.start_offset < 0 => {
                self.phase = Phase::Starting(version, Some(0));
            }
            (Ok(Stored { version, snapshot, written_epoch, .. }), None) => {
                // After an unclean election, the offsets beyond that epoch's end may already have new records.
                let (store, ix) = (cx.replicas.store(), cx.identity.ix);
                let log_end = store.end_offset(ix);
                let end =
                    store.epochs(ix).end_offset_for(written_epoch, log_end).map_or(log_end, |(_, end)| end);
                let records = SharePartition::restore(&snapshot, end, cx.config);
                self.phase = Phase::active(version, records);
            }
            (Ok(stored), Some(state_epoch)) if stored.version.state_epoch == state_epoch => {}
            (Err(error), _) if !is_fenced(error) => return self.validation.on_refused(cx.now.ms()),
            // Fetches stay empty, because Kafka's clients take a group error in a partition for a bug.
            (Err(_), None) => return,
            (_, Some(_)) => return self.end(&mut cx.common.waits),
        }
        self.validation.on_confirmed(cx.now.ms(), &mut cx.common.waits, load.ticket);
    }

    pub fn on_written<H: Host>(&mut self, cx: &mut Context<'_, H>, written: &Written) {
        let waits = &mut cx.common.waits;
        if self.active_mut().is_some_and(|active| !active.writer.on_written(cx.now.ms(), waits, written)) {
            self.end(waits);
        }
    }

    /// Applies `share.auto.offset.reset`. Returns when to try again.
    fn start<H: Host>(&mut self, cx: &mut Context<'_, H>) -> Option<u64> {
        let Phase::Starting(version, Some(due_ms)) = self.phase else { return None };
        if cx.now.ms() < due_ms {
            return Some(due_ms);
        }
        if !cx.replicas.view().is_high_watermark_current(cx.identity.ix) {
            return Some(cx.now.ms() + RETRY_MS);
        }
        self.phase = match cx.config.delivery.offset_reset {
            OffsetReset::Earliest => Phase::active(version, SharePartition::starting_at(cx.readable.start)),
            OffsetReset::Latest => Phase::active(version, SharePartition::starting_at(cx.readable.end)),
            OffsetReset::ByDuration(duration_ms) => {
                let timestamp = cx.now.wall_ms.saturating_sub(duration_ms).max(0);
                let (id, key) = (cx.identity.id, cx.identity.key);
                cx.common.push(ShareEffect::Search { id, key, timestamp, end: cx.readable.end });
                Phase::Starting(version, None)
            }
        };
        None
    }

    pub fn on_search(&mut self, now_ms: u64, offset: Option<i64>) {
        let Phase::Starting(version, None) = self.phase else { return };
        self.phase = match offset {
            Some(offset) => Phase::active(version, SharePartition::starting_at(offset)),
            None => Phase::Starting(version, Some(now_ms + RESEND_MS)),
        };
    }

    /// Returns `None` if there are neither records nor an error.
    pub fn acquire<H: Host>(&mut self, cx: &mut Context<'_, H>, fetch: &mut Fetch) -> Option<Delivery> {
        self.validation.on_fetch(cx.now.ms(), cx.common);
        if self.validation.blocks(fetch.lock.holder) {
            fetch.is_validating |= self.active().is_some();
            return None;
        }
        let active = self.serving()?;
        active.records.skip(0..cx.readable.start);
        let delivery = active.reader.acquire(cx, &mut active.records, fetch);
        if delivery.error.is_error() || !delivery.acquired.is_empty() {
            return Some(delivery);
        }
        active.report_stall(cx);
        None
    }

    pub fn add_poll<T>(&mut self, waits: &Waits<T>, holder: Holder, id: u64) {
        if self.validation.hold_poll(holder, id) {
            return;
        }
        if self.polls.len() == self.polls.capacity() {
            self.polls.retain(|id| waits.is_waiting(*id));
            // Keeps the cost of these sweeps constant per poll.
            self.polls.reserve(self.polls.len());
        }
        self.polls.push(id);
    }

    /// The records change at once, so that the next fetch need not wait for the commit. Only the response does.
    pub fn acknowledge<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        lock: Lock,
        acks: &[Acknowledgement],
        part: AckPart,
    ) {
        let Some(Active { records, writer, .. }) = self.active_mut() else {
            return cx.common.waits.complete(part, ErrorCode::INVALID_RECORD_STATE);
        };
        let before = records.revision();
        let result = records.acknowledge(acks, lock, cx.config, &mut cx.common.stats);
        if records.revision() > before && !mutant::on(Mutant::ConfirmsEarly) {
            writer.hold(&cx.common.waits, records.revision(), part);
        } else {
            cx.common.waits.complete(part, result.err().unwrap_or(ErrorCode::NONE));
        }
    }

    /// Does all that follows from earlier inputs and the time. Returns when to call it again, or `None` if the partition
    /// must be dropped.
    pub fn advance<H: Host>(&mut self, cx: &mut Context<'_, H>) -> Option<u64> {
        let (now_ms, start_ms) = (cx.now.ms(), self.start(cx));
        let (work_ms, idle_ms) = match &mut self.phase {
            Phase::Active(active) => (active.advance(cx), IDLE_MS),
            Phase::Unloaded | Phase::Starting(..) => (None, UNLOADED_IDLE_MS),
            Phase::Obsolete => return None,
        };
        if work_ms.is_none() && now_ms >= self.validation.used_ms + idle_ms {
            return None;
        }
        if let Some(ticket) = self.validation.advance(now_ms, cx.common) {
            let (key, leader_epoch) = (cx.identity.key, cx.identity.leader_epoch);
            cx.common.outgoing.load(&cx.identity.group, Load { key, leader_epoch, ticket });
        }
        self.wake_polls(cx);
        [start_ms, work_ms, Some(self.validation.due_ms)].into_iter().flatten().min()
    }

    fn wake_polls<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        if self.polls.is_empty() {
            return;
        }
        let next = self.serving().and_then(|Active { records, reader, .. }| {
            records.next_available(cx.readable.clone(), cx.config).filter(|next| !reader.is_blocked(*next))
        });
        match next {
            Some(_) => self.polls.drain(..).for_each(|id| cx.common.waits.wake(id)),
            None => cx.watch_log(),
        }
    }

    /// Drops the state, fails its acknowledgements, and wakes its fetches.
    pub fn end<T>(&mut self, waits: &mut Waits<T>) {
        if let Phase::Active(active) = std::mem::replace(&mut self.phase, Phase::Obsolete) {
            active.writer.fail(waits);
        }
        self.polls.drain(..).for_each(|id| waits.wake(id));
        self.validation.wake_below(waits, u64::MAX);
    }
}

impl Active {
    fn report_stall<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        if !self.records.is_full(cx.readable.clone(), cx.config) {
            return;
        }
        let (start, now_ms) = (self.records.start_offset(), cx.now.ms());
        match self.full_since.filter(|(offset, _)| *offset == start) {
            Some((_, since_ms)) if now_ms < since_ms + STALL_MS => return,
            Some(_) => {
                let group = cx.identity.group.clone();
                cx.common
                    .push(ShareEffect::LimitReached { limit: "share.partition.max.record.locks", group });
            }
            None => {}
        }
        self.full_since = Some((start, now_ms));
    }

    /// Returns the next deadline, or `None` if nothing is in progress.
    fn advance<H: Host>(&mut self, cx: &mut Context<'_, H>) -> Option<u64> {
        self.records.expire(cx.now.ms(), cx.config, &mut cx.common.stats);
        self.records.skip(0..cx.readable.start);
        let deadlines = [
            self.dead_letters.advance(cx, &mut self.records, self.writer.committed),
            self.writer.advance(cx, &self.records),
            self.reader.advance(cx.now.ms()),
            Some(self.records.expiry_ms()).filter(|expiry_ms| *expiry_ms < u64::MAX),
        ];
        deadlines.into_iter().flatten().min()
    }
}
