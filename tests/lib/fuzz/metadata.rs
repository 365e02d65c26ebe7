//! The metadata log: batches of records, the commands and replies that brokers exchange, and Raft's log and snapshot.

use super::seed;
use bytes::Bytes;
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::cluster::metadata::balancing::Reason;
use ringlog_machine::cluster::metadata::{
    Asked, Batch, Broker, BrokerState, Command, Endpoint, NewTopic, Origin, Partition, Record, Reply,
};
use ringlog_machine::cluster::security::acl::{Acl, PatternType};
use ringlog_machine::cluster::security::credential::ScramHash;
use ringlog_machine::control_plane::consensus::log::{LogRecord, Snapshot, Stored};
use ringlog_machine::control_plane::consensus::{Members, Peer};
use serde_json::json;
use uuid::Uuid;

/// The values of the input's first byte.
const RECORD: u8 = 0;
const BATCH: u8 = 1;
const COMMAND: u8 = 2;
const REPLY: u8 = 3;
const RAFT_LOG: u8 = 4;
const RAFT_SNAPSHOT: u8 = 5;
const GROUPS: u8 = 6;

const ID: Uuid = Uuid::from_u128(7);
const ORIGIN: Origin = Origin { node: 1, incarnation: ID, sequence: 5, low: 4 };

pub(super) fn run(input: &[u8]) -> bool {
    let [part, bytes @ ..] = input else { return false };
    match part % GROUPS {
        _ if *part == GROUPS => super::groups::run(bytes),
        RECORD => round_trip(bytes, |bytes| Record::decode(bytes).ok(), encode_record),
        BATCH => round_trip(bytes, |bytes| Batch::decode(bytes).ok(), Batch::encode),
        COMMAND => round_trip(bytes, |bytes| Asked::decode(bytes).ok(), |value| value.encode().into()),
        REPLY => round_trip(bytes, |bytes| Reply::decode(bytes).ok(), |value| value.encode().into()),
        RAFT_LOG => raft_log(bytes),
        _ => round_trip(bytes, |bytes| Snapshot::decode(&Bytes::copy_from_slice(bytes)), Snapshot::encode),
    }
}

/// Whatever decodes must encode to bytes that decode to the same value.
fn round_trip<T: PartialEq + std::fmt::Debug>(
    bytes: &[u8],
    decode: fn(&[u8]) -> Option<T>,
    encode: fn(&T) -> Vec<u8>,
) -> bool {
    let Some(value) = decode(bytes) else { return false };
    // A quota can be NaN, which differs from itself.
    if decode(bytes).as_ref() == Some(&value) {
        assert_eq!(decode(&encode(&value)), Some(value));
    }
    true
}

fn encode_record(record: &Record) -> Vec<u8> {
    let mut bytes = Vec::new();
    record.encode(&mut bytes);
    bytes
}

fn founded() -> Stored {
    Stored::founding(Members::founding(ID, &[Peer { node: 1, directory: ID }]), Bytes::from_static(b"image"))
}

/// Replays one commit of the Raft log, and returns the commit with which the next log file would start.
fn replay(body: &[u8]) -> Option<Vec<u8>> {
    let mut stored = founded();
    stored.replay(body).ok()?;
    assert!(LogRecord::all(body).is_some(), "`dump` reads what the broker replays");
    Some(stored.finish().ok()?.encode())
}

fn raft_log(body: &[u8]) -> bool {
    let Some(rewritten) = replay(body) else { return false };
    let again = replay(&rewritten).expect("a rewritten log replays");
    // Unknown protobuf fields have no fixed order, so the bytes may differ.
    assert_eq!(LogRecord::all(&again), LogRecord::all(&rewritten));
    true
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let records = records();
    let mut seeds: Vec<Vec<u8>> =
        records.iter().map(|record| seed(&[RECORD], &encode_record(record))).collect();
    seeds.push(seed(&[BATCH], &Batch { offset: 9, base: Some(8), timestamp_ms: 1, records }.encode()));
    let topic = NewTopic {
        name: "orders".to_owned(),
        assignments: vec![(0, vec![1, 2])],
        settings: vec![("retention.ms".to_owned(), Some("1".to_owned()))],
        ..NewTopic::default()
    };
    let commands = [
        Command::FormCluster { cluster_id: ID },
        Command::CreateTopics { topics: vec![topic], validate_only: false },
        Command::AllocateProducerIds,
        Command::StopBroker { id: 1, epoch: 2, comes_back: true },
    ];
    let commands = commands.into_iter().chain(nested_commands());
    seeds.extend(commands.map(|command| seed(&[COMMAND], &Asked { origin: ORIGIN, command }.encode())));
    let replies =
        [Reply::ProducerIds(Ok((0, 1_000))), Reply::Partitions(vec![("orders".to_owned(), Ok(()))])];
    seeds.extend(replies.map(|reply| seed(&[REPLY], &reply.encode())));
    // A record with an entry in protobuf: term 1, index 2, one byte of data.
    let entry = b"\x03\x07\0\0\0\x10\x01\x18\x02\x22\x01x";
    seeds.push(seed(&[RAFT_LOG], &[&founded().encode()[..], entry].concat()));
    seeds.push(seed(&[RAFT_SNAPSHOT], &founded().snapshot().expect("a founder has one").encode()));
    seeds.extend(super::groups::seeds().iter().map(|input| seed(&[GROUPS], input)));
    seeds.extend((0..64).filter_map(filled_record).map(|bytes| seed(&[RECORD], &bytes)));
    seeds
}

