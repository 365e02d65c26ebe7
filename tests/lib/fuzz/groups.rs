//! The records of consumer, share and streams groups in `__consumer_offsets`, and the subscriptions and assignments of classic members.

use ringlog_machine::coordinators::group::parse_consumer_protocol;
use ringlog_machine::coordinators::membership::record_to_json;
use ringlog_machine::coordinators::share::state::decode_record;

/// The input is the length of a key (u8), the key and a value. Without a key, the value is a member's.
pub(super) fn run(input: &[u8]) -> bool {
    let [length, rest @ ..] = input else { return false };
    match rest.split_at_checked(usize::from(*length)) {
        None => false,
        Some(([], value)) => parse_consumer_protocol(value),
        Some((key, value)) => {
            record_to_json(key, Some(value)).is_some() || decode_record(key, Some(value)).is_ok()
        }
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let record = |key: &[u8], value: &[u8]| [&[key.len() as u8][..], key, value].concat();
    // Behind the version, 1 is an empty string or list.
    let value = [&[0, 0][..], &[1; 20]].concat();
    let membership = [3, 5, 6, 7, 8, 10, 11, 12, 13, 14, 16, 17, 20, 21]
        .map(|kind| record(&[0, kind, 0, 1, b'g', 0, 1, b'm'], &value));
    let share_key = [&20_000i16.to_be_bytes()[..], b"\0\x01g", &[0; 20]].concat();
    let subscription = [&b"\0\x03\0\0\0\x01\0\x01t"[..], &[0; 14]].concat();
    // A streams member with an endpoint, its tasks, and a topology.
    let topology = [
        &b"\0\0\0\0\0\x07\x02\x02\x30\x02\x02t\x01\x02\x02l\0\0\0\0\0\x03\x02\x02k\x02"[..],
        b"v\0\0\x02\x02s\x02\x02r\0\0\0\x02\0\0\x01\0\x02\x02\0\0\x01\x02\0\0\0\0\0",
    ]
    .concat();
    let tasks = [
        &b"\0\0\0\0\0\x04\0\0\0\x03\x03\x02\x02\x30\x02\0\0\0\x01"[..],
        b"\x01\0\x05\x02\0\0\0\x02\x02\x02\x31\x02\0\0\0\x03\0\x01\x01\x01\x01\0",
    ]
    .concat();
    let member = b"\0\0\x02i\0\x02c\x02h\0\0\0\x06\0\0\0\x07\x02p\x01\x02e\0P\0\x02\x02k\x02v\0\0";
    let streams = [(19, &member[..]), (22, &tasks), (23, &topology)]
        .map(|(kind, value)| record(&[0, kind, 0, 1, b'g', 0, 1, b'm'], value));
    membership
        .into_iter()
        .chain(streams)
        .chain([record(&share_key, &[0; 70]), record(&[], &subscription)])
        .collect()
}
