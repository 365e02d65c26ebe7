//! Reads what a restore must know before it changes anything: the group offsets, and when records begin to expire.

use super::Options;
use super::plan::Plan;
use super::reader::{Chunk, Reader};
use super::replay::Replay;
use crate::contract::kafka::TopicPartition;
use crate::contract::{CallId, CallResult, Calls, Failure};
use crate::sink::Group;
use ringlog_machine::base::topics::OFFSETS_TOPIC;
use ringlog_machine::data_plane::import::request::Phase;
use ringlog_machine::tiered::objects::Walk;
use ringlog_storage::batch;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The first deletion that retention would make.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Expiry {
    wall_ms: i64,
    topic: Arc<str>,
    setting: &'static str,
}

#[derive(Debug, Default)]
pub(super) struct Findings {
    pub groups: Vec<Group>,
    expiry: Option<Expiry>,
}

impl Findings {
    pub fn check_expiry(&self, wall_ms: i64) -> Result<(), Failure> {
        let Some(Expiry { topic, setting, .. }) = self.expiry.as_ref().filter(|it| it.wall_ms <= wall_ms)
        else {
            return Ok(());
        };
        Err(Failure::new(
            format!(
                "topic {topic} has records beyond its {setting}, which would be deleted after the restore"
            ),
            &format!("keep them with --config {setting}=-1, or accept that with --allow-expiry"),
        ))
    }

    fn expires(&mut self, expiry: Expiry) {
        self.expiry = self.expiry.take().into_iter().chain([expiry]).min();
    }
}

pub(super) struct Survey {
    reader: Reader,
    memory_bytes: usize,
    retention_ms: BTreeMap<Arc<str>, u64>,
    replays: BTreeMap<i32, Replay>,
    findings: Findings,
}

impl Survey {
    pub fn start(plan: &Plan, options: &Options, calls: &mut Calls) -> Survey {
        let (mut reader, mut findings) = (Reader::new(plan, options.limits.read_bytes), Findings::default());
        for (partition, stored) in (0..).zip(&plan.offsets) {
            if let Some(manifest) = stored.manifest.filter(|_| stored.start < stored.end) {
                reader.add(
                    TopicPartition { topic: OFFSETS_TOPIC.into(), partition },
                    Walk::new(manifest, stored.start..stored.end),
                    stored.start..stored.end,
                );
            }
        }
        let mut retention_ms = BTreeMap::new();
        for (name, topic) in
            plan.topics.iter().filter(|(_, it)| it.phase() != Phase::Open && !options.allow_expiry)
        {
            let Some(config) = Some(topic.config()).filter(|it| it.cleanup_policy.delete) else { continue };
            if config.retention_bytes.is_some_and(|limit| topic.partitions.iter().any(|it| it.bytes > limit))
            {
                findings.expires(Expiry {
                    wall_ms: i64::MIN,
                    topic: Arc::clone(name),
                    setting: "retention.bytes",
                });
            }
            let Some(ms) = config.retention_ms else { continue };
            retention_ms.insert(Arc::clone(name), ms);
            for (partition, stored) in (0..).zip(&topic.partitions) {
                read_one(
                    &mut reader,
                    plan,
                    TopicPartition { topic: Arc::clone(name), partition },
                    stored.start,
                );
            }
        }
        let memory_bytes = options.limits.memory_bytes;
        reader.fill(memory_bytes, calls);
        Survey { reader, memory_bytes, retention_ms, replays: BTreeMap::new(), findings }
    }

    pub fn reply(
        &mut self,
        plan: &Plan,
        id: CallId,
        result: CallResult,
        calls: &mut Calls,
    ) -> Result<(), Failure> {
        self.reader.reply(id, result, calls)?;
        while let Some(chunk) = self.reader.poll() {
            let Some(&retention_ms) = self.retention_ms.get(&chunk.at.topic) else {
                self.replay(plan, &chunk, calls)?;
                continue;
            };
            // Retention deletes only from the log's start, so no record expires before the first.
            match first_timestamp(&chunk.records).map(|ms| ms.saturating_add_unsigned(retention_ms)) {
                Some(wall_ms) => {
                    self.findings.expires(Expiry { wall_ms, topic: chunk.at.topic, setting: "retention.ms" })
                }
                None => read_one(&mut self.reader, plan, chunk.at, chunk.end),
            }
        }
        self.reader.fill(self.memory_bytes, calls);
        Ok(())
    }

    pub fn take(&mut self) -> Option<Findings> {
        self.reader.is_idle().then(|| std::mem::take(&mut self.findings))
    }

    fn replay(&mut self, plan: &Plan, chunk: &Chunk, calls: &mut Calls) -> Result<(), Failure> {
        let (at, stored) = (&chunk.at, &plan.offsets[chunk.at.partition as usize]);
        let mut replay = self.replays.remove(&at.partition).unwrap_or_else(|| Replay::new(stored.start));
        replay.apply(&chunk.records).map_err(|cause| {
            Failure::new(
                format!("partition {at} is damaged: {cause}"),
                "restore without groups: --topic '.*'",
            )
        })?;
        if chunk.end < stored.end {
            self.replays.insert(at.partition, replay);
            return Ok(());
        }
        if let Some(error) = &replay.skipped {
            calls.warn(format!("partition {at}: skipped invalid records: {error}"));
        }
        self.findings.groups.extend(replay.into_groups(plan));
        Ok(())
    }
}

/// Reads the block with this offset, unless the partition ends there.
fn read_one(reader: &mut Reader, plan: &Plan, at: TopicPartition, offset: i64) {
    if let Some(walk) = plan.walk(&at, offset..offset + 1) {
        reader.add(at, walk, offset..offset + 1);
    }
}

/// The timestamp of the first batch with records. Records without timestamps age from the time of the restore.
fn first_timestamp(mut batches: &[u8]) -> Option<i64> {
    loop {
        let info = batch::peek(batches).ok()?;
        if info.record_count > 0 && !info.is_control() {
            return Some(if info.max_timestamp < 0 { i64::MAX } else { info.max_timestamp });
        }
        batches = batches.get(info.size..)?;
    }
}
