//! The thread that advances the directories' [`Counters`] while the broker writes, and once more when it has stopped.

use super::paths::Paths;
use crate::host;
use crate::logging;
use crate::node::DataDir;
use crate::shard::NodeState;
use ringlog_machine::control_plane::files::directories::Counters;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread::JoinHandle;
use std::time::Duration;

pub(super) struct Counting {
    /// Nothing is sent. The thread ends when the channel closes.
    running: mpsc::Sender<()>,
    thread: JoinHandle<()>,
}

impl Counting {
    pub fn start(
        node: Arc<NodeState>,
        paths: Arc<Paths>,
        mut counters: Counters,
    ) -> Result<Counting, String> {
        let (running, stopped) = mpsc::channel();
        let run = move || {
            let (mut counted_bytes, mut has_failed, mut is_running) = (0, false, true);
            while is_running {
                let interval = Duration::from_millis(Counters::INTERVAL_MS);
                is_running = stopped.recv_timeout(interval) == Err(RecvTimeoutError::Timeout);
                let bytes: u64 = node.data_dirs.online().iter().map(DataDir::written_bytes).sum();
                if is_running && bytes == counted_bytes && !has_failed {
                    continue;
                }
                let result = counters.advance(&paths.locations());
                if let Some(error) = result.as_ref().err().filter(|_| !has_failed) {
                    logging::warn!(%error, "cannot write the counters that detect an old copy of a data directory");
                }
                (counted_bytes, has_failed) = (bytes, result.is_err());
            }
        };
        let thread = std::thread::Builder::new().name("counters".into()).spawn(run);
        let thread = thread
            .map_err(|e| format!("cannot start the counters thread: {}", host::tasks::explained(&e)))?;
        Ok(Counting { running, thread })
    }

    /// Returns after the last advance.
    pub fn stop(self) {
        drop(self.running);
        let _ = self.thread.join();
    }
}
