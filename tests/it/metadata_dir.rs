//! Where the metadata's log is: a folder of its own that is tied to the data folder, and room that nobody else takes.

use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run as cli;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{create_topic, record};
use ringlog_tests::small_disk::{run, with_small_disk};
use std::path::Path;
use tempfile::TempDir;

fn start(data: &Path, metadata: &Path) -> Start {
    Start::new(data).shards(1).set("metadata.log.dir", metadata.display())
}

#[track_caller]
fn refused(start: Start, what: &str) {
    let (code, errors) = start.refused();
    assert_eq!((code, errors.lines().count()), (Some(1), 1), "{errors}");
    assert!(errors.contains(what), "{what:?} was due in {errors}");
}

#[test]
fn a_folder_of_its_own_is_tied_to_the_data_folder() {
    let (data, metadata) = (folder(), folder());
    let broker = start(data.path(), metadata.path()).ready();
    broker.client().create_topic("t", 1, &[]);
    broker.stop();
    assert!(metadata.path().join("raft/current").exists());
    assert!(!data.path().join("metadata/raft/current").exists());
    refused(Start::new(data.path()), "set metadata.log.dir=");
    refused(start(data.path(), folder().path()), "but no metadata: restore");
    let (other_data, other_metadata) = (folder(), folder());
    start(other_data.path(), other_metadata.path()).ready().stop();
    refused(start(data.path(), other_metadata.path()), "holds the metadata log of another data directory");
    refused(start(folder().path(), metadata.path()), "holds the metadata log of another data directory");
    let checked = cli(&["check", "--data-dir", &data.path().display().to_string()]);
    assert!(checked.out.contains("no problems found"), "{}{}", checked.out, checked.err);
    let broker = start(data.path(), metadata.path()).ready();
    assert_eq!(broker.client().list_offset("t", 0, -1), (0, -1, 0));
    broker.stop();
}

#[test]
fn the_log_of_a_broker_that_has_one_is_moved_by_hand_and_back() {
    let (data, metadata) = (folder(), folder());
    let (here, there) = (data.path().join("metadata/raft"), metadata.path().join("raft"));
    let broker = Start::new(data.path()).shards(1).ready();
    broker.client().create_topic("t", 1, &[]);
    broker.stop();
    refused(start(data.path(), metadata.path()), "is still in the data directory: move ");
    std::fs::rename(&here, &there).unwrap();
    let broker = start(data.path(), metadata.path()).ready();
    assert_eq!(broker.client().list_offset("t", 0, -1), (0, -1, 0));
    broker.stop();
    std::fs::remove_dir(&here).unwrap();
    std::fs::rename(&there, &here).unwrap();
    let broker = Start::new(data.path()).shards(1).ready();
    assert_eq!(broker.client().list_offset("t", 0, -1), (0, -1, 0));
    broker.stop();
}

/// A copy of a running broker's directory, as a volume snapshot would have it.
fn snapshot(broker: &Broker, data: &Path) -> TempDir {
    let copy = folder();
    broker.signal("STOP");
    let [from, to] = [data, copy.path()].map(|path| path.display().to_string());
    eventually("it is copied", || run("cp", &["-aT", &from, &to]).is_ok());
    broker.signal("CONT");
    copy
}

