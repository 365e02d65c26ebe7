//! The order of one client connection: responses leave in the order of the requests. Requests that change the
//! metadata go alone, all others together. Appends are ordered by their partition's queue.
//!
//! The shell gives every parsed request to [`Connection::open`] and does what it says:
//!
//! 1. A request that is [`Opened::ready`] may start; another one starts when its id comes out of
//!    [`Connection::settle`].
//! 2. As soon as the order of its effect can no longer change (it was applied here, or put into the owning
//!    shard's mailbox) the shell calls [`Connection::settle`]: those behind it may go.
//! 3. The response goes to [`Connection::complete`] in any order, and leaves [`Connection::pop_ready`] in the
//!    order of the requests. A produce with `acks=0` takes no slot for a response; it ends with
//!    [`Connection::complete_silent`].
//!
//! Requests in flight and response bytes not yet sent are capped: at the cap [`Connection::can_read`] is false
//! and the shell leaves the socket alone. A request that began before that is taken all the same
//! ([`Connection::can_open`]). After [`Connection::close`] everything late is dropped.
//!
//! A request of which more must arrive is told with [`Connection::frame_begins`], what comes of it with
//! [`Connection::received`]: its client must go on sending it ([`Arrival`]). A response that holds memory until it is sent
//! is told with [`Connection::popped_holds_memory`], and what is left of that with [`Connection::still_holds_memory`].

mod arrival;
mod order;

use std::cmp::Ordering;
use std::collections::VecDeque;

/// The limit of `max.in.flight.requests.per.connection` for idempotent producers.
const IDEMPOTENT_REQUESTS_MAX: usize = 5;

use crate::base::budget::Class;
pub use arrival::Arrival;
use order::Order;
pub use order::{Access, RequestId};

/// How long a client may take over a response while others wait for the memory that it holds: Kafka's clients wait no longer for
/// an answer. It is judged by its pace from half of that on, so that those others still get theirs.
const TAKEN_MS: u64 = 30_000;

/// Caps of one connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Requests open at a time, with or without a response slot.
    pub in_flight_max: usize,
    /// Bytes of responses that are complete but not yet taken by the kernel, at which reading stops.
    pub unsent_bytes_max: usize,
    /// A client that takes none of the bytes offered for so long is closed.
    pub stalled_ms_max: u64,
    /// A client that has begun a request and sends nothing more of it for so long is closed.
    pub silent_ms_max: u64,
    /// A connection with nothing to do for so long is closed (`connections.max.idle.ms`).
    pub idle_ms_max: u64,
}

/// Why a connection ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    /// The client closed it.
    Client,
    /// A frame that is no request, or lengths that do not fit.
    Malformed,
    /// A request with `acks=0` failed; closing is the only way to say so.
    SilentRequestFailed,
    /// The client did not read its responses ([`Limits::stalled_ms_max`]).
    NotReading,
    /// The client has begun a request and sent nothing more of it for [`Limits::silent_ms_max`].
    NotSending,
    /// The client sends a request so slowly that others wait for the memory that it holds.
    SendingSlowly,
    /// The client takes a response so slowly that others wait for the memory that it holds.
    ReadingSlowly,
    /// Nothing happened for [`Limits::idle_ms_max`].
    Idle,
    /// Reading or writing the socket failed.
    Broken,
    /// The broker stops.
    Shutdown,
}

/// What became of a request given to [`Connection::open`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Opened {
    /// Names the request from now on.
    pub id: RequestId,
    /// Whether it may start now.
    pub ready: bool,
}

/// How a request is to be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Response {
    /// It is answered, in its turn.
    InTurn,
    /// It is not answered: `acks=0`.
    Never,
}

#[derive(Debug)]
struct Slot<R> {
    id: RequestId,
    response: Option<(R, usize)>,
}

/// A response that holds memory until it is sent.
#[derive(Clone, Copy, Debug)]
struct Leaving {
    begun_ms: u64,
    /// Bytes that were to be sent until then, those of responses before it included.
    all: usize,
    /// Those that still are.
    bytes: usize,
    /// Bytes of memory that it holds.
    memory: usize,
}

impl Leaving {
    /// Whether it will not be sent in time at the pace at which the client has taken it.
    fn is_behind(&self, now_ms: u64) -> bool {
        let elapsed_ms = now_ms.saturating_sub(self.begun_ms);
        let taken = (self.all - self.bytes) as u128;
        elapsed_ms >= TAKEN_MS / 2 && taken * u128::from(TAKEN_MS) < self.all as u128 * u128::from(elapsed_ms)
    }
}

