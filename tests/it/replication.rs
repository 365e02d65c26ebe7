//! Partitions of several replicas: what was acknowledged outlives any one broker, once, in order and unaltered.

use crate::latency::times;
use kafka_protocol::messages::{
    CreateTopicsRequest, FetchRequest, FindCoordinatorRequest, OffsetFetchRequest, ProduceRequest,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_tests::broker::eventually;
use ringlog_tests::cli::run;
use ringlog_tests::client::Client;
use ringlog_tests::cluster::{Cluster, rack};
use ringlog_tests::requests::{
    FETCH, Resource, Stored, batches, create_topic, fetch, fetched, produce, produced, record,
};
use ringlog_tests::writer::{Writer, Writers};
use std::time::Duration;

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// A topic of so many partitions with a replica on each of three brokers.
pub(crate) fn replicated(client: &mut Client, name: &str, partitions: i32) {
    let mut request: CreateTopicsRequest = create_topic(name, partitions, &[]);
    request.topics[0].replication_factor = 3;
    let outcome = client.call(&request, 6).topics.remove(0);
    assert_eq!(outcome.error_code, 0, "{:?}", outcome.error_message);
}

pub(crate) fn addresses(cluster: &Cluster) -> Vec<String> {
    cluster.ids().iter().map(|id| cluster.broker(*id).address.clone()).collect()
}

/// Leader and in-sync replicas of a topic's first partition, as a broker says.
pub(crate) fn state(cluster: &Cluster, id: i32, name: &str) -> (i32, Vec<i32>) {
    let partition = cluster.metadata(id, Some(name)).topics.remove(0).partitions.remove(0);
    let mut isr: Vec<i32> = partition.isr_nodes.iter().map(|id| id.0).collect();
    isr.sort_unstable();
    (partition.leader_id.0, isr)
}

/// Waits until all three are in sync. Gives the leader.
pub(crate) fn whole(cluster: &Cluster, name: &str) -> i32 {
    let mut leader = -1;
    eventually("all replicas are in sync", || {
        let id = cluster.ids()[0];
        let (led_by, isr) = state(cluster, id, name);
        leader = led_by;
        isr == [1, 2, 3] && led_by > 0
    });
    leader
}

/// Writes values to the topic `t` and waits until consumers may read all of them. Replicas that fall out of sync for a while, as
/// when the host stands still for a second, make it wait and are no failure.
pub(crate) fn fill(client: &mut Client, records: i32, value: impl Fn(i32) -> Vec<u8>) {
    for number in 0..records {
        let request = produce(1, &[("t", 0, record(&value(number)))]);
        assert_eq!(produced(&client.call(&request, 9))[0], (0, i64::from(number)));
    }
    assert_eq!(read_all(client, "t", records).len(), records as usize);
}

/// Error code: fewer replicas are in sync than are asked for, and nothing was written.
const NOT_ENOUGH_REPLICAS: i16 = 19;

/// Writes a record that all in sync acknowledge. Gives its offset.
pub(crate) fn append(client: &mut Client, name: &str, value: &[u8]) -> i64 {
    let mut written = (0, -1);
    eventually("enough replicas are in sync", || {
        written = client.produce(name, 0, record(value));
        written.0 != NOT_ENOUGH_REPLICAS
    });
    assert_eq!(written.0, 0);
    written.1
}

/// All values of a partition once consumers may read so many, as its leader sends them. One that has just begun to lead
/// does not know yet how much of its log the others hold.
pub(crate) fn read_all(client: &mut Client, name: &str, records: i32) -> Vec<Vec<u8>> {
    let end = (0, -1, i64::from(records));
    eventually("it knows what was acknowledged", || client.list_offset(name, 0, -1) == end);
    read(client, name)
}

/// All values of a partition, as its leader sends them.
fn read(client: &mut Client, name: &str) -> Vec<Vec<u8>> {
    values(&client.read_all(name, 0, 0))
}

pub(crate) fn values(batches: &[Stored]) -> Vec<Vec<u8>> {
    let records = |bytes: &[u8]| {
        let records = ringlog_storage::batch::records_of(bytes, 1 << 20).unwrap();
        records.iter().map(|record| record.unwrap().value.unwrap().to_vec()).collect::<Vec<_>>()
    };
    batches.iter().flat_map(|batch| records(&batch.bytes)).collect()
}

#[test]
fn records_are_on_all_replicas_before_they_are_acknowledged() {
    let mut cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    let mut client = cluster.client(leader);
    assert_eq!(append(&mut client, "t", b"one"), 0);
    assert_eq!(append(&mut client, "t", b"two"), 1);
    assert_eq!(read(&mut client, "t"), [b"one", b"two"]);
    // Each of the others leads in its turn, and has them.
    for _ in 0..2 {
        let leader = whole(&cluster, "t");
        cluster.take(leader).kill();
        let other = cluster.ids()[0];
        let mut next = -1;
        eventually("another broker leads", || {
            next = state(&cluster, other, "t").0;
            next > 0 && next != leader
        });
        assert_eq!(read_all(&mut cluster.client(next), "t", 2), [b"one", b"two"]);
        cluster.start_again(&[leader]);
    }
}

/// A follower asks the shard that has the partition at its leader: which one that is depends on how many there are.
#[test]
fn brokers_with_different_numbers_of_shards_follow_each_other() {
    const PARTITIONS: i32 = 6;
    let cluster = Cluster::start_sharded(&[1, 2, 3]);
    let mut request = create_topic("t", PARTITIONS, &[("min.insync.replicas", "3")]);
    request.topics[0].replication_factor = 3;
    assert_eq!(cluster.client(1).call(&request, 6).topics[0].error_code, 0);
    for index in 0..PARTITIONS {
        eventually("all three are in sync and have a record", || {
            let (leader, _) = cluster.leaders(1, "t")[index as usize];
            leader > 0 && cluster.client(leader).produce("t", index, record(b"x")).0 == 0
        });
    }
}

#[test]
fn whoever_is_killed_under_load_nothing_acknowledged_is_lost_doubled_or_altered() {
    const ROUNDS: usize = 4;
    const AFTER: i32 = 50;
    let mut cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 1);
    whole(&cluster, "t");
    let writers = Writers::start([Writer::new(&addresses(&cluster), "t", 0)], Duration::ZERO);
    for round in 0..ROUNDS {
        writers.await_progress(AFTER);
        let leader = whole(&cluster, "t");
        let victim = if round % 2 == 0 { leader } else { leader % 3 + 1 };
        cluster.take(victim).kill();
        writers.await_progress(AFTER);
        cluster.start_again(&[victim]);
    }
    writers.await_progress(AFTER);
    let writer = writers.stop().remove(0);
    println!("{} records, at most {} ms between two acknowledgements", writer.next, writer.gap_ms);
    for _ in 0..2 {
        let leader = whole(&cluster, "t");
        let mut client = cluster.client(leader);
        eventually("all is committed", || client.list_offset("t", 0, -1).0 == 0);
        assert_eq!(writer.check(&read(&mut client, "t")), Ok(()));
        cluster.take(leader).stop();
        cluster.start_again(&[leader]);
    }
}

