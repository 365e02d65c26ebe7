//! Members of a real cluster: how brokers become, stay and cease to be some.

use kafka_protocol::messages::DescribeClusterRequest;
use ringlog_tests::broker::{Broker, PATIENCE, Start, eventually, folder};
use ringlog_tests::cli::run;
use ringlog_tests::cluster::{Cluster, SHARDS};
use ringlog_tests::ports::free_address;
use ringlog_tests::writer::Writer;
use std::collections::BTreeSet;
use std::path::Path;

/// The voters and the learners, as their leader says.
fn members(cluster: &Cluster) -> (BTreeSet<i32>, BTreeSet<i32>) {
    let quorum = cluster.quorum(1);
    let [voters, learners] = [quorum.current_voters, quorum.observers]
        .map(|replicas| replicas.iter().map(|replica| replica.replica_id.0).collect());
    (voters, learners)
}

/// A subcommand of `ringlog cluster`, asked of broker 1: why it failed, if it did.
fn cli(cluster: &Cluster, args: &[&str]) -> Result<(), String> {
    let ran = run(&[&["cluster", "--bootstrap", &cluster.broker(1).address], args].concat());
    if ran.status == Some(0) { Ok(()) } else { Err(ran.err) }
}

/// Has a broker forgotten that was stopped, once the controller has noticed that.
fn forget(cluster: &Cluster, id: i32) {
    eventually("it is forgotten", || {
        let outcome = cli(cluster, &["unregister", &id.to_string()]);
        assert!(outcome.as_ref().err().is_none_or(|why| why.contains("is in service")), "{outcome:?}");
        outcome.is_ok()
    });
}

#[test]
fn a_broker_that_is_forgotten_is_no_member_and_a_voter_is_not_forgotten() {
    let mut cluster = Cluster::start(3);
    cluster.join(4);
    assert_eq!(members(&cluster), ([1, 2, 3].into(), [4].into()));
    cluster.take(4).stop();
    forget(&cluster, 4);
    assert_eq!(members(&cluster), ([1, 2, 3].into(), [].into()));
    let why = cli(&cluster, &["unregister", "4"]).unwrap_err();
    assert!(why.contains("BROKER_ID_NOT_REGISTERED"), "{why}");
    cluster.take(3).stop();
    let why = cli(&cluster, &["unregister", "3"]).unwrap_err();
    assert!(why.contains("Broker 3 is a voter"), "{why}");
    cli(&cluster, &["remove-voter", "3"]).unwrap();
    forget(&cluster, 3);
    assert_eq!(members(&cluster), ([1, 2].into(), [].into()));
}

#[test]
fn a_broker_that_was_removed_while_it_was_stopped_joins_anew() {
    let mut cluster = Cluster::start(3);
    cluster.join(4);
    cluster.take(4).stop();
    forget(&cluster, 4);
    // More than one message of the log's holds: the voters have to answer it before it follows.
    (0..5).for_each(|n| cluster.client(1).create_topic(&format!("t-{n}"), 10_000, &[]));
    cluster.start_again(&[4]);
    assert_eq!(members(&cluster), ([1, 2, 3].into(), [4].into()));
    cluster.client(1).create_topic("after", 4, &[]);
    assert_eq!(cluster.agreed().brokers.len(), 4, "it is in service, and follows what is decided");
}

/// Its process never ended, so that nothing but silence tells it.
#[test]
fn a_broker_that_was_removed_while_it_stood_still_joins_anew() {
    let mut cluster = Cluster::start(3);
    cluster.join(4);
    cluster.broker(4).signal("STOP");
    forget(&cluster, 4);
    cluster.broker(4).signal("CONT");
    eventually("it is a member again", || members(&cluster).1 == [4].into());
    cluster.client(1).create_topic("t", 4, &[]);
    eventually("it is in service again", || cluster.metadata(1, None).brokers.len() == 4);
    cluster.agreed();
}

