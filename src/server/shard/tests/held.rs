//! What is done off the shard held still: who waits for it, and who goes on.

use super::lab::{Lab, wait};
use crate::runtime::perturb::{Perturbation, Step};
use crate::runtime::task::begin_later;
use crate::shard::Message;
use crate::shard::file_reads::COLD_READS_MAX;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{FetchRequest, FindCoordinatorRequest, MetadataRequest, ProduceRequest};
use ringlog_machine::base::budget::Class;
use ringlog_machine::data_plane::partition::{Head, Mark};
use ringlog_machine::data_plane::replica::FileRead;
use ringlog_storage::background;
use ringlog_storage::read_plan::ReadPlan;
use ringlog_tests::broker::folder;
use ringlog_tests::client::Client;
use ringlog_tests::requests::{
    FETCH, KEPT_FROM, LONG_MS, PRODUCE, batch, batches, fetch, fetched, produce, produced, record, topic,
};
use std::io::{ErrorKind, Read};
use std::path::Path;
use std::rc::Rc;
use std::sync::mpsc;

/// Whether nothing has come.
pub fn is_unanswered(client: &Client) -> bool {
    client.stream.set_nonblocking(true).expect("a socket option");
    let read = (&client.stream).read(&mut [0]);
    client.stream.set_nonblocking(false).expect("a socket option");
    read.is_err_and(|e| e.kind() == ErrorKind::WouldBlock)
}

#[test]
fn a_duplicate_waits_until_its_original_is_durable() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let (mut first, mut second, mut other) = (lab.client(), lab.client(), lab.client());
    other.create_topic("t", 1, &[]);
    let (id, epoch) = other.producer_id();
    assert_eq!(other.produce("t", 0, record(b"before")), (0, 0));
    lab.perturbation.hold(Step::Commit);
    let request = produce(-1, &[("t", 0, batch(&[b"once"], 1, Some((id, epoch, 0))))]);
    let requests = || lab.on(0, |shard| shard.counters().produce_requests.get());
    let before = requests();
    let ids = [first.send(&request, PRODUCE), second.send(&request, PRODUCE)];
    wait("both are there", || requests() == before + 2);
    wait("the original is on its way", || lab.perturbation.standing(Step::Commit) > 0);
    // An answer to what came before both would have come first.
    other.ping();
    assert!(is_unanswered(&first) && is_unanswered(&second), "nothing is durable");
    lab.perturbation.let_go(Step::Commit);
    for (client, id) in [&mut first, &mut second].into_iter().zip(ids) {
        assert_eq!(produced(&client.receive::<ProduceRequest>(PRODUCE, id)), [(0, 1)]);
    }
    assert_eq!(other.list_offset("t", 0, -1), (0, -1, 2), "it is there once");
}

