//! One shard's memory for requests and responses, in classes that cannot starve one another.
//!
//! Every class has a limit of its own, so that produce waiting for followers never holds the memory that the
//! followers' fetches need. Before a shard reads a frame or builds a response it reserves the bytes; when they
//! are not free the connection waits in line and its socket is not read, so TCP pushes back on the client.
//! Inputs: [`Budget::try_reserve`], [`Budget::begin_frame`], [`Budget::grow_frame`], [`Budget::frame_is_whole`],
//! [`Budget::release`], [`Budget::shrink`], [`Budget::cancel`]. Output: a queue of [`Grant`]s, owned by the caller, for
//! those whose turn has come.
//!
//! What is there as a whole (a response, a frame that came in one read) waits only for memory that its own kind gives
//! back. A class serves those waiters strictly in the order in which they came: a small request never overtakes a
//! large one, so the large one is not starved. A request larger than its class's whole limit is admitted alone, when
//! nothing else of the class is held.
//!
//! Responses are the exception. They are held for as long as their clients take over them, so a large one may wait for long,
//! and one for which there is room goes past it. All that went past hold a quarter of the class at most, and less than the
//! first in line left of it when they did: it still gets its turn, at the latest when the others are sent.
//!
//! A frame of which more must arrive depends on its client, who may never send the rest. All of them together hold at
//! most three quarters of their class, each little more than has come of it, and they wait in a line of their own
//! (`arriving`): whatever they do, a quarter is left for the others.

mod arriving;
pub(crate) mod large_batch;

use arriving::{Arriving, Ask, FrameId, Room};
use std::collections::VecDeque;

/// Responses that went past others hold this part of their class at most.
const PASSING_PART: usize = 4;

/// What the memory is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Class {
    /// Produce frames, from the first byte read until their records are durable, and about a second longer where those wait
    /// for followers.
    Produce,
    /// Responses that are built or waiting to be sent, fetched records above all.
    Responses,
    /// All other requests of clients: groups, metadata, fetch requests.
    Requests,
    /// Batches that are decompressed, while they are open.
    Opened,
}

impl Class {
    /// All classes.
    pub const ALL: [Class; 4] = [Class::Produce, Class::Responses, Class::Requests, Class::Opened];
}

/// Bytes that each class of one shard may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// For [`Class::Produce`].
    pub produce: usize,
    /// For [`Class::Responses`].
    pub responses: usize,
    /// For [`Class::Requests`].
    pub requests: usize,
    /// For [`Class::Opened`].
    pub opened: usize,
}

impl Limits {
    const fn of(&self, class: Class) -> usize {
        match class {
            Class::Produce => self.produce,
            Class::Responses => self.responses,
            Class::Requests => self.requests,
            Class::Opened => self.opened,
        }
    }
}

/// Bytes held of a class. Goes back through [`Budget::release`]; one that is dropped is lost for good, which
/// [`Budget::held`] shows.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "a reservation must be released"]
pub struct Reservation {
    class: Class,
    bytes: usize,
    /// The frame that it is for, while more of it must arrive.
    frame: Option<FrameId>,
    /// It was given to one that went past others.
    passed: bool,
}

impl Reservation {
    /// Bytes held.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The class they are held of.
    #[must_use]
    pub fn class(&self) -> Class {
        self.class
    }
}

/// A waiter whose turn has come, with what it waited for.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the grant's reservation must reach the waiter or be released"]
pub struct Grant<W> {
    /// Who waited: as given to [`Budget::try_reserve`].
    pub waiter: W,
    /// What it asked for.
    pub reservation: Reservation,
}

#[derive(Debug)]
struct ClassState<W> {
    limit: usize,
    used: usize,
    /// Reservations out; bytes of zero are allowed, so `used` alone does not tell.
    out: usize,
    waiting: VecDeque<(W, usize)>,
    /// What `used` has for those that went past others, and what it may have.
    passing: usize,
    passing_max: usize,
    /// What `used` has for frames of which more must arrive, and who waits to go on with one.
    arriving: Arriving<W>,
}

impl<W: Copy + Eq> ClassState<W> {
    fn room(&self) -> Room {
        Room { limit: self.limit, used: self.used }
    }

    /// Whether what is there as a whole gets memory. It may take what arriving frames leave, as long as none of them
    /// waits; its own quarter it always may.
    fn admits(&self, bytes: usize) -> bool {
        let whole = self.used - self.arriving.used();
        let room = if self.arriving.waiting() == 0 { self.limit } else { 0 };
        let fits = |used: usize, room: usize| used.checked_add(bytes).is_some_and(|sum| sum <= room);
        whole == 0 || fits(self.used, room) || fits(whole, self.limit - self.room().share())
    }

    /// Whoever wants less than this goes past those that wait.
    fn room_to_pass(&self) -> usize {
        let first = self.waiting.front().map_or(0, |(_, bytes)| *bytes);
        let most = self.passing_max.min(self.limit.saturating_sub(first));
        most.saturating_sub(self.passing).min(self.limit.saturating_sub(self.used))
    }