/// One connection's requests in flight. `R` is a response.
#[derive(Debug)]
pub struct Connection<R> {
    limits: Limits,
    order: Order,
    slots: VecDeque<Slot<R>>,
    /// Requests in flight that have no slot, ascending.
    silent: VecDeque<RequestId>,
    /// Bytes of complete responses still in their slots.
    complete_bytes: usize,
    /// Bytes popped and not yet sent.
    writing_bytes: usize,
    /// When bytes were last taken by the kernel, or writing began.
    write_progress_ms: u64,
    /// The response that holds memory, among those popped and not yet sent.
    leaving: Option<Leaving>,
    active_ms: u64,
    /// The request of which more must arrive.
    arrival: Option<Arrival>,
    /// Since when it waits for the shard's memory.
    awaits_memory_ms: Option<u64>,
    /// The Produce requests that still count as having a full window.
    full_window_requests: usize,
    draining: bool,
    closed: Option<CloseReason>,
}

impl<R> Connection<R> {
    /// A connection just accepted.
    ///
    /// # Panics
    /// If a limit is zero.
    #[must_use]
    pub fn new(now_ms: u64, limits: Limits) -> Self {
        assert!(limits.in_flight_max > 0 && limits.unsent_bytes_max > 0, "a connection must get somewhere");
        assert!(limits.stalled_ms_max > 0 && limits.silent_ms_max > 0 && limits.idle_ms_max > 0);
        Self {
            limits,
            order: Order::default(),
            slots: VecDeque::new(),
            silent: VecDeque::new(),
            complete_bytes: 0,
            writing_bytes: 0,
            write_progress_ms: now_ms,
            leaving: None,
            active_ms: now_ms,
            arrival: None,
            awaits_memory_ms: None,
            full_window_requests: 0,
            draining: false,
            closed: None,
        }
    }

    /// Whether another request may be read from the socket.
    #[must_use]
    pub fn can_read(&self) -> bool {
        self.can_open() && self.unsent_bytes() < self.limits.unsent_bytes_max
    }

    /// Whether a request may be taken that began when [`Connection::can_read`] was true: what was answered since does not
    /// count. It may hold memory that others need.
    #[must_use]
    pub fn can_open(&self) -> bool {
        self.closed.is_none() && !self.draining && self.in_flight() < self.limits.in_flight_max
    }

