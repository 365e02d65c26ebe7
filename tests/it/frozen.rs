//! A disk that takes nothing for a while: a file system that is frozen and thawed. Requests wait for it, whatever their
//! timeout, and are answered when it goes on.

use crate::replication::replicated;
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{CreateTopicsRequest, DeleteRecordsRequest, ProduceRequest};
use ringlog_tests::broker::{Broker, PATIENCE, Start, eventually};
use ringlog_tests::client::{Client, frame, read_frame};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::loop_device;
use ringlog_tests::requests::{FETCH, PRODUCE, create_topic, fetch, produce, produced, record, topic};
use ringlog_tests::small_disk::{SmallDisk, with_small_disk, with_small_disks};
use std::net::{SocketAddrV4, TcpStream};

/// A timeout that has passed as soon as the request arrives.
const NO_TIME_MS: i32 = 0;

/// One shard with what it takes to write without making files.
fn start(disk: &SmallDisk) -> Broker {
    let broker = Start::new(&disk.data()).shards(1).set("wal.max.bytes", 16 << 20);
    broker.set("ringlog.memory.bytes", 16 << 20).ready()
}

fn end(client: &mut Client, name: &str) -> i64 {
    let (error, _, offset) = client.list_offset(name, 0, -1);
    assert_eq!(error, 0);
    offset
}

/// Asks for the end of a partition until it is there.
fn wait_end(client: &mut Client, name: &str, offset: i64) {
    eventually(&format!("{name} reaches {offset}"), || end(client, name) >= offset);
}

#[test]
fn a_timeout_does_not_bound_the_wait_for_the_local_disk() {
    with_small_disk(|disk| {
        let broker = start(disk);
        let [mut producer, mut deleter, mut creator, mut other] = [(); 4].map(|()| broker.client());
        other.create_topic("t", 1, &[]);
        assert_eq!(producer.produce("t", 0, record(b"0")), (0, 0));
        assert_eq!(producer.produce("t", 0, record(b"1")), (0, 1));
        let frozen = disk.freeze();
        let parts = [("t", 0, record(b"late")), ("none", 0, record(b"x"))];
        let appends =
            [-1, 1].map(|acks| producer.send(&produce(acks, &parts).with_timeout_ms(NO_TIME_MS), PRODUCE));
        let partition = DeleteRecordsPartition::default().with_partition_index(0).with_offset(1);
        let topics = DeleteRecordsTopic::default().with_name(topic("t")).with_partitions(vec![partition]);
        let request = DeleteRecordsRequest::default().with_topics(vec![topics]).with_timeout_ms(NO_TIME_MS);
        let deletion = deleter.send(&request, 2);
        let creation = creator.send(&create_topic("late", 1, &[]).with_timeout_ms(NO_TIME_MS), 5);
        // A long poll ends by the same ticks that would end the other requests.
        other.call(&fetch(100, 1, &[("t", 0, 2)]), FETCH);
        for waiting in [&producer, &deleter, &creator] {
            assert!(!is_answered(waiting, &mut other, OTHERS));
        }
        assert_eq!(end(&mut other, "t"), 2, "nothing of it is durable");
        let (error, _, newest) = other.list_offset("t", 0, -3);
        assert!(error == 0 && (0..2).contains(&newest), "{newest}: the newest record of those that are");
        drop(frozen);
        for (id, offset) in appends.into_iter().zip(2..) {
            assert_eq!(produced(&producer.receive::<ProduceRequest>(PRODUCE, id)), [(0, offset), (3, -1)]);
        }
        let deleted = &deleter.receive::<DeleteRecordsRequest>(2, deletion).topics[0].partitions[0];
        assert_eq!((deleted.error_code, deleted.low_watermark), (0, 1));
        assert_eq!(creator.receive::<CreateTopicsRequest>(5, creation).topics[0].error_code, 0);
        broker.stop();
    });
}

/// Whether an answer has come, once the broker has answered this many others.
fn is_answered(waiting: &Client, other: &mut Client, others: usize) -> bool {
    (0..others).any(|_| {
        other.ping();
        waiting.stream.set_nonblocking(true).unwrap();
        let came = waiting.stream.peek(&mut [0]).is_ok();
        waiting.stream.set_nonblocking(false).unwrap();
        came
    })
}

/// Enough for an answer that was given already to be there.
const OTHERS: usize = 50;

#[test]
fn async_topics_run_ahead_of_the_disk_by_flush_ms_at_most() {
    with_small_disk(|disk| {
        let broker = start(disk);
        let (mut client, mut other) = (broker.client(), broker.client());
        for (name, flush_ms) in [("free", None), ("never", Some("0")), ("bounded", Some("300"))] {
            let flush_ms = flush_ms.map(|flush_ms| ("flush.ms", flush_ms));
            let configs: Vec<_> = [("ringlog.durability", "async")].into_iter().chain(flush_ms).collect();
            client.create_topic(name, 1, &configs);
        }
        let frozen = disk.freeze();
        // None of them is durable; the first of those with a bound are answered too.
        for offset in 0..20 {
            assert_eq!(client.produce("free", 0, record(b"x")), (0, offset));
        }
        assert_eq!(client.produce("bounded", 0, record(b"x")), (0, 0));
        // It is not answered before it is durable: not while the disk is frozen.
        let mut at_once = broker.client();
        let never = at_once.send(&produce(-1, &[("never", 0, record(b"x"))]), PRODUCE);
        wait_end(&mut other, "never", 1);
        assert!(!is_answered(&at_once, &mut other, OTHERS), "it was answered before it was durable");
        // In 300 ms the next one is no longer answered.
        let deadline = ringlog_platform::clock::monotonic_ms() + PATIENCE.as_millis() as u64;
        let mut offset = 0;
        let waiting = loop {
            assert!(ringlog_platform::clock::monotonic_ms() < deadline, "{offset} records ahead of the disk");
            offset += 1;
            let id = client.send(&produce(-1, &[("bounded", 0, record(b"x"))]), PRODUCE);
            wait_end(&mut other, "bounded", offset + 1);
            if !is_answered(&client, &mut other, OTHERS) {
                break id;
            }
            assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, id)), [(0, offset)]);
        };
        assert_eq!(other.produce("free", 0, record(b"x")), (0, 20), "another topic's bound is its own");
        assert!(!is_answered(&client, &mut other, OTHERS));
        drop(frozen);
        assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, waiting)), [(0, offset)]);
        assert_eq!(produced(&at_once.receive::<ProduceRequest>(PRODUCE, never)), [(0, 0)]);
        assert_eq!(client.produce("bounded", 0, record(b"x")), (0, offset + 1), "and it goes on");
        broker.stop();
    });
}

