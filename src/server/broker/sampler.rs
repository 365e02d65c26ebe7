//! Metrics that are gathered during a scrape: per topic, per user, per consumer group and per error code.
//!
//! The HTTP thread requests a sample from every shard and combines them. A group's coordinator exports its lag. The high
//! watermarks come from this broker's in-sync replicas, and for other partitions from their leaders. Every wait has a
//! deadline, after which the previous response is used.

use crate::clock::{monotonic_ms, wall_ms};
use crate::node::offline_directories;
use crate::remote::{Counters, store_error};
use crate::shard::NodeState;
use crate::shard::sample::{ShardSample, request_ranges};
use crate::telemetry::archive::{self, StoreSample};
use crate::telemetry::consumer_lag::{ConsumedTopic, ConsumerLags, OffsetRange, Ranges, name_label};
use crate::telemetry::directories::{self, DirectorySample, Usage};
use crate::telemetry::lag_age::LagAges;
use crate::telemetry::probe::Probe;
use crate::telemetry::topics::{TopicSeries, TopicUsage};
use crate::telemetry::transactions::TransactionSeries;
use crate::telemetry::usage::{Totals, encode_totals};
use crate::telemetry::{compaction, errors, groups, scrub};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use ringlog_api::table;
use ringlog_machine::cluster::metadata::{Image, Topic};
use ringlog_storage::PartitionKey;
use std::collections::{BTreeSet, HashMap};
use std::fmt;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, PoisonError};
use uuid::Uuid;

/// Time from the start of a scrape until it stops waiting for shards.
const SHARDS_WAIT_MS: u64 = 1_000;
/// Time from the start of a scrape until it stops waiting for other brokers.
const LEADERS_WAIT_MS: u64 = 2_000;

/// Collects the metrics by topic, group and error code for each scrape.
pub(super) struct Sampler {
    node: Arc<NodeState>,
    cardinality_max: usize,
    state: Mutex<State>,
}

struct State {
    shards: Vec<Probe<ShardSample>>,
    leaders: Leaders,
    lag_ages: LagAges,
    topics: TopicSeries,
    transactions: TransactionSeries,
}

impl Sampler {
    pub(super) fn new(node: &Arc<NodeState>) -> Sampler {
        let shards = (0..node.shards).map(|_| Probe::default()).collect();
        Sampler {
            node: Arc::clone(node),
            cardinality_max: node.settings.broker.metrics_cardinality_max,
            state: Mutex::new(State {
                shards,
                leaders: Leaders::default(),
                lag_ages: LagAges::default(),
                topics: TopicSeries::default(),
                transactions: TransactionSeries::default(),
            }),
        }
    }

    fn encode_disk(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let state = self.node.data_dirs.state();
        let flags = [
            ("disk_full", "1 while produce requests are refused for lack of space.", state.is_full),
            ("disk_stalled", "1 while a write has been pending for too long.", state.is_stalled()),
        ];
        for (name, help, is_set) in flags {
            encoder
                .encode_descriptor(name, help, None, MetricType::Gauge)?
                .encode_gauge(&u64::from(is_set))?;
        }
        let help = "Bytes of deleted files that are not freed yet. They count as free space.";
        encoder
            .encode_descriptor("trash_bytes", help, None, MetricType::Gauge)?
            .encode_gauge(&self.node.data_dirs.online().iter().map(|dir| dir.trash.bytes()).sum::<u64>())
    }
}

impl fmt::Debug for Sampler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sampler").finish_non_exhaustive()
    }
}

impl Collector for Sampler {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        // Read before the lock is taken, so that the waits of concurrent scrapes do not add up.
        let began_ms = monotonic_ms();
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let State { shards, leaders, lag_ages, topics, transactions } = &mut *state;
        if self.node.lifecycle.is_serving.load(Ordering::Acquire) {
            for (shard, probe) in shards.iter_mut().enumerate() {
                probe.start(|reply| ShardSample::request(&self.node, shard, reply));
            }
            shards.iter_mut().for_each(|probe| probe.wait(began_ms + SHARDS_WAIT_MS));
        }
        let samples: Vec<&ShardSample> = shards.iter().filter_map(Probe::latest).collect();
        let recorder = &self.node.recorder;
        recorder
            .late_shards
            .store(shards.iter().filter(|probe| probe.is_pending()).count(), Ordering::Relaxed);
        recorder.commits.store(samples.iter().map(|sample| sample.commits.len()).sum(), Ordering::Relaxed);
        // Shards can be at different images. The newest one decides which topics exist.
        let images = samples.iter().map(|sample| &sample.image);
        let image = images.max_by_key(|image| image.offset()).cloned().unwrap_or_default();

