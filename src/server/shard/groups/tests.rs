//! Group state is acknowledged once it is durable, and let go only when it is durably written again.

mod many;
mod unreadable;

use super::OFFSETS_TOPIC;
use crate::clock::monotonic_ms;
use crate::runtime::oneshot;
use crate::runtime::perturb::{Perturbation, Step};
use crate::shard::Shard;
use crate::shard::tests::lab::Partition;
use crate::shard::tests::lab::{Lab, wait};
use crate::shard::tests::leadership::{lead, publish, replicate, set_in_sync};
use bytes::Bytes;
use kafka_protocol::messages::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use kafka_protocol::messages::{
    AlterConfigsRequest, DeleteGroupsRequest, HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest,
    OffsetFetchRequest, SyncGroupRequest,
};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::cluster::config::Durability;
use ringlog_machine::cluster::metadata::{Partition as PartitionRecord, Record};
use ringlog_machine::coordinators::coordinator::SnapshotPolicy;
use ringlog_machine::coordinators::group::{CommitPartition, CommitRequest, CommitTopic, Request};
use ringlog_tests::broker::folder;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{LONG_MS, Resource, topic};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

const OLD_KEPT_MS: u64 = SnapshotPolicy::DEFAULT.retention_ms;
const COMMIT: i16 = 7;
const FETCH: i16 = 6;
const LOADING: i16 = 14;
const NOT_AVAILABLE: i16 = 15;
const NOT_COORDINATOR: i16 = 16;
const GROUP: &str = "group";
/// Partitions whose offsets, with their metadata, are more than a coordinator's partition may grow by.
const MANY: i32 = 40;
/// One partition of `__consumer_offsets`, so that the group's is known.
const ONE: (&str, &str) = ("offsets.topic.num.partitions", "1");
/// Another replica that never comes is not out of sync for that.
const PATIENT: (&str, &str) = ("replica.lag.time.max.ms", "600000");
/// The broker, and with another one.
const ALONE: &[i32] = &[0];
const BOTH: &[i32] = &[0, 7];

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn commit(partitions: std::ops::Range<i32>, offset: i64) -> OffsetCommitRequest {
    let metadata = "m".repeat(1000);
    let part = |partition| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(offset)
            .with_committed_metadata(Some(text(&metadata)))
    };
    let named = OffsetCommitRequestTopic::default()
        .with_name(topic("t"))
        .with_partitions(partitions.map(part).collect());
    OffsetCommitRequest::default()
        .with_group_id(text(GROUP).into())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![named])
}

/// A commit of one offset, as a coordinator gets it.
fn commit_of(group: &str, topic_id: [u8; 16]) -> Request {
    let partitions = vec![CommitPartition { partition: 0, offset: 1, leader_epoch: -1, metadata: None }];
    Request::Commit(CommitRequest {
        group: group.to_owned(),
        generation: -1,
        member_id: String::new(),
        instance_id: None,
        retention_ms: -1,
        supports_group_id_not_found: true,
        topics: vec![CommitTopic { name: "t".to_owned(), topic_id, partitions }],
    })
}

fn committed(client: &mut Client, id: i32) -> Vec<i16> {
    let answer = client.receive::<OffsetCommitRequest>(COMMIT, id);
    let mut errors: Vec<i16> = answer.topics[0].partitions.iter().map(|p| p.error_code).collect();
    errors.dedup();
    errors
}

fn fetch() -> OffsetFetchRequest {
    OffsetFetchRequest::default().with_group_id(text(GROUP).into()).with_topics(None)
}

/// All offsets of the group.
fn fetched(client: &mut Client, id: i32) -> BTreeMap<i32, i64> {
    let answer = client.receive::<OffsetFetchRequest>(FETCH, id);
    assert_eq!(answer.error_code, 0);
    answer
        .topics
        .iter()
        .flat_map(|t| &t.partitions)
        .map(|p| (p.partition_index, p.committed_offset))
        .collect()
}

/// The group's partition, on the one shard.
fn log(shard: &Shard) -> Partition {
    shard.partitions().into_iter().find(|partition| &*partition.topic == OFFSETS_TOPIC).expect("it was made")
}

