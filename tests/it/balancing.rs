//! The commands that balance, drain and configure a cluster.

use crate::replication::{fill, read_all, state};
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::cli::{Ran, Running};
use ringlog_tests::cluster::{Cluster, rack};
use ringlog_tests::released::fixture::SINGLE;
use serde_json::{Value, json};

/// Three brokers whose balancer waits for commands.
fn start() -> Cluster {
    let settings = [
        "ringlog.balance.mode=off",
        "ringlog.balance.delay.ms=0",
        // A busy host must not fence a broker, which would change what is refused.
        "broker.session.timeout.ms=10000",
        "replica.lag.time.max.ms=10000",
    ];
    let cluster = Cluster::start_with(3, &settings);
    cluster.agreed();
    cluster
}

fn spawn(cluster: &Cluster, command: &str) -> Running {
    cluster.broker(cluster.ids()[0]).cli_started(&command.split(' ').collect::<Vec<_>>())
}

#[track_caller]
fn text(cluster: &Cluster, command: &str) -> String {
    spawn(cluster, command).end().done().out
}

#[track_caller]
fn document(cluster: &Cluster, command: &str) -> Value {
    spawn(cluster, &format!("{command} --json")).end().done().json()
}

#[track_caller]
fn assert_refused(ran: &Ran, reason: &str) {
    assert!(ran.failed().contains(reason) && ran.out.is_empty(), "{reason:?} was due: {ran:?}");
}

/// The replicas of each partition of a topic, once all brokers agree.
fn replicas(cluster: &Cluster, topic: &str) -> Vec<Vec<i32>> {
    let mut topics = cluster.agreed().topics.into_iter();
    let partitions = topics.find(|found| found.name.as_ref().unwrap().as_str() == topic).unwrap().partitions;
    partitions.iter().map(|partition| partition.replica_nodes.iter().map(|id| id.0).collect()).collect()
}

/// One field of each broker in the output of `cluster moves`.
fn of_brokers(status: &Value, key: &str) -> Value {
    status["brokers"].as_array().unwrap().iter().map(|broker| broker[key].clone()).collect()
}

#[test]
fn a_new_broker_gets_its_share_but_no_manual_assignment() {
    let mut cluster = start();
    assert_eq!(document(&cluster, "topic create auto --partitions 4")["topics"][0]["replication_factor"], 3);
    text(&cluster, "topic create manual --partitions 4");
    for partition in 0..4 {
        let moved = text(&cluster, &format!("cluster move manual {partition} --to 3,2,1"));
        assert_eq!(moved, format!("moved manual-{partition} to 3,2,1\n"));
    }
    cluster.join(4);
    cluster.agreed();

    let plan = document(&cluster, "cluster rebalance --dry-run");
    assert_eq!(
        (&plan["replicas_moved"], &plan["steps"][0]["reason"]),
        (&json!(4), &json!("replicas")),
        "{plan}"
    );
    assert!(text(&cluster, "cluster rebalance --dry-run").contains("would copy 4 replicas"));
    assert_eq!(of_brokers(&document(&cluster, "cluster moves"), "replicas"), json!([8, 8, 8, 0]));

    let mode = "ringlog.balance.mode";
    assert_eq!(
        text(&cluster, &format!("cluster config set {mode}=full")),
        format!("set {mode}=full for all brokers\n")
    );
    let shown = document(&cluster, &format!("cluster config get {mode}"));
    assert_eq!(shown["settings"], json!([{ "name": mode, "value": "full", "source": "cluster" }]));
    eventually("broker 4 has all that may move", || {
        of_brokers(&document(&cluster, "cluster moves --wait"), "replicas")[3] == 4
    });
    assert_eq!(replicas(&cluster, "manual"), [[3, 2, 1]; 4]);
    document(&cluster, &format!("cluster config unset {mode}"));
    let shown = text(&cluster, &format!("cluster config get {mode} --node 1"));
    assert!(shown.split_whitespace().eq(["NAME", "VALUE", "SOURCE", mode, "off", "static"]), "{shown}");

    assert!(text(&cluster, "cluster rebalance").starts_with("the rebalance has ended\n"));
    assert_eq!(replicas(&cluster, "manual"), [[3, 2, 1]; 4]);
    let balanced = document(&cluster, "cluster rebalance --include-manual");
    assert_eq!(of_brokers(&balanced, "replicas"), json!([6, 6, 6, 6]));
    assert_eq!(of_brokers(&balanced, "leaders"), json!([2, 2, 2, 2]));
    assert_eq!(text(&cluster, "cluster rebalance --dry-run"), "nothing to move\n");
}

