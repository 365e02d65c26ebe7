//! What a connection holds goes back when it is done or closed: memory, turns, watchers, and the right to be read.

use super::lab::{Lab, wait};
use crate::runtime::perturb::{Perturbation, Step};
use crate::shard::connection::Conn;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::{FetchRequest, JoinGroupRequest, ProduceRequest};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::budget::Class;
use ringlog_tests::client::{Client, frame};
use ringlog_tests::requests::{FETCH, LONG_MS, PRODUCE, create_topic, fetch, produce, produced, record};
use std::cell::RefCell;
use std::rc::Weak;

const PARTITIONS: i32 = 8;

fn parts() -> Vec<(&'static str, i32, i64)> {
    (0..PARTITIONS).map(|partition| ("t", partition, 0)).collect()
}

fn gone(lab: &Lab) -> bool {
    lab.on_all(|shard| shard.clients.connections.borrow().is_empty()).into_iter().all(|empty| empty)
}

/// More than a connection may have in flight, none of which is answered: the one behind them is read once they are
/// durable.
#[test]
fn silent_requests_that_end_have_the_next_ones_read() {
    let lab = Lab::start(2, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", PARTITIONS, &[]);
    for partition in 0..PARTITIONS {
        let one = |acks, id| frame(&produce(acks, &[("t", partition, record(b"x"))]), PRODUCE, id);
        let mut all: Vec<u8> = (0..300).flat_map(|_| one(0, 1)).collect();
        all.extend(one(-1, 2));
        lab.perturbation.hold(Step::Commit);
        client.send_raw(&all).unwrap();
        wait("the connection is full", || {
            lab.on_all(|shard| {
                let connections = shard.clients.connections.borrow();
                connections.values().any(|conn| !conn.machine.borrow().can_read())
            })
            .contains(&true)
        });
        lab.perturbation.let_go(Step::Commit);
        assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, 2)), [(0, 300)]);
    }
}