/// Gives the coordinator a request whose reply is dropped.
fn send(shard: &Shard, request: Request) {
    shard.input().handle_group_request(
        shard.timing.read_time(),
        0,
        super::RequestToken::Group(oneshot::channel().0),
        request,
    );
}

/// Where the log of the group's state starts and ends.
fn span(lab: &Lab) -> (i64, i64) {
    lab.on(0, |shard| {
        let store = shard.store();
        (store.start_offset(log(shard).ix), store.end_offset(log(shard).ix))
    })
}

/// Requests that are held back; none if no state is about to be written.
fn held(lab: &Lab) -> Option<usize> {
    lab.on(0, |shard| shard.driver.machine().groups().held_requests())
}

/// Requests that are not answered.
fn asked(lab: &Lab) -> usize {
    lab.on(0, |shard| shard.driver.machine().groups().unanswered_requests())
}

fn check_snapshots(shard: &Shard, now_ms: u64) {
    let now = shard.timing.read_time();
    shard.input().with_groups(now, |groups, replicas| groups.check_snapshots(now, replicas, now_ms));
}

/// The shard looks at what has grown, and at what is old, as if it were so much later.
fn look(lab: &Lab, later_ms: u64) {
    lab.on(0, move |shard| check_snapshots(shard, monotonic_ms() + later_ms));
}

/// Where the log starts just before the time of what is old in it is over, and then.
fn starts_when_due(lab: &Lab) -> [i64; 2] {
    lab.on(0, |shard| {
        let due_ms = shard.driver.machine().groups().deletion_due_ms().expect("something is old");
        [due_ms - 1, due_ms].map(|now_ms| {
            check_snapshots(shard, now_ms);
            shard.store().start_offset(log(shard).ix)
        })
    })
}

/// Creates the coordinator with a log that is not compacted. Only then is its state written again.
fn without_compaction(lab: &Lab, client: &mut Client) {
    client.find_coordinator(GROUP);
    assert_eq!(client.alter(Resource::Topic, OFFSETS_TOPIC, &[("cleanup.policy", Some("delete"))]), 0);
    wait("the log is not compacted", || {
        lab.on(0, |shard| {
            shard.replicas().table().partitions().all(|partition| partition.compaction.is_none())
        })
    });
}

/// A broker whose coordinator has been asked for so much that its state is about to be written, which waits for
/// what is in flight: the commit that was sent, and its id.
fn about_to_compact(lab: &Lab, client: &mut Client) -> i32 {
    client.create_topic("t", MANY, &[]);
    without_compaction(lab, client);
    lab.perturbation.hold(Step::Commit);
    let many = client.send(&commit(0..MANY, 7), COMMIT);
    wait("the commit is on its way", || lab.perturbation.standing(Step::Commit) > 0 && asked(lab) == 1);
    look(lab, 0);
    assert_eq!(held(lab), Some(0));
    many
}

/// Sends a commit and a fetch, which wait in their order until the state is written again. Their ids.
fn held_back(lab: &Lab, other: &mut Client) -> (i32, i32) {
    let one = other.send(&commit(0..1, 8), COMMIT);
    let read = other.send(&fetch(), FETCH);
    wait("two requests are held back", || held(lab) == Some(2));
    (one, read)
}

/// The next life of a broker, when it has read the group's state.
fn loaded_again(data: &Path) -> (Lab, Client) {
    let lab = Lab::over(data, 1, &[ONE], Perturbation::default());
    let mut client = lab.client();
    wait("it is loaded", || client.call(&fetch(), FETCH).error_code != LOADING);
    (lab, client)
}

fn expected(first: i64) -> BTreeMap<i32, i64> {
    (0..MANY).map(|partition| (partition, if partition == 0 { first } else { 7 })).collect()
}

