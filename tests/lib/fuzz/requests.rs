//! Requests from clients: framing, the header and the guard; Ringlog's decoders of Produce and Fetch. Both targets compare
//! with `kafka-protocol`.

use super::seed;
use bytes::Bytes;
use kafka_protocol::messages;
use ringlog_net::fetch::{FetchPartition, FetchRequest};
use ringlog_net::frame::{self, FrameLimits, RequestHead, Scan};
use ringlog_net::guard;
use ringlog_net::produce::ProduceRequest;
use ringlog_test_support::requests;
use ringlog_test_support::source::Gen;
use ringlog_wire::{Cause, GuardError, TopicRef};
use uuid::Uuid;

const LIMITS: FrameLimits = FrameLimits { produce_bytes_max: 1 << 20, other_bytes_max: 1 << 16 };
/// Short seeds make more of the mutations hit a length or a count.
const SEED_BYTES_MAX: usize = 1_000;
/// The first version of Produce and of Fetch that names topics by id.
const TOPIC_IDS_SINCE: i16 = 13;

/// The input is a request without its length.
pub(super) fn run_guard(input: &[u8]) -> bool {
    match frame::scan(input, &LIMITS) {
        Ok(Scan::Need(bytes)) => {
            assert!(input.len() < bytes && bytes <= frame::LENGTH_BYTES + LIMITS.produce_bytes_max);
        }
        Ok(Scan::Frame { len }) => assert!(len <= input.len()),
        Err(_) => {}
    }
    let Ok(head) = RequestHead::parse(input) else { return false };
    if let (Some(valid_start), Some(whole)) = (head.client_id, frame::client_id(input)) {
        assert!(whole.starts_with(valid_start));
    }
    let (key, version, body) = (head.api_key, head.api_version, &input[head.body_at..]);
    match guard::check(key, version, body) {
        Ok(_) => {
            let library = requests::guarded(key, version, Bytes::copy_from_slice(body));
            assert_eq!(library, Ok(()), "the library decodes what the guard accepts");
            true
        }
        Err(GuardError { cause: Cause::NotUtf8, .. }) => {
            let Ok(repaired) = guard::repair_strings(key, version, body) else { return false };
            let cause = requests::guarded(key, version, repaired.into()).err().map(|error| error.cause);
            assert!(!matches!(cause, Some(Cause::NotUtf8 | Cause::Library)), "after the repair: {cause:?}");
            cause.is_none()
        }
        Err(_) => false,
    }
}

pub(super) fn guard_seeds() -> Vec<Vec<u8>> {
    let request = |(key, version): (i16, i16)| {
        let tags: &[u8] = if guard::is_flexible(key, version) { &[0] } else { &[] };
        let head = [&key.to_be_bytes()[..], &version.to_be_bytes(), b"\0\0\0\x07\0\x02id", tags].concat();
        seed(&head, &body(key, version, 0))
    };
    versions().map(request).collect()
}

/// The input is the API key and the version, one byte each, and the body.
pub(super) fn run_produce_fetch(input: &[u8]) -> bool {
    let [key, version, body @ ..] = input else { return false };
    let (key, version) = (i16::from(key % 2), i16::from(*version));
    let ours = if key == guard::PRODUCE { produce(version, body) } else { fetch(version, body) };
    match guard::check(key, version, body) {
        Ok(_) => assert_eq!(ours, Ok(()), "the decoder accepts what the guard accepts"),
        // These limits bound the library's memory, and the decoders allocate nothing.
        Err(GuardError { cause: Cause::TooMuchMemory | Cause::TooMany { .. }, .. }) => {}
        Err(error) => assert!(ours.is_err(), "only the guard refuses: {error}"),
    }
    ours.is_ok()
}

pub(super) fn produce_fetch_seeds() -> Vec<Vec<u8>> {
    let hot = versions().filter(|(key, _)| [guard::PRODUCE, guard::FETCH].contains(key));
    let variants = |(key, version): (i16, i16)| {
        [0, 1, 2].map(|n| seed(&[key as u8, version as u8], &body(key, version, n)))
    };
    hot.flat_map(variants).collect()
}