/// What metrics and commands say of a broker that is gone, and of its return.
#[test]
fn an_operator_sees_what_a_dead_broker_leaves() {
    let mut cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 3);
    whole(&cluster, "t");
    let sum = |cluster: &Cluster, name: &str| {
        [1, 2].into_iter().map(|id| cluster.broker(id).metric(name)).sum::<f64>()
    };
    const ELECTED: &str = "ringlog_leader_elections_total{cause=\"failed\"}";
    const FAILOVERS: &str = "ringlog_failover_seconds_count";
    const UNDER: &str = "ringlog_partitions_under_replicated";
    let before = [ELECTED, FAILOVERS].map(|name| sum(&cluster, name));
    cluster.take(3).kill();
    eventually("all that is left is under-replicated", || sum(&cluster, UNDER) == 3.0);
    eventually("both have counted the partition that it led", || sum(&cluster, ELECTED) >= before[0] + 2.0);
    eventually("the controller has timed it", || sum(&cluster, FAILOVERS) > before[1]);
    let times = [1, 2].map(|id| {
        run(&["latency", "--http", &cluster.broker(id).http, "--since-start", "--api=(failover)"]).done().out
    });
    assert!(times.iter().any(|told| told.contains("(failover)") && told.contains("notice")), "{times:?}");
    let shown = |cluster: &Cluster, command: &[&str]| {
        let shown = run(&[command, &["--bootstrap", &cluster.broker(1).address]].concat());
        assert_eq!(shown.status, Some(0), "{}", shown.err);
        shown.out
    };
    let (status, topic) = (&["cluster", "status"], &["topic", "describe", "t"]);
    // The broker that is asked may hear of a change a little later than those that lead.
    eventually("the status says what is gone", || {
        let found = shown(&cluster, status);
        found.contains("0 without leader, 3 under-replicated") && found.contains("disconnected for")
    });
    eventually("nobody knows what it lacks", || shown(&cluster, topic).contains("3:?"));
    cluster.start_again(&[3]);
    eventually("all are in sync again", || sum(&cluster, UNDER) == 0.0);
    eventually("the status says so", || {
        shown(&cluster, status).contains("0 without leader, 0 under-replicated")
    });
    eventually("all have everything", || !shown(&cluster, topic).contains('?'));
}

