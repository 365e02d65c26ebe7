//! A search by timestamp in the archive. A probe selects a block, and the host searches that block off the shard, because
//! its batches may be compressed.

use super::stream::Position;
use super::{Context, Reads};
use crate::base::error::ErrorCode;
use crate::data_plane::replica::{Host, TimestampTarget};
use crate::tiered::archive::cache::{Extent, Probe};
use crate::tiered::objects::Block;
use ringlog_storage::compression::DecodeLimits;
use ringlog_storage::reader::{Found, Searcher};
use ringlog_storage::store::PartitionIx;
use std::borrow::Cow;
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The progress of a search through the offsets below the local log.
pub struct ArchiveSearch {
    ix: PartitionIx,
    target: TimestampTarget,
    /// The offsets that remain.
    offsets: Range<i64>,
    best: Option<Found>,
    /// Its stream, which also pins a block while the host searches it.
    position: Option<Position>,
}

/// What the host does next for an [`ArchiveSearch`].
pub enum SearchStep {
    /// Wait like a long poll.
    Wait,
    /// Run this off the shard, and report [`ArchiveSearch::on_block`].
    Block(BlockSearch),
    /// Search the local log, and pass the result to [`ArchiveSearch::result`]. Continue here if its start moves meanwhile.
    Local,
    /// The search is over.
    Found(Found),
}

/// The search of one block.
#[derive(Clone)]
pub struct BlockSearch {
    extent: Arc<Extent>,
    block: Block,
    offsets: Range<i64>,
    probe: Probe,
}

impl BlockSearch {
    /// Blocking. Fails with `FileTooLarge` if it needs higher limits.
    pub fn run(&self, limits: DecodeLimits) -> io::Result<Option<Found>> {
        let enough = if self.probe.wants_greatest { self.block.max_timestamp } else { self.probe.at_least };
        let mut searcher = Searcher::new(self.probe.at_least, enough, limits);
        let load = |at: usize, size: usize| Ok(Cow::Borrowed(&self.extent.as_bytes()[at..at + size]));
        searcher.search(self.extent.batches_from(self.offsets.start).map(Ok), &self.offsets, load)?;
        Ok(searcher.found())
    }
}

impl ArchiveSearch {
    /// Starts a search of the records below `limit`, and of those that share an archived block with them.
    pub fn new(ix: PartitionIx, target: TimestampTarget, limit: i64) -> ArchiveSearch {
        ArchiveSearch { ix, target, offsets: 0..limit, best: None, position: None }
    }

    /// Takes the result of [`BlockSearch::run`].
    pub fn on_block(&mut self, BlockSearch { block, probe, .. }: BlockSearch, found: Option<Found>) {
        self.best = self.result(found);
        // Otherwise the block's timestamp belongs to a deleted record, and a later block may be better.
        let is_best = found.is_some_and(|found| found.timestamp >= block.max_timestamp);
        self.offsets.start = if is_best { probe.end } else { block.offsets.end };
    }

    /// The better of the best record so far and a later one.
    pub fn result(&self, later: Option<Found>) -> Option<Found> {
        later.filter(|later| self.best.is_none_or(|best| later.timestamp > best.timestamp)).or(self.best)
    }

    pub(in crate::data_plane::replica) fn step<H: Host>(
        &mut self,
        reads: &mut Reads,
        cx: &mut Context<'_, H>,
    ) -> Result<SearchStep, ErrorCode> {
        let ix = self.ix;
        let partition = cx.table.leader(ix)?;
        let log_start = cx.logs.log_start(partition);
        let pointer = cx.metadata.image.archives().pointer(&partition.key);
        let max_timestamp = pointer.map_or(i64::MAX, |pointer| pointer.max_timestamp);
        let end = cx.logs.store.start_offset(ix).min(self.offsets.end);
        loop {
            let offset = self.offsets.start.max(log_start);
            if let Some(passed) = self.position.take_if(|position| position.offset != offset) {
                reads.close(cx, &passed);
            }
            let (at_least, wants_greatest) = match (self.target, self.best) {
                (TimestampTarget::AtOrAfter(_), Some(found)) => return Ok(SearchStep::Found(found)),
                _ if offset >= end => return Ok(SearchStep::Local),
                (TimestampTarget::AtOrAfter(timestamp), None) => (timestamp, false),
                (TimestampTarget::MaxTimestamp, best) => {
                    (best.map_or(i64::MIN, |best| best.timestamp.saturating_add(1)), true)
                }
            };
            if at_least > max_timestamp {
                self.offsets.start = end;
                continue;
            }
            // A probe keeps its end while local retention goes on.
            let probe = self.position.and_then(|position| position.probe).unwrap_or(Probe {
                at_least,
                wants_greatest,
                end,
            });
            let position = *self.position.insert(Position { ix, probe: Some(probe), offset });
            let Some(stream) = reads.open(cx, position)? else { return Ok(SearchStep::Wait) };
            if stream.failure.is_some() {
                return Err(ErrorCode::KAFKA_STORAGE_ERROR);
            }
            if stream.awaited.is_some() {
                return Ok(SearchStep::Wait);
            }
            if let (Some(head), Some(block)) = (&stream.head, stream.block.clone()) {
                // A record beyond the limit may have made this block beat earlier ones. It is archived, and so stable.
                let offsets = offset.max(block.offsets.start)..block.offsets.end;
                return Ok(SearchStep::Block(BlockSearch {
                    extent: Arc::clone(&head.extent),
                    block,
                    offsets,
                    probe,
                }));
            }
            self.offsets.start = probe.end;
        }
    }
}
