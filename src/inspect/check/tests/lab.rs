//! A data folder of a broker that is stopped. It is made by the storage itself, driven in this process: commits written at
//! once, jobs run inline.

use crate::check::look::look;
use crate::check::repair::repair;
use crate::check::report::Finding;
use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::cluster::metadata::sharding::Sharding;
use ringlog_machine::cluster::metadata::{
    Batch, Broker, BrokerState, Image, Partition, Record, supported_features,
};
use ringlog_machine::control_plane::consensus::log::Stored;
use ringlog_machine::control_plane::consensus::{Members, Peer};
use ringlog_machine::control_plane::files::raft_log::{self, RaftLog};
use ringlog_machine::control_plane::files::version_file::{self, BASE_FORMAT, VersionFile};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{BatchBuilder, Compression, Rules, TimestampType, check};
use ringlog_storage::compression::Codec;
use ringlog_storage::disk::{Disk, RealDisk};
use ringlog_storage::job::{Files, run};
use ringlog_storage::layout;
use ringlog_storage::read_plan::ReadPlan;
use ringlog_storage::reader::Segments;
use ringlog_storage::recovery::{Error, Plan, Recovered, recover};
use ringlog_storage::store::{DELTAS_MAX, LogSettings, Store, StoreSettings};
use ringlog_storage::wal::writer::WalSettings;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use uuid::Uuid;

pub const CLUSTER: Uuid = Uuid::from_u128(0xc1);
pub const TOPIC: Uuid = Uuid::from_u128(0x70);
const SHARDS: u32 = 1;

pub fn key(partition: i32) -> PartitionKey {
    PartitionKey { topic: TOPIC, partition }
}

/// A data folder of a broker that is stopped.
pub struct Lab {
    pub dir: tempfile::TempDir,
    pub disk: RealDisk,
}

impl Lab {
    /// A topic `t` with three partitions and no data.
    pub fn new() -> Lab {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::new(dir.path());
        let version = VersionFile {
            format: BASE_FORMAT,
            several_directories: false,
            cluster_id: Some(CLUSTER),
            founder_level: None,
            node_id: 1,
            directory_id: Uuid::from_u128(1),
            metadata_log_dir: None,
            clean: false,
            lost: Vec::new(),
        };
        version_file::write(&disk, &version).unwrap();
        let registered = Record::Broker(Broker {
            id: 1,
            directory: version.directory_id,
            incarnation: Uuid::from_u128(2),
            start: 1,
            epoch: 1,
            endpoints: Vec::new(),
            rack: None,
            features: supported_features(),
            capacity: Capacity::default(),
            state: BrokerState::Unfenced,
            lost: [].into(),
        });
        let topic = Record::Topic { id: TOPIC, name: "t".to_owned() };
        let mut records = vec![Record::Cluster { id: CLUSTER }, registered, topic];
        for index in 0..3 {
            let partition = Partition {
                replicas: vec![1],
                isr: vec![1],
                elr: Vec::new(),
                adding: vec![],
                removing: vec![],
                last_known_leader: None,
                leader: Some(1),
                leader_epoch: 0,
                partition_epoch: 0,
            };
            records.push(Record::Partition { topic: TOPIC, index, partition });
        }
        let mut image = Image::default();
        image.replay(&Batch { offset: 1, base: None, timestamp_ms: 1, records });
        let me = Peer { node: 1, directory: version.directory_id };
        let data = image.to_snapshot().unwrap().encode();
        let stored = Stored::founding(Members::founding(CLUSTER, &[me]), data.into());
        let on = Arc::new(RealDisk::new(dir.path()));
        RaftLog::open(on, &raft_log::read(&disk).unwrap(), &stored, Box::new(|| 1)).unwrap();
        Lab { dir, disk }
    }

    pub fn path(&self, path: &str) -> PathBuf {
        self.dir.path().join(path)
    }

    pub fn recover(&self) -> Result<Recovered, Error> {
        let (sharding, image) = (Sharding::new(SHARDS as usize), Image::default());
        self.recover_on(SHARDS, &|key| u32::try_from(sharding.shard_of(&image, key)).unwrap())
    }

    pub fn recover_on(
        &self,
        shards: u32,
        shard_of: &dyn Fn(&PartitionKey) -> u32,
    ) -> Result<Recovered, Error> {
        let mut ids = 7;
        let mut plan = Plan {
            shards,
            shard_of,
            knows: &|topic| topic == TOPIC,
            expects_data: false,
            random: &mut || {
                ids += 1;
                ids
            },
            wall_ms: 0,
            first_file_bytes: 1 << 20,
        };
        recover(&self.disk, &mut plan)
    }

