//! The quorum of a real cluster: how it stands, and changes of its voters, asked of any broker.

use kafka_protocol::messages::describe_quorum_response::ReplicaState;
use kafka_protocol::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::Cluster;
use std::collections::BTreeSet;
use uuid::Uuid;

const DUPLICATE_VOTER: i16 = 126;
const VOTER_NOT_FOUND: i16 = 127;
const INVALID_VOTER_KEY: i16 = 125;

/// Three voters, and a fourth broker that joined them.
fn start() -> Cluster {
    let mut cluster = Cluster::start(3);
    cluster.join(4);
    cluster
}

fn add(cluster: &Cluster, at: i32, node: i32, directory: Uuid) -> i16 {
    let request = AddRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_timeout_ms(25_000)
        .with_voter_id(node)
        .with_voter_directory_id(directory);
    cluster.client(at).call(&request, 0).error_code
}

fn remove(cluster: &Cluster, at: i32, node: i32, directory: Uuid) -> i16 {
    let request = RemoveRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(node)
        .with_voter_directory_id(directory);
    cluster.client(at).call(&request, 0).error_code
}

fn nodes(replicas: &[ReplicaState]) -> BTreeSet<i32> {
    replicas.iter().map(|replica| replica.replica_id.0).collect()
}

fn folder_of(replicas: &[ReplicaState], node: i32) -> Uuid {
    replicas.iter().find(|replica| replica.replica_id.0 == node).expect("it is there").replica_directory_id
}

/// Whoever had asked it hears nothing of it, and asks the next one.
#[test]
fn a_controller_that_stands_still_keeps_nobody_waiting() {
    let cluster = Cluster::start(3);
    let leader = cluster.quorum(1).leader_id.0;
    let other = cluster.broker(leader % 3 + 1);
    cluster.broker(leader).signal("STOP");
    let status = run(&["cluster", "status", "--bootstrap", &other.address, "--timeout", "12s"]);
    cluster.broker(leader).signal("CONT");
    assert_eq!(status.status, Some(0), "{status:?}");
    let others: Vec<i32> = (1..=3).filter(|id| *id != leader).collect();
    assert!(others.iter().any(|id| status.out.contains(&format!("leader {id} "))), "{status:?}");
}

#[test]
fn voters_come_and_go_whoever_is_asked() {
    let cluster = start();
    let quorum = cluster.quorum(4);
    assert_eq!(nodes(&quorum.current_voters), [1, 2, 3].into());
    assert_eq!(nodes(&quorum.observers), [4].into());
    let (fourth, first) = (folder_of(&quorum.observers, 4), folder_of(&quorum.current_voters, 1));
    eventually("every member is heard of and has caught up", || {
        let quorum = cluster.quorum(2);
        let mut all = quorum.current_voters.iter().chain(&quorum.observers);
        all.all(|r| r.log_end_offset > 0 && r.last_fetch_timestamp > 0 && r.last_caught_up_timestamp > 0)
    });
    assert_eq!(add(&cluster, 3, 1, first), DUPLICATE_VOTER);
    assert_eq!(add(&cluster, 3, 4, Uuid::from_u128(5)), INVALID_VOTER_KEY);
    assert_eq!(remove(&cluster, 3, 4, fourth), VOTER_NOT_FOUND);
    assert_eq!(add(&cluster, 4, 4, fourth), 0);
    let quorum = cluster.quorum(1);
    assert_eq!((nodes(&quorum.current_voters), nodes(&quorum.observers)), ([1, 2, 3, 4].into(), [].into()));
    // The leader hands over, is demoted, and stays a broker.
    let leader = quorum.leader_id.0;
    let directory = folder_of(&quorum.current_voters, leader);
    assert_eq!(remove(&cluster, 4, leader, directory), 0);
    let quorum = cluster.quorum(1);
    assert!(!nodes(&quorum.current_voters).contains(&leader), "{quorum:?}");
    assert_eq!(nodes(&quorum.observers), [leader].into());
    assert_ne!(quorum.leader_id.0, leader);
}

