//! Starts with several data directories: added, moved, missing, damaged and wrong ones, and a lost metadata log.

use crate::config_sources::described;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::directories::KAFKA_STORAGE_ERROR;
use ringlog_tests::files::contents;
use ringlog_tests::released::V0_2;
use ringlog_tests::released::contents::Contents;
use ringlog_tests::released::fixture::{SINGLE, format_of};
use ringlog_tests::requests::record;
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

const OFFLINE: &str = "a data directory is offline";

/// Directories with short names below one root.
struct Drives(TempDir);

impl Drives {
    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn start(&self, names: &str) -> Start {
        let mut paths = names.split(' ').map(|name| self.path(name));
        let first = Start::new(&paths.next().expect("one is named")).shards(1);
        paths.fold(first, |start, path| start.data_dir(&path))
    }

    fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).expect("it exists");
    }

    fn copy(&self, from: &str, to: &str) {
        let status =
            std::process::Command::new("cp").arg("-a").args([self.path(from), self.path(to)]).status();
        assert!(status.is_ok_and(|status| status.success()));
    }

    /// The size and modification time of everything below the root.
    fn listing(&self) -> Vec<u8> {
        let mut find = std::process::Command::new("find");
        find.arg(self.0.path()).args(["-printf", "%p %s %T@\n"]).output().expect("find runs").stdout
    }

    /// Asserts that the start is refused with one line, and changes nothing. Returns that line.
    #[track_caller]
    fn assert_refused(&self, start: Start, what: &str) -> String {
        let before = self.listing();
        let (code, errors) = start.refused();
        assert_eq!((code, errors.lines().count()), (Some(1), 1), "{errors}");
        assert!(errors.contains(what), "{errors}");
        assert!(self.listing() == before, "files have changed: {errors}");
        errors
    }
}

fn text(path: &Path) -> &str {
    path.to_str().expect("the path is UTF-8")
}

/// Creates a topic with one replica, and writes a record to a partition in each directory. Returns those partitions.
fn fill<const N: usize>(broker: &Broker, directories: [PathBuf; N]) -> [i32; N] {
    let mut client = broker.client();
    client.create_topic("t", 12, &[]);
    directories.map(|directory| {
        eventually("it has a replica", || !client.log_dirs()[&directory].partitions("t").is_empty());
        let partition = client.log_dirs()[&directory].partitions("t")[0];
        eventually("the record is written", || client.produce("t", partition, record(b"kept")).0 == 0);
        partition
    })
}

#[track_caller]
fn assert_kept(broker: &Broker, partitions: &[i32]) {
    let mut client = broker.client();
    for partition in partitions {
        eventually("it is served", || client.list_offset("t", *partition, -1).0 == 0);
        assert_eq!(client.read_all("t", *partition, 0).len(), 1);
    }
}

#[track_caller]
fn assert_offline(broker: &Broker, directory: &Path, partition: i32) {
    broker.wait_stderr(OFFLINE, 1);
    assert_eq!(broker.client().log_dirs()[directory].error, KAFKA_STORAGE_ERROR);
    assert_ne!(broker.client().produce("t", partition, record(b"refused")).0, 0);
}

/// A killed broker with a record in each of `a` and `b`.
fn two_drives() -> (Drives, [i32; 2]) {
    let drives = Drives(folder());
    let partitions = fill(&drives.start("b a").ready(), ["a", "b"].map(|name| drives.path(name)));
    (drives, partitions)
}

/// The setting that a refusal suggests.
fn suggested(errors: &str) -> &str {
    errors.rsplit_once("--set ").expect(errors).1.trim()
}

#[test]
fn directories_are_known_by_id_in_any_order_and_at_new_paths() {
    let (drives, [in_a, in_b]) = two_drives();
    drives.rename("a", "z");
    drives.rename("b", "a");
    let broker = drives.start("a z c").ready();
    assert_kept(&broker, &[in_a, in_b]);
    let paths = ["a", "z", "c"].map(|name| drives.path(name));
    assert_eq!(broker.client().log_dirs().len(), 3);
    assert_eq!(described(&broker.address, ["log.dirs"]), [paths.each_ref().map(|path| text(path)).join(",")]);
    assert!(run(&["check", "--data-dir", text(&paths[2])]).failed().contains("in use"));
    broker.stop();
    for path in paths {
        let version = fs::read_to_string(path.join("VERSION")).unwrap();
        assert!(
            version.contains("several_directories = true") && version.contains("clean = true"),
            "{version}"
        );
    }
}