/// Kills one of three brokers and waits until the others have noticed.
fn kill(cluster: &mut Cluster, id: i32) {
    cluster.take(id).kill();
    eventually("it is out of service", || cluster.metadata(1, None).brokers.len() == 2);
}

/// As docs/operating/cluster.md has it, from a broker that was alone on.
#[test]
fn one_node_becomes_three() {
    let alone = folder();
    let broker = Start::new(alone.path()).shards(SHARDS).ready();
    broker.client().create_topic("old", 1, &[]);
    let mut writer = Writer::new(std::slice::from_ref(&broker.address), "old", 0);
    (0..100).for_each(|_| assert!(writer.write(|| false)));
    broker.stop();
    let mut cluster = Cluster::over(alone);
    cluster.join(2);
    cluster.join(3);
    assert_eq!(members(&cluster), ([1].into(), [2, 3].into()));
    cli(&cluster, &["add-voter", "2"]).unwrap();
    cli(&cluster, &["add-voter", "3"]).unwrap();
    assert_eq!(members(&cluster), ([1, 2, 3].into(), [].into()));
    for id in [1, 2, 3] {
        cluster.lists(id, &[1, 2, 3]);
        cluster.take(id).stop();
        cluster.start_again(&[id]);
    }
    assert_eq!(cluster.agreed().brokers.len(), 3);
    eventually("what the first one had is there", || {
        cluster.client(1).list_offset("old", 0, -1) == (0, -1, 100)
    });
    cluster.take(1).kill();
    // The two others are a majority, and take what is new.
    cluster.client(2).create_topic("new", 2, &[]);
}

/// Its list is from when it was alone: the others joined it later.
#[test]
fn an_empty_folder_that_lists_only_itself_finds_the_cluster_that_it_began() {
    let mut cluster = Cluster::over(folder());
    for id in [2, 3] {
        cluster.join(id);
        cli(&cluster, &["add-voter", &id.to_string()]).unwrap();
    }
    let folder_of_1 = |cluster: &Cluster| {
        let voters = cluster.quorum(2).current_voters;
        voters.iter().find(|voter| voter.replica_id.0 == 1).map(|voter| voter.replica_directory_id)
    };
    let old = folder_of_1(&cluster);
    let [own, member] = [1, 2].map(|id| cluster.peer_address(id).to_owned());
    cluster.take(1).kill();
    eventually("it is out of service", || cluster.metadata(2, None).brokers.len() == 2);
    let (data, voters) = (folder(), format!("1@{own}"));
    let args = ["--node-id", "1", "--peer-listen", &own, "--voters", &voters, "--join", &member];
    let _back = Start::new(data.path()).args(&args).ready();
    eventually("it votes in the place of the old folder", || {
        let now = folder_of_1(&cluster);
        now.is_some() && now != old
    });
}

#[test]
fn with_the_same_flags_on_all_brokers_a_lone_voter_waits_for_a_new_one() {
    let [own, other] = [(); 2].map(|()| free_address());
    let voters = format!("1@{own}");
    let start = |id, data: &Path, listen: &str| {
        Start::new(data).shards(1).args(&[
            "--node-id",
            id,
            "--peer-listen",
            listen,
            "--voters",
            &voters,
            "--join",
            &own,
        ])
    };
    let (first, second) = (folder(), folder());
    let voter = start("1", first.path(), &own).begun();
    voter.wait_stderr("a broker at --join", 1);
    start("2", second.path(), &other).ready().client().create_topic("t", 1, &[]);
}

