//! How connections between brokers start and stop.

use super::*;
use crate::runtime::perturb::Perturbation;
use crate::shard::tests::lab::Lab;
use crate::shard::tests::leadership::replicate;
use ringlog_machine::base::time::Time;
use ringlog_machine::data_plane::partition::{LOOK_MS, Lane, Role};
use ringlog_storage::store::PartitionIx;
use ringlog_tests::requests::record;

/// A shard with two partitions that have several replicas, and a record in each.
fn lab() -> Lab {
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut client = lab.client();
    for name in ["a", "b"] {
        client.create_topic(name, 1, &[]);
        assert_eq!(client.produce(name, 0, record(b"x")), (0, 0));
    }
    for name in ["a", "b"] {
        replicate(&lab, name, &[0]);
    }
    lab
}

/// Those two.
fn partitions(shard: &Shard) -> Vec<PartitionIx> {
    let replicas = shard.replicas();
    replicas
        .table()
        .partitions()
        .filter(|partition| partition.is_replicated)
        .map(|partition| partition.ix)
        .collect()
}

#[test]
fn no_connection_to_a_leader_is_wanted_at_a_stop() {
    let lab = lab();
    let wanted = lab.on(0, |shard| {
        let (ix, leader) = (partitions(shard)[0], Leader { node: 7, shard: 0, lane: Lane::Tail });
        let role = Role::Follower { leader, epoch: 9, counts: true };
        shard.input().replicas.peers().assign(ix, role);
        [true, false].map(|stops| {
            shard.clients.is_stopping.set(stops);
            is_wanted(shard, leader)
        })
    });
    assert_eq!(wanted, [false, true]);
}

#[test]
fn no_log_is_let_go_of_once_a_stop_has_ended_the_connections() {
    let lab = lab();
    let cut = lab.on(0, |shard| {
        let all = partitions(shard);
        for ix in &all {
            shard.input().replicas.peers().assign(*ix, Role::Removed);
        }
        let cut = || all.iter().filter(|ix| shard.store().is_truncating(**ix)).count();
        let now = shard.timing.read_time();
        let later = |ms: u64| Time { monotonic_ns: now.monotonic_ns + ms * 1_000_000, ..now };
        shard.input().replicas.peers().check_followers(later(LOOK_MS));
        let before = cut();
        shard.input().replicas.stop();
        shard.input().replicas.peers().check_followers(later(2 * LOOK_MS));
        [before, cut()]
    });
    assert_eq!(cut, [1, 1]);
}

/// A handler gets this far without waiting if the control thread completes its dial before it polls the result.
#[test]
fn a_read_may_start_while_a_client_request_is_in_the_scratch_buffer() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let socket = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    socket.set_nonblocking(true).unwrap();
    let (mut peer, _) = listener.accept().unwrap();
    std::io::Write::write_all(&mut peer, &frame::offsets_response(&[])).unwrap();
    let (sender, received) = std::sync::mpsc::channel();
    lab.on(0, move |shard| {
        let _request = shard.clients.scratch.borrow_mut();
        let (connection, shard) =
            (Connection::open(shard, Detached { socket, tls: None }).unwrap(), Rc::clone(shard));
        crate::runtime::task::spawn(async move {
            let receive = |message: Message<'_>| {
                sender.send(matches!(message, Message::OffsetsResponse(_))).map_err(|_| Broken)
            };
            connection.read(&shard, 7, super::MESSAGE_BYTES_PER_TURN, receive).await;
        });
    });
    assert_eq!(received.recv(), Ok(true));
}