#[test]
fn nothing_is_created_while_a_directory_is_missing() {
    let (drives, [in_a, in_b]) = two_drives();
    drives.rename("b", "unmounted");
    fs::create_dir(drives.path("b")).unwrap();
    let broker = drives.start("a b c").ready();
    assert_kept(&broker, &[in_a]);
    assert_offline(&broker, &drives.path("b"), in_b);
    broker.kill();
    assert!(!drives.path("c").exists());
    fs::remove_dir(drives.path("b")).expect("it is still empty");
    drives.rename("unmounted", "b");
    assert_kept(&drives.start("a b").ready(), &[in_a, in_b]);
}

#[test]
fn a_dropped_directory_is_never_used_again() {
    let (drives, [in_a, _]) = two_drives();
    drives.rename("b", "dropped");
    let _ = drives
        .start("a b")
        .ready()
        .cli(&["disk", "drop", "1", text(&drives.path("b")), "--accept-data-loss"])
        .done();
    let before = contents(&drives.path("dropped"));
    let broker = drives.start("a b dropped").ready();
    broker.wait_stderr("it was dropped", 1);
    assert_kept(&broker, &[in_a]);
    assert_eq!(broker.client().log_dirs()[&drives.path("b")].error, 0);
    assert!(contents(&drives.path("dropped")) == before);
}

#[test]
fn a_damaged_directory_is_not_touched_until_a_retry() {
    let (drives, [in_a, in_b]) = two_drives();
    let b = drives.path("b");
    drives.rename("b/wal/CURRENT", "CURRENT");
    assert_offline(&drives.start("a b").ready(), &b, in_b);
    drives.rename("CURRENT", "b/wal/CURRENT");
    let before = contents(&b);
    let broker = drives.start("a b").ready();
    assert_offline(&broker, &b, in_b);
    let _ = broker.cli(&["disk", "retry", "1", text(&b)]).done();
    broker.stop();
    assert!(contents(&b) == before);
    assert_kept(&drives.start("a b").ready(), &[in_a, in_b]);
}

#[test]
fn an_unreadable_or_unwritable_directory_is_offline() {
    let (drives, [in_a, in_b]) = two_drives();
    // A directory in place of a file stops root too.
    drives.rename("b/VERSION", "VERSION");
    fs::create_dir(drives.path("b/VERSION")).unwrap();
    assert_offline(&drives.start("a b").ready(), &drives.path("b"), in_b);
    drives.rename("b/VERSION", "b/VERSION.tmp");
    drives.rename("VERSION", "b/VERSION");
    let broker = drives.start("a b").ready();
    assert_offline(&broker, &drives.path("b"), in_b);
    broker.wait_stderr("cannot be written", 1);
    assert_kept(&broker, &[in_a]);
}

#[test]
fn a_separate_metadata_directory_survives_the_original() {
    let drives = Drives(folder());
    let start = |names| drives.start(names).set("metadata.log.dir", drives.path("m").display());
    start("a").ready().stop();
    let [in_a, in_b] = fill(&start("a b").ready(), ["a", "b"].map(|name| drives.path(name)));
    drives.rename("a", "away");
    let broker = start("a b").ready();
    assert_kept(&broker, &[in_b]);
    assert_offline(&broker, &drives.path("a"), in_a);
    broker.stop();
    drives.rename("away", "a");
    drives.rename("m", "away");
    drives.assert_refused(start("a b"), "is missing or unreadable");
    drives.rename("away", "m");
    assert_kept(&start("a b").ready(), &[in_a, in_b]);
}

#[test]
fn mistakes_get_one_line_and_change_nothing() {
    let (drives, partitions) = two_drives();
    drives.copy("a", "old-a");
    drives.copy("b", "old-b");
    drives.start("a b").ready().stop();
    drives.start("foreign").ready().stop();
    drives.start("node-2").args(&["--node-id", "2"]).ready().stop();
    std::os::unix::fs::symlink("b", drives.path("link")).unwrap();
    std::os::unix::fs::symlink("new", drives.path("dangling")).unwrap();
    for (names, what) in [
        ("a b b/", "the same data directory"),
        ("a b link", "the same data directory"),
        ("a b new dangling", "the same data directory"),
        ("a b old-b", "a copy of the other"),
        ("a link/inner b", "is inside"),
        ("a b new foreign", "foreign belongs to another cluster"),
        ("a b node-2", "node-2 belongs to node 2"),
        ("a old-b new", "old-b is an old copy"),
        ("old-a b", "old-a is an old copy"),
    ] {
        drives.assert_refused(drives.start(names), what);
    }
    let lost = drives.assert_refused(drives.start("new b"), "is missing or unreadable");
    drives.assert_refused(drives.start("new b").args(&["--set", suggested(&lost)]), "other voters");
    assert_kept(&drives.start("a b").ready(), &partitions);
}

