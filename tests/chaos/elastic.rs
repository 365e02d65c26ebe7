//! A cluster that grows from one broker to five and shrinks to three while librdkafka writes to it, with faults during the
//! moves. The operator uses only `ringlog` commands. Every acknowledged record must be there at the end.
//!
//! A follower throttle far below the write rate holds the moves to a broker, so that a fault hits one in progress.

use crate::check::complaints;
use crate::clients::Clients;
use crate::disks::{DISK_FULL, fill};
use crate::operator::{Move, NODES, Operator, PARTITIONS, TOPIC};
use ringlog_platform::clock::monotonic_ms;
use ringlog_tests::broker::get;
use ringlog_tests::client::Client;
use ringlog_tests::requests::Resource;
use ringlog_tests::small_disk::{SmallDisk, with_memory_disks};
use serde_json::Value;
use std::fs::File;
use std::io::Write;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Rounds that run at the same time. A round mostly waits.
const PARALLEL: usize = 3;
/// Records of 64 KiB in the topic that fills a disk: more than a quarter of it.
const BALLAST_RECORDS: usize = 1_024;

type Stage = (&'static str, fn(&mut Operator<'_>));

const STAGES: [Stage; 5] = [
    ("1 to 3", grow_to_three),
    ("source killed", add_a_fourth_and_kill_the_source),
    ("target and controller killed, slow follower", add_a_fifth_and_kill_target_and_controller),
    ("full disk", fill_a_disk),
    ("partition, dead broker, 5 to 3", shrink_to_three),
];

fn grow_to_three(operator: &mut Operator<'_>) {
    operator.start(&[2, 3]);
    operator.run("cluster add-voter 2");
    operator.run("cluster add-voter 3");
    operator.run(&format!("topic alter {TOPIC} --replication-factor 3"));
    // This includes `__consumer_offsets`, which grows without a command.
    operator.wait_balanced();
}

/// Only a running broker takes settings of its own, so the balancer waits until the throttle is set.
fn add_a_throttled_broker(operator: &mut Operator<'_>, id: usize) {
    operator.run("cluster config set ringlog.balance.mode=repair");
    operator.start(&[id]);
    operator.hold_moves(&format!("--node {id}"));
    operator.run("cluster config unset ringlog.balance.mode");
}

fn add_a_fourth_and_kill_the_source(operator: &mut Operator<'_>) {
    add_a_throttled_broker(operator, 4);
    let moving = operator.move_in_progress();
    operator.kill(moving.source);
    operator.assert_unfinished(&moving);
    operator.release_moves("--node 4");
    operator.wait_copied(&moving);
    operator.start(&[moving.source]);
    operator.wait_balanced();
}

fn add_a_fifth_and_kill_target_and_controller(operator: &mut Operator<'_>) {
    add_a_throttled_broker(operator, 5);
    let moving = operator.move_in_progress();
    operator.kill(moving.target);
    operator.assert_unfinished(&moving);
    operator.wait("the move to the dead broker is cancelled", |operator| {
        !operator.partition(TOPIC, moving.partition).replicas.contains(&moving.target)
    });
    operator.start(&[moving.target]);

    let moving = operator.move_in_progress();
    slow_down_a_follower(operator, &moving);

    let (controller, moving) = (operator.controller(), operator.move_in_progress());
    operator.kill(controller);
    operator.assert_unfinished(&moving);
    operator.release_moves("--node 5");
    operator.wait_copied(&moving);
    operator.start(&[controller]);
    operator.wait_balanced();
}

/// The disk of an in-sync follower stalls until the follower has left the ISR.
fn slow_down_a_follower(operator: &mut Operator<'_>, moving: &Move) {
    let isr = |operator: &Operator<'_>| operator.partition(TOPIC, moving.partition).isr;
    let followers = moving.from.iter().copied().filter(|id| *id != moving.source);
    let slow = operator.choose(followers);
    operator.wait("the follower is in sync", |operator| isr(operator).contains(&slow));
    let frozen = operator.disks[slow - 1].freeze();
    operator.up.remove(&slow);
    operator.wait("the slow follower leaves the ISR", |operator| !isr(operator).contains(&slow));
    drop(frozen);
    operator.assert_unfinished(moving);
    operator.wait("the slow follower rejoins the ISR", |operator| isr(operator).contains(&slow));
    operator.up.insert(slow);
}

