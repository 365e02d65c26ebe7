//! Metadata on the disk: damaged or gone, the start is refused in one line and changes nothing; their snapshots, and the
//! level of an older version's.

use kafka_protocol::messages::MetadataRequest;
use ringlog_machine::base::levels::METADATA_LEVEL;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::{contents, files, flip, unchanged};
use ringlog_tests::released::fixture::SINGLE;
use ringlog_tests::requests::record;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const BLOCK: usize = 4096;

/// The folder's only file with this ending in `metadata/raft`.
#[track_caller]
fn only(data: &Path, extension: &str) -> PathBuf {
    let found = files(&data.join("metadata/raft"), extension);
    assert_eq!(found.len(), 1, "{found:?}");
    found[0].clone()
}

/// Positions and body lengths of the commits in a log file that have a body; and whether the last of all has none: it
/// states that the others are durable.
fn commits(bytes: &[u8]) -> (Vec<(usize, usize)>, bool) {
    let number = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().unwrap()) as usize;
    let starts = (BLOCK..bytes.len()).step_by(BLOCK).filter(|at| bytes[*at..].starts_with(b"RLCOMMIT"));
    let all: Vec<(usize, usize)> = starts.map(|at| (at, number(at + 56))).collect();
    let is_stated = all.last().is_some_and(|(_, len)| *len == 0);
    (all.into_iter().filter(|(_, len)| *len > 0).collect(), is_stated)
}

fn is_stated(data: &Path) -> bool {
    commits(&std::fs::read(only(data, "log")).unwrap()).1
}

/// A folder with a topic and a record whose broker was killed once it had said on disk what is durable.
fn killed() -> TempDir {
    let data = folder();
    let broker = Start::new(data.path()).shards(1).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, record(b"kept")), (0, 0));
    eventually("the last commit is stated durable", || is_stated(data.path()));
    broker.kill();
    data
}

#[track_caller]
fn refused(data: &Path, file: &str, what: &str) {
    let (code, errors) = Start::new(data).refused();
    assert_eq!((code, errors.lines().count()), (Some(1), 1), "{errors}");
    assert!(errors.contains(&format!("{file}: {what}")), "{file}: {what:?} was due in {errors:?}");
    let checked = run(&["check", "--data-dir", data.to_str().unwrap()]);
    assert!(checked.out.contains(what) && checked.status == Some(1), "a check says so too: {checked:?}");
}

fn starts_whole(data: &Path) {
    let broker = Start::new(data).ready();
    assert_eq!(broker.client().read_all("t", 0, 0).len(), 1);
    broker.stop();
}

#[test]
fn damage_anywhere_in_the_metadata_is_refused() {
    let data = killed();
    let (log, snapshot) = (only(data.path(), "log"), only(data.path(), "snapshot"));
    let current = data.path().join("metadata/raft/current");
    let (all, is_stated) = commits(&std::fs::read(&log).unwrap());
    assert!(all.len() > 2 && is_stated, "{all:?}");
    let name = |file: &Path| file.strip_prefix(data.path()).unwrap().to_str().unwrap().to_owned();
    let length = |file: &Path| std::fs::metadata(file).unwrap().len();
    let before = contents(data.path());
    let check = |file: &Path, at: u64, what: &str| {
        flip(file, at);
        refused(data.path(), &name(file), what);
        flip(file, at);
    };
    check(&log, 9, "the header block is corrupt");
    // Magic, CRC, body and its last byte, of the first commit, of one in the middle, and of the last.
    for ((at, len), byte) in
        [(all[0], 3), (all[0], 70), (all[1], 10), (all[all.len() / 2], 64), (*all.last().unwrap(), 64)]
    {
        let damage = format!("committed metadata is corrupt at byte {at}");
        check(&log, (at + byte) as u64, &damage);
        check(&log, (at + 64 + len - 1) as u64, &damage);
    }
    for at in [0, 20, length(&snapshot) - 1] {
        check(&snapshot, at, "the snapshot is corrupt");
    }
    for at in [0, 9, length(&current) - 1] {
        check(&current, at, "the file is corrupt");
    }
    unchanged(data.path(), &before);
    assert!(files(&data.path().join("stray"), "log").is_empty());
    starts_whole(data.path());
}

#[test]
fn a_clean_stop_says_what_is_durable() {
    let data = folder();
    for _ in 0..3 {
        Start::new(data.path()).ready().stop();
        assert!(is_stated(data.path()));
    }
}

#[test]
fn what_is_gone_is_missed() {
    let data = killed();
    Start::new(data.path()).ready().stop();
    let before = contents(data.path());
    let elsewhere = folder();
    let aside = elsewhere.path().join("aside");
    let raft = data.path().join("metadata/raft");
    for (file, what) in [
        (only(data.path(), "snapshot"), "the file is missing, but metadata/raft/current refers to it"),
        (only(data.path(), "log"), "the file is missing, but metadata/raft/current refers to it"),
    ] {
        std::fs::rename(&file, &aside).unwrap();
        refused(data.path(), &format!("metadata/raft/{}", file.file_name().unwrap().to_str().unwrap()), what);
        std::fs::rename(&aside, &file).unwrap();
    }
    for file in [raft.join("current"), data.path().join("metadata")] {
        std::fs::rename(&file, &aside).unwrap();
        refused(data.path(), "ringlog", "the data directory has data but no metadata");
        std::fs::rename(&aside, &file).unwrap();
    }
    unchanged(data.path(), &before);
    starts_whole(data.path());
}

