//! Java and librdkafka write to tiered topics while each broker and the S3 server are paused and killed. They then read
//! every record from offset 0, from a broker that joined during an outage of the store. The brokers use TLS between them.

use crate::clients::{CLIENTS, Clients, install};
use crate::rounds::rounds;
use ringlog_tests::broker::eventually;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::s3::S3;
use ringlog_tests::tls::Ca;

/// The special timestamps of ListOffsets.
const END: i64 = -1;
const LOCAL_START: i64 = -4;
const SETTINGS: [&str; 5] = [
    "ringlog.remote.delete.delay.ms=0",
    "remote.log.storage.system.enable=true",
    "ringlog.remote.upload.interval.ms=200",
    "log.retention.check.interval.ms=100",
    "ringlog.balance.mode=off",
];

#[track_caller]
fn run(cluster: &Cluster, line: &str) {
    let _ = cluster.broker(1).cli(&line.split(' ').collect::<Vec<_>>()).done();
}

/// Waits until one of these brokers leads, and lists at least `min`.
#[track_caller]
fn wait_offset(cluster: &Cluster, ids: &[i32], topic: &str, timestamp: i64, min: i64) -> i64 {
    let mut found = None;
    eventually(&format!("offset {timestamp} of {topic} reaches {min} on {ids:?}"), || {
        let results = ids.iter().map(|id| cluster.client(*id).list_offset(topic, 0, timestamp));
        found = results.filter(|result| result.0 == 0).map(|result| result.2).max();
        found >= Some(min)
    });
    found.unwrap()
}

/// Waits until an offset of each topic has passed the topic's current end.
#[track_caller]
fn wait_progress(cluster: &Cluster, ids: &[i32], timestamp: i64) {
    for (topic, end) in CLIENTS.map(|topic| (topic, wait_offset(cluster, ids, topic, END, 0))) {
        wait_offset(cluster, ids, topic, timestamp, end + 50);
    }
}

/// Waits until the ISR of each topic is exactly these brokers, as each of them sees it.
#[track_caller]
fn wait_isr(cluster: &Cluster, ids: &[i32]) {
    for (id, topic) in ids.iter().flat_map(|id| CLIENTS.map(|topic| (*id, topic))) {
        eventually(&format!("the ISR of {topic} is {ids:?}"), || {
            let partitions = cluster.metadata(id, Some(topic)).topics.remove(0).partitions;
            let isr = partitions.first().map_or(&[][..], |partition| &partition.isr_nodes);
            isr.len() == ids.len() && isr.iter().all(|member| ids.contains(&member.0))
        });
    }
}

fn pause_and_kill(cluster: &mut Cluster, victim: i32) {
    let all = cluster.ids();
    let others: Vec<i32> = all.iter().copied().filter(|id| *id != victim).collect();
    wait_isr(cluster, &all);
    cluster.broker(victim).signal("STOP");
    wait_isr(cluster, &others);
    cluster.broker(victim).signal("CONT");
    wait_isr(cluster, &all);
    cluster.take(victim).kill();
    // The victim's log then ends below the others' local start.
    wait_progress(cluster, &others, LOCAL_START);
    cluster.start_again(&[victim]);
}

#[test]
fn clients_read_every_record_after_brokers_and_the_store_have_failed() {
    let Some(mut s3) = install(&["python", "java"]).then(S3::start_own).flatten() else { return };
    let ca = Ca::new();
    let _identities = [1, 2, 3, 4].map(|id| ca.node(id));
    let mut settings = s3.settings();
    settings.push(format!("ringlog.remote.url={}", s3.url("tiered")));
    settings.extend(ca.peer_settings("require", "{id}"));
    let settings: Vec<&str> = settings.iter().map(String::as_str).chain(SETTINGS).collect();
    let mut cluster = Cluster::start_with(3, &settings);
    let ids = cluster.ids();
    for topic in CLIENTS {
        let configs =
            "--config remote.storage.enable=true --config local.retention.ms=1 --config segment.ms=200";
        run(&cluster, &format!("topic create {topic} --replication-factor 3 {configs}"));
    }
    let addresses: Vec<String> = ids.iter().map(|id| cluster.broker(*id).address.clone()).collect();
    let clients = Clients::start(&addresses);
    for _ in 0..rounds() {
        ids.iter().for_each(|id| pause_and_kill(&mut cluster, *id));
        s3.signal("STOP");
        wait_progress(&cluster, &ids, END);
        s3.signal("CONT");
        wait_progress(&cluster, &ids, LOCAL_START);
    }

    s3.kill();
    cluster.join(4);
    cluster.agreed();
    CLIENTS.iter().for_each(|topic| run(&cluster, &format!("cluster move {topic} 0 --to 4")));
    wait_isr(&cluster, &[4]);
    wait_progress(&cluster, &[4], END);
    s3.launch();
    // After a restart, SeaweedFS serves only reads for 15 s.
    if rounds() > 1 {
        wait_progress(&cluster, &[4], LOCAL_START);
    }
    for topic in CLIENTS {
        wait_offset(&cluster, &[4], topic, LOCAL_START, 1);
        let mut client = cluster.client(4);
        eventually("the archive is readable", || {
            client.fetch(topic, 0, 0).records.is_some_and(|it| !it.is_empty())
        });
    }
    clients.end();
}
