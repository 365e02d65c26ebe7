//! Loads one item of the cache.

use crate::tiered::archive::cache::{Extent, Item, Key, Probe};
use crate::tiered::archive::{Remote, get, invalid};
use crate::tiered::objects::{Block, Entry, Footer, FormatError, Manifest, ManifestRef, ObjectId};
use crate::tiered::objects::{Step, StoreError, StoreRequest, Walk};
use bytes::Bytes;
use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

/// What to read for an item.
#[derive(Clone)]
pub(super) enum Load {
    Objects,
    Footer(Entry),
    Records(ObjectId, Vec<Block>),
    Probe(Probe),
}

/// A read for a client.
pub struct ReadJob {
    pub(super) key: Key,
    pub(super) load: Load,
    /// The manifest when the job started.
    pub(super) manifest: ManifestRef,
    pub(super) evicted: Vec<Item>,
}

/// The result of a [`ReadJob`].
pub struct ReadOutput {
    pub(super) key: Key,
    pub(super) manifest: ManifestRef,
    pub(super) result: Result<Item, StoreError>,
    pub(super) downloaded_bytes: u64,
}

impl ReadJob {
    pub(crate) fn run(self, remote: &mut Remote<'_>) -> ReadOutput {
        let ReadJob { key, load, manifest, evicted } = self;
        drop(evicted);
        let mut loader = Loader { remote, key, downloaded_bytes: 0 };
        let result = match load {
            Load::Objects => loader.objects(manifest).map(|objects| Item::Objects(objects.into())),
            Load::Footer(object) => loader.footer(&object).map(Arc::new).map(Item::Footer),
            Load::Records(id, blocks) => loader.records(id, &blocks).map(Arc::new).map(Item::Records),
            Load::Probe(probe) => loader.probe(&manifest, probe).map(Item::Probe),
        };
        ReadOutput { key, manifest, result, downloaded_bytes: loader.downloaded_bytes }
    }
}

/// A part of an archive that a probe has not examined yet.
enum Candidate {
    Entry(Entry),
    Block(Block),
}

struct Loader<'a, 'r> {
    remote: &'a mut Remote<'r>,
    key: Key,
    downloaded_bytes: u64,
}

impl Loader<'_, '_> {
    fn read<T>(
        &mut self,
        id: ObjectId,
        request: StoreRequest,
        decode: impl FnOnce(Bytes) -> Result<T, FormatError>,
    ) -> Result<T, StoreError> {
        let prefix = self.key.prefix;
        let bytes = get(self.remote, prefix.request(request))?;
        self.downloaded_bytes += bytes.len() as u64;
        decode(bytes).map_err(|error| invalid(format!("{} is corrupt: {error}", prefix.name(id))))
    }

    /// The object at the key's offset, and those after it that need no further request.
    fn objects(&mut self, manifest: ManifestRef) -> Result<Vec<Entry>, StoreError> {
        let (mut walk, mut objects) = (Walk::new(manifest, self.key.offset..manifest.end), Vec::new());
        loop {
            match walk.step() {
                Step::Object(object) => objects.push(object),
                Step::Load(id, request) if objects.is_empty() => {
                    self.read(id, request, |bytes| walk.loaded(&bytes))?
                }
                Step::Load(..) | Step::Done => return Ok(objects),
            }
        }
    }

    fn footer(&mut self, object: &Entry) -> Result<Footer, StoreError> {
        self.read(object.id, ranged(object.id, object.footer()), |bytes| Footer::decode(object, &bytes))
    }

    fn records(&mut self, id: ObjectId, blocks: &[Block]) -> Result<Extent, StoreError> {
        let range = blocks[0].bytes.start..blocks[blocks.len() - 1].bytes.end;
        self.read(id, ranged(id, range), |bytes| Extent::decode(blocks, bytes))
    }

    /// Replaces the best candidate by its parts until it is a block. One descent would not do, because an entry's
    /// timestamp may belong to a record outside the offsets.
    fn probe(&mut self, manifest: &ManifestRef, probe: Probe) -> Result<Option<Block>, StoreError> {
        let root = self.read(manifest.id, manifest.get(), |bytes| Manifest::decode(manifest, &bytes))?;
        let mut candidates: Vec<Candidate> = root.entries().iter().cloned().map(Candidate::Entry).collect();
        let start = self.key.offset;
        let rank = |(index, candidate): (usize, &Candidate)| {
            let (Candidate::Entry(Entry { offsets, max_timestamp, .. })
            | Candidate::Block(Block { offsets, max_timestamp, .. })) = candidate;
            let matches =
                start < offsets.end && offsets.start < probe.end && *max_timestamp >= probe.at_least;
            matches.then_some((probe.wants_greatest.then_some(Reverse(*max_timestamp)), offsets.start, index))
        };
        while let Some((.., best)) = candidates.iter().enumerate().filter_map(rank).min() {
            match candidates.swap_remove(best) {
                Candidate::Block(block) => return Ok(Some(block)),
                Candidate::Entry(page) if page.height > 0 => {
                    let entries = self.read(page.id, page.get(), |bytes| page.decode_page(&bytes))?;
                    candidates.extend(entries.into_iter().map(Candidate::Entry));
                }
                Candidate::Entry(object) => {
                    candidates.extend(self.footer(&object)?.blocks.into_iter().map(Candidate::Block));
                }
            }
        }
        Ok(None)
    }
}

fn ranged(id: ObjectId, range: Range<u64>) -> StoreRequest {
    StoreRequest::Get { name: id.name(), range: Some(range) }
}