#[test]
fn the_command_line_shows_and_changes_a_cluster() {
    let cluster = start();
    let at = cluster.broker(2).address.as_str();
    let cli = |args: &[&str]| run(&[&["cluster", "--bootstrap", at, "--json"], args].concat());
    let json = |args: &[&str]| {
        let ran = cli(args);
        assert_eq!(ran.status, Some(0), "{args:?}: {}", ran.err);
        serde_json::from_str::<serde_json::Value>(&ran.out).expect("one document")
    };
    let role = |status: &serde_json::Value, node: usize| {
        let role = status["members"][node - 1]["role"].as_str().map(str::to_owned);
        assert_eq!(status["members"][node - 1]["state"], "serving");
        role.expect("it has one")
    };
    // A broker shows what its image has: it may learn of the last one's registration a little later.
    eventually("all are in service", || {
        let status = json(&["status"]);
        let members = status["members"].as_array().expect("a list");
        members.len() == 4 && members.iter().all(|member| member["state"] == "serving")
    });
    let status = json(&["status"]);
    assert_eq!(status["members"].as_array().map(Vec::len), Some(4));
    assert_eq!(
        (role(&status, 4).as_str(), status["partitions_without_leader"][0].is_null()),
        ("learner", true)
    );
    assert!(status["metadata_log"]["proposals_applied"].as_u64() > Some(0), "{status}");
    let links = status["members"].as_array().expect("a list").iter().map(|member| &member["link"]["is_up"]);
    assert_eq!(
        links.filter(|is_up| is_up.as_bool() == Some(true)).count(),
        3,
        "the leader to all others: {status}"
    );
    json(&["add-voter", "4"]);
    assert_ne!(role(&json(&["status"]), 4), "learner");
    let refused = cli(&["add-voter", "4"]);
    assert!(refused.status == Some(1) && refused.err.contains("DUPLICATE_VOTER"), "{}", refused.err);
    json(&["remove-voter", "4"]);
    assert_eq!(role(&json(&["status"]), 4), "learner");
    let features = json(&["features"]);
    assert!(features["features"].as_array().is_some_and(|all| !all.is_empty()));
    let refused = cli(&["unregister", "1"]);
    assert_eq!(refused.status, Some(1), "it is in service: {}", refused.out);
    let leader = i32::try_from(status["leader"].as_i64().expect("a node")).expect("a node");
    let peers = cluster.broker(leader).metric("ringlog_raft_peer_lag_entries");
    assert!(peers >= 0.0);
}

#[test]
fn levels_of_the_log_change_while_it_runs() {
    let data = folder();
    let broker = Start::new(data.path()).args(&["--log", "warn"]).ready();
    let cli = |args: &[&str]| run(&[&["cluster", "--bootstrap", &broker.address, "log"], args].concat());
    assert!(!broker.stderr().contains("INFO"));
    let ran = cli(&["ringlog::telemetry=info"]);
    assert_eq!(ran.status, Some(0), "{}", ran.err);
    broker.wait_stderr("the log level of ringlog::telemetry is INFO now", 1);
    let shown = cli(&[]).out;
    assert!(
        shown.lines().any(|line| line.split_whitespace().eq(["1", "ringlog::telemetry", "INFO"])),
        "{shown}"
    );
    assert!(shown.lines().any(|line| line.split_whitespace().eq(["1", "root", "WARN"])), "{shown}");
    for (refused, why) in [("kafka.log=INFO", "does not exist"), ("root=loud", "not a supported log level")] {
        let ran = cli(&[refused]);
        assert!(ran.status == Some(1) && ran.err.contains(why), "{}", ran.err);
    }
    assert_eq!(cli(&["ringlog::telemetry="]).status, Some(0), "taken back");
    assert!(!cli(&[]).out.contains("INFO"));
    broker.stop();
}

#[test]
fn metrics_show_who_leads_what_is_decided_and_how_the_peers_stand() {
    let mut cluster = Cluster::start(3);
    cluster.client(2).create_topic("t", 3, &[]);
    let quorum = cluster.quorum(1);
    let leader = quorum.leader_id.0;
    let [one, gone] = [1, 2].map(|after| (leader - 1 + after) % 3 + 1);
    let of = |cluster: &Cluster, id: i32, name: &str| cluster.broker(id).metric(&format!("ringlog_{name}"));
    // They are gathered now and then.
    eventually("all show the same group", || {
        cluster.ids().iter().all(|id| {
            let part = if *id == leader { "leader" } else { "follower" };
            of(&cluster, *id, &format!("raft_state{{state=\"{part}\"}}")) == 1.0
                && of(&cluster, *id, "raft_term") == f64::from(quorum.leader_epoch)
                && of(&cluster, *id, "raft_applied_index") >= quorum.high_watermark as f64 - 1.0
                && of(&cluster, *id, "raft_commit_index") >= of(&cluster, *id, "raft_applied_index")
                && of(&cluster, *id, "raft_leader_changes_total") >= 1.0
                && of(&cluster, *id, "brokers_unfenced") == 3.0
        })
    });
    let elections: f64 = cluster.ids().iter().map(|id| of(&cluster, *id, "raft_elections_total")).sum();
    assert!(elections >= 1.0);
    let applied = of(&cluster, leader, "raft_proposals_applied_total");
    assert!(applied >= 2.0 && of(&cluster, leader, "raft_proposal_seconds_count") >= applied);
    for peer in [one, gone] {
        let label = format!("{{peer=\"{peer}\"}}");
        eventually("it lacks nothing", || {
            of(&cluster, leader, &format!("raft_peer_lag_entries{label}")) == 0.0
        });
        // Connections are told of once a second.
        eventually("it is connected", || {
            cluster.broker(leader).get("/metrics").1.contains(&format!("ringlog_peer_up{label} 1"))
        });
        assert_eq!(of(&cluster, leader, &format!("peer_breaker_open{label}")), 0.0);
    }
    eventually("a ping was answered", || {
        let (_, text) = cluster.broker(leader).get("/metrics");
        text.contains(&format!("ringlog_peer_round_trip_seconds{{peer=\"{one}\""))
    });
    cluster.take(gone).kill();
    eventually("its end shows", || {
        of(&cluster, leader, "brokers_unfenced") == 2.0
            && of(&cluster, leader, "partitions_leaderless") == 1.0
            && of(&cluster, leader, &format!("peer_up{{peer=\"{gone}\"}}")) == 0.0
    });
}
