//! Counters and gauges of a shard, and their text form for Prometheus (OpenMetrics 1.0).
//!
//! Each shard owns one set of counters and is its only writer; the HTTP threads read it at any time. So an
//! increment is a plain load and store, without a locked instruction, and no two shards share a cache line.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::cluster::{Cluster, ClusterCounters};
use super::counters::{self, ShardCounters};
use super::peers::PeerMetrics;
use super::process::Process;
use super::report::Report;
use super::requests;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::text::{encode, encode_registry};
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::exemplar::Exemplar;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

/// Media type of what [`Metrics::encode`] makes.
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A number that only grows while the process lives. One thread writes it, any may read it.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds `n`. Only the owning shard's thread may call this: two writers would lose counts.
    pub fn add(&self, n: u64) {
        self.0.store(self.0.load(Ordering::Relaxed).wrapping_add(n), Ordering::Relaxed);
    }

    /// Adds one; see [`Counter::add`].
    pub fn increment(&self) {
        self.add(1);
    }

    /// Takes over a total that is counted elsewhere (by the kernel, or by a machine); see [`Counter::add`].
    pub fn set_total(&self, total: u64) {
        self.0.store(total, Ordering::Relaxed);
    }

    /// The count.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A number that goes up and down. One thread writes it, any may read it.
#[derive(Debug, Default)]
pub struct Gauge(AtomicU64);

impl Gauge {
    /// Sets it.
    pub fn set(&self, value: u64) {
        self.0.store(value, Ordering::Relaxed);
    }

    /// The value last set.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

impl EncodeMetric for Counter {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        let no_exemplar: Option<&Exemplar<NoLabelSet, u64>> = None;
        encoder.encode_counter(&self.get(), no_exemplar)
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Counter
    }
}

impl EncodeMetric for Gauge {
    fn encode(&self, mut encoder: MetricEncoder<'_>) -> fmt::Result {
        encoder.encode_gauge(&self.get())
    }

    fn metric_type(&self) -> MetricType {
        MetricType::Gauge
    }
}

#[derive(Debug)]
struct Shards(Vec<Arc<ShardCounters>>);

impl Collector for Shards {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        counters::encode(&self.0, &mut encoder)
    }
}

#[derive(Debug)]
struct Peers(Arc<PeerMetrics>);

impl Collector for Peers {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        self.0.encode(encoder)
    }
}

/// Room on the file system of the data folder. The thread that watches over it writes this, the HTTP threads and
/// the control executor read it.
#[derive(Debug, Default)]
pub struct DiskRoom {
    /// Bytes in all.
    pub bytes: Gauge,
    /// Bytes that are free.
    pub free_bytes: Gauge,
}

impl Collector for DiskRoom {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let families = [
            ("disk_bytes", "Size of the data directories' file systems.", &self.bytes),
            ("disk_free_bytes", "Free space on the data directories' file systems.", &self.free_bytes),
        ];
        for (name, help, gauge) in families {
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        Ok(())
    }
}

#[derive(Debug)]
struct Requests {
    shards: Vec<Arc<ShardCounters>>,
    cluster: Arc<ClusterCounters>,
    name: fn(usize) -> &'static str,
}

impl Collector for Requests {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let times = self.shards.iter().map(|shard| &shard.times).chain([&self.cluster.times]);
        let executors = times.map(|times| times.report(String::new(), self.name));
        let report = Report { executors: executors.collect(), ..Report::default() };
        requests::encode(&mut encoder, &report.merged())
    }
}

/// All metrics of the process.
#[derive(Debug)]
pub struct Metrics {
    registry: Registry,
    /// The `process_*` series, which have no prefix.
    process: Registry,
}

impl Metrics {
    /// Metrics over the counters of all shards, in the order of the shards, and of the control executor.
    #[must_use]
    pub(crate) fn new(shards: Vec<Arc<ShardCounters>>, cluster: &Arc<ClusterCounters>) -> Self {
        let mut registry = Registry::with_prefix("ringlog");
        let build = Info::new([("version", env!("CARGO_PKG_VERSION"))]);
        registry.register("build", "Version of the broker", build);
        registry.register_collector(Box::new(Shards(shards)));
        registry.register_collector(Box::new(Cluster(Arc::clone(cluster))));
        let mut process = Registry::default();
        process.register_collector(Box::new(Process::new()));
        Self { registry, process }
    }