#[test]
fn brokers_that_stall_together_keep_their_partitions() {
    with_small_disk(|disk| {
        // A session that ends on a busy host would change leaders too.
        let settings = ["wal.max.bytes=16777216", "broker.session.timeout.ms=10000"];
        let cluster = Cluster::start_in(3, &disk.mount_point(), &settings);
        replicated(&mut cluster.client(1), "three", 3);
        cluster.client(1).create_topic("one", 3, &[]);
        let write = || {
            let mut waiting = Vec::new();
            for name in ["three", "one"] {
                for (index, (leader, _)) in (0..).zip(cluster.leaders(1, name)) {
                    let mut client = cluster.client(leader);
                    let id = client.send(&produce(-1, &[(name, index, record(b"x"))]), PRODUCE);
                    waiting.push((client, id));
                }
            }
            waiting
        };
        let errors = |waiting: Vec<(Client, i32)>| -> Vec<i16> {
            let error = |(mut client, id): (Client, i32)| {
                produced(&client.receive::<ProduceRequest>(PRODUCE, id))[0].0
            };
            waiting.into_iter().map(error).collect()
        };
        cluster.agreed();
        eventually("all partitions accept records", || errors(write()) == [0; 6]);
        let leaders = || ["three", "one"].map(|name| cluster.leaders(1, name));
        let before = leaders();
        let frozen = disk.freeze();
        let waiting = write();
        for id in cluster.ids() {
            cluster.broker(id).wait_stderr("the disk is stalled", 1);
        }
        drop(frozen);
        assert_eq!(errors(waiting), [0; 6], "records that waited for the disk");
        // Whatever the controller decided during the stall is applied before this.
        cluster.client(1).create_topic("later", 1, &[]);
        assert_eq!(leaders(), before);
        assert_eq!(errors(write()), [0; 6], "records after the stall");
    });
}

/// A thread that hangs on one disk keeps the process there when it ends because of another one.
#[test]
fn who_cannot_end_hangs_up_at_least() {
    with_small_disks(2, |disks| {
        let [data, metadata] = disks else { unreachable!("two were asked for") };
        let start = Start::new(&data.data()).shards(1).set("wal.max.bytes", 16 << 20);
        let mut broker = start.set("metadata.log.dir", metadata.data().display()).ready();
        let (mut client, mut other) = (broker.client(), broker.client());
        client.create_topic("t", 1, &[]);
        let frozen = data.freeze();
        client.send(&produce(-1, &[("t", 0, record(b"waits"))]), PRODUCE);
        eventually("the record is appended", || broker.metric("ringlog_produce_records_total") == 1.0);
        assert!(!is_answered(&client, &mut other, OTHERS));
        let failing = loop_device::fail(&metadata.device()).unwrap();
        other.send_raw(&frame(&create_topic("late", 1, &[]), 5, 1)).unwrap();
        broker.wait_stderr("ringlog: fatal: writing the metadata log failed", 1);
        assert!(read_frame(&mut client.stream).is_err(), "nothing was written");
        assert!(read_frame(&mut other.stream).is_err(), "nothing was done");
        eventually("nobody is let in any more", || TcpStream::connect(&broker.address).is_err());
        assert!(broker.runs(), "it has ended: this shows nothing");
        drop((frozen, failing));
        assert_eq!(broker.wait().code(), Some(1), "{}", broker.stderr());
    });
}

/// Whether a client has an established connection to this broker, which the kernel accepts even for a stopped process.
fn has_client(broker: &Broker) -> bool {
    let address: SocketAddrV4 = broker.address.parse().unwrap();
    let remote = format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port());
    let sockets = std::fs::read_to_string("/proc/net/tcp").unwrap();
    sockets.lines().any(|line| line.split_whitespace().skip(2).take(2).eq([remote.as_str(), "01"]))
}

#[test]
fn commands_wait_for_all_frozen_brokers_at_once() {
    let mut cluster = Cluster::start_with(3, &["broker.session.timeout.ms=600000"]);
    [4, 5].into_iter().for_each(|id| cluster.join(id));
    eventually("all brokers serve", || cluster.agreed().brokers.len() == 5);
    let frozen = [4, 5].map(|id| cluster.broker(id));
    frozen.iter().for_each(|broker| broker.signal("STOP"));
    for command in ["cluster status", "disk list", "disk scrub", "group list", "transaction list"] {
        eventually("the last command has ended", || !frozen.into_iter().any(has_client));
        let args: Vec<&str> = command.split(' ').chain(["--timeout", "10m"]).collect();
        let _running = cluster.broker(1).cli_started(&args);
        // The first is checked again, because the command could have moved on to the second in between.
        eventually(&format!("`{command}` waits for both"), || {
            [0, 1, 0].iter().all(|at| has_client(frozen[*at]))
        });
    }
}
