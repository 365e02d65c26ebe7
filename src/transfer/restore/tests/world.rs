//! A backup in memory, and a model of the destination. The simulator runs restores against the real brokers.

use crate::backup::catalog::{Catalog, CommitCatalog, Outcome, Partition, Parts, Point, PointInfo, Topic};
use crate::contract::kafka::{Metadata, PartitionMetadata, TopicMetadata};
use crate::contract::{Call, CallError, CallResult, Calls, Failure, Machine, Reply, Request};
use crate::restore::{Options, Restore, Restored};
use bytes::Bytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::time::Time;
use ringlog_machine::cluster::metadata::{ApiError, GivenSettings};
use ringlog_machine::data_plane::import::request::*;
use ringlog_machine::tiered::objects::{
    self, IdSource, Manifest, MemoryStore, ObjectName, ObjectWriter, StoreRequest,
};
use ringlog_storage::batch;
use std::collections::BTreeMap;
use uuid::Uuid;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Log {
    pub start: i64,
    pub end: i64,
    pub records: Vec<u8>,
}

/// A topic with one partition. Its id is its index.
pub struct Destination {
    pub imported: ImportedTopic,
    pub settings: GivenSettings,
    pub log: Log,
}

#[derive(Default)]
pub struct World {
    pub store: MemoryStore,
    /// The objects with records.
    pub objects: Vec<ObjectName>,
    pub topics: Vec<Destination>,
    /// By group.
    pub offsets: BTreeMap<String, i64>,
    pub has_members: bool,
    pub wall_ms: i64,
    /// How far the wall clock moves with each Import.
    pub import_ms: i64,
    /// The most bytes that were requested from the store at one time.
    pub reading_max: u64,
    catalog: Catalog,
}

impl World {
    /// Stores one partition with these objects.
    pub fn topic(&mut self, name: &str, id: u128, start: i64, objects: &[Vec<u8>]) -> Topic {
        let source = objects::Source { topic: name.into(), topic_id: Uuid::from_u128(id), partition: 0 };
        let mut ids = IdSource::new(self.store.objects.len() as u64 * 1_000);
        let (mut manifest, mut end, mut puts) = (Manifest::new(source.clone()), 0, Vec::new());
        for records in objects {
            let mut writer = ObjectWriter::new(end);
            writer.push(&mut Bytes::copy_from_slice(records)).unwrap();
            end = writer.end_offset();
            let (entry, payload) = writer.finish(ids.issue(0), &source, &[]).unwrap();
            self.objects.push(entry.id.name());
            puts.push(StoreRequest::Put { name: entry.id.name(), payload });
            manifest.push(entry);
        }
        let (manifest, pages) = manifest.write(&mut ids, 0).unzip();
        for put in puts.iter().chain(pages.iter().flatten()) {
            self.store.execute(put).unwrap();
        }
        let bytes = objects.iter().map(|records| records.len() as u64).sum();
        let partitions =
            vec![Partition { start, end: end.max(start), manifest, bytes, ..Partition::default() }];
        Topic {
            name: name.into(),
            id: source.topic_id,
            replication_factor: 3,
            partitions,
            ..Topic::default()
        }
    }

    /// Commits a point, whose time is 100 times its id.
    pub fn commit(&mut self, topics: Vec<Topic>) {
        let (id, point) = (self.catalog.version + 1, Point { topics, ..Point::default() });
        let (root, puts) = point.write(&mut Parts::default(), &mut IdSource::new(id << 40), id - 1);
        let time_ms = id as i64 * 100;
        self.catalog.points.push(PointInfo {
            has_imports: false,
            id,
            time_ms,
            is_atomic: true,
            topics: 0,
            partitions: 0,
            bytes: 0,
            root,
        });
        let mut calls = Calls::new(id, 0);
        let mut commit = CommitCatalog::new(self.catalog.clone(), puts, &mut calls);
        while let Some((id, Call::Store(request))) = calls.poll(Time { monotonic_ns: 0, wall_ms: 0 }) {
            let result = self.store.execute(&request).map(Reply::Store).map_err(CallError::Store);
            if let Some(Ok(Outcome::Committed(catalog))) = commit.reply(id, result, &mut calls) {
                self.catalog = catalog;
            }
        }
    }

    pub fn restore(&mut self, options: &Options) -> Result<Restored, Failure> {
        self.run(options, usize::MAX, usize::MAX).unwrap()
    }

    /// Loses the response to call number `lost`, and kills the command after call number `killed`. The results of
    /// concurrent calls arrive in reverse order.
    pub fn run(
        &mut self,
        options: &Options,
        lost: usize,
        killed: usize,
    ) -> Option<Result<Restored, Failure>> {
        let (mut restore, mut calls) = (Restore::new(options.clone()), Calls::new(0, 60_000));
        let (mut now, mut count) = (Time { monotonic_ns: 0, wall_ms: self.wall_ms }, 0);
        restore.tick(now, &mut calls);
        loop {
            now = Time { monotonic_ns: now.monotonic_ns + 1_000_000_000, wall_ms: self.wall_ms };
            let (mut results, mut reading) = (Vec::new(), 0);
            while let Some((id, call)) = calls.poll(now) {
                if let Call::Store(StoreRequest::Get { range: Some(range), .. }) = &call {
                    reading += range.end - range.start;
                }
                let result = self.serve(call);
                results
                    .push((id, if count == lost { Err(CallError::Network("lost".into())) } else { result }));
                if count == killed {
                    return None;
                }
                count += 1;
            }
            self.reading_max = self.reading_max.max(reading);
            assert!(!results.is_empty(), "the restore is stuck");
            for (id, result) in results.into_iter().rev() {
                if let Some(result) = calls.complete(now, id, result) {
                    restore.reply(now, id, result, &mut calls);
                }
                if let Some(result) = restore.result() {
                    return Some(result);
                }
            }
        }
    }

