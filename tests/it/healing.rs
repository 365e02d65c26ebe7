//! Records that a replica has lost, and copies from the others.

use crate::last_copy::PATCHED;
use crate::replication::{commit, committed, fill, read_all, replicated, state, whole};
use ringlog_platform::clock::wall_ms;
use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::{files, flip, partition_folder};
use ringlog_tests::requests::{PREFERRED, create_topic};
use ringlog_tests::writer::value;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// The first replica of the topic's only partition leads it again.
fn lead_again(cluster: &Cluster, name: &str, leader: i32) {
    cluster.client(leader).elect(name, 0..1, PREFERRED);
    eventually("the preferred replica leads", || state(cluster, leader, name).0 == leader);
}

/// Records of a leader's disk, each of a kilobyte, of which some are damaged later.
const RECORDS: i32 = 3_000;
/// Where a segment is damaged: in its middle, and whoever copies the log in order does not come beyond it.
const DAMAGED_AT: usize = 500_000;

/// Several records and their heads are gone.
fn lose_some(segment: &Path) {
    let segment = std::fs::File::options().write(true).open(segment).unwrap();
    segment.write_all_at(&[0; 8_192], DAMAGED_AT as u64).unwrap();
}

/// Has `damage` done to a segment of a leader, and somebody `meet` it, who is told which broker leads, and from when to when the
/// records are.
fn are_copied_again(damage: impl Fn(&Path), mut meet: impl FnMut(&mut Cluster, i32, Range<i64>)) {
    // Nobody else is to lead because the host stands still for a second.
    let patient =
        ["broker.session.timeout.ms=30000", "replica.lag.time.max.ms=30000", "ringlog.demotion.enable=false"];
    let mut cluster = Cluster::start_with(3, &patient);
    let mut request = create_topic("t", 1, &[("segment.bytes", "1048576")]);
    request.topics[0].replication_factor = 3;
    assert_eq!(cluster.client(1).call(&request, 6).topics[0].error_code, 0);
    let leader = whole(&cluster, "t");
    let mut client = cluster.client(leader);
    let padded = |number: i32| [&value(number)[..], &[0; 1_000]].concat();
    let began_ms = wall_ms();
    fill(&mut client, RECORDS, padded);
    let times = began_ms..wall_ms();
    whole(&cluster, "t");
    let topic = client.topic_id("t");
    let folder = partition_folder(&cluster.broker(leader).data, topic, 0);
    cluster.take(leader).stop();
    damage(&files(&folder, "log")[1]);
    cluster.start_again(&[leader]);
    whole(&cluster, "t");
    lead_again(&cluster, "t", leader);
    let epoch = |cluster: &Cluster| {
        let found = cluster.metadata(leader, Some("t")).topics.remove(0);
        found.partitions[0].leader_epoch
    };
    let before = epoch(&cluster);
    eventually("the segment is patched", || {
        meet(&mut cluster, leader, times.clone());
        cluster.broker(leader).stderr().contains(PATCHED)
    });
    whole(&cluster, "t");
    assert_eq!(epoch(&cluster), before, "the replica has kept its role");
    let found = read_all(&mut cluster.client(leader), "t", RECORDS);
    assert!((0..RECORDS).map(padded).eq(found), "all of them are as they were");
    let data = cluster.broker(leader).data.clone();
    cluster.take(leader).stop();
    let checked = run(&["check", "--data-dir", data.to_str().unwrap()]);
    assert_eq!(checked.status, Some(0), "{}", checked.out);
}

#[test]
fn records_that_a_disk_has_lost_are_copied_again() {
    are_copied_again(lose_some, |cluster, leader, _| {
        let mut client = cluster.client(leader);
        (0..i64::from(RECORDS)).for_each(|offset| drop(client.fetch("t", 0, offset)));
    });
}

#[test]
fn records_that_a_search_by_time_cannot_read_are_copied_again() {
    are_copied_again(lose_some, |cluster, leader, times| {
        let mut client = cluster.client(leader);
        for time in times {
            client.list_offset("t", 0, time);
        }
    });
}

#[test]
fn a_requested_scrub_starts_the_repair() {
    let mut is_done = false;
    are_copied_again(
        |segment| flip(segment, DAMAGED_AT as u64),
        |cluster, leader, _| {
            if std::mem::replace(&mut is_done, true) {
                return;
            }
            let scrub = |node: i32| {
                run(&["disk", "scrub", &node.to_string(), "--bootstrap", &cluster.broker(node).address])
            };
            let (intact, damaged) = (scrub(leader % 3 + 1).done(), scrub(leader));
            assert!(intact.out.contains(", 0 damaged replicas"), "{}", intact.out);
            assert!(
                damaged.status == Some(1) && damaged.out.contains("it will be copied"),
                "{}",
                damaged.out
            );
            assert_eq!(cluster.broker(leader).metric("ringlog_scrub_failures_total"), 1.0);
        },
    );
}

#[test]
fn the_periodic_scrub_starts_the_repair() {
    are_copied_again(
        |segment| flip(segment, DAMAGED_AT as u64),
        |cluster, leader, _| {
            let broker = cluster.broker(leader);
            _ = broker.cli(&["cluster", "config", "set", "ringlog.scrub.interval.ms=1000"]).done();
            eventually("the progress is stored", || broker.data.join("scrub").exists());
        },
    );
}

