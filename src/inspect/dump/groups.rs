//! The records of consumer, share and streams groups in `__consumer_offsets`.

use ringlog_machine::cluster::metadata::id_text;
use ringlog_machine::coordinators::membership::record_to_json;
use ringlog_machine::coordinators::share::state::{ShareStates, decode_record};
use ringlog_machine::data_plane::call::share::Stored;
use serde_json::{Value, json};

/// Returns `None` for any other record.
pub(super) fn decode(key: &[u8], value: Option<&[u8]>) -> Option<Value> {
    if !ShareStates::owns_key(key) {
        return record_to_json(key, value);
    }
    let (group, partition, stored) = decode_record(key, value).ok()?;
    let state = stored.map(|Stored { version, snapshot, initial_partitions, written_epoch }| {
        let ranges = snapshot.ranges.iter().map(|range| {
            json!({ "first_offset": range.first, "last_offset": range.last, "state": format!("{:?}", range.state),
                "delivery_count": range.delivery_count })
        });
        json!({ "leader_epoch": version.leader_epoch, "sequence": version.sequence, "initial_partitions": initial_partitions,
            "written_epoch": written_epoch, "start_offset": snapshot.start_offset, "ranges": ranges.collect::<Value>() })
    });
    Some(json!({ "type": "share_group_state", "group": group, "topic_id": id_text(partition.topic),
        "partition": partition.partition, "value": state }))
}