        let (of_topics, of_users) = {
            let mut usage = recorder.usage();
            (usage.topics(|id| image.topic(id).is_some()), usage.users())
        };
        topics.update(topic_usage(&samples, of_topics, &image), self.cardinality_max);
        topics.encode(&mut encoder)?;
        let labels: Vec<_> = of_users.iter().map(|(user, totals)| (name_label(user), *totals)).collect();
        let users: Vec<_> = labels.iter().map(|(label, totals)| (&**label, *totals)).collect();
        encode_totals(&mut encoder, "user", &users, &[])?;
        let of_transactions: Vec<_> = samples.iter().map(|sample| &sample.transactions).collect();
        transactions.encode(&mut encoder, &of_transactions, began_ms)?;
        groups::encode(&mut encoder, &samples.iter().map(|sample| &sample.groups).collect::<Vec<_>>())?;

        let consumed = consumed_topics(&samples, &image, leaders, &self.node, began_ms + LEADERS_WAIT_MS);
        let commits = samples.iter().flat_map(|sample| &sample.commits);
        lag_ages.update(monotonic_ms(), commits.clone(), &consumed);
        let lags = ConsumerLags::new(commits, &consumed, lag_ages, self.cardinality_max);
        lags.encode(&mut encoder)?;

        let help = "Topics, or pairs of group and topic, that are beyond ringlog.metrics.cardinality.max.";
        let mut family = encoder.encode_descriptor("metrics_overflow", help, None, MetricType::Gauge)?;
        for (kind, count) in [("topic", topics.overflow()), ("consumer_lag", lags.overflow())] {
            family.encode_family(&[("kind", kind)])?.encode_gauge(&count)?;
        }

        let api_name = |key| table::slot_name(table::slot_of(key).expect("only served APIs have responses"));
        errors::encode(&mut encoder, samples.iter().map(|sample| &sample.errors), api_name)?;
        let cleaners: Vec<_> = samples.iter().map(|sample| &sample.compaction).collect();
        compaction::encode(&mut encoder, &cleaners, wall_ms())?;
        let archives: Vec<_> = samples.iter().map(|sample| &sample.archive).collect();
        archive::encode(&mut encoder, &archives, &store_sample(&self.node, &image))?;
        scrub::encode(&mut encoder, &samples.iter().map(|sample| sample.scrub).collect::<Vec<_>>())?;
        directories::encode(&mut encoder, &directory_samples(&self.node, &image))?;
        self.encode_disk(&mut encoder)
    }
}

fn store_sample(node: &NodeState, image: &Image) -> StoreSample {
    let (remote, zero) = (node.remote.as_deref(), Counters::default());
    let counters = remote.map_or(&zero, |remote| &remote.counters);
    StoreSample {
        is_failing: store_error(remote, image).is_some(),
        deleted_archives: image.archives().counts().1,
        requests: counters.requests.load(Ordering::Relaxed),
        errors: counters.errors.load(Ordering::Relaxed),
        uploaded_bytes: counters.uploaded_bytes.load(Ordering::Relaxed),
        downloaded_bytes: counters.downloaded_bytes.load(Ordering::Relaxed),
    }
}

