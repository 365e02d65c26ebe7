//! The replicated state on this broker: the image, made from snapshots and entries, and the shards that follow it.
//!
//! Shards take images over one at a time: what changed while one is on its way reaches them together.

use super::compacted::Compacted;
use crate::machine::config::{BROKER_OPTIONS, Update};
use crate::machine::consensus::log::{Snapshot, Stored};
use crate::machine::metadata::{Batch, Cause, DecodeError, Delta, Image};
use crate::node::Node;
use crate::shard::Message;
use bytes::Bytes;
use std::sync::Arc;

/// What is told when something has reached the shards.
type Told = Box<dyn FnOnce()>;

/// See the module's documentation.
pub struct State {
    node: Arc<Node>,
    image: Arc<Image>,
    /// The same with entries that are committed and that this broker's own disk does not take for now.
    learnt: Option<Arc<Image>>,
    compacted: Compacted,
    /// Offset of the image that each shard has taken over. Empty until the shards run.
    taken: Vec<Option<i64>>,
    /// Offset of the image that was sent to the shards last.
    sent: Option<i64>,
    /// Those who wait until the shards have the image of an offset, ascending.
    waiting: Vec<(Option<i64>, Told)>,
}

/// The bytes of a snapshot that holds this image; none where nothing was applied yet.
pub fn snapshot_bytes(image: &Image) -> Option<Bytes> {
    image.snapshot().map(|batch| Bytes::from(batch.encode()))
}

/// The image that a snapshot's bytes hold.
///
/// # Errors
/// They hold none that this version can read.
fn restored(data: &Bytes) -> Result<Image, DecodeError> {
    let mut image = Image::default();
    if !data.is_empty() {
        image = Image::restore(&Batch::decode(data)?);
    }
    Ok(image)
}

/// The batch of an entry.
fn batch_of(index: u64, data: &Bytes) -> Result<Batch, DecodeError> {
    let offset = i64::try_from(index).expect("indexes are counted up from 1");
    Ok(Batch { offset, ..Batch::decode(data)? })
}

/// The image as a stopped broker's folder holds it, with everything that it may have acknowledged: the cluster's may be
/// newer, and may not have the last of it.
///
/// # Errors
/// The files hold what this version cannot read.
pub fn image_of(stored: &Stored) -> Result<Image, DecodeError> {
    let mut image = match stored.snapshot() {
        Some(snapshot) => restored(&snapshot.data)?,
        None => Image::default(),
    };
    for (index, data) in stored.proposed() {
        image.apply_batch(&batch_of(index, data)?);
    }
    Ok(image)
}

impl State {
    /// With nothing in it.
    pub fn new(node: Arc<Node>) -> State {
        let image = Arc::<Image>::default();
        node.limit_connections(&image.broker_config(node.node_id, &node.file));
        State {
            node,
            image,
            learnt: None,
            compacted: Compacted::default(),
            taken: Vec::new(),
            sent: None,
            waiting: Vec::new(),
        }
    }

    /// The image as it is.
    pub fn image(&self) -> &Arc<Image> {
        &self.image
    }

    /// The newest image that is known to be the cluster's: what shards act by. It may be ahead of [`image`](Self::image).
    fn newest(&self) -> &Arc<Image> {
        let learnt = self.learnt.as_ref().filter(|learnt| learnt.offset() > self.image.offset());
        learnt.unwrap_or(&self.image)
    }

    /// Everything up to this entry is known here.
    pub fn known(&self) -> u64 {
        self.newest().offset().and_then(|offset| u64::try_from(offset).ok()).unwrap_or(0)
    }

    /// Takes over entries that another broker says are committed, for the shards alone: they are to know whom they serve
    /// no more, although this broker's own log does not grow. Nothing is decided or kept by that.
    pub fn learn(&mut self, entries: &[(u64, Bytes)]) {
        let known = self.known();
        let mut batches =
            entries.iter().filter(|(index, data)| *index > known && !data.is_empty()).peekable();
        // What was asked for before the image was another one may not follow it.
        if batches.peek().is_none() || entries.first().is_none_or(|(first, _)| *first > known + 1) {
            return;
        }
        let mut image = Image::clone(self.newest());
        for (index, data) in batches {
            let Ok(batch) = batch_of(*index, data) else { return };
            image.apply_batch(&batch);
        }
        self.learnt = Some(Arc::new(image));
        self.publish();
    }

    /// Replaces the image by a snapshot's.
    ///
    /// # Panics
    /// The bytes are no image: their checksum was right, so another version wrote them.
    pub fn install(&mut self, snapshot: &Snapshot) {
        self.take(restored(&snapshot.data).expect("a snapshot of the metadata that this version can read"));
    }

