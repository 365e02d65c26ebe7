//! The broker's log: its fields, its escaping, and a log that cannot be written.

use crate::replication::whole;
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{JoinGroupRequest, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::confine;
use ringlog_tests::requests::{record, topic};
use std::fs::OpenOptions;
use std::io::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;

fn serves(what: &str, log: impl Into<OwnedFd>) {
    let data = folder();
    let mut start = Start::new(data.path()).args(&["--log", "debug"]);
    confine::log_to(start.command(), log);
    let broker = start.ready();
    for _ in 0..4 {
        // A frame of a negative length is worth a line, on the shard that has the connection.
        let mut odd = broker.client();
        odd.send_raw(&[0xff; 4]).unwrap();
        assert!(odd.is_closed(), "{what}");
    }
    let mut client = broker.client();
    client.create_topic("t", 2, &[]);
    for partition in 0..2 {
        assert_eq!(client.produce("t", partition, record(b"x")), (0, 0), "{what}");
    }
    broker.stop();
}

#[test]
fn a_broker_needs_nobody_who_takes_its_log() {
    serves("the disk is full", OpenOptions::new().write(true).open("/dev/full").unwrap());
    let (reader, log) = UnixStream::pair().unwrap();
    drop(reader);
    serves("the reader is gone", log);
    let (_reader, mut log) = UnixStream::pair().unwrap();
    log.set_nonblocking(true).unwrap();
    while log.write(&[b'x'; 4096]).is_ok() {}
    log.set_nonblocking(false).unwrap();
    serves("the reader stands still", log);
}

#[test]
fn a_filter_selects_loggers_by_their_released_names() {
    let data = folder();
    let start = Start::new(data.path()).args(&["--log", "error,ringlog::shard=debug"]);
    let broker = start.set("default.replication.factor", 3).ready();
    let topic = MetadataRequestTopic::default().with_name(Some(topic("t")));
    let request = MetadataRequest::default().with_topics(Some(vec![topic]));
    let mut client = broker.client();
    eventually("a repeated warning is logged at the debug level", || {
        client.call(&request, 9);
        broker.stderr().contains("DEBUG ringlog::shard::handlers::metadata: cannot auto-create topic")
    });
    let log = broker.stderr();
    assert!(log.lines().all(|line| line.contains(" ringlog::shard")), "{log}");
    broker.stop();
}

#[test]
fn a_group_id_cannot_forge_a_log_line() {
    const GROUP: &str = "g\nERROR forged \x1b[2J";
    const GROUP_MAX_SIZE_REACHED: i16 = 81;
    let data = folder();
    let start = Start::new(data.path()).set("group.max.size", 1);
    let broker = start.set("group.initial.rebalance.delay.ms", 0).ready();
    let mut client = broker.client();
    client.find_coordinator(GROUP);
    let join = JoinGroupRequest::default()
        .with_group_id(StrBytes::from_static_str(GROUP).into())
        .with_session_timeout_ms(300_000)
        .with_rebalance_timeout_ms(300_000)
        .with_protocol_type(StrBytes::from_static_str("test"))
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(StrBytes::from_static_str("p"))]);
    eventually("the group is full", || client.call(&join, 3).error_code == GROUP_MAX_SIZE_REACHED);
    broker.wait_stderr(r#"group="g\nERROR forged \u{1b}[2J" client=127.0.0.1"#, 1);
    let log = broker.stderr();
    assert!(!log.contains("\nERROR") && !log.contains('\x1b'), "{log}");
    broker.stop();
}

#[test]
fn isr_changes_are_logged_with_their_partition_and_replica() {
    let mut cluster = Cluster::start(3);
    let create = ["topic", "create", "t", "--partitions", "1", "--replication-factor", "3"];
    let _ = cluster.broker(1).cli(&create).done();
    cluster.agreed();
    let leader = whole(&cluster, "t");
    let follower = leader % 3 + 1;
    cluster.take(follower).kill();
    cluster
        .broker(leader)
        .wait_stderr(&format!("ISR shrank topic=t partition=0 removed=[{follower}] isr=["), 1);
    cluster.start_again(&[follower]);
    cluster
        .broker(leader)
        .wait_stderr(&format!("ISR expanded topic=t partition=0 added=[{follower}] isr=["), 1);
}