    fn serve(&mut self, call: Call) -> CallResult {
        let request = match call {
            Call::Cluster(_, request) => request,
            Call::Store(request) => {
                assert!(
                    matches!(request, StoreRequest::Get { .. } | StoreRequest::List { .. }),
                    "a restore only reads"
                );
                return self.store.execute(&request).map(Reply::Store).map_err(CallError::Store);
            }
        };
        let imported = self.topics.iter().map(|topic| topic.imported.clone());
        Ok(match request {
            Request::Metadata { .. } => {
                let topics = imported.map(|ImportedTopic { name, id, .. }| {
                    let partitions =
                        vec![PartitionMetadata { leader: Some(1), leader_epoch: 0, replicas: 1 }];
                    TopicMetadata { name, id, error: ErrorCode::NONE, is_internal: false, partitions }
                });
                Reply::Metadata(Metadata {
                    brokers: vec![1],
                    topics: topics.collect(),
                    ..Metadata::default()
                })
            }
            Request::CountBrokers => Reply::Brokers(1),
            Request::DescribeImports(_) => {
                Reply::Imports(Described { topics: imported.collect(), ..Described::default() })
            }
            Request::AlterImports(change) => Reply::ImportsAltered(self.alter(change)),
            Request::Import { request, .. } => {
                self.wall_ms += self.import_ms;
                let invalid = crate::sink::find_invalid(&request);
                let results = request.partitions.into_iter().map(|it| Ok(self.import(it)));
                Reply::Import(ImportResponse(results.collect()), invalid)
            }
            Request::CommitOffsets { .. } if self.has_members => {
                Reply::Altered(vec![Err(ApiError::new(ErrorCode::UNKNOWN_MEMBER_ID, ""))])
            }
            Request::CommitOffsets { group, offsets, .. } => {
                self.offsets.insert(group, offsets[0].offset);
                Reply::Altered(vec![Ok(())])
            }
            request => panic!("{request:?}"),
        })
    }

    fn alter(&mut self, change: Change) -> Vec<Result<Run, ApiError>> {
        let (ids, phase): (Vec<Uuid>, _) = match change {
            Change::Create { topics, validate_only } => {
                let runs = topics.into_iter().map(|(new, source)| {
                    if self.topics.iter().any(|topic| topic.imported.name == new.name) {
                        return Err(ApiError::new(ErrorCode::TOPIC_ALREADY_EXISTS, ""));
                    }
                    let (id, checkpoints) = (Uuid::from_u128(self.topics.len() as u128), BTreeMap::new());
                    let state = ImportState { source, run: 1, phase: Phase::Copying, halted: None };
                    let imported = ImportedTopic { name: new.name, id, partitions: 1, state, checkpoints };
                    if !validate_only {
                        self.topics.push(Destination {
                            imported,
                            settings: new.settings,
                            log: Log::default(),
                        });
                    }
                    Ok(Run { topic: id, run: 1 })
                });
                return runs.collect();
            }
            Change::Configure(topics) => {
                let runs = topics.into_iter().map(|(run, settings)| {
                    self.topics[run.topic.as_u128() as usize].settings.extend(settings);
                    Ok(run)
                });
                return runs.collect();
            }
            Change::BeginRun(ids) => (ids, Phase::Copying),
            Change::Stop(ids) => (ids, Phase::Stopped),
            Change::Seal(runs) => (runs.iter().map(|run| run.topic).collect(), Phase::Sealed),
            Change::Open(runs) => (runs.iter().map(|(run, _)| run.topic).collect(), Phase::Open),
            change => panic!("{change:?}"),
        };
        let runs = ids.into_iter().map(|topic| {
            let state = &mut self.topics[topic.as_u128() as usize].imported.state;
            assert!(phase > Phase::Copying || state.phase < Phase::Sealed);
            state.run += u32::from(phase.min(state.phase) == Phase::Copying);
            state.phase = if phase == Phase::Copying { phase } else { phase.max(state.phase) };
            Ok(Run { topic, run: state.run })
        });
        runs.collect()
    }

    fn import(&mut self, partition: ImportPartition) -> Imported {
        let Destination { imported, log, .. } = &mut self.topics[partition.key.topic.as_u128() as usize];
        assert_eq!(partition.run, imported.state.run);
        if let Action::Append(mut append) = partition.action {
            assert!(imported.state.phase == Phase::Copying && append.expected_end <= log.end);
            while let Ok(info) = batch::peek(&append.records) {
                let bytes = append.records.split_to(info.size);
                if info.base_offset >= log.end {
                    log.records.extend_from_slice(&bytes);
                    log.end = info.last_offset() + 1;
                }
            }
            (log.start, log.end) = (append.log_start, log.end.max(append.end_offset));
        }
        // Every sealed log has one abort marker.
        Imported { end_offset: log.end + i64::from(imported.state.phase == Phase::Sealed) }
    }
}
