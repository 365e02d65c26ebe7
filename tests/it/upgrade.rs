//! A cluster below the lowest supported metadata level: the refusal, and `--upgrade`.

use ringlog_machine::base::levels::{LEVEL_FLOOR, LEVEL_MAX};
use ringlog_machine::control_plane::files::version_file;
use ringlog_storage::disk::RealDisk;
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::released::contents::Contents;
use ringlog_tests::released::fixture::{CLUSTER, Fixture, SINGLE};
use ringlog_tests::released::{RELEASES, Release, V0_2, V0_3, V0_4, V0_5};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

fn old_releases() -> impl Iterator<Item = Release> {
    RELEASES.into_iter().filter(|release| release.level < LEVEL_FLOOR)
}

/// Adds the contents of all files below a path.
fn read_files(path: &Path, files: &mut BTreeMap<PathBuf, Vec<u8>>) {
    if path.is_dir() {
        std::fs::read_dir(path).unwrap().for_each(|entry| read_files(&entry.unwrap().path(), files));
    } else if let Ok(bytes) = std::fs::read(path) {
        files.insert(path.to_owned(), bytes);
    }
}

/// What a refusal must leave as it is: `VERSION`, the records, and the committed metadata.
fn stored(cluster: &Cluster, id: i32) -> impl PartialEq + use<> {
    let (mut versions, mut files) = (Vec::new(), BTreeMap::new());
    for directory in cluster.data_dirs(id) {
        versions.push(version_file::read(&RealDisk::new(&directory), id).unwrap());
        ["wal", "topics", "checkpoint"].iter().for_each(|it| read_files(&directory.join(it), &mut files));
    }
    assert!(!files.is_empty());
    (versions, files)
}

fn level(cluster: &Cluster, id: i32) -> i16 {
    let features = cluster.broker(id).cli(&["cluster", "features", "--json"]).done().json();
    let features = features["features"].as_array().unwrap();
    let level = features.iter().find(|it| it["feature"] == "ringlog.metadata.level").unwrap();
    level["level"].as_i64().unwrap().try_into().unwrap()
}

fn assert_refused(fixture: Fixture) {
    let (ids, mut opened) = (fixture.ids(), fixture.open());
    let cluster = &mut opened.cluster;
    cluster.use_upgrade(false);
    let before: Vec<_> = ids.iter().map(|id| stored(cluster, *id)).collect();
    // The smallest quorum: each of its brokers is needed for the other to read the level.
    let quorum = &ids[..=ids.len() / 2];
    let brokers: Vec<_> = quorum.iter().map(|id| cluster.begun(*id)).collect();
    for mut broker in brokers {
        assert_eq!(broker.wait().code(), Some(1));
        let message = broker.stderr();
        for part in [&format!("metadata level {},", fixture.release.level), "0.5.0", "--upgrade"] {
            assert!(message.contains(part), "{part}: {message}");
        }
    }
    assert!(ids.iter().map(|id| stored(cluster, *id)).eq(before), "a file has changed");
}

#[test]
fn a_broker_below_the_floor_exits_and_changes_nothing() {
    old_releases().for_each(|release| assert_refused(SINGLE.of(release)));
}

#[test]
fn a_cluster_below_the_floor_exits_and_changes_nothing() {
    [CLUSTER, CLUSTER.of(V0_4)].into_iter().for_each(assert_refused);
}

#[test]
fn a_quorum_recovery_below_the_floor_is_refused() {
    let directory = CLUSTER.of(V0_2).extract(1);
    let refused =
        run(&["recover-quorum", "--data-dir", directory.path().to_str().unwrap(), "--accept-data-loss"]);
    assert!(refused.status == Some(1) && refused.err.contains("metadata level 8"), "{refused:?}");
}

/// Kills all brokers at each stage of the upgrade that broker 1 logs.
fn assert_kills_are_survived(fixture: Fixture) {
    let (ids, mut opened) = (fixture.ids(), fixture.open());
    let (cluster, directory) = (&mut opened.cluster, RealDisk::new(&opened.directories[0]));
    let kill_when = |is_reached: &dyn Fn(&str) -> bool| {
        let brokers: Vec<_> = ids.iter().map(|id| cluster.begun(*id)).collect();
        ringlog_tests::broker::eventually("the upgrade reaches the stage", || {
            is_reached(&brokers[0].stderr())
        });
        brokers.into_iter().for_each(ringlog_tests::broker::Broker::kill);
    };
    kill_when(&|log| log.contains("raising the metadata level") || log.contains("replayed the WAL"));
    kill_when(&|_| version_file::read(&directory, 1).unwrap().unwrap().format == V0_5.format);
    cluster.start_again(&ids);
    let contents = Contents(&cluster.broker(1).address);
    contents.wait_in_sync(ids.len());
    contents.assert_equal(&fixture.expected());
    opened.state.verify(cluster);
}

#[test]
fn kills_during_the_upgrade_of_a_broker_lose_nothing() {
    old_releases().for_each(|release| assert_kills_are_survived(SINGLE.of(release)));
}

#[test]
fn kills_during_the_upgrade_of_a_cluster_lose_nothing() {
    [CLUSTER.of(V0_2), CLUSTER.of(V0_3)].into_iter().for_each(assert_kills_are_survived);
}

#[test]
fn the_upgrade_waits_for_no_stopped_broker_which_later_needs_no_flag() {
    let fixture = CLUSTER.of(V0_2);
    let mut opened = fixture.open();
    let cluster = &mut opened.cluster;
    cluster.start_again(&[1, 2]);
    assert_eq!([level(cluster, 1), level(cluster, 2)], [LEVEL_FLOOR; 2]);
    cluster.use_upgrade(false);
    cluster.start_again(&[3]);
    let contents = Contents(&cluster.broker(1).address);
    contents.wait_in_sync(3);
    contents.assert_equal(&fixture.expected());
}

#[test]
fn the_flag_does_nothing_at_the_floor_or_in_a_new_cluster() {
    let mut opened = SINGLE.of(V0_5).open();
    let mut new = Cluster::stopped_with_dirs(3, 1, &[]);
    for (cluster, ids, expected) in
        [(&mut opened.cluster, &[1][..], LEVEL_FLOOR), (&mut new, &[1, 2, 3], LEVEL_MAX)]
    {
        cluster.use_upgrade(true);
        cluster.start_again(ids);
        assert_eq!(level(cluster, 1), expected);
    }
}
