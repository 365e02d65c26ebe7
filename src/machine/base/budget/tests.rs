//! Who gets memory and who waits, by example and at random.

use std::collections::VecDeque;

use proptest::prelude::*;

use super::*;

const LIMITS: Limits = Limits { produce: 100, responses: 50, requests: 20, opened: 30 };

fn waiters(granted: &[Grant<u32>]) -> Vec<u32> {
    granted.iter().map(|grant| grant.waiter).collect()
}

#[test]
fn each_class_filled_leaves_the_others_free_and_goes_on_when_released() {
    for full in Class::ALL {
        let mut budget = Budget::new(LIMITS);
        let held = budget.try_reserve(full, 1, LIMITS.of(full)).expect("the whole class is free");
        assert_eq!(budget.try_reserve(full, 2, 1), None);
        for other in Class::ALL.into_iter().filter(|other| *other != full) {
            let free = budget.try_reserve(other, 2, LIMITS.of(other)).expect("classes share nothing");
            budget.release(free, &mut Vec::new());
        }
        budget.check();
        let mut granted = Vec::new();
        budget.release(held, &mut granted);
        assert_eq!(waiters(&granted), [2], "{full:?} goes on");
        budget.check();
    }
}

#[test]
fn a_frame_larger_than_the_budget_is_admitted_alone() {
    let mut budget = Budget::new(LIMITS);
    let small = budget.try_reserve(Class::Requests, 1, 4).expect("fits");
    assert_eq!(budget.try_reserve(Class::Requests, 2, 1000), None, "not beside another");
    assert_eq!(budget.try_reserve(Class::Requests, 3, 1), None, "nor is it overtaken");
    let mut granted = Vec::new();
    budget.release(small, &mut granted);
    assert_eq!(waiters(&granted), [2]);
    budget.check();
    let huge = granted.pop().expect("the large one").reservation;
    budget.release(huge, &mut granted);
    assert_eq!(waiters(&granted), [3]);
    assert_eq!(budget.used(Class::Requests), 1);
}

#[test]
fn bytes_that_overflow_are_not_taken_for_few() {
    let mut budget = Budget::new(LIMITS);
    let _one = budget.try_reserve(Class::Requests, 1, 1).expect("fits");
    assert_eq!(budget.try_reserve(Class::Requests, 2, usize::MAX), None);
}

#[test]
fn a_shrunk_reservation_lets_the_next_in() {
    let mut budget = Budget::new(LIMITS);
    let mut response = budget.try_reserve(Class::Responses, 1, 50).expect("fits");
    assert_eq!(budget.try_reserve(Class::Responses, 2, 30), None);
    let mut granted = Vec::new();
    budget.shrink(&mut response, 20, &mut granted);
    assert_eq!(waiters(&granted), [2]);
    assert_eq!((response.bytes(), budget.used(Class::Responses)), (20, 50));
    budget.release(response, &mut granted);
    assert_eq!(budget.held(Class::Responses), 1);
}

#[test]
fn a_waiter_that_goes_away_no_longer_holds_others_up() {
    let mut budget = Budget::new(LIMITS);
    let _held = budget.try_reserve(Class::Requests, 1, 15).expect("fits");
    assert_eq!(budget.try_reserve(Class::Requests, 2, 20), None);
    assert_eq!(budget.try_reserve(Class::Requests, 3, 5), None);
    let mut granted = Vec::new();
    budget.cancel(Class::Requests, 9, &mut granted);
    assert!(granted.is_empty(), "a stranger changes nothing");
    budget.cancel(Class::Requests, 2, &mut granted);
    assert_eq!(waiters(&granted), [3]);
    budget.check();
}

#[test]
fn a_response_for_which_there_is_room_goes_past_a_large_one() {
    let class = Class::Responses;
    let mut budget = Budget::new(LIMITS);
    let held = budget.try_reserve(class, 1, 30).expect("fits");
    assert_eq!(budget.try_reserve(class, 2, 30), None);
    let small = budget.try_reserve(class, 3, 5).expect("there is room");
    assert_eq!(budget.try_reserve(class, 4, 7), None, "a quarter would go past");
    let smaller = budget.try_reserve(class, 5, 6).expect("there is room");
    budget.check();
    let mut granted = Vec::new();
    budget.release(small, &mut granted);
    assert!(granted.is_empty(), "too little came back");
    budget.release(smaller, &mut granted);
    assert_eq!(waiters(&granted), [4], "from its place in line");
    budget.release(held, &mut granted);
    assert_eq!(waiters(&granted), [4, 2]);
    budget.check();
}

