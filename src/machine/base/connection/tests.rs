//! Orders in and out of a connection, by example and at random.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

const LIMITS: Limits = Limits {
    in_flight_max: 4,
    unsent_bytes_max: 100,
    stalled_ms_max: 10,
    silent_ms_max: 50,
    idle_ms_max: 1000,
};

type Conn = Connection<u32>;

fn nobody(_: Class) -> bool {
    false
}

fn connection() -> Conn {
    Connection::new(0, LIMITS)
}

/// Opens an answered request that settles at once.
fn quick(connection: &mut Conn) -> RequestId {
    let opened = connection.open(0, Response::InTurn, Access::Shared);
    assert!(opened.ready, "nobody goes alone");
    connection.settle(opened.id, &mut Vec::new());
    opened.id
}

#[test]
fn responses_leave_in_the_order_of_requests() {
    let mut connection = connection();
    let ids = [quick(&mut connection), quick(&mut connection), quick(&mut connection)];
    connection.complete(ids[2], 2, 1);
    connection.complete(ids[1], 1, 1);
    assert_eq!(connection.pop_ready(0), None, "the first is not complete");
    connection.complete(ids[0], 0, 1);
    assert_eq!([0, 1, 2].map(Some), [(); 3].map(|()| connection.pop_ready(0)));
    assert_eq!(connection.pop_ready(0), None);
    connection.check();
}

#[test]
fn only_a_client_with_five_requests_in_flight_has_a_full_window() {
    for (in_flight, is_full) in [(1, false), (4, false), (5, true), (6, false)] {
        let mut connection = Conn::new(0, Limits { in_flight_max: 10, ..LIMITS });
        let produce = |_| {
            quick(&mut connection);
            connection.on_produce()
        };
        assert_eq!(
            (0..in_flight).map(produce).collect::<Vec<_>>().pop(),
            Some(is_full),
            "{in_flight} requests"
        );
    }
}

#[test]
fn a_silent_request_takes_no_slot_but_counts_in_flight() {
    let mut connection = connection();
    let silent = connection.open(0, Response::Never, Access::Exclusive);
    let behind = connection.open(0, Response::InTurn, Access::Exclusive);
    assert_eq!((silent.ready, behind.ready, connection.in_flight()), (true, false, 2));
    let mut ready = Vec::new();
    connection.settle(silent.id, &mut ready);
    assert_eq!(ready, [behind.id]);
    connection.settle(behind.id, &mut ready);
    connection.complete(behind.id, 1, 1);
    assert_eq!(connection.pop_ready(0), Some(1), "the silent one holds no response up");
    connection.complete_silent(silent.id);
    assert_eq!(connection.in_flight(), 0);
}

#[test]
fn reading_stops_at_each_cap_and_resumes() {
    let mut connection = connection();
    let ids: Vec<_> = (0..LIMITS.in_flight_max).map(|_| quick(&mut connection)).collect();
    assert!(!connection.can_read(), "in flight");
    connection.complete(ids[0], 0, 99);
    connection.complete(ids[1], 1, 1);
    connection.pop_ready(0).expect("complete");
    connection.pop_ready(0).expect("complete");
    assert_eq!((connection.in_flight(), connection.unsent_bytes()), (2, 100));
    assert!(!connection.can_read(), "unsent bytes");
    connection.sent(0, 1);
    assert!(connection.can_read());
    connection.check();
}

#[test]
fn a_request_that_has_begun_is_taken_whatever_was_answered_since() {
    let mut connection = connection();
    let id = quick(&mut connection);
    assert!(connection.can_read(), "the next one begins");
    connection.complete(id, 0, LIMITS.unsent_bytes_max);
    assert!(!connection.can_read() && connection.can_open());
    quick(&mut connection);
    assert_eq!(connection.in_flight(), 2);
    connection.drain();
    assert!(!connection.can_open());
    connection.check();
}

