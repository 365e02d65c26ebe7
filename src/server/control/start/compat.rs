//! Legacy: runs the control executor with a released [`Node`].

use super::{DataFolder, Peering};
use crate::control::{Milestones, serve};
use crate::node::compat::{Embedded, Node};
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
    let embedded = Embedded::of(&node);
    let executor = serve(Arc::clone(&embedded.state), folder, peering, milestones, pulse);
    embedded.forward_from_caller().or(executor).await;
}