/// All brokers stop in turn, and the leader's data directory returns from a snapshot of the same run. The leader must
/// refuse it with this message, and no record may be lost.
fn restore_the_leader(metadata: Option<&Path>, message: &str) {
    let setting = metadata.map(|it| format!("metadata.log.dir={}/{{id}}", it.display()));
    let settings = Vec::from_iter(setting.as_deref().into_iter().chain(["broker.session.timeout.ms=9000"]));
    let mut cluster = Cluster::start_with(3, &settings);
    let mut request = create_topic("t", 1, &[("ringlog.durability", "commit"), ("min.insync.replicas", "2")]);
    request.topics[0].replication_factor = 3;
    assert_eq!(cluster.client(1).call(&request, 6).topics[0].error_code, 0);
    cluster.agreed();
    let leader = cluster.leaders(1, "t")[0].0;
    let write = |cluster: &Cluster| {
        let mut client = cluster.client(leader);
        (0..100).for_each(|_| eventually("it is written", || client.produce("t", 0, record(b"kept")).0 == 0));
    };
    write(&cluster);
    let old = snapshot(cluster.broker(leader), &cluster.data_dirs(leader)[0]);
    write(&cluster);
    let followers = Vec::from_iter((1..=3).filter(|id| *id != leader));
    followers.iter().chain([&leader]).for_each(|id| cluster.take(*id).stop());

    cluster.change_folder(leader, old);
    cluster.start_again(&followers);
    let errors = cluster.refused(leader);
    assert!(errors.contains(message), "{errors}");

    // The manual's way out: all its directories are replaced.
    cluster.change_folder(leader, folder());
    if let Some(metadata) = metadata {
        std::fs::remove_dir_all(metadata.join(leader.to_string())).expect("it is there");
    }
    cluster.start_again(&[leader]);
    eventually("all records are served", || {
        let leader = cluster.leaders(followers[0], "t")[0].0;
        leader >= 0 && cluster.client(leader).list_offset("t", 0, -1) == (0, -1, 200)
    });
}

#[test]
fn a_leader_does_not_return_from_a_snapshot_beside_its_metadata_log() {
    restore_the_leader(Some(folder().path()), "is an old copy");
}

#[test]
fn a_leader_does_not_return_from_a_snapshot_with_its_metadata_log() {
    restore_the_leader(None, "is a stale copy");
}

#[test]
fn a_snapshot_from_the_run_that_crashed_is_refused() {
    for has_metadata_dir in [true, false] {
        let (data, other) = (folder(), folder());
        let start = |data: &Path| match has_metadata_dir {
            true => start(data, other.path()),
            false => Start::new(data).data_dir(other.path()).shards(1),
        };
        let broker = start(data.path()).ready();
        broker.client().create_topic("t", 1, &[]);
        let old = snapshot(&broker, data.path());
        let counter = |directory: &Path| {
            let text = std::fs::read_to_string(directory.join("COUNTERS")).unwrap_or_default();
            text.lines().find_map(|line| line.strip_prefix("counter = ")?.parse::<u64>().ok()).unwrap_or(0)
        };
        // The advance after the next one shows that the next one is complete.
        let (mut client, due) = (broker.client(), counter(old.path()) + 2);
        eventually("the counter advances", || {
            client.produce("t", 0, record(b"later")).0 == 0 && counter(data.path()) >= due
        });
        broker.kill();
        refused(start(old.path()), "is an old copy");
        start(data.path()).ready().stop();
        if has_metadata_dir {
            // The manual's way to accept the loss on a single broker.
            std::fs::remove_file(other.path().join("COUNTERS")).unwrap();
            start(old.path()).ready().stop();
        }
    }
}

#[test]
fn the_place_in_the_data_folder_may_be_named() {
    let data = folder();
    let own = data.path().join("metadata");
    for place in [own.as_path(), own.as_path(), data.path()] {
        start(data.path(), place).ready().stop();
    }
    Start::new(data.path()).shards(1).ready().stop();
}

/// What is decided is written to room that the log has in advance, also after a start on the full disk.
#[test]
fn a_disk_that_others_have_filled_does_not_stop_the_metadata() {
    with_small_disk(|disk| {
        let start = || Start::new(&disk.data()).shards(1).set("wal.max.bytes", 16 << 20);
        let broker = start().ready();
        broker.client().create_topic("before", 1, &[]);
        let rest = disk.mount_point().join("rest");
        run("sh", &["-c", &format!("cat /dev/zero 2> /dev/null > {} || true", rest.display())]).unwrap();
        broker.wait_stderr("rejecting produce requests until space is freed", 1);
        let mut client = broker.client();
        (0..200).for_each(|n| client.create_topic(&format!("full-{n}"), 10, &[]));
        broker.kill();
        let broker = start().ready();
        broker.client().create_topic("after", 1, &[]);
        assert!(!broker.stderr().contains("cannot write the metadata log"), "{}", broker.stderr());
        std::fs::remove_file(&rest).unwrap();
        eventually("there is room", || broker.get("/health/ready").0 == 200);
        broker.stop();
        let broker = start().ready();
        assert_eq!(broker.client().list_offset("full-199", 9, -1), (0, -1, 0));
        broker.stop();
    });
}