#[test]
fn a_folder_that_has_only_its_name_left_is_no_fresh_one() {
    let data = folder();
    Start::new(data.path()).ready().stop();
    let version = std::fs::read(data.path().join("VERSION")).unwrap();
    let left = folder();
    std::fs::write(left.path().join("VERSION"), version).unwrap();
    let before = contents(left.path());
    refused(left.path(), "ringlog", "the data directory belongs to a cluster but has no metadata");
    assert!(contents(left.path()).keys().eq(before.keys()), "nothing is made");
}

#[test]
fn a_snapshot_is_taken_after_so_many_bytes_of_the_log() {
    let data = folder();
    let start = || {
        let start = Start::new(data.path()).set("metadata.log.max.snapshot.interval.ms", 0);
        start.set("metadata.log.max.record.bytes.between.snapshots", 65_536).ready()
    };
    let broker = start();
    let mut client = broker.client();
    assert_eq!(broker.metric("ringlog_raft_snapshots_total"), 0.0, "there is little to hold yet");
    // Each is a block of 4 KiB in the log at the least: twice what is needed.
    for n in 0..32 {
        client.create_topic(&format!("t-{n}"), 1, &[]);
    }
    eventually("there is a snapshot", || broker.metric("ringlog_raft_snapshots_total") >= 1.0);
    eventually("the log begins behind it", || broker.metric("ringlog_raft_snapshot_index") > 10.0);
    assert!(broker.metric("ringlog_raft_snapshot_bytes") > 0.0);
    client.create_topic("behind", 1, &[]);
    broker.kill();
    let broker = start();
    for name in ["t-0", "t-31", "behind"] {
        assert_eq!(broker.client().produce(name, 0, record(b"x")), (0, 0), "{name}");
    }
    broker.stop();
}

/// A broker that decides nothing writes down how far its folder has counted, and no snapshot would hold more than the last.
#[test]
fn a_log_that_grows_by_counts_alone_begins_anew() {
    let data = folder();
    let start = Start::new(data.path()).set("ringlog.raft.count.ms", 100);
    let broker = start.set("metadata.log.max.record.bytes.between.snapshots", 65_536).ready();
    let logs = || files(&data.path().join("metadata/raft"), "log");
    // The first time there is something new, the registration; the second time there is not.
    for _ in 0..2 {
        let before = logs();
        eventually("the log began anew", || logs().iter().all(|log| !before.contains(log)));
    }
    broker.kill();
    Start::new(data.path()).ready().stop();
}

#[test]
fn an_upgraded_directory_keeps_its_level_until_it_is_told_otherwise() {
    let data = SINGLE.extract(1);
    let features = |broker: &Broker, args: &[&str]| {
        run(&[&["cluster", "--bootstrap", &broker.address, "features"], args].concat())
    };
    let level = |broker: &Broker| {
        let shown = features(broker, &[]).out;
        let line = shown.lines().find(|line| line.starts_with(METADATA_LEVEL)).expect("it has one");
        line.split_whitespace().nth(1).map(str::to_owned)
    };
    let broker = Start::new(data.path()).args(&["--upgrade"]).ready();
    assert_eq!(level(&broker).as_deref(), Some("14"));
    let set = |level: i32| format!("{METADATA_LEVEL}={level}");
    let refused = features(&broker, &["--set", &set(99)]);
    assert!(refused.status == Some(1) && refused.err.contains("only supports versions"), "{refused:?}");
    assert_eq!(features(&broker, &["--set", &set(15)]).status, Some(0));
    assert_eq!(level(&broker).as_deref(), Some("15"));
    broker.stop();
    let broker = Start::new(data.path()).ready();
    assert_eq!(level(&broker).as_deref(), Some("15"));
    broker.stop();
}

#[test]
fn a_restarted_broker_still_lists_a_broker_that_has_just_failed() {
    let mut cluster = Cluster::start(3);
    cluster.join(4);
    let lists = |cluster: &Cluster, id| {
        let brokers = cluster.client(id).call(&MetadataRequest::default(), 12).brokers;
        brokers.iter().any(|broker| broker.node_id.0 == 4)
    };
    // On a loaded machine the restart can outlast the listing, so the test repeats until it does not.
    eventually("broker 1 lists the failed broker after its restart", || {
        eventually("all brokers serve", || cluster.agreed().brokers.len() == 4);
        cluster.take(4).kill();
        eventually("broker 4 is fenced", || cluster.agreed().brokers.len() == 3);
        cluster.take(1).stop();
        cluster.start_again(&[1]);
        let is_listed = lists(&cluster, 1);
        if !is_listed {
            cluster.start_again(&[4]);
        }
        is_listed
    });
    eventually("it leaves the list", || !lists(&cluster, 1));
}
