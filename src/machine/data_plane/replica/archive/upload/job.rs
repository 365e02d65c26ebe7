//! The blocking steps of a round.

use crate::data_plane::replica::archive::inspect::Later;
use crate::data_plane::replica::archive::rebuild::{Rebuild, with_age};
use crate::tiered::archive::mutant::{self, Mutant};
use crate::tiered::archive::names::Prefix;

use crate::data_plane::replica::archive::LogReader;
use crate::tiered::archive::pointer::Pointer;
use crate::tiered::archive::{Remote, marker, starts};
use crate::tiered::objects::{Entry, IdSource, Manifest, ManifestRef, ObjectId, ObjectWriter, Source};
use crate::tiered::objects::{StoreError, StoreErrorKind, StoreRequest};
use bytes::Bytes;
use ringlog_storage::background::Debt;
use ringlog_storage::batch::filler;
use ringlog_storage::disk::is_damage;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::store::TailRead;
use ringlog_storage::transactions::AbortedLookup;
use std::ops::Range;
use uuid::Uuid;

const FILLER_OFFSETS_MAX: i64 = i32::MAX as i64;
const FILLERS_PER_READ_MAX: usize = 1_024;

/// A step of an upload.
pub struct UploadJob {
    pub(super) work: Work,
    /// How far the shard's uploads have fallen behind.
    pub debt: Debt,
}

pub(super) enum Work {
    ExchangeMarkers {
        own: Uuid,
        candidates: Vec<Uuid>,
    },
    /// Checks the store, and loads the manifest.
    Probe {
        marker: Uuid,
        prefix: Prefix,
        pointer: Pointer,
    },
    /// Takes the place of `Probe` in a repair.
    Rebuild(Uuid, Rebuild),
    /// Verifies batches and adds them to an object.
    Read(ObjectWriter, Batches),
    Put(Put),
    WriteManifest {
        prefix: Prefix,
        manifest: Manifest,
        ids: IdSource,
        version: u64,
        page_entries: usize,
    },
    /// Frees an object's buffers.
    Discard(ObjectWriter),
}

/// Where the next batches of an object come from.
pub(super) enum Batches {
    Tail(TailRead),
    Segment { read: ColdRead, limit: i64, max_bytes: usize },
    Fillers { limit: i64, epoch: i32 },
}

pub(super) struct Put {
    pub prefix: Prefix,
    pub id: ObjectId,
    pub source: Source,
    pub writer: ObjectWriter,
    pub aborted: AbortedLookup,
    pub wall_ms: i64,
}

pub(in crate::data_plane::replica::archive) enum UploadOutput {
    Marker(Result<Option<Uuid>, StoreError>),
    Probed(Result<Option<Manifest>, Failure>),
    Rebuilt(Result<Option<Vec<Entry>>, Failure>),
    /// After a failure, the writer has the batches before it.
    Read(ObjectWriter, Result<(), Failure>),
    Put(Result<Entry, Failure>),
    Manifest(Result<ManifestRef, Failure>),
    Discarded,
}

pub(in crate::data_plane::replica::archive) enum Failure {
    /// Other partitions would fail too.
    Store(StoreError),
    /// The local log has a corrupt batch.
    Corrupt(String),
    /// The archive lacks its manifest.
    Damaged(String),
    Partition(String),
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Failure {
        match error.kind {
            StoreErrorKind::Unavailable => Failure::Store(error),
            StoreErrorKind::NotFound => Failure::Damaged(error.message),
            _ => Failure::Partition(error.message),
        }
    }
}

impl UploadJob {
    pub(in crate::data_plane::replica::archive) fn run(
        self,
        remote: &mut Remote<'_>,
        logs: &mut dyn LogReader,
    ) -> UploadOutput {
        match self.work {
            Work::ExchangeMarkers { own, candidates } => {
                UploadOutput::Marker(marker::exchange(remote, own, &candidates))
            }
            Work::Probe { marker, prefix, pointer } => {
                UploadOutput::Probed(probe(remote, marker, prefix, &pointer))
            }
            Work::Rebuild(marker, search) => UploadOutput::Rebuilt(rebuild(remote, marker, &search)),
            Work::Read(mut writer, batches) => {
                let result = read(logs, &mut writer, &batches);
                UploadOutput::Read(writer, result)
            }
            Work::Put(put) => UploadOutput::Put(put.run(remote, logs)),
            Work::WriteManifest { prefix, mut manifest, mut ids, version, page_entries } => {
                let (reference, puts) =
                    manifest.write_paged(&mut ids, version, page_entries).expect("the round has an object");
                let mut result = puts.into_iter().try_for_each(|put| remote(prefix.request(put)).map(drop));
                if let (Ok(()), 0, Some(info)) = (&result, version, manifest.archive) {
                    result = starts::record(remote, prefix, info.log_start);
                }
                UploadOutput::Manifest(result.map(|()| reference).map_err(Failure::Store))
            }
            Work::Discard(writer) => {
                drop(writer);
                UploadOutput::Discarded
            }
        }
    }
}

