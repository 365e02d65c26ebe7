//! What must not come again after a restart, however the process before ended: leader epochs and producer ids. And
//! what must go by time: the sequence numbers of producers that were quiet for long.

use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{FetchRequest, MetadataRequest, OffsetForLeaderEpochRequest};
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{FETCH, batch, fetch, fetched, record, topic};

const OUT_OF_ORDER: i16 = 45;
const FENCED_LEADER_EPOCH: i16 = 74;
const UNKNOWN_LEADER_EPOCH: i16 = 75;
const HOUR_MS: i64 = 3_600_000;

/// Ends a life: without or with notice.
fn end(broker: Broker, life: usize) {
    if life.is_multiple_of(2) { broker.kill() } else { broker.stop() }
}

/// The leader epoch that Metadata tells.
pub(crate) fn leader_epoch(client: &mut Client) -> i32 {
    let asked = MetadataRequestTopic::default().with_name(Some(topic("t")));
    let response = client.call(&MetadataRequest::default().with_topics(Some(vec![asked])), 12);
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.error_code, partition.leader_id.0), (0, 1));
    partition.leader_epoch
}

/// What a fetch is told that knows this leader epoch.
fn fetch_in_epoch(client: &mut Client, epoch: i32) -> i16 {
    let mut request: FetchRequest = fetch(0, 0, &[("t", 0, 0)]);
    request.topics[0].partitions[0].current_leader_epoch = epoch;
    let response = client.call(&request, FETCH);
    let (_, data) = fetched(&response).next().expect("one partition was asked for");
    data.error_code
}

#[test]
fn every_start_leads_in_a_new_epoch_and_fences_the_old_one() {
    let data = folder();
    let mut before = None;
    for life in 0..5 {
        let broker = Start::new(data.path()).ready();
        let mut client = broker.client();
        match before {
            None => client.create_topic("t", 1, &[]),
            Some(before) => {
                let epoch = leader_epoch(&mut client);
                assert!(epoch > before, "epoch {epoch} after {before}");
                assert_eq!(fetch_in_epoch(&mut client, before), FENCED_LEADER_EPOCH);
            }
        }
        let epoch = leader_epoch(&mut client);
        assert_eq!(client.produce("t", 0, record(b"x")), (0, life as i64));
        assert_eq!(fetch_in_epoch(&mut client, epoch), 0);
        assert_eq!(fetch_in_epoch(&mut client, epoch + 1), UNKNOWN_LEADER_EPOCH);
        let stored = client.read_all("t", 0, life as i64);
        let in_batch = i32::from_be_bytes(stored[0].bytes[12..16].try_into().unwrap());
        assert_eq!(in_batch, epoch, "a batch names the epoch that it was written in");
        before = Some(epoch);
        end(broker, life);
    }
}

/// The epoch that OffsetForLeaderEpoch finds for this one, and where it ends.
pub(crate) fn epoch_end(client: &mut Client, epoch: i32) -> (i32, i64) {
    let asked = OffsetForLeaderPartition::default().with_current_leader_epoch(-1).with_leader_epoch(epoch);
    let named = OffsetForLeaderTopic::default().with_topic(topic("t")).with_partitions(vec![asked]);
    let response = client.call(&OffsetForLeaderEpochRequest::default().with_topics(vec![named]), 4);
    let found = &response.topics[0].partitions[0];
    assert_eq!(found.error_code, 0);
    (found.leader_epoch, found.end_offset)
}

/// A consumer that was told of such an epoch would take it for one whose records are lost.
#[test]
fn an_epoch_in_which_nothing_was_written_ends_where_the_log_does() {
    const UNKNOWN: (i32, i64) = (-1, -1);
    let data = folder();
    let broker = Start::new(data.path()).ready();
    let mut client = broker.client();
    client.create_topic("t", 1, &[]);
    let wrote = leader_epoch(&mut client);
    assert_eq!(epoch_end(&mut client, wrote), (wrote, 0), "an empty log");
    assert_eq!(client.produce("t", 0, record(b"x")), (0, 0));
    broker.stop();
    let mut told = vec![wrote];
    for _ in 0..2 {
        let broker = Start::new(data.path()).ready();
        let mut client = broker.client();
        told.push(leader_epoch(&mut client));
        for epoch in &told {
            assert_eq!(epoch_end(&mut client, *epoch), (wrote, 1), "{epoch} of {told:?}");
        }
        let newest = told[told.len() - 1];
        assert_eq!([-1, newest + 1].map(|epoch| epoch_end(&mut client, epoch)), [UNKNOWN; 2]);
        broker.stop();
    }
}

#[test]
fn a_producer_id_is_given_out_once() {
    let data = folder();
    let mut last = -1;
    for life in 0..8 {
        let broker = Start::new(data.path()).shards(1 + life % 3).ready();
        if life % 3 == 2 {
            // What was given out is remembered also by a process that gives out none.
            end(broker, life);
            continue;
        }
        let mut clients: Vec<Client> = (0..3).map(|_| broker.client()).collect();
        let mut given: Vec<i64> = (0..30)
            .map(|n| clients[n % 3].producer_id())
            .map(|(id, epoch)| {
                assert_eq!(epoch, 0);
                id
            })
            .collect();
        given.sort_unstable();
        assert!(given[0] > last, "{} was given out when {last} had been", given[0]);
        assert!(given.is_sorted_by(|a, b| a < b), "{given:?}");
        last = given[given.len() - 1];
        end(broker, life);
    }
}

#[test]
fn sequence_numbers_are_forgotten_when_their_producer_was_quiet_for_long() {
    let data = folder();
    let start = |expiration_ms: i64| {
        let start = Start::new(data.path()).set("producer.id.expiration.ms", expiration_ms);
        start.set("log.retention.check.interval.ms", 1000).ready()
    };
    let broker = start(HOUR_MS);
    let mut client = broker.client();
    client.create_topic("t", 1, &[("retention.ms", "-1")]);
    let (id, epoch) = client.producer_id();
    let old = ringlog_platform::clock::wall_ms() - 2 * HOUR_MS;
    let sent = |sequence| batch(&[b"x"], old, Some((id, epoch, sequence)));
    assert_eq!(client.produce("t", 0, sent(0)), (0, 0));
    broker.kill();
    let broker = start(HOUR_MS);
    let mut client = broker.client();
    assert_eq!(client.produce("t", 0, sent(7)).0, OUT_OF_ORDER, "remembered, however old its record is");
    assert_eq!(client.produce("t", 0, sent(0)), (0, 0), "a duplicate");
    broker.stop();
    let broker = start(1);
    let mut client = broker.client();
    // Only a producer that is not remembered may go on anywhere.
    eventually("it is forgotten", || client.produce("t", 0, sent(7)).0 == 0);
    assert_eq!(client.read_all("t", 0, 0).len(), 2);
    broker.stop();
}

/// The voters end before the controller can note it, as when all brokers get SIGTERM at once.
#[test]
fn the_last_broker_does_not_wait_for_voters_that_have_stopped() {
    let mut cluster = Cluster::start_with(3, &["broker.session.timeout.ms=600000"]);
    cluster.agreed();
    let [first, second, mut last] = [1, 2, 3].map(|id| cluster.take(id));
    [&first, &second].iter().for_each(|broker| broker.signal("STOP"));
    last.signal("TERM");
    last.wait_stderr("stopping", 1);
    [first, second].into_iter().for_each(Broker::kill);
    assert!(last.wait().success());
    assert!(last.stderr().contains("stopping without a handover"), "{}", last.stderr());
}