#[test]
fn responses_that_go_past_a_large_one_leave_it_enough() {
    let class = Class::Responses;
    let mut budget = Budget::new(LIMITS);
    let held = budget.try_reserve(class, 1, 30).expect("fits");
    assert_eq!(budget.try_reserve(class, 2, 45), None);
    let _passed = budget.try_reserve(class, 3, 4).expect("there is room");
    assert_eq!(budget.try_reserve(class, 4, 1), None, "there would be none for the large one");
    let mut granted = Vec::new();
    budget.release(held, &mut granted);
    assert_eq!(waiters(&granted), [2, 4], "it waits for none of those that went past");
    budget.check();
}

#[test]
fn what_is_wanted_is_what_all_wait_for_but_for_what_is_free() {
    let mut budget = Budget::new(LIMITS);
    let _held = budget.try_reserve(Class::Responses, 1, LIMITS.responses - 5).expect("fits");
    assert_eq!(budget.wanted(Class::Responses), 0);
    for (waiter, bytes) in [(2, 10), (3, 7)] {
        assert_eq!(budget.try_reserve(Class::Responses, waiter, bytes), None);
    }
    assert_eq!((budget.wanted(Class::Responses), budget.wanted(Class::Requests)), (12, 0));
}

#[test]
#[should_panic(expected = "waits once")]
fn waiting_twice_is_a_bug() {
    let mut budget = Budget::new(LIMITS);
    let _held = budget.try_reserve(Class::Requests, 1, 20).expect("fits");
    assert_eq!(budget.try_reserve(Class::Requests, 2, 1), None);
    let _ = budget.try_reserve(Class::Requests, 2, 1);
}

proptest! {
    /// Random reservations, releases and cancellations: the limit holds, grants come in the order of the
    /// line, and when all is given back nobody waits.
    #[test]
    fn limits_hold_and_nobody_starves(steps in prop::collection::vec((0..4u8, 0..140usize), 1..200)) {
        let class = Class::Produce;
        let mut budget = Budget::new(LIMITS);
        let mut held: VecDeque<Reservation> = VecDeque::new();
        let mut line: VecDeque<u32> = VecDeque::new();
        let mut granted = Vec::new();
        for (waiter, (action, bytes)) in (0u32..).zip(steps) {
            match action {
                0 | 1 => match budget.try_reserve(class, waiter, bytes) {
                    Some(reservation) => {
                        prop_assert!(line.is_empty(), "nobody is overtaken");
                        held.push_back(reservation);
                    }
                    None => line.push_back(waiter),
                },
                2 => {
                    if let Some(reservation) = held.pop_front() {
                        budget.release(reservation, &mut granted);
                    }
                }
                _ => {
                    if let Some(gone) = line.pop_back() {
                        budget.cancel(class, gone, &mut granted);
                    }
                }
            }
            for grant in granted.drain(..) {
                prop_assert_eq!(Some(grant.waiter), line.pop_front());
                held.push_back(grant.reservation);
            }
            let sum: usize = held.iter().map(Reservation::bytes).sum();
            prop_assert_eq!(sum, budget.used(class));
            let not_empty = held.iter().filter(|reservation| reservation.bytes() > 0).count();
            prop_assert!(sum <= LIMITS.produce || not_empty == 1);
            budget.check();
        }
        while let Some(reservation) = held.pop_front() {
            budget.release(reservation, &mut granted);
            held.extend(granted.drain(..).map(|grant| {
                assert_eq!(Some(grant.waiter), line.pop_front());
                grant.reservation
            }));
        }
        prop_assert!(line.is_empty(), "whoever waits gets a turn");
        prop_assert_eq!((budget.used(class), budget.held(class)), (0, 0));
    }
}

