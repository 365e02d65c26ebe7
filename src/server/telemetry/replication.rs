//! Which followers are behind, and how far: named by partition, but only the worst of them.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use prometheus_client::encoding::{DescriptorEncoder, EncodeGaugeValue};
use prometheus_client::metrics::MetricType;

/// Followers that a shard names: each costs three lines of text every time that metrics are read.
pub const NAMED_MAX: usize = 100;

/// A follower that lacks records of a partition, or is not in sync.
#[derive(Clone, Debug, PartialEq)]
pub struct ReplicaLag {
    /// The topic's name.
    pub topic: String,
    /// Index in the topic.
    pub partition: i32,
    /// The broker that follows.
    pub follower: i32,
    /// Records that are not durable there.
    pub records: u64,
    /// About how many bytes these are.
    pub bytes: u64,
    /// For how long it has not reached what the log had, seconds.
    pub seconds: f64,
}

/// What a shard says of its followers. The shard replaces it, the HTTP threads read it.
#[derive(Debug, Default)]
pub struct ReplicaLags(Mutex<Vec<ReplicaLag>>);

impl ReplicaLags {
    /// Takes over the newest.
    pub fn set(&self, lags: Vec<ReplicaLag>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = lags;
    }

    fn get(&self) -> Vec<ReplicaLag> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Writes those of all shards.
pub(super) fn encode<'a>(
    encoder: &mut DescriptorEncoder<'_>,
    shards: impl Iterator<Item = &'a ReplicaLags>,
) -> fmt::Result {
    let lags: Vec<ReplicaLag> = shards.flat_map(ReplicaLags::get).collect();
    let records = "Records by which a follower is behind, for the followers furthest behind.";
    family(encoder, "replica_lag_records", records, &lags, |lag| lag.records)?;
    let bytes = "Bytes by which a follower is behind, for the followers furthest behind.";
    family(encoder, "replica_lag_bytes", bytes, &lags, |lag| lag.bytes)?;
    let seconds = "Time since a follower was last caught up, for the followers furthest behind.";
    family(encoder, "replica_lag_seconds", seconds, &lags, |lag| lag.seconds)
}

fn family<V: EncodeGaugeValue>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    lags: &[ReplicaLag],
    value: impl Fn(&ReplicaLag) -> V,
) -> fmt::Result {
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
    for lag in lags {
        let labels = [
            ("topic", lag.topic.clone()),
            ("partition", lag.partition.to_string()),
            ("follower", lag.follower.to_string()),
        ];
        family.encode_family(&labels)?.encode_gauge(&value(lag))?;
    }
    Ok(())
}
