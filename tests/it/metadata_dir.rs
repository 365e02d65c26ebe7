//! Where the metadata's log is: a folder of its own that is tied to the data folder, and room that nobody else takes.

use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::cli::run as cli;
use ringlog_tests::small_disk::{run, with_small_disk};
use std::path::Path;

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
