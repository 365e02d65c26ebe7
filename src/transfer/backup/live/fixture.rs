//! A backup of one partition in memory, and a host for machines.

use ringlog_storage::batch::filler;
use uuid::Uuid;

use crate::backup::catalog::{CommitCatalog, Outcome, Partition, Parts, Point, PointInfo, Topic};
use crate::backup::list::List;
use crate::contract::{Call, CallError, Calls, Failure, Machine, Reply};
use ringlog_machine::base::time::Time;
use ringlog_machine::tiered::objects::{
    IdSource, Manifest, MemoryStore, ObjectId, ObjectWriter, Source, StoreError, StoreReply, StoreRequest,
};

/// Point `n` is taken `n` ms after the epoch.
pub(super) const NOW: Time = Time { monotonic_ns: 0, wall_ms: 100 };

pub(super) type Served = Result<StoreReply, StoreError>;

pub(super) struct Backup {
    pub store: MemoryStore,
    /// Object `n` holds offset `n`.
    pub objects: Vec<ObjectId>,
    manifest: Manifest,
    ids: IdSource,
}

impl Backup {
    /// A backup whose points have these start and end offsets.
    pub fn new(points: &[(i64, i64)]) -> Backup {
        let manifest = Manifest::new(Source { topic: "t".into(), topic_id: Uuid::nil(), partition: 0 });
        let mut backup =
            Backup { store: MemoryStore::default(), objects: Vec::new(), manifest, ids: IdSource::new(0) };
        points.iter().for_each(|(start, end)| backup.add_point(*start, *end));
        backup
    }

    pub fn upload(&mut self, version: u64, end: i64) {
        for offset in self.objects.len() as i64..end {
            let mut writer = ObjectWriter::new(offset);
            writer.push(&mut filler(offset..offset + 1, 0).to_vec().into()).unwrap();
            let (entry, payload) =
                writer.finish(self.ids.issue(version), &self.manifest.source, &[]).unwrap();
            self.store.execute(&StoreRequest::Put { name: entry.id.name(), payload }).unwrap();
            self.objects.push(entry.id);
            self.manifest.push(entry);
        }
    }

    pub fn add_point(&mut self, start: i64, end: i64) {
        let mut catalog = self.run(List::default()).unwrap_or_default();
        let (version, id) = (catalog.version, catalog.version + 1);
        self.upload(version, end);
        let (manifest, pages) = self.manifest.write(&mut self.ids, version).unwrap();
        let partitions = vec![Partition { start, end, manifest: Some(manifest), ..Partition::default() }];
        let point = Point {
            topics: vec![Topic { name: "t".into(), partitions, ..Topic::default() }],
            ..Point::default()
        };
        let (root, files) = point.write(&mut Parts::default(), &mut self.ids, version);
        catalog.points.push(PointInfo {
            has_imports: false,
            id,
            time_ms: id as i64,
            is_atomic: true,
            topics: 1,
            partitions: 1,
            bytes: 0,
            root,
        });
        catalog.progress = Some(root);
        let mut calls = self.calls();
        let mut commit = CommitCatalog::new(catalog, [pages, files].concat(), &mut calls);
        while let Some((id, Call::Store(request))) = calls.poll(NOW) {
            let outcome =
                commit.reply(id, Ok(Reply::Store(self.store.execute(&request).unwrap())), &mut calls);
            assert!(matches!(outcome, None | Some(Ok(Outcome::Committed(_)))));
        }
    }

    /// The offsets whose objects exist.
    pub fn stored(&self) -> Vec<usize> {
        (0..self.objects.len())
            .filter(|offset| self.store.objects.contains_key(&self.objects[*offset].name()))
            .collect()
    }

    pub fn run<M: Machine>(&mut self, machine: M) -> Result<M::Output, Failure> {
        self.run_with(machine, &mut |backup, _, request| backup.store.execute(request))
    }

    /// `serve` also gets the number of the request. Its errors are final.
    pub fn run_with<M: Machine>(
        &mut self,
        mut machine: M,
        serve: &mut dyn FnMut(&mut Backup, u64, &StoreRequest) -> Served,
    ) -> Result<M::Output, Failure> {
        let mut calls = self.calls();
        machine.tick(NOW, &mut calls);
        loop {
            if let Some(result) = machine.result() {
                return result;
            }
            let Some((id, Call::Store(request))) = calls.poll(NOW) else { panic!("the machine is stuck") };
            machine.reply(
                NOW,
                id,
                serve(self, id.0, &request).map(Reply::Store).map_err(CallError::Store),
                &mut calls,
            );
        }
    }

    fn calls(&mut self) -> Calls {
        Calls::new(self.ids.issue(0).random.swap_bytes(), 0)
    }
}
