//! What the broker says of itself and of its disk.

use crate::metrics;
use crate::replication::{append, fill, replicated, state, whole};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{DescribeLogDirsRequest, FindCoordinatorRequest, MetadataRequest};
use kafka_protocol::protocol::StrBytes;
use ringlog_tests::broker::{Start, eventually, folder, get};
use ringlog_tests::cluster::Cluster;
use ringlog_tests::confine::StoppedThread;
use ringlog_tests::ports::free_address;
use ringlog_tests::requests::{Resource, record, topic};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;

#[test]
fn the_size_of_the_file_system_and_what_is_left_of_it_are_told() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, record(b"x")), (0, 0));
    for version in [1, 3, 4] {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let response = client.call(&request, version);
        assert_eq!(response.results.len(), 1);
        let dir = &response.results[0];
        assert!(dir.topics.iter().any(|topic| topic.name.as_str() == "t"));
        let (total, usable) = (dir.total_bytes, dir.usable_bytes);
        if version < 4 {
            assert_eq!((total, usable), (-1, -1));
        } else {
            // Whatever else is written meanwhile, there is some room, and not all of it is free.
            assert!(usable > 0 && usable < total, "{usable} of {total}");
        }
    }
    let (total, free) = (broker.metric("ringlog_disk_bytes"), broker.metric("ringlog_disk_free_bytes"));
    assert!(free > 0.0 && free < total, "{free} of {total}");
    assert_eq!(broker.get("/health/live"), (200, "ok\n".to_owned()));
    assert_eq!(broker.get("/health/ready"), (200, "ok\n".to_owned()));
    broker.stop();
}

/// Its client is told only that the topic is not there.
#[test]
fn the_log_says_why_a_topic_is_not_created_on_the_way() {
    let data = folder();
    let broker = Start::new(data.path()).set("default.replication.factor", 3).ready();
    let wanted = MetadataRequestTopic::default().with_name(Some(topic("t")));
    broker.client().call(&MetadataRequest::default().with_topics(Some(vec![wanted])), 12);
    broker.wait_stderr(
        r#"cannot auto-create topic topic="t" error="Unable to replicate the partition 3 time(s)"#,
        1,
    );
    broker.stop();
}

/// Its client is told only that the coordinator is not available.
#[test]
fn the_log_says_why_groups_have_no_coordinator() {
    let data = folder();
    let broker = Start::new(data.path()).set("offsets.topic.replication.factor", 3).ready();
    let request = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("group"));
    broker.client().call(&request, 3);
    broker
        .wait_stderr(r#"cannot auto-create topic topic="__consumer_offsets" error="Unable to replicate"#, 1);
    broker.stop();
}

/// Who watches over it must not end it for that.
#[test]
fn a_voter_that_waits_for_the_others_lives_and_is_not_ready() {
    let data = folder();
    let [http, peer, other] = [(); 3].map(|()| free_address());
    let voters = format!("1@{peer},2@{other}");
    let args = ["--listen", "127.0.0.1:0", "--http", &http, "--peer-listen", &peer, "--voters", &voters];
    let mut start = Start::new(data.path()).args(&args);
    let mut process = start.command().stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    eventually("it takes HTTP connections", || TcpStream::connect(&http).is_ok());
    assert_eq!(get(&http, "/health/live"), (200, "ok\n".to_owned()));
    for route in ["/health/ready", "/health/synced", "/health/stable"] {
        assert_eq!(get(&http, route), (503, "the broker is not in service yet\n".to_owned()));
    }
    process.kill().unwrap();
    process.wait().unwrap();
}

#[test]
fn a_broker_is_synced_once_it_has_caught_up_and_stays_so() {
    let mut cluster = Cluster::start_with(3, &["ringlog.acl.mode=enforce", "super.users=User:ANONYMOUS"]);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    let late = leader % 3 + 1;
    let throttle = |cluster: &Cluster, rate| {
        let setting = [("follower.replication.throttled.rate", rate)];
        assert_eq!(cluster.client(leader).alter(Resource::Broker, &late.to_string(), &setting), 0);
    };
    let listed = [("follower.replication.throttled.replicas", Some("*"))];
    assert_eq!(cluster.client(leader).alter(Resource::Topic, "t", &listed), 0);
    throttle(&cluster, Some("1"));
    cluster.take(late).stop();
    fill(&mut cluster.client(leader), 12, |_| vec![0; 256 << 10]);
    cluster.start_again(&[late]);
    let synced = |cluster: &Cluster| cluster.broker(late).get("/health/synced");
    eventually("it names the replica", || synced(&cluster).1 == "replicas out of sync: 1, such as t-0\n");
    assert_eq!((synced(&cluster).0, cluster.broker(late).get("/health/ready").0), (503, 200));
    assert_eq!(cluster.broker(late).get("/health/stable").0, 503);
    for route in ["/health/synced", "/health/stable"] {
        eventually("another host gets the cause without the name", || {
            crate::http_names::get(&cluster.broker(late).http, route, None).1 == "replicas out of sync: 1\n"
        });
    }
    throttle(&cluster, None);
    let answer = cluster.broker(leader).cli(&["cluster", "can-stop", "--wait", "--json"]).done().json();
    assert_eq!((&answer["can_stop"], &answer["brokers"][2]["is_stable"]), (&true.into(), &true.into()));
    eventually("it has caught up", || synced(&cluster).0 == 200);
    whole(&cluster, "t");

    throttle(&cluster, Some("1"));
    cluster.broker(late).signal("STOP");
    eventually("it leaves the ISR", || !state(&cluster, leader, "t").1.contains(&late));
    for _ in 0..12 {
        append(&mut cluster.client(leader), "t", &vec![0; 256 << 10]);
    }
    cluster.broker(late).signal("CONT");
    eventually("it knows that it is out of sync", || !state(&cluster, late, "t").1.contains(&late));
    assert_eq!(synced(&cluster).0, 200);
}

