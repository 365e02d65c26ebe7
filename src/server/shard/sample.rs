//! A copy of the shard's state that `/metrics` needs and that has no fixed size: topics, partitions, committed offsets and
//! error counts. It is taken only when a scrape requests it.

use crate::clock::wall_ms;
use crate::logging;
use crate::runtime::task::{TimeSlice, begin_later};
use crate::shard::handlers::archive::summarize;
use crate::shard::peers::offsets;
use crate::shard::{Message, NodeState, Shard};
use crate::telemetry::archive::ArchiveSample;
use crate::telemetry::compaction::CompactionSample;
use crate::telemetry::consumer_lag::{Commits, OffsetRange, Ranges};
use crate::telemetry::errors::ErrorCounts;
use crate::telemetry::groups::GroupSample;
use crate::telemetry::topics::TopicUsage;
use crate::telemetry::transactions::TransactionSample;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::coordinators::group::{CommittedOffset, NO_TOPIC_ID};
use ringlog_machine::data_plane::replica::scrub::ScrubStats;
use ringlog_machine::data_plane::replica::{CompactionStatus, TopicView};
use ringlog_storage::PartitionKey;
use ringlog_storage::store::PartitionIx;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use uuid::Uuid;

/// One shard's topics, offset ranges, committed offsets and error counts.
#[derive(Debug)]
pub(crate) struct ShardSample {
    /// The shard's metadata when the sample began.
    pub(crate) image: Arc<Image>,
    /// Topics with a replica or with traffic on this shard.
    pub(crate) topics: Vec<(Uuid, TopicUsage)>,
    /// Partitions whose replica on this shard leads or is in the ISR.
    pub(crate) ranges: Vec<(PartitionKey, OffsetRange)>,
    pub(crate) transactions: TransactionSample,
    /// Of the groups that this shard coordinates.
    pub(crate) commits: Vec<Commits>,
    pub(crate) groups: GroupSample,
    pub(crate) errors: ErrorCounts,
    pub(crate) compaction: CompactionSample,
    pub(crate) archive: ArchiveSample,
    pub(crate) scrub: ScrubStats,
}

impl ShardSample {
    /// Makes a shard send its sample to `reply`. Any thread may call this.
    pub(crate) fn request(node: &NodeState, shard: usize, reply: Sender<ShardSample>) {
        node.mailboxes[shard].send(Message::Run(Box::new(move |shard| {
            let shard = Rc::clone(shard);
            begin_later(async move { drop(reply.send(ShardSample::take(&shard).await)) });
        })));
    }

    /// Yields between groups and between topics, because there may be very many of them.
    async fn take(shard: &Shard) -> ShardSample {
        let summary = summarize(shard).await;
        let mut slice = TimeSlice::start();
        let (uploads, reads) = (shard.replicas().uploads().totals(), shard.replicas().archive_reads());
        let groups = GroupSample::new(shard.driver.machine().shares().stats());
        let mut sample = ShardSample {
            image: shard.image(),
            topics: Vec::new(),
            ranges: Vec::new(),
            transactions: TransactionSample::default(),
            commits: Vec::new(),
            groups,
            archive: ArchiveSample { uploads, reads, summary },
            scrub: shard.driver.machine().scrubber.stats(shard.timing.read_time(), shard.replicas().view()),
            errors: shard.requests.errors.clone(),
            compaction: CompactionSample {
                totals: shard.replicas().view().cleaner().totals(),
                replicas: Vec::new(),
            },
        };
        let coordinators: Vec<_> = shard.driver.machine().groups().partitions().collect();
        for partition in coordinators {
            let mut last = None;
            while let Some(group) = sample.add_next_group(shard, partition, last.as_deref()) {
                last = Some(group);
                slice.yield_if_over().await;
            }
        }
        let coordinators: Vec<_> = shard.driver.machine().transactions().partitions().collect();
        for partition in coordinators {
            if let Some(coordinator) = shard.driver.machine().transactions().machine(partition) {
                sample.transactions.add(coordinator, shard.timing.read_time().wall_ms);
            }
            slice.yield_if_over().await;
        }
        let topics: Vec<_> = shard.replicas().table().topics().cloned().collect();
        for topic in topics {
            sample.add_topic(shard, &topic, &mut slice).await;
            slice.yield_if_over().await;
        }
        sample
    }

