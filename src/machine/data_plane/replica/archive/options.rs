//! What the host decides for the machines of tiered storage.

use crate::base::io::Bucket;
use crate::control_plane::peer::backoff::LONGEST_MS;
use crate::tiered::objects::{BLOCK_BYTES, OBJECT_BYTES, PAGE_ENTRIES};

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// Sizes and intervals. A broker sets the two budgets; the simulator also lowers the rest.
#[derive(Clone, Copy, Debug)]
pub struct ArchiveOptions {
    /// This shard's memory for objects that are being uploaded.
    pub upload_bytes: usize,
    /// This shard's memory for reads.
    pub cache_bytes: usize,
    /// The most record bytes in an object, unless it has one batch. A small budget lowers it.
    pub object_bytes: usize,
    /// The same for a block.
    pub block_bytes: usize,
    /// The entries in a page of a manifest, at least 2.
    pub page_entries: usize,
    /// The longest wait after a failure.
    pub backoff_ms_max: u64,
    /// The time between two listings of an archive for orphans.
    pub orphan_interval_ms: u64,
    /// How long a deleted archive must stay empty before its tombstone is dropped.
    pub tombstone_delay_ms: u64,
    /// The names in one page of a listing.
    pub list_page: usize,
}

impl Default for ArchiveOptions {
    fn default() -> ArchiveOptions {
        ArchiveOptions {
            upload_bytes: OBJECT_BYTES,
            cache_bytes: OBJECT_BYTES,
            object_bytes: OBJECT_BYTES,
            block_bytes: BLOCK_BYTES,
            page_entries: PAGE_ENTRIES,
            backoff_ms_max: LONGEST_MS,
            orphan_interval_ms: DAY_MS,
            tombstone_delay_ms: DAY_MS,
            list_page: 1_000,
        }
    }
}

/// One broker's state of the copy and fetch rate limits, which its shards share.
#[derive(Debug, Default)]
pub struct ArchiveRates {
    pub(crate) copy: Bucket,
    pub(crate) fetch: Bucket,
}
