//! Small conversions between the machines' types and those of `kafka-protocol`.

use kafka_protocol::messages::{BrokerId, GroupId, TopicName};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Image};
use ringlog_machine::coordinators::group::{NO_TOPIC_ID, TopicErrors};
use uuid::Uuid;

/// Text on the wire. An error message that quotes a long string is truncated to the most that a string can hold.
pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text[..text.floor_char_boundary(i16::MAX as usize)].to_owned())
}

/// Optional text on the wire.
pub(super) fn some_text(value: Option<&str>) -> Option<StrBytes> {
    value.map(text)
}

/// Optional text from the wire.
pub(super) fn owned(value: Option<&StrBytes>) -> Option<String> {
    value.map(|text| text.as_str().to_owned())
}

/// A topic's name on the wire.
pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

/// A topic's id as coordinators keep it; zeros where there is no such topic.
pub(super) fn topic_id(image: &Image, name: &str) -> [u8; 16] {
    image.topic_id(name).map_or(NO_TOPIC_ID, Uuid::into_bytes)
}

/// A group's id on the wire.
pub(super) fn group_id(group: &str) -> GroupId {
    GroupId(text(group))
}

/// Node ids on the wire.
pub(super) fn broker_ids(ids: &[i32]) -> Vec<BrokerId> {
    ids.iter().copied().map(BrokerId).collect()
}

/// Code and message of an outcome.
pub(super) fn outcome<T>(result: &Result<T, ApiError>) -> (i16, Option<StrBytes>) {
    match result {
        Ok(_) => (ErrorCode::NONE.0, None),
        Err(error) => (error.code.0, Some(text(&error.message))),
    }
}

/// What a group's coordinator says of each partition, in its order.
pub(super) fn partition_results<'a>(
    topics: impl Iterator<Item = &'a TopicErrors>,
) -> impl Iterator<Item = Result<(), ErrorCode>> {
    let codes = topics.flat_map(|topic| topic.partitions.iter().map(|(_, code)| *code));
    codes.map(|code| if code.is_error() { Err(code) } else { Ok(()) })
}