#[test]
fn a_released_directory_gains_a_second_in_its_upgrade() {
    let fixture = SINGLE.of(V0_2);
    let mut opened = fixture.open();
    let (cluster, original) = (&mut opened.cluster, &opened.directories[0]);
    let added = cluster.add_data_dir(1);
    cluster.start_again(&[1]);
    Contents(&cluster.broker(1).address).assert_equal(&fixture.expected());
    assert_eq!(format_of(original), format_of(&added));
    assert_kept(cluster.broker(1), &fill(cluster.broker(1), [added]));
}

/// Three brokers with two directories each. Returns broker 1's, the original first, and a partition in each.
fn filled_cluster(settings: &[&str]) -> (Cluster, [PathBuf; 2], [i32; 2]) {
    let cluster = Cluster::start_with_dirs(3, 2, settings);
    let mut directories: [PathBuf; 2] = cluster.data_dirs(1).try_into().expect("there are two");
    directories.sort();
    let partitions = fill(cluster.broker(1), directories.clone());
    (cluster, directories, partitions)
}

fn identity_of_voter_1(cluster: &Cluster) -> Option<String> {
    let voters = cluster.quorum(2).current_voters;
    voters.iter().find(|voter| voter.replica_id.0 == 1).map(|voter| voter.replica_directory_id.to_string())
}

/// Restarts broker 1 with the setting that its refusal suggests, and waits until it votes with a new identity.
fn replace_home(cluster: &mut Cluster, settings: &[&str]) {
    let errors = cluster.refused(1);
    cluster.configure(&[settings, &[suggested(&errors)]].concat());
    cluster.start_again(&[1]);
    eventually("the vote is replaced", || {
        identity_of_voter_1(cluster).is_some_and(|id| !errors.contains(&id))
    });
}

#[test]
fn a_lost_home_is_replaced_and_the_other_directory_keeps_its_replicas() {
    let (mut cluster, [home, other], partitions) = filled_cluster(&[]);
    cluster.take(1).kill();
    let away = folder();
    fs::rename(&home, away.path()).unwrap();
    replace_home(&mut cluster, &[]);
    assert_kept(cluster.broker(1), &partitions[1..]);
    assert_offline(cluster.broker(1), &home, partitions[0]);
    let identity = identity_of_voter_1(&cluster);

    // Alone, the old home cannot know that it was replaced until the cluster responds.
    cluster.take(1).stop();
    fs::rename(away.path(), &home).unwrap();
    fs::rename(&other, away.path()).unwrap();
    cluster.configure(&[]);
    let errors = cluster.refused(1);
    assert!(errors.contains("has been replaced"), "{errors}");
    assert_eq!(identity_of_voter_1(&cluster), identity);

    // Beside the new home, its replicas are used and its Raft log is not.
    fs::rename(away.path(), &other).unwrap();
    let log = contents(&home.join("metadata"));
    cluster.start_again(&[1]);
    assert_kept(cluster.broker(1), &partitions);
    assert_eq!(identity_of_voter_1(&cluster), identity);
    assert!(contents(&home.join("metadata")) == log);
}

#[test]
fn empty_directories_do_not_lock_out_an_unmounted_one() {
    let (drives, mut cluster) = (Drives(folder()), Cluster::start_with_dirs(3, 1, &[]));
    let partitions = fill(cluster.broker(1), [cluster.data_dirs(1).remove(0)]);
    cluster.take(1).stop();
    let unmounted = cluster.change_folder(1, folder());
    cluster.use_extra_dirs(1, vec![drives.path("b")]);
    let errors = cluster.refused(1);
    assert!(errors.contains("has the only complete copy of t-"), "{errors}");
    cluster.change_folder(1, unmounted);
    cluster.use_extra_dirs(1, vec![drives.path("c")]);
    cluster.start_again(&[1]);
    assert_kept(cluster.broker(1), &partitions);
}

#[test]
fn a_lost_metadata_directory_costs_no_replica() {
    let metadata = folder();
    let setting = format!("metadata.log.dir={}/{{id}}", metadata.path().display());
    let (mut cluster, _, partitions) = filled_cluster(&[&setting]);
    cluster.take(1).kill();
    fs::remove_dir_all(metadata.path().join("1")).unwrap();
    replace_home(&mut cluster, &[&setting]);
    assert_kept(cluster.broker(1), &partitions);
}