/// A new follower is the only reader.
#[test]
fn a_record_with_a_flipped_bit_is_copied_again() {
    const ZEROS: usize = 500;
    let flip_one = |segment: &Path| {
        let bytes = std::fs::read(segment).unwrap();
        // Nothing but a value has so many in a row.
        let is_value = |run: &[u8]| run.iter().all(|byte| *byte == 0);
        let value = bytes[DAMAGED_AT..].windows(ZEROS).position(is_value).unwrap();
        flip(segment, (DAMAGED_AT + value + ZEROS / 2) as u64);
    };
    let mut is_replaced = false;
    are_copied_again(flip_one, |cluster, leader, _| {
        if std::mem::replace(&mut is_replaced, true) {
            return;
        }
        // Its disk is replaced by an empty one.
        let follower = leader % 3 + 1;
        cluster.take(follower).kill();
        eventually("it is out of service", || cluster.metadata(leader, None).brokers.len() == 2);
        cluster.change_folder(follower, folder());
        cluster.start_again(&[follower]);
    });
}

#[test]
fn groups_go_on_where_their_coordinator_finds_a_flipped_bit() {
    const OFFSETS: &str = "__consumer_offsets";
    const LAST_OFFSET_DELTA: u64 = 23;
    const HEADER: u64 = 61;
    for byte in [LAST_OFFSET_DELTA, HEADER + 1] {
        let settings = [
            "offsets.topic.num.partitions=1",
            "broker.session.timeout.ms=30000",
            "replica.lag.time.max.ms=30000",
        ];
        let mut cluster = Cluster::start_with(3, &settings);
        replicated(&mut cluster.client(1), "t", 1);
        cluster.client(1).find_coordinator("group");
        eventually("an offset is committed", || commit(&cluster, 5));
        let damaged = whole(&cluster, OFFSETS);
        let offsets = cluster.client(1).topic_id(OFFSETS);
        let folder = partition_folder(&cluster.broker(damaged).data, offsets, 0);
        cluster.take(damaged).stop();
        flip(&files(&folder, "log")[0], byte);
        cluster.start_again(&[damaged]);
        whole(&cluster, OFFSETS);
        lead_again(&cluster, OFFSETS, damaged);
        cluster.broker(damaged).wait_stderr(PATCHED, 1);
        eventually("it has copied what it lost", || committed(&cluster) == Some((damaged, 5)));
    }
}

/// Records of a leader's disk, some of which a repair gives up.
const FEW: i32 = 50;

/// All brokers are killed at once, and the disk of the one that led the topic `t` is damaged and repaired at a loss. Gives the
/// cluster, of which nobody runs, and that broker.
fn repaired_at_a_loss(settings: &[(&str, &str)]) -> (Cluster, i32) {
    let mut cluster = Cluster::start(3);
    let mut request = create_topic("t", 1, settings);
    request.topics[0].replication_factor = 3;
    assert_eq!(cluster.client(1).call(&request, 6).topics[0].error_code, 0);
    let leader = whole(&cluster, "t");
    let mut client = cluster.client(leader);
    fill(&mut client, FEW, value);
    whole(&cluster, "t");
    let data = cluster.broker(leader).data.clone();
    let folder = partition_folder(&data, client.topic_id("t"), 0);
    // Who stops in order has all in segments.
    cluster.take(leader).stop();
    cluster.start_again(&[leader]);
    whole(&cluster, "t");
    lead_again(&cluster, "t", leader);
    // All are in sync when they go, so that the metadata let each of them lead when it returns.
    cluster.ids().iter().for_each(|id| cluster.broker(*id).signal("STOP"));
    cluster.ids().iter().for_each(|id| cluster.take(*id).kill());
    let segment = files(&folder, "log").remove(0);
    std::fs::File::options().write(true).open(segment).unwrap().write_all_at(&[0; 64], 200).unwrap();
    let check = ["check", "--data-dir", data.to_str().unwrap(), "--repair", "--accept-loss", "t/0"];
    let repaired = run(&check).done();
    assert!(repaired.out.contains("repaired: truncated t/0"), "{}", repaired.out);
    (cluster, leader)
}

/// The repaired broker has copied what the others have.
fn has_copied_all(cluster: &Cluster, repaired: i32) {
    whole(cluster, "t");
    lead_again(cluster, "t", repaired);
    let found = read_all(&mut cluster.client(repaired), "t", FEW);
    assert!((0..FEW).map(value).eq(found), "nothing is lost");
}

#[test]
fn what_a_repair_gave_up_is_copied_from_those_who_have_it() {
    let (mut cluster, repaired) = repaired_at_a_loss(&[]);
    cluster.start_again(&[1, 2, 3]);
    has_copied_all(&cluster, repaired);
}

/// The others are back first, and one replica is enough.
#[test]
fn what_a_repair_gave_up_is_copied_with_min_isr_1() {
    let (mut cluster, repaired) = repaired_at_a_loss(&[("min.insync.replicas", "1")]);
    let others: Vec<i32> = (1..=3).filter(|id| *id != repaired).collect();
    cluster.start_again(&others);
    cluster.start_again(&[repaired]);
    has_copied_all(&cluster, repaired);
}
