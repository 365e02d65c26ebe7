//! Three brokers that form one cluster: every partition is led by one of them, and clients find it through any.

use kafka_protocol::messages::metadata_response::MetadataResponseBroker;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::{
    DescribeClusterRequest, FetchRequest, FindCoordinatorRequest, MetadataResponse, OffsetCommitRequest,
    ProduceRequest,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_tests::broker::eventually;
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{
    FETCH, create_topic, fetch, fetched, is_coordinator_coming, produce, produced, record,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

const NONE: i16 = 0;
const LEADER_NOT_AVAILABLE: i16 = 5;
const NOT_LEADER: i16 = 6;
const NOT_COORDINATOR: i16 = 16;
const FENCED_LEADER_EPOCH: i16 = 74;
const REQUEST_TIMED_OUT: i16 = 7;
const CREATE: i16 = 6;
const PRODUCE_BY_NAME: i16 = 12;
/// Names leaders and where they are; topics have ids.
const FETCH_BY_ID: i16 = 16;
const COMMIT: i16 = 7;
const PARTITIONS: i32 = 6;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Where clients reach a broker, as Metadata says.
fn address(response: &MetadataResponse, id: i32) -> String {
    let broker: &MetadataResponseBroker =
        response.brokers.iter().find(|broker| broker.node_id.0 == id).expect("it is in service");
    format!("{}:{}", &*broker.host, broker.port)
}

/// A topic that all brokers know, with its leaders by partition.
fn spread(cluster: &Cluster, name: &str) -> Vec<i32> {
    cluster.client(1).create_topic(name, PARTITIONS, &[]);
    cluster.agreed();
    let leaders: Vec<i32> = cluster.leaders(2, name).into_iter().map(|(leader, _)| leader).collect();
    assert_eq!(leaders.iter().copied().collect::<BTreeSet<_>>(), BTreeSet::from([1, 2, 3]), "{leaders:?}");
    leaders
}

#[test]
fn topics_made_at_any_broker_are_described_alike_by_all() {
    let cluster = Cluster::start(3);
    for id in cluster.ids() {
        cluster.client(id).create_topic(&format!("by-{id}"), PARTITIONS, &[]);
        // Whoever was asked knows at once.
        assert_eq!(cluster.leaders(id, &format!("by-{id}")).len(), PARTITIONS as usize);
    }
    let agreed = cluster.agreed();
    assert_eq!(agreed.brokers.iter().map(|broker| broker.node_id.0).collect::<Vec<_>>(), [1, 2, 3]);
    let names: Vec<&str> = agreed.topics.iter().map(|topic| topic.name.as_ref().unwrap().as_str()).collect();
    assert_eq!(names, ["by-1", "by-2", "by-3"]);
    let mut led: BTreeMap<i32, usize> = BTreeMap::new();
    for partition in agreed.topics.iter().flat_map(|topic| &topic.partitions) {
        assert_eq!((partition.error_code, partition.replica_nodes.len()), (NONE, 1));
        *led.entry(partition.leader_id.0).or_default() += 1;
    }
    assert_eq!(led, BTreeMap::from([(1, 6), (2, 6), (3, 6)]), "evenly");
    for id in cluster.ids() {
        let request = DescribeClusterRequest::default();
        let described = cluster.client(id).call(&request, 0);
        assert_eq!(described.controller_id, agreed.controller_id);
        assert_eq!(described.brokers.len(), 3);
    }
    // No two brokers give the same producer ids.
    let ids: BTreeSet<i64> =
        (0..6).map(|turn| cluster.client(1 + turn % 3).producer_id()).map(|(id, _)| id).collect();
    assert_eq!(ids.len(), 6);
}

#[test]
fn what_is_sent_to_the_leader_is_there_and_others_say_who_leads() {
    let cluster = Cluster::start(3);
    let leaders = spread(&cluster, "t");
    let metadata = cluster.metadata(3, Some("t"));
    let id = metadata.topics[0].topic_id;
    for (index, leader) in (0..).zip(&leaders) {
        let to = address(&metadata, *leader);
        assert_eq!(Client::connect(&to).produce("t", index, record(&[index as u8; 100])), (NONE, 0));
        assert_eq!(Client::connect(&to).read_all("t", index, 0).len(), 1);
        for other in cluster.ids().into_iter().filter(|other| other != leader) {
            let mut client = cluster.client(other);
            let request = produce(-1, &[("t", index, record(b"x"))]);
            let answer = client.call(&request, PRODUCE_BY_NAME);
            let part = &answer.responses[0].partition_responses[0];
            assert_eq!((part.error_code, part.base_offset), (NOT_LEADER, -1));
            assert_eq!((part.current_leader.leader_id.0, part.current_leader.leader_epoch), (*leader, 0));
            let ends: Vec<_> = answer.node_endpoints.iter().map(|e| (e.node_id.0, e.port)).collect();
            assert_eq!(ends, [(*leader, to.rsplit(':').next().unwrap().parse().unwrap())]);
            let mut request = fetch(30_000, 1, &[("t", index, 1)]);
            request.topics[0].topic_id = id;
            let answer = client.call(&request, FETCH_BY_ID);
            let part = &answer.responses[0].partitions[0];
            assert_eq!((part.error_code, part.current_leader.leader_id.0), (NOT_LEADER, *leader));
            assert_eq!(answer.node_endpoints.iter().map(|e| e.node_id.0).collect::<Vec<_>>(), [*leader]);
            assert_eq!(client.list_offset("t", index, -1).0, NOT_LEADER);
            assert_eq!(client.delete_records("t", index, 0).0, NOT_LEADER);
            // Who waits for no answer finds out by this.
            client.send(&produce(0, &[("t", index, record(b"x"))]), PRODUCE_BY_NAME);
            assert!(client.is_closed());
        }
        assert_eq!(Client::connect(&to).list_offset("t", index, -1), (NONE, -1, 1), "nothing was added");
    }
}

#[test]
fn a_session_over_partitions_of_several_brokers_names_those_that_are_elsewhere() {
    let cluster = Cluster::start(3);
    let leaders = spread(&cluster, "t");
    let mut client = cluster.client(1);
    let parts: Vec<(&str, i32, i64)> = (0..PARTITIONS).map(|index| ("t", index, 0)).collect();
    let request: FetchRequest = fetch(0, 0, &parts).with_session_epoch(0);
    let first = client.call(&request, FETCH);
    assert_eq!((first.error_code, first.session_id != 0), (NONE, true));
    let errors: Vec<i16> = fetched(&first).map(|(_, data)| data.error_code).collect();
    let expected: Vec<i16> =
        leaders.iter().map(|leader| if *leader == 1 { NONE } else { NOT_LEADER }).collect();
    assert_eq!(errors, expected);
    // What is wrong is said again each time; what has nothing new is left out.
    let next = fetch(0, 0, &[]).with_session_id(first.session_id).with_session_epoch(1);
    let second = client.call(&next, FETCH);
    let errors: Vec<i16> = fetched(&second).map(|(_, data)| data.error_code).collect();
    assert_eq!(errors, vec![NOT_LEADER; leaders.iter().filter(|leader| **leader != 1).count()]);
}

/// A commit of an offset of the topic `t`, for a group without members.
pub(crate) fn commit(group: &str, offset: i64) -> OffsetCommitRequest {
    let part = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let named = OffsetCommitRequestTopic::default()
        .with_name(ringlog_tests::requests::topic("t"))
        .with_partitions(vec![part]);
    OffsetCommitRequest::default()
        .with_group_id(text(group).into())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![named])
}

fn commit_error(client: &mut Client, group: &str) -> i16 {
    client.call(&commit(group, 5), COMMIT).topics[0].partitions[0].error_code
}

#[test]
fn groups_are_coordinated_by_the_leader_that_every_broker_names() {
    let cluster = Cluster::start(3);
    spread(&cluster, "t");
    cluster.client(2).find_coordinator("any");
    cluster.agreed();
    let mut coordinators = BTreeSet::new();
    for group in (0..12).map(|n| format!("group-{n}")) {
        let request = FindCoordinatorRequest::default().with_key(text(&group));
        let named: BTreeSet<i32> =
            cluster.ids().iter().map(|id| cluster.client(*id).call(&request, 3).node_id.0).collect();
        assert_eq!(named.len(), 1, "{named:?}");
        let coordinator = *named.first().unwrap();
        coordinators.insert(coordinator);
        for other in cluster.ids().into_iter().filter(|other| *other != coordinator) {
            assert_eq!(commit_error(&mut cluster.client(other), &group), NOT_COORDINATOR);
        }
        let mut client = cluster.client(coordinator);
        eventually("the coordinator has loaded", || {
            let error = commit_error(&mut client, &group);
            assert!(error == NONE || is_coordinator_coming(error), "{error}");
            error == NONE
        });
    }
    assert_eq!(coordinators, BTreeSet::from([1, 2, 3]));
}

/// Creates topics at a broker until it is told to stop, at the least so many. Gives those that were acknowledged.
fn create_until(mut client: Client, prefix: &str, least: usize, is_over: &AtomicBool) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        if number >= least && is_over.load(Ordering::SeqCst) {
            break;
        }
        let name = format!("{prefix}-{number}");
        let created = client.call(&create_topic(&name, 1, &[]), CREATE);
        match created.topics[0].error_code {
            NONE => acknowledged.push(name),
            // It may be there all the same.
            REQUEST_TIMED_OUT => {}
            // Also not 36, which says that it exists: what is asked for once is done once.
            error => panic!("creating {name}: error {error}"),
        }
    }
    acknowledged
}