proptest! {
    /// Random responses, which go past one another: the limit holds, and when all is given back nobody waits.
    #[test]
    fn responses_stay_within_their_limit_and_all_get_a_turn(
        steps in prop::collection::vec((any::<bool>(), 1..70usize), 1..200),
    ) {
        let class = Class::Responses;
        let mut budget = Budget::new(LIMITS);
        let mut held: VecDeque<Reservation> = VecDeque::new();
        let mut granted = Vec::new();
        for (waiter, (comes, bytes)) in (0u32..).zip(steps) {
            if comes {
                held.extend(budget.try_reserve(class, waiter, bytes));
            } else if let Some(mut first) = held.pop_front() {
                let left = first.bytes() / 2;
                budget.shrink(&mut first, left, &mut granted);
                budget.release(first, &mut granted);
            }
            held.extend(granted.drain(..).map(|grant| grant.reservation));
            budget.check();
            prop_assert!(budget.used(class) <= LIMITS.responses || held.len() == 1);
        }
        while let Some(reservation) = held.pop_front() {
            budget.release(reservation, &mut granted);
            held.extend(granted.drain(..).map(|grant| grant.reservation));
        }
        prop_assert_eq!((budget.used(class), budget.held(class), budget.waiting(class)), (0, 0, 0));
    }
}

const MIB: usize = 1 << 20;
/// Arriving frames have 12 MiB of this.
const LARGE: Limits = Limits { produce: 16 * MIB, responses: MIB, requests: MIB, opened: MIB };

/// A client that sends a frame, and what it holds.
struct Sender {
    need: usize,
    held: Option<Reservation>,
    waits: bool,
}

impl Sender {
    fn new(need: usize) -> Sender {
        Sender { need, held: None, waits: false }
    }

    fn lacks(&self) -> usize {
        self.need - self.held.as_ref().map_or(0, Reservation::bytes)
    }

    fn take(&mut self, budget: &mut Budget<u32>, more: Option<Reservation>) {
        self.waits = more.is_none();
        match (&mut self.held, more) {
            (Some(held), Some(more)) => budget.join(held, more),
            (None, more) => self.held = more,
            (Some(_), None) => {}
        }
    }

    /// Sends what there is room for and asks for more.
    fn send(&mut self, budget: &mut Budget<u32>, waiter: u32) {
        assert!(!self.waits && self.lacks() > 0);
        let more = match &self.held {
            None => budget.begin_frame(Class::Produce, waiter, self.need, 6),
            Some(held) => budget.grow_frame(waiter, held),
        };
        self.take(budget, more);
    }
}

fn hand_out(budget: &mut Budget<u32>, senders: &mut [Sender], granted: &mut Vec<Grant<u32>>) {
    for grant in granted.drain(..) {
        senders[grant.waiter as usize].take(budget, Some(grant.reservation));
    }
}

#[test]
fn a_frame_gets_all_its_memory_while_there_is_much_and_else_what_has_come() {
    let mut budget = Budget::new(LARGE);
    let first = budget.begin_frame(Class::Produce, 1, 8 * MIB, 6).expect("nothing is held");
    assert_eq!(first.bytes(), 8 * MIB);
    let second = budget.begin_frame(Class::Produce, 2, 3 * MIB, 6).expect("there is room");
    assert_eq!(second.bytes(), 64 << 10);
    let mut third = budget.begin_frame(Class::Produce, 3, 3 * MIB, 100_000).expect("there is room");
    assert_eq!(third.bytes(), 200_000);
    let more = budget.grow_frame(3, &third).expect("there is room");
    budget.join(&mut third, more);
    assert_eq!(third.bytes(), 400_000);
    budget.check();
    let mut granted = Vec::new();
    [first, second, third].into_iter().for_each(|held| budget.release(held, &mut granted));
    assert_eq!((budget.used(Class::Produce), budget.held(Class::Produce)), (0, 0));
    budget.check();
}

#[test]
fn frames_that_never_arrive_leave_a_quarter_to_those_that_are_there() {
    let mut budget = Budget::new(LARGE);
    // They send all but the last byte of as many frames as there is room for.
    let mut senders: Vec<Sender> = (0..20).map(|_| Sender::new(2 * MIB)).collect();
    for round in 0..20 {
        for (waiter, sender) in senders.iter_mut().enumerate() {
            if !sender.waits && sender.lacks() > 0 {
                sender.send(&mut budget, waiter as u32);
            }
        }
        budget.check();
        assert!(budget.used(Class::Produce) <= 12 * MIB, "in round {round}");
    }
    assert!(budget.frames_wait(Class::Produce));
    let whole = budget.try_reserve(Class::Produce, 100, 4 * MIB).expect("a quarter is theirs");
    assert_eq!(budget.try_reserve(Class::Produce, 101, 1), None, "and no more");
    let mut granted = Vec::new();
    budget.release(whole, &mut granted);
    assert_eq!(waiters(&granted), [101]);
}