#[test]
fn state_is_let_go_when_it_is_durably_written_again() {
    let data = folder();
    let lab = Lab::over(data.path(), 1, &[ONE], Perturbation::default());
    let (mut client, mut other) = (lab.client(), lab.client());
    let many = about_to_compact(&lab, &mut client);
    let (one, read) = held_back(&lab, &mut other);
    let (start, end) = span(&lab);
    assert_eq!((start, end), (0, i64::from(MANY)));
    // Commits of the log go step by step, until the state is in it and not yet durable. The shard's own thread looks
    // and lets go: between the two the commit with the state may come, and is not to go with the one before it.
    wait("the state is written again", || {
        let perturbation = Arc::clone(&lab.perturbation);
        lab.on(0, move |shard| {
            let written = shard.store().end_offset(log(shard).ix) > end;
            if !written {
                perturbation.pass(Step::Commit);
            }
            written
        })
    });
    assert_eq!(committed(&mut client, many), [0]);
    assert_eq!((span(&lab).0, held(&lab)), (0, Some(2)));
    lab.perturbation.let_go(Step::Commit);
    assert_eq!(committed(&mut other, one), [0]);
    assert_eq!(fetched(&mut other, read), expected(8));
    assert_eq!(starts_when_due(&lab), [0, end], "what was written again is let go");
    drop((client, other, lab));
    let (_lab, mut client) = loaded_again(data.path());
    let read = client.send(&fetch(), FETCH);
    assert_eq!(fetched(&mut client, read), expected(8));
}

#[test]
fn who_reads_group_state_reads_on_when_it_is_written_again() {
    let lab = Lab::start(1, &[ONE], Perturbation::default());
    let mut client = lab.client();
    let many = about_to_compact(&lab, &mut client);
    let first = span(&lab).1;
    lab.perturbation.let_go(Step::Commit);
    assert_eq!(committed(&mut client, many), [0]);
    wait("the state is written again", || held(&lab).is_none());
    let behind = client.fetch(OFFSETS_TOPIC, 0, first - 1);
    assert_eq!(behind.error_code, 0);
    assert!(behind.records.is_some_and(|records| !records.is_empty()));
    // Where much is committed the log does not grow for as long as that.
    let second = span(&lab).1 + i64::from(MANY);
    let many = client.send(&commit(0..MANY, 8), COMMIT);
    assert_eq!(committed(&mut client, many), [0]);
    wait("it is written once more", || {
        look(&lab, 0);
        span(&lab).0 == first
    });
    assert_eq!(starts_when_due(&lab), [first, second]);
}

#[test]
fn state_that_cannot_be_written_again_stays() {
    let data = folder();
    let lab = Lab::over(data.path(), 1, &[ONE], Perturbation::default());
    let (mut client, mut other) = (lab.client(), lab.client());
    let many = about_to_compact(&lab, &mut client);
    let (one, read) = held_back(&lab, &mut other);
    lab.perturbation.fill_disk(true);
    lab.perturbation.let_go(Step::Commit);
    // What was in flight is durable; what was held back is answered, the commit with a refusal.
    assert_eq!(committed(&mut client, many), [0]);
    let refused = committed(&mut other, one);
    assert!(refused.len() == 1 && refused[0] != 0, "{refused:?}");
    assert_eq!(fetched(&mut other, read), expected(7));
    assert_eq!((span(&lab).0, held(&lab)), (0, None), "nothing was written again, nothing is let go");
    drop((client, other, lab));
    let (_lab, mut client) = loaded_again(data.path());
    let one = client.send(&commit(0..1, 9), COMMIT);
    let read = client.send(&fetch(), FETCH);
    assert_eq!((committed(&mut client, one), fetched(&mut client, read)), (vec![0], expected(9)));
}

