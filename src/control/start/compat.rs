//! Legacy: runs the control executor with a released [`Node`].

use super::{DataFolder, Peering};
use crate::control::{Milestones, serve};
use crate::node::compat::{Node, state};
use crate::runtime::watchdog::Pulse;
use futures_lite::FutureExt;
use std::sync::Arc;

/// Legacy: what the control executor is started with.
pub struct Start {
    /// What all threads share.
    pub node: Arc<Node>,
    /// What the data folder says of itself, and its metadata.
    pub folder: DataFolder,
    /// How this broker finds others; none for a single node.
    pub peering: Option<Peering>,
}

/// Legacy: runs the control executor until the node's control mailbox receives `Stop`.
pub async fn run(start: Start, milestones: Milestones, pulse: Arc<Pulse>) {
    let Start { node, folder, peering } = start;
    let state = state(&node);
    let forward = async {
        loop {
            state.control.send(node.control.receive().await.into_current());
        }
    };
    forward.or(serve(Arc::clone(&state), folder, peering, milestones, pulse)).await;
}