    /// Who of those that wait is served now, by the place in line.
    fn next_in_line(&self) -> Option<usize> {
        let (_, first) = self.waiting.front()?;
        if self.admits(*first) {
            return Some(0);
        }
        match self.room_to_pass() {
            0 => None,
            room => self.waiting.iter().position(|(_, bytes)| *bytes < room),
        }
    }

    fn take(&mut self, class: Class, bytes: usize) -> Reservation {
        self.used += bytes;
        self.out += 1;
        Reservation { class, bytes, frame: None, passed: false }
    }

    fn take_passing(&mut self, class: Class, bytes: usize) -> Reservation {
        self.passing += bytes;
        Reservation { passed: true, ..self.take(class, bytes) }
    }

    fn give_back(&mut self, bytes: usize, passed: bool) {
        self.used -= bytes;
        self.passing -= if passed { bytes } else { 0 };
    }

    fn take_for(&mut self, class: Class, ask: &Ask<W>) -> Reservation {
        self.arriving.add(ask);
        Reservation { frame: Some(ask.frame), ..self.take(class, ask.step) }
    }
}

/// The memory budget of one shard. `W` names a waiter, for instance a connection; each waits at most once in a
/// class, so no line is longer than there are connections.
#[derive(Debug)]
pub struct Budget<W> {
    classes: [ClassState<W>; Class::ALL.len()],
}

