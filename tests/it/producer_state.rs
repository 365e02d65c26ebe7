//! Brokers with many idempotent producers.

use crate::replication::{replicated, whole};
use crate::transactions::producer::Brokers;
use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::wall_ms;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{PRODUCE, Resource, batch, produce, produced};

const BUDGET: &str = "ringlog.producer.state.max.bytes";
const REFUSED: i16 = ErrorCode::NOT_ENOUGH_REPLICAS.0;

fn sent(producer_id: i64, sequence: i32) -> Bytes {
    batch(&[b"x"], wall_ms(), Some((producer_id, 0, sequence)))
}

#[test]
fn a_retry_after_20_000_other_producers_is_written_once() {
    let data = folder();
    let mut broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    for first in (0..20_100).step_by(100) {
        let send = |id| client.send(&produce(-1, &[("t", 0, sent(id, 0))]), PRODUCE);
        for (id, request) in (first..).zip((first..first + 100).map(send).collect::<Vec<_>>()) {
            assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, request)), [(0, id)]);
        }
    }
    assert_eq!(client.produce("t", 0, sent(0, 0)), (0, 0));
    for end in [Broker::kill, Broker::stop] {
        end(broker);
        broker = Start::new(data.path()).ready();
        assert_eq!(broker.client().produce("t", 0, sent(0, 0)), (0, 0));
    }
}

#[test]
fn new_producers_wait_while_the_budget_of_their_shard_is_used_up() {
    let data = folder();
    let broker = Start::new(data.path()).shards(1).set(BUDGET, 400).ready();
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    // Old timestamps do not evade the budget.
    assert_eq!(client.produce("t", 0, batch(&[b"x"], wall_ms() - 3_600_000, Some((1, 0, 0)))), (0, 0));
    assert_eq!(client.produce("t", 1, sent(2, 0)), (0, 0));
    assert_eq!(client.produce("t", 0, sent(3, 0)).0, REFUSED);
    broker.wait_stderr("refusing new idempotent producers", 1);
    assert_eq!(client.produce("t", 0, sent(1, 0)), (0, 0));
    assert_eq!(client.produce("t", 0, sent(1, 1)), (0, 1));
    assert_eq!(client.produce("t", 0, batch(&[b"x"], wall_ms(), None)), (0, 2));

    broker.kill();
    let broker = Start::new(data.path()).shards(1).set(BUDGET, 200).ready();
    let mut client = broker.client();
    assert_eq!(client.produce("t", 0, sent(3, 0)).0, REFUSED);
    assert_eq!([(0, 1), (1, 2)].map(|(index, id)| client.produce("t", index, sent(id, 0))), [(0, 0); 2]);
    assert_eq!(client.alter(Resource::Broker, "", &[("producer.id.expiration.ms", Some("1"))]), 0);
    eventually("the idle producers make room", || client.produce("t", 0, sent(3, 0)) == (0, 3));
}

#[test]
fn a_follower_keeps_more_producers_than_its_budget() {
    let mut cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    cluster.configure(&[&format!("{BUDGET}=200")]);
    for id in followers {
        cluster.take(id).stop();
        cluster.start_again(&[id]);
        assert_eq!(whole(&cluster, "t"), leader);
    }
    let write_all = |clients: &mut Vec<_>| {
        for id in 0..5 {
            let (_, response) =
                clients.retry(&produce(-1, &[("t", 0, sent(id, 0))]), PRODUCE, |it| produced(it)[0].0);
            assert_eq!(produced(&response), [(0, id)]);
        }
    };
    write_all(&mut vec![cluster.client(leader)]);
    cluster.take(leader).kill();
    let mut clients = followers.map(|id| cluster.client(id)).into();
    write_all(&mut clients);
    assert!(clients.iter_mut().any(|client| client.produce("t", 0, sent(5, 0)).0 == REFUSED));
}