#[test]
fn a_lone_voter_on_a_new_disk_founds_no_second_cluster() {
    let [own, other] = [(); 2].map(|()| free_address());
    let voters = format!("1@{own}");
    let start = |id, data: &Path, listen: &str, join: &str| {
        let args = ["--node-id", id, "--peer-listen", listen, "--voters", &voters, "--join", join];
        Start::new(data).shards(1).args(&args)
    };
    let founder = |data: &Path| start("1", data, &own, &other);
    let (original, replacement, data) = (folder(), folder(), folder());
    let peer = start("2", data.path(), &other, &own).begun();
    let first = founder(original.path()).ready();
    first.client().create_topic("t", 1, &[]);
    let broker_count =
        |broker: &Broker| broker.client().call(&DescribeClusterRequest::default(), 0).brokers.len();
    eventually("the peer has joined", || broker_count(&first) == 2);
    peer.kill();
    first.kill();

    let waiting = founder(replacement.path()).begun();
    let has_cluster = || {
        std::fs::read_to_string(replacement.path().join("VERSION")).is_ok_and(|it| it.contains("cluster_id"))
    };
    eventually("it has decided", || has_cluster() || waiting.stderr().contains("a broker at --join"));
    assert!(!has_cluster(), "it has founded a second cluster: {}", waiting.stderr());
    waiting.kill();

    let _peer = start("2", data.path(), &other, &own).begun();
    let back = founder(original.path()).ready();
    back.client().topic_id("t");
    eventually("both are in one cluster", || broker_count(&back) == 2);
}

/// It would wait for the others for ever, who cannot reach it.
#[test]
fn a_voter_among_others_is_not_started_without_a_peer_port() {
    let mut cluster = Cluster::over(folder());
    cluster.join(2);
    let data = cluster.broker(1).data.clone();
    let alone = || Start::new(&data).shards(SHARDS);
    cluster.take(1).kill();
    // As long as it votes alone it needs nobody.
    alone().ready().kill();
    cluster.start_again(&[1]);
    cli(&cluster, &["add-voter", "2"]).unwrap();
    cluster.take(1).stop();
    let (code, errors) = alone().refused();
    let last = errors.lines().last().unwrap_or_default();
    assert!(code == Some(1) && last.contains("set --peer-listen"), "{errors}");
}

/// The first newcomer is a member before it has the metadata, and does not know of which cluster it is.
#[test]
fn a_newcomer_without_metadata_keeps_no_other_out() {
    let (cluster, data) = (Cluster::over(folder()), [folder(), folder()]);
    let [second, third, nowhere] = [(); 3].map(|()| free_address());
    let voters = format!("1@{},2@{second},3@{third}", cluster.peer_address(1));
    let start = |id: &str, data: &Path, peer: &str| {
        Start::new(data).args(&["--node-id", id, "--peer-listen", peer, "--voters", &voters])
    };
    // What the controller sends it goes to where nobody is.
    let newcomer = start("2", data[0].path(), &second).args(&["--peer-advertise", &nowhere]).begun();
    eventually("it is a member", || members(&cluster) == ([1].into(), [2].into()));
    let other = start("3", data[1].path(), &third).ready();
    assert_eq!(members(&cluster), ([1].into(), [2, 3].into()));
    other.kill();
    newcomer.kill();
}

/// A newcomer is no voter for a while on its way to be one. Whoever leads has to remember that it is to be.
#[test]
fn a_disk_is_replaced_by_a_broker_that_is_killed_on_its_way() {
    let mut cluster = Cluster::start(3);
    kill(&mut cluster, 3);
    // The leader cannot reach the advertised address, so the new directory never catches up and stays a learner.
    let data = folder();
    let newcomer = cluster.twin(3, data.path()).args(&["--peer-advertise", &free_address()]).begun();
    eventually("the old directory has lost its vote", || members(&cluster) == ([1, 2].into(), [3].into()));
    newcomer.kill();
    cluster.change_folder(3, data);
    cluster.start_again(&[3]);
    eventually("the new folder votes", || members(&cluster) == ([1, 2, 3].into(), [].into()));
}

#[test]
fn voters_that_are_not_those_of_the_log_are_one_warning() {
    let mut cluster = Cluster::start(3);
    cluster.join(4);
    cluster.take(1).stop();
    cluster.lists(1, &[1, 2, 4]);
    cluster.start_again(&[1]);
    let commands = "`ringlog cluster add-voter 4` and `ringlog cluster remove-voter 3`";
    cluster.broker(1).wait_stderr(commands, 1);
    cluster.client(1).create_topic("t", 1, &[]);
    cluster.agreed();
    let warnings = |id| cluster.broker(id).stderr().matches("--voters").count();
    assert_eq!([1, 2, 3, 4].map(warnings), [2, 0, 0, 0], "the message and its fix name it");
}

