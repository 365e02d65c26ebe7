//! Legacy: the released view of a shard's counters. The broker does not use it.

pub mod socket;

use super::cluster::ClusterCounters;
use super::counters;
use super::latency::Latency;
use super::metrics::{Counter, Gauge, Metrics};
use super::replication::ReplicaLags;
use super::requests::RequestTimes;
use std::sync::Arc;

macro_rules! released_counters {
    ($($name:ident: $kind:ident,)*) => {
        /// What one shard counts.
        ///
        /// Legacy: this view shares its values with the shard, but has no fields for later metrics. [`Metrics`] encodes all.
        #[derive(Debug, Default)]
        #[repr(align(128))]
        pub struct ShardCounters {
            $(#[doc = concat!("The metric `ringlog_", stringify!($name), "`.")] pub $name: $kind,)*
            /// Followers that are behind.
            pub replica_lags: ReplicaLags,
            /// Where the time of requests goes.
            pub times: RequestTimes,
        }

        impl From<&counters::ShardCounters> for ShardCounters {
            fn from(all: &counters::ShardCounters) -> ShardCounters {
                let times = all.times.share();
                times.viewed.get_or_init(|| Box::new(all.share()));
                ShardCounters { $($name: all.$name.share(),)* replica_lags: all.replica_lags.share(), times }
            }
        }

        impl From<&ShardCounters> for counters::ShardCounters {
            fn from(view: &ShardCounters) -> counters::ShardCounters {
                counters::ShardCounters {
                    $($name: view.$name.share(),)*
                    replica_lags: view.replica_lags.share(),
                    times: view.times.share(),
                    ..view.times.viewed.get_or_init(Box::default).share()
                }
            }
        }
    };
}

released_counters! {
    connections: Gauge,
    connections_accepted: Counter,
    malformed_frames: Counter,
    requests: Counter,
    requests_forwarded: Counter,
    produce_requests: Counter,
    produce_bytes: Counter,
    produce_records: Counter,
    fetch_requests: Counter,
    fetch_bytes: Counter,
    fetch_sessions: Gauge,
    fetch_sessions_evicted: Counter,
    replicated_bytes: Counter,
    isr_shrinks: Counter,
    isr_expansions: Counter,
    leaderships_taken: Counter,
    replication_delay_seconds: Latency,
    group_load_seconds: Latency,
    partitions_under_replicated: Gauge,
    partitions_under_min_isr: Gauge,
    budget_produce_bytes: Gauge,
    budget_responses_bytes: Gauge,
    budget_requests_bytes: Gauge,
    budget_waits: Counter,
    partitions: Gauge,
    partitions_offline: Gauge,
    wal_commits: Counter,
    wal_bytes: Counter,
    wal_used_bytes: Gauge,
    tail_memory_bytes: Gauge,
    interruptions_useful: Counter,
    stalls: Counter,
    stalled_us: Counter,
    major_faults: Counter,
}

fn current(views: &[Arc<ShardCounters>]) -> Vec<Arc<counters::ShardCounters>> {
    views.iter().map(|view| Arc::new((&**view).into())).collect()
}

impl Metrics {
    /// Metrics over the counters of all shards, in the order of the shards, and of the control executor.
    #[must_use]
    pub fn new(shards: Vec<Arc<ShardCounters>>, cluster: &Arc<ClusterCounters>) -> Self {
        Metrics::for_shards(current(&shards), cluster)
    }

    /// Adds the request latencies. `name` returns the API of a slot.
    #[must_use]
    pub fn with_requests(
        self,
        shards: Vec<Arc<ShardCounters>>,
        cluster: Arc<ClusterCounters>,
        name: fn(usize) -> &'static str,
    ) -> Self {
        self.with_request_times(current(&shards), cluster, name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::base::latency::Trace;

    #[test]
    fn a_view_stays_live_whichever_side_was_created_first() {
        let (shard, view) = (counters::ShardCounters::default(), ShardCounters::default());
        let pairs: [(ShardCounters, counters::ShardCounters); 2] = {
            let (of_shard, of_view) = ((&shard).into(), (&view).into());
            [(of_shard, shard), (view, of_view)]
        };
        for (view, shard) in pairs {
            let views = vec![Arc::new(view)];
            let metrics = Metrics::new(views.clone(), &Arc::default()).with_requests(
                views.clone(),
                Arc::default(),
                |_| "Produce",
            );
            shard.requests.add(2);
            views[0].requests.add(3);
            shard.direct_write_bytes.add(7);
            shard.times.record(0, &Trace::new(0));
            let text = metrics.encode();
            for line in [
                "ringlog_requests_total{shard=\"0\"} 5",
                "ringlog_direct_write_bytes_total{shard=\"0\"} 7",
                "ringlog_request_seconds_count{api=\"Produce\"} 1",
            ] {
                assert!(text.lines().any(|other| other == line), "{line} is missing in\n{text}");
            }
        }
    }
}