#[test]
fn shared_access_goes_together_and_exclusive_alone() {
    let mut connection = connection();
    let read = |connection: &mut Conn| connection.open(0, Response::InTurn, Access::Shared);
    let first = read(&mut connection);
    let second = read(&mut connection);
    let write = connection.open(0, Response::InTurn, Access::Exclusive);
    let third = read(&mut connection);
    assert_eq!([first, second, write, third].map(|opened| opened.ready), [true, true, false, false]);
    let mut ready = Vec::new();
    connection.settle(second.id, &mut ready);
    assert_eq!(ready, [], "the first read goes on");
    connection.settle(first.id, &mut ready);
    assert_eq!(ready, [write.id]);
    connection.settle(write.id, &mut ready);
    assert_eq!(ready, [write.id, third.id]);
    connection.check();
}

#[test]
fn a_client_that_does_not_read_is_closed() {
    let mut connection = connection();
    let id = quick(&mut connection);
    connection.complete(id, 1, 20);
    assert_eq!(connection.next_deadline(), None, "the client waits for us");
    connection.pop_ready(5).expect("complete");
    assert_eq!(connection.next_deadline(), Some(15));
    connection.sent(12, 0);
    assert_eq!(connection.next_deadline(), Some(15), "no byte is no progress");
    connection.sent(12, 19);
    assert_eq!(connection.on_time(21, nobody), None);
    assert_eq!(connection.on_time(22, nobody), Some(CloseReason::NotReading));
    assert_eq!((connection.closed(), connection.next_deadline()), (Some(CloseReason::NotReading), None));
}

#[test]
fn a_turn_comes_when_all_responses_before_it_are_sent() {
    let mut connection = connection();
    let ids = [quick(&mut connection), quick(&mut connection)];
    assert_eq!(connection.next(), Some(ids[0]));
    connection.complete(ids[0], 0, 10);
    connection.pop_ready(0).expect("complete");
    connection.sent(0, 9);
    assert_eq!(connection.next(), None, "the client has not taken all of it");
    connection.sent(0, 1);
    assert_eq!(connection.next(), Some(ids[1]));
}

#[test]
fn a_response_that_is_taken_slowly_holds_its_memory_for_too_long() {
    const HALF_MS: u64 = TAKEN_MS / 2;
    // Half of it in half of the time is enough.
    for (taken, overdue) in [(24, 70), (25, 0), (50, 0)] {
        let mut connection = connection();
        let ids = [quick(&mut connection), quick(&mut connection)];
        connection.complete(ids[0], 0, 50);
        connection.complete(ids[1], 1, 10);
        connection.pop_ready(0).expect("complete");
        connection.popped_holds_memory(0, 70);
        connection.pop_ready(0).expect("complete");
        connection.sent(HALF_MS - 1, taken);
        connection.check();
        assert_eq!(connection.overdue_memory(HALF_MS - 1), 0);
        // What is behind it holds nothing.
        assert_eq!(connection.overdue_memory(HALF_MS), overdue);
        connection.still_holds_memory(30);
        assert_eq!(connection.overdue_memory(HALF_MS), overdue.min(30), "a part of it came back");
    }
}

#[test]
fn a_client_that_reads_nothing_holds_up_the_requests_behind_its_response() {
    let mut connection = connection();
    let id = quick(&mut connection);
    assert!(!connection.holds_up_requests(TAKEN_MS), "the client waits for the broker");
    connection.complete(id, 0, 50);
    connection.pop_ready(0).expect("complete");
    assert!(!connection.holds_up_requests(TAKEN_MS), "no request is behind the response");
    quick(&mut connection);
    assert_eq!([TAKEN_MS - 1, TAKEN_MS].map(|now_ms| connection.holds_up_requests(now_ms)), [false, true]);
    connection.sent(TAKEN_MS, 1);
    assert!(!connection.holds_up_requests(TAKEN_MS), "the client reads again");
}

#[test]
fn an_idle_connection_is_closed() {
    let mut connection = connection();
    assert_eq!(connection.next_deadline(), Some(1000));
    let opened = connection.open(500, Response::Never, Access::Shared);
    connection.settle(opened.id, &mut Vec::new());
    assert_eq!(connection.next_deadline(), None, "a request in flight is not idle");
    connection.complete_silent(opened.id);
    connection.frame_begins(500, None, 6, 1);
    connection.received(600, 5);
    connection.frame_ends();
    assert_eq!(connection.on_time(1599, nobody), None);
    assert_eq!(connection.on_time(1600, nobody), Some(CloseReason::Idle));
}

