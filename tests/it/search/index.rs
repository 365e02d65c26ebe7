//! The key index in real brokers: what a search reads, and when index files come and go.

use super::{command, found};
use crate::cli::done;
use crate::security_commands::await_level;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::files::flip;
use std::fs;
use std::path::{Path, PathBuf};

const RECORDS: usize = 200;
const VALUE_BYTES: usize = 10_000;

/// Each record's key is its offset.
fn fill(broker: &Broker, replicas: usize) {
    await_level(broker);
    done(command(broker, &format!("topic create t --partitions 1 --replication-factor {replicas}")));
    let value = "x".repeat(VALUE_BYTES);
    let input: String =
        (0..RECORDS).map(|key| format!("{{\"key\":\"{key}\",\"value\":\"{value}\"}}\n")).collect();
    done(broker.cli_fed(&["produce", "t", "--format", "json", "--batch-bytes", "32KiB"], &input));
}

fn index_files(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir.join("search")).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "keys")).collect()
}

/// Searches a key, and returns whether the leader has read only a small part of the log.
#[track_caller]
fn uses_index(leader: &Broker, flags: &str) -> bool {
    let read = || leader.metric("ringlog_search_bytes_total") as usize;
    let before = read();
    assert_eq!(found(leader, &format!("t --key 77 -f %o, {flags}")), "77,");
    read() - before < RECORDS * VALUE_BYTES / 3
}

#[test]
fn the_first_search_builds_an_index_that_survives_only_a_clean_stop() {
    let dir = folder();
    let broker = Start::new(dir.path()).shards(1).ready();
    fill(&broker, 1);
    assert_eq!(found(&broker, "t --contains y"), "");
    assert!(!dir.path().join("search").exists(), "only a key search builds an index");
    assert!(!uses_index(&broker, "") && uses_index(&broker, ""));
    broker.stop();
    done(run(&["check", "--data-dir", dir.path().to_str().unwrap()]));

    let broker = Start::new(dir.path()).shards(2).ready();
    assert!(uses_index(&broker, ""));
    broker.kill();

    let broker = Start::new(dir.path()).ready();
    assert!(!dir.path().join("search").exists());
    assert!(!uses_index(&broker, "--newest") && uses_index(&broker, ""));
}

#[test]
fn a_damaged_index_is_rebuilt_and_an_obsolete_one_deleted() {
    let dir = folder();
    let broker = Start::new(dir.path()).ready();
    fill(&broker, 1);
    let await_files =
        |count| eventually("obsolete files are deleted", || index_files(dir.path()).len() == count);
    assert!(!uses_index(&broker, ""));
    await_files(1);
    flip(&index_files(dir.path())[0], 4_100);
    assert!(!uses_index(&broker, "") && uses_index(&broker, ""));
    broker.wait_stderr("damaged key index file", 1);

    done(command(&broker, "topic alter t --config ringlog.search.index=off"));
    await_files(0);
    assert!(!uses_index(&broker, "") && index_files(dir.path()).is_empty());

    done(command(&broker, "topic alter t --config ringlog.search.index=on_demand"));
    eventually("the index is back", || uses_index(&broker, ""));
    done(command(&broker, "topic delete t"));
    await_files(0);
}

#[test]
fn with_always_a_new_leader_has_an_index() {
    let mut cluster = Cluster::start(3);
    fill(cluster.broker(1), 3);
    done(command(cluster.broker(1), "topic alter t --config ringlog.search.index=always"));
    eventually("every replica has indexed its log", || {
        cluster.ids().into_iter().all(|id| {
            cluster.broker(id).metric("ringlog_search_bytes_total") as usize > RECORDS * VALUE_BYTES * 9 / 10
                && !index_files(&cluster.data_dirs(id)[0]).is_empty()
        })
    });
    let leader =
        |cluster: &Cluster| cluster.metadata(cluster.ids()[0], Some("t")).topics[0].partitions[0].leader_id.0;
    let old = leader(&cluster);
    cluster.take(old).stop();
    eventually("another broker leads", || cluster.ids().contains(&leader(&cluster)));
    assert!(uses_index(cluster.broker(leader(&cluster)), ""));
}
