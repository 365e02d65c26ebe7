//! What clients and commands see of a broker that is paused.

use crate::replication::{replicated, whole};
use kafka_protocol::messages::MetadataRequest;
use ringlog_tests::broker::eventually;
use ringlog_tests::cluster::Cluster;

#[test]
fn metadata_lists_a_paused_broker_after_its_leaderships_have_moved() {
    let cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 1);
    let paused = whole(&cluster, "t");
    let other = cluster.broker(paused % 3 + 1);
    let mut client = other.client();
    let mut metadata = || client.call(&MetadataRequest::default().with_topics(None), 12);
    cluster.broker(paused).signal("STOP");

    let mut response = metadata();
    eventually("the broker is fenced", || {
        response = metadata();
        response.topics[0].partitions[0].offline_replicas.iter().any(|id| id.0 == paused)
    });
    assert!(response.brokers.iter().any(|broker| broker.node_id.0 == paused), "{response:?}");
    assert_ne!(response.topics[0].partitions[0].leader_id.0, paused);
    assert_ne!(response.controller_id.0, paused);

    // This command calls every broker in service.
    let loggers = other.cli(&["cluster", "log", "--json"]).done().json();
    assert!(
        loggers["brokers"].as_array().unwrap().iter().all(|broker| broker["node"] != paused),
        "{loggers}"
    );
    eventually("it leaves the list", || metadata().brokers.iter().all(|broker| broker.node_id.0 != paused));
}
