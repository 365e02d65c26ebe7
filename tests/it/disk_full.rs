//! A full disk: produce is refused, reading and deleting go on, and it works again when there is room; also across
//! a kill. On a small ext4 of its own, mounted from a file.

use crate::replication;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{GroupId, OffsetCommitRequest, ProduceRequest};
use ringlog_storage::disk::{Disk, RealDisk};
use ringlog_tests::broker::{Broker, Start, eventually};
use ringlog_tests::client::{Client, decode, frame, read_frame};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::ports::free_address;
use ringlog_tests::requests::{KEPT_FROM, PRODUCE, produce, produced, record, topic};
use ringlog_tests::small_disk::{DISK_BYTES, SmallDisk, run, with_small_disk, with_small_disks};
use std::path::{Path, PathBuf};

const STORAGE_ERROR: i16 = 56;
const NOT_COORDINATOR: i16 = 16;
/// More than the disk takes: a broker that never refuses is found.
const TRIES: usize = 600;

pub(crate) fn start(data: &Path) -> Broker {
    Start::new(data).set("wal.max.bytes", 16 << 20).set("ringlog.memory.bytes", 16 << 20).ready()
}

/// Produces until it is refused for want of room; gives what was taken.
pub(crate) fn fill(client: &mut Client, topic: &str) -> Vec<Vec<u8>> {
    let (mut taken, mut first) = (Vec::new(), None);
    for n in 0..TRIES {
        let batch = record(&n.to_be_bytes().repeat(100_000));
        match client.produce(topic, 0, batch.clone()) {
            (0, offset) => assert_eq!(offset - *first.get_or_insert(offset), taken.len() as i64),
            (error, _) => {
                assert_eq!(error, STORAGE_ERROR);
                return taken;
            }
        }
        taken.push(batch[KEPT_FROM..].to_vec());
    }
    panic!("{TRIES} records of 800 KB were taken by a disk of {DISK_BYTES} bytes");
}

/// Takes space from a broker's disk until only its reserve is left. Returns the directory that holds that space.
pub(crate) fn fill_to_reserve(disk: &SmallDisk, broker: &Broker) -> PathBuf {
    let dir = disk.mount_point().join("filler");
    std::fs::create_dir(&dir).unwrap();
    let mut files = 0..;
    eventually("the disk is down to its reserve", || {
        let free = RealDisk::new(&disk.mount_point()).free_bytes().unwrap();
        let excess = free.saturating_sub(DISK_BYTES / 10);
        if excess > 0 {
            let path = dir.join(files.next().unwrap().to_string());
            run("fallocate", &["-l", &excess.to_string(), path.to_str().unwrap()]).unwrap();
        }
        broker.stderr().contains("rejecting produce requests until space is freed")
    });
    dir
}

/// A refusal can be brief, because the WAL gives up its files while the disk fills.
fn fill_until_unready(broker: &Broker, topic: &str) -> Vec<Vec<u8>> {
    let mut taken = Vec::new();
    eventually("the broker reports its full disk", || {
        taken.extend(fill(&mut broker.client(), topic));
        let (status, why) = broker.get("/health/ready");
        status == 503 && why.contains("disk is full")
    });
    broker.wait_stderr("rejecting produce requests until space is freed", 1);
    taken
}

fn holds(client: &mut Client, topic: &str, from: i64, taken: &[Vec<u8>]) {
    let stored = client.read_all(topic, 0, from);
    let expected = &taken[from as usize..];
    assert_eq!(stored.len(), expected.len());
    assert!(stored.iter().zip(expected).all(|(stored, taken)| stored.bytes[KEPT_FROM..] == taken[..]));
}

/// Produce works again once the broker has seen that there is room.
fn works_again(client: &mut Client, topic: &str) {
    eventually("there is room, and produce works again", || {
        client.produce(topic, 0, record(b"again")).0 == 0
    });
}