#[test]
fn a_new_broker_leads_its_share_of_every_topic() {
    let mut cluster = start();
    // Each topic has one leader, and the totals are even.
    for (name, order) in [("a", "1,2,3"), ("b", "2,3,1"), ("c", "3,1,2")] {
        text(&cluster, &format!("topic create {name} --partitions 4"));
        for partition in 0..4 {
            text(&cluster, &format!("cluster move {name} {partition} --to {order} --no-wait"));
        }
    }
    cluster.join(4);
    cluster.agreed();
    text(&cluster, "cluster rebalance --include-manual");
    for name in ["a", "b", "c"] {
        let replicas = replicas(&cluster, name);
        for id in 1..=4 {
            let held = || replicas.iter().filter(|replicas| replicas.contains(&id));
            let led = held().filter(|replicas| replicas[0] == id);
            assert_eq!((held().count(), led.count()), (3, 1), "{name}: {replicas:?}");
        }
    }
}

#[test]
fn leaders_follow_their_racks_and_return_after_maintenance() {
    let cluster = start();
    let are_on = |id: i32| cluster.leaders(1, "t").iter().map(|(leader, _)| *leader).eq([id; 4]);
    text(&cluster, &format!("topic create t --partitions 4 --config ringlog.leader.racks={}", rack(2)));
    eventually("broker 2 leads", || are_on(2));
    text(&cluster, &format!("topic alter t --config ringlog.leader.racks={},nowhere", rack(3)));
    cluster.agreed();
    text(&cluster, "cluster elect");
    eventually("broker 3 leads", || are_on(3));
    assert!(text(&cluster, "cluster status").contains("warning: no broker is in rack nowhere"));

    text(&cluster, "cluster rebalance");
    assert!(replicas(&cluster, "t").iter().all(|replicas| replicas[0] == 3));
    text(&cluster, "cluster maintenance 3");
    eventually("others lead", || cluster.leaders(1, "t").iter().all(|(leader, _)| *leader != 3));
    text(&cluster, "cluster recommission 3");
    eventually("broker 3 leads again", || are_on(3));
}

#[test]
fn a_rolling_change_of_shards_waits_and_a_blocked_drain_names_its_cause() {
    let mut cluster = start();
    cluster.join(4);
    cluster.agreed();
    text(&cluster, "topic create t --partitions 12");
    let before = replicas(&cluster, "t");
    let is_blocked = |cluster: &Cluster, cause: &str| {
        document(cluster, "cluster moves")["blocked"].to_string().contains(cause)
    };

    let controller = cluster.quorum(1).leader_id.0;
    cluster.take(controller).stop();
    cluster.use_shards(controller, 1);
    cluster.start_again(&[controller]);
    text(&cluster, "cluster config set ringlog.balance.mode=full");
    eventually("the balancer waits", || is_blocked(&cluster, "the brokers differ in shards"));
    assert_eq!(replicas(&cluster, "t"), before);

    text(&cluster, "cluster maintenance 3 --force --no-wait");
    text(&cluster, "cluster decommission 4 --no-wait");
    eventually("the drain is blocked", || {
        is_blocked(&cluster, "cannot be moved: broker 3 is in maintenance")
    });
}

