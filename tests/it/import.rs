//! The broker's side of an import, on the raw client.

use crate::export::call_raw;
use crate::replication::{state, whole};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::NewTopic;
use ringlog_machine::data_plane::import::codec;
use ringlog_machine::data_plane::import::request::{
    Action, Append, Change, Changed, ImportPartition, ImportRequest, Kind, Run, Source,
};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use ringlog_tests::broker::{Broker, Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{produce, record};

const IMPORT: i16 = 20_003;
const ALTER_IMPORTS: i16 = 20_004;

/// Retries while a new cluster raises its level, or elects a controller.
fn change(client: &mut Client, change: &Change) -> Run {
    let mut changed: Changed = Ok(Vec::new());
    eventually("the change is decided", || {
        changed =
            serde_json::from_slice(&call_raw(client, ALTER_IMPORTS, &serde_json::to_vec(change).unwrap()))
                .unwrap();
        changed.is_ok()
    });
    changed.unwrap().remove(0).unwrap()
}

fn create(client: &mut Client, partitions: i32, replication_factor: i16) -> Run {
    let settings = vec![("retention.ms".into(), Some("-1".into()))];
    let topic =
        NewTopic { name: "t".into(), partitions, replication_factor, settings, ..NewTopic::default() };
    let source = Source {
        kind: Kind::Mirror,
        cluster_id: "old".into(),
        topic_id: uuid::Uuid::nil(),
        point: String::new(),
    };
    change(client, &Change::Create { topics: vec![(topic, source)], validate_only: false })
}

/// Two records of an open transaction.
fn append(expected_end: i64, log_start: i64, base: i64, value_bytes: usize) -> Action {
    let mut builder = BatchBuilder::new(Codec::None).producer(0, 0, 0).transactional(true, false);
    (0..2).for_each(|_| builder.push(1, None, Some(&vec![1; value_bytes]), &[]));
    Action::Append(Append { expected_end, log_start, end_offset: 0, records: builder.build(base, 9).into() })
}

/// The same action for the first `count` partitions.
fn body(Run { topic, run }: Run, count: i32, action: &Action) -> Vec<u8> {
    let of =
        |partition| ImportPartition { key: PartitionKey { topic, partition }, run, action: action.clone() };
    codec::encode_request(&ImportRequest { timeout_ms: 5_000, partitions: (0..count).map(of).collect() })
        .concat()
}

fn ends(body: &[u8]) -> Vec<Result<i64, ErrorCode>> {
    let results = codec::decode_response(body).unwrap().0.into_iter();
    results.map(|result| result.map(|it| it.end_offset).map_err(|error| error.code)).collect()
}

/// Creates the open topic `t` with these batches, which are not validated.
pub fn import_batches(broker: &Broker, batches: Vec<u8>) {
    let client = &mut broker.client();
    let run = create(client, 1, 1);
    let action = Action::Append(Append { records: batches.into(), ..Append::default() });
    eventually("the batches are stored", || {
        ends(&call_raw(client, IMPORT, &body(run, 1, &action)))[0].is_ok()
    });
    let run = change(client, &Change::Stop(vec![run.topic]));
    change(client, &Change::Seal(vec![run]));
    change(client, &Change::Open(vec![(run, 0)]));
    eventually("the topic is open", || client.list_offset("t", 0, -1).2 > 0);
}

#[test]
fn pipelined_requests_keep_their_order_across_shards_and_the_topic_explains_itself() {
    let data = folder();
    let broker = Start::new(data.path()).shards(2).set("ringlog.request.max.bytes", 65_536).ready();
    let client = &mut broker.client();
    let run = create(client, 4, 1);
    for step in 0..10 {
        let action = append(3 * step, 1, 3 * step + 1, if step % 5 == 0 { 600_000 } else { 1 });
        let frame = [&IMPORT.to_be_bytes()[..], &[0; 8], &body(run, 4, &action)].concat();
        client.send_raw(&[&u32::try_from(frame.len()).unwrap().to_be_bytes()[..], &frame].concat()).unwrap();
    }
    for step in 1..=10 {
        assert_eq!(ends(&client.read_frame().unwrap()[4..]), [Ok(3 * step); 4]);
    }
    assert_eq!(
        ends(&call_raw(client, IMPORT, &body(run, 5, &Action::Probe)))[4],
        Err(ErrorCode::UNKNOWN_TOPIC_ID)
    );

    let refused = client.call(&produce(1, &[("t", 0, record(b"new"))]), 9);
    let message = refused.responses[0].partition_responses[0].error_message.as_ref().unwrap();
    assert!(message.contains("ringlog migrate cutover"), "{message}");
    let described = broker.cli(&["topic", "describe", "t", "--json"]).done().json();
    assert_eq!(described["topics"][0]["import"]["source_cluster_id"], "old");
    let open = broker.cli(&["transaction", "describe", "--topic", "t", "--json"]).done().json();
    assert_eq!(open["transactions"][0]["hanging"], false);
}

#[test]
fn a_log_at_a_huge_offset_is_finished_by_the_next_leader_and_copied_to_the_old_one() {
    const BASE: i64 = 100_000_000_000;
    let mut cluster = Cluster::start(3);
    let run = create(&mut cluster.client(1), 1, 3);
    // Returns the leader, once it has confirmed the log end.
    let import = |cluster: &Cluster, run: Run, action: Action, end: i64| {
        let mut leader = -1;
        eventually("the leader accepts the import", || {
            leader = state(cluster, cluster.ids()[0], "t").0;
            cluster.ids().contains(&leader)
                && ends(&call_raw(&mut cluster.client(leader), IMPORT, &body(run, 1, &action))) == [Ok(end)]
        });
        leader
    };
    whole(&cluster, "t");
    let first = import(&cluster, run, append(0, BASE + 1, BASE, 10), BASE + 2);
    cluster.take(first).kill();
    let second = import(&cluster, run, append(BASE + 2, 0, BASE + (1 << 33), 10), BASE + (1 << 33) + 2);
    let (client, end) = (&mut cluster.client(second), BASE + (1 << 33) + 3);
    let run = change(client, &Change::Stop(vec![run.topic]));
    change(client, &Change::Seal(vec![run]));
    import(&cluster, run, Action::Abort, end);
    change(client, &Change::Open(vec![(run, 9)]));

    cluster.start_again(&[first]);
    let client = &mut cluster.client(whole(&cluster, "t"));
    assert_eq!(client.produce("t", 0, record(b"new")), (0, end));
    let fetched = client.fetch("t", 0, BASE + 1);
    assert_eq!((fetched.log_start_offset, fetched.last_stable_offset), (BASE + 1, end + 1));
    let stored = client.read_all("t", 0, BASE + 1);
    let with_records = stored.iter().filter(|batch| batch.bytes.len() > ringlog_storage::batch::HEADER_BYTES);
    assert_eq!(with_records.map(|batch| batch.base).collect::<Vec<_>>(), [BASE, end - 3, end - 1, end]);
}