    /// Requests that were opened and whose response has not left, or that are silent and not complete.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.slots.len() + self.silent.len()
    }

    /// Counts a Produce request that was just opened. Returns whether the client waits for responses: it has lately had as
    /// many requests in flight as an idempotent producer may, and no more.
    #[inline]
    pub fn on_produce(&mut self) -> bool {
        self.full_window_requests = match self.slots.len().cmp(&IDEMPOTENT_REQUESTS_MAX) {
            Ordering::Less => self.full_window_requests.saturating_sub(1),
            Ordering::Equal => IDEMPOTENT_REQUESTS_MAX,
            Ordering::Greater => 0,
        };
        self.full_window_requests > 0
    }

    /// Whether the only request in flight is an exclusive one that is still running.
    pub fn runs_one_exclusive_request(&self) -> bool {
        self.in_flight() == 1 && self.order.runs_exclusive()
    }

    /// Bytes of responses complete and not yet sent.
    #[must_use]
    pub fn unsent_bytes(&self) -> usize {
        self.complete_bytes + self.writing_bytes
    }

    /// A part of a request has come, `received` of its `need` bytes, and more must arrive. `class` is what its memory
    /// is of, once that is known.
    pub fn frame_begins(&mut self, now_ms: u64, class: Option<Class>, need: usize, received: usize) {
        self.arrival = Some(Arrival::new(now_ms, class, need, received));
        self.active_ms = now_ms;
    }

    /// Says that bytes of the request that is arriving came from the client.
    ///
    /// # Panics
    /// If none is arriving.
    pub fn received(&mut self, now_ms: u64, bytes: usize) {
        self.arrival.as_mut().expect("bytes come of a request that began").received(now_ms, bytes);
        self.active_ms = now_ms;
    }

    /// The request that was arriving is there as a whole.
    pub fn frame_ends(&mut self) {
        self.arrival = None;
    }

    /// The request that is arriving, or was when the connection was closed.
    #[must_use]
    pub fn arrival(&self) -> Option<&Arrival> {
        self.arrival.as_ref()
    }

    /// The next request waits for memory: nothing is read, and the client is not to blame.
    pub fn awaits_memory(&mut self, now_ms: u64) {
        self.awaits_memory_ms = Some(now_ms);
    }

    /// There is memory: reading goes on.
    ///
    /// # Panics
    /// If nothing waited.
    pub fn has_memory(&mut self, now_ms: u64) {
        let since = self.awaits_memory_ms.take().expect("only who waits for memory gets it");
        if let Some(arrival) = &mut self.arrival {
            arrival.waited(now_ms, now_ms.saturating_sub(since));
        }
        self.active_ms = now_ms;
    }

    /// Takes a request in. `access` says whether it goes alone.
    ///
    /// # Panics
    /// If [`Connection::can_open`] is false.
    #[inline]
    pub fn open(&mut self, now_ms: u64, response: Response, access: Access) -> Opened {
        assert!(self.can_open(), "a request is read only when there is room for it");
        self.active_ms = now_ms;
        let (id, ready) = self.order.open(access);
        match response {
            Response::InTurn => self.slots.push_back(Slot { id, response: None }),
            Response::Never => self.silent.push_back(id),
        }
        Opened { id, ready }
    }

    /// Says that the order of a request's effect is fixed, and appends to `ready` the requests that may start
    /// now, in the order sent.
    ///
    /// # Panics
    /// If the request has not started, or is settled already.
    pub fn settle(&mut self, id: RequestId, ready: &mut Vec<RequestId>) {
        if self.closed.is_none() {
            self.order.settle(id, ready);
        }
    }

    /// Takes the response of a request, of `bytes` bytes. A response that comes after the close is dropped.
    ///
    /// # Panics
    /// If the request has no slot (it is silent, or was completed and answered), or is not settled: nothing is
    /// answered whose place in the order is open.
    #[inline]
    pub fn complete(&mut self, id: RequestId, response: R, bytes: usize) {
        if self.closed.is_some() {
            return;
        }
        assert!(!self.order.is_unsettled(id), "a request is settled before it is answered");
        // Ids are consecutive unless requests without a response came in between.
        let distance =
            self.slots.front().and_then(|first| usize::try_from(id.0.checked_sub(first.id.0)?).ok());
        let at = distance.filter(|at| self.slots.get(*at).is_some_and(|slot| slot.id == id));
        let at = at.unwrap_or_else(|| self.slots.partition_point(|slot| slot.id < id));
        let slot = self.slots.get_mut(at).filter(|slot| slot.id == id).expect("an open slot is completed");
        assert!(slot.response.is_none(), "a request is answered once");
        slot.response = Some((response, bytes));
        self.complete_bytes += bytes;
    }

    /// Ends a request that has no response. After a failure of it the shell calls [`Connection::close`] with
    /// [`CloseReason::SilentRequestFailed`] instead.
    ///
    /// # Panics
    /// If the request is not silent, has ended already, or is not settled.
    pub fn complete_silent(&mut self, id: RequestId) {
        if self.closed.is_some() {
            return;
        }
        assert!(!self.order.is_unsettled(id), "a request is settled before it ends");
        let at = self.silent.binary_search(&id).expect("only a silent request in flight ends in silence");
        self.silent.remove(at);
    }

    /// The request whose response is the next to leave, once all those before it are sent.
    #[must_use]
    pub fn next(&self) -> Option<RequestId> {
        self.slots.front().filter(|_| self.writing_bytes == 0).map(|slot| slot.id)
    }

    /// Whether [`Connection::pop_ready`] has a response.
    #[must_use]
    pub fn has_ready(&self) -> bool {
        self.slots.front().is_some_and(|slot| slot.response.is_some())
    }

    /// The next response in the order of the requests, if it is complete. The shell writes it and reports every
    /// byte with [`Connection::sent`].
    pub fn pop_ready(&mut self, now_ms: u64) -> Option<R> {
        self.slots.front()?.response.as_ref()?;
        let (response, bytes) = self.slots.pop_front()?.response?;
        if self.writing_bytes == 0 {
            self.write_progress_ms = now_ms;
        }
        self.complete_bytes -= bytes;
        self.writing_bytes += bytes;
        self.active_ms = now_ms;
        Some(response)
    }

    /// Says that the response popped last holds so many bytes of [`Class::Responses`] until it is sent.
    ///
    /// # Panics
    /// If no response is being written.
    pub fn popped_holds_memory(&mut self, now_ms: u64, memory: usize) {
        assert!(self.writing_bytes > 0, "it was just popped");
        let bytes = self.writing_bytes;
        self.leaving = Some(Leaving { begun_ms: now_ms, all: bytes, bytes, memory });
    }

    /// Says that the response that holds memory still holds so many bytes: a part of it is sent.
    pub fn still_holds_memory(&mut self, memory: usize) {
        if let Some(leaving) = &mut self.leaving {
            leaving.memory = memory;
        }
    }

    /// Bytes of [`Class::Responses`] that are held because the client takes a response too slowly, should others wait for
    /// them. The shell then closes the connection with [`CloseReason::ReadingSlowly`].
    #[must_use]
    pub fn overdue_memory(&self, now_ms: u64) -> usize {
        self.leaving.filter(|leaving| leaving.is_behind(now_ms)).map_or(0, |leaving| leaving.memory)
    }

    /// Whether the client has long read nothing while later requests of it are in flight. Those may hold memory of
    /// [`Class::Requests`] until it reads on: if others wait for that, the shell closes the connection with
    /// [`CloseReason::ReadingSlowly`].
    pub fn holds_up_requests(&self, now_ms: u64) -> bool {
        self.writing_bytes > 0 && self.in_flight() > 0 && now_ms >= self.write_progress_ms + TAKEN_MS
    }

    /// Says that the kernel took so many bytes of popped responses.
    ///
    /// # Panics
    /// If they are more than were popped.
    pub fn sent(&mut self, now_ms: u64, bytes: usize) {
        if self.closed.is_some() {
            return;
        }
        assert!(bytes <= self.writing_bytes, "only popped responses are sent");
        if bytes > 0 {
            self.writing_bytes -= bytes;
            self.write_progress_ms = now_ms;
            self.active_ms = now_ms;
            let left = |leaving: Leaving| Leaving { bytes: leaving.bytes - bytes, ..leaving };
            self.leaving = self.leaving.filter(|leaving| leaving.bytes > bytes).map(left);
        }
    }

    /// When [`Connection::on_time`] must be called at the latest, as long as nobody waits for memory.
    #[must_use]
    pub fn next_deadline(&self) -> Option<u64> {
        self.deadline().map(|(at, _)| at)
    }

    fn deadline(&self) -> Option<(u64, CloseReason)> {
        if self.closed.is_some() {
            return None;
        }
        let Limits { stalled_ms_max, silent_ms_max, idle_ms_max, .. } = self.limits;
        let reads = self.awaits_memory_ms.is_none();
        let writing = (self.writing_bytes > 0)
            .then(|| (self.write_progress_ms.saturating_add(stalled_ms_max), CloseReason::NotReading));
        let arriving = self.arrival.as_ref().filter(|_| reads);
        let arriving = arriving
            .map(|arrival| (arrival.stalls_at(silent_ms_max.min(idle_ms_max)), CloseReason::NotSending));
        let is_idle = reads && self.in_flight() == 0 && writing.is_none() && arriving.is_none();
        let idle = is_idle.then(|| (self.active_ms.saturating_add(idle_ms_max), CloseReason::Idle));
        [writing, arriving, idle].into_iter().flatten().min_by_key(|(at, _)| *at)
    }

    /// Closes the connection if its client reads nothing, or does not go on sending, or if it is idle for too long, and
    /// says so. `frames_wait` says whether frames wait for memory of a class.
    pub fn on_time(&mut self, now_ms: u64, frames_wait: impl Fn(Class) -> bool) -> Option<CloseReason> {
        let (at, mut reason) = self.deadline()?;
        if now_ms < at {
            let arrival = self.arrival.as_ref().filter(|_| self.awaits_memory_ms.is_none())?;
            if !(arrival.class.is_some_and(frames_wait) && arrival.is_behind(now_ms)) {
                return None;
            }
            reason = CloseReason::SendingSlowly;
        }
        self.close(reason);
        Some(reason)
    }

    /// Reads no more requests; what is in flight is still answered. For a clean stop.
    pub fn drain(&mut self) {
        self.draining = true;
    }

    /// Whether all that was asked is done, and its responses are sent.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.in_flight() == 0 && self.unsent_bytes() == 0
    }

    /// Whether a drained connection has nothing left to say.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.draining && self.is_quiet()
    }

    /// Ends the connection: unsent responses and waiting requests are dropped, requests that started run on and
    /// what they report is ignored. The first reason stays.
    pub fn close(&mut self, reason: CloseReason) {
        if self.closed.is_some() {
            return;
        }
        self.closed = Some(reason);
        self.order = Order::default();
        self.slots = VecDeque::new();
        self.silent = VecDeque::new();
        self.complete_bytes = 0;
        self.writing_bytes = 0;
        self.leaving = None;
    }

    /// Why the connection was closed, if it was.
    #[must_use]
    pub fn closed(&self) -> Option<CloseReason> {
        self.closed
    }

    /// Asserts every invariant.
    pub fn check(&self) {
        self.order.check();
        assert!(self.in_flight() <= self.limits.in_flight_max);
        assert!(self.slots.iter().zip(self.slots.iter().skip(1)).all(|(a, b)| a.id < b.id));
        let complete: usize = self.slots.iter().filter_map(|slot| Some(slot.response.as_ref()?.1)).sum();
        assert_eq!(complete, self.complete_bytes);
        assert!(self.leaving.is_none_or(|leaving| (1..=self.writing_bytes).contains(&leaving.bytes)));
        if self.closed.is_some() {
            assert_eq!((self.in_flight(), self.unsent_bytes()), (0, 0));
        }
    }
}

#[cfg(test)]
mod tests;