/// Has consumers read from the replica in their rack.
const NEAREST: &str = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// A fetch of a consumer that says its rack.
fn asked(offset: i64, wait_ms: i32, rack: &str) -> FetchRequest {
    fetch(wait_ms, 1, &[("t", 0, offset)]).with_rack_id(text(rack))
}

/// What a broker answers to it: its error, the replica to read from instead, and whether there are records.
fn found(client: &mut Client, request: &FetchRequest, version: i16) -> (i16, i32, bool) {
    let answer = client.call(request, version);
    let (_, data) = fetched(&answer).next().unwrap();
    let bytes = data.records.as_ref().map_or(0, |records| records.len());
    (data.error_code, data.preferred_read_replica.0, bytes > 0)
}

/// KIP-392.
#[test]
fn consumers_read_from_the_replica_in_their_rack() {
    const FOLLOWERS: i16 = 12;
    let cluster = Cluster::start_with(3, &[NEAREST]);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    let near = leader % 3 + 1;
    let mut producer = cluster.client(leader);
    assert_eq!(append(&mut producer, "t", b"one"), 0);
    // Only where it has what is asked for: the leader knows that it has, as it has acknowledged it.
    let sent_away = found(&mut producer, &asked(0, 0, &rack(near)), FOLLOWERS);
    assert_eq!(sent_away, (0, near, false), "the leader names the nearer replica, and sends nothing");
    let comes_back = found(&mut producer, &asked(0, 0, &rack(near)), FOLLOWERS);
    assert_eq!(comes_back, (0, -1, true), "who could not read there is answered here");
    assert_eq!(found(&mut producer, &asked(0, 0, &rack(leader)), FOLLOWERS), (0, -1, true));
    assert_eq!(found(&mut producer, &asked(0, 0, "elsewhere"), FOLLOWERS), (0, -1, true));
    let mut consumer = cluster.client(near);
    assert_eq!(found(&mut consumer, &asked(0, 30_000, &rack(near)), FOLLOWERS), (0, -1, true));
    std::thread::scope(|scope| {
        // It waits at the follower, and is woken there.
        let waiting = scope.spawn(|| found(&mut consumer, &asked(1, 300_000, &rack(near)), FOLLOWERS));
        assert_eq!(append(&mut producer, "t", b"two"), 1);
        assert_eq!(waiting.join().unwrap(), (0, -1, true));
    });
    const OUT_OF_RANGE: i16 = 1;
    const NOT_LEADER: i16 = 6;
    assert_eq!(found(&mut consumer, &asked(99, 0, &rack(near)), FOLLOWERS).0, OUT_OF_RANGE);
    assert_eq!(
        found(&mut consumer, &asked(0, 0, ""), 10).0,
        NOT_LEADER,
        "an older client reads from leaders alone"
    );
    assert_eq!(producer.delete_records("t", 0, 1), (0, 1));
    let gone = found(&mut producer, &asked(0, 0, &rack(near)), FOLLOWERS);
    assert_eq!(gone, (OUT_OF_RANGE, -1, false), "the leader says itself what is deleted");
}