#[test]
fn two_frames_that_need_more_than_there_is_do_not_wait_for_one_another_for_ever() {
    let mut budget = Budget::new(LARGE);
    let mut senders = [Sender::new(9 * MIB), Sender::new(9 * MIB)];
    let mut granted = Vec::new();
    let mut waited = 0;
    while senders.iter().any(|sender| sender.lacks() > 0) {
        let before: usize = senders.iter().map(Sender::lacks).sum();
        for (waiter, sender) in senders.iter_mut().enumerate() {
            if !sender.waits && sender.lacks() > 0 {
                sender.send(&mut budget, waiter as u32);
                waited += usize::from(sender.waits);
            }
        }
        for sender in senders.iter_mut().filter(|sender| sender.lacks() == 0) {
            if let Some(mut held) = sender.held.take_if(|_| true) {
                budget.frame_is_whole(&mut held, &mut granted);
                budget.release(held, &mut granted);
                sender.need = 0;
            }
        }
        hand_out(&mut budget, &mut senders, &mut granted);
        budget.check();
        assert!(senders.iter().map(Sender::lacks).sum::<usize>() < before, "nobody goes on");
    }
    assert!(waited > 0, "there was room for both at once");
    assert_eq!(budget.used(Class::Produce), 0);
}

#[test]
fn a_frame_larger_than_the_share_is_finished_when_it_is_alone() {
    let mut budget = Budget::new(LARGE);
    let mut small = Sender::new(9 * MIB);
    small.send(&mut budget, 0);
    let mut large = Sender::new(40 * MIB);
    large.send(&mut budget, 1);
    let mut steps = 0;
    while !large.waits {
        large.send(&mut budget, 1);
        steps += 1;
        assert!(steps < 100 && budget.used(Class::Produce) <= 16 * MIB);
    }
    let mut second = Sender::new(41 * MIB);
    second.send(&mut budget, 2);
    assert!(second.waits);
    let mut senders = [small, large, second];
    let mut granted = Vec::new();
    while senders[0].lacks() > 0 {
        senders[0].send(&mut budget, 0);
        assert!(!senders[0].waits, "the one that lacks less goes on");
    }
    for at in 0..3 {
        while senders[at].lacks() > 0 {
            assert!(!senders[at].waits, "sender {at} is alone now");
            senders[at].send(&mut budget, at as u32);
        }
        let mut held = senders[at].held.take().expect("it is whole");
        budget.frame_is_whole(&mut held, &mut granted);
        budget.release(held, &mut granted);
        hand_out(&mut budget, &mut senders, &mut granted);
        budget.check();
    }
}

#[test]
fn a_large_frame_that_waits_for_another_one_holds_up_no_small_ones() {
    let mut budget = Budget::new(LARGE);
    let stuck = budget.begin_frame(Class::Produce, 1, 12 * MIB, 6).expect("nothing is held");
    assert_eq!(budget.begin_frame(Class::Produce, 2, 12 * MIB, 6), None, "both could not be finished");
    let small = budget.begin_frame(Class::Produce, 3, MIB, 6).expect("it is none of these");
    budget.check();
    let mut granted = Vec::new();
    budget.release(stuck, &mut granted);
    assert_eq!(waiters(&granted), [2], "also while small ones arrive");
    budget.release(small, &mut granted);
}

#[test]
fn what_is_there_borrows_from_arriving_frames_until_one_waits() {
    let mut budget = Budget::new(LARGE);
    let borrowed = budget.try_reserve(Class::Produce, 1, 15 * MIB).expect("nobody needs it");
    assert_eq!(budget.begin_frame(Class::Produce, 2, 2 * MIB, MIB), None);
    assert_eq!(budget.try_reserve(Class::Produce, 3, 1), None, "it is given back first");
    let mut granted = Vec::new();
    budget.release(borrowed, &mut granted);
    assert_eq!(waiters(&granted), [2, 3]);
    budget.check();
}

/// A connection is closed, and only then taken out of the line.
#[test]
fn a_frame_that_is_given_up_while_it_waits_to_grow_waits_no_more() {
    let mut budget = Budget::new(LARGE);
    let whole = budget.try_reserve(Class::Produce, 1, 9 * MIB).expect("nothing is held");
    let mut sender = Sender::new(8 * MIB);
    while !sender.waits {
        sender.send(&mut budget, 2);
    }
    let mut granted = Vec::new();
    budget.release(sender.held.take().expect("it began"), &mut granted);
    budget.check();
    budget.cancel(Class::Produce, 2, &mut granted);
    budget.release(whole, &mut granted);
    assert_eq!((waiters(&granted), budget.used(Class::Produce)), (vec![], 0));
}

