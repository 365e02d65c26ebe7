//! The broker as the source of the HTTP routes: metrics, latencies and health checks.

use crate::clock::monotonic_ms;
use crate::runtime::stalls::PAUSES;
use crate::shard::{NodeState, health};
use crate::telemetry::http::Source;
use crate::telemetry::io::{IoMetrics, LatencyReport};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::report::Report;
use ringlog_api::table::slot_name;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};

/// See the module's documentation.
pub(super) struct Health {
    pub node: Arc<NodeState>,
    pub metrics: Arc<Metrics>,
    /// `/health/synced` keeps its first success.
    pub has_synced: AtomicBool,
}

pub(super) fn io_metrics(node: &Arc<NodeState>) -> IoMetrics {
    let node = Arc::clone(node);
    IoMetrics { shards: node.counters.clone(), devices: Box::new(move || node.data_dirs.devices()) }
}

impl Source for Health {
    fn metrics(&self) -> String {
        self.metrics.encode()
    }

    fn latency(&self, with_names: bool) -> String {
        let (mut executors, mut slowest_background) = (Vec::new(), Vec::new());
        for (id, shard) in self.node.counters.iter().enumerate() {
            let (executor, sets) = shard.times.report_with_classes(format!("shard {id}"), slot_name);
            executors.push(executor);
            for classes in sets {
                slowest_background.push(classes.iter().map(|class| class.name().to_owned()).collect());
            }
        }
        executors.push(self.node.control_plane.counters.times.report("control".to_owned(), slot_name));
        if !with_names {
            for request in executors.iter_mut().flat_map(|executor| &mut executor.slowest) {
                (request.client, request.user, request.partition) = ("(hidden)".to_owned(), None, None);
            }
        }
        let requests = Report { node_id: self.node.node_id, uptime_ms: monotonic_ms(), executors };
        let report = LatencyReport {
            requests,
            io: io_metrics(&self.node).report(),
            slowest_background,
            paused_ms: Some(PAUSES.total_ms()),
            budget_waits: self.node.counters.iter().map(|shard| shard.budget_waits.get()).sum(),
        };
        serde_json::to_string(&report).expect("plain numbers and texts become JSON")
    }

    fn ready(&self) -> Result<(), String> {
        health::ready(&self.node)
    }

    fn warnings(&self) -> Vec<String> {
        let dirs = &self.node.data_dirs;
        let offline = dirs.offline_paths.lock().unwrap_or_else(PoisonError::into_inner);
        let mut warnings: Vec<_> =
            offline.iter().map(|path| format!("data directory {path} is offline")).collect();
        // The status already describes a single directory.
        if dirs.online().len() > 1 {
            let states = dirs.online().iter().map(|dir| (dir, dir.state()));
            for (dir, state) in states.filter(|(_, state)| state.is_full || state.is_stalled()) {
                let fault = if state.is_full { "full" } else { "stalled" };
                warnings.push(format!("data directory {} is {fault}", dir.path.display()));
            }
        }
        warnings
    }

    fn live(&self) -> Result<(), String> {
        health::live(&self.node)
    }

    fn synced(&self, with_names: bool) -> Result<(), String> {
        if !self.has_synced.load(Ordering::Relaxed) {
            health::synced(&self.node).map_err(|unhealthy| unhealthy.text(|_| with_names))?;
            self.has_synced.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn stable(&self, with_names: bool) -> Result<(), String> {
        health::stable(&self.node).map_err(|unhealthy| unhealthy.text(|_| with_names))
    }
}
