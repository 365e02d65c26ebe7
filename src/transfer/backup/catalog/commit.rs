//! Writes restore points and commits.

use super::file::{self, Commit, Root, commit_name};
use super::{Catalog, Partition, Parts, Point, PointInfo, StoreQueue};
use crate::backup::mutant::{self, Mutant};
use crate::contract::{CallError, CallId, CallResult, Calls, Failure};
use ringlog_machine::tiered::objects::{IdSource, ObjectId, StoreErrorKind, StoreRequest};
use std::mem::take;

/// Commits stay forever, so they list only this many points themselves.
const RECENT_POINTS_MAX: usize = 4;
const PAGE_PARTITIONS: usize = 256;

/// How a commit ended. After a failure instead, it may still take effect.
#[derive(Debug)]
pub enum Outcome {
    /// The backup has this catalog now.
    Committed(Catalog),
    /// Another writer took the number. Load the catalog again; objects of the old version must not be referenced any more.
    Lost,
}

/// Replaces a catalog by its next version.
#[derive(Debug)]
pub struct CommitCatalog {
    catalog: Catalog,
    writer: u64,
    /// Sent once everything that it references is durable.
    commit: Option<StoreRequest>,
    files: StoreQueue,
    bytes: u64,
}

impl CommitCatalog {
    /// Carries out `puts`, and then commits `catalog`, which still has the version that was loaded.
    pub fn new(mut catalog: Catalog, mut puts: Vec<StoreRequest>, calls: &mut Calls) -> CommitCatalog {
        let points = paginate(&mut catalog, &mut IdSource::new(calls.random()), &mut puts);
        catalog.version += 1;
        let commit = Commit {
            writer: calls.random(),
            cluster_id: catalog.cluster_id.clone(),
            pages: catalog.references().collect(),
            points,
            progress: catalog.progress,
        };
        let name = commit_name(catalog.version);
        let payload = file::seal(&name, &file::to_json(&commit));
        let (mut files, mut bytes) = (StoreQueue::default(), payload.len() as u64);
        for put in puts {
            if let StoreRequest::Put { payload, .. } = &put {
                bytes += payload.bytes();
            }
            files.push(0, put, calls);
        }
        let request = StoreRequest::PutIfAbsent { name, payload: payload.into() };
        let mut machine =
            CommitCatalog { catalog, writer: commit.writer, commit: Some(request), files, bytes };
        machine.advance(calls);
        machine
    }

    /// The bytes that it uploads.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether the call is one of this submachine's.
    #[must_use]
    pub fn owns(&self, id: CallId) -> bool {
        self.files.owns(id)
    }

    /// Handles a result.
    pub fn reply(
        &mut self,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Option<Result<Outcome, Failure>> {
        if !self.owns(id) {
            return None;
        }
        let exists = matches!(&result, Err(CallError::Store(it)) if it.kind == StoreErrorKind::AlreadyExists);
        let mut writer = self.writer;
        let handled = self.files.reply(id, result, calls, &mut |_, name, bytes| {
            writer = file::decode::<Commit>(name, bytes)?.0.writer;
            Ok(())
        });
        if exists && self.commit.is_none() {
            // It may be this commit, written by an attempt whose response was lost.
            self.files.get(0, commit_name(self.catalog.version), calls);
        } else if let Err(failure) = handled {
            self.files = StoreQueue::default();
            return Some(Err(failure));
        }
        self.advance(calls);
        let is_own = writer == self.writer || mutant::on(Mutant::IgnoresLostCommit);
        self.files
            .is_empty()
            .then(|| Ok(if is_own { Outcome::Committed(take(&mut self.catalog)) } else { Outcome::Lost }))
    }

    fn advance(&mut self, calls: &mut Calls) {
        if let Some(commit) = self.commit.take_if(|_| self.files.is_empty()) {
            self.files.push(0, commit, calls);
        }
    }
}

impl Point {
    /// Returns the point's root, and the puts that must precede commit `version + 1`.
    ///
    /// `parts` are empty, or those of a point that commit `version` references. They become this point's.
    pub fn write(
        &self,
        parts: &mut Parts,
        ids: &mut IdSource,
        version: u64,
    ) -> (ObjectId, Vec<StoreRequest>) {
        let (previous, mut puts) = (take(parts), Vec::new());
        let mut store = |json: Vec<u8>| {
            let digest = file::digest_of(&json);
            let known = previous.by_digest.get(&digest).copied();
            let id = known.unwrap_or_else(|| put(ids.issue(version), &json, &mut puts));
            parts.insert(digest, id);
            id
        };
        let partitions: Vec<&Partition> = self.topics.iter().flat_map(|topic| &topic.partitions).collect();
        let root = Root {
            metadata: store(file::to_json(self)),
            counts: self.topics.iter().map(|topic| topic.partitions.len()).collect(),
            partitions: partitions.chunks(PAGE_PARTITIONS).map(|page| store(file::to_json(page))).collect(),
        };
        (store(file::to_json(&root)), puts)
    }
}

fn put(id: ObjectId, json: &[u8], puts: &mut Vec<StoreRequest>) -> ObjectId {
    puts.push(StoreRequest::Put { name: id.name(), payload: file::seal(&id.name(), json).into() });
    id
}

/// Returns the points that are in no page. Pages merge like the digits of a binary counter, so there are few of them and
/// a point is rarely rewritten.
fn paginate(catalog: &mut Catalog, ids: &mut IdSource, puts: &mut Vec<StoreRequest>) -> Vec<PointInfo> {
    let Catalog { points, pages, version, .. } = catalog;
    let mut paged = 0;
    pages.retain(|(_, page)| {
        let is_next = points[paged..].starts_with(page);
        paged += if is_next { page.len() } else { 0 };
        is_next
    });
    if points.len() - paged <= RECENT_POINTS_MAX {
        return points[paged..].to_vec();
    }
    while let Some((_, page)) = pages.pop_if(|(_, page)| page.len() <= points.len() - paged) {
        paged -= page.len();
    }
    let page = points[paged..].to_vec();
    pages.push((put(ids.issue(*version), &file::to_json(&page), puts), page));
    Vec::new()
}