#[test]
fn groups_go_with_the_leadership_and_are_loaded_when_it_comes_back() {
    let lab = Lab::start(1, &[ONE], Perturbation::default());
    let (mut client, mut other) = (lab.client(), lab.client());
    client.create_topic("t", MANY, &[]);
    client.find_coordinator(GROUP);
    let first = client.send(&commit(0..MANY, 7), COMMIT);
    assert_eq!(committed(&mut client, first), [0]);
    lab.perturbation.hold(Step::Commit);
    let late = client.send(&commit(0..1, 8), COMMIT);
    wait("the commit is on its way", || lab.perturbation.standing(Step::Commit) > 0 && asked(&lab) == 1);
    lead(&lab, OFFSETS_TOPIC, 0, None);
    assert_eq!(committed(&mut client, late), [NOT_COORDINATOR], "before it is durable");
    assert_eq!(other.call(&fetch(), FETCH).error_code, NOT_COORDINATOR);
    assert!(lab.on(0, |shard| shard.driver.machine().groups().partitions().count() == 0));
    lab.perturbation.let_go(Step::Commit);
    lead(&lab, OFFSETS_TOPIC, 0, Some(0));
    wait("it is loaded", || other.call(&fetch(), FETCH).error_code != LOADING);
    let read = other.send(&fetch(), FETCH);
    // Its records were in the log when the leadership went: Kafka, too, may have done what it refused.
    assert_eq!(fetched(&mut other, read), expected(8));
    let again = client.send(&commit(0..1, 9), COMMIT);
    assert_eq!(committed(&mut client, again), [0]);
}

/// On a disk that takes nothing a commit is refused in time, on whichever shard it came in, and what was asked for
/// happens when the disk goes on.
#[test]
fn a_commit_that_is_not_durable_in_time_is_refused() {
    let lab = Lab::start(2, &[ONE, ("offsets.commit.timeout.ms", "500")], Perturbation::default());
    let mut clients = [lab.client(), lab.client()];
    clients[0].create_topic("t", 2, &[]);
    clients[0].find_coordinator(GROUP);
    wait("the coordinator is loaded", || clients[0].call(&fetch(), FETCH).error_code != LOADING);
    lab.perturbation.hold(Step::Commit);
    for (partition, client) in (0..).zip(&mut clients) {
        let late = client.send(&commit(partition..partition + 1, 8), COMMIT);
        assert_eq!(committed(client, late), [NOT_AVAILABLE]);
        let groups = vec![text(GROUP).into()];
        let delete = DeleteGroupsRequest::default().with_groups_names(groups);
        assert_eq!(client.call(&delete, 1).results[0].error_code, NOT_AVAILABLE);
    }
    // A fetch waits for the commits before it, and no longer than they do.
    assert_eq!(clients[0].call(&fetch(), FETCH).error_code, NOT_COORDINATOR);
    lab.perturbation.let_go(Step::Commit);
    wait("a commit is durable in time", || {
        let again = clients[0].send(&commit(0..1, 9), COMMIT);
        committed(&mut clients[0], again) == [0]
    });
}

fn durability(lab: &Lab) -> Durability {
    lab.on(0, |shard| shard.replicas().table().get(log(shard).ix).expect("it is open").config.durability)
}

/// Sends a request and gives how many are unanswered once what it appended is on its way to the disk.
fn unanswered(lab: &Lab, send: impl FnOnce()) -> usize {
    lab.perturbation.hold(Step::Commit);
    let end = span(lab).1;
    send();
    // A commit of something else may stand there before it.
    wait("it is on its way to the disk", || span(lab).1 > end && lab.perturbation.standing(Step::Commit) > 0);
    let asked = asked(lab);
    lab.perturbation.let_go(Step::Commit);
    asked
}

