//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup. This codec is independent of the
//! coordinator's.

use bytes::{Buf, BufMut, Bytes};
use std::collections::{BTreeMap, BTreeSet};

/// The first version whose subscription has the owned partitions.
const VERSION: i16 = 1;
const NO_USER_DATA: i32 = -1;

/// Classic members know topics only by name.
pub(super) type NamedPartitions = BTreeSet<(String, i32)>;

pub(super) fn encode_subscription(topics: &[String], owned: &NamedPartitions) -> Bytes {
    let mut out = VERSION.to_be_bytes().to_vec();
    out.put_i32(topics.len() as i32);
    topics.iter().for_each(|topic| put_string(&mut out, topic));
    out.put_i32(NO_USER_DATA);
    put_partitions(&mut out, owned);
    out.into()
}

pub(super) fn decode_subscription(mut bytes: &[u8]) -> (Vec<String>, NamedPartitions) {
    assert_eq!(bytes.get_i16(), VERSION);
    let topics = (0..bytes.get_i32()).map(|_| get_string(&mut bytes)).collect();
    assert_eq!(bytes.get_i32(), NO_USER_DATA);
    (topics, get_partitions(bytes))
}

pub(super) fn encode_assignment(partitions: &NamedPartitions) -> Bytes {
    let mut out = VERSION.to_be_bytes().to_vec();
    put_partitions(&mut out, partitions);
    out.put_i32(NO_USER_DATA);
    out.into()
}

/// A member that the leader has left out gets no bytes.
pub(super) fn decode_assignment(bytes: &[u8]) -> NamedPartitions {
    bytes.get(size_of_val(&VERSION)..).map(get_partitions).unwrap_or_default()
}

fn put_string(out: &mut Vec<u8>, text: &str) {
    out.put_u16(text.len() as u16);
    out.put_slice(text.as_bytes());
}

fn get_string(bytes: &mut &[u8]) -> String {
    let length = usize::from(bytes.get_u16());
    String::from_utf8(bytes.copy_to_bytes(length).into()).expect("topic names are text")
}

fn put_partitions(out: &mut Vec<u8>, partitions: &NamedPartitions) {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (topic, index) in partitions {
        topics.entry(topic).or_default().push(*index);
    }
    out.put_i32(topics.len() as i32);
    for (topic, indexes) in topics {
        put_string(out, topic);
        out.put_i32(indexes.len() as i32);
        indexes.into_iter().for_each(|index| out.put_i32(index));
    }
}

fn get_partitions(mut bytes: &[u8]) -> NamedPartitions {
    let mut partitions = NamedPartitions::new();
    for _ in 0..bytes.get_i32() {
        let topic = get_string(&mut bytes);
        partitions.extend((0..bytes.get_i32()).map(|_| (topic.clone(), bytes.get_i32())));
    }
    partitions
}