/// As while it is switched on or off, one broker after the other.
#[test]
fn replicas_answer_whom_a_leader_sends_though_they_would_send_nobody() {
    let mut cluster = Cluster::start_with(3, &[NEAREST]);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    let near = leader % 3 + 1;
    assert_eq!(append(&mut cluster.client(leader), "t", b"one"), 0);
    cluster.take(near).stop();
    cluster.configure(&[]);
    cluster.start_again(&[near]);
    let (mut sender, mut consumer) = (cluster.client(leader), cluster.client(near));
    let request = asked(0, 0, &rack(near));
    eventually("the leader sends it away", || found(&mut sender, &request, FETCH) == (0, near, false));
    eventually("the replica answers it", || found(&mut consumer, &request, FETCH) == (0, -1, true));
}

/// What a produce request is answered, with these acks.
fn error(client: &mut Client, acks: i16, timeout_ms: i32) -> i16 {
    let request = produce(acks, &[("t", 0, record(b"x"))]).with_timeout_ms(timeout_ms);
    produced(&client.call(&request, 9))[0].0
}

#[test]
fn too_few_replicas_refuse_all_and_take_one() {
    const NOT_ENOUGH: [i16; 2] = [NOT_ENOUGH_REPLICAS, 20];
    let mut cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    let others: Vec<i32> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let mut client = cluster.client(leader);
    // One more than the two that are asked for: one may go.
    cluster.take(others[0]).kill();
    eventually("two are enough", || error(&mut client, -1, 30_000) == 0);
    // Frozen, so that there is still a majority that elects and fences: that of the metadata needs two, too.
    cluster.start_again(&[others[0]]);
    whole(&cluster, "t");
    let alter = client.alter(Resource::Topic, "t", &[("min.insync.replicas", Some("3"))]);
    assert_eq!(alter, 0);
    cluster.take(others[1]).kill();
    eventually("three are asked for and there are two", || {
        let answer = error(&mut client, -1, 1_000);
        assert!(NOT_ENOUGH.contains(&answer) || [0, 7].contains(&answer), "{answer}");
        NOT_ENOUGH.contains(&answer)
    });
    assert_eq!(error(&mut client, -1, 30_000), NOT_ENOUGH[0], "before anything is appended");
    assert_eq!(error(&mut client, 1, 30_000), 0, "the leader alone is enough for acks=1");
    let (_, _, end) = client.list_offset("t", 0, -1);
    cluster.start_again(&[others[1]]);
    eventually("all is committed once there are three", || client.list_offset("t", 0, -1).2 > end);
    eventually("three are enough", || error(&mut client, -1, 30_000) == 0);
}

/// What is left with too few replicas after it was appended is not what was refused before.
#[test]
fn a_record_whose_replicas_go_is_said_to_be_appended() {
    const AFTER_APPEND: i16 = 20;
    let cluster = Cluster::start(3);
    let mut request = create_topic("t", 1, &[("min.insync.replicas", "3")]);
    request.topics[0].replication_factor = 3;
    assert_eq!(cluster.client(1).call(&request, 6).topics[0].error_code, 0);
    // A host that stands still may have the follower out of sync before the record comes.
    eventually("it was appended first", || {
        let leader = whole(&cluster, "t");
        let follower = cluster.broker(leader % 3 + 1);
        follower.signal("STOP");
        let answer = error(&mut cluster.client(leader), -1, 30_000);
        follower.signal("CONT");
        answer == AFTER_APPEND
    });
}

