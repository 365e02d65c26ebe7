//! The `process_*` series that Prometheus' client libraries export. A value that cannot be read is left out.

use crate::clock::{monotonic_ms, wall_ms};
use nix::sys::resource::{RLIM_INFINITY, Resource, UsageWho, getrlimit, getrusage};
use nix::sys::time::TimeValLike;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, NoLabelSet};
use prometheus_client::metrics::MetricType;
use std::{fmt, fs};

/// Collects the series of this process.
#[derive(Debug)]
pub(super) struct Process {
    /// Fixed once, so that a step of the wall clock does not look like a restart.
    start_seconds: f64,
}

impl Process {
    pub(super) fn new() -> Process {
        Process { start_seconds: (wall_ms() as f64 - monotonic_ms() as f64) / 1e3 }
    }
}

impl Collector for Process {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        if let Ok(usage) = getrusage(UsageWho::RUSAGE_SELF) {
            let seconds = (usage.user_time() + usage.system_time()).num_microseconds() as f64 / 1e6;
            let help = "User and system CPU time.";
            encoder
                .encode_descriptor("process_cpu_seconds", help, None, MetricType::Counter)?
                .encode_counter::<NoLabelSet, _, u64>(&seconds, None)?;
        }
        let help = "Start time of the process since the Unix epoch.";
        encoder
            .encode_descriptor("process_start_time_seconds", help, None, MetricType::Gauge)?
            .encode_gauge(&self.start_seconds)?;
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let bytes = |field| status_number(&status, field).map(|kib| kib * 1024);
        let open_fds = fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as u64);
        let gauges = [
            ("process_resident_memory_bytes", "Resident memory size.", bytes("VmRSS:")),
            ("process_virtual_memory_bytes", "Virtual memory size.", bytes("VmSize:")),
            ("process_virtual_memory_max_bytes", "Limit on virtual memory.", limit(Resource::RLIMIT_AS)),
            ("process_open_fds", "Open file descriptors.", open_fds),
            ("process_max_fds", "Limit on open file descriptors.", limit(Resource::RLIMIT_NOFILE)),
            ("process_threads", "Operating system threads.", status_number(&status, "Threads:")),
        ];
        for (name, help, value) in gauges {
            if let Some(value) = value {
                encoder.encode_descriptor(name, help, None, MetricType::Gauge)?.encode_gauge(&value)?;
            }
        }
        Ok(())
    }
}

/// The number behind a field name in `/proc/self/status`.
fn status_number(status: &str, field: &str) -> Option<u64> {
    status.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?.parse().ok()
}

/// The soft limit on a resource, if there is one.
fn limit(resource: Resource) -> Option<u64> {
    getrlimit(resource).ok().map(|(soft, _)| soft).filter(|soft| *soft != RLIM_INFINITY)
}