#[test]
fn a_decommission_survives_an_interrupt_and_can_be_cancelled() {
    const RECORDS: i32 = 12;
    let mut cluster = start();
    text(&cluster, "topic create t --config follower.replication.throttled.replicas=*");
    assert_eq!(document(&cluster, "cluster move t 0 --to 3,1,2")["is_done"], true);
    document(&cluster, "cluster elect");
    eventually("broker 3 leads", || state(&cluster, 3, "t").0 == 3);
    fill(&mut cluster.client(3), RECORDS, |number| vec![number as u8; 256 << 10]);
    cluster.join(4);
    cluster.agreed();
    document(&cluster, "cluster config set follower.replication.throttled.rate=1 --node 4");
    let listed = || document(&cluster, "cluster moves")["moves"].take();

    let waiting = spawn(&cluster, "cluster decommission 3");
    eventually("the move has bytes left", || listed()[0]["bytes_left"].as_u64() > Some(0));
    waiting.interrupt();
    assert!(waiting.end().failed().contains("the work continues"));
    let moving = listed()[0].take();
    assert_eq!(
        [&moving["reason"], &moving["from"], &moving["to"]],
        [&json!("drain"), &json!([3, 1, 2]), &json!([4, 1, 2])]
    );
    let table = text(&cluster, "cluster moves");
    assert!(table.contains("draining") && table.contains("1 move in progress"), "{table}");

    // It returns after the next plan, which would have started the move again.
    let cancelled = document(&cluster, "cluster moves --cancel --topic t --partition 0");
    assert_eq!((&cancelled["moves"], &cancelled["queued_steps"]), (&json!([]), &json!(0)));
    assert!(cancelled["blocked"][0].as_str().unwrap().contains("cancelled"), "{cancelled}");
    assert_eq!((replicas(&cluster, "t"), state(&cluster, 1, "t").0), (vec![vec![3, 1, 2]], 3));
    assert_eq!(text(&cluster, "cluster recommission 3"), "broker 3 is active\n");
    assert_eq!(document(&cluster, "cluster status")["members"][2]["mode"], "active");

    text(&cluster, "cluster config unset follower.replication.throttled.rate --node 4");
    assert_eq!(document(&cluster, "cluster decommission 3"), json!({ "node": 3, "state": "empty" }));
    assert!(text(&cluster, "cluster decommission 3").contains("stop it"));
    cluster.take(3).stop();
    eventually("broker 4 votes, and broker 3 is gone", || {
        let status = document(&cluster, "cluster moves");
        of_brokers(&status, "node") == json!([1, 2, 4])
            && of_brokers(&status, "is_voter") == json!([true, true, true])
    });
    eventually("broker 4 leads", || state(&cluster, 4, "t").0 == 4);
    let copied = read_all(&mut cluster.client(4), "t", RECORDS);
    assert!(copied.iter().zip(0..).all(|(value, number)| *value == vec![number; 256 << 10]));
}

#[test]
fn a_refused_request_names_its_reason_and_changes_nothing() {
    let mut cluster = start();
    text(&cluster, "topic create t --config min.insync.replicas=3");
    let refuse = |cluster: &Cluster, cases: &[(&str, &str)]| {
        let snapshot = || {
            let status = document(cluster, "cluster moves --wait");
            let settings = document(cluster, "topic describe t")["topics"][0]["configs"].clone();
            (
                of_brokers(&status, "mode"),
                cluster.agreed().topics,
                text(cluster, "cluster config get"),
                settings,
            )
        };
        let before = snapshot();
        for (command, reason) in cases {
            assert_refused(&spawn(cluster, command).end(), reason);
        }
        assert_eq!(snapshot(), before);
    };
    refuse(
        &cluster,
        &[
            ("cluster decommission 3", "only 2 broker(s) could hold them"),
            ("cluster decommission 3 --force --json", "only 2 broker(s) could hold them"),
            ("cluster decommission 9", "BROKER_ID_NOT_REGISTERED"),
            ("cluster maintenance 3", "min.insync.replicas is 3"),
            ("topic alter t --replication-factor 4", "between 1 and 3"),
            ("topic alter t --replication-factor 2", "min.insync.replicas=3"),
            (
                "topic alter t --partitions 6 --config segment.ms=9000000 --replication-factor 4",
                "between 1 and 3",
            ),
            ("topic alter t --config min.insync.replicas=1 --replication-factor 4", "between 1 and 3"),
            ("topic alter t --config min.insync.replicas=2 --replication-factor 1", "min.insync.replicas=2"),
            ("topic alter t --config min.insync.replicas=1 --partitions 1", "INVALID_PARTITIONS"),
            (
                "topic alter t --config min.insync.replicas=1 --config segment.ms=x --replication-factor 1",
                "INVALID_CONFIG",
            ),
            ("cluster move t 0 --to 1,2", "min.insync.replicas=3"),
            ("cluster move t 0 --to 1,2,9", "INVALID_REPLICA_ASSIGNMENT"),
            ("cluster move t 1 --to 1,2,3", "No such partition"),
            ("cluster config set ringlog.balance.rest.ms=1 ringlog.balance.mode=fast", "off, repair, full"),
            ("cluster config get ringlog.balance.mood", "the nearest one is ringlog.balance.mode"),
        ],
    );
    cluster.join_in_rack(4, &rack(1));
    cluster.agreed();
    refuse(
        &cluster,
        &[("cluster decommission 3", "on 3 racks"), ("cluster move t 0 --to 1,2,4", "on 3 racks")],
    );
    text(&cluster, "cluster decommission 3 --force");
    assert!(!replicas(&cluster, "t")[0].contains(&3));
    text(&cluster, "topic alter t --config min.insync.replicas=1 --replication-factor 2 --partitions 3");
    eventually("all changes are made", || replicas(&cluster, "t").iter().map(Vec::len).eq([2; 3]));
}

