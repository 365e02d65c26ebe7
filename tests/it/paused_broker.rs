//! What clients and commands see of a broker that is paused.

use crate::replication::{addresses, replicated, whole};
use kafka_protocol::messages::MetadataRequest;
use ringlog_tests::broker::{Broker, eventually};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::tls::Ca;
use ringlog_tests::writer::Writer;
use std::sync::mpsc::{self, RecvTimeoutError, TryRecvError};
use std::thread;
use std::time::Duration;

/// Pauses a broker for a fifth of the time, until the sender is dropped.
fn keep_pausing(broker: &Broker, until: &mpsc::Receiver<()>) {
    while until.recv_timeout(Duration::from_millis(800)) == Err(RecvTimeoutError::Timeout) {
        broker.signal("STOP");
        thread::sleep(Duration::from_millis(200));
        broker.signal("CONT");
    }
}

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

#[test]
fn a_broker_that_keeps_pausing_is_named_and_demoted_and_then_returns() {
    let ca = Ca::new();
    (1..=3).for_each(|id| _ = ca.node(id));
    let peer_tls = ca.peer_settings("require", "{id}");
    let cluster = Cluster::start_with(3, &peer_tls.iter().map(String::as_str).collect::<Vec<_>>());
    replicated(&mut cluster.client(1), "t", 3);
    let id = whole(&cluster, "t");
    let other_id = id % 3 + 1;
    let (paused, other) = (cluster.broker(id), cluster.broker(other_id));
    let member =
        || other.cli(&["cluster", "status", "--json"]).done().json()["members"][id as usize - 1].clone();
    let series = format!(r#"ringlog_degraded{{broker="{id}",directory="",symptom="process_pauses"}} 1"#);
    let mut writer = Writer::new(&addresses(&cluster), "t", 0);

    thread::scope(|scope| {
        // Dropping the senders ends the threads, also after a panic.
        let ((_pausing, pauses), (_writing, writes)) = (mpsc::channel::<()>(), mpsc::channel::<()>());
        let writer = &mut writer;
        scope.spawn(move || {
            while writer.write(|| writes.try_recv() != Err(TryRecvError::Empty)) {
                thread::sleep(Duration::from_millis(5));
            }
        });
        scope.spawn(move || keep_pausing(paused, &pauses));
        (1..=3).for_each(|id| cluster.broker(id).wait_stderr("broker is degraded", 1));
        eventually("the metric names the broker", || other.get("/metrics").1.contains(&series));
        eventually("the status names the broker", || {
            let member = member();
            member["state"] == "serving" && member["degraded"][0]["symptom"] == "process_pauses"
        });
        let warning = format!("broker {id} is degraded: the process is paused for");
        eventually("the text has the evidence", || {
            other.cli(&["cluster", "status"]).done().out.contains(&warning)
        });
        eventually("the broker leads nothing and is in no ISR", || {
            let partitions = cluster.metadata(other_id, Some("t")).topics.remove(0).partitions;
            partitions.iter().all(|it| it.leader_id.0 > 0 && it.isr_nodes.iter().all(|node| node.0 != id))
        });
        eventually("a rolling restart may go on", || paused.get("/health/synced").0 == 200);
    });
    assert!(paused.metric("ringlog_paused_seconds_total") > 0.0);
    assert!(paused.metric("ringlog_directory_stalled_seconds_total") >= 0.0);
    let latency = ringlog_tests::cli::run(&["latency", "--since-start", "--http", &paused.http]).done();
    assert!(latency.out.contains("the process was paused"), "{}", latency.out);

    other.wait_stderr("broker is no longer degraded", 1);
    eventually("the broker is no longer named", || {
        member()["degraded"][0].is_null() && !other.get("/metrics").1.contains(&series)
    });
    whole(&cluster, "t");
}

#[test]
fn pauses_that_move_on_twice_are_named_and_demote_no_third_broker() {
    let cluster = Cluster::start(3);
    // For each broker, whether it is demoted; `None` unless it is degraded.
    let states = || {
        let status = cluster.broker(1).cli(&["cluster", "status", "--json"]).done().json();
        [0, 1, 2].map(|at| status["members"][at]["degraded"][0]["is_demoted"].as_bool())
    };
    let expected = [[Some(true), None, None], [Some(false), Some(true), None], [None, None, Some(false)]];
    for (id, expected) in (1..).zip(expected) {
        thread::scope(|scope| {
            let ((_pausing, pauses), broker) = (mpsc::channel::<()>(), cluster.broker(id));
            scope.spawn(move || keep_pausing(broker, &pauses));
            eventually("the broker that pauses is named", || states() == expected);
        });
    }
}
