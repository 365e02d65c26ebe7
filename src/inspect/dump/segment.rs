//! Segments and their indexes. Of a segment it is the whole file: how much of it counts is in checkpoints alone, and batches
//! that were cut may still fill its last block.

use ringlog_storage::index::{IndexError, SegmentIndex};
use ringlog_storage::salvage::{Part, SegmentWalk};
use serde_json::{Map, json};

use super::{Lines, SegmentArgs, Source, records};
use ringlog_client::failure::Failure;

/// Prints a segment, batch by batch.
pub fn dump(source: &Source, args: &SegmentArgs, out: &mut Lines) -> Result<(), Failure> {
    let base = source.base_offset().unwrap_or(0);
    let mut walk =
        SegmentWalk::open(source.disk(), &source.name, base, None).map_err(|e| source.failure(&e))?;
    let (mut expected, mut batches, mut damaged, end) = (base, 0u64, 0u64, walk.end());
    let mut behind_damage = false;
    while let Some(part) = walk.next_part() {
        match part {
            Part::Batch { position, info, bytes } => {
                batches += 1;
                if !info.continues(expected) && !std::mem::take(&mut behind_damage) {
                    let found = info.base_offset;
                    out.line(
                        || format!("{position:>12}  OFFSET GAP: found offset {found}, expected {expected}"),
                        || json!({ "type": "offset_gap", "position": position, "expected": expected, "found": found }),
                    )?;
                }
                behind_damage = false;
                expected = info.last_offset() + 1;
                out.line(
                    || format!("{position:>12}  batch {}", records::header_text(&info)),
                    || {
                        let mut object = Map::new();
                        object.insert("type".into(), json!("batch"));
                        object.insert("position".into(), json!(position));
                        records::header_json(object, &info)
                    },
                )?;
                if args.common.records || args.groups {
                    records::print(bytes, args.groups, out)?;
                }
            }
            Part::Damage(found) => {
                behind_damage = true;
                let bytes = found.to - found.from;
                let kind = if found.is_zero { "zeros" } else { "damage" };
                damaged += if found.is_zero { 0 } else { bytes };
                out.line(
                    || {
                        let what = if found.is_zero {
                            "of zeros (never written)".to_owned()
                        } else {
                            found.what.clone()
                        };
                        let word = if found.is_zero { "" } else { "CORRUPT: " };
                        format!("{:>12}  {bytes} bytes {word}{what}", found.from)
                    },
                    || json!({ "type": kind, "position": found.from, "bytes": bytes, "what": found.what }),
                )?;
            }
        }
    }
    dump_stale_tail(&walk, out)?;
    let unreadable = walk.unreadable().to_vec();
    out.line(
        || {
            format!(
                "{end:>12}  end: {batches} batches, base offset {base}, end offset {expected}, \
                 {damaged} corrupt bytes"
            )
        },
        || {
            json!({ "type": "end", "bytes": end, "batches": batches, "base_offset": base, "end_offset": expected,
                "damaged_bytes": damaged, "unreadable_blocks": unreadable })
        },
    )
}

fn dump_stale_tail(walk: &SegmentWalk, out: &mut Lines) -> Result<(), Failure> {
    let Some(position) = walk.stale_from() else { return Ok(()) };
    let bytes = walk.end() - position;
    out.line(
        || format!("{position:>12}  {bytes} bytes left from an expired segment (the file is reused)"),
        || json!({ "type": "stale", "position": position, "bytes": bytes }),
    )
}

/// Prints an index, entry by entry.
pub fn dump_index(source: &Source, out: &mut Lines) -> Result<(), Failure> {
    let bytes = source.read()?;
    match decode(&bytes, source.base_offset()) {
        Ok(index) => {
            out.line(
                || {
                    format!(
                        "index: base offset {}, end offset {}, covers {} segment bytes, max timestamp {}",
                        index.base_offset(),
                        index.end_offset(),
                        index.log_bytes(),
                        super::time_text(index.max_timestamp())
                    )
                },
                || {
                    json!({ "type": "index", "base_offset": index.base_offset(), "end_offset": index.end_offset(),
                        "log_bytes": index.log_bytes(), "max_timestamp_ms": index.max_timestamp() })
                },
            )?;
            for (place, before) in places(&index) {
                out.line(
                    || {
                        format!(
                            "  offset {} at byte {}, max timestamp of earlier batches {}",
                            place.0,
                            place.1,
                            super::time_text(before)
                        )
                    },
                    || {
                        json!({ "type": "entry", "offset": place.0, "position": place.1,
                            "max_timestamp_before_ms": before })
                    },
                )?;
            }
            Ok(())
        }
        Err(error) => {
            let what = format!("{error}; the broker rebuilds the index from the segment on first use");
            out.line(
                || format!("CORRUPT: {what}"),
                || json!({ "type": "damage", "position": 0, "what": what }),
            )
        }
    }
}

/// The index, for whatever log it says it is of: the length of that is not known here, nor its base where the file was
/// renamed.
fn decode(bytes: &[u8], base: Option<i64>) -> Result<SegmentIndex, IndexError> {
    let (index, _) = SegmentIndex::decode_any(bytes)?;
    let (base_offset, log_bytes) = (index.base_offset(), index.log_bytes());
    if base.is_none_or(|base| base == base_offset) {
        Ok(index)
    } else {
        Err(IndexError::OtherLog { base_offset, log_bytes })
    }
}

/// The entries: offset and position of each, and the greatest timestamp of all batches before it.
fn places(index: &SegmentIndex) -> Vec<((i64, u64), i64)> {
    index.entries().map(|(place, before)| ((place.offset, place.position), before)).collect()
}