#[test]
fn leadership_goes_back_to_preferred_replicas() {
    let mut cluster = Cluster::start_with(3, &["leader.imbalance.check.interval.seconds=1"]);
    replicated(&mut cluster.client(1), "t", 3);
    let leaders = |cluster: &Cluster| -> Vec<(i32, i32)> {
        let partitions = cluster.metadata(1, Some("t")).topics.remove(0).partitions;
        partitions.iter().map(|partition| (partition.leader_id.0, partition.replica_nodes[0].0)).collect()
    };
    let are_preferred = |cluster: &Cluster| leaders(cluster).iter().all(|(leader, first)| leader == first);
    eventually("the first replicas lead", || are_preferred(&cluster));
    assert!(leaders(&cluster).iter().any(|(_, first)| *first == 3), "leaders are spread");
    cluster.take(3).kill();
    eventually("others lead", || leaders(&cluster).iter().all(|(leader, _)| [1, 2].contains(leader)));
    cluster.start_again(&[3]);
    eventually("it leads again what it led", || are_preferred(&cluster));
}

/// A leader that comes back with records which were never acknowledged takes them back.
#[test]
fn what_a_dead_leader_alone_had_is_cut_and_replaced() {
    // Each replica shows its own log then.
    let mut cluster = Cluster::start_with(3, &[NEAREST]);
    replicated(&mut cluster.client(1), "t", 1);
    let leader = whole(&cluster, "t");
    let mut client = cluster.client(leader);
    assert_eq!(append(&mut client, "t", b"both"), 0);
    let others: Vec<i32> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    // Nobody is there to follow while the leader takes what only it will have.
    others.iter().for_each(|id| cluster.take(*id).kill());
    for _ in 0..20 {
        assert_eq!(error(&mut client, 1, 30_000), 0);
    }
    cluster.take(leader).kill();
    cluster.start_again(&others);
    let mut next = -1;
    eventually("another broker leads", || {
        next = state(&cluster, others[0], "t").0;
        next > 0 && next != leader
    });
    let mut client = cluster.client(next);
    eventually("it takes records", || client.produce("t", 0, record(b"new")).0 == 0);
    let expected = read(&mut client, "t");
    // An answer that came too late may have had it written twice.
    let is_new = |value: &Vec<u8>| value == b"new";
    assert!(expected.len() > 1 && expected[0] == b"both" && expected[1..].iter().all(is_new), "{expected:?}");
    cluster.start_again(&[leader]);
    whole(&cluster, "t");
    // Where others have the new record the old leader had one of its own.
    for id in cluster.ids() {
        let mut client = cluster.client(id);
        let mut found = Vec::new();
        // A response ends where the records on disk end and those in memory begin.
        eventually("it has as many records as the others", || {
            let request = fetch(0, 1, &[("t", 0, found.len() as i64)]).with_rack_id(text(&rack(id)));
            let answer = client.call(&request, FETCH);
            let (_, data) = fetched(&answer).next().unwrap();
            found.extend(values(&batches(data.records.clone().unwrap_or_default())));
            found.len() >= expected.len()
        });
        assert_eq!(found, expected);
    }
}

fn coordinator(cluster: &Cluster) -> i32 {
    let request = FindCoordinatorRequest::default().with_key(text("group"));
    cluster.client(cluster.ids()[0]).call(&request, 3).node_id.0
}

/// Commits an offset of the topic `t` for the group `group`, if its coordinator is there.
pub(crate) fn commit(cluster: &Cluster, offset: i64) -> bool {
    let to = coordinator(cluster);
    to > 0 && cluster.ids().contains(&to) && {
        let answer = cluster.client(to).call(&crate::cluster::commit("group", offset), 7);
        answer.topics[0].partitions[0].error_code == 0
    }
}