fn versions() -> impl Iterator<Item = (i16, i16)> {
    guard::served().flat_map(|api| (api.min..=api.max).map(move |version| (api.key, version)))
}

/// A short random body. Each `variant` gives another one.
fn body(key: i16, version: i16, variant: u64) -> Vec<u8> {
    let state =
        (variant << 32 | (key as u64) << 16 | (version as u64) << 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut source = Gen::new(state, guard::is_flexible(key, version));
    loop {
        let body = requests::encoded(key, version, &mut source);
        if body.len() <= SEED_BYTES_MAX {
            return body;
        }
    }
}

fn topic_ref(version: i16, name: &str, id: Uuid) -> TopicRef<'_> {
    if version >= TOPIC_IDS_SINCE { TopicRef::Id(id) } else { TopicRef::Name(name) }
}

fn produce(version: i16, body: &[u8]) -> Result<(), GuardError> {
    let ours = ProduceRequest::decode(version, body)?;
    let partitions: usize = ours.topics().map(|topic| topic.partitions.count()).sum();
    assert_eq!(partitions, ours.partition_count as usize);
    let Ok(theirs) = guard::decode::<messages::ProduceRequest>(version, Bytes::copy_from_slice(body)) else {
        return Ok(());
    };
    assert_eq!(ours.transactional_id, theirs.transactional_id.as_ref().map(|id| id.as_str()));
    assert_eq!((ours.acks, ours.timeout_ms), (theirs.acks, theirs.timeout_ms));
    assert_eq!(ours.topics().len(), theirs.topic_data.len());
    for (ours, theirs) in ours.topics().zip(&theirs.topic_data) {
        assert_eq!(ours.topic, topic_ref(version, theirs.name.as_str(), theirs.topic_id));
        let theirs = theirs.partition_data.iter().map(|data| (data.index, data.records.as_deref()));
        assert!(ours.partitions.map(|partition| (partition.index, partition.records)).eq(theirs));
    }
    Ok(())
}

fn fetch(version: i16, body: &[u8]) -> Result<(), GuardError> {
    let ours = FetchRequest::decode(version, body)?;
    let partitions: usize = ours.topics().map(|topic| topic.partitions.count()).sum();
    assert_eq!(partitions, ours.partition_count as usize);
    let Ok(theirs) = guard::decode::<messages::FetchRequest>(version, Bytes::copy_from_slice(body)) else {
        return Ok(());
    };
    assert_eq!(
        (ours.max_wait_ms, ours.min_bytes, ours.max_bytes, ours.isolation_level),
        (theirs.max_wait_ms, theirs.min_bytes, theirs.max_bytes, theirs.isolation_level)
    );
    assert_eq!((ours.session_id, ours.session_epoch), (theirs.session_id, theirs.session_epoch));
    assert_eq!((ours.cluster_id, ours.rack_id), (theirs.cluster_id.as_deref(), theirs.rack_id.as_str()));
    assert_eq!(ours.topics().len(), theirs.topics.len());
    for (ours, theirs) in ours.topics().zip(&theirs.topics) {
        assert_eq!(ours.topic, topic_ref(version, theirs.topic.as_str(), theirs.topic_id));
        let theirs = theirs.partitions.iter().map(|partition| FetchPartition {
            partition: partition.partition,
            current_leader_epoch: partition.current_leader_epoch,
            fetch_offset: partition.fetch_offset,
            last_fetched_epoch: partition.last_fetched_epoch,
            log_start_offset: partition.log_start_offset,
            partition_max_bytes: partition.partition_max_bytes,
            replica_directory_id: partition.replica_directory_id,
            high_watermark: partition.high_watermark,
        });
        assert!(ours.partitions.eq(theirs));
    }
    assert_eq!(ours.forgotten_topics().len(), theirs.forgotten_topics_data.len());
    for (ours, theirs) in ours.forgotten_topics().zip(&theirs.forgotten_topics_data) {
        assert_eq!(ours.topic, topic_ref(version, theirs.topic.as_str(), theirs.topic_id));
        assert!(ours.partitions.eq(theirs.partitions.iter().copied()));
    }
    Ok(())
}
