//! Reads partitions from the source's leaders.
//!
//! A partition is always in one queue or one call. After any error it looks up its leader, and checks the epoch and the
//! records of its last batch there. Every request names the leader epoch, so no leader change goes unnoticed.

use super::batches::{Compared, check_first};
use super::comparer::{Comparer, Job, Outcome};
use super::cursor::{Chunk, Cursor};
use super::overlap::{Contact, Overlap, difference};
use super::slot::{Need, Origin, Slot, Stall};
use super::{Options, is_transient, refused, unexpected_reply};
use crate::contract::kafka::{Fetch, Fetched, ListOffsets, Metadata, Position};
use crate::contract::{
    Call, CallError, CallId, CallResult, Calls, Progress, Reply, Request, RetryTimer, Unit,
};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::data_plane::import::request::{Append, Checkpoint};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::split;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const PARTITIONS_MAX: usize = 2_000;
/// A few partitions with a backlog fill the whole response.
const BACKLOG_PARTITIONS_MAX: usize = 250;
/// For each broker, so that one response arrives while the next is read from disk.
const BACKLOG_FETCHES_MAX: usize = 2;
const POLL_WAIT_MS: i32 = 200;
/// Without a pause before each long poll, every produce request of the source would cost a fetch and an import.
const POLL_PAUSE_MS: u64 = 10;

pub(super) const UNCOMPACTED: &str =
    "a new leader of the source has records that the copy skipped as compacted";

/// A partition's place in a queue or a call. It is void once the partition has been removed or added again.
#[derive(Clone, Copy)]
pub(super) struct Ticket(PartitionKey, u64);

pub(super) enum Event {
    Records(Append),
    /// The copy matches the source. Only a reader that does not follow reports this, and removes the partition.
    Matches(Checkpoint, Compared),
    /// The partition is removed for this reason.
    Halted(String),
    /// An error is permanent or has outlasted the retry timeout. The reader keeps trying.
    Failing(String),
}

/// A broker, and a kind of request to it.
type LaneId = (i32, Need);

#[derive(Default)]
struct Lane {
    waiting: VecDeque<Ticket>,
    in_flight: usize,
}

struct Sent {
    lane: LaneId,
    tickets: Vec<Ticket>,
    wall_ms: i64,
}

#[derive(Default)]
pub(super) struct Reader {
    follows: bool,
    fetch_bytes: usize,
    memory_bytes: usize,
    slots: BTreeMap<PartitionKey, Slot>,
    generation: u64,
    lanes: BTreeMap<LaneId, Lane>,
    contacts: BTreeMap<i32, Contact>,
    /// The broker of the last backlog fetch. The others get memory first.
    last_served: i32,
    sent: BTreeMap<CallId, Sent>,
    /// The partitions for the next Metadata request, and when it is due.
    unrouted: Option<(u64, Vec<Ticket>)>,
    lookup: Option<(CallId, Vec<Ticket>)>,
    comparer: Comparer,
    events: VecDeque<(PartitionKey, Event)>,
    offsets_read: u64,
    bytes_read: u64,
}

impl Reader {
    /// A reader that `follows` continues beyond the end of the copy.
    pub fn new(options: &Options, follows: bool) -> Reader {
        let Options { fetch_bytes, memory_bytes, .. } = *options;
        assert!(memory_bytes >= 2 * fetch_bytes, "the budget holds a backlog fetch and the long polls");
        Reader {
            follows,
            fetch_bytes,
            memory_bytes,
            comparer: Comparer::new(fetch_bytes as i32),
            ..Reader::default()
        }
    }

    /// Adds a partition under the key of its copy, or starts it over.
    pub fn add(&mut self, key: PartitionKey, origin: Origin, cursor: Cursor) {
        self.generation += 1;
        let slot = Slot {
            generation: self.generation,
            origin,
            cursor,
            leader: -1,
            overlap: Overlap::default(),
            outages: 0,
            compared: Compared::default(),
            backoff: RetryTimer::default(),
            is_failing: false,
            short_since_ms: None,
            stall: Stall::default(),
        };
        self.slots.insert(key, slot);
        self.route_at(0, Ticket(key, self.generation));
    }

