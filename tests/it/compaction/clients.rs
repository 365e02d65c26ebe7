//! What consumers and producers see of removed batches, also on a replica that has copied the log.

use super::{EAGER, entries, keyed, put, read};
use crate::moving::reassign;
use crate::replication::state;
use bytes::Bytes;
use kafka_protocol::messages::describe_producers_request::TopicRequest;
use kafka_protocol::messages::{DescribeProducersRequest, TopicName};
use ringlog_platform::clock::wall_ms;
use ringlog_storage::batch::{BatchBuilder, HEADER_BYTES};
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::eventually;
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{Resource, fetch};

const OUT_OF_ORDER_SEQUENCE_NUMBER: i16 = 45;

/// Two brokers, and the topic `t` on broker 1.
fn start() -> (Cluster, Client) {
    let cluster =
        Cluster::start_with(2, &["log.cleaner.backoff.ms=100", "log.retention.check.interval.ms=100"]);
    cluster.client(1).create_topic("t", 1, EAGER);
    let client = move_to(&cluster, 1);
    (cluster, client)
}

fn move_to(cluster: &Cluster, id: i32) -> Client {
    reassign(&mut cluster.client(1), "t", &[id]);
    leader(cluster, id)
}

fn leader(cluster: &Cluster, id: i32) -> Client {
    let mut client = cluster.client(id);
    eventually("the broker has the only replica", || {
        client.list_offset("t", 0, -1).0 == 0 && state(cluster, id, "t") == (id, vec![id])
    });
    client
}

fn restart(cluster: &mut Cluster, id: i32) -> Client {
    cluster.take(id).stop();
    cluster.start_again(&[id]);
    leader(cluster, id)
}

#[test]
fn no_response_has_two_empty_batches_in_a_row() {
    let (mut cluster, mut client) = start();
    let (id, epoch) = client.producer_id();
    put(&mut client, "t", 0..1, Some("v"));
    for sequence in 0..8 {
        let batch = keyed(BatchBuilder::new(Codec::None).producer(id, epoch, sequence), 1..2, Some("v"));
        assert_eq!(client.produce("t", 0, batch).0, 0);
    }
    eventually("the log is compacted", || read(&mut client, "t") == entries(0..2, "v"));
    let bases =
        |client: &mut Client| Vec::from_iter(client.read_all("t", 0, 0).iter().map(|batch| batch.base));
    assert_eq!(bases(&mut client), [0, 7, 8], "from a sealed segment");

    assert_eq!(client.alter(Resource::Topic, "t", &[("cleanup.policy", Some("delete"))]), 0);
    assert_eq!(bases(&mut move_to(&cluster, 2)), [0, 7, 8], "from the memory of a new replica");
    assert_eq!(bases(&mut restart(&mut cluster, 2)), [0, 7, 8], "from its active segment");
}

#[test]
fn kafka_go_gets_no_response_with_only_an_empty_batch() {
    let data = super::folder();
    let broker = super::start(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, EAGER);
    put(&mut client, "t", 0..3, Some("v"));
    put(&mut client, "t", 3..4, None);
    eventually("the tombstone is gone", || read(&mut client, "t") == entries(0..3, "v"));
    for (version, session_epoch, bytes) in
        [(10, -1, 0), (10, 0, HEADER_BYTES), (4, -1, HEADER_BYTES), (11, -1, HEADER_BYTES)]
    {
        let response = client.call(&fetch(10, 1, &[("t", 0, 3)]).with_session_epoch(session_epoch), version);
        let data = &response.responses[0].partitions[0];
        assert_eq!(
            (data.high_watermark, data.records.as_ref().map_or(0, Bytes::len)),
            (4, bytes),
            "version {version}"
        );
    }
    broker.stop();
}

#[test]
fn an_expired_producer_continues_on_a_new_replica() {
    const EXPIRATION: &str = "producer.id.expiration.ms";
    let (mut cluster, mut client) = start();
    let (id, epoch) = client.producer_id();
    let send = |client: &mut Client, sequence: i32| {
        let mut builder = BatchBuilder::new(Codec::None).producer(id, epoch, sequence);
        // Older than the default expiration, which applies again after the move.
        builder.push(wall_ms() - 2 * 86_400_000, Some(&sequence.to_be_bytes()), Some(b"v"), &[]);
        client.produce("t", 0, builder.build(0, -1).into())
    };
    assert_eq!([0, 1].map(|sequence| send(&mut client, sequence)), [(0, 0), (0, 1)]);
    assert_eq!(client.alter(Resource::Broker, "", &[(EXPIRATION, Some("1"))]), 0);
    let topic = TopicRequest::default().with_name(TopicName("t".into())).with_partition_indexes(vec![0]);
    let request = DescribeProducersRequest::default().with_topics(vec![topic]);
    eventually("the producer has expired", || {
        client.call(&request, 0).topics[0].partitions[0].active_producers.is_empty()
    });
    assert_eq!(client.alter(Resource::Broker, "", &[(EXPIRATION, None)]), 0);
    put(&mut client, "t", 1..2, Some("v"));
    eventually("its last batch is removed", || read(&mut client, "t") == entries(0..2, "v"));

    move_to(&cluster, 2);
    let mut client = restart(&mut cluster, 2);
    assert_eq!(send(&mut client, 2), (0, 3));
    assert_eq!(send(&mut client, 2), (0, 3), "a retry");
    assert_eq!(send(&mut client, 4).0, OUT_OF_ORDER_SEQUENCE_NUMBER);
}