#[test]
fn a_full_disk_refuses_produce_and_nothing_else() {
    with_small_disk(|disk| {
        let broker = start(&disk.data());
        let mut client = broker.client();
        let configs = [("segment.bytes", "8388608"), ("file.delete.delay.ms", "0")];
        client.create_topic("kept", 1, &configs);
        client.create_topic("spare", 1, &configs);
        assert_eq!(client.produce("spare", 0, record(&[1; 900_000])), (0, 0));
        let taken = fill_until_unready(&broker, "kept");
        assert_eq!(broker.get("/health/live").0, 200);
        holds(&mut client, "kept", 0, &taken);
        // kill -9 and start while it is full. What recovery gave back of the log is soon taken again.
        broker.kill();
        let broker = start(&disk.data());
        let mut client = broker.client();
        holds(&mut client, "kept", 0, &taken);
        let taken = [taken, fill_until_unready(&broker, "kept")].concat();
        // Deleting makes room.
        assert_eq!(client.delete_topic("spare"), 0);
        let start_at = taken.len() as i64 / 2;
        assert_eq!(client.delete_records("kept", 0, start_at), (0, start_at));
        works_again(&mut client, "kept");
        assert_eq!(client.fetch("kept", 0, start_at - 1).error_code, 1);
        let stored = client.read_all("kept", 0, start_at);
        let old = stored.iter().zip(&taken[start_at as usize..]);
        assert!(old.clone().count() == taken.len() - start_at as usize);
        assert!(old.clone().all(|(stored, taken)| stored.bytes[KEPT_FROM..] == taken[..]));
        broker.stop();
    });
}

/// Appends are taken until there is no room for what must be written because of them; a stop then ends, and what
/// was acknowledged is there when there is room again.
#[test]
fn a_stop_on_a_full_disk_ends_in_order() {
    const CONNECTIONS: usize = 4;
    with_small_disk(|disk| {
        let broker = start(&disk.data());
        let mut client = broker.client();
        client.create_topic("t", 4, &[("segment.bytes", "8388608")]);
        let (tell, told) = std::sync::mpsc::channel();
        let floods: Vec<_> = (0..CONNECTIONS as i32)
            .map(|partition| {
                let (mut client, tell) = (broker.client(), tell.clone());
                std::thread::spawn(move || flood(&mut client, partition, &tell))
            })
            .collect();
        // They are at work. Then somebody takes all the room there is.
        (0..20).for_each(|_| told.recv().unwrap());
        let (ballast, rest) = (disk.mount_point().join("ballast"), disk.mount_point().join("rest"));
        let avail = format!("df -BM --output=avail {} | tail -1 | tr -dc 0-9", disk.mount_point().display());
        run("sh", &["-c", &format!("fallocate -l $(($({avail}) - 30))M {}", ballast.display())]).unwrap();
        run("sh", &["-c", &format!("cat /dev/zero 2> /dev/null > {} || true", rest.display())]).unwrap();
        broker.wait_stderr("rejecting produce requests until space is freed", 1);
        broker.stop();
        let acknowledged: Vec<i64> = floods.into_iter().map(|flood| flood.join().unwrap()).collect();
        std::fs::remove_file(&ballast).unwrap();
        std::fs::remove_file(&rest).unwrap();
        let broker = start(&disk.data());
        let mut client = broker.client();
        for (partition, acknowledged) in acknowledged.into_iter().enumerate() {
            assert!(client.read_all("t", partition as i32, 0).len() as i64 >= acknowledged);
        }
        broker.stop();
    });
}

/// Produces, several requests at a time, until the connection ends; gives how many were acknowledged.
fn flood(client: &mut Client, partition: i32, tell: &std::sync::mpsc::Sender<()>) -> i64 {
    const AHEAD: i32 = 8;
    let request = produce(-1, &[("t", partition, record(&[1; 800_000]))]);
    let mut acknowledged = 0;
    for id in 1.. {
        if client.send_raw(&frame(&request, PRODUCE, id)).is_err() {
            break;
        }
        if id <= AHEAD {
            continue;
        }
        let Ok(answer) = read_frame(&mut client.stream) else { break };
        acknowledged += i64::from(produced(&decode::<ProduceRequest>(answer, PRODUCE).1)[0].0 == 0);
        let _ = tell.send(());
    }
    acknowledged
}

