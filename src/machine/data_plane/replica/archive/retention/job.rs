//! Finds the oldest object that retention keeps. It reads one page for each height of the manifest.

use crate::data_plane::replica::archive::collect::tree::Tree;
use crate::tiered::archive::Remote;
use crate::tiered::archive::names::Prefix;
use crate::tiered::objects::{Entry, ManifestRef, StoreError};

/// What retention may delete from an archive.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// Records with a lower timestamp have expired.
    pub before: Option<i64>,
    /// `retention.bytes`, less the bytes that are not archived.
    pub bytes: Option<u64>,
    /// The log start does not pass this offset.
    pub offset: i64,
}

impl Limits {
    /// Whether the oldest object or page has expired, if `rest_bytes` are archived after it.
    pub fn expires(&self, entry: &Entry, rest_bytes: u64) -> bool {
        let is_old = self.before.is_some_and(|before| (0..before).contains(&entry.max_timestamp));
        entry.offsets.end <= self.offset && (is_old || self.bytes.is_some_and(|bytes| rest_bytes >= bytes))
    }
}

/// Applies retention to a manifest. It changes nothing.
pub struct RetentionJob {
    pub(super) prefix: Prefix,
    pub(super) manifest: ManifestRef,
    pub(super) log_start: i64,
    pub(super) limits: Limits,
}

/// The result of a [`RetentionJob`].
pub struct RetentionOutput(pub(super) Result<Retained, StoreError>);

pub(super) struct Retained {
    pub log_start: i64,
    pub oldest: Option<Entry>,
    /// The record bytes of that object and all later ones.
    pub bytes: u64,
}

impl RetentionJob {
    pub(in crate::data_plane::replica::archive) fn run(self, remote: &mut Remote<'_>) -> RetentionOutput {
        RetentionOutput(self.find(remote))
    }

    fn find(&self, remote: &mut Remote<'_>) -> Result<Retained, StoreError> {
        let (mut tree, mut log_start) = (Tree::load(remote, self.prefix, self.manifest)?, self.log_start);
        while let Some(entry) = tree.pop() {
            let rest_bytes = tree.remaining_bytes();
            if entry.offsets.end <= log_start || self.limits.expires(&entry, rest_bytes) {
                log_start = log_start.max(entry.offsets.end);
            } else if entry.height > 0 {
                tree.descend(remote, &entry)?;
            } else {
                return Ok(Retained {
                    log_start,
                    bytes: rest_bytes + entry.record_bytes,
                    oldest: Some(entry),
                });
            }
        }
        Ok(Retained { log_start, oldest: None, bytes: 0 })
    }
}
