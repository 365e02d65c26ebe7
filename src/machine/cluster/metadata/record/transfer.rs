//! The records of imports and backups.
//!
//! ```text
//! 18 import       topic id | kind u8 | cluster id | source topic id | point | run | phase u8 | optional halted
//! 19 checkpoints  topic id | list of { index | offset | source epoch | caught up ms | expired | optional { epoch | offset } }
//! 20 backup       time ms
//! 36 access marks cluster id | list of ids | exists u8
//! ```

use super::index;
use crate::cluster::metadata::codec::{DecodeError, Reader, Writer};
use crate::data_plane::import::request::{Checkpoint, ImportState, Kind, Phase, Source};
use serde_json::{Value, json};
use uuid::Uuid;

pub(super) const IMPORT: u8 = 18;
const CHECKPOINTS: u8 = 19;
pub(super) const BACKUP_FINISHED: u8 = 20;
pub(super) const ACCESS_MARKS: u8 = 36;

/// By their stored numbers.
const KINDS: [Kind; 2] = [Kind::Mirror, Kind::Restore];
const PHASES: [Phase; 4] = [Phase::Copying, Phase::Stopped, Phase::Sealed, Phase::Open];

/// A change to an import, or the report of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TransferRecord {
    /// The first one is in the batch that creates the topic.
    Import { topic: Uuid, state: ImportState },
    /// Replaces the checkpoints of these partitions.
    Checkpoints { topic: Uuid, checkpoints: Vec<(i32, Checkpoint)> },
    /// A restore point was committed at this wall-clock time.
    BackupFinished { time_ms: i64 },
    /// Stores or removes marks of the ACLs and roles that were copied from a cluster. Level 15.
    AccessMarks { cluster_id: String, marks: Vec<Uuid>, exists: bool },
}

impl TransferRecord {
    fn kind(&self) -> u8 {
        match self {
            TransferRecord::Import { .. } => IMPORT,
            TransferRecord::Checkpoints { .. } => CHECKPOINTS,
            TransferRecord::BackupFinished { .. } => BACKUP_FINISHED,
            TransferRecord::AccessMarks { .. } => ACCESS_MARKS,
        }
    }

    /// Writes the kind, the version and the fields.
    pub(super) fn write(&self, w: &mut Writer<'_>) {
        w.0.extend([self.kind(), super::FIRST]);
        match self {
            TransferRecord::Import { topic, state: ImportState { source, run, phase, halted } } => {
                w.id(*topic);
                w.u8(source.kind as u8);
                w.text(&source.cluster_id);
                w.id(source.topic_id);
                w.text(&source.point);
                w.signed(i64::from(*run));
                w.u8(*phase as u8);
                w.option(halted.as_deref(), Writer::text);
            }
            TransferRecord::Checkpoints { topic, checkpoints } => {
                w.id(*topic);
                w.list(checkpoints.iter().copied(), write_checkpoint);
            }
            TransferRecord::BackupFinished { time_ms } => w.signed(*time_ms),
            TransferRecord::AccessMarks { cluster_id, marks, exists } => {
                w.text(cluster_id);
                w.list(marks.iter().copied(), Writer::id);
                w.u8(u8::from(*exists));
            }
        }
    }

    pub(super) fn read(r: &mut Reader<'_>, kind: u8) -> Result<TransferRecord, DecodeError> {
        Ok(match kind {
            IMPORT => TransferRecord::Import { topic: r.id()?, state: read_state(r)? },
            CHECKPOINTS => {
                TransferRecord::Checkpoints { topic: r.id()?, checkpoints: r.list(read_checkpoint)? }
            }
            ACCESS_MARKS => TransferRecord::AccessMarks {
                cluster_id: r.text()?,
                marks: r.list(Reader::id)?,
                exists: r.u8()? != 0,
            },
            _ => TransferRecord::BackupFinished { time_ms: r.signed()? },
        })
    }

    pub(super) fn to_json(&self) -> Value {
        match self {
            TransferRecord::Import { topic, state } => {
                json!({ "kind": "import", "topic_id": topic, "state": state })
            }
            TransferRecord::Checkpoints { topic, checkpoints } => {
                json!({ "kind": "import_checkpoints", "topic_id": topic, "checkpoints": checkpoints })
            }
            TransferRecord::BackupFinished { time_ms } => {
                json!({ "kind": "backup_finished", "time_ms": time_ms })
            }
            TransferRecord::AccessMarks { cluster_id, marks, exists } => {
                json!({ "kind": "access_marks", "cluster_id": cluster_id, "marks": marks, "exists": exists })
            }
        }
    }
}

fn read_state(r: &mut Reader<'_>) -> Result<ImportState, DecodeError> {
    let kind = *KINDS.get(usize::from(r.u8()?)).ok_or(DecodeError::Invalid("import kind"))?;
    Ok(ImportState {
        source: Source { kind, cluster_id: r.text()?, topic_id: r.id()?, point: r.text()? },
        run: r.small()?,
        phase: *PHASES.get(usize::from(r.u8()?)).ok_or(DecodeError::Invalid("import phase"))?,
        halted: r.option(Reader::text)?,
    })
}

fn write_checkpoint(w: &mut Writer<'_>, (index, checkpoint): (i32, Checkpoint)) {
    let Checkpoint { offset, source_epoch, caught_up_ms, expired, relies_on } = checkpoint;
    for number in [index.into(), offset, source_epoch.into(), caught_up_ms, expired] {
        w.signed(number);
    }
    w.option(relies_on, |w, (epoch, offset)| {
        w.signed(epoch.into());
        w.signed(offset);
    });
}

fn read_checkpoint(r: &mut Reader<'_>) -> Result<(i32, Checkpoint), DecodeError> {
    let (index, offset, source_epoch) = (index(r)?, r.signed()?, r.small()?);
    let (caught_up_ms, expired) = (r.signed()?, r.signed()?);
    let relies_on = r.option(|r| Ok((r.small()?, r.signed()?)))?;
    Ok((index, Checkpoint { offset, source_epoch, caught_up_ms, expired, relies_on }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::metadata::Record;

    #[test]
    fn the_bytes_of_each_kind() {
        let (topic, topic_id) =
            (Uuid::from_bytes(*b"the destination."), Uuid::from_bytes(*b"the source topic"));
        let source = Source { kind: Kind::Restore, cluster_id: "c".into(), topic_id, point: "p".into() };
        let state = ImportState { source, run: 3, phase: Phase::Sealed, halted: Some("h".into()) };
        let checkpoints = vec![(
            1,
            Checkpoint { offset: 2, source_epoch: -1, caught_up_ms: 3, expired: 4, relies_on: Some((1, 3)) },
        )];
        for (record, bytes) in [
            (
                TransferRecord::Import { topic, state },
                &b"\x12\0the destination.\x01\x01cthe source topic\x01p\x06\x02\x01\x01h"[..],
            ),
            (
                TransferRecord::Checkpoints { topic, checkpoints },
                b"\x13\0the destination.\x01\x02\x04\x01\x06\x08\x01\x02\x06",
            ),
            (TransferRecord::BackupFinished { time_ms: 2 }, b"\x14\0\x04"),
            (
                TransferRecord::AccessMarks { cluster_id: "c".into(), marks: vec![topic], exists: true },
                b"\x24\0\x01c\x01the destination.\x01",
            ),
        ] {
            let (record, mut encoded) = (Record::Transfer(record), Vec::new());
            record.encode(&mut encoded);
            assert_eq!(encoded, bytes);
            assert_eq!(Record::decode(bytes), Ok(record));
        }
    }
}
