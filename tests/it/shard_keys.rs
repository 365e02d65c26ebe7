//! Partitions spread evenly over shards, and brokers with unequal shard counts need few replication connections.

use crate::shares::of_each_shard;
use crate::transactions::producer::Producer;
use kafka_protocol::messages::CreatePartitionsRequest;
use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::released::contents::{Contents, UNREAD_PREFIX};
use ringlog_tests::released::fixture::CLUSTER;
use ringlog_tests::requests::{batch, record, topic};
use std::collections::BTreeSet;

const SHARDS: [usize; 3] = [4, 5, 7];
const PARTITIONS: i32 = 90;

fn wait_for_partitions(broker: &Broker, expected: &[u64]) {
    eventually(&format!("the shards have {expected:?} partitions"), || {
        of_each_shard(broker, "ringlog_partitions") == expected
    });
}

#[test]
fn eight_partitions_use_eight_shards_and_keep_their_records_when_the_count_changes() {
    let data = folder();
    let mut broker = Start::new(data.path()).shards(8).ready();
    let mut client = broker.client();
    client.create_topic("t", 3, &[]);
    let more = CreatePartitionsTopic::default().with_name(topic("t")).with_count(8).with_assignments(None);
    let request = CreatePartitionsRequest::default().with_topics(vec![more]).with_timeout_ms(10_000);
    assert_eq!(client.call(&request, 3).results[0].error_code, 0);
    wait_for_partitions(&broker, &[1; 8]);
    for (offset, shards) in (0..).zip([2, 4, 8]) {
        let mut client = broker.client();
        (0..8).for_each(|index| assert_eq!(client.produce("t", index, record(b"x")), (0, offset)));
        broker.kill();
        broker = Start::new(data.path()).shards(shards).ready();
        wait_for_partitions(&broker, &vec![8 / shards as u64; shards]);
    }
    let mut client = broker.client();
    for index in 0..8 {
        assert_eq!(client.read_all("t", index, 0).len(), 3);
        assert_eq!(client.list_offset("t", index, -1).2, 3);
    }
    broker.stop();
}

#[test]
fn busy_partitions_of_one_shard_spread_out_and_keep_their_records() {
    const COUNT: usize = 3;
    let cluster = Cluster::start_sharded(&[COUNT; 3]);
    let address = cluster.broker(1).address.clone();
    let (contents, mut client) = (Contents(&address), cluster.client(1));
    let appended = |cluster: &Cluster| of_each_shard(cluster.broker(1), "ringlog_produce_records_total");
    let (id, epoch) = client.producer_id();
    let write = |partition, offset: i32| {
        let batch =
            batch(&[&[offset as u8; 100]], ringlog_platform::clock::wall_ms(), Some((id, epoch, offset)));
        assert_eq!(contents.produce("t", partition, &batch), i64::from(offset));
    };
    let partitions = (3 * COUNT * COUNT) as i32;
    contents.create_topic("t", partitions, &[]);
    contents.wait_in_sync(3);
    let is_on_first_shard = |partition: &i32| {
        let before = appended(&cluster)[0];
        write(*partition, 0);
        appended(&cluster)[0] > before
    };
    let busy: Vec<i32> = (0..partitions).filter(is_on_first_shard).collect();
    assert_eq!(busy.len(), COUNT);

    for setting in ["delay.ms=0", "rest.ms=6000", "shard.cpu.percent=0"] {
        let _ = cluster
            .broker(1)
            .cli(&["cluster", "config", "set", &format!("ringlog.balance.{setting}")])
            .done();
    }
    let mut end = 1;
    eventually("every shard has a busy partition", || {
        let before = appended(&cluster);
        for _ in 0..50 {
            busy.iter().for_each(|partition| write(*partition, end));
            end += 1;
        }
        appended(&cluster).iter().zip(before).all(|(after, before)| after - before == 50)
    });
    assert!((1..=3).all(|id| cluster.broker(id).metric("ringlog_shard_moves_total") >= 2.0));

    busy.iter().for_each(|partition| assert_eq!(client.read_all("t", *partition, 0).len(), end as usize));
}

/// The sockets that a broker has open.
fn sockets(broker: &Broker) -> usize {
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", broker.pid())).unwrap();
    let targets = descriptors.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    targets.filter(|target| target.to_string_lossy().starts_with("socket:")).collect::<BTreeSet<_>>().len()
}

/// The most sockets that broker 3 needs. Each pair of overlapping shards has a connection in either direction, and the
/// listeners and the control plane need the rest.
fn sockets_max() -> usize {
    let pairs: usize = SHARDS[..2].iter().map(|other| other + SHARDS[2] - 1).sum();
    2 * pairs + 20
}

/// Waits until all replicas are in sync, and has each partition acknowledge a record at this offset.
fn write_everywhere(cluster: &Cluster, name: &str, offset: i64) {
    let contents = Contents(&cluster.broker(1).address);
    contents.wait_in_sync(SHARDS.len());
    (0..PARTITIONS).for_each(|index| assert_eq!(contents.produce(name, index, &record(b"x")), offset));
}

#[test]
fn connections_between_unequal_brokers_are_linear_in_their_shards() {
    let cluster = Cluster::start_sharded(&SHARDS);
    Contents(&cluster.broker(1).address).create_topic("t", PARTITIONS, &[("min.insync.replicas", "3")]);
    write_everywhere(&cluster, "t", 0);
    eventually("few sockets are open", || sockets(cluster.broker(3)) <= sockets_max());

    let mut clients: Vec<_> = (1..=3).map(|id| cluster.broker(id).client()).collect();
    for number in 0..20 {
        let mut producer = Producer::init(&mut clients, &format!("x{number}"));
        (0..20).for_each(|index| producer.write(&mut clients, index, "a"));
        producer.end(&mut clients, true);
    }
    let for_calls: usize = SHARDS[..2].iter().map(|other| other + SHARDS[2]).sum();
    eventually("transactions add one connection for each shard and peer", || {
        sockets(cluster.broker(3)) <= sockets_max() + for_calls
    });
}

#[test]
fn partitions_without_keys_keep_their_records_when_unequal_brokers_agree_on_a_hash_base() {
    let (ids, mut opened) = (CLUSTER.ids(), CLUSTER.open());
    let cluster = &mut opened.cluster;
    ids.iter().zip(SHARDS).for_each(|(id, shards)| cluster.use_shards(*id, shards));
    cluster.start_again(&ids);
    let (address, name) = (cluster.broker(1).address.clone(), format!("{UNREAD_PREFIX}keyed"));
    let contents = Contents(&address);
    contents.wait_in_sync(ids.len());
    contents.assert_equal(&CLUSTER.expected());
    contents.create_topic(&name, PARTITIONS, &[("min.insync.replicas", "3")]);
    write_everywhere(cluster, &name, 0);
    eventually("few sockets are open", || sockets(cluster.broker(3)) <= sockets_max());
}