/// Who coordinates that group, and what it has committed.
pub(crate) fn committed(cluster: &Cluster) -> Option<(i32, i64)> {
    let to = coordinator(cluster);
    if !cluster.ids().contains(&to) {
        return None;
    }
    let request = OffsetFetchRequest::default().with_group_id(text("group").into()).with_topics(None);
    let answer = cluster.client(to).call(&request, 6);
    let found = answer.topics.iter().flat_map(|topic| &topic.partitions).next();
    found.filter(|_| answer.error_code == 0).map(|found| (to, found.committed_offset))
}

#[test]
fn offsets_of_groups_outlive_their_coordinator() {
    let mut cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 1);
    cluster.client(1).find_coordinator("group");
    let replicas =
        cluster.metadata(1, Some("__consumer_offsets")).topics[0].partitions[0].replica_nodes.len();
    assert_eq!(replicas, 3, "as many as there are voters");
    for offset in 1..=3 {
        eventually("an offset is committed", || commit(&cluster, offset));
        let gone = coordinator(&cluster);
        cluster.take(gone).kill();
        eventually("another coordinator has it", || {
            committed(&cluster).is_some_and(|(by, found)| by != gone && found == offset)
        });
        cluster.start_again(&[gone]);
        whole(&cluster, "t");
    }
}

#[test]
fn the_replica_that_came_last_is_named() {
    let cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 1);
    eventually("the frozen one is named", || {
        let leader = whole(&cluster, "t");
        let (slow, mut client) = (leader % 3 + 1, cluster.client(leader));
        cluster.broker(slow).signal("STOP");
        let id = client.send(&produce(-1, &[("t", 0, record(b"x"))]), 9);
        std::thread::sleep(Duration::from_millis(200));
        cluster.broker(slow).signal("CONT");
        let _ = client.receive::<ProduceRequest>(9, id);
        let http = &cluster.broker(leader).http;
        let told = run(&["latency", "--http", http, "--slowest", "--json"]).done().json();
        let is_it = |one: &serde_json::Value| {
            one["last_replica"] == slow && one["total_us"].as_f64() > Some(100_000.0)
        };
        told.as_array().expect("a list").iter().any(is_it)
    });
    // The others tell what their part of it took, and the first what the topic's creation did.
    let leader = whole(&cluster, "t");
    for (id, api, stage) in [(leader % 3 + 1, "(replica)", "sync"), (1, "(metadata)", "replicate")] {
        let (whole, stages) = times(&cluster.broker(id).http, api).expect("it had some");
        assert!(
            stages[stage] > 0.0 && (stages.values().sum::<f64>() - whole).abs() < 0.01,
            "{api}: {stages:?}"
        );
    }
}

#[test]
fn a_new_leader_waits_for_a_first_batch_that_its_predecessor_may_hold() {
    let mut cluster = Cluster::start(3);
    replicated(&mut cluster.client(1), "t", 1);
    let old = whole(&cluster, "t");
    let [new, forgotten] = [(); 2].map(|()| cluster.client(old).producer_id());
    cluster.take(old).stop();
    let leader = || state(&cluster, old % 3 + 1, "t").0;
    eventually("another broker leads", || {
        ![old, -1].contains(&leader()) && cluster.client(leader()).fetch("t", 0, 0).error_code == 0
    });
    let mut client = cluster.client(leader());
    let mut produce = |(id, epoch), sequence| {
        client.produce("t", 0, ringlog_tests::requests::batch(&[b"x"], 1, Some((id, epoch, sequence)))).0
    };
    let retry = ringlog_machine::base::error::ErrorCode::NOT_LEADER_OR_FOLLOWER.0;
    assert_eq!([1, 0, 1].map(|sequence| produce(new, sequence)), [retry, 0, 0]);
    assert_eq!([7, 7, 8].map(|sequence| produce(forgotten, sequence)), [retry, 0, 0]);
}