#[test]
fn what_was_acknowledged_outlives_the_controller() {
    let mut cluster = Cluster::start(3);
    let controller = cluster.agreed().controller_id.0;
    let survivors: Vec<i32> = cluster.ids().into_iter().filter(|id| *id != controller).collect();
    let clients: Vec<Client> = survivors.iter().map(|id| cluster.client(*id)).collect();
    let is_over = AtomicBool::new(false);
    let acknowledged: Vec<String> = std::thread::scope(|scope| {
        let creators: Vec<_> = clients
            .into_iter()
            .zip(["a", "b"])
            .map(|(client, prefix)| {
                let is_over = &is_over;
                scope.spawn(move || create_until(client, prefix, 10, is_over))
            })
            .collect();
        let count = |cluster: &Cluster| cluster.metadata(survivors[0], None).topics.len();
        eventually("topics are being created", || count(&cluster) > 5);
        cluster.take(controller).kill();
        let there = count(&cluster);
        eventually("topics are created under the next controller", || count(&cluster) > there + 5);
        is_over.store(true, Ordering::SeqCst);
        creators.into_iter().flat_map(|creator| creator.join().expect("it asserts")).collect()
    });
    let agreed = cluster.agreed();
    let names: Vec<&str> = agreed.topics.iter().map(|topic| topic.name.as_ref().unwrap().as_str()).collect();
    let distinct: BTreeSet<&str> = names.iter().copied().collect();
    assert_eq!(distinct.len(), names.len(), "none is there twice");
    let ids: BTreeSet<_> = agreed.topics.iter().map(|topic| topic.topic_id).collect();
    assert_eq!(ids.len(), names.len());
    for name in &acknowledged {
        assert!(distinct.contains(name.as_str()), "{name} was acknowledged");
    }
    eventually("another one leads the metadata", || {
        survivors.contains(&cluster.metadata(survivors[0], None).controller_id.0)
    });
    cluster.start_again(&[controller]);
    assert_eq!(cluster.agreed().topics.len(), names.len());
}