    /// Adds the series of a collector, with the prefix `ringlog_`.
    #[must_use]
    pub(crate) fn with_collector(mut self, collector: impl Collector) -> Self {
        self.registry.register_collector(Box::new(collector));
        self
    }

    /// With the name of the I/O back end.
    #[must_use]
    pub(crate) fn with_backend(mut self, name: &'static str) -> Self {
        self.registry.register("io_backend", "I/O back end of the broker", Info::new([("backend", name)]));
        self
    }

    /// With where the time of requests goes. `name` says which API a slot is.
    #[must_use]
    pub(crate) fn with_request_times(
        mut self,
        shards: Vec<Arc<ShardCounters>>,
        cluster: Arc<ClusterCounters>,
        name: fn(usize) -> &'static str,
    ) -> Self {
        self.registry.register_collector(Box::new(Requests { shards, cluster, name }));
        self
    }

    /// With those of the connections to other brokers.
    #[must_use]
    pub fn with_peers(mut self, peers: Arc<PeerMetrics>) -> Self {
        self.registry.register_collector(Box::new(Peers(peers)));
        self
    }

    /// With the room on the disk.
    #[must_use]
    pub fn with_disk(mut self, room: Arc<DiskRoom>) -> Self {
        self.registry.register_collector(Box::new(room));
        self
    }

    /// The text of `/metrics`, see [`CONTENT_TYPE`].
    #[must_use]
    pub fn encode(&self) -> String {
        let mut text = String::new();
        encode_registry(&mut text, &self.process)
            .and_then(|()| encode(&mut text, &self.registry))
            .expect("writing to a String cannot fail");
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_has_help_type_and_a_line_for_each_shard() {
        let shards = [Arc::new(ShardCounters::default()), Arc::new(ShardCounters::default())];
        let metrics = Metrics::new(shards.to_vec(), &Arc::default());
        shards[0].produce_requests.increment();
        shards[1].produce_requests.add(41);
        shards[1].connections.set(3);
        let text = metrics.encode();
        for line in [
            "# HELP ringlog_produce_requests Produce requests.",
            "# TYPE ringlog_produce_requests counter",
            "ringlog_produce_requests_total{shard=\"0\"} 1",
            "ringlog_produce_requests_total{shard=\"1\"} 41",
            "# TYPE ringlog_connections gauge",
            "ringlog_connections{shard=\"1\"} 3",
            concat!("ringlog_build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"} 1"),
        ] {
            assert!(text.lines().any(|other| other == line), "{line} is missing in\n{text}");
        }
        assert!(text.ends_with("# EOF\n"));
    }

    #[test]
    fn the_room_on_the_disk_is_told_as_it_is_now() {
        let room = Arc::new(DiskRoom::default());
        let metrics = Metrics::new(Vec::new(), &Arc::default()).with_disk(Arc::clone(&room));
        room.bytes.set(1_000);
        room.free_bytes.set(150);
        let text = metrics.encode();
        for line in
            ["# TYPE ringlog_disk_bytes gauge", "ringlog_disk_bytes 1000", "ringlog_disk_free_bytes 150"]
        {
            assert!(text.lines().any(|other| other == line), "{line} is missing in\n{text}");
        }
    }

    #[test]
    fn every_family_is_named_once() {
        let text = Metrics::new(vec![Arc::new(ShardCounters::default())], &Arc::default()).encode();
        let mut names: Vec<&str> = text.lines().filter(|line| line.starts_with("# TYPE")).collect();
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert!(all > 20);
        assert_eq!(names.len(), all);
    }

    #[test]
    fn counters_of_shards_share_no_cache_line() {
        assert_eq!(align_of::<ShardCounters>(), 128);
    }

    #[test]
    fn totals_counted_elsewhere_are_taken_over() {
        let counter = Counter::default();
        counter.set_total(7);
        counter.increment();
        assert_eq!(counter.get(), 8);
    }
}
