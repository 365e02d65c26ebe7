//! The thread that feeds the recorder: latencies and usage every second, and metrics every minute.

use crate::clock::{monotonic_ms, wall_ms};
use crate::host::tasks::explained;
use crate::shard::{NodeState, usage};
use crate::telemetry::metrics::Metrics;
use crate::telemetry::readings::STEP_MS;
use crate::telemetry::recorder::Input;
use ringlog_api::table::slot_name;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, PoisonError};
use std::thread::{Builder, JoinHandle};
use std::time::Duration;

/// The ledger of a shard that takes longer counts for the next second.
const LEDGERS_WAIT_MS: u64 = 200;

pub(super) struct Recording {
    stop: SyncSender<Input>,
    thread: JoinHandle<()>,
    _metrics: Arc<Metrics>,
}

impl Recording {
    pub fn start(node: &Arc<NodeState>, metrics: Arc<Metrics>) -> Result<Recording, String> {
        node.recorder.metrics.get_or_init(|| Arc::downgrade(&metrics));
        let (node, stop) = (Arc::clone(node), node.recorder.sender.clone());
        let thread = Builder::new().name("recorder".into()).spawn(move || _ = run(&node));
        let thread =
            thread.map_err(|error| format!("cannot start the recorder thread: {}", explained(&error)))?;
        Ok(Recording { stop, thread, _metrics: metrics })
    }

    pub fn stop(self) {
        let _ = self.stop.send(Input::Stop);
        let _ = self.thread.join();
    }
}

/// Returns at [`Input::Stop`].
fn run(node: &NodeState) -> Option<()> {
    let recorder = &node.recorder;
    let inputs = recorder.inputs.lock().unwrap_or_else(PoisonError::into_inner);
    let receive_ledgers = |count: usize, deadline_ms: u64| {
        for _ in 0..count {
            let Some(wait_ms) = deadline_ms.checked_sub(monotonic_ms()) else { break };
            match inputs.recv_timeout(Duration::from_millis(wait_ms)) {
                Ok(Input::Ledger(ledger)) => {
                    recorder.usage().add(&ledger, node.settings.broker.metrics_cardinality_max);
                }
                Ok(Input::Stop) => return None,
                Err(_) => break,
            }
        }
        Some(())
    };
    let mut scrape_ms = monotonic_ms() + STEP_MS;
    loop {
        let (began_ms, requested) = (monotonic_ms(), usage::request_ledgers(node));
        recorder.record_latencies(|query| node.latency_sample(query, slot_name));
        receive_ledgers(requested, monotonic_ms() + LEDGERS_WAIT_MS)?;
        // The clock is read under the lock, so that a reader finds all periods from before its own reading.
        recorder.usage().close(began_ms, monotonic_ms());
        if monotonic_ms() >= scrape_ms {
            scrape_ms = monotonic_ms() + STEP_MS;
            let scraped = Arc::clone(recorder);
            recorder.pool.submit(move || scraped.record_metrics());
        }
        // Just after a full second, like the console, which continues the history.
        receive_ledgers(usize::MAX, monotonic_ms() + 1_001 - wall_ms().unsigned_abs() % 1_000)?;
    }
}