fn probe(
    remote: &mut Remote<'_>,
    id: Uuid,
    prefix: Prefix,
    pointer: &Pointer,
) -> Result<Option<Manifest>, Failure> {
    marker::check(remote, id).map_err(Failure::Store)?;
    let loaded = marker::load_current(remote, prefix, pointer.version, pointer.manifest).or_else(|error| {
        if error.is_retriable() || !pointer.is_empty() {
            return Err(error);
        }
        // An empty archive needs no manifest. If another copy of the cluster has collected it, a later one exists.
        let later = Later::read(remote, prefix, pointer.version)?;
        let is_outdated = later.version > Some(pointer.version) || later.root.is_some();
        if is_outdated { Err(error) } else { Ok(None) }
    });
    Ok(loaded?)
}

fn rebuild(remote: &mut Remote<'_>, id: Uuid, search: &Rebuild) -> Result<Option<Vec<Entry>>, Failure> {
    marker::check(remote, id).map_err(Failure::Store)?;
    marker::check_version(remote, search.prefix, search.pointer.version)?;
    Ok(search.run(remote)?)
}

fn read(logs: &mut dyn LogReader, writer: &mut ObjectWriter, batches: &Batches) -> Result<(), Failure> {
    let offset = writer.end_offset();
    let mut records = match batches {
        Batches::Tail(tail) => logs.copy(tail),
        Batches::Segment { read, limit, max_bytes } => {
            logs.read(read, offset..*limit, *max_bytes).map_err(|error| {
                let message = format!("cannot read the local log at offset {offset}: {error}");
                if is_damage(&error) { Failure::Corrupt(message) } else { Failure::Partition(message) }
            })?
        }
        Batches::Fillers { limit, epoch } => fillers(offset..*limit, *epoch),
    };
    writer
        .push(&mut records)
        .map_err(|error| Failure::Corrupt(format!("the local log is corrupt: {error}")))?;
    if writer.end_offset() == offset && !writer.is_full() {
        return Err(Failure::Corrupt(format!("the local log has no whole batch at offset {offset}")));
    }
    Ok(())
}

fn fillers(offsets: Range<i64>, epoch: i32) -> Bytes {
    let starts = offsets.clone().step_by(FILLER_OFFSETS_MAX as usize).take(FILLERS_PER_READ_MAX);
    starts
        .flat_map(|start| filler(start..start + FILLER_OFFSETS_MAX.min(offsets.end - start), epoch))
        .collect()
}

impl Put {
    fn run(mut self, remote: &mut Remote<'_>, logs: &mut dyn LogReader) -> Result<Entry, Failure> {
        if self.aborted.files().len() > 0 {
            logs.load_aborted(&mut self.aborted).map_err(|error| {
                Failure::Partition(format!("cannot read the aborted transactions: {error}"))
            })?;
        }
        let mut aborted = self.aborted.loaded().to_vec();
        if mutant::on(Mutant::OmitsLaterAborts) {
            aborted.retain(|range| range.marker_offset < self.writer.end_offset());
        }
        let (entry, payload) = self.writer.finish(self.id, &self.source, &aborted).expect("it has a batch");

        match remote(StoreRequest::Put { name: self.prefix.name(self.id), payload }) {
            Err(error) if !mutant::on(Mutant::CommitsFailedPut) => Err(Failure::Store(error)),
            _ => Ok(with_age(entry, self.wall_ms)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_may_be_longer_than_a_batch() {
        let gap = 5..1 << 33;
        assert_eq!(crate::tiered::objects::check_batches(&fillers(gap.clone(), 0), &gap), Ok(()));
    }
}