#[test]
fn a_client_that_does_not_go_on_sending_is_closed_whatever_is_in_flight() {
    let mut connection = connection();
    quick(&mut connection);
    assert_eq!(connection.next_deadline(), None, "the client waits for us");
    connection.frame_begins(100, Some(Class::Requests), 1000, 6);
    assert_eq!(connection.next_deadline(), Some(150));
    connection.received(140, 1);
    assert_eq!(connection.on_time(189, nobody), None, "any byte is progress");
    assert_eq!(connection.on_time(190, nobody), Some(CloseReason::NotSending));
    assert_eq!(connection.arrival().map(|arrival| (arrival.received, arrival.need)), Some((7, 1000)));
}

#[test]
fn a_client_that_sends_slowly_and_steadily_is_not_idle() {
    let mut connection = connection();
    connection.frame_begins(0, Some(Class::Requests), 1000, 6);
    for at in 1..100 {
        connection.received(at * 49, 10);
        assert_eq!(connection.on_time(at * 49 + 49, nobody), None);
    }
    connection.frame_ends();
    assert_eq!(connection.next_deadline(), Some(99 * 49 + 1000), "idle from the last byte on");
}

#[test]
fn who_waits_for_memory_is_neither_idle_nor_slow() {
    let mut connection = connection();
    connection.awaits_memory(0);
    assert_eq!(connection.next_deadline(), None, "before a request begins");
    connection.has_memory(5000);
    connection.frame_begins(5000, Some(Class::Produce), 100_000, 6);
    connection.awaits_memory(5010);
    assert_eq!((connection.next_deadline(), connection.on_time(90_000, |_| true)), (None, None));
    connection.has_memory(90_000);
    assert_eq!(connection.next_deadline(), Some(90_050));
    assert_eq!(connection.on_time(90_049, |_| true), None, "it begins where it stood");
}

#[test]
fn a_slow_client_is_closed_where_others_wait_for_its_memory() {
    let limits = Limits { silent_ms_max: 5000, ..LIMITS };
    let mut connection: Conn = Connection::new(0, limits);
    connection.frame_begins(0, Some(Class::Produce), 1 << 20, 6);
    connection.received(3000, 1000);
    assert_eq!(connection.on_time(3000, nobody), None);
    assert_eq!(connection.on_time(3000, |class| class == Class::Requests), None, "others, of other memory");
    let close = connection.on_time(3000, |class| class == Class::Produce);
    assert_eq!(close, Some(CloseReason::SendingSlowly));
}

#[test]
#[should_panic(expected = "ends in silence")]
fn a_request_with_a_slot_does_not_end_in_silence() {
    let mut connection = connection();
    let id = quick(&mut connection);
    connection.complete_silent(id);
}

#[test]
fn after_the_close_everything_late_is_dropped() {
    let mut connection = connection();
    let first = connection.open(0, Response::InTurn, Access::Exclusive);
    let waiting = connection.open(0, Response::Never, Access::Exclusive);
    connection.close(CloseReason::SilentRequestFailed);
    connection.close(CloseReason::Client);
    assert_eq!(connection.closed(), Some(CloseReason::SilentRequestFailed), "the first reason stays");
    let mut ready = Vec::new();
    connection.settle(first.id, &mut ready);
    connection.complete(first.id, 1, 10);
    connection.complete_silent(waiting.id);
    connection.sent(0, 10);
    assert_eq!((ready.len(), connection.pop_ready(0), connection.can_read()), (0, None, false));
    connection.check();
}

#[test]
fn a_drained_connection_answers_what_is_in_flight() {
    let mut connection = connection();
    let id = quick(&mut connection);
    connection.drain();
    assert!(!connection.can_read() && !connection.is_drained());
    connection.complete(id, 1, 3);
    connection.pop_ready(0).expect("complete");
    assert!(!connection.is_drained());
    connection.sent(0, 3);
    assert!(connection.is_drained());
}