    pub fn remove(&mut self, key: PartitionKey) {
        self.slots.remove(&key);
    }

    pub fn configure(&mut self, key: PartitionKey, tombstone_ms: Option<i64>, is_tiered: bool) {
        if let Some(Slot { origin, .. }) = self.slots.get_mut(&key) {
            (origin.tombstone_ms, origin.is_tiered) = (tombstone_ms, is_tiered);
        }
    }

    pub fn cursor(&self, key: PartitionKey) -> Option<&Cursor> {
        self.slots.get(&key).map(|slot| &slot.cursor)
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub fn poll(&mut self) -> Option<(PartitionKey, Event)> {
        self.events.pop_front()
    }

    pub fn progress(&self, phase: &'static str) -> Progress {
        let remaining = |Slot { cursor, .. }: &Slot| {
            let end = if self.follows { cursor.high_watermark.unwrap_or(0) } else { cursor.copied_end };
            end.saturating_sub(cursor.position).max(0).unsigned_abs()
        };
        let total = self.slots.values().map(remaining).fold(self.offsets_read, u64::saturating_add);
        Progress { phase, unit: Unit::Records, done: self.offsets_read, total, bytes: self.bytes_read }
    }

    /// Sends what the budget allows. The caller still holds `held_bytes` of earlier records.
    pub fn send(&mut self, now: Time, held_bytes: usize, calls: &mut Calls) {
        if let Some((due_ms, tickets)) = self.unrouted.take_if(|_| self.lookup.is_none()) {
            let names: BTreeSet<&str> =
                tickets.iter().filter_map(|it| Some(&*self.slots.get(&it.0)?.origin.at.topic)).collect();
            let topics =
                (names.len() <= PARTITIONS_MAX).then(|| names.into_iter().map(str::to_owned).collect());
            self.lookup = Some((calls.send_at(due_ms, Call::source(Request::Metadata { topics })), tickets));
        }
        self.comparer.send(calls);
        let mut ids: Vec<LaneId> = self.lanes.keys().copied().collect();
        ids.sort_by_key(|(node, _)| *node <= self.last_served);
        // Long polls share a quarter of the budget, so that idle brokers cannot hold up a backlog.
        let polls = ids.iter().filter(|(_, need)| *need == Need::Poll).count().max(1);
        let poll_bytes = (self.memory_bytes / 4 / polls).clamp(1, self.fetch_bytes);
        let backlog_fetches = self.sent.values().filter(|sent| sent.lane.1 == Need::Backlog).count();
        let mut used = held_bytes + self.comparer.bytes + backlog_fetches * self.fetch_bytes;
        for &id in ids.iter().cycle().take(BACKLOG_FETCHES_MAX * ids.len()) {
            let reserved = if id.1 == Need::Backlog { self.fetch_bytes } else { 0 };
            if used + reserved <= self.memory_bytes / 4 * 3
                && self.send_one(now, id, poll_bytes, calls)
                && reserved > 0
            {
                (used, self.last_served) = (used + reserved, id.0);
            }
        }
    }

    /// Asserts the invariants.
    pub fn check(&self) {
        for (id, lane) in &self.lanes {
            assert_eq!(lane.in_flight, self.sent.values().filter(|sent| sent.lane == *id).count());
            assert!(lane.in_flight <= if id.1 == Need::Backlog { BACKLOG_FETCHES_MAX } else { 1 });
        }
        let backlog_fetches = self.sent.values().filter(|sent| sent.lane.1 == Need::Backlog).count();
        assert!(backlog_fetches * self.fetch_bytes <= self.memory_bytes / 4 * 3, "fetches exceed the budget");
        self.comparer.check();
    }

    fn send_one(
        &mut self,
        now: Time,
        id @ (node, need): LaneId,
        poll_bytes: usize,
        calls: &mut Calls,
    ) -> bool {
        let lane = self.lanes.entry(id).or_default();
        let count = match (need, lane.in_flight) {
            (Need::Backlog, busy @ ..BACKLOG_FETCHES_MAX) => {
                lane.waiting.len().div_ceil(BACKLOG_FETCHES_MAX - busy).min(BACKLOG_PARTITIONS_MAX)
            }
            // Only the first partition of a fetch is certain to get a batch.
            (Need::Outcome, 0) => 1,
            (_, 0) => PARTITIONS_MAX,
            _ => 0,
        };
        let is_valid = |it: &Ticket| self.slots.get(&it.0).is_some_and(|slot| slot.generation == it.1);
        let tickets: Vec<_> =
            std::iter::from_fn(|| lane.waiting.pop_front()).filter(is_valid).take(count).collect();
        if tickets.is_empty() {
            return false;
        }
        lane.in_flight += 1;
        let outages = self.contacts.entry(node).or_default().on_request(now.ms());
        for &ticket in tickets.iter().filter(|_| matches!(need, Need::Backlog | Need::Poll)) {
            self.slot(ticket).expect("the ticket is valid").prepare_fetch(outages);
        }
        let slots = tickets.iter().map(|ticket| &self.slots[&ticket.0]);
        let fetch = |wait_ms, bytes: usize| {
            let max_wait_ms = slots.clone().map(|slot| slot.stall.wait_ms).fold(wait_ms, i32::max);
            let partitions = slots.clone().map(|slot| slot.fetch(bytes as i32)).collect();
            let request = Fetch { max_wait_ms, max_bytes: bytes as i32, read_committed: false, partitions };
            Request::Fetch { node, request }
        };
        let (due_ms, request) = match need {
            Need::Backlog => (0, fetch(0, self.fetch_bytes)),
            Need::Poll => {
                (now.ms() + POLL_PAUSE_MS + tickets.len() as u64 / 20, fetch(POLL_WAIT_MS, poll_bytes))
            }
            Need::Replacements | Need::EpochEnd => {
                (0, Request::EpochEnds { node, partitions: slots.map(|it| it.epoch_query(need)).collect() })
            }
            Need::Outcome => {
                let (max_wait_ms, partitions) =
                    (Stall::WAIT_MS_MAX, slots.map(Slot::outcome_query).collect());
                let request = Fetch { max_wait_ms, max_bytes: 1, read_committed: true, partitions };
                (0, Request::Fetch { node, request })
            }
            Need::LogStart => {
                let partitions =
                    slots.map(|slot| (slot.origin.at.clone(), slot.cursor.leader_epoch)).collect();
                (
                    0,
                    Request::ListOffsets {
                        node,
                        request: ListOffsets { position: Position::LogStart, partitions },
                    },
                )
            }
        };
        self.sent.insert(
            calls.send_at(due_ms, Call::source(request)),
            Sent { lane: id, tickets, wall_ms: now.wall_ms },
        );
        true
    }

    /// Ignores the calls of others. The caller then drains `poll` and calls `send`.
    pub fn reply(&mut self, now: Time, id: CallId, result: CallResult, calls: &mut Calls) {
        if self.comparer.owns(id) {
            if let Some((job, outcome)) = self.comparer.reply(now, id, result, calls) {
                self.on_compared(now, &job, outcome, calls);
            }
        } else if let Some((_, tickets)) = self.lookup.take_if(|(call, _)| *call == id) {
            match result {
                Ok(Reply::Metadata(metadata)) => self.on_metadata(now, tickets, &metadata, calls),
                result => self.retry_all(now, &tickets, result, calls),
            }
        } else if let Some(sent) = self.sent.remove(&id) {
            self.lanes.entry(sent.lane).or_default().in_flight -= 1;
            self.contacts.entry(sent.lane.0).or_default().on_response(now.ms(), result.is_err());
            match result {
                Ok(Reply::Fetch(results)) if sent.lane.1 == Need::Outcome => {
                    for (&ticket, result) in sent.tickets.iter().zip(results) {
                        let Some(slot) = self.slot(ticket) else { continue };
                        let checked = match result {
                            Ok(fetched) if !fetched.records.is_empty() => Ok(slot.check_outcome(&fetched)),
                            Ok(_) | Err(ErrorCode::OFFSET_OUT_OF_RANGE) => {
                                Err(ErrorCode::OFFSET_NOT_AVAILABLE)
                            }
                            Err(code) => Err(code),
                        };
                        self.on_checked(now, ticket, checked, calls);
                    }
                }
                Ok(Reply::Fetch(results)) => self.on_fetch(now, &sent, results, calls),
                Ok(Reply::EpochEnds(ends)) => {
                    for (&ticket, end) in sent.tickets.iter().zip(ends) {
                        let Some(slot) = self.slot(ticket) else { continue };
                        let checked = end.map(|end| slot.check(sent.lane.1, end));
                        self.on_checked(now, ticket, checked, calls);
                    }
                }
                Ok(Reply::Offsets(starts)) => {
                    let follows = self.follows;
                    for (&ticket, start) in sent.tickets.iter().zip(starts) {
                        let Some(slot) = self.slot(ticket) else { continue };
                        let checked =
                            start.map(|start| slot.skip_to(start, follows, calls).map(|()| Need::Backlog));
                        self.on_checked(now, ticket, checked, calls);
                    }
                }
                result => self.retry_all(now, &sent.tickets, result, calls),
            }
        }
    }

    fn on_metadata(&mut self, now: Time, tickets: Vec<Ticket>, metadata: &Metadata, calls: &Calls) {
        let topics: BTreeMap<_, _> = metadata.topics.iter().map(|it| (it.name.as_str(), it)).collect();
        for ticket in tickets {
            let Some(slot) = self.slot(ticket) else { continue };
            match slot.origin.leader(topics.get(&*slot.origin.at.topic).copied(), slot.cursor.known_epoch()) {
                Ok(leader) => {
                    (slot.leader, slot.cursor.leader_epoch) = leader;
                    slot.overlap = slot.cursor.overlap();
                    let need = slot.first_need();
                    self.enqueue(ticket, need);
                }
                Err(error) => self.retry(now, ticket, "source", &error, calls),
            }
        }
    }

    fn on_checked(
        &mut self,
        now: Time,
        ticket: Ticket,
        checked: Result<Result<Need, String>, ErrorCode>,
        calls: &Calls,
    ) {
        match checked {
            Ok(Ok(need)) => self.enqueue(ticket, need),
            Ok(Err(reason)) => self.halt(ticket, &reason),
            Err(code) => self.retry(now, ticket, "source", &refused(code), calls),
        }
    }

    fn on_fetch(&mut self, now: Time, sent: &Sent, results: Vec<Result<Fetched, ErrorCode>>, calls: &Calls) {
        let has_records = results.iter().flatten().any(|it| !it.records.is_empty());
        let mut unserved = Vec::new();
        for (&ticket, result) in sent.tickets.iter().zip(results) {
            let Some(slot) = self.slot(ticket) else { continue };
            if let (Some(offset), Ok(fetched)) = (slot.overlap.offset(), &result) {
                match self.compare_overlap(ticket, offset, fetched) {
                    Err(reason) => self.halt(ticket, &reason),
                    Ok(true) => {}
                    Ok(false) if has_records => unserved.push(ticket),
                    Ok(false) => self.on_stalled(now, ticket, calls),
                }
                continue;
            }
            let (position, is_first) = (slot.cursor.position, slot.cursor.high_watermark.is_none());
            match result.map(|fetched| self.consume(now, ticket, &fetched, sent.wall_ms, calls)) {
                Err(ErrorCode::OFFSET_OUT_OF_RANGE) => self.enqueue(ticket, Need::LogStart),
                Err(code) => self.retry(now, ticket, "source", &refused(code), calls),
                Ok(Err(reason)) => self.halt(ticket, &reason),
                Ok(Ok(None)) => {}
                Ok(Ok(Some(cursor))) if cursor.is_caught_up() => self.enqueue(ticket, Need::Poll),
                Ok(Ok(Some(_))) if !has_records => self.on_stalled(now, ticket, calls),
                Ok(Ok(Some(cursor))) if cursor.position == position && !is_first => unserved.push(ticket),
                Ok(Ok(Some(_))) => self.enqueue(ticket, Need::Backlog),
            }
        }
        // The broker fills a response in order, so these keep their turn.
        let waiting = &mut self.lanes.entry((sent.lane.0, Need::Backlog)).or_default().waiting;
        unserved.into_iter().rev().for_each(|ticket| waiting.push_front(ticket));
    }

    /// Returns whether the response has a batch.
    fn compare_overlap(&mut self, ticket: Ticket, offset: i64, fetched: &Fetched) -> Result<bool, String> {
        check_first(&fetched.records, offset)?;
        let Some((info, batch)) = split(&fetched.records).next() else { return Ok(false) };
        let slot = self.slots.get_mut(&ticket.0).expect("the caller has checked the ticket");
        slot.stall.since_ms = None;
        if slot.cursor.is_last_batch(&info) {
            slot.overlap.on_equal(offset + 1)?;
            self.enqueue(ticket, Need::Backlog);
        } else {
            // Whatever the topic's policy is now, the batch may have been compacted since it was copied.
            self.comparer.push(ticket, slot.origin.at.clone(), Chunk::at(offset, batch), true);
        }
        Ok(true)
    }

    fn on_stalled(&mut self, now: Time, ticket: Ticket, calls: &Calls) {
        let slot = self.slot(ticket).expect("the caller has checked the ticket");
        if slot.stall.extend(now.ms(), calls.retry_timeout_ms()) {
            let message = format!(
                "the source returns no records of {} from offset {}, although its log continues (check its tiered storage \
                 and its quotas)",
                slot.origin.at,
                slot.overlap.offset().unwrap_or(slot.cursor.position)
            );
            self.events.push_back((ticket.0, Event::Failing(message)));
        }
        self.enqueue(ticket, Need::Poll);
    }

    /// Returns the new cursor, unless the partition waits for the comparer or for an outcome.
    fn consume(
        &mut self,
        now: Time,
        ticket: Ticket,
        fetched: &Fetched,
        sent_ms: i64,
        calls: &Calls,
    ) -> Result<Option<Cursor>, String> {
        let slot = self.slots.get_mut(&ticket.0).expect("the caller has checked the ticket");
        let (cursor, origin) = (&mut slot.cursor, &slot.origin);
        let expected_end = cursor.copied_end;
        if cursor.position >= fetched.high_watermark {
            slot.stall = Stall::default();
        } else if !fetched.records.is_empty() {
            slot.stall.since_ms = None;
        }
        if !origin.is_tiered {
            cursor.markers = None;
        } else if !cursor.markers.get_or_insert_default().admits(fetched, cursor.position) {
            self.enqueue(ticket, Need::Outcome);
            return Ok(None);
        }
        if cursor.is_comparing() {
            if let Some(chunk) =
                cursor.chunk_to_compare(fetched, now.wall_ms, origin.tombstone_ms.filter(|_| self.follows))?
            {
                let may_differ = origin.tombstone_ms.is_some() && cursor.doubt_error().is_none();
                self.comparer.push(ticket, origin.at.clone(), chunk, may_differ);
                return Ok(None);
            }
            let since_ms = slot.short_since_ms.unwrap_or(now.ms());
            slot.short_since_ms = cursor.is_caught_up().then_some(since_ms);
            if cursor.is_caught_up() && now.ms() - since_ms >= calls.retry_timeout_ms() {
                return Err(cursor.truncated());
            }
        } else if let Some(chunk) = cursor.copy(fetched, sent_ms..now.wall_ms, origin.tombstone_ms)? {
            self.offsets_read =
                self.offsets_read.saturating_add(chunk.offsets.end.abs_diff(chunk.offsets.start));
            self.bytes_read += chunk.records.len() as u64;
            let (log_start, end_offset, records) = (chunk.log_start, chunk.offsets.end, chunk.records);
            self.events.push_back((
                ticket.0,
                Event::Records(Append { expected_end, log_start, end_offset, records }),
            ));
        }
        slot.succeed();
        Ok(Some(slot.cursor.clone()))
    }

    fn on_compared(&mut self, now: Time, job: &Job, outcome: Outcome, calls: &Calls) {
        let follows = self.follows;
        let Some(slot) = self.slot(job.ticket) else { return };
        if matches!(outcome, Outcome::DiffersAt(_))
            && let Some(error) = slot.cursor.doubt_error()
        {
            return self.halt(job.ticket, &error);
        }
        let is_overlap = slot.overlap.offset().is_some();
        match outcome {
            Outcome::Equal if is_overlap => {
                let next = slot.overlap.on_equal(job.chunk.offsets.end).map(|()| Need::Backlog);
                self.on_checked(now, job.ticket, Ok(next), calls);
            }
            Outcome::DiffersAt(offset) if is_overlap => {
                let next = slot.overlap.on_different(offset).map(|()| Need::Backlog);
                self.on_checked(now, job.ticket, Ok(next), calls);
            }
            // The checkpoint predates this hole, so nothing shows that its replacements still exist.
            Outcome::Equal if follows && job.compared.only_in_source > 0 => {
                self.halt(job.ticket, UNCOMPACTED)
            }
            Outcome::Equal => {
                slot.cursor.pass(&job.chunk);
                slot.compared += job.compared;
                slot.short_since_ms = None;
                slot.succeed();
                if !self.follows {
                    let offsets = job.chunk.offsets.end.abs_diff(job.chunk.offsets.start);
                    self.offsets_read = self.offsets_read.saturating_add(offsets);
                    self.bytes_read += job.chunk.records.len() as u64;
                }
                self.enqueue(job.ticket, Need::Backlog);
            }
            Outcome::DiffersAt(offset) => self.halt(job.ticket, &difference(offset)),
            // The comparer has used up the retry timeout.
            Outcome::Failed(error) => {
                self.retry(now, job.ticket, "destination", &CallError::Fatal(error.to_string()), calls);
            }
        }
    }

    fn slot(&mut self, Ticket(key, generation): Ticket) -> Option<&mut Slot> {
        self.slots.get_mut(&key).filter(|slot| slot.generation == generation)
    }

    fn enqueue(&mut self, ticket: Ticket, need: Need) {
        let slot = &self.slots[&ticket.0];
        if self.follows
            || need <= Need::EpochEnd
            || slot.cursor.is_comparing()
            || slot.overlap.offset().is_some()
        {
            self.lanes.entry((slot.leader, need)).or_default().waiting.push_back(ticket);
        } else {
            self.events.push_back((ticket.0, Event::Matches(slot.cursor.checkpoint, slot.compared)));
            self.remove(ticket.0);
        }
    }

    fn halt(&mut self, Ticket(key, _): Ticket, reason: &str) {
        self.remove(key);
        self.events.push_back((key, Event::Halted(format!("partition {}: {reason}", key.partition))));
    }

    fn retry_all(&mut self, now: Time, tickets: &[Ticket], result: CallResult, calls: &Calls) {
        let error = result.err().unwrap_or_else(unexpected_reply);
        tickets.iter().for_each(|ticket| self.retry(now, *ticket, "source", &error, calls));
    }

    fn retry(&mut self, now: Time, ticket: Ticket, cluster: &str, error: &CallError, calls: &Calls) {
        let Some(slot) = self.slot(ticket) else { return };
        let may_succeed = slot.backoff.fail(now, calls.retry_timeout_ms()).is_some() && is_transient(error);
        let due_ms = slot.backoff.fail(now, u64::MAX).expect("the timeout is never reached");
        slot.short_since_ms = None;
        if !may_succeed && !std::mem::replace(&mut slot.is_failing, true) {
            let message = format!("cannot read topic {} in the {cluster}: {error}", slot.origin.at.topic);
            self.events.push_back((ticket.0, Event::Failing(message)));
        }
        self.route_at(due_ms, ticket);
    }

    fn route_at(&mut self, due_ms: u64, ticket: Ticket) {
        let (earliest_ms, tickets) = self.unrouted.get_or_insert((due_ms, Vec::new()));
        *earliest_ms = due_ms.min(*earliest_ms);
        tickets.push(ticket);
    }
}

#[cfg(test)]
mod tests;