    /// Applies entries, each with its index. Together they cost little more than one: a start replays thousands.
    ///
    /// # Panics
    /// The bytes are no batch: their checksum was right, so another version wrote them.
    pub fn apply<'a>(&mut self, entries: impl Iterator<Item = (u64, &'a Bytes)>) {
        let mut image = Image::clone(&self.image);
        for (index, data) in entries {
            image.apply_batch(
                &batch_of(index, data).expect("an entry of the metadata that this version can read"),
            );
        }
        self.take(image);
    }

    fn take(&mut self, image: Image) {
        let before = std::mem::replace(&mut self.image, Arc::new(image));
        self.learnt.take_if(|learnt| learnt.offset() <= self.image.offset());
        let node = &self.node;
        let delta = Delta::between(&before, &self.image);
        let are_options_new = delta.cluster_settings || delta.broker_settings.contains(&node.node_id);
        for name in self.compacted.note(&delta, are_options_new, &self.image, (node.node_id, &node.file)) {
            tracing::warn!(
                topic = %name, "log compaction is not supported: cleanup.policy=compact keeps all records of a key"
            );
        }
        if delta.cluster_settings {
            self.say_what_is_agreed(&before);
        }
        if are_options_new {
            node.limit_connections(&self.image.broker_config(node.node_id, &node.file));
        }
        self.say_who_serves(&before);
        self.say_who_leads(&before, &delta);
    }

    /// Says where the cluster has agreed on something else than what this broker was started with.
    fn say_what_is_agreed(&self, before: &Image) {
        for def in BROKER_OPTIONS.iter().filter(|def| def.update == Update::Agreed) {
            let name = def.name;
            let (was, is) = (before.cluster_settings().get(name), self.image.cluster_settings().get(name));
            if let (Some(own), Some(agreed)) = (self.node.file.get(name), is)
                && own != agreed
                && was != is
            {
                tracing::warn!(
                    setting = %name,
                    local_value = own,
                    cluster_value = agreed,
                    "ignoring the local value of a cluster-wide setting; change it at runtime, as a cluster default"
                );
            }
        }
    }

    /// Says which of the other brokers went out of service, or came back, since the image before. What was before this
    /// broker served is no news.
    fn say_who_serves(&self, before: &Image) {
        if self.taken.is_empty() {
            return;
        }
        let others = self.image.brokers().filter(|broker| broker.id != self.node.node_id);
        for id in others.map(|broker| broker.id) {
            match (before.is_unfenced(id), self.image.is_unfenced(id)) {
                (true, false) => tracing::info!(node_id = id, "broker is fenced or shutting down"),
                (false, true) => tracing::info!(node_id = id, "broker is unfenced"),
                _ => {}
            }
        }
    }

    /// Counts the partitions that were given leaders, and says where there are more without one, or none any more. Here too
    /// what was before is no news.
    fn say_who_leads(&self, before: &Image, delta: &Delta) {
        if self.taken.is_empty() {
            return;
        }
        let changed = delta.changed.iter().flat_map(|topic| {
            topic.partitions.iter().filter_map(move |partition| {
                Some((&topic.topic, partition.index, partition.before.as_ref()?, &partition.after))
            })
        });
        let mut left = None;
        for (topic, index, was, is) in changed {
            if let Some(cause) = Cause::of((before, was), (&self.image, is)) {
                self.node.cluster.elected(cause);
            }
            if is.leader.is_none() && was.leader.is_some() && left.is_none() {
                left = Some((&topic.name, index));
            }
        }
        match (before.leaderless_count(), self.image.leaderless_count()) {
            (0, 0) => {}
            (_, 0) => tracing::info!("every partition has a leader again"),
            (_, offline_partitions) => {
                if let Some((topic, partition)) = left {
                    tracing::warn!(%topic, partition, offline_partitions, "partition has no leader");
                }
            }
        }
    }

    /// The shards start with the image that is returned, and follow from then on.
    pub fn attach(&mut self) -> Arc<Image> {
        self.taken = vec![None; self.node.shards];
        self.sent = self.image.offset();
        Arc::clone(&self.image)
    }

    /// Whether shards follow the image.
    pub fn has_shards(&self) -> bool {
        !self.taken.is_empty()
    }

    /// Up to where this broker's disk holds the metadata and every shard acts by them, -1 for nothing. What was only learnt of
    /// others does not count: it is gone with the process.
    pub fn offset_of_shards(&self) -> i64 {
        let held = self.image.offset();
        let reached = if self.taken.is_empty() { held } else { self.reached().min(held) };
        reached.unwrap_or(-1)
    }

    fn reached(&self) -> Option<i64> {
        self.taken.iter().min().copied().unwrap_or(None)
    }

    /// A shard has taken over the image of this offset.
    pub fn taken(&mut self, shard: usize, offset: Option<i64>) {
        let Some(taken) = self.taken.get_mut(shard) else { return };
        *taken = offset.max(*taken);
        self.publish();
    }

    /// Sends the image to the shards, if it is new and they have taken over the one before; tells those who waited.
    pub fn publish(&mut self) {
        let reached = self.reached();
        while self.waiting.first().is_some_and(|(offset, _)| *offset <= reached) {
            (self.waiting.remove(0).1)();
        }
        let newest = Arc::clone(self.newest());
        if self.taken.is_empty() || reached < self.sent || self.sent >= newest.offset() {
            return;
        }
        self.sent = newest.offset();
        for mailbox in &self.node.mailboxes {
            mailbox.send(Message::Image(Arc::clone(&newest)));
        }
    }

    /// Tells once every shard has the image as it is now; at once where no shard runs yet.
    pub fn when_taken(&mut self, tell: impl FnOnce() + 'static) {
        if self.taken.is_empty() {
            return tell();
        }
        self.waiting.push((self.newest().offset(), Box::new(tell)));
        self.publish();
    }
}
