//! Frames of which more must arrive: what they hold, and who may hold more.
//!
//! A frame that arrives while its class is far from full gets all its memory at once. Else it gets it in steps, each
//! when the one before is full, so that a client holds no more memory than twice what it has sent. Frames that each
//! hold a part and wait for one another would wait for ever. So a step is given only where all can still be finished
//! one after the other (the banker's algorithm, Dijkstra, EWD 108): in the order of what they lack, the frames
//! before each one, once they are done, leave enough for it.
//!
//! While frames wait for a step no new frame begins. The frames at hand thus come to their ends, whatever their size,
//! and after them the new ones in the order in which they came; only one that is so large that it must wait for another
//! such to end is overtaken. A frame larger than the whole share is alone when it
//! takes more than that, and no second such frame begins before it is done.

use std::collections::VecDeque;

/// Memory of a frame whose client has sent less than that.
const STEP_BYTES_MIN: usize = 64 << 10;
/// Arriving frames leave this part of their class to the others.
const LEFT_TO_OTHERS: usize = 4;
/// A class of which at most this part is held is far from full.
const FAR_FROM_FULL: usize = 2;

/// Names an arriving frame of a class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FrameId(u64);

/// What a class has and how much of it is held, by arriving frames and others.
#[derive(Clone, Copy, Debug)]
pub(super) struct Room {
    pub limit: usize,
    pub used: usize,
}

impl Room {
    /// What arriving frames may hold together.
    pub fn share(self) -> usize {
        self.limit - self.limit / LEFT_TO_OTHERS
    }

    fn is_far_from_full(self, more: usize) -> bool {
        self.used.checked_add(more).is_some_and(|sum| sum <= self.limit / FAR_FROM_FULL)
    }
}

/// A frame that wants `step` bytes more, of the `need` that it has when it is whole.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ask<W> {
    pub waiter: W,
    pub frame: FrameId,
    pub step: usize,
    need: usize,
    /// What it holds, as long as it waits.
    held: usize,
}

#[derive(Clone, Copy, Debug)]
struct Frame {
    id: FrameId,
    need: usize,
    held: usize,
}

/// The order in which frames can all be finished one after the other, with what each leaves to spare.
struct Order {
    share: usize,
    /// What is free when so many of them are done.
    free: Vec<usize>,
    /// What could be missing from the start on and still leave so many of them enough.
    spare: Vec<usize>,
}

impl Order {
    /// Of frames that can all be finished.
    fn of(frames: &[Frame], share: usize, used: usize) -> Order {
        let lack = |frame: &Frame| frame.need.min(share).saturating_sub(frame.held);
        // Larger ones come last, when they are alone.
        let mut lacks: Vec<_> = frames.iter().map(|f| (f.need > share, lack(f), f.held)).collect();
        lacks.sort_unstable();
        let (mut free_now, mut spare_now) = (share.saturating_sub(used), usize::MAX);
        let (mut free, mut spare) = (vec![free_now], vec![spare_now]);
        for (_, lack, held) in lacks {
            spare_now = spare_now.min(free_now.saturating_sub(lack));
            free_now += held;
            free.push(free_now);
            spare.push(spare_now);
        }
        Order { share, free, spare }
    }