#[test]
fn group_state_is_acknowledged_once_durable_whatever_topics_do() {
    let lab = Lab::start(1, &[ONE, ("ringlog.durability", "async")], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    client.find_coordinator(GROUP);
    assert_eq!(durability(&lab), Durability::Commit);
    for round in 0..3 {
        let mut id = 0;
        assert_eq!(unanswered(&lab, || id = client.send(&commit(0..1, round), COMMIT)), 1);
        assert_eq!(committed(&mut client, id), [0]);
        let (generation, member) = join(&mut client, &format!("members-{round}"));
        let sync = sync(&format!("members-{round}"), generation, &member);
        assert_eq!(unanswered(&lab, || id = client.send(&sync, 3)), 1);
        assert_eq!(client.receive::<SyncGroupRequest>(3, id).error_code, 0);
        // The same where an operator says otherwise of this topic, and where nothing is set on it any more.
        let config =
            AlterableConfig::default().with_name(text("ringlog.durability")).with_value(Some(text("async")));
        let resource = AlterConfigsResource::default()
            .with_resource_type(2)
            .with_resource_name(text(OFFSETS_TOPIC))
            .with_configs(if round == 0 { vec![config] } else { vec![] });
        let alter = AlterConfigsRequest::default().with_resources(vec![resource]);
        assert_eq!(client.call(&alter, 1).responses[0].error_code, 0);
        assert_eq!(durability(&lab), Durability::Commit);
    }
}

/// Joins a group as its only member.
fn join(client: &mut Client, group: &str) -> (i32, StrBytes) {
    let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
    let join = JoinGroupRequest::default()
        .with_group_id(text(group).into())
        .with_session_timeout_ms(LONG_MS)
        .with_rebalance_timeout_ms(LONG_MS)
        .with_group_instance_id(Some(text("instance")))
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol]);
    let joined = client.call(&join, 5);
    assert_eq!(joined.error_code, 0);
    (joined.generation_id, joined.member_id)
}

fn sync(group: &str, generation: i32, member: &StrBytes) -> SyncGroupRequest {
    let assignment = SyncGroupRequestAssignment::default()
        .with_member_id(member.clone())
        .with_assignment(Bytes::from_static(b"all of it"));
    SyncGroupRequest::default()
        .with_group_id(text(group).into())
        .with_generation_id(generation)
        .with_member_id(member.clone())
        .with_group_instance_id(Some(text("instance")))
        .with_assignments(vec![assignment])
}