#[test]
fn a_broker_may_stop_only_once_a_new_disk_has_its_vote() {
    let mut cluster = Cluster::start(3);
    for (id, other) in [(1, 2), (2, 3), (3, 1)] {
        cluster.take(id).stop();
        let refused = cluster.broker(other).cli(&["cluster", "can-stop", &other.to_string()]);
        assert!(refused.failed().contains(&format!("must not stop now: broker {id}: ")), "{}", refused.err);
        cluster.change_folder(id, folder());
        cluster.start_again(&[id]);
        eventually("it is stable", || cluster.broker(id).get("/health/stable").0 == 200);
        assert_eq!(cluster.quorum(other).current_voters.len(), 3);
    }
    assert!(cluster.broker(1).cli(&["cluster", "can-stop", "4"]).failed().contains("has no broker 4"));
}

#[test]
fn a_broker_that_the_quorum_or_a_partition_needs_may_stop_only_by_force() {
    let cluster = Cluster::start(3);
    let cli = |line: &str| cluster.broker(1).cli(&line.split(' ').collect::<Vec<_>>());
    let _ = cli("topic create t --partitions 3 --replication-factor 2 --config min.insync.replicas=2").done();
    eventually("the partitions are named", || {
        cli("cluster can-stop 1 --wait").err.contains("for their min ISR: 2, such as t-")
    });
    let _ = cli("cluster remove-voter 3").done();
    assert!(cli("cluster can-stop --wait").failed().contains("the metadata quorum needs it, with 2 voters"));
    assert_eq!(cli("cluster can-stop 1 --wait --force").done().out, "broker 1 may stop\n");
}

#[test]
fn a_broker_with_a_stuck_shard_gives_way_until_it_runs_again() {
    let cluster = Cluster::start_sharded(&[2, 2, 2]);
    replicated(&mut cluster.client(1), "t", 1);
    let sick = whole(&cluster, "t");
    let other = sick % 3 + 1;
    let health = |route| cluster.broker(sick).get(route).0;
    eventually("it is stable", || health("/health/stable") == 200 && health("/health/synced") == 200);
    let stopped = StoppedThread::new(cluster.broker(sick).pid(), "shard-1");
    eventually("another broker leads", || ![sick, -1].contains(&state(&cluster, other, "t").0));
    cluster.broker(sick).wait_stderr("a shard is stuck", 1);
    eventually("it names the cause", || {
        cluster.broker(sick).get("/health/ready").1.contains("has made no progress")
    });
    let leader = state(&cluster, other, "t").0;
    eventually("it takes a record", || cluster.client(leader).produce("t", 0, record(b"x")).0 == 0);
    assert_eq!((health("/health/stable"), health("/health/synced")), (503, 200));
    drop(stopped);
    assert_eq!(
        cluster.broker(other).cli(&["cluster", "can-stop", "--wait"]).done().out,
        "a broker may stop\n"
    );
    whole(&cluster, "t");
}

/// It takes a minute, because the rule's threshold is fixed.
#[test]
fn a_group_is_behind_only_once_its_large_lag_is_old() {
    const STEP: i64 = 10_710;
    let data = folder();
    let start = || Start::new(data.path()).set("offsets.topic.num.partitions", 1).ready();
    let broker = start();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    client.create_topic("idle", 1, &[]);
    metrics::append(&mut client, "idle", 0, 11);
    metrics::commit(&mut client, "small", "idle", &[(0, 0)]);
    metrics::commit(&mut client, "stopped", "t", &[(0, 0)]);
    let (mut end, mut behind) = (0, Vec::new());
    eventually("a group is behind", || {
        // Its lag is large at every check, but it commits everything after each.
        metrics::commit(&mut client, "keeps-up", "t", &[(0, end)]);
        metrics::append(&mut client, "t", 0, STEP as usize);
        end += STEP;
        let status = broker.cli(&["cluster", "status", "--json"]).done().json();
        let mut problems = status["health"]["problems"].as_array().unwrap().iter();
        if let Some(problem) = problems.find(|it| it["alert"] == "RinglogConsumerLag") {
            behind = problem["details"].as_array().unwrap().clone();
            return true;
        }
        std::thread::sleep(Duration::from_secs(2));
        false
    });
    assert!(behind.len() == 1 && behind[0].as_str().unwrap().starts_with("group stopped: "), "{behind:?}");
    let ages = metrics::series(&broker, "ringlog_consumer_lag_seconds");
    assert!(ages[r#"group="small",topic="idle""#] > 60.0, "an old lag can be small: {ages:?}");
    broker.stop();

    let broker = start();
    eventually("the groups are loaded", || {
        metrics::series(&broker, "ringlog_consumer_lag_records").len() == 3
    });
    let status = broker.cli(&["cluster", "status"]).done().out;
    assert!(status.contains("group stopped: ") && !status.contains("group keeps-up: "), "{status}");
    broker.stop();
}
