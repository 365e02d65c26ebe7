//! Messages to a shard from other shards, the control executor and plain threads.

use crate::shard::Shard;
use ringlog_machine::cluster::metadata::Image;
use std::rc::Rc;
use std::sync::Arc;

/// Something to do on a shard's thread.
pub type Work = Box<dyn FnOnce(&Rc<Shard>) + Send>;

/// A message to a shard.
pub enum Message {
    /// Apply this metadata image, and confirm that to the control executor.
    Image(Arc<Image>),
    /// Do this on the shard's thread, at once.
    Run(Work),
    /// Stop reading requests, finish those in flight, write everything out, and end.
    Stop,
}
