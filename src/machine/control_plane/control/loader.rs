//! The metadata loader: builds the image from snapshots and entries, and publishes it to the shards.
//!
//! One image is on its way to the shards at a time. Whatever changes meanwhile reaches them together in the next one.

use super::Effect;
use crate::base::levels::METADATA_LEVEL;
use crate::cluster::metadata::{Batch, DecodeError, Image, Record};
use crate::control_plane::consensus::Committed;
use crate::control_plane::consensus::log::{Snapshot, Stored};
use bytes::Bytes;
use std::collections::VecDeque;
use std::sync::Arc;
use uuid::Uuid;

/// The metadata level of a new cluster. Every founding voter must write the same first entry, so this is a level that
/// every version encodes alike.
const FOUNDING_LEVEL: i16 = 2;

#[derive(Default)]
pub(super) struct Loader {
    /// The image after the last applied entry.
    image: Arc<Image>,
    /// The index of that entry. Raft's own entries advance it without changing the image.
    applied: u64,
    /// A newer image, with committed entries that the local log does not have yet. Only the shards use it.
    lookahead: Option<Arc<Image>>,
    /// The offset of the image that each shard has applied. Empty until the shards start.
    shards: Vec<Option<i64>>,
    /// The offset of the image that was last sent to the shards.
    published: Option<i64>,
    /// Effects that wait until every shard has applied an offset, in ascending order.
    waiting: VecDeque<(Option<i64>, Effect)>,
}

impl Loader {
    pub(super) fn image(&self) -> &Arc<Image> {
        &self.image
    }

    pub(super) fn newest(&self) -> &Arc<Image> {
        self.lookahead.as_ref().unwrap_or(&self.image)
    }

    pub(super) fn applied_index(&self) -> u64 {
        self.applied
    }

    /// The index of the last entry that changed the newest image.
    pub(super) fn newest_index(&self) -> u64 {
        self.newest().offset().and_then(|offset| u64::try_from(offset).ok()).unwrap_or(0)
    }

    /// The shards get the effect of every entry up to this index, even if the local log is stalled.
    pub(super) fn known_index(&self) -> u64 {
        self.applied.max(self.newest_index())
    }

    /// Replaces the image with a snapshot's, and returns the previous image.
    ///
    /// # Panics
    /// If the snapshot cannot be decoded. Its checksum was correct, so another version wrote it.
    pub(super) fn install(&mut self, snapshot: &Snapshot) -> Arc<Image> {
        assert!(snapshot.index >= self.applied, "a snapshot never takes the image back");
        self.applied = snapshot.index;
        self.replace(
            decode_snapshot(&snapshot.data).expect("a snapshot of the metadata that this version can read"),
        )
    }

    /// Applies entries, and returns the previous image if they changed it. The image is copied once for all of them,
    /// because a start replays thousands.
    ///
    /// # Panics
    /// If an entry cannot be decoded. Its checksum was correct, so another version wrote it.
    pub(super) fn apply(&mut self, entries: &[Committed]) -> Option<Arc<Image>> {
        let mut image = None;
        for entry in entries {
            assert!(entry.index > self.applied, "entries are applied in order");
            self.applied = entry.index;
            if !entry.data.is_empty() {
                let batch = decode_entry(entry.index, &entry.data);
                let batch = batch.expect("an entry of the metadata that this version can read");
                image.get_or_insert_with(|| Image::clone(&self.image)).replay(&batch);
            }
        }
        image.map(|image| self.replace(image))
    }

    fn replace(&mut self, image: Image) -> Arc<Image> {
        self.lookahead.take_if(|lookahead| lookahead.offset() <= image.offset());
        std::mem::replace(&mut self.image, Arc::new(image))
    }

    /// Applies committed entries from a peer to the lookahead image. Nothing is decided or stored on that image.
    pub(super) fn look_ahead(&mut self, entries: &[(u64, Bytes)]) {
        let newest = self.newest_index();
        let mut batches =
            entries.iter().filter(|(index, data)| *index > newest && !data.is_empty()).peekable();
        // The entries were requested for an earlier image, and may not connect to this one.
        let has_gap = entries.first().is_some_and(|(first, _)| *first > newest + 1);
        if has_gap || batches.peek().is_none() {
            return;
        }
        let mut image = Image::clone(self.newest());
        for (index, data) in batches {
            let Ok(batch) = decode_entry(*index, data) else { return };
            image.replay(&batch);
        }
        self.lookahead = Some(Arc::new(image));
    }

    /// Returns the image that the shards start with.
    pub(super) fn attach_shards(&mut self, shards: usize) -> Arc<Image> {
        assert!(shards > 0 && !self.has_shards(), "the shards start once");
        self.shards = vec![None; shards];
        self.published = self.image.offset();
        Arc::clone(&self.image)
    }

