//! An object store that goes down, lists stale names and corrupts reads. It checks every commit and every deletion.

use super::points::{Contents, StoredPoint};
use crate::cluster::world::World;
use crate::rng::Rng;
use bytes::Bytes;
use ringlog_machine::base::time::Time;
use ringlog_machine::tiered::objects::{
    MemoryStore, ObjectId, Step, StoreError, StoreErrorKind, StoreReply, StoreRequest, Walk, read_object,
};
use ringlog_storage::PartitionKey;
use ringlog_transfer::backup::catalog::{Catalog, LoadCatalog, LoadPoint, Partition, commit_name};
use ringlog_transfer::contract::{Call, CallError, CallId, CallResult, Calls, Failure, Reply};
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn unavailable() -> CallError {
    CallError::Store(StoreError::new(StoreErrorKind::Unavailable, "the store does not respond"))
}

pub(super) struct Store {
    rng: Rng,
    memory: MemoryStore,
    /// The contents at an earlier listing.
    stale: MemoryStore,
    pub stale_percent: u64,
    pub corrupt_percent: u64,
    pub down_until_ms: u64,
    /// The newest commit.
    pub catalog: Catalog,
    /// Every point that was ever committed, by id.
    pub points: BTreeMap<u64, StoredPoint>,
    /// The objects that each root needs.
    needed: BTreeMap<ObjectId, BTreeSet<ObjectId>>,
}

impl Store {
    pub fn new(rng: Rng) -> Store {
        let (memory, stale, catalog, points, needed) = Default::default();
        Store {
            rng,
            memory,
            stale,
            stale_percent: 0,
            corrupt_percent: 0,
            down_until_ms: 0,
            catalog,
            points,
            needed,
        }
    }

    pub fn execute(&mut self, now_ms: u64, request: &StoreRequest, source: &mut World) -> CallResult {
        if now_ms < self.down_until_ms {
            source.counts.note("calls during a store outage");
            return Err(unavailable());
        }
        let mut result = self.memory.execute(request);
        match (request, &mut result) {
            (StoreRequest::List { .. }, _) if self.rng.percent(self.stale_percent) => {
                source.counts.note("stale listings");
                result = self.stale.execute(request);
            }
            (StoreRequest::List { .. }, _) => self.stale = self.memory.clone(),
            (_, Ok(StoreReply::Data(bytes)))
                if !bytes.is_empty() && self.rng.percent(self.corrupt_percent) =>
            {
                source.counts.note("corrupt reads");
                let mut corrupt = bytes.to_vec();
                corrupt[self.rng.index(bytes.len())] ^= 1 << self.rng.below(8);
                *bytes = corrupt.into();
            }
            (StoreRequest::PutIfAbsent { name, .. }, Ok(_)) => {
                assert_eq!(*name, commit_name(self.catalog.version + 1), "commits follow one another");
                self.on_commit(source);
            }
            (StoreRequest::PutIfAbsent { .. }, Err(_)) => {
                source.counts.note("commits whose number was taken")
            }
            (StoreRequest::Delete { names }, _) => {
                source.counts.add("objects deleted", names.len() as u64);
                assert!(
                    names.iter().all(|name| ObjectId::parse(name.as_str()).is_some()),
                    "a commit is deleted"
                );
                self.live().into_iter().for_each(|id| drop(self.get(id)));
            }
            _ => {}
        }
        result.map(Reply::Store).map_err(CallError::Store)
    }

    /// The objects that no commit can reference again.
    pub fn garbage(&self) -> Vec<ObjectId> {
        let (live, ids) =
            (self.live(), self.memory.objects.keys().filter_map(|name| ObjectId::parse(name.as_str())));
        ids.filter(|id| id.version < self.catalog.version && !live.contains(id)).collect()
    }

    fn live(&self) -> BTreeSet<ObjectId> {
        self.catalog
            .roots()
            .flat_map(|root| &self.needed[&root])
            .copied()
            .chain(self.catalog.references())
            .collect()
    }

    fn get(&self, id: ObjectId) -> Bytes {
        self.memory
            .objects
            .get(&id.name())
            .cloned()
            .unwrap_or_else(|| panic!("the newest commit lacks an object: {id}"))
    }

    fn on_commit(&mut self, source: &mut World) {
        let (before, base) = (self.live(), self.catalog.version);
        self.catalog = self.load(LoadCatalog::new, LoadCatalog::reply);
        source.log(|| format!("committed: {:?}", self.catalog));
        let new = self.catalog.points.last().copied().filter(|info| info.id > base);
        if let Some(info) = new {
            let point = self.read(info.root);
            source.check_point(&point, info.is_atomic);
            self.points.insert(info.id, point);
        }
        for root in self.catalog.roots().filter(|root| !self.needed.contains_key(root)).collect::<Vec<_>>() {
            source.counts.note("progress commits");
            self.read(root);
        }
        // A collector with an older commit could delete any other object at any time.
        let revived = self.live().into_iter().find(|id| id.version != base && !before.contains(id));
        assert_eq!(revived, None, "commit {} references garbage", base + 1);
    }

    /// Runs a submachine of the catalog without faults.
    fn load<M, T>(
        &mut self,
        new: impl FnOnce(&mut Calls) -> M,
        reply: impl Fn(&mut M, CallId, CallResult, &mut Calls) -> Option<Result<T, Failure>>,
    ) -> T {
        let mut calls = Calls::new(0, 0);
        let mut machine = new(&mut calls);
        while let Some((id, Call::Store(request))) = calls.poll(Time { monotonic_ns: u64::MAX, wall_ms: 0 }) {
            let result = self.memory.execute(&request).map(Reply::Store).map_err(CallError::Store);
            if let Some(result) = reply(&mut machine, id, result, &mut calls) {
                return result
                    .unwrap_or_else(|failure| panic!("the newest commit lacks an object: {failure}"));
            }
        }
        unreachable!("a load ends with a result")
    }

    fn read(&mut self, root: ObjectId) -> StoredPoint {
        let (point, parts) = self.load(|calls| LoadPoint::new(root, calls), LoadPoint::reply);
        let mut needed = parts.ids().collect();
        let contents = point.partitions().map(|(topic, partition, stored)| Contents {
            topic: topic.name.clone(),
            key: PartitionKey { topic: topic.id, partition },
            bytes: self.read_partition(stored, &mut needed),
            stored: stored.clone(),
        });
        let contents = contents.collect();
        self.needed.insert(root, needed);
        contents
    }

    fn read_partition(&self, partition: &Partition, needed: &mut BTreeSet<ObjectId>) -> Vec<u8> {
        let Some(manifest) = partition.manifest else { return Vec::new() };
        let (mut walk, mut bytes) = (Walk::new(manifest, partition.start..partition.end), Vec::new());
        loop {
            match walk.step() {
                Step::Load(id, _) => {
                    needed.insert(id);
                    walk.loaded(&self.get(id)).expect("a committed manifest is valid");
                }
                Step::Object(entry) => {
                    needed.insert(entry.id);
                    let (_, records) =
                        read_object(&entry, &self.get(entry.id)).expect("a committed object is valid");
                    bytes.extend_from_slice(&records);
                }
                Step::Done => return bytes,
            }
        }
    }
}
