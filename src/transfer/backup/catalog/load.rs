//! Reads the newest commit, and restore points.

use super::file::{self, Commit, Root, commit_name};
use super::queue::unreadable;
use super::{Catalog, Partition, Parts, Point, StoreQueue};
use crate::contract::{Call, CallError, CallId, CallResult, Calls, Failure, Reply};
use ringlog_machine::tiered::objects::{FormatError, ObjectId, StoreErrorKind, StoreReply, StoreRequest};
use ringlog_storage::batch::MAX_BASE_OFFSET;
use std::mem::take;

const LISTED_MAX: usize = 1_000;
/// The tags of files that are not pages. A page has its index.
const FIRST: usize = usize::MAX;
const METADATA: usize = usize::MAX - 1;

/// Loads the newest commit.
///
/// An exponential search finds it with reads, because a listing may be stale and grows with the backup's age. One listing
/// then checks that the search did not stop at a lost commit, whose number a writer would reuse.
#[derive(Debug, Default)]
pub struct LoadCatalog {
    /// Its version is the highest that is known to exist.
    catalog: Catalog,
    /// The lowest version that was absent.
    absent: Option<u64>,
    /// The search's call, and the version that it reads.
    search: Option<(CallId, u64)>,
    files: StoreQueue,
    unreadable_version: u64,
}

impl LoadCatalog {
    /// Starts loading.
    pub fn new(calls: &mut Calls) -> LoadCatalog {
        let mut load = LoadCatalog::default();
        load.search(calls);
        load
    }

    /// Whether the call is one of this submachine's.
    #[must_use]
    pub fn owns(&self, id: CallId) -> bool {
        self.search.is_some_and(|(call, _)| call == id) || self.files.owns(id)
    }