    pub fn start(&self) -> Life<'_> {
        let state = self.recover().unwrap().shards.remove(0);
        let settings = StoreSettings {
            wal: WalSettings { file_bytes: 1 << 20, max_bytes: 8 << 20, commits_in_flight: 4 },
            memory_bytes: 1 << 20,
            write_bytes: 256 << 10,
            checkpoint_bytes: 4 << 20,
            checkpoint_ms: 1_000_000,
            deltas_max: DELTAS_MAX,
        };
        Life { lab: self, store: Store::new(settings, state, 5), files: Files::new(8) }
    }

    pub fn flip(&self, path: &str, at: u64) {
        let file = std::fs::OpenOptions::new().read(true).write(true).open(self.path(path)).unwrap();
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        file.write_all_at(&[byte[0] ^ 0x20], at).unwrap();
    }

    pub fn findings(&self) -> Vec<Finding> {
        look(&self.disk).unwrap().1.findings
    }

    pub fn repair(&self, accept: &[&str]) -> Result<Vec<String>, String> {
        let (folder, report) = look(&self.disk).unwrap();
        let accept: Vec<String> = accept.iter().map(|name| (*name).to_owned()).collect();
        let repaired = repair(&self.disk, &folder, &report, &accept);
        repaired.map(|(done, _)| done).map_err(|failure| failure.to_string())
    }

    /// Every file with its bytes.
    pub fn all_files(&self) -> Vec<(PathBuf, Vec<u8>)> {
        fn below(dir: &Path, out: &mut Vec<(PathBuf, Vec<u8>)>) {
            for entry in std::fs::read_dir(dir).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    below(&path, out)
                } else {
                    out.push((path.clone(), std::fs::read(&path).unwrap()))
                }
            }
        }
        let mut out = Vec::new();
        below(self.dir.path(), &mut out);
        out.sort();
        out
    }
}

/// A broker's storage while it runs.
pub struct Life<'a> {
    lab: &'a Lab,
    pub store: Store<Vec<u8>>,
    pub files: Files,
}

fn rules() -> Rules {
    Rules {
        max_message_bytes: 1 << 20,
        timestamp_type: TimestampType::CreateTime,
        before_max_ms: i64::MAX,
        after_max_ms: i64::MAX,
        compression: Compression::Producer,
        keys_required: false,
        decompressed_max_bytes: 1 << 20,
        zstd_allowed: true,
        from_coordinator: false,
    }
}

pub fn log_settings() -> LogSettings {
    LogSettings { segment_bytes: 16 << 10, ..LogSettings::default() }
}

impl Life<'_> {
    /// Does all commits and jobs that there are.
    pub fn settle(&mut self) {
        loop {
            let mut moved = false;
            while let Some(submission) = self.store.next_commit() {
                let path = self.store.wal_path(submission.file);
                let file = std::fs::OpenOptions::new().write(true).open(self.lab.path(&path)).unwrap();
                file.write_all_at(&submission.buffer, submission.position).unwrap();
                self.store.commit_written(submission.commit);
                moved = true;
            }
            while let Some((id, job)) = self.store.next_job() {
                let output = run(&self.lab.disk, &self.files, job).unwrap();
                self.store.job_done(id, output);
                moved = true;
            }
            while self.store.next_event().is_some() {}
            if !moved {
                return;
            }
        }
    }

    /// Appends a batch of 1 KiB with two records and makes it durable.
    pub fn append(&mut self, partition: i32) {
        self.append_to(key(partition));
    }

    /// The same to a partition of any topic.
    pub fn append_to(&mut self, key: PartitionKey) {
        let ix = self.store.open(key, log_settings());
        if self.store.must_wait(ix) {
            self.settle();
            assert!(!self.store.must_wait(ix));
        }
        let mut builder = BatchBuilder::new(Codec::None);
        for _ in 0..2 {
            builder.push(1_000, Some(b"k"), Some(&[b'v'; 500]), &[]);
        }
        let batch = builder.build(0, -1);
        let checked = check(&batch, &rules(), 1_000).unwrap();
        self.store.append(ix, &checked, 0, 1_000);
        self.settle();
    }

    pub fn checkpoint(&mut self) {
        self.store.begin_checkpoint();
        self.settle();
        assert!(!self.store.is_checkpointing());
    }

    pub fn end(&mut self, partition: i32) -> i64 {
        let ix = self.store.open(key(partition), log_settings());
        self.store.end_offset(ix)
    }

    /// Reads a partition from its start to its end; returns the offset after the last record read.
    pub fn read_all(&mut self, partition: i32) -> i64 {
        let ix = self.store.open(key(partition), log_settings());
        let segments = Segments::new(4);
        let (mut at, end) = (self.store.start_offset(ix), self.store.end_offset(ix));
        while at < end {
            match self.store.plan_read(ix, at, end, 1 << 20) {
                ReadPlan::Cold(read) => {
                    at = segments.read_records(&self.lab.disk, &read, at, end, 1 << 20).unwrap().1
                }
                ReadPlan::Tail(read) => at = read.end_offset,
                ReadPlan::Empty | ReadPlan::OutOfRange => panic!("nothing at {at} below {end}"),
            }
        }
        at
    }
}

/// Partition 0 with several segments, partition 1 with a little, all in segments and in a checkpoint; then a few more
/// batches that only the log has.
pub fn filled() -> Lab {
    let lab = Lab::new();
    let mut life = lab.start();
    for _ in 0..50 {
        life.append(0);
    }
    for _ in 0..7 {
        life.append(1);
    }
    life.checkpoint();
    life.append(0);
    life.append(1);
    drop(life);
    lab
}

/// Base offsets of a partition's segments on disk.
pub fn bases(lab: &Lab, partition: i32) -> Vec<i64> {
    let entries = lab.disk.list(&layout::partition_dir(&key(partition))).unwrap();
    entries.iter().filter_map(|e| e.name.strip_suffix(".log")?.parse().ok()).collect()
}