    /// Whether they still can when one of them gets a step: as many as must be done before there is enough for all that
    /// it lacks get by without the step, which comes back when it is done itself.
    fn stays_safe<W>(&self, ask: &Ask<W>) -> bool {
        let lack = ask.need.min(self.share).saturating_sub(ask.held);
        let others = self.free.len() - 2;
        let before =
            if ask.need > self.share { others } else { self.free.partition_point(|free| *free < lack) };
        ask.step <= self.spare[before]
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub(super) struct Arriving<W> {
    frames: Vec<Frame>,
    used: usize,
    /// Frames that wait for a step: any of them may be next.
    growing: VecDeque<Ask<W>>,
    /// Frames that have nothing yet: served in the order in which they came.
    beginning: VecDeque<Ask<W>>,
    ids: u64,
}

impl<W> Default for Arriving<W> {
    fn default() -> Self {
        Self { frames: Vec::new(), used: 0, growing: VecDeque::new(), beginning: VecDeque::new(), ids: 0 }
    }
}

impl<W: Copy + Eq> Arriving<W> {
    /// Bytes held by arriving frames.
    pub fn used(&self) -> usize {
        self.used
    }

    /// Frames that wait.
    pub fn waiting(&self) -> usize {
        self.growing.len() + self.beginning.len()
    }

    pub fn waits(&self, waiter: W) -> bool {
        self.growing.iter().chain(&self.beginning).any(|ask| ask.waiter == waiter)
    }

    pub fn cancel(&mut self, waiter: W) {
        self.growing.retain(|ask| ask.waiter != waiter);
        self.beginning.retain(|ask| ask.waiter != waiter);
    }

    /// What a new frame asks for.
    pub fn ask_to_begin(&mut self, room: Room, waiter: W, need: usize, arrived: usize) -> Ask<W> {
        self.ids += 1;
        let all = Ask { waiter, frame: FrameId(self.ids), step: need, need, held: 0 };
        if room.is_far_from_full(need) && self.admits_now(room, &all) {
            return all;
        }
        Ask { step: need.min(arrived.saturating_mul(2).max(STEP_BYTES_MIN)), ..all }
    }

    /// What a frame asks for that has filled what it holds.
    pub fn ask_to_grow(&self, room: Room, waiter: W, frame: FrameId) -> Ask<W> {
        let Frame { id, need, held } = *self.frame(frame).expect("an arriving frame grows");
        assert!(held < need, "a frame that has all its memory does not grow");
        let all = Ask { waiter, frame: id, step: need - held, need, held };
        if room.is_far_from_full(all.step) && self.admits_now(room, &all) {
            return all;
        }
        Ask { step: all.step.min(held), ..all }
    }

    fn frame(&self, id: FrameId) -> Option<&Frame> {
        self.frames.iter().find(|frame| frame.id == id)
    }

    /// Whether it is served at once.
    pub fn admits_now(&self, room: Room, ask: &Ask<W>) -> bool {
        let begins = self.frame(ask.frame).is_none();
        let in_turn = || self.growing.is_empty() && self.beginning.iter().all(|first| self.fits(room, first));
        (!begins || in_turn()) && self.admits(room, ask)
    }

    fn admits(&self, room: Room, ask: &Ask<W>) -> bool {
        self.fits(room, ask) && self.can_end(room, ask)
    }

    /// Whether there is memory for it.
    fn fits(&self, room: Room, ask: &Ask<W>) -> bool {
        if self.is_alone_and_large(room, ask) {
            // The others have at most their own part then: what they hold beyond it comes back first.
            return room.used - self.used <= room.limit - room.share();
        }
        let fits = |used: usize, room: usize| used.checked_add(ask.step).is_some_and(|sum| sum <= room);
        fits(self.used, room.share()) && fits(room.used, room.limit)
    }

    /// Whether it and all others can be finished when it gets it.
    fn can_end(&self, room: Room, ask: &Ask<W>) -> bool {
        let is_second = ask.need > room.share()
            && self.frames.iter().any(|frame| frame.id != ask.frame && frame.need > room.share());
        self.is_alone_and_large(room, ask) || (!is_second && self.is_safe(room.share(), Some(ask)))
    }

    fn is_alone_and_large(&self, room: Room, ask: &Ask<W>) -> bool {
        ask.need > room.share() && self.used == ask.held
    }

    /// Whether all frames can be finished one after the other, also when this one gets what it asks for.
    fn is_safe(&self, share: usize, ask: Option<&Ask<W>>) -> bool {
        let asked = |id: FrameId| ask.filter(|ask| ask.frame == id).map_or(0, |ask| ask.step);
        let new = ask.filter(|ask| self.frame(ask.frame).is_none());
        let new = new.map(|ask| Frame { id: ask.frame, need: ask.need, held: 0 });
        let lacks = self.frames.iter().chain(&new).map(|frame| {
            let held = frame.held + asked(frame.id);
            // Larger ones come last, when they are alone.
            (frame.need > share, frame.need.min(share).saturating_sub(held), held)
        });
        let mut free = share.saturating_sub(self.used + ask.map_or(0, |ask| ask.step));
        if lacks.clone().all(|(_, lack, _)| lack <= free) {
            return true;
        }
        let mut lacks: Vec<_> = lacks.collect();
        lacks.sort_unstable();
        lacks.into_iter().all(|(_, lack, held)| {
            let is_enough = lack <= free;
            free += held;
            is_enough
        })
    }

    /// Puts it in line.
    pub fn wait(&mut self, ask: Ask<W>) {
        let begins = self.frame(ask.frame).is_none();
        if begins { &mut self.beginning } else { &mut self.growing }.push_back(ask);
    }

    /// Takes the next one that is to be served out of the line.
    #[inline]
    pub fn next(&mut self, room: Room) -> Option<Ask<W>> {
        if self.growing.iter().any(|ask| self.fits(room, ask)) {
            // Many may wait, and be looked at whenever memory comes back: so the frames are put in order only once.
            let order = Order::of(&self.frames, room.share(), self.used);
            let ends = |ask: &Ask<W>| self.is_alone_and_large(room, ask) || order.stays_safe(ask);
            let at = self.growing.iter().position(|ask| self.fits(room, ask) && ends(ask))?;
            return self.growing.remove(at);
        }
        if !self.growing.is_empty() {
            return None;
        }
        // One that would fit and must wait for another large one to end is overtaken: nothing that comes meanwhile
        // keeps it from beginning then.
        let in_turn = self.beginning.iter().take_while(|ask| self.fits(room, ask));
        let at = in_turn.enumerate().find(|(_, ask)| self.can_end(room, ask)).map(|(at, _)| at)?;
        self.beginning.remove(at)
    }

    /// A frame gets what it asked for.
    pub fn add(&mut self, ask: &Ask<W>) {
        self.used += ask.step;
        match self.frames.iter_mut().find(|frame| frame.id == ask.frame) {
            Some(frame) => frame.held += ask.step,
            None => self.frames.push(Frame { id: ask.frame, need: ask.need, held: ask.step }),
        }
    }

    /// A part of what a frame holds comes back, or all.
    pub fn give_back(&mut self, id: FrameId, bytes: usize) {
        let at = self.frames.iter().position(|frame| frame.id == id).expect("what is given back is held");
        self.used -= bytes;
        self.frames[at].held -= bytes;
        if self.frames[at].held == 0 {
            self.frames.swap_remove(at);
            // Its client may be gone while it waited for more.
            self.growing.retain(|ask| ask.frame != id);
        }
    }

    /// A frame does not arrive any more: it is there.
    pub fn whole(&mut self, id: FrameId, bytes: usize) {
        let frame = self.frame(id).expect("only a frame that arrives becomes whole");
        assert_eq!((frame.held, frame.need), (bytes, bytes), "a whole frame holds all that it needs");
        self.give_back(id, bytes);
    }

    /// Asserts every invariant.
    pub fn check(&self, room: Room) {
        assert_eq!(self.used, self.frames.iter().map(|frame| frame.held).sum::<usize>());
        assert!(self.frames.iter().all(|frame| frame.held > 0 && frame.held <= frame.need));
        assert!(self.used <= room.share() || self.frames.len() == 1, "more than the share is one frame's");
        assert!(self.is_safe(room.share(), None), "all can be finished");
        assert!(self.growing.iter().all(|ask| self.frame(ask.frame).is_some_and(|f| f.held == ask.held)));
        assert!(self.growing.iter().all(|ask| !self.admits(room, ask)), "who waits has a reason to");
        let mut in_turn = self.beginning.iter().take_while(|ask| self.fits(room, ask));
        let none_begins = !self.growing.is_empty() || in_turn.all(|ask| !self.can_end(room, ask));
        assert!(none_begins, "who waits has a reason to");
    }
}
