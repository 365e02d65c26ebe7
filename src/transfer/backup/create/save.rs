//! Commits the copies, as progress or as a restore point.

use super::copies::Copies;
use super::round::Abort;
use crate::backup::catalog::{Catalog, CommitCatalog, Outcome, Parts, Point, PointInfo, StoreQueue};
use crate::contract::{CallError, CallId, CallResult, Calls};
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::tiered::objects::{IdSource, Manifest, ObjectId, StoreErrorKind, StoreRequest};

/// The commit that the next one replaces.
#[derive(Debug, Default)]
pub(super) struct Base {
    pub catalog: Catalog,
    /// The files of its progress.
    pub parts: Parts,
}

/// Extends the manifests, a few at a time, and then commits. All objects must be durable before it starts.
#[derive(Debug, Default)]
pub(super) struct Save {
    /// The time of the cut, if this commits a restore point.
    point_ms: Option<i64>,
    next_copy: usize,
    manifests: StoreQueue,
    commit: Option<CommitCatalog>,
    pub uploaded_bytes: u64,
    pub is_committed: bool,
}

impl Save {
    pub fn new(point_ms: Option<i64>) -> Save {
        Save { point_ms, ..Save::default() }
    }

    pub fn advance(&mut self, base: &mut Base, copies: &mut Copies, calls: &mut Calls) {
        while self.manifests.has_room() && self.next_copy < copies.list.len() {
            let copy = self.next_copy;
            self.next_copy += 1;
            match copies.list[copy].stored.manifest {
                _ if copies.list[copy].objects.is_empty() => {}
                Some(manifest) => self.manifests.push(copy, manifest.get(), calls),
                None => self.extend(copy, Manifest::new(copies.source(copy)), base, copies, calls),
            }
        }
        if !self.manifests.is_empty() || self.commit.is_some() {
            return;
        }
        let (point, mut catalog) = (copies.to_point(), base.catalog.clone());
        let (root, puts) = point.write(&mut base.parts, &mut IdSource::new(calls.random()), catalog.version);
        catalog.progress = Some(root);
        if let Some(time_ms) = self.point_ms {
            catalog.points.push(summarize(&point, catalog.version + 1, time_ms, copies, root));
        }
        self.uploaded_bytes += self.commit.insert(CommitCatalog::new(catalog, puts, calls)).bytes();
    }

    pub fn reply(
        &mut self,
        id: CallId,
        result: CallResult,
        base: &mut Base,
        copies: &mut Copies,
        calls: &mut Calls,
    ) -> Result<(), Abort> {
        if let Some(commit) = &mut self.commit {
            match commit.reply(id, result, calls).transpose()? {
                Some(Outcome::Committed(catalog)) => (base.catalog, self.is_committed) = (catalog, true),
                Some(Outcome::Lost) => return Err(Abort::Lost),
                None => {}
            }
            return Ok(());
        }
        let (abort, mut loaded) = (abort_for(&result), None);
        let read = self.manifests.reply(id, result, calls, &mut |copy, _, bytes| {
            let reference = copies.list[copy].stored.manifest.expect("its manifest was requested");
            loaded = Some((copy, Manifest::decode(&reference, bytes)?));
            Ok(())
        });
        read.map_err(abort)?;
        if let Some((copy, manifest)) = loaded {
            self.extend(copy, manifest, base, copies, calls);
        }
        Ok(())
    }

    fn extend(
        &mut self,
        index: usize,
        mut manifest: Manifest,
        base: &Base,
        copies: &mut Copies,
        calls: &mut Calls,
    ) {
        let copy = &mut copies.list[index];
        std::mem::take(&mut copy.objects).into_iter().for_each(|object| manifest.push(object));
        let written = manifest.write(&mut IdSource::new(calls.random()), base.catalog.version);
        let (reference, puts) = written.expect("it has new objects");
        assert_eq!(reference.end, copy.stored.end, "everything that was read is uploaded");
        copy.stored.manifest = Some(reference);
        for put in puts {
            if let StoreRequest::Put { payload, .. } = &put {
                self.uploaded_bytes += payload.bytes();
            }
            self.manifests.push(index, put, calls);
        }
    }
}

/// Classifies the failure that a result may cause: either the store has failed, or a file is missing or damaged.
pub(super) fn abort_for(result: &CallResult) -> fn(crate::contract::Failure) -> Abort {
    match result {
        Err(CallError::Store(error)) if error.kind != StoreErrorKind::NotFound => Abort::Failed,
        _ => Abort::Unreadable,
    }
}

fn summarize(point: &Point, id: u64, time_ms: i64, copies: &Copies, root: ObjectId) -> PointInfo {
    let topics = point.topics.iter().filter(|topic| !is_internal(&topic.name));
    PointInfo {
        id,
        time_ms,
        is_atomic: !copies.is_partial && !copies.has_imports,
        has_imports: copies.has_imports || copies.has_skipped,
        topics: topics.clone().count() as u32,
        partitions: topics.map(|topic| topic.partitions.len() as u32).sum(),
        bytes: point.partitions().fold(0, |sum, (_, _, partition)| sum.saturating_add(partition.bytes)),
        root,
    }
}