#[test]
fn maintenance_is_safe_once_no_topic_has_one_replica() {
    let cluster = start();
    text(&cluster, "topic create t --partitions 6 --replication-factor 1");
    let controller = cluster.quorum(1).leader_id.0;
    let index = controller as usize - 1;
    assert!(text(&cluster, "cluster status").contains("\nwarning: only one replica: t;"));
    assert_refused(
        &spawn(&cluster, &format!("cluster maintenance {controller}")).end(),
        "0 in-sync replica(s)",
    );

    assert_eq!(text(&cluster, "topic alter t --replication-factor 3"), "changed t\n");
    let assigned = replicas(&cluster, "t");
    assert!(assigned.iter().all(|replicas| replicas.len() == 3), "{assigned:?}");
    assert_eq!(document(&cluster, "cluster status")["warnings"], json!([]));

    let entered = text(&cluster, &format!("cluster maintenance {controller}"));
    assert_eq!(entered, format!("broker {controller} is in maintenance and leads 0 partitions\n"));
    assert_eq!(document(&cluster, &format!("cluster maintenance {controller}"))["leaders"], 0);
    let status = document(&cluster, "cluster status");
    assert!(status["leader"] != controller && status["members"][index]["mode"] == "maintenance", "{status}");
    assert_eq!(replicas(&cluster, "t"), assigned);
    assert_refused(
        &spawn(&cluster, &format!("cluster maintenance {}", controller % 3 + 1)).end(),
        "no majority",
    );
    assert!(
        spawn(&cluster, "cluster elect --topic t").end().failed().contains("no election for 2 partitions")
    );

    assert_eq!(document(&cluster, &format!("cluster maintenance {controller} --end"))["mode"], "active");
    eventually("it leads again", || {
        of_brokers(&document(&cluster, "cluster moves"), "leaders") == json!([2, 2, 2])
    });
    assert_eq!(text(&cluster, "cluster elect"), "elected 0 leaders\n");

    document(&cluster, "topic alter t --replication-factor 2");
    assert!(replicas(&cluster, "t").iter().all(|replicas| replicas.len() == 2));
}

#[test]
fn an_unclean_election_needs_consent() {
    let mut cluster = start();
    cluster.join(4);
    cluster.agreed();
    text(&cluster, "topic create t --replication-factor 2");
    text(&cluster, "cluster move t 0 --to 4,3");
    cluster.take(3).stop();
    eventually("only broker 4 is in sync", || state(&cluster, 1, "t") == (4, vec![4]));
    cluster.take(4).stop();
    cluster.start_again(&[3]);
    cluster.agreed();
    assert_refused(&spawn(&cluster, "cluster elect --unclean").end(), "--accept-data-loss");
    assert!(
        text(&cluster, "topic describe t").contains("partition 0 has no leader; bytes by broker: 4:-,3:0\n")
    );
    assert_eq!(
        document(&cluster, "topic describe t")["topics"][0]["partitions"][0]["size_bytes"],
        json!({ "3": 0, "4": null })
    );
    let elected = document(&cluster, "cluster elect --topic t --partition 0 --unclean --accept-data-loss");
    let loss = "t-0: broker 3 leads; broker 4 has not reported its end, and gives up what the leader lacks";
    assert_eq!(elected, json!({ "elected": ["t-0"], "failed": [], "losses": [loss] }));
    eventually("broker 3 leads", || state(&cluster, 1, "t").0 == 3);
}

#[test]
fn an_upgraded_cluster_starts_with_the_balancer_off() {
    let data = folder();
    let broker = Start::new(data.path()).ready();
    assert_eq!(broker.cli(&["cluster", "moves", "--json"]).done().json()["mode"], "full");
    broker.stop();
    let data = SINGLE.extract(1);
    let broker = Start::new(data.path()).args(&["--upgrade"]).ready();
    broker.client().create_topic("t", 1, &[]);
    let run = |command: &str| broker.cli(&command.split(' ').collect::<Vec<_>>());
    let commands = [
        "cluster rebalance",
        "cluster rebalance --dry-run",
        "cluster maintenance 1 --force",
        "topic alter t --replication-factor 1",
        "cluster config set ringlog.balance.mode=repair",
    ];
    assert_eq!(run("cluster moves --json").done().json()["mode"], "off");
    commands.into_iter().for_each(|command| drop(run(command).done()));
    assert_eq!(run("cluster moves --json").done().json()["mode"], "repair");
    broker.stop();
}