#[test]
fn a_replacement_founds_no_cluster_and_the_old_home_can_still_recover_the_quorum() {
    let (mut cluster, [home, other], partitions) = filled_cluster(&[]);
    (1..=3).for_each(|id| cluster.take(id).kill());
    let drives = Drives(folder());
    drives.copy(text(&other), "survivor");
    let rehearsal =
        run(&["recover-quorum", "--data-dir", text(&drives.path("survivor")), "--accept-data-loss"]);
    assert!(rehearsal.failed().contains("is a copy"));
    let lost = drives.assert_refused(drives.start("survivor"), "is missing or unreadable");
    let joining = cluster.twin(1, &drives.path("survivor")).args(&["--set", suggested(&lost)]).begun();
    joining.wait_stderr("replacing the lost metadata log", 1);
    joining.kill();
    let (_, errors) = drives.start("survivor").refused();
    assert!(errors.contains("must copy it from its cluster"), "{errors}");

    let _ = run(&["recover-quorum", "--data-dir", text(&other), "--accept-data-loss"]).done();
    cluster.start_again(&[1]);
    assert_kept(cluster.broker(1), &partitions);
    assert_eq!(cluster.client(1).log_dirs()[&home].error, 0);
}

#[test]
fn metadata_that_are_older_than_a_move_keep_the_moved_log() {
    let drives = Drives(folder());
    let broker = drives.start("a b").ready();
    let [partition] = fill(&broker, [drives.path("a")]);
    broker.stop();
    drives.copy("a/metadata", "backup");
    let broker = drives.start("a b").ready();
    broker.client().move_replica("t", partition, &drives.path("b"));
    broker.stop();
    drives.rename("a/metadata", "lost");
    drives.rename("backup", "a/metadata");

    let broker = drives.start("a b").ready();
    assert_kept(&broker, &[partition]);
    assert_eq!(broker.client().log_dir_of("t", partition), Some(drives.path("b")));
}

fn start_with(cluster: &mut Cluster, drives: &Drives, names: &str) {
    cluster.use_extra_dirs(1, names.split(' ').map(|name| drives.path(name)).collect());
    cluster.start_again(&[1]);
}

/// A stopped survivor whose metadata are older than two moves: from its home to `target`, and from `source` to its home.
fn recovered_after_moves() -> (Drives, Cluster, [i32; 2]) {
    let (drives, mut cluster) =
        (Drives(folder()), Cluster::start_with_dirs(3, 1, &["ringlog.balance.mode=off"]));
    let home = cluster.data_dirs(1).remove(0);
    cluster.take(1).stop();
    start_with(&mut cluster, &drives, "source");
    let [first, second] = fill(cluster.broker(1), [home.clone(), drives.path("source")]);
    cluster.take(1).stop();
    drives.copy(text(&home.join("metadata")), "old");
    start_with(&mut cluster, &drives, "source other target");
    cluster.client(1).move_replica("t", first, &drives.path("target"));
    cluster.client(1).move_replica("t", second, &home);
    cluster.take(1).stop();
    (2..=3).for_each(|id| cluster.take(id).kill());
    fs::remove_dir_all(home.join("metadata")).unwrap();
    drives.copy("old", text(&home.join("metadata")));
    let _ = run(&["recover-quorum", "--data-dir", text(&home), "--accept-data-loss"]).done();
    (drives, cluster, [first, second])
}

#[test]
fn a_quorum_recovery_keeps_moved_logs_whose_source_or_target_is_offline() {
    let (drives, mut cluster, [first, second]) = recovered_after_moves();
    start_with(&mut cluster, &drives, "other");
    assert_offline(cluster.broker(1), &drives.path("target"), first);
    cluster.take(1).stop();
    start_with(&mut cluster, &drives, "other target");
    let broker = cluster.broker(1);
    let _ = broker.cli(&["disk", "drop", "1", text(&drives.path("source")), "--accept-data-loss"]).done();
    assert_kept(broker, &[first, second]);
}

#[test]
fn a_drop_after_a_quorum_recovery_keeps_the_logs_in_another_offline_directory() {
    let (drives, mut cluster, partitions) = recovered_after_moves();
    start_with(&mut cluster, &drives, "other");
    let source = drives.path("source");
    let _ = cluster.broker(1).cli(&["disk", "drop", "1", text(&source), "--accept-data-loss"]).done();
    // A record in a new log would make the moved one a leftover.
    assert_offline(cluster.broker(1), &drives.path("target"), partitions[0]);
    cluster.take(1).stop();
    start_with(&mut cluster, &drives, "other target");
    assert_kept(cluster.broker(1), &partitions);
}