#[test]
fn a_broker_that_was_killed_leads_again_in_a_new_epoch_with_all_its_records() {
    let mut cluster = Cluster::start(3);
    let leaders = spread(&cluster, "t");
    let mine: Vec<i32> = (0..).zip(&leaders).filter(|(_, leader)| **leader == 2).map(|(at, _)| at).collect();
    let mut client = cluster.client(2);
    for index in &mine {
        for n in 0..20 {
            assert_eq!(client.produce("t", *index, record(&[n as u8; 300])), (NONE, n));
        }
    }
    let before = cluster.leaders(1, "t");
    cluster.take(2).kill();
    for id in cluster.ids() {
        eventually("nobody leads them", || {
            let response = cluster.metadata(id, Some("t"));
            let partitions = &response.topics[0].partitions;
            let of = |index: &i32| partitions.iter().find(|p| p.partition_index == *index).unwrap();
            mine.iter()
                .all(|index| (of(index).error_code, of(index).leader_id.0) == (LEADER_NOT_AVAILABLE, -1))
        });
    }
    assert_eq!(cluster.agreed().brokers.len(), 2);
    cluster.start_again(&[2]);
    cluster.agreed();
    let after = cluster.leaders(1, "t");
    let mut client = cluster.client(2);
    for index in &mine {
        let ((leader, epoch), (_, old)) = (after[*index as usize], before[*index as usize]);
        assert!(leader == 2 && epoch > old, "{leader} {epoch} after {old}");
        assert_eq!(client.read_all("t", *index, 0).len(), 20);
        let mut request = fetch(0, 0, &[("t", *index, 0)]);
        request.topics[0].partitions[0].current_leader_epoch = old;
        let answer = client.call(&request, FETCH);
        assert!(fetched(&answer).all(|(_, data)| data.error_code == FENCED_LEADER_EPOCH));
        assert_eq!(client.produce("t", *index, record(b"x")), (NONE, 20));
    }
    // The others' partitions were never touched.
    for index in (0..PARTITIONS).filter(|index| !mine.contains(index)) {
        assert_eq!(after[index as usize], before[index as usize]);
    }
}

