//! One device of one of three brokers fails.

use super::{Load, assert_holds, wait_progress};
use kafka_protocol::messages::BrokerId;
use kafka_protocol::messages::create_topics_request::CreatableReplicaAssignment;
use ringlog_tests::broker::eventually;
use ringlog_tests::cli::Ran;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::directories::KAFKA_STORAGE_ERROR;
use ringlog_tests::loop_device;
use ringlog_tests::requests::{create_topic, record};
use ringlog_tests::small_disk::{SmallDisk, with_small_disk};
use ringlog_tests::writer::Writer;

/// The broker with the failing device.
const VICTIM: i32 = 3;
/// Topics of one partition: name, replicas, and whether the victim's replica is on the failing device.
const TOPICS: [(&str, &[i32], bool); 5] = [
    ("healthy", &[3, 2, 1], false),
    ("healthy-sole", &[3], false),
    ("leader", &[3, 1, 2], true),
    ("follower", &[2, 3, 1], true),
    ("sole", &[3], true),
];
/// The index of the only topic that the failure makes unavailable.
const SOLE: usize = 4;

fn start(disk: &SmallDisk) -> (Cluster, Vec<Load>) {
    let mut cluster =
        Cluster::stopped_with_dirs(3, 1, &["wal.max.bytes=33554432", "ringlog.balance.mode=off"]);
    cluster.start_again(&[1, 2, 3]);
    // The device is added later, so that it does not get the metadata log.
    cluster.take(VICTIM).stop();
    cluster.use_extra_dirs(VICTIM, vec![disk.data()]);
    cluster.start_again(&[VICTIM]);
    let (mut client, dirs) = (cluster.client(VICTIM), cluster.data_dirs(VICTIM));
    for (name, replicas, fails) in TOPICS {
        let mut request = create_topic(name, -1, &[]);
        let replicas = replicas.iter().copied().map(BrokerId).collect();
        request.topics[0].replication_factor = -1;
        request.topics[0].assignments = vec![CreatableReplicaAssignment::default().with_broker_ids(replicas)];
        assert_eq!(client.call(&request, 6).topics[0].error_code, 0);
        client.move_replica(name, 0, &dirs[usize::from(fails)]);
    }
    let addresses = [1, 2].map(|id| cluster.broker(id).address.clone());
    let loads = TOPICS.map(|(name, ..)| Load::writing(Writer::new(&addresses, name, 0)));
    (cluster, loads.into())
}

fn disk_command(cluster: &Cluster, command: &str, disk: &SmallDisk, flags: &[&str]) -> Ran {
    let (node, path) = (VICTIM.to_string(), disk.data());
    cluster.broker(1).cli(&[&["disk", command, &node, path.to_str().unwrap()], flags].concat())
}

/// Fails the device until the broker has exited. Its file system stays broken until it is mounted again.
fn fail(cluster: &mut Cluster, disk: &SmallDisk) {
    let mut broker = cluster.take(VICTIM);
    let failing = loop_device::fail(&disk.device()).unwrap();
    broker.wait_stderr("ringlog: fatal: ", 1);
    drop(failing);
    assert_eq!(broker.wait().code(), Some(1));
    let log = broker.stderr();
    let fatal = log.lines().find(|line| line.starts_with("ringlog: fatal: ")).unwrap();
    assert!(fatal.contains(disk.data().to_str().unwrap()), "{fatal}");
}

/// Checks the topics that have a load: the victim's replica is offline or in the ISR, and every online replica has all
/// acknowledged records.
#[track_caller]
fn assert_state(cluster: &Cluster, loads: &[Load], has_failed: bool) {
    for ((name, replicas, fails), load) in TOPICS.into_iter().zip(loads) {
        let is_offline = fails && has_failed;
        let online: Vec<i32> = replicas.iter().copied().filter(|id| *id != VICTIM || !is_offline).collect();
        eventually(&format!("{name} is served by {online:?}"), || {
            let partition = cluster.metadata(1, Some(name)).topics.remove(0).partitions.remove(0);
            let is_served =
                online.contains(&partition.leader_id.0) && partition.isr_nodes.len() == online.len();
            partition.offline_replicas == Vec::from_iter(is_offline.then_some(BrokerId(VICTIM)))
                && if online.is_empty() { partition.leader_id.0 == -1 } else { is_served }
        });
        wait_progress((!online.is_empty()).then_some(load));
        for id in online {
            assert_holds(&mut cluster.client(id), name, 0, load.steps());
        }
    }
}

#[test]
fn a_failed_device_costs_only_its_replicas_and_is_retried_or_replaced() {
    with_small_disk(|disk| {
        let (mut cluster, mut loads) = start(disk);
        assert_state(&cluster, &loads, false);

        fail(&mut cluster, disk);
        cluster.start_again(&[VICTIM]);
        assert_state(&cluster, &loads, true);
        let mut client = cluster.client(VICTIM);
        assert_eq!(client.log_dirs()[&disk.data()].error, KAFKA_STORAGE_ERROR);
        assert_eq!(client.produce("sole", 0, record(b"refused")).0, KAFKA_STORAGE_ERROR);

        // The running broker must not keep the failed file system busy.
        disk.mount_again();
        let _ = disk_command(&cluster, "retry", disk, &[]).done();
        cluster.take(VICTIM).stop();
        cluster.start_again(&[VICTIM]);
        assert_state(&cluster, &loads, false);
        assert_eq!(cluster.client(VICTIM).log_dir_of("sole", 0), Some(disk.data()));

        // The retry was consumed: a directory that fails again stays offline, even if it looks healthy.
        fail(&mut cluster, disk);
        disk.mount_again();
        cluster.start_again(&[VICTIM]);
        assert_state(&cluster, &loads, true);

        loads.remove(SOLE).finish();
        let refused = disk_command(&cluster, "drop", disk, &[]);
        assert!(refused.failed().contains("--accept-data-loss"), "{}", refused.err);
        let _ = disk_command(&cluster, "drop", disk, &["--accept-data-loss"]).done();
        assert_state(&cluster, &loads, false);

        cluster.take(VICTIM).stop();
        std::fs::remove_dir_all(disk.data()).unwrap();
        cluster.start_again(&[VICTIM]);
        for name in ["leader", "follower"] {
            cluster.client(VICTIM).move_replica(name, 0, &disk.data());
        }
        assert_state(&cluster, &loads, false);
        for ((name, ..), load) in TOPICS.into_iter().zip(loads) {
            assert_holds(&mut cluster.client(VICTIM), name, 0, load.finish());
        }
    });
}