#[test]
fn room_that_others_take_and_give_back() {
    with_small_disk(|disk| {
        let broker = start(&disk.data());
        let mut client = broker.client();
        client.create_topic("t", 1, &[]);
        assert_eq!(client.produce("t", 0, record(b"before")), (0, 0));
        let ballast = disk.mount_point().join("ballast");
        // All but a part of the broker's reserve, which is an eighth of so small a disk.
        let left = (DISK_BYTES / 16) >> 20;
        let point = disk.mount_point().display().to_string();
        let room = format!("$(($(df -BM --output=avail {point} | tail -1 | tr -dc 0-9) - {left}))M");
        run("sh", &["-c", &format!("fallocate -l {room} {}", ballast.display())]).unwrap();
        broker.wait_stderr("rejecting produce requests until space is freed", 1);
        assert_eq!(client.produce("t", 0, record(b"full")).0, STORAGE_ERROR);
        assert_eq!(client.read_all("t", 0, 0).len(), 1);
        broker.kill();
        let broker = start(&disk.data());
        let mut client = broker.client();
        assert_eq!(client.read_all("t", 0, 0).len(), 1);
        assert_eq!(client.produce("t", 0, record(b"full")).0, STORAGE_ERROR);
        std::fs::remove_file(&ballast).unwrap();
        works_again(&mut client, "t");
        assert_eq!(broker.get("/health/ready").0, 200);
        assert_eq!(client.read_all("t", 0, 0).len(), 2);
        broker.stop();
    });
}

/// Commits an offset of `t` for the group `g`, and returns the error code.
fn commit(client: &mut Client, offset: i64) -> i16 {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default().with_name(topic("t")).with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default().with_group_id(GroupId("g".into()));
    let request = request.with_generation_id_or_member_epoch(-1).with_topics(vec![topic]);
    client.call(&request, 8).topics[0].partitions[0].error_code
}

/// Two members of a group in turn read the records `a` and `b` of `t`. The second starts at the commit of the first.
#[track_caller]
fn drain(broker: &Broker) {
    for expected in ["a\n", "b\n"] {
        let consume = ["consume", "t", "--group", "drain", "--from", "earliest", "--count", "1"];
        assert_eq!(broker.cli(&consume).done().out, expected);
    }
}

#[test]
fn consumers_join_and_commit_within_their_part_of_the_reserve() {
    with_small_disk(|disk| {
        let broker = Start::new(&disk.data()).set("group.initial.rebalance.delay.ms", 0).ready();
        let mut client = broker.client();
        client.create_topic("t", 1, &[]);
        let _ = broker.cli_fed(&["produce", "t"], "a\nb\n").done();
        fill_to_reserve(disk, &broker);
        client.find_coordinator("g");
        eventually("a commit is accepted", || commit(&mut client, 1) == 0);
        drain(&broker);
        assert_eq!(client.produce("t", 0, record(b"c")).0, STORAGE_ERROR);

        let ballast = disk.mount_point().join("ballast");
        let excess = RealDisk::new(&disk.mount_point()).free_bytes().unwrap() - DISK_BYTES / 32;
        run("fallocate", &["-l", &excess.to_string(), ballast.to_str().unwrap()]).unwrap();
        eventually("the rest of the reserve is kept", || commit(&mut client, 2) == NOT_COORDINATOR);
        std::fs::remove_file(ballast).unwrap();
        eventually("commits are accepted again", || commit(&mut client, 2) == 0);
    });
}

#[test]
fn consumers_join_and_commit_while_all_three_disks_are_full() {
    with_small_disks(3, |disks| {
        let places = disks.iter().map(|disk| {
            (tempfile::tempdir_in(disk.mount_point()).unwrap(), free_address(), Some(free_address()))
        });
        let settings = [
            "offsets.topic.num.partitions=1",
            "group.initial.rebalance.delay.ms=0",
            "wal.max.bytes=16777216",
        ];
        let mut cluster = Cluster::stopped(places, &settings);
        cluster.start_again(&[1, 2, 3]);
        replication::replicated(&mut cluster.client(1), "t", 1);
        let _ = cluster.broker(1).cli_fed(&["produce", "t"], "a\nb\n").done();
        cluster.client(1).find_coordinator("g");
        replication::whole(&cluster, "t");
        replication::whole(&cluster, "__consumer_offsets");

        for (id, disk) in (1..).zip(disks) {
            fill_to_reserve(disk, cluster.broker(id));
        }
        eventually("two brokers have left the topic's ISR", || {
            replication::state(&cluster, 3, "t").1.len() == 1
        });
        eventually("a commit is accepted", || (1..=3).any(|id| commit(&mut cluster.client(id), 1) == 0));
        drain(cluster.broker(3));
    });
}