#[test]
fn brokers_stop_in_order_though_nobody_else_can_lead_what_they_have() {
    let mut cluster = Cluster::start(3);
    let leaders = spread(&cluster, "t");
    let stopped = cluster.agreed().controller_id.0;
    cluster.take(stopped).stop();
    for id in cluster.ids() {
        eventually("nobody leads what it had", || {
            let gone = |(leader, _): &(i32, i32)| *leader == -1;
            let found: Vec<bool> = cluster.leaders(id, "t").iter().map(gone).collect();
            found == leaders.iter().map(|leader| *leader == stopped).collect::<Vec<_>>()
        });
    }
    // The others serve on.
    for (index, leader) in (0..).zip(&leaders).filter(|(_, leader)| **leader != stopped) {
        let mut client = cluster.client(*leader);
        let answer = client.call(&produce(-1, &[("t", index, record(b"x"))]), PRODUCE_BY_NAME);
        assert_eq!(produced(&answer), [(NONE, 0)]);
    }
    cluster.start_again(&[stopped]);
    cluster.agreed();
    let again: Vec<i32> = cluster.leaders(stopped, "t").into_iter().map(|(leader, _)| leader).collect();
    assert_eq!(again, leaders);
}

/// All of them at once, as by a power cut.
#[test]
fn a_cluster_that_was_killed_comes_back_with_everything() {
    let mut cluster = Cluster::start(3);
    let leaders = spread(&cluster, "t");
    for (index, leader) in (0..).zip(&leaders) {
        assert_eq!(cluster.client(*leader).produce("t", index, record(b"kept")), (NONE, 0));
    }
    let ids = cluster.ids();
    ids.iter().for_each(|id| cluster.take(*id).kill());
    cluster.start_again(&ids);
    eventually("all partitions are led where they are", || {
        let now = ids.iter().map(|id| cluster.leaders(*id, "t"));
        now.into_iter().all(|now| now.iter().map(|(leader, _)| *leader).eq(leaders.iter().copied()))
    });
    for (index, leader) in (0..).zip(&leaders) {
        let mut client = cluster.client(*leader);
        let request: ProduceRequest = produce(-1, &[("t", index, record(b"more"))]);
        assert_eq!(produced(&client.call(&request, PRODUCE_BY_NAME)), [(NONE, 1)]);
        assert_eq!(client.read_all("t", index, 0).len(), 2);
    }
}

/// Partitions of one replica whose broker is away: what is done with a topic goes on with the others.
#[test]
fn a_partition_without_leader_keeps_nobody_from_the_rest() {
    let mut cluster = Cluster::start_with(3, &["group.initial.rebalance.delay.ms=0"]);
    let leaders = spread(&cluster, "t");
    // Records without key would go to the first partition.
    let (away, other) = (leaders[0], *leaders.iter().find(|leader| **leader != leaders[0]).unwrap());
    for partition in (0..PARTITIONS).map(|partition| partition.to_string()) {
        let produce = ["produce", "t", "--partition", &partition];
        let _ = cluster.broker(other).cli_fed(&produce, &format!("of {partition}\n")).done();
    }
    let _ = cluster.broker(other).cli(&["consume", "t", "--group", "g", "--exit-at-end"]).done();
    cluster.take(away).kill();
    // For a while the others still name it as a leader.
    let reader = cluster.broker(other).cli_started(&["consume", "t"]);
    let group = cluster.broker(other).cli(&["group", "describe", "g", "--json"]).done();
    eventually("nobody leads what it led", || cluster.leaders(other, "t")[0].0 == -1);
    for (partition, leader) in leaders.iter().enumerate() {
        if *leader != away {
            reader.wait_out(&format!("of {partition}\n"));
        }
    }
    let _ = cluster.broker(other).cli_fed(&["produce", "t"], "without key\n").done();
    reader.wait_out("without key\n");
    assert!(group.err.contains("without leader") && group.err.contains("t-0"), "{}", group.err);
    let ends = group.json()["groups"][0]["partitions"].clone();
    let known = ends.as_array().unwrap().iter().map(|partition| partition["end_offset"].is_i64());
    assert!(known.eq(leaders.iter().map(|leader| *leader != away)), "{ends}");
    cluster.start_again(&[away]);
    reader.wait_out("of 0\n");
    reader.interrupt();
    let read = reader.wait_end().done();
    assert_eq!(read.err.lines().filter(|line| line.contains("without a leader")).count(), 1, "{}", read.err);
}