#[test]
fn cold_readers_hold_up_neither_produce_nor_those_that_read_the_tail() {
    const BATCHES: i64 = 40;
    let lab = Lab::start(1, &[("ringlog.memory.bytes", "16777216")], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    // More than stays in memory.
    let sent: Vec<_> = (0..BATCHES).map(|n| record(&vec![n as u8; 900_000])).collect();
    for (batch, offset) in sent.iter().zip(0..) {
        assert_eq!(client.produce("t", 0, batch.clone()), (0, offset));
    }
    // An idle store writes one more commit, which says that the last one is durable.
    wait("reads are beside no commits", || {
        lab.on(0, |shard| {
            let store = shard.store();
            store.wal().is_idle()
                && !store.wal().has_unstated()
                && !crate::shard::file_reads::is_disk_busy(shard)
        })
    });
    lab.perturbation.hold(Step::Read);
    let mut cold: Vec<Client> = (0..COLD_READS_MAX + 1).map(|_| lab.client()).collect();
    let ids: Vec<i32> = cold.iter_mut().map(|c| c.send(&fetch(0, 1, &[("t", 0, 0)]), FETCH)).collect();
    wait("as many read as may", || lab.perturbation.standing(Step::Read) == COLD_READS_MAX);
    for round in 0..20 {
        let end = BATCHES + round;
        let poll = client.send(&fetch(LONG_MS, 1, &[("t", 0, end)]), FETCH);
        assert_eq!(lab.client().produce("t", 0, record(&vec![round as u8; 1000])), (0, end));
        let answer = client.receive::<FetchRequest>(FETCH, poll);
        assert!(fetched(&answer).all(|(_, data)| data.records.as_ref().is_some_and(|r| r.len() > 1000)));
    }
    assert_eq!(lab.perturbation.standing(Step::Read), COLD_READS_MAX, "the tail is in memory");
    lab.perturbation.let_go(Step::Read);
    for (client, id) in cold.iter_mut().zip(ids) {
        let answer = client.receive::<FetchRequest>(FETCH, id);
        let records = fetched(&answer).next().and_then(|(_, data)| data.records.clone()).expect("records");
        assert_eq!(batches(records)[0].bytes[KEPT_FROM..], sent[0][KEPT_FROM..]);
    }
    // What they read took no place from what is new.
    let last = client.send(&fetch(0, 1, &[("t", 0, BATCHES)]), FETCH);
    lab.perturbation.hold(Step::Read);
    assert!(fetched(&client.receive::<FetchRequest>(FETCH, last)).all(|(_, data)| data.records.is_some()));
}

/// A broker whose topic `t` has batches of these sizes in the file of each partition, and none in memory.
fn with_old_records(data: &Path, partitions: i32, sizes: &[usize], settings: &[(&str, &str)]) -> Lab {
    let lab = Lab::over(data, 1, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", partitions, &[]);
    for partition in 0..partitions {
        for (size, offset) in sizes.iter().zip(0..) {
            assert_eq!(client.produce("t", partition, record(&vec![7; *size])), (0, offset));
        }
    }
    drop((client, lab));
    // What a start finds is in files.
    Lab::over(data, 1, settings, Perturbation::default())
}

/// Has a commit stand at the disk until it is let go: what is read meanwhile is read beside it. Gives the producer whose record
/// it holds, and its request.
fn hold_commit(lab: &Lab) -> (Client, i32) {
    let mut producer = lab.client();
    lab.perturbation.hold(Step::Commit);
    let append = producer.send(&produce(-1, &[("t", 0, record(b"new"))]), PRODUCE);
    wait("a commit is at the disk", || lab.on(0, |shard| shard.storage.commits_in_flight() > 0));
    (producer, append)
}

fn scheduled_bytes(lab: &Lab, class: background::Class) -> u64 {
    lab.on(0, move |shard| shard.shared.data_dirs.online()[0].device.stats(class).bytes)
}

/// A shard that sent from a mapping would block in a page fault, on a drive that may hang.
#[test]
fn readers_of_a_segment_share_one_scheduled_read_and_map_nothing() {
    for segment_bytes in ["1048576", "1073741824"] {
        let data = folder();
        let lab = Lab::over(data.path(), 1, &[], Perturbation::default());
        let (mut client, sent) = (lab.client(), record(&vec![7; 700_000]));
        client.create_topic("t", 1, &[("segment.bytes", segment_bytes)]);
        (0..2).for_each(|offset| assert_eq!(client.produce("t", 0, sent.clone()), (0, offset)));
        drop((client, lab));
        let lab = Lab::over(data.path(), 1, &[], Perturbation::default());
        let _producer = hold_commit(&lab);
        let mut readers: Vec<Client> = (0..8).map(|_| lab.client()).collect();
        let ids: Vec<i32> =
            readers.iter_mut().map(|it| it.send(&fetch(0, 1, &[("t", 0, 0)]), FETCH)).collect();
        for (reader, id) in readers.iter_mut().zip(ids) {
            let response = reader.receive::<FetchRequest>(FETCH, id);
            let records =
                fetched(&response).next().and_then(|(_, data)| data.records.clone()).expect("records");
            assert!(batches(records)[0].bytes[KEPT_FROM..] == sent[KEPT_FROM..]);
        }
        send_to_follower(&lab);
        wait("the copy is sent", || lab.on(0, |shard| shard.counters().replicated_bytes.get()) > 700_000);
        let scheduled =
            scheduled_bytes(&lab, background::Class::Read) + scheduled_bytes(&lab, background::Class::Copy);
        // The read of the header brings the batch's first page into the cache. A page has at most 64 KiB.
        let least = 700_000 - (64 << 10);
        assert!((least..1_500_000).contains(&scheduled), "{scheduled} bytes were read");
        let topics = data.path().join("topics");
        // A query of the page cache maps the file for a moment.
        wait("nothing is mapped", || {
            !std::fs::read_to_string("/proc/self/maps").unwrap().contains(topics.to_str().unwrap())
        });
        lab.perturbation.let_go(Step::Commit);
    }
}

/// Has the first old record of the topic read for a follower.
fn send_to_follower(lab: &Lab) {
    const MAX_BYTES: usize = 1 << 20;
    lab.on(0, |shard| {
        let all = shard.partitions();
        let ix = all.iter().find(|one| &*one.topic == "t").expect("the topic is there").ix;
        let plan = shard.store().plan_read(ix, 0, 1, MAX_BYTES);
        let ReadPlan::Cold(read) = plan else { panic!("what a start finds is in files") };
        let head = Head { slot: 0, mark: Mark { high_watermark: 0, log_start: 0 } };
        let read = FileRead { to: 0, head, ix, read, offset: 0, limit: 1, max_bytes: MAX_BYTES };
        begin_later(crate::shard::peers::files::read(Rc::clone(shard), read));
    });
}

/// Fetches one partition more than a shard reads at a time. The caller holds the reads.
fn occupy_readers(lab: &Lab) -> Client {
    let all: Vec<_> = (0..=COLD_READS_MAX as i32).map(|partition| ("t", partition, 0)).collect();
    let mut client = lab.client();
    client.send(&fetch(0, 1, &all), FETCH);
    wait("all permits are in use", || lab.perturbation.standing(Step::Read) == COLD_READS_MAX);
    client
}

#[test]
fn what_a_follower_copies_does_not_wait_behind_consumers() {
    let data = folder();
    let lab = with_old_records(data.path(), COLD_READS_MAX as i32 + 1, &[400_000], &[]);
    let _producer = hold_commit(&lab);
    lab.perturbation.hold(Step::Read);
    let _consumer = occupy_readers(&lab);
    send_to_follower(&lab);
    wait("a follower reads too", || lab.perturbation.standing(Step::Read) == COLD_READS_MAX + 1);
    lab.perturbation.let_go(Step::Read);
}

#[test]
fn nothing_more_is_read_for_a_client_that_has_gone() {
    let data = folder();
    let lab = with_old_records(data.path(), COLD_READS_MAX as i32 + 1, &[400_000], &[]);
    let _producer = hold_commit(&lab);
    lab.perturbation.hold(Step::Read);
    let client = occupy_readers(&lab);
    let before = scheduled_bytes(&lab, background::Class::Read);
    drop(client);
    wait("it has gone", || lab.on(0, |shard| shard.clients.connections.borrow().len()) == 1);
    lab.perturbation.let_go(Step::Read);
    wait("all of it is back", || lab.used(Class::Responses) == 0);
    assert_eq!(scheduled_bytes(&lab, background::Class::Read), before);
}

#[test]
fn who_reads_much_beside_commits_leaves_memory_to_those_who_read_the_tail() {
    const PARTITIONS: i32 = 6;
    let data = folder();
    // Less than two answers with something of every partition would hold.
    let settings = [("ringlog.budget.response.bytes", "10485760")];
    let lab = with_old_records(data.path(), PARTITIONS, &[900_000; 2], &settings);
    let (mut first, mut second, mut tail) = (lab.client(), lab.client(), lab.client());
    assert_eq!(tail.produce("t", 0, record(b"recent")), (0, 2));
    let _producer = hold_commit(&lab);
    lab.perturbation.hold(Step::Read);
    let all: Vec<_> = (0..PARTITIONS).map(|partition| ("t", partition, 0)).collect();
    let ids = [&mut first, &mut second].map(|client| client.send(&fetch(0, 1, &all), FETCH));
    wait("both are reading", || lab.used(Class::Responses) > 6 << 20);
    assert!(tail.fetch("t", 0, 2).records.is_some_and(|records| !records.is_empty()));
    lab.perturbation.let_go(Step::Read);
    let count = |(client, id): (&mut Client, i32)| {
        let answer = client.receive::<FetchRequest>(FETCH, id);
        let records = fetched(&answer).filter_map(|(_, data)| data.records.clone());
        records.map(|records| batches(records).len()).sum::<usize>()
    };
    let mut counts: Vec<usize> = [&mut first, &mut second].into_iter().zip(ids).map(count).collect();
    counts.sort_unstable();
    assert_eq!(counts, [2, 5], "half of the memory, and half of what this leaves");
}

#[test]
fn a_topic_that_is_not_made_keeps_nobody_from_the_others() {
    let lab = Lab::start(1, &[], Perturbation::default());
    let mut client = lab.client();
    client.create_topic("t", 1, &[]);
    lab.perturbation.hold(Step::Proposal);
    let wanted = ["t", "missing"].map(|name| MetadataRequestTopic::default().with_name(Some(topic(name))));
    let found = client.call(&MetadataRequest::default().with_topics(Some(wanted.into())), 8);
    assert_eq!((found.topics.len(), found.topics[0].error_code), (2, 0));
    client.call(&FindCoordinatorRequest::default(), 3);
}

#[test]
fn a_broker_one_of_whose_shards_is_stuck_is_not_live_until_it_goes_on() {
    let lab = Lab::start(2, &[], Perturbation::default());
    assert_eq!(lab.get("/health/live"), "HTTP/1.1 200 OK");
    let (go, gone) = mpsc::channel::<()>();
    lab.node().mailboxes[1].send(Message::Run(Box::new(move |_| _ = gone.recv())));
    wait("it is not live", || lab.get("/health/live").starts_with("HTTP/1.1 503"));
    // The other shard serves.
    lab.on(0, |_| ());
    drop(go);
    wait("it is live again", || lab.get("/health/live").starts_with("HTTP/1.1 200"));
}
