//! The differences between the latest images. The control executor computes each once for all shards, and frees it.

use ringlog_machine::cluster::metadata::{Image, ImageChange};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// A shard that is further behind computes the difference itself.
const KEPT_MAX: usize = 8;

#[derive(Default)]
pub(crate) struct ImageChanges(Mutex<VecDeque<Arc<ImageChange>>>);

impl ImageChanges {
    fn kept(&self) -> MutexGuard<'_, VecDeque<Arc<ImageChange>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Precedes the publication of an image.
    pub fn prepare(&self, image: &Arc<Image>) {
        let before = Arc::clone(self.kept().back().map_or(image, |last| &last.after));
        let change = ImageChange::between(&before, image);
        let mut kept = self.kept();
        let oldest = (kept.len() == KEPT_MAX).then(|| kept.pop_front());
        kept.push_back(change);
        // Freeing an image can take milliseconds.
        drop(kept);
        drop(oldest);
    }

    pub fn between(&self, before: &Arc<Image>, after: &Arc<Image>) -> Arc<ImageChange> {
        let known = self
            .kept()
            .iter()
            .find(|it| Arc::ptr_eq(&it.before, before) && Arc::ptr_eq(&it.after, after))
            .cloned();
        known.unwrap_or_else(|| ImageChange::between(before, after))
    }
}
