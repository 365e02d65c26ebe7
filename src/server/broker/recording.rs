//! The thread that feeds the recorder: latencies every second, and metrics every minute.

use crate::clock::{monotonic_ms, wall_ms};
use crate::host::tasks::explained;
use crate::shard::NodeState;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::readings::STEP_MS;
use ringlog_api::table::slot_name;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

pub(super) struct Recording {
    stop: Sender<()>,
    thread: JoinHandle<()>,
    _metrics: Arc<Metrics>,
}

impl Recording {
    pub fn start(node: &Arc<NodeState>, metrics: Arc<Metrics>) -> Result<Recording, String> {
        node.recorder.metrics.get_or_init(|| Arc::downgrade(&metrics));
        let (node, (stop, stopped)) = (Arc::clone(node), mpsc::channel());
        let run = move || {
            let mut scrape_ms = monotonic_ms() + STEP_MS;
            loop {
                node.recorder.record_latencies(|query| node.latency_sample(query, slot_name));
                if monotonic_ms() >= scrape_ms {
                    scrape_ms = monotonic_ms() + STEP_MS;
                    let recorder = Arc::clone(&node.recorder);
                    node.recorder.pool.submit(move || recorder.record_metrics());
                }
                // Just after a full second, like the console, which continues the history.
                let wait = Duration::from_millis(1_001 - wall_ms().unsigned_abs() % 1_000);
                if stopped.recv_timeout(wait) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        };
        let thread = Builder::new().name("recorder".into()).spawn(run);
        let thread =
            thread.map_err(|error| format!("cannot start the recorder thread: {}", explained(&error)))?;
        Ok(Recording { stop, thread, _metrics: metrics })
    }

    pub fn stop(self) {
        drop(self.stop);
        let _ = self.thread.join();
    }
}
