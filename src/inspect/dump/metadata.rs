//! The metadata: Raft's log and snapshot.

use ringlog_storage::wal::format::{COMMIT_HEAD, FileUse};
use serde_json::{Map, Value, json};

use super::wal::{GapKind, Part, parts, print_head};
use super::{Lines, Source};
use ringlog_client::failure::Failure;
use ringlog_machine::base::escape;
use ringlog_machine::cluster::metadata::{Batch, DecodeError, Record};
use ringlog_machine::control_plane::consensus::log::{HardState, LogRecord, Snapshot};
use ringlog_machine::control_plane::files::raft_log;

/// Prints a snapshot, a log file, or which of them count, whichever it is.
pub fn dump(source: &Source, out: &mut Lines) -> Result<(), Failure> {
    let bytes = source.read()?;
    if source.name == "current" || bytes.starts_with(raft_log::CURRENT_MAGIC) {
        return match raft_log::named_in(&bytes) {
            Some((log, snapshot)) => out.line(
                || format!("{:>10}  current: log {log}, snapshot {snapshot}", 0),
                || json!({ "type": "raft_current", "position": 0, "log": log, "snapshot": snapshot }),
            ),
            None => damage(0, bytes.len() as u64, "invalid magic or checksum", out),
        };
    }
    if bytes.starts_with(raft_log::SNAPSHOT_MAGIC) {
        return match raft_log::snapshot_of(&bytes) {
            Some(snapshot) => print_snapshot(&snapshot, bytes.len(), out),
            None => damage(0, bytes.len() as u64, "invalid snapshot checksum or content", out),
        };
    }
    let usage = FileUse::decode(&bytes);
    print_head(usage.as_ref(), out)?;
    for part in parts(&bytes, usage.as_ref()) {
        match part {
            Part::Commit(info) => {
                let start = usize::try_from(info.position).expect("it was read from memory") + COMMIT_HEAD;
                let body = &bytes[start..start + info.body_len as usize];
                match LogRecord::all(body) {
                    Some(records) => print_records(start, &records, out)?,
                    None => {
                        damage(start as u64, (start + body.len()) as u64, "invalid Raft log records", out)?
                    }
                }
            }
            Part::Gap { kind: GapKind::Damaged, from, to } => {
                damage(from, to, "commit checksum mismatch (a torn write if no valid commit follows)", out)?;
            }
            Part::Gap { .. } => {}
        }
    }
    Ok(())
}

fn print_snapshot(snapshot: &Snapshot, bytes: usize, out: &mut Lines) -> Result<(), Failure> {
    let Snapshot { index, term, members, data } = snapshot;
    let (voters, learners) = (&members.voters, &members.learners);
    out.line(
        || {
            format!(
                "{:>10}  raft snapshot: up to entry {index} of term {term}, voters {voters:?}, learners {learners:?}, \
                 {bytes} bytes",
                0
            )
        },
        || {
            json!({ "type": "raft_snapshot", "position": 0, "bytes": bytes, "index": index, "term": term,
                "cluster_id": members.cluster, "voters": voters, "outgoing": members.outgoing, "learners": learners,
                "directories": members.directories, "awaited": members.awaited })
        },
    )?;
    if data.is_empty() { Ok(()) } else { print_batch("snapshot", bytes - data.len(), data, out) }
}

