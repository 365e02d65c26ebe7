//! Finds the batches of a partition's available records, and acquires them in the same step.
//!
//! Batches in memory are used at once. The host reads all others into the partition's buffer, one read at a time, so
//! members never read the same batches in parallel.

use super::batches::Batches;
use super::context::{Context, RETRY_MS};
use super::partition::{Lock, SharePartition};
use super::{Delivery, Quota, ShareEffect, ShareRead};
use crate::base::error::ErrorCode;
use crate::data_plane::replica::Host;
use std::ops::Range;
use std::rc::Rc;

/// The most batches that one fetch indexes or visits on a shard before other work gets a turn.
const STEPS_MAX: usize = 4_096;
/// The most file reads that one fetch starts or waits for on a shard.
const READS_MAX: usize = 4;
/// The most bytes in memory that are indexed at once.
const TAIL_BYTES_MAX: usize = 128 << 10;

/// One fetch on its way through the partitions of a shard.
pub(super) struct Fetch {
    pub lock: Lock,
    pub quota: Quota,
    /// The size of a file read.
    pub read_bytes: usize,
    /// The partitions so far that need a file read.
    pub reads: usize,
    pub steps: usize,
    /// Whether a loaded partition was skipped until its state is confirmed.
    pub is_validating: bool,
}

impl Fetch {
    /// Whether the last partition that needed a file read has not started it.
    pub fn has_deferred_read(&self) -> bool {
        self.reads > READS_MAX
    }

    fn is_over(&self) -> bool {
        self.quota.is_full() || self.steps >= STEPS_MAX
    }
}

#[derive(Default)]
pub(super) struct Reader {
    is_reading: bool,
    /// The archived offset whose load is awaited.
    pub loading: Option<i64>,
    /// The isolation level of the last file read.
    is_read_committed: bool,
    /// After a read without records: until when none follows, and the error for fetches meanwhile.
    pause: Option<(u64, ErrorCode)>,
    /// In the last read. It sizes the next one.
    bytes_per_record: usize,
}

impl Reader {
    /// Whether a fetch from this offset would get neither records nor an error.
    pub fn is_blocked(&self, offset: i64) -> bool {
        self.is_reading
            || self.loading == Some(offset)
            || self.pause.is_some_and(|(_, error)| !error.is_error())
    }

    /// Ends a pause that is over. Returns the end of any other.
    pub fn advance(&mut self, now_ms: u64) -> Option<u64> {
        self.pause = self.pause.filter(|(until_ms, _)| now_ms < *until_ms);
        self.pause.map(|(until_ms, _)| until_ms)
    }

    pub fn acquire<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        records: &mut SharePartition,
        fetch: &mut Fetch,
    ) -> Delivery {
        if let Some((_, error)) = self.pause {
            return Delivery::new(cx.identity.key, error);
        }
        let mut delivery = Delivery::new(cx.identity.key, ErrorCode::NONE);
        let mut next = records.next_available(cx.readable.clone(), cx.config);
        while !fetch.is_over()
            && let Some(offset) = next
            && let Some(batches) = self.batches_at(cx, offset, fetch)
        {
            next = acquire_from(cx, records, (&batches, offset), fetch, &mut delivery);
        }
        if fetch.quota.isolated_count.is_some() {
            fetch.quota.records = 0;
        }
        delivery
    }

    /// Batches that contain `offset`, unless they must be read first.
    fn batches_at<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        offset: i64,
        fetch: &mut Fetch,
    ) -> Option<Rc<Batches>> {
        let (id, is_read_committed) = (cx.identity.id, cx.config.delivery.is_read_committed);
        let buffer = cx.common.buffers.get(id).filter(|_| self.is_read_committed == is_read_committed);
        if let Some(buffer) = buffer.filter(|buffer| buffer.offsets().contains(&offset)) {
            return Some(Rc::clone(buffer));
        }
        let wanted = self.bytes_per_record.saturating_mul(fetch.quota.records as usize);
        let planned =
            cx.plan_read(offset, wanted.min(fetch.quota.bytes).min(TAIL_BYTES_MAX), is_read_committed);
        self.loading = planned.read.is_loading().then_some(offset);
        if self.loading.is_some() {
            cx.watch_log();
            return None;
        }
        if planned.read.from_file.is_none()
            && planned.read.aborted.iter().all(|lookup| lookup.files().len() == 0)
        {
            let batches = self.index(cx.now.ms(), planned)?;
            fetch.steps += batches.count().min(STEPS_MAX / 2);
            return Some(Rc::new(batches));
        }
        fetch.reads += 1;
        if !self.is_reading && !fetch.has_deferred_read() {
            (self.is_reading, self.is_read_committed) = (true, is_read_committed);
            let read = cx.plan_read(offset, fetch.read_bytes, is_read_committed);
            cx.common.buffers.remove(id);
            cx.common.push(ShareEffect::Read(id, Box::new(read)));
        }
        None
    }

    pub fn on_read<H: Host>(&mut self, cx: &mut Context<'_, H>, read: ShareRead) {
        self.is_reading = false;
        if let Some(batches) = self.index(cx.now.ms(), read) {
            cx.common.buffers.insert(cx.now.ms(), cx.replicas.config(), cx.identity.id, batches);
        }
    }

    fn index(&mut self, now_ms: u64, ShareRead { offset, read, .. }: ShareRead) -> Option<Batches> {
        // Deleted and replaced segments are no error: the next attempt plans around them.
        let error = if read.error == ErrorCode::KAFKA_STORAGE_ERROR { read.error } else { ErrorCode::NONE };
        let batches = if read.records.is_empty() { None } else { Batches::new(offset, read) };
        match &batches {
            Some(batches) => {
                let offsets = batches.offsets();
                self.bytes_per_record = batches.bytes.div_ceil((offsets.end - offsets.start) as usize);
            }
            None => self.pause = Some((now_ms + RETRY_MS, error)),
        }
        batches
    }
}

/// Acquires from the batch with the available offset `first` on. Returns the offset at which to continue.
fn acquire_from<H: Host>(
    cx: &mut Context<'_, H>,
    records: &mut SharePartition,
    (batches, first): (&Batches, i64),
    fetch: &mut Fetch,
    delivery: &mut Delivery,
) -> Option<i64> {
    let (mut next, mut sent) = (Some(first), Vec::<Range<usize>>::new());
    while let Some(offset) = next.take() {
        let Some(batch) = batches.find(offset).filter(|_| !fetch.is_over()) else {
            next = Some(offset);
            break;
        };
        let (offsets, quota) = (offset..batch.offsets.end, &mut fetch.quota);
        match batch.bytes.clone() {
            None => records.skip(offsets),
            Some(bytes) if bytes.len() > quota.bytes && !quota.is_empty => quota.records = 0,
            Some(bytes) => {
                match records.acquire(offsets, fetch.lock, cx.config, quota, &mut delivery.acquired) {
                    // These records need a response of their own.
                    0 => break,
                    count => cx.common.stats.acquired += count,
                }
                quota.bytes = quota.bytes.saturating_sub(bytes.len());
                match sent.last_mut() {
                    Some(last) if last.end == bytes.start => last.end = bytes.end,
                    _ => sent.push(bytes),
                }
            }
        }
        fetch.steps += 1;
        next = records.next_available(batch.offsets.end..cx.readable.end, cx.config);
    }
    delivery.records.extend(sent.into_iter().flat_map(|bytes| batches.slice(bytes)));
    next
}