/// One wrong start must not end brokers that serve, nor keep any from starting.
#[test]
fn a_node_that_founds_a_cluster_of_its_own_harms_nobody() {
    let mut cluster = Cluster::start(3);
    kill(&mut cluster, 3);
    cluster.change_folder(3, folder());
    cluster.names_nobody(3);
    cluster.start_again(&[3]);
    for id in [1, 2] {
        cluster.broker(id).wait_stderr("wrong cluster id", 1);
        cluster.client(id).create_topic(&format!("t-{id}"), 1, &[]);
    }
    // One that starts meanwhile is refused there before it has found the other one.
    cluster.take(1).kill();
    cluster.start_again(&[1]);
    cluster.broker(1).wait_stderr("wrong cluster id", 1);
    cluster.client(1).create_topic("t-again", 1, &[]);
    cluster.take(3).stop();
    cluster.change_folder(3, folder());
    cluster.lists(3, &[1, 2, 3]);
    cluster.start_again(&[3]);
    assert_eq!(cluster.agreed().brokers.len(), 3);
}

/// Its own cluster is gone, and where it looks for that there is another.
#[test]
fn a_folder_of_another_cluster_is_refused() {
    let mut strangers = Cluster::start(3);
    (1..=3).for_each(|id| strangers.take(id).kill());
    let mut cluster = Cluster::start(3);
    kill(&mut cluster, 3);
    let own = cluster.change_folder(3, strangers.change_folder(3, folder()));
    let why = cluster.refused(3);
    assert!(why.contains("rejected this broker: wrong cluster id; nothing was changed"), "{why}");
    strangers.change_folder(3, cluster.change_folder(3, own));
    cluster.start_again(&[3]);
    assert_eq!(cluster.agreed().brokers.len(), 3);
    strangers.start_again(&[1, 2, 3]);
    assert_eq!(strangers.agreed().brokers.len(), 3);
}

#[test]
fn a_broker_that_moves_is_found() {
    let mut cluster = Cluster::start(3);
    cluster.take(3).stop();
    cluster.moves(3);
    cluster.lists(3, &[1, 2, 3]);
    cluster.start_again(&[3]);
    assert_eq!(cluster.agreed().brokers.len(), 3);
    cluster.client(3).create_topic("t", 3, &[]);
    cluster.agreed();
}

#[test]
fn a_node_id_that_is_in_use_is_refused() {
    let cluster = Cluster::start(3);
    let data = folder();
    let (code, errors) = cluster.twin(2, data.path()).set("ringlog.node.id.wait.ms", 0).refused();
    let last = errors.lines().last().unwrap_or_default();
    assert_eq!(code, Some(1), "{errors}");
    assert!(last.starts_with("ringlog: ") && last.contains("duplicate node id; another process"), "{errors}");
    assert_eq!(cluster.agreed().brokers.len(), 3, "the first one serves on");
}

/// The others count on a process until they have missed it, and on its connections for longer.
#[test]
fn an_empty_folder_waits_until_its_predecessor_is_missed() {
    let mut cluster = Cluster::start(3);
    let folder_of_2 = |cluster: &Cluster| {
        let voters = cluster.quorum(1).current_voters;
        voters.iter().find(|voter| voter.replica_id.0 == 2).map(|voter| voter.replica_directory_id)
    };
    let (old, data) = (folder_of_2(&cluster), folder());
    let patient = cluster.twin(2, data.path()).set("ringlog.node.id.wait.ms", PATIENCE.as_millis());
    let newcomer = patient.begun();
    newcomer.wait_stderr("waiting for its session to expire", 1);
    cluster.take(2).kill();
    eventually("it votes in its place", || {
        let now = folder_of_2(&cluster);
        now.is_some() && now != old
    });
}