/// Writes a partition whose removal relieves a disk. It is assigned by hand, which holds only until a disk is full.
fn write_ballast(operator: &mut Operator<'_>) {
    let first = operator.choose(1..=NODES);
    operator.run("topic create ballast --partitions 1 --replication-factor 2");
    operator.run(&format!("cluster move ballast 0 --to {first},{}", first % NODES + 1));
    let mut producer = operator.spawn("produce ballast --key-separator :");
    let value = "x".repeat(64 << 10);
    (0..BALLAST_RECORDS).for_each(|key| producer.write(&format!("{key}:{value}\n")));
    let _ = producer.end().done();
}

/// Other files take all free space of a disk, and the metadata log uses up its reserve. Moving replicas away must bring the
/// broker back while those files are still there.
fn fill_a_disk(operator: &mut Operator<'_>) {
    operator.run("cluster config set ringlog.balance.mode=off");
    write_ballast(operator);
    let replicas = operator.partition("ballast", 0).replicas;
    let full = operator.choose(replicas);
    let (filler, began_ms) = (operator.disks[full - 1].mount_point().join("filler"), monotonic_ms());
    let has_logged = |operator: &Operator<'_>, what: &str| {
        operator.cluster.lines_since(full, began_ms).iter().any(|line| line.text.contains(what))
    };
    operator.up.remove(&full);
    fill(&filler);
    let mut rest = File::options().append(true).open(filler.join("last")).unwrap();
    let mut attempt = 0;
    operator.wait("the metadata log has no space left", |operator| {
        attempt += 1;
        // The broker gives up WAL files when space is short.
        while rest.write_all(&[1; 4096]).is_ok() {}
        write_metadata(&mut Client::connect(&operator.address()), attempt);
        has_logged(operator, "cannot write the metadata log")
    });
    drop(rest);
    let health = |operator: &Operator<'_>| get(&operator.cluster.http(full), "/health/ready").0;
    assert_eq!(health(operator), 503, "broker {full} is ready with a full disk");

    operator.run("cluster config unset ringlog.balance.mode");
    operator.wait("the full broker is relieved and ready", |operator| {
        let has_ballast = operator.partition("ballast", 0).replicas.contains(&full);
        !has_ballast && has_logged(operator, "the metadata log is writable again") && health(operator) == 200
    });
    operator.up.insert(full);
    operator.wait_in_sync();
    let keys = operator.spawn(r"consume ballast --exit-at-end --format %k\n").end().done().out;
    assert!(keys.lines().eq((0..BALLAST_RECORDS).map(|key| key.to_string())), "the ballast differs: {keys}");
    operator.run("topic delete ballast");
    std::fs::remove_dir_all(filler).unwrap();
    operator.wait_in_sync();
}

/// Appends about 3 MB to the metadata log, as long settings that name partitions which do not exist.
fn write_metadata(client: &mut Client, attempt: usize) {
    for change in 0..50 {
        let list = format!("{attempt:032000}:{change}");
        let names = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
        // A change may time out while the controller moves away from the full disk.
        client.alter(Resource::Topic, "ballast", &names.map(|name| (name, Some(list.as_str()))));
    }
}