/// Commands with options, and with every shape of enum that the MessagePack decoder reads.
fn nested_commands() -> Vec<Command> {
    let report = |finding| json!({"topic": ID, "index": 0, "leader_epoch": 1, "finding": finding});
    let findings =
        [json!({"End": {"offset": 5, "last_epoch": 1}}), json!({"Compared": {"node": 2, "extends": true}})];
    let degradation = json!({
        "symptom": "drive_stalls", "lost_ms": 300, "peers_lost_ms": 1, "since_ms": 2, "probation_ms": 3, "is_demoted": true,
    });
    let entity = json!({"user": "Absent", "client_id": "Absent", "ip": {"Named": "::1"}});
    let quota = json!({"entity": entity, "values": [["ConnectionCreationRate", 3.0]]});
    let acl = Acl::example(PatternType::Literal, "t");
    let commands = json!([
        {"AlterSecurity": {"AlterRoles": [{"create": {"role": "ops", "members": ["User:a"]}}, {"delete": {"role": "a"}}]}},
        {"AlterSecurity": {"AlterAccess": {"roles": [], "create_acls": [acl], "delete_acls": [acl]}}},
        {"AlterSecurity": {"AlterQuotas": {"changes": [quota], "validate_only": false}}},
        {"SetHealth": {"subject": {"node": 1, "directory": ID}, "degradation": degradation}},
        {"CompareLogs": {"broker": 1, "epoch": 2, "reports": findings.map(report)}},
        {"MoveShards": [{"topic": ID, "index": 0, "partition_epoch": 1, "key": 2}]},
    ]);
    serde_json::from_value(commands).expect("they are commands")
}

/// A record of this kind whose fields are all ones or all zeros, if there is one. New kinds get a seed this way.
fn filled_record(kind: u8) -> Option<Vec<u8>> {
    let filled = |byte: u8| (0..128).map(move |length| seed(&[kind, 0], &vec![byte; length]));
    filled(1).chain(filled(0)).find(|bytes| Record::decode(bytes).is_ok())
}

fn records() -> Vec<Record> {
    let text = str::to_owned;
    let broker = Broker {
        id: 1,
        directory: ID,
        incarnation: ID,
        start: 2,
        epoch: 3,
        endpoints: vec![Endpoint { listener: text("INSIDE"), host: text("localhost"), port: 9092 }],
        rack: Some(text("a")),
        features: [(text("feature"), (1, 2))].into(),
        capacity: Capacity::default(),
        state: BrokerState::Unfenced,
        lost: [(ID, 0)].into(),
    };
    let partition = Partition {
        replicas: vec![1, 2, 3],
        isr: vec![1, 2],
        elr: Vec::new(),
        adding: vec![3],
        removing: vec![2],
        last_known_leader: None,
        leader: Some(1),
        leader_epoch: 4,
        partition_epoch: 5,
    };
    vec![
        Record::Cluster { id: ID },
        Record::Feature { name: text("feature"), level: 1 },
        Record::Broker(broker),
        Record::BrokerUnregistered { id: 2 },
        Record::BrokerEpochs { next: 4 },
        Record::Topic { id: ID, name: text("orders") },
        Record::Partition { topic: ID, index: 0, partition },
        Record::TopicSetting { topic: ID, name: text("retention.ms"), value: Some(text("1")) },
        Record::ShardKeys { topic: ID, first: 0, keys: vec![1, 40_000] },
        Record::Move { topic: ID, index: 0, reason: Reason::Drain, original: vec![1, 2] },
        Record::Credential { user: text("ann"), hash: ScramHash::Sha256, credential: None },
        Record::TopicDeleted { id: ID },
        Record::BrokerSetting { broker: Some(1), name: text("num.partitions"), value: None },
        Record::BrokerFailed { id: 2, at_ms: 3 },
        Record::Role { role: text("ops"), member: Some(text("User:ann")), exists: true },
        Record::ProducerIds { next: 1_000 },
        Record::Outcome { origin: ORIGIN, reply: Reply::Formed(Ok(())).encode() },
    ]
}