#[test]
#[should_panic(expected = "settled before it is answered")]
fn an_answer_before_the_effect_is_a_bug() {
    let mut connection = connection();
    let opened = connection.open(0, Response::InTurn, Access::Exclusive);
    connection.complete(opened.id, 1, 1);
}

#[derive(Clone, Debug)]
struct Request {
    answered: bool,
    access: Access,
    bytes: usize,
}

fn request() -> impl Strategy<Value = Request> {
    let access = prop_oneof![3 => Just(Access::Shared), 1 => Just(Access::Exclusive)];
    let made = |(answered, access, bytes)| Request { answered, access, bytes };
    (any::<bool>(), access, 0..60usize).prop_map(made)
}

/// What is known of the requests that were opened.
#[derive(Default)]
struct World {
    /// Ready, in no particular order: any of them may settle next.
    ready: Vec<usize>,
    settled: Vec<usize>,
    /// Indexes of requests in the order in which their effect was fixed.
    effects: Vec<usize>,
    answers: Vec<usize>,
    ids: BTreeMap<RequestId, usize>,
}

proptest! {
    /// Whatever the order in which work is done: responses leave in order, conflicting effects happen in
    /// order, caps hold, and everything finishes.
    #[test]
    fn order_holds_whatever_finishes_first(
        requests in prop::collection::vec(request(), 1..40),
        choices in prop::collection::vec(any::<prop::sample::Index>(), 400),
    ) {
        let mut connection: Connection<usize> = Connection::new(0, LIMITS);
        let mut world = World::default();
        let mut opened = 0;
        let mut choices = choices.into_iter().cycle();
        while world.effects.len() < requests.len() || connection.in_flight() > 0 || connection.unsent_bytes() > 0 {
            let mut moves = vec![];
            if opened < requests.len() && connection.can_read() { moves.push('o') }
            if !world.ready.is_empty() { moves.push('s') }
            if !world.settled.is_empty() { moves.push('c') }
            if connection.unsent_bytes() > 0 || connection.in_flight() > 0 { moves.push('w') }
            let choice = choices.next().expect("it cycles");
            match moves[choice.index(moves.len())] {
                'o' => {
                    let request = &requests[opened];
                    let response = if request.answered { Response::InTurn } else { Response::Never };
                    let new = connection.open(0, response, request.access);
                    world.ids.insert(new.id, opened);
                    if new.ready { world.ready.push(opened) }
                    opened += 1;
                }
                's' => {
                    let index = world.ready.swap_remove(choice.index(world.ready.len()));
                    let mut ready = Vec::new();
                    connection.settle(id_of(&world, index), &mut ready);
                    world.ready.extend(ready.iter().map(|id| world.ids[id]));
                    world.effects.push(index);
                    world.settled.push(index);
                }
                'c' => {
                    let index = world.settled.swap_remove(choice.index(world.settled.len()));
                    let id = id_of(&world, index);
                    if requests[index].answered {
                        connection.complete(id, index, requests[index].bytes);
                    } else {
                        connection.complete_silent(id);
                    }
                }
                _ => while let Some(index) = connection.pop_ready(0) {
                    world.answers.push(index);
                    connection.sent(0, requests[index].bytes);
                },
            }
            connection.check();
        }
        let answered: Vec<usize> = (0..requests.len()).filter(|index| requests[*index].answered).collect();
        prop_assert_eq!(world.answers, answered);
        for (at, later) in world.effects.iter().enumerate() {
            for earlier in world.effects[at + 1..].iter().filter(|earlier| *earlier < later) {
                prop_assert!(!conflict(&requests[*earlier], &requests[*later]), "{earlier} after {later}");
            }
        }
    }
}

fn id_of(world: &World, index: usize) -> RequestId {
    *world.ids.iter().find(|(_, other)| **other == index).expect("it was opened").0
}

fn conflict(a: &Request, b: &Request) -> bool {
    [a, b].iter().any(|request| request.access == Access::Exclusive)
}