    pub(super) fn has_shards(&self) -> bool {
        !self.shards.is_empty()
    }

    pub(super) fn on_shard_applied(&mut self, shard: usize, offset: Option<i64>) {
        if let Some(applied) = self.shards.get_mut(shard) {
            *applied = offset.max(*applied);
        }
    }

    /// The offset that every shard has applied. Before the shards start, no shard is behind.
    fn shards_offset(&self) -> Option<i64> {
        self.shards.iter().copied().min().unwrap_or(self.newest().offset())
    }

    /// The offset that the local log holds and every shard has applied, or -1. The lookahead image does not count, because
    /// it is lost with the process.
    pub(super) fn heartbeat_offset(&self) -> i64 {
        self.shards_offset().min(self.image.offset()).unwrap_or(-1)
    }

    /// Emits an effect once every shard has applied the newest image, or right away if the shards have not started.
    pub(super) fn after_shards_apply(&mut self, effect: Effect) {
        let offset = self.newest().offset().filter(|_| self.has_shards());
        self.waiting.push_back((offset, effect));
    }

    /// Releases the effects that the shards have caught up with, and publishes the newest image if they are ready for it.
    pub(super) fn publish(&mut self, effects: &mut VecDeque<Effect>) {
        let reached = self.shards_offset();
        while let Some((_, effect)) = self.waiting.pop_front_if(|(offset, _)| *offset <= reached) {
            effects.push_back(effect);
        }
        let newest = self.newest().offset();
        if self.has_shards() && reached >= self.published && newest > self.published {
            self.published = newest;
            effects.push_back(Effect::PublishImage(Arc::clone(self.newest())));
        }
    }

    pub(super) fn check(&self) {
        let offset = self.image.offset();
        let is_applied = |offset: i64| u64::try_from(offset).is_ok_and(|index| index <= self.applied);
        assert!(offset.is_none_or(is_applied), "the image holds only applied entries");
        assert!(
            self.lookahead.as_ref().is_none_or(|image| image.offset() > offset),
            "the lookahead is ahead"
        );
        assert!(self.published <= self.newest().offset(), "the shards never go back to an older image");
        assert!(
            self.shards.iter().all(|applied| *applied <= self.published),
            "shards apply published images"
        );
        assert!(self.waiting.iter().map(|(offset, _)| offset).is_sorted(), "waiting effects are in order");
    }
}

/// The data of a snapshot of this image. Empty if nothing was applied to it.
#[must_use]
pub fn encode_snapshot(image: &Image) -> Bytes {
    image.to_snapshot().map(|batch| Bytes::from(batch.encode())).unwrap_or_default()
}

/// The data of the snapshot that every founding voter starts with: the cluster id and the metadata level.
#[must_use]
pub fn founding_snapshot(cluster: Uuid) -> Bytes {
    let mut image = Image::default();
    let level = Record::Feature { name: METADATA_LEVEL.to_owned(), level: FOUNDING_LEVEL };
    let records = vec![Record::Cluster { id: cluster }, level];
    image.replay(&Batch { offset: 1, base: None, timestamp_ms: 0, records });
    encode_snapshot(&image)
}

/// The image in a stopped broker's log, with every entry that the broker may have acknowledged. The cluster's image may be
/// newer, and may lack the last of these entries.
pub fn stored_image(stored: &Stored) -> Result<Image, DecodeError> {
    image_at(stored, u64::MAX)
}

/// As [`stored_image`], but only of the entries that are known to be committed.
pub fn committed_image(stored: &Stored) -> Result<Image, DecodeError> {
    image_at(stored, stored.hard_state().commit)
}

fn image_at(stored: &Stored, last_index: u64) -> Result<Image, DecodeError> {
    let mut image = match stored.snapshot() {
        Some(snapshot) => decode_snapshot(&snapshot.data)?,
        None => Image::default(),
    };
    for (index, data) in stored.proposed().take_while(|(index, _)| *index <= last_index) {
        image.replay(&decode_entry(index, data)?);
    }
    Ok(image)
}

pub(super) fn decode_snapshot(data: &Bytes) -> Result<Image, DecodeError> {
    if data.is_empty() { Ok(Image::default()) } else { Ok(Image::from_snapshot(&Batch::decode(data)?)) }
}

fn decode_entry(index: u64, data: &Bytes) -> Result<Batch, DecodeError> {
    let offset = i64::try_from(index).expect("indexes count up from 1");
    Ok(Batch { offset, ..Batch::decode(data)? })
}
