//! The peer port: the frames and messages of the control plane, Raft's frames inside them, and replication frames.

use super::{put_u32, seed};
use bytes::Bytes;
use ringlog_machine::control_plane::consensus;
use ringlog_machine::data_plane::call::Address;
use ringlog_machine::data_plane::call::repair::RepairCall;
use ringlog_machine::data_plane::call::share::{Load, Route, ShareCall};
use ringlog_net::peer::{
    Answer, Decoder, Expect, Frame, FrameError, HEAD_BYTES, Hello, Identity, Message, Refusal, RefusalReason,
    Request, Stream, VERSION_HIGHEST, VERSIONS, Welcome,
};
use ringlog_server::reencode_replication_frame;
use ringlog_storage::PartitionKey;
use serde_json::json;
use uuid::Uuid;

/// The states of a control plane connection, by the first byte of the input.
const STATES: [Expect; 4] = [
    Expect::Hello,
    Expect::HelloAnswer,
    Expect::Open { stream: Stream::Raft, version: VERSION_HIGHEST },
    Expect::Open { stream: Stream::Requests, version: VERSION_HIGHEST },
];
/// As the first byte: a replication connection.
const REPLICATION: u8 = 4;

const REPLICATION_HEAD_BYTES: usize = 12;
/// The kind of replication frame whose checksum covers only its mark.
const RECORDS: u32 = 8;
const MARK_BYTES: usize = 24;
const FORWARD: u32 = 18;
const REPAIR: u32 = 19;

/// The input is the connection's state and one frame.
pub(super) fn run(input: &[u8]) -> bool {
    let [state, bytes @ ..] = input else { return false };
    match STATES.get(usize::from(state % (REPLICATION + 1))) {
        Some(expect) => control(*expect, bytes),
        None => replication(bytes),
    }
}

fn control(expect: Expect, bytes: &[u8]) -> bool {
    if bytes.len() < HEAD_BYTES {
        assert!(!decode(expect, bytes, 1).is_ok_and(|frames| !frames.is_empty()));
        return false;
    }
    // First with the length that the input claims, then with the true one.
    let mut sealed = bytes.to_vec();
    seal(&mut sealed);
    assert_eq!(decode(expect, &sealed, 7), decode(expect, &sealed, usize::MAX), "reads may end anywhere");
    put_u32(&mut sealed, 12, (bytes.len() - HEAD_BYTES) as u32);
    seal(&mut sealed);

    let Ok(mut frames) = decode(expect, &sealed, usize::MAX) else { return false };
    let Ok(message) = Message::open(frames.pop().expect("the frame is complete")) else { return false };
    let again = decode(expect, &encode(&message), usize::MAX).expect("an encoded message is a frame");
    assert!(again.into_iter().map(Message::open).eq([Ok(message.clone())]));
    if let Message::Raft(frame) = &message {
        // `peek` decodes every kind of frame, and returns a value only for Raft's own messages.
        assert!(consensus::peek(frame).is_none() || frame[0] == 1);
    }
    true
}

fn seal(frame: &mut [u8]) {
    put_u32(frame, 24, crc32fast::hash(&frame[HEAD_BYTES..]));
    put_u32(frame, 4, crc32fast::hash(&frame[8..HEAD_BYTES]));
}

/// The frames of a stream that arrives in reads of `read_bytes`.
fn decode(expect: Expect, bytes: &[u8], read_bytes: usize) -> Result<Vec<Frame>, FrameError> {
    let (mut decoder, mut frames) = (Decoder::new(expect), Vec::new());
    for mut read in bytes.chunks(read_bytes) {
        while let Some(frame) = decoder.feed(&mut read)? {
            frames.push(frame);
        }
    }
    Ok(frames)
}

fn encode(message: &Message) -> Vec<u8> {
    let encoded = message.encode(VERSION_HIGHEST);
    [&encoded.head[..], &encoded.body].concat()
}