/// A partition that has grown in an earlier life is loaded, which takes a while, before its state is written again. Nor is that
/// done at once then: it may have been the last thing that the earlier life did.
#[test]
fn state_is_not_written_again_before_it_is_loaded() {
    let data = folder();
    let lab = Lab::over(data.path(), 1, &[ONE], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", MANY, &[]);
    without_compaction(&lab, &mut client);
    for offset in [6, 7] {
        let many = client.send(&commit(0..MANY, offset), COMMIT);
        assert_eq!(committed(&mut client, many), [0]);
    }
    drop((client, lab));
    let reading = Perturbation::default();
    reading.hold(Step::Read);
    let lab = Lab::over(data.path(), 1, &[ONE], reading);
    let mut client = lab.client();
    wait("it is being read", || lab.perturbation.standing(Step::Read) == 1);
    look(&lab, OLD_KEPT_MS);
    assert_eq!(held(&lab), None);
    let found = span(&lab);
    let early = client.call(&fetch(), FETCH);
    assert_eq!(early.error_code, LOADING);
    lab.perturbation.let_go(Step::Read);
    client.find_coordinator(GROUP);
    wait("it is loaded", || client.call(&fetch(), FETCH).error_code != LOADING);
    let read = client.send(&fetch(), FETCH);
    assert_eq!(fetched(&mut client, read), expected(7));
    look(&lab, 0);
    assert_eq!(span(&lab), found, "nothing is written");
    wait("what it grew by before is let go", || {
        look(&lab, OLD_KEPT_MS);
        span(&lab).0 > 0
    });
    let read = client.send(&fetch(), FETCH);
    assert_eq!(fetched(&mut client, read), expected(7));
}

/// So many replicas of the group's partition must have a record.
fn set_needed(lab: &Lab, number: &'static str) {
    publish(lab, move |image| Record::TopicSetting {
        topic: image.topic_id(OFFSETS_TOPIC).expect("it was made"),
        name: "min.insync.replicas".to_owned(),
        value: Some(number.to_owned()),
    });
}

/// What is in the log may be committed later: nobody is told that it never will be.
#[test]
fn a_commit_outlasts_a_lack_of_replicas() {
    let lab = Lab::start(1, &[ONE, PATIENT], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    client.find_coordinator(GROUP);
    set_needed(&lab, "2");
    replicate(&lab, OFFSETS_TOPIC, BOTH);
    wait("it is loaded", || client.call(&fetch(), FETCH).error_code != LOADING);
    let late = client.send(&commit(0..1, 7), COMMIT);
    wait("it is appended", || span(&lab).1 > 0);
    set_in_sync(&lab, OFFSETS_TOPIC, ALONE);
    assert_eq!(asked(&lab), 1);
    let mut other = lab.client();
    let read = other.send(&fetch(), FETCH);
    assert_eq!(fetched(&mut other, read), BTreeMap::new(), "what was committed before is told");
    set_needed(&lab, "1");
    assert_eq!(committed(&mut client, late), [0]);
    let read = client.send(&fetch(), FETCH);
    assert_eq!(fetched(&mut client, read), [(0, 7)].into());
}

/// No coordinator hears of a topic that goes while there is none, or while it is loaded.
#[test]
fn offsets_go_with_a_topic_that_went_before_they_were_loaded() {
    for is_made_again in [false, true] {
        let lab = Lab::start(1, &[ONE, PATIENT], Perturbation::default());
        let mut client = lab.client();
        client.create_topic("t", 1, &[]);
        client.find_coordinator(GROUP);
        let first = client.send(&commit(0..1, 7), COMMIT);
        assert_eq!(committed(&mut client, first), [0]);
        lead(&lab, OFFSETS_TOPIC, 0, None);
        // What it finds counts once the other replica has it.
        replicate(&lab, OFFSETS_TOPIC, BOTH);
        assert_eq!(client.call(&fetch(), FETCH).error_code, LOADING);
        publish(&lab, |image| Record::TopicDeleted { id: image.topic_id("t").expect("it was made") });
        if is_made_again {
            let topic = Uuid::from_u128(7);
            publish(&lab, move |_| Record::Topic { id: topic, name: "t".to_owned() });
            let (replicas, isr, leader) = (ALONE.to_vec(), ALONE.to_vec(), Some(0));
            let partition = PartitionRecord { replicas, isr, leader, ..PartitionRecord::default() };
            publish(&lab, move |_| Record::Partition { topic, index: 0, partition: partition.clone() });
        }
        set_in_sync(&lab, OFFSETS_TOPIC, ALONE);
        wait("it is loaded", || client.call(&fetch(), FETCH).error_code != LOADING);
        let read = client.send(&fetch(), FETCH);
        assert_eq!(fetched(&mut client, read), BTreeMap::new());
    }
}

/// One may be on its way while its topic goes and another one of that name comes.
#[test]
fn a_commit_is_of_one_topic_not_of_all_that_had_its_name() {
    let lab = Lab::start(1, &[ONE], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    client.find_coordinator(GROUP);
    wait("it is loaded", || client.call(&fetch(), FETCH).error_code != LOADING);
    lab.on(0, |shard| {
        send(shard, commit_of(GROUP, [7; 16]));
        shard.pump();
    });
    let all = client.send(&fetch(), FETCH);
    assert_eq!(fetched(&mut client, all), BTreeMap::new());
    let named = OffsetFetchRequestTopic::default().with_name(topic("t")).with_partition_indexes(vec![0]);
    let named = client.send(&fetch().with_topics(Some(vec![named])), FETCH);
    assert_eq!(fetched(&mut client, named), [(0, -1)].into());
}

#[test]
fn members_stay_while_requests_are_held_back() {
    let lab = Lab::start(1, &[ONE, ("group.initial.rebalance.delay.ms", "0")], Perturbation::default());
    let (mut client, mut member) = (lab.client(), lab.client());
    member.find_coordinator("members");
    let (generation, id) = join(&mut member, "members");
    let many = about_to_compact(&lab, &mut client);
    let heartbeat = HeartbeatRequest::default()
        .with_group_id(text("members").into())
        .with_generation_id(generation)
        .with_member_id(id)
        .with_group_instance_id(Some(text("instance")));
    assert_eq!(member.call(&heartbeat, 3).error_code, 0);
    assert_eq!(
        lab.on(0, |shard| shard.driver.machine().groups().next_deadline()),
        None,
        "nobody's session ends"
    );
    lab.perturbation.let_go(Step::Commit);
    assert_eq!(committed(&mut client, many), [0]);
    wait("time goes on", || lab.on(0, |shard| shard.driver.machine().groups().next_deadline()).is_some());
}
