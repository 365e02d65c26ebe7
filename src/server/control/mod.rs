//! The control executor: the shell around [`ControlNode`], which makes every decision. This module has the sockets, files,
//! timers, metrics and log messages.
//!
//! | file | what it does |
//! |---|---|
//! | `start` | opens the Raft log, after forming a cluster or finding one if the data directory is fresh |
//! | `executor` | the loop: passes inputs to the machine and carries out its effects |
//! | `messages` | the text of log and exit messages |
//! | `metrics` | the Raft and cluster metrics |
//! | `peers/` | the connections between brokers |
//! | `writer` | writes the Raft log's files on helper threads |
//! | `metadata_dir` | where those files are: in the data directory, or in one of their own |
//! | `signal` | the queue from this executor's tasks to its loop |
//!
//! [`ControlNode`]: ringlog_machine::control_plane::control::ControlNode

mod executor;
mod messages;
pub mod metadata_dir;
mod metrics;
pub mod peers;
mod signal;
pub(crate) mod start;
mod writer;

use crate::runtime::oneshot;
use crate::runtime::watchdog::Pulse;
use crate::runtime::{blocking, perturb};
use crate::shard::NodeState;
use bytes::Bytes;
use executor::Executor;
use ringlog_machine::cluster::metadata::{COMMAND_BYTES_MAX, Image, is_usable_id};
use ringlog_machine::control_plane::control::stored_image;
use ringlog_machine::control_plane::files::raft_log;
use ringlog_net::peer::{Answer, REQUEST_BYTES_MAX, Request};
use ringlog_storage::disk::Disk;
use start::{DataFolder, Peering};
use std::io;
use std::sync::Arc;
use uuid::Uuid;

/// The version of every request body.
const REQUEST_VERSION: u16 = 1;

const _: () = assert!(2 * COMMAND_BYTES_MAX <= REQUEST_BYTES_MAX, "every command fits, with its origin");

/// Reports the progress of a start to the thread that waits for it. A dropped sender means that the executor has ended.
pub struct Milestones {
    /// The image, once it holds everything that was committed when the process started; or why the start failed.
    pub current: oneshot::Sender<Result<Arc<Image>, String>>,
    /// The image that the shards start with, once it holds this process's registration; or why that was refused.
    pub registered: oneshot::Sender<Result<Arc<Image>, String>>,
    /// The broker is unfenced.
    pub serving: oneshot::Sender<()>,
}

/// Runs the control executor until it receives `ControlMessage::Stop`.
pub(crate) async fn serve(
    node: Arc<NodeState>,
    folder: DataFolder,
    peering: Option<Peering>,
    milestones: Milestones,
    pulse: Arc<Pulse>,
) {
    pulse.register();
    perturb::enter(&node.perturb, None);
    match start::open(&node, folder, peering, &pulse).await {
        Ok(Some(started)) => Executor::new(node, started, milestones).run(&pulse).await,
        // Stopped before there was a cluster.
        Ok(None) => {}
        Err(why) => drop(milestones.current.send(Err(why))),
    }
    blocking::finish().await;
    pulse.leave();
}

/// Reads the metadata of a stopped broker, including entries that may not be committed. The image is empty if there is none.
///
/// # Errors
/// Any disk error, or `InvalidData` if the files are corrupt.
pub fn read_image(disk: &dyn Disk) -> io::Result<Image> {
    let stored = raft_log::read(disk)?.stored;
    if stored.is_fresh() {
        return Ok(Image::default());
    }
    stored_image(&stored)
        .map_err(|e| io::Error::new(io::ErrorKind::InvalidData, format!("metadata/raft: {e}")))
}

/// A random id that Kafka's clients accept.
pub fn usable_id() -> Uuid {
    loop {
        let id = Uuid::new_v4();
        if is_usable_id(id) {
            return id;
        }
    }
}

/// [`Peers::request`](peers::Peers::request) sets the timeout.
fn wire_request(code: u16, body: Bytes) -> Request {
    Request { code, version: REQUEST_VERSION, timeout_ms: 0, body }
}

fn wire_response(body: Bytes) -> Answer {
    Answer { error: 0, body }
}