fn shrink_to_three(operator: &mut Operator<'_>) {
    let replicas = operator.partition(TOPIC, 0).replicas;
    let leaving = operator.choose(replicas);
    operator.hold_moves("");
    operator.run(&format!("cluster decommission {leaving} --no-wait"));

    let moving = operator.move_in_progress();
    let isolated = operator.choose([moving.source, moving.target]);
    let others = (1..=NODES).filter(|id| *id != isolated);
    operator.cluster.net.cut(&others.flat_map(|id| [(id, isolated), (isolated, id)]).collect::<Vec<_>>());
    operator.up.remove(&isolated);
    operator.wait("the isolated broker is fenced", |operator| !operator.serving().contains(&isolated));
    operator.assert_unfinished(&moving);
    operator.cluster.net.heal();
    operator.wait("all brokers serve again", |operator| operator.serving().len() == NODES);
    operator.up.insert(isolated);

    operator.run("cluster config set ringlog.balance.dead.timeout.ms=3000");
    let moving = operator.move_in_progress();
    let dead = operator.choose(moving.from.iter().copied().filter(|id| *id != leaving));
    operator.kill(dead);
    operator.assert_unfinished(&moving);
    operator.release_moves("");
    operator.wait("the dead broker's replicas are copied elsewhere", |operator| {
        operator.partitions().values().all(|partition| !partition.replicas.contains(&dead))
    });

    operator.run(&format!("cluster decommission {dead}"));
    operator.run(&format!("cluster decommission {leaving}"));
    operator.up.remove(&leaving);
    operator.cluster.stop(leaving);
    operator.wait("only three voters are left", |operator| {
        let status = operator.run("cluster status");
        let members = status["members"].as_array().unwrap();
        members.len() == 3 && members.iter().all(|member| member["role"] != "learner")
    });
    operator.wait_balanced();
}

/// The offsets that the group has committed, by partition.
fn committed(operator: &Operator<'_>) -> Vec<Value> {
    let group = operator.run("group describe readers");
    let partitions = group["groups"][0]["partitions"].as_array().unwrap();
    partitions.iter().map(|partition| partition["committed_offset"].clone()).collect()
}

fn round(number: usize, disks: &[SmallDisk]) {
    let began_ms = monotonic_ms();
    let mut operator = Operator::new(&format!("elastic round {number}"), disks);
    operator.start(&[1]);
    // A new cluster raises its metadata level shortly after its start.
    operator.wait("the balancer takes its settings", |operator| {
        let settings = "cluster config set ringlog.balance.delay.ms=1500 ringlog.balance.rest.ms=2000";
        operator.spawn(settings).end().status == Some(0)
    });
    let throttled = "--config follower.replication.throttled.replicas=*";
    operator.run(&format!("topic create {TOPIC} --partitions {PARTITIONS} {throttled}"));
    let addresses: Vec<String> = (1..=NODES).map(|id| operator.cluster.address(id)).collect();
    let clients = Clients::with_backlog(&addresses, TOPIC);
    let _ = operator.spawn(&format!("consume {TOPIC} --group readers --count 10")).end().done();
    let offsets = committed(&operator);
    assert!(offsets.iter().any(|offset| offset.as_i64() > Some(0)), "{offsets:?}");

    let mut times = Vec::new();
    for (name, stage) in STAGES {
        let stage_ms = monotonic_ms();
        stage(&mut operator);
        operator.wait_written();
        times.push(format!("{name} {} ms", monotonic_ms() - stage_ms));
    }

    clients.end();
    assert_eq!(committed(&operator), offsets, "the group's offsets");
    assert_eq!(operator.run("cluster status")["warnings"], Value::Array(Vec::new()));
    let found = complaints(&operator.cluster, 0, DISK_FULL);
    assert!(found.is_empty(), "{}", found.join("\n"));
    println!("elastic round {number} passed in {} ms: {}", monotonic_ms() - began_ms, times.join("; "));
}

#[test]
fn growing_and_shrinking_under_faults() {
    if !crate::clients::install(&["python"]) {
        return;
    }
    let given = std::env::var("RINGLOG_ELASTIC_ROUNDS").ok();
    let rounds: usize = given.map_or(1, |text| text.parse().expect("RINGLOG_ELASTIC_ROUNDS is a number"));
    let (next, passed) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let work = || {
        let numbers = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        for number in numbers.take_while(|number| *number < rounds) {
            // A failed round prints its panic and the brokers' logs, and the other rounds go on.
            let result = std::panic::catch_unwind(|| with_memory_disks(NODES, |disks| round(number, disks)));
            passed.fetch_add(usize::from(result.is_ok()), Ordering::Relaxed);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..PARALLEL {
            scope.spawn(work);
        }
    });
    assert_eq!(passed.into_inner(), rounds, "rounds that passed");
}