    /// Adds the group that follows `after` in a partition of `__consumer_offsets`, and returns its id.
    fn add_next_group(
        &mut self,
        shard: &Shard,
        partition: PartitionIx,
        after: Option<&str>,
    ) -> Option<Arc<str>> {
        let machine = shard.driver.machine();
        let coordinator = machine.groups().machine(partition)?;
        let group: Arc<str> = Arc::from(coordinator.next_group(after)?);
        if let Some(summary) = coordinator.summary(&group) {
            self.groups.add(summary);
        }
        let mut shared: BTreeMap<Uuid, Vec<(i32, i64)>> = BTreeMap::new();
        for (key, stored) in coordinator.shares().of_group(&group) {
            let offset = stored.snapshot.start_offset + stored.snapshot.finished();
            shared.entry(key.topic).or_default().push((key.partition, offset));
        }
        for (topic, offsets) in shared {
            self.commits.push(Commits { group: Arc::clone(&group), topic, offsets, is_share: true });
        }
        for (name, offsets) in coordinator.durable_offsets(&group) {
            let Some(topic) = self.image.topic_id(name) else { continue };
            // Offsets of a deleted topic of the same name may not have been removed yet.
            let is_current =
                |commit: &CommittedOffset| [NO_TOPIC_ID, topic.into_bytes()].contains(&commit.topic_id);
            let current = offsets.filter(|(_, commit)| is_current(commit));
            let offsets: Vec<_> = current.map(|(index, commit)| (index, commit.offset)).collect();
            if !offsets.is_empty() {
                self.commits.push(Commits { group: Arc::clone(&group), topic, offsets, is_share: false });
            }
        }
        Some(group)
    }

    async fn add_topic(&mut self, shard: &Shard, topic: &TopicView, slice: &mut TimeSlice) {
        let (wall_ms, mut size_bytes) = (wall_ms(), None);
        for ix in topic.local() {
            slice.yield_if_over().await;
            let replicas = shard.replicas();
            // The topic may have been deleted since the sample began.
            let Some(partition) = replicas.table().get(ix) else { return };
            *size_bytes.get_or_insert(0) += replicas.store().bytes(ix);
            self.compaction.replicas.extend(CompactionStatus::of(replicas.view(), partition, wall_ms));
            if partition.is_leader || replicas.view().is_in_isr(partition) {
                let log_start = replicas.view().log_start(partition);
                let range =
                    OffsetRange { log_start, high_watermark: replicas.view().high_watermark(partition) };
                self.ranges.push((partition.key, range));
                let first = replicas.store().transactions(ix).first_undecided(range.high_watermark);
                // An imported transaction waits for its source's marker, so it does not hang.
                let is_reported = partition.is_leader && !partition.is_importing();
                self.transactions.undecided.extend(is_reported.then_some(partition.key).zip(first));
            }
        }
        let usage = TopicUsage::new(&topic.traffic, size_bytes.unwrap_or(0));
        if size_bytes.is_some() || usage != TopicUsage::default() {
            self.topics.push((topic.id, usage));
        }
    }
}

/// Makes a shard query another broker for the ranges of partitions that it leads. A failure drops `reply`. Any thread may
/// call this.
pub(crate) fn request_ranges(node: &NodeState, leader: i32, keys: Vec<PartitionKey>, reply: Sender<Ranges>) {
    node.mailboxes[leader.unsigned_abs() as usize % node.shards].send(Message::Run(Box::new(move |shard| {
        let shard = Rc::clone(shard);
        begin_later(async move {
            match offsets::query(&shard, leader, &keys).await {
                Ok(ranges) => drop(reply.send(ranges)),
                Err(reason) => logging::debug!(leader, reason, "cannot fetch offsets for consumer lag"),
            }
        });
    })));
}
