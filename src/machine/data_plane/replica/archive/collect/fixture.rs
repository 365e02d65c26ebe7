//! For tests: a tiered partition with one record per segment and object. Retention runs only on request.

use crate::cluster::metadata::ConfigResource;
use crate::data_plane::replica::archive::ownership::Ownership;
use crate::data_plane::replica::fixture::{A, B, Broker, tiered_topic};
use crate::tiered::archive::names::{self, Prefix};
use crate::tiered::archive::pointer::Pointer;
use crate::tiered::objects::{ObjectId, ObjectName, Step, StoreRequest, Walk};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;
use std::collections::BTreeSet;

pub const DAY_MS: i64 = 86_400_000;

pub fn batch(timestamp: i64) -> Vec<u8> {
    let mut batch = BatchBuilder::new(Codec::None);
    batch.push(timestamp, None, Some(&[7; 1_100]), &[]);
    batch.build(0, 1)
}

pub struct Lab {
    pub broker: Broker,
    pub key: PartitionKey,
}

impl Lab {
    /// Archives `records`, two in a commit. Their timestamps are their offsets in minutes.
    pub fn new(records: i64) -> Lab {
        let mut broker = Broker::tiered();
        broker.manager.schedule.retention_ms = u64::MAX;
        broker.manager.archive.options.list_page = 4;
        let key = broker.create_topic(tiered_topic("t", 1, &[1], &[("retention.ms", "-1")]));
        broker.run_until(|broker| broker.cluster.image.archives().pointer(&key).is_some());
        let mut lab = Lab { broker, key };
        for offset in 0..records {
            lab.append(offset * 60_000);
            if offset % 2 == 1 {
                lab.upload();
            }
        }
        lab.upload();
        lab
    }

    /// From now on, the broker must earn the claim to the archives, and renew it.
    pub fn renew_claims(&mut self) {
        self.broker.manager.archive.ownership = Ownership::default();
        self.broker.run_for(200);
    }

    pub fn restart(&mut self) {
        self.broker.restart(&[A, B]);
        self.broker.manager.schedule.retention_ms = u64::MAX;
        self.broker.run_until(|broker| broker.manager.table.find_leader(&self.key, -1).is_ok());
    }

    pub fn append(&mut self, timestamp: i64) {
        self.broker.produce(self.key, &batch(timestamp));
        assert!(matches!(self.broker.results.pop(), Some(Ok(_))));
        let ix = self.broker.ix(self.key);
        self.broker.manager.store_mut().roll(ix);
    }

    /// Lets upload intervals pass, on the monotonic clock only.
    pub fn upload(&mut self) {
        for _ in 0..5 {
            self.broker.now.monotonic_ns += 600_000_000_000;
            self.broker.run_for(20);
        }
        assert_eq!(self.pointer().end, self.broker.offsets(self.key).end);
    }

    pub fn check(&mut self) {
        self.broker.settle();
        self.broker.manager.apply_retention(self.broker.now);
        self.broker.run_for(20);
    }

    pub fn set(&mut self, settings: &[(&str, &str)]) {
        self.broker.set(ConfigResource::Topic("t".into()), settings);
    }

    pub fn set_down(&mut self, is_down: bool) {
        self.broker.remote.fails = Some(Box::new(move |_: &StoreRequest| is_down));
    }

    pub fn refuse_writes(&mut self) {
        self.broker.remote.fails = Some(Box::new(|request| matches!(request, StoreRequest::Put { .. })));
    }

    /// Runs the jobs that were held.
    pub fn release(&mut self) {
        let held = self.broker.remote.held.take().expect("jobs are held");
        assert!(!held.is_empty());
        held.into_iter().for_each(|(id, job)| self.broker.run_archive_job(id, job));
        self.broker.settle();
    }

    pub fn delete_records(&mut self, offset: i64) {
        self.broker.manager.delete_records(self.broker.now, (&self.key, -1), offset, 30_000, ());
        self.broker.settle();
    }

    pub fn pointer(&self) -> Pointer {
        self.broker.pointer(self.key)
    }

    /// The log start and the local start.
    pub fn starts(&self) -> (i64, i64) {
        (self.pointer().log_start, self.broker.offsets(self.key).start)
    }

    pub fn name(&self, id: ObjectId) -> ObjectName {
        Prefix { archive: self.pointer().archive, partition: 0 }.name(id)
    }

    pub fn put(&mut self, name: &ObjectName) {
        self.broker.remote.store.objects.insert(name.clone(), "x".into());
    }

    pub fn has(&self, name: &ObjectName) -> bool {
        self.broker.remote.store.objects.contains_key(name)
    }

    /// The objects, pages and manifests of all archives.
    pub fn stored(&self) -> BTreeSet<ObjectName> {
        self.broker.remote.store.objects.keys().filter(|name| names::parse(name).is_some()).cloned().collect()
    }

    /// What a reader needs.
    pub fn referenced(&self) -> BTreeSet<ObjectName> {
        let pointer = self.pointer();
        let root = pointer.manifest.expect("a manifest");
        let (mut walk, mut ids) = (Walk::new(root, pointer.log_start..pointer.end), vec![root.id]);
        loop {
            match walk.step() {
                Step::Object(entry) => ids.push(entry.id),
                Step::Load(id, _) => {
                    walk.loaded(&self.broker.remote.store.objects[&self.name(id)]).expect("a page");
                    ids.push(id);
                }
                Step::Done => return ids.into_iter().map(|id| self.name(id)).collect(),
            }
        }
    }
}