#[test]
fn memory_of_requests_that_wait_for_their_turn_goes_back_with_their_connection() {
    let lab = Lab::start(2, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", PARTITIONS, &[]);
    lab.perturbation.hold(Step::Proposal);
    client.send(&create_topic("other", 1, &[]), 6);
    for partition in 0..PARTITIONS {
        client.send(&produce(1, &[("t", partition, record(&[1; 1000]))]), PRODUCE);
    }
    let waiting = || lab.on_all(|shard| shard.waiting_requests()).into_iter().sum::<usize>();
    wait("all of them wait", || waiting() == PARTITIONS as usize);
    assert!(lab.used(Class::Produce) > 8 * 1000);
    drop(client);
    wait("the connection is gone", || gone(&lab));
    assert_eq!(lab.used(Class::Produce), 0);
    lab.perturbation.let_go(Step::Proposal);
    wait("the change of metadata ends", || lab.used(Class::Requests) == 0);
}

thread_local! {
    /// Connections that the test follows, on their shard's thread.
    static FOLLOWED: RefCell<Vec<Weak<Conn>>> = const { RefCell::new(Vec::new()) };
}

/// Nor is the socket: members of a group, and the disk, may be waited for for long.
#[test]
fn a_connection_is_not_kept_for_requests_whose_client_has_left() {
    let delay = ("group.initial.rebalance.delay.ms", "1000000");
    let lab = Lab::start(1, &[delay], Perturbation::default());
    let (mut member, mut producer) = (lab.client(), lab.client());
    producer.create_topic("t", 1, &[]);
    producer.find_coordinator("group");
    lab.perturbation.hold(Step::Commit);
    let join = JoinGroupRequest::default()
        .with_group_id(StrBytes::from_static_str("group").into())
        .with_session_timeout_ms(LONG_MS)
        .with_rebalance_timeout_ms(LONG_MS)
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(vec![
            JoinGroupRequestProtocol::default().with_name(StrBytes::from_static_str("range")),
        ]);
    member.send(&join, 3);
    producer.send(&produce(-1, &[("t", 0, record(b"x"))]), PRODUCE);
    wait("both requests wait", || {
        lab.on(0, |shard| {
            let connections = shard.clients.connections.borrow();
            connections.values().map(|conn| conn.machine.borrow().in_flight()).eq([1, 1])
        })
    });
    lab.on(0, |shard| {
        FOLLOWED.set(shard.clients.connections.borrow().values().map(std::rc::Rc::downgrade).collect());
    });
    drop((member, producer));
    wait("the connections are gone", || {
        lab.on(0, |_| FOLLOWED.with_borrow(|followed| followed.iter().all(|conn| conn.strong_count() == 0)))
    });
}

#[test]
fn a_place_in_line_for_memory_goes_with_its_connection() {
    let lab = Lab::start(1, &[("ringlog.budget.produce.bytes", "1048576")], Perturbation::default());
    let (mut holding, mut waiting, mut behind) = (lab.client(), lab.client(), lab.client());
    holding.create_topic("t", 1, &[]);
    holding.create_topic("gzip", 1, &[("compression.type", "gzip")]);
    lab.perturbation.hold(Step::Commit);
    lab.perturbation.hold(Step::Check);
    let in_line = || lab.on(0, |shard| shard.memory.budget().waiting(Class::Produce));
    let large = produce(-1, &[("t", 0, record(&[1; 800_000]))]);
    let first = holding.send(&large, PRODUCE);
    wait("it holds the memory", || lab.used(Class::Produce) > 800_000);
    // Its first request will fail in silence, while its second one waits for memory.
    let mut damaged = record(b"damaged").to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    waiting.send(&produce(0, &[("gzip", 0, damaged.into())]), PRODUCE);
    wait("it is being checked", || lab.perturbation.standing(Step::Check) == 1);
    waiting.send(&large, PRODUCE);
    wait("one waits for memory", || in_line() == 1);
    let small = behind.send(&produce(-1, &[("t", 0, record(b"small"))]), PRODUCE);
    wait("two wait for memory", || in_line() == 2);
    lab.perturbation.let_go(Step::Check);
    assert!(waiting.is_closed());
    // Who stood behind it has room at once.
    wait("nobody waits for memory", || in_line() == 0);
    lab.perturbation.let_go(Step::Commit);
    assert_eq!(produced(&holding.receive::<ProduceRequest>(PRODUCE, first)), [(0, 0)]);
    assert_eq!(produced(&behind.receive::<ProduceRequest>(PRODUCE, small)), [(0, 1)]);
    wait("all memory is back", || lab.used(Class::Produce) == 0);
    lab.on(0, |shard| shard.memory.budget().check());
}

/// The watchers on each shard, and the number of long polls.
fn watching(lab: &Lab) -> (Vec<usize>, usize) {
    let fetches = lab.on_all(|shard| shard.requests.fetches.polls.borrow().len());
    (lab.on_all(|shard| shard.watchers()), fetches.into_iter().sum())
}

#[test]
fn watchers_of_long_polls_that_have_ended_do_not_pile_up() {
    let lab = Lab::start(2, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", PARTITIONS, &[]);
    for _ in 0..30 {
        client.call(&fetch(5, 1, &parts()), FETCH);
    }
    // Each fetch replaces the watchers of the one before.
    let (watchers, fetches) = watching(&lab);
    assert_eq!(fetches, 0);
    assert!(watchers.iter().sum::<usize>() <= PARTITIONS as usize, "{watchers:?} watchers have piled up");
    assert!(watchers.iter().any(|count| *count > 0), "no fetch has waited");
}

#[test]
fn a_long_poll_ends_when_its_connection_closes() {
    let lab = Lab::start(2, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", PARTITIONS, &[]);
    let mut others: Vec<Client> = (0..3).map(|_| lab.client()).collect();
    for client in &mut others {
        client.send(&fetch(LONG_MS, 1, &parts()), FETCH);
    }
    wait("three fetches wait on all partitions", || {
        let (watchers, fetches) = watching(&lab);
        fetches == 3 && watchers.iter().sum::<usize>() == 3 * PARTITIONS as usize
    });
    drop(others);
    wait("no fetch waits", || watching(&lab).1 == 0);
    // Only dead watchers are left, and the next fetch that waits removes them.
    wait("their watchers are gone", || {
        client.call(&fetch(5, 1, &parts()), FETCH);
        watching(&lab).0.iter().sum::<usize>() <= PARTITIONS as usize
    });
    for class in Class::ALL {
        wait("all memory is back", || lab.used(class) == 0);
    }
}

#[test]
fn memory_of_responses_that_nobody_reads_goes_back_with_their_connection() {
    let lab = Lab::start(2, &[("ringlog.budget.response.bytes", "1048576")], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", PARTITIONS, &[("max.message.bytes", "2000000")]);
    for partition in 0..PARTITIONS {
        assert_eq!(client.produce("t", partition, record(&[1; 1_500_000])), (0, 0));
    }
    // They get more than the kernel takes, and one batch is more than the budget has: some responses stand, others wait.
    let mut readers: Vec<Client> = (0..6).map(|_| lab.client()).collect();
    for reader in &mut readers {
        for _ in 0..30 {
            reader.send(&fetch(LONG_MS, 1, &parts()), FETCH);
        }
    }
    let waiting = |shard: &std::rc::Rc<crate::shard::Shard>| shard.memory.tasks.borrow().len();
    wait("responses wait for memory", || lab.on_all(waiting).into_iter().all(|n| n > 0));
    drop(readers);
    wait("nothing is held for them", || lab.used(Class::Responses) == 0);
    wait("nobody waits", || lab.on_all(waiting).into_iter().all(|n| n == 0));
    let id = client.send(&fetch(LONG_MS, 1, &parts()), FETCH);
    assert_eq!(client.receive::<FetchRequest>(FETCH, id).error_code, 0);
}