impl<W: Copy + Eq> Budget<W> {
    /// A budget of which nothing is held.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        let state = |class| ClassState {
            limit: limits.of(class),
            used: 0,
            out: 0,
            waiting: VecDeque::new(),
            passing: 0,
            passing_max: if class == Class::Responses { limits.of(class) / PASSING_PART } else { 0 },
            arriving: Arriving::default(),
        };
        Self { classes: Class::ALL.map(state) }
    }

    fn class(&self, class: Class) -> &ClassState<W> {
        &self.classes[class as usize]
    }

    /// Reserves bytes, or puts the waiter at the end of the class's line; its [`Grant`] then comes from a later
    /// call. Nobody overtakes those who wait already, but for responses for which there is room.
    ///
    /// # Panics
    /// If the waiter waits in this class already.
    pub fn try_reserve(&mut self, class: Class, waiter: W, bytes: usize) -> Option<Reservation> {
        let state = &mut self.classes[class as usize];
        if state.waiting.is_empty() && state.admits(bytes) {
            return Some(state.take(class, bytes));
        }
        if bytes < state.room_to_pass() {
            return Some(state.take_passing(class, bytes));
        }
        assert!(!state.waits(waiter), "a waiter waits once in a class");
        state.waiting.push_back((waiter, bytes));
        None
    }

    /// Reserves memory for a frame of `need` bytes of which `arrived` have come: for the whole frame while the class is
    /// far from full, else for little more than has come. Where it must wait, as
    /// [`try_reserve`](Self::try_reserve).
    ///
    /// # Panics
    /// If the waiter waits in this class already, or the frame is whole.
    pub fn begin_frame(
        &mut self,
        class: Class,
        waiter: W,
        need: usize,
        arrived: usize,
    ) -> Option<Reservation> {
        assert!(arrived < need, "a frame that is whole does not arrive");
        let state = &mut self.classes[class as usize];
        let ask = state.arriving.ask_to_begin(state.room(), waiter, need, arrived);
        state.take_or_wait(class, ask)
    }

    /// Reserves more for a frame that filled what was reserved for it: the new part is to be joined to the rest
    /// ([`join`](Self::join)). Where it must wait, as [`try_reserve`](Self::try_reserve).
    ///
    /// # Panics
    /// If the waiter waits in this class already, or all that the frame needs is reserved.
    pub fn grow_frame(&mut self, waiter: W, held: &Reservation) -> Option<Reservation> {
        let state = &mut self.classes[held.class as usize];
        let frame = held.frame.expect("a frame that is whole does not grow");
        let ask = state.arriving.ask_to_grow(state.room(), waiter, frame);
        state.take_or_wait(held.class, ask)
    }

    /// Makes one reservation of two for the same frame.
    ///
    /// # Panics
    /// If they are for different ones.
    pub fn join(&mut self, held: &mut Reservation, more: Reservation) {
        assert!(held.frame.is_some() && held.frame == more.frame, "only parts of one frame are joined");
        assert_eq!(held.class, more.class);
        held.bytes += more.bytes;
        self.classes[held.class as usize].out -= 1;
    }

    /// A frame has come as a whole: what it holds no longer depends on its client.
    ///
    /// # Panics
    /// If not all that it needs is reserved.
    pub fn frame_is_whole(&mut self, held: &mut Reservation, granted: &mut Vec<Grant<W>>) {
        let frame = held.frame.take().expect("a frame becomes whole once");
        self.classes[held.class as usize].arriving.whole(frame, held.bytes);
        self.grant(held.class, granted);
    }

    /// Gives a reservation back and appends to `granted` those whose turn it is now.
    pub fn release(&mut self, reservation: Reservation, granted: &mut Vec<Grant<W>>) {
        let Reservation { class, bytes, frame, passed } = reservation;
        let state = &mut self.classes[class as usize];
        assert!(state.used >= bytes && state.out > 0, "only what was reserved is released");
        state.give_back(bytes, passed);
        state.out -= 1;
        if let Some(frame) = frame {
            state.arriving.give_back(frame, bytes);
        }
        self.grant(class, granted);
    }

    /// Gives a part back: the reservation now holds `bytes`. For a response that turned out smaller than feared or is
    /// sent in part, and for records that are written.
    ///
    /// # Panics
    /// If it holds less than `bytes`, or is for a frame of which more must arrive.
    pub fn shrink(&mut self, reservation: &mut Reservation, bytes: usize, granted: &mut Vec<Grant<W>>) {
        assert!(bytes <= reservation.bytes, "a reservation never grows");
        assert!(reservation.frame.is_none(), "an arriving frame needs what it has");
        let state = &mut self.classes[reservation.class as usize];
        state.give_back(reservation.bytes - bytes, reservation.passed);
        reservation.bytes = bytes;
        self.grant(reservation.class, granted);
    }

    /// Takes a waiter that has gone out of the class's lines, if it is there, and appends to `granted` those
    /// whom it was holding up.
    pub fn cancel(&mut self, class: Class, waiter: W, granted: &mut Vec<Grant<W>>) {
        let state = &mut self.classes[class as usize];
        state.waiting.retain(|(other, _)| *other != waiter);
        state.arriving.cancel(waiter);
        self.grant(class, granted);
    }

    fn grant(&mut self, class: Class, granted: &mut Vec<Grant<W>>) {
        let state = &mut self.classes[class as usize];
        while let Some(ask) = state.arriving.next(state.room()) {
            granted.push(Grant { waiter: ask.waiter, reservation: state.take_for(class, &ask) });
        }
        while let Some(at) = state.next_in_line() {
            let (waiter, bytes) = state.waiting.remove(at).expect("somebody stands there");
            let reservation =
                if at == 0 { state.take(class, bytes) } else { state.take_passing(class, bytes) };
            granted.push(Grant { waiter, reservation });
        }
    }

    /// Bytes held of a class.
    #[must_use]
    pub fn used(&self, class: Class) -> usize {
        self.class(class).used
    }

    /// The most bytes that a new response can reserve without waiting, unless it is the only one.
    #[must_use]
    #[inline]
    pub fn free_for_responses(&self) -> usize {
        let state = self.class(Class::Responses);
        if state.waiting.is_empty() {
            state.limit.saturating_sub(state.used)
        } else {
            state.room_to_pass().saturating_sub(1)
        }
    }

    /// What one more response gets if all of them divide half of their class equally, as far as that half is free.
    #[must_use]
    pub fn equal_response_share(&self) -> usize {
        let state = self.class(Class::Responses);
        (state.limit / 2 / (state.out + 1)).min((state.limit / 2).saturating_sub(state.used))
    }

    /// Reservations out of a class.
    #[must_use]
    pub fn held(&self, class: Class) -> usize {
        self.class(class).out
    }

    /// Waiters of a class.
    #[must_use]
    pub fn waiting(&self, class: Class) -> usize {
        self.class(class).waiting.len() + self.class(class).arriving.waiting()
    }

    /// Whether frames wait for memory that other arriving frames of the class hold.
    #[must_use]
    pub fn frames_wait(&self, class: Class) -> bool {
        self.class(class).arriving.waiting() > 0
    }

    /// Bytes that must come back so that all who wait in a class can have theirs at once, arriving frames not counted.
    #[must_use]
    pub fn wanted(&self, class: Class) -> usize {
        let state = self.class(class);
        let asked: usize = state.waiting.iter().map(|(_, bytes)| bytes).sum();
        asked.saturating_sub(state.limit.saturating_sub(state.used))
    }

    /// Asserts every invariant: no class holds more than its limit but for a lone larger request or frame, and
    /// whoever waits has a reason to.
    pub fn check(&self) {
        for state in &self.classes {
            assert!(state.used <= state.limit || state.out >= 1);
            assert_eq!(state.next_in_line(), None, "whoever waits does so for bytes that are held");
            assert!(state.passing <= state.used.min(state.passing_max));
            assert!(state.out > 0 || state.used == 0);
            assert!(state.arriving.used() <= state.used);
            state.arriving.check(state.room());
        }
    }
}

impl<W: Copy + Eq> ClassState<W> {
    fn waits(&self, waiter: W) -> bool {
        self.waiting.iter().any(|(other, _)| *other == waiter) || self.arriving.waits(waiter)
    }

    fn take_or_wait(&mut self, class: Class, ask: Ask<W>) -> Option<Reservation> {
        if self.arriving.admits_now(self.room(), &ask) {
            return Some(self.take_for(class, &ask));
        }
        assert!(!self.waits(ask.waiter), "a waiter waits once in a class");
        self.arriving.wait(ask);
        None
    }
}

#[cfg(test)]
mod tests;