fn print_records(at: usize, records: &[LogRecord], out: &mut Lines) -> Result<(), Failure> {
    for record in records {
        let (text, json) = match record {
            LogRecord::Base { index, term } => (
                format!("base: the log starts after entry {index} of term {term}"),
                json!({ "type": "raft_base", "position": at, "index": index, "term": term }),
            ),
            LogRecord::HardState(HardState { term, vote, commit }) => {
                let vote = vote.checked_sub(1);
                let voted = vote.map_or_else(|| "no broker".to_owned(), |node| format!("broker {node}"));
                (
                    format!("hard state: term {term}, voted for {voted}, commit index {commit}"),
                    json!({ "type": "raft_hard_state", "position": at, "term": term, "vote": vote, "commit": commit }),
                )
            }
            LogRecord::Entry { index, term, data } => (
                format!(
                    "entry {index} of term {term}{}",
                    if data.is_some() { ":" } else { ", Raft-internal" }
                ),
                json!({ "type": "raft_entry", "position": at, "index": index, "term": term,
                    "bytes": data.as_ref().map(|data| data.len()) }),
            ),
            LogRecord::Truncate(index) => (
                format!("truncate: discard entries from index {index} on"),
                json!({ "type": "raft_truncate", "position": at, "index": index }),
            ),
            LogRecord::Count(count) => (
                format!("run counter: {count}"),
                json!({ "type": "raft_count", "position": at, "count": count }),
            ),
            LogRecord::PeerCount(peer, known) => (
                format!(
                    "run counter of broker {} (directory id {}): {}",
                    peer.node, peer.directory, known.count
                ),
                json!({ "type": "raft_peer_count", "position": at, "node_id": peer.node,
                    "directory_id": peer.directory, "count": known.count }),
            ),
            LogRecord::Said(said) => (
                format!("run counter last sent to peers: {}", said.count),
                json!({ "type": "raft_said_count", "position": at, "count": said.count }),
            ),
        };
        out.line(|| format!("{at:>10}  {text}"), || json)?;
        if let LogRecord::Entry { data: Some(data), .. } = record {
            print_batch("batch", at, data, out)?;
        }
    }
    Ok(())
}

fn damage(from: u64, to: u64, what: &str, out: &mut Lines) -> Result<(), Failure> {
    out.line(
        || format!("{from:>10}  {} bytes CORRUPT: {what}", to - from),
        || json!({ "type": "damage", "position": from, "bytes": to - from, "what": what }),
    )
}

fn print_batch(kind: &str, at: usize, bytes: &[u8], out: &mut Lines) -> Result<(), Failure> {
    let batch: Result<Batch, DecodeError> = Batch::decode(bytes);
    let batch = match batch {
        Ok(batch) => batch,
        Err(error) => return damage(at as u64, (at + bytes.len()) as u64, &error.to_string(), out),
    };
    out.line(
        || {
            let (offset, time, count) = (batch.offset, batch.timestamp_ms, batch.records.len());
            format!(
                "{at:>10}  {kind}: offset {offset}, timestamp {time} ms, {count} records, {} bytes",
                bytes.len()
            )
        },
        || {
            json!({ "type": kind, "position": at, "bytes": bytes.len(), "offset": batch.offset,
                "base": batch.base,
                "timestamp_ms": batch.timestamp_ms, "records": batch.records.len() })
        },
    )?;
    for record in &batch.records {
        out.line(|| format!("              {}", record_text(record)), || record_json(record))?;
    }
    Ok(())
}

/// `kind field=value ...`, from the JSON form, so that both say the same.
fn record_text(record: &Record) -> String {
    let Value::Object(object) = record_json(record) else { unreachable!("a record is an object") };
    let mut text = object["kind"].as_str().unwrap_or_default().to_owned();
    for (name, value) in object.iter().filter(|(name, _)| *name != "kind" && *name != "type") {
        match value {
            Value::String(value) => text.push_str(&format!(" {name}={value}")),
            value => text.push_str(&format!(" {name}={value}")),
        }
    }
    // Settings come from clients, and racks and host names from other brokers.
    escape::terminal(&text).into_owned()
}

fn record_json(record: &Record) -> Value {
    let fields = record.to_json();
    let mut object = Map::new();
    object.insert("type".into(), json!("record"));
    if let Value::Object(fields) = fields {
        object.extend(fields);
    }
    Value::Object(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_json_of_a_record_say_the_same() {
        let record = Record::TopicSetting {
            topic: uuid::Uuid::nil(),
            name: "retention.ms".to_owned(),
            value: Some("5".to_owned()),
        };
        let text = record_text(&record);
        assert!(text.starts_with("topic_setting ") && text.contains("name=retention.ms"), "{text}");
        assert_eq!(record_json(&record)["value"], json!("5"));
    }

    #[test]
    fn control_characters_are_escaped_in_text_and_kept_in_json() {
        let value = "a\nb\u{1b}[2J\u{202e}";
        let record =
            Record::BrokerSetting { broker: None, name: "x\ry".to_owned(), value: Some(value.to_owned()) };
        let text = record_text(&record);
        assert!(text.contains(r"name=x\ry") && text.contains(r"value=a\nb\u{1b}[2J\u{202e}"), "{text}");
        assert_eq!(record_json(&record)["value"], json!(value));
    }
}
