//! Files of aborted ranges, and the transactions in a checkpoint.

use ringlog_storage::checkpoint::PartitionState;
use ringlog_storage::transactions::{AbortedRange, decode_aborted_file};
use serde_json::{Value, json};

use super::{Lines, Source};
use ringlog_client::failure::Failure;

/// Prints a `.aborted` file.
pub fn dump(source: &Source, out: &mut Lines) -> Result<(), Failure> {
    let Some(ranges) = decode_aborted_file(&source.read()?) else {
        let what = "invalid magic or checksum";
        return out.line(
            || format!("CORRUPT: {what}"),
            || json!({ "type": "damage", "position": 0, "what": what }),
        );
    };
    ranges.iter().try_for_each(|range| out.line(|| range_text(range), || range_json(range)))
}

fn range_text(AbortedRange { producer_id, first_offset, marker_offset }: &AbortedRange) -> String {
    format!(
        "aborted transaction: producer id {producer_id}, first offset {first_offset}, marker {marker_offset}"
    )
}

fn range_json(range: &AbortedRange) -> Value {
    json!({ "type": "aborted", "producer_id": range.producer_id, "first_offset": range.first_offset,
        "marker_offset": range.marker_offset })
}

/// Indented lines that follow a partition's first.
pub fn state_text(state: &PartitionState) -> String {
    let transactions = state.transactions();
    let aborted = transactions.aborted_from(&state.key, 0);
    let files = aborted.files().map(|path| format!("aborted transactions in {path}"));
    let open = transactions.open().map(|open| {
        format!("open transaction: producer id {}, first offset {}", open.producer.id, open.first_offset)
    });
    let lines = files.chain(aborted.loaded().iter().map(range_text)).chain(open);
    lines.fold(String::new(), |text, line| text + "\n    " + &line)
}

pub fn state_json(state: &PartitionState) -> Option<Value> {
    let transactions = Some(state.transactions()).filter(|transactions| transactions.is_used())?;
    let aborted = transactions.aborted_from(&state.key, 0);
    let open = transactions.open().map(|open| {
        json!({ "producer_id": open.producer.id, "producer_epoch": open.producer.epoch,
            "first_offset": open.first_offset })
    });
    Some(json!({ "open": open.collect::<Value>(), "aborted_files": aborted.files().collect::<Value>(),
        "aborted": aborted.loaded().iter().map(range_json).collect::<Value>() }))
}
