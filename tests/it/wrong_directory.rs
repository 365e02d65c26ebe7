//! A start on the wrong data directory does not lock out the right one.

use ringlog_tests::broker::{eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{batches, record};
use std::process::Command;
use uuid::Uuid;

/// The directory with which broker 3 votes.
fn voting_directory(cluster: &Cluster) -> Option<Uuid> {
    let voters = cluster.quorum(1).current_voters;
    voters.iter().find(|voter| voter.replica_id.0 == 3).map(|voter| voter.replica_directory_id)
}

fn kill_broker_3(cluster: &mut Cluster) {
    cluster.take(3).kill();
    eventually("broker 3 is fenced", || cluster.metadata(1, None).brokers.len() == 2);
}

/// Creates a topic with one replica, and writes a record to the partition on broker 3. Returns that partition.
fn write_to_broker_3(cluster: &Cluster) -> i32 {
    cluster.client(3).create_topic("t", 3, &[]);
    let partition = cluster.leaders(3, "t").iter().position(|(leader, _)| *leader == 3).unwrap() as i32;
    eventually("the record is written", || cluster.client(3).produce("t", partition, record(b"kept")).0 == 0);
    partition
}

#[test]
fn the_intact_directory_votes_and_serves_again() {
    let mut cluster = Cluster::start(3);
    let partition = write_to_broker_3(&cluster);
    let (voter, written) = (voting_directory(&cluster), cluster.client(3).fetch("t", partition, 0).records);
    kill_broker_3(&mut cluster);

    let intact = cluster.change_folder(3, folder());
    cluster.start_again(&[3]);
    eventually("the empty directory votes", || {
        voting_directory(&cluster).is_some_and(|now| Some(now) != voter)
    });
    let log = cluster.broker(3).stderr();
    cluster.take(3).stop();

    cluster.change_folder(3, intact);
    cluster.start_again(&[3]);
    eventually("the partition is led", || cluster.leaders(3, "t")[partition as usize].0 == 3);
    let read = cluster.client(3).read_all("t", partition, 0);
    assert_eq!((read.len(), &read[0].bytes), (1, &batches(written.unwrap())[0].bytes));
    assert_eq!(cluster.client(3).produce("t", partition, record(b"next")), (0, 1));
    eventually("the intact directory votes", || voting_directory(&cluster) == voter);
    // Until the promotion leaves joint consensus, it needs broker 2. A request to change the voters waits for that.
    let again = run(&["cluster", "--bootstrap", &cluster.broker(1).address, "add-voter", "3"]);
    assert!(again.err.contains("already part of the set of voters"), "{again:?}");
    cluster.take(2).kill();
    cluster.client(3).create_topic("decided-by-1-and-3", 1, &[]);

    let warning = log.lines().find(|line| line.contains("no other complete copy")).expect(&log);
    assert!(warning.contains("WARN") && warning.contains(&format!("t-{partition}")), "{warning}");
}

#[test]
fn a_stale_copy_of_a_replaced_directory_is_refused() {
    let mut cluster = Cluster::start(3);
    kill_broker_3(&mut cluster);
    let (copy, original) = (folder(), cluster.change_folder(3, folder()));
    let copied = Command::new("cp").arg("-aT").args([original.path(), copy.path()]).status().unwrap();
    assert!(copied.success());
    cluster.change_folder(3, original);
    cluster.start_again(&[3]);
    write_to_broker_3(&cluster);
    let voter = voting_directory(&cluster);
    // A decision without broker 2 shows that broker 3 has announced its new run.
    cluster.take(2).kill();
    cluster.client(1).create_topic("decided-by-1-and-3", 1, &[]);
    cluster.start_again(&[2]);
    kill_broker_3(&mut cluster);

    cluster.change_folder(3, folder());
    cluster.start_again(&[3]);
    eventually("the new directory votes", || {
        voting_directory(&cluster).is_some_and(|now| Some(now) != voter)
    });
    let voter = voting_directory(&cluster);
    kill_broker_3(&mut cluster);

    cluster.change_folder(3, copy);
    let why = cluster.refused(3);
    assert!(why.contains("stale copy"), "{why}");
    assert_eq!(voting_directory(&cluster), voter);
}