/// The online directories, and then the offline ones, which only the metadata know.
fn directory_samples(node: &NodeState, image: &Image) -> Vec<DirectorySample> {
    let sample = |id, path, usage| {
        let replicas = match image.directories(node.node_id) {
            [] => node.replicas.partitions.load(Ordering::Relaxed) as u64,
            _ => image.directory_replicas(node.node_id, id),
        };
        let incoming_moves =
            image.directory_moves().filter(|(_, _, moving)| moving.target == id).count() as u64;
        DirectorySample { id, path, replicas, incoming_moves, usage }
    };
    let online = node.data_dirs.online().iter().map(|dir| {
        let usage = Usage {
            total_bytes: dir.room.bytes.get(),
            free_bytes: dir.room.free_bytes.get(),
            written_bytes: dir.written_bytes(),
            stalled_ms: dir.stalls.total_ms(),
            segment_opens: dir.segments.opens(),
            state: dir.state(),
            headroom: dir.device.meter.headroom(),
        };
        sample(dir.id, dir.path.display().to_string(), Some(usage))
    });
    let offline = offline_directories(image, node.node_id).map(|dir| sample(dir.id, dir.path.clone(), None));
    online.chain(offline).collect()
}

/// The usage of each topic that still exists, summed over the shards.
fn topic_usage(
    samples: &[&ShardSample],
    clients: HashMap<Uuid, Totals>,
    image: &Image,
) -> Vec<(Uuid, Arc<str>, TopicUsage)> {
    let mut sums: HashMap<Uuid, TopicUsage> = HashMap::new();
    clients.into_iter().for_each(|(id, totals)| sums.entry(id).or_default().clients = totals);
    for (id, usage) in samples.iter().flat_map(|sample| &sample.topics) {
        sums.entry(*id).or_default().add(usage);
    }
    sums.into_iter().filter_map(|(id, usage)| Some((id, Arc::clone(&image.topic(id)?.name), usage))).collect()
}

/// The topics for which this broker's groups have committed, with the offset ranges of their partitions.
fn consumed_topics(
    samples: &[&ShardSample],
    image: &Image,
    leaders: &mut Leaders,
    node: &NodeState,
    deadline_ms: u64,
) -> HashMap<Uuid, ConsumedTopic> {
    let commits = samples.iter().flat_map(|sample| &sample.commits);
    let ids: BTreeSet<Uuid> = commits.map(|commits| commits.topic).collect();
    let topics: Vec<&Arc<Topic>> = ids.iter().filter_map(|id| image.topic(*id)).collect();
    let local: Ranges = samples.iter().flat_map(|sample| &sample.ranges).copied().collect();
    let key = |topic: &Topic, partition| PartitionKey { topic: topic.id, partition };

    let mut remote: HashMap<i32, Vec<PartitionKey>> = HashMap::new();
    for topic in &topics {
        for (index, partition) in (0..).zip(&topic.partitions) {
            if let Some(leader) = partition.leader.filter(|leader| *leader != node.node_id)
                && !local.contains_key(&key(topic, index))
            {
                remote.entry(leader).or_default().push(key(topic, index));
            }
        }
    }
    leaders.refresh(node, remote, deadline_ms);

    let consumed = topics.into_iter().map(|topic| {
        let ranges = (0..).zip(&topic.partitions).map(|(index, partition)| {
            let key = key(topic, index);
            local.get(&key).copied().or_else(|| leaders.range(partition.leader?, &key))
        });
        (topic.id, ConsumedTopic::new(Arc::clone(&topic.name), ranges.collect()))
    });
    consumed.collect()
}

/// Queries other brokers for offset ranges.
#[derive(Default)]
struct Leaders {
    /// By broker id.
    ranges: HashMap<i32, Probe<Ranges>>,
}

impl Leaders {
    /// Queries all leaders at once, and waits for them until the deadline.
    fn refresh(&mut self, node: &NodeState, wanted: HashMap<i32, Vec<PartitionKey>>, deadline_ms: u64) {
        self.ranges.retain(|leader, _| wanted.contains_key(leader));
        for (leader, keys) in wanted {
            self.ranges.entry(leader).or_default().start(|reply| request_ranges(node, leader, keys, reply));
        }
        self.ranges.values_mut().for_each(|probe| probe.wait(deadline_ms));
    }

    fn range(&self, leader: i32, key: &PartitionKey) -> Option<OffsetRange> {
        self.ranges.get(&leader)?.latest()?.get(key).copied()
    }
}