#[test]
fn an_arriving_frame_that_goes_away_lets_others_go_on() {
    let mut budget = Budget::new(LARGE);
    let mut first = Sender::new(9 * MIB);
    let mut second = Sender::new(9 * MIB);
    while !second.waits {
        first.send(&mut budget, 0);
        second.send(&mut budget, 1);
    }
    assert!(!first.waits);
    let third = budget.begin_frame(Class::Produce, 2, MIB, 6);
    assert_eq!(third, None, "a new one comes after those that wait");
    let mut granted = Vec::new();
    budget.release(first.held.take().expect("it began"), &mut granted);
    assert_eq!(waiters(&granted), [1, 2]);
    let mut granted_then = Vec::new();
    budget.cancel(Class::Produce, 1, &mut granted_then);
    for grant in granted {
        budget.release(grant.reservation, &mut granted_then);
    }
    budget.release(second.held.take().expect("it began"), &mut granted_then);
    assert_eq!((granted_then.len(), budget.used(Class::Produce), budget.held(Class::Produce)), (0, 0, 0));
    budget.check();
}

proptest! {
    /// Frames of any size, from clients that go on in any order, with requests that are there as a whole between them,
    /// some given up half-way: what is held stays within the limit, and all the others are finished.
    #[test]
    fn arriving_frames_stay_within_the_limit_and_are_finished(
        needs in prop::collection::vec((7..14 * MIB, 0..12u8), 1..24),
        order in prop::collection::vec((any::<prop::sample::Index>(), 0..4 * MIB), 1..400),
    ) {
        let class = Class::Produce;
        let mut budget = Budget::new(LARGE);
        let mut senders: Vec<Sender> = needs.iter().map(|(need, _)| Sender::new(*need)).collect();
        let mut whole: VecDeque<Reservation> = VecDeque::new();
        let (mut granted, mut stranger) = (Vec::new(), 1000);
        let mut order = order.into_iter();
        let mut open: Vec<usize> = (0..senders.len()).collect();
        while !open.is_empty() {
            let able: Vec<usize> = open.iter().copied().filter(|at| !senders[*at].waits).collect();
            if able.is_empty() {
                // All wait: what is there as a whole comes back, and one of them goes on.
                let held = whole.pop_front().expect("arriving frames never wait for one another alone");
                budget.release(held, &mut granted);
            } else if let Some((index, bytes)) = order.next() {
                let at = *index.get(&able);
                if senders[at].lacks() > 0 {
                    senders[at].send(&mut budget, at as u32);
                }
                if budget.waiting(class) == 0 || whole.is_empty() {
                    stranger += 1;
                    match budget.try_reserve(class, stranger, bytes) {
                        Some(held) => whole.push_back(held),
                        None => budget.cancel(class, stranger, &mut granted),
                    }
                }
                if needs[at].1 == 0 && senders[at].held.is_some() {
                    open.retain(|other| *other != at);
                    budget.cancel(class, at as u32, &mut granted);
                    budget.release(senders[at].held.take().expect("just looked"), &mut granted);
                }
            } else if senders[able[0]].lacks() > 0 {
                senders[able[0]].send(&mut budget, able[0] as u32);
            }
            for at in open.clone() {
                if senders[at].lacks() == 0 {
                    let mut held = senders[at].held.take().expect("it has all it needs");
                    budget.frame_is_whole(&mut held, &mut granted);
                    whole.push_back(held);
                    open.retain(|other| *other != at);
                }
            }
            for grant in std::mem::take(&mut granted) {
                prop_assert!(open.contains(&(grant.waiter as usize)), "only who waits is served");
                senders[grant.waiter as usize].take(&mut budget, Some(grant.reservation));
            }
            let sent = senders.iter().filter_map(|sender| sender.held.as_ref());
            let large = sent.chain(&whole).map(Reservation::bytes).max();
            prop_assert!(budget.used(class) <= LARGE.produce.max(large.unwrap_or(0) + LARGE.produce / 4));
            budget.check();
        }
        whole.into_iter().for_each(|held| budget.release(held, &mut granted));
        prop_assert_eq!((budget.used(class), budget.held(class), budget.waiting(class)), (0, 0, 0));
    }
}