    /// Handles a result. An empty store has a catalog of version 0.
    pub fn reply(
        &mut self,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Option<Result<Catalog, Failure>> {
        let Some((_, probed)) = self.search.take_if(|(call, _)| *call == id) else {
            return if self.files.owns(id) { self.on_file(id, result, calls) } else { None };
        };
        match result {
            Ok(Reply::Store(StoreReply::Listed(listed))) => {
                match listed.iter().filter_map(|listed| file::commit_version(&listed.name)).max() {
                    Some(later) if later > self.catalog.version => {
                        (self.catalog.version, self.absent) = (later, None);
                    }
                    _ if self.catalog.version == 0 => return Some(Ok(Catalog::default())),
                    _ => {
                        self.files.get(FIRST, commit_name(self.catalog.version), calls);
                        return None;
                    }
                }
            }
            Ok(_) => self.catalog.version = probed,
            Err(CallError::Store(error))
                if error.kind == StoreErrorKind::Frozen && probed > self.catalog.version =>
            {
                self.catalog.version = probed
            }
            Err(CallError::Store(error))
                if error.kind == StoreErrorKind::NotFound && probed > self.catalog.version =>
            {
                self.absent = Some(probed);
            }
            Err(error) => return Some(Err(Failure::of_call("read the backup", &error))),
        }
        self.search(calls);
        None
    }

    fn search(&mut self, calls: &mut Calls) {
        let known = self.catalog.version;
        let probed = self.absent.map_or(known.saturating_mul(2).max(1), |absent| known.midpoint(absent));
        let name = commit_name(probed);
        let request = if probed == known {
            StoreRequest::List { directory: file::commit_directory(), after: Some(name), limit: LISTED_MAX }
        } else {
            StoreRequest::Get { name, range: None }
        };
        self.search = Some((calls.send_retrying(Call::Store(request)), probed));
    }

    fn on_file(
        &mut self,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Option<Result<Catalog, Failure>> {
        let (catalog, mut commit) = (&mut self.catalog, None::<Commit>);
        let read = self.files.reply(id, result, calls, &mut |tag, name, bytes| {
            match tag {
                FIRST => commit = Some(file::decode(name, bytes)?.0),
                page => catalog.pages[page].1 = file::decode(name, bytes)?.0,
            }
            Ok(())
        });
        match read {
            // A later commit may have replaced a page, and a prune deleted it.
            Err(_) if catalog.version > self.unreadable_version => {
                *self = LoadCatalog { unreadable_version: catalog.version, ..LoadCatalog::new(calls) };
                return None;
            }
            Err(failure) => return Some(Err(failure)),
            Ok(()) => {}
        }
        if let Some(Commit { cluster_id, pages, points, progress, .. }) = commit {
            pages.iter().enumerate().for_each(|(index, page)| self.files.get(index, page.name(), calls));
            let pages = pages.into_iter().map(|page| (page, Vec::new())).collect();
            *catalog = Catalog { version: catalog.version, cluster_id, points, progress, pages };
        }
        self.files.is_empty().then(|| {
            catalog.points.splice(..0, catalog.pages.iter().flat_map(|(_, points)| points.iter().copied()));
            Ok(take(catalog))
        })
    }
}

/// Loads a restore point, and checks its offsets.
#[derive(Debug)]
pub struct LoadPoint {
    root: ObjectId,
    files: StoreQueue,
    point: Point,
    parts: Parts,
    counts: Vec<usize>,
    pages: Vec<Vec<Partition>>,
}

impl LoadPoint {
    /// Starts loading.
    pub fn new(root: ObjectId, calls: &mut Calls) -> LoadPoint {
        let mut files = StoreQueue::default();
        files.get(FIRST, root.name(), calls);
        let (point, parts, counts, pages) = Default::default();
        LoadPoint { root, files, point, parts, counts, pages }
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
    ) -> Option<Result<(Point, Parts), Failure>> {
        if !self.owns(id) {
            return None;
        }
        let mut root = None::<Root>;
        let read = self.files.reply(id, result, calls, &mut |tag, name, bytes| {
            let digest;
            match tag {
                FIRST => {
                    (root, digest) = file::decode(name, bytes).map(|(root, digest)| (Some(root), digest))?
                }
                METADATA => (self.point, digest) = file::decode(name, bytes)?,
                page => (self.pages[page], digest) = file::decode(name, bytes)?,
            }
            self.parts.insert(digest, ObjectId::parse(name.as_str()).expect("the name is that of an id"));
            Ok(())
        });
        if let Err(failure) = read {
            self.files = StoreQueue::default();
            return Some(Err(failure));
        }
        if let Some(Root { metadata, counts, partitions }) = root {
            self.files.get(METADATA, metadata.name(), calls);
            partitions.iter().enumerate().for_each(|(index, page)| self.files.get(index, page.name(), calls));
            (self.counts, self.pages) = (counts, vec![Vec::new(); partitions.len()]);
        }
        self.files.is_empty().then(|| self.assemble())
    }

    fn assemble(&mut self) -> Result<(Point, Parts), Failure> {
        let mut partitions = self.pages.drain(..).flatten();
        for (topic, count) in self.point.topics.iter_mut().zip(&self.counts) {
            topic.partitions = partitions.by_ref().take(*count).collect();
        }
        let counts = self.point.topics.iter().map(|topic| topic.partitions.len());
        let is_complete = partitions.next().is_none() && counts.eq(self.counts.iter().copied());
        if !is_complete || !self.point.partitions().all(|(_, _, partition)| is_valid(partition)) {
            return Err(unreadable(&self.root.name(), FormatError::Damaged("its partitions are invalid")));
        }
        Ok((take(&mut self.point), take(&mut self.parts)))
    }
}

fn is_valid(&Partition { start, end, manifest, .. }: &Partition) -> bool {
    let is_covered = manifest.map_or(start == end, |it| (0..=start).contains(&it.start) && it.end == end);
    is_covered && 0 <= start && start <= end && end <= MAX_BASE_OFFSET
}