fn replication(bytes: &[u8]) -> bool {
    if let Some(again) = reencode_replication_frame(bytes) {
        assert!(bytes.starts_with(&again) || is_repair_call(bytes));
    }
    let Some((head, body)) = bytes.split_at_checked(REPLICATION_HEAD_BYTES) else { return false };
    let is_records = head[4..8] == RECORDS.to_le_bytes();
    let covered = if is_records { &body[..body.len().min(MARK_BYTES)] } else { body };
    let mut sealed = bytes.to_vec();
    put_u32(&mut sealed, 0, body.len() as u32);
    let crc = crc32fast::hash(&[&sealed[..8], covered].concat());
    put_u32(&mut sealed, 8, crc);

    let Some(again) = reencode_replication_frame(&sealed) else { return false };
    assert!(again == sealed || is_repair_call(&sealed));
    assert_eq!(reencode_replication_frame(&again).as_ref(), Some(&again));
    assert_eq!(reencode_replication_frame(&sealed[..sealed.len() - 1]), None);
    true
}

/// Repair calls are MessagePack, which has several encodings of one value.
fn is_repair_call(frame: &[u8]) -> bool {
    let has_kind = |at: usize, kind: u32| frame[at..].starts_with(&kind.to_le_bytes());
    has_kind(4, REPAIR) || (has_kind(4, FORWARD) && has_kind(REPLICATION_HEAD_BYTES + 4, REPAIR))
}

fn repair_calls(id: Uuid) -> Vec<RepairCall> {
    let request = |purpose| {
        json!({
            "from": {"node": 1, "shard": 2}, "node": 3, "ticket": [id, 4], "topic": id, "partition": 0, "offset": 5,
            "purpose": purpose,
        })
    };
    let (fetch, verify) = (request(json!({"Fetch": {"max_bytes": 6}})), request(json!("Verify")));
    let calls = json!([
        {"Request": fetch}, {"Response": [fetch, {"Batches": [1, 2]}]}, {"Response": [verify, {"Verified": 7}]},
    ]);
    serde_json::from_value(calls).expect("they are calls")
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let id = Uuid::from_u128(7);
    let identity =
        Identity { node_id: 1, cluster_id: Some(id), directory: id, incarnation: id, broker_epoch: Some(3) };
    let hello = Hello {
        identity,
        versions: VERSIONS,
        metadata: VERSIONS,
        stream: Stream::Raft,
        expected_node_id: Some(2),
        shard: 0,
        shards: 2,
    };
    let body = Bytes::from_static(b"body");
    let mut messages = vec![
        (0, Message::Hello(hello)),
        (1, Message::Welcome(Welcome { identity, version: VERSION_HIGHEST, shard: 1, shards: 2 })),
        (1, Message::Refusal(Refusal { identity, reason: RefusalReason::NotReady })),
        (2, Message::Ping(1)),
        (2, Message::Pong(1)),
        // An append response in protobuf.
        (2, Message::Raft(Bytes::from_static(b"\x01\x08\x04\x10\x02\x18\x03\x20\x05\x30\x09"))),
        (3, Message::Request(1, Request { code: 1, version: 1, timeout_ms: 100, body: body.clone() })),
        (3, Message::Answer(1, Answer { error: 0, body })),
    ];
    // The other kinds of Raft frames, by the size of their fields.
    for (kind, bytes) in [(2, 16), (3, 32), (4, 40), (5, 17), (6, 16), (7, 16), (8, 8), (9, 64)] {
        messages.push((2, Message::Raft(seed(&[kind], &vec![0; bytes]).into())));
    }
    let control = messages.iter().map(|(state, message)| seed(&[*state], &encode(message)));
    // The size of a body of each kind of replication frame, except for calls.
    let sizes = (1..).zip([52, 8, 24, 24, 36, 24, 8, 100, 16, 16, 16]).chain([
        (13, 20),
        (14, 36),
        (16, 26),
        (17, 16),
    ]);
    let route = Route { from: Address { node: 1, shard: 2 }, coordinator: 3, group: "g".into() };
    let load = Load { key: PartitionKey { topic: id, partition: 0 }, leader_epoch: 4, ticket: 5 };
    let share_call = (15, ShareCall::Load(route, vec![load]).encode().to_vec());
    let forward = (FORWARD, seed(&[3, 0, 0, 0, 15, 0, 0, 0], &share_call.1));
    let bodies = sizes.map(|(kind, bytes)| (kind, vec![1; bytes])).chain([share_call, forward]);
    let bodies = bodies.chain(repair_calls(id).into_iter().map(|call| (REPAIR, call.encode())));
    let replication = bodies.map(|(kind, body)| {
        let mut frame = seed(&[1; REPLICATION_HEAD_BYTES], &body);
        put_u32(&mut frame, 4, kind);
        seed(&[REPLICATION], &frame)
    });
    control.chain(replication).collect()
}
