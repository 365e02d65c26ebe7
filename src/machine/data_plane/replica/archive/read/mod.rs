//! Serves archived offsets from the cache. A miss queues a load and returns nothing; the load wakes the partition's readers.
//!
//! Requests do not identify their reader, so a *stream* stands for whichever client continues where a read has ended.
//! Loads start in the order of their arrival. A stream that finishes a block therefore queues behind all that wait for
//! memory, and any number of partitions take turns in a small cache without evicting each other's unread blocks.

mod job;
mod search;
mod stream;
#[cfg(test)]
mod tests;

pub use job::{ReadJob, ReadOutput};
pub use search::{ArchiveSearch, BlockSearch, SearchStep};

use super::{ArchiveJob, ArchiveOptions, Context};
use crate::base::error::ErrorCode;
use crate::data_plane::replica::{Consumer, Effect, Host};
use crate::tiered::archive::cache::{Extent, Key, Kind};
use crate::tiered::archive::mutant::{self, Mutant};
use crate::tiered::archive::names::Prefix;
use crate::tiered::archive::pointer::Pointer;
use ringlog_storage::store::PartitionIx;
use ringlog_storage::transactions::AbortedRange;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use stream::{Bounds, Cache, EXTENT_BLOCKS_MAX, Failure, Head, Position, Stream};

/// How long a stream keeps its pins after its reader has last advanced or waited.
const STREAM_IDLE_MS: u64 = 2_000;
/// The same after the last archived records, which no read follows. A fetch may still drop its plan and repeat it.
const STREAM_END_MS: u64 = 50;
/// How often failed loads are retried, and waiting readers are woken to renew their streams.
const SWEEP_INTERVAL_MS: u64 = 500;
const _: () = assert!(2 * SWEEP_INTERVAL_MS < STREAM_IDLE_MS);
/// A shard has one stream for so much of its cache, so that indexes leave room for records. Further readers take turns.
const STREAM_BYTES: usize = 16 << 10;
const STREAMS_MIN: usize = 16;
const STREAMS_MAX: usize = 1_024;
/// A read may continue one of so many streams before its offset.
const PREDECESSORS_MAX: usize = 8;
/// A thread finds its next load without waiting for the shard.
const LOADS_PER_THREAD: usize = 2;
/// A stream exceeds its window by up to one request. A third of all windows is the quarter of the cache that they leave free.
const STREAM_THREADS_MIN: usize = 3;
const WARNING_INTERVAL_MS: u64 = 10_000;

/// A shard's counts for metrics.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadTotals {
    /// The bytes downloaded for clients.
    pub bytes: u64,
    /// The failed loads.
    pub errors: u64,
    /// The memory that the cache uses now.
    pub cache_bytes: u64,
}

/// The result of [`Reads::read`].
pub(in crate::data_plane::replica) enum Outcome {
    Loading,
    /// The response has no room for the records.
    NoRoom,
    Records {
        extent: Arc<Extent>,
        bytes: Range<usize>,
        end_offset: i64,
        aborted: Vec<AbortedRange>,
    },
}

pub(in crate::data_plane::replica) struct Reads {
    cache: Cache,
    streams: BTreeMap<Position, Stream>,
    /// The partitions with a reader that has not got a stream since the last sweep.
    refused: BTreeSet<PartitionIx>,
    /// The streams that have reached the local log, and when they expire.
    ending: VecDeque<(u64, Position)>,
    /// The loads that the next sweep retries.
    failed: Vec<Key>,
    loads_in_flight: usize,
    throttled_until_ms: Option<u64>,
    next_sweep_ms: u64,
    next_warning_ms: u64,
    totals: ReadTotals,
}

/// The archive of a partition that this broker leads.
fn led_archive<H: Host>(cx: &Context<'_, H>, ix: PartitionIx) -> Option<(Prefix, Pointer)> {
    let key = cx.table.leader(ix).ok()?.key;
    let pointer = *cx.metadata.image.archives().pointer(&key)?;
    Some((Prefix { archive: pointer.archive, partition: key.partition }, pointer))
}

fn copy_of(pointer: &Pointer) -> u64 {
    pointer.manifest.map_or(0, |manifest| manifest.copy)
}

fn threads<H: Host>(cx: &Context<'_, H>) -> usize {
    cx.metadata.config.remote.reader_threads
}

fn first_position(ix: PartitionIx) -> Position {
    Position { ix, probe: None, offset: i64::MIN }
}

impl Reads {
    pub fn new(options: &ArchiveOptions) -> Reads {
        Reads {
            cache: Cache::new(options.cache_bytes),
            streams: BTreeMap::new(),
            refused: BTreeSet::new(),
            ending: VecDeque::new(),
            failed: Vec::new(),
            loads_in_flight: 0,
            throttled_until_ms: None,
            next_sweep_ms: 0,
            next_warning_ms: 0,
            totals: ReadTotals::default(),
        }
    }

    /// Reads the first of `offsets`, which are below the local log. `fits` gets the records' size and their memory.
    pub fn read<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        (ix, offsets): (PartitionIx, Range<i64>),
        consumer: &Consumer,
        max_bytes: usize,
        fits: impl FnOnce(usize, usize) -> bool,
    ) -> Result<Outcome, ErrorCode> {
        let position = Position { ix, probe: None, offset: offsets.start };
        let Some(stream) = self.open(cx, position)? else { return Ok(Outcome::Loading) };
        let reported = Failure::ReportedTo(consumer.request);
        if stream.failure.is_some_and(|failure| [Failure::New, reported].contains(&failure)) {
            stream.failure = Some(reported);
            if mutant::on(Mutant::FailedReadIsOutOfRange) {
                return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
            }
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        let Some(Head { footer, extent }) = &stream.head else { return Ok(Outcome::Loading) };
        let (bytes, end_offset) = extent.select(offsets.clone(), max_bytes);
        if !fits(bytes.len(), extent.memory()) {
            stream.expires_ms = cx.now.ms() + STREAM_IDLE_MS;
            return Ok(Outcome::NoRoom);
        }
        stream.planned = stream.planned.max((end_offset, bytes.len()));
        let overlaps =
            |range: &AbortedRange| range.first_offset < end_offset && offsets.start <= range.marker_offset;
        let aborted = if consumer.read_committed || consumer.exports { &footer.aborted[..] } else { &[] };
        let (aborted, extent) = (aborted.iter().copied().filter(overlaps).collect(), Arc::clone(extent));
        let ends_ms = cx.now.ms() + STREAM_END_MS;
        if end_offset >= offsets.end && ends_ms < stream.expires_ms {
            stream.expires_ms = ends_ms;
            self.ending.push_back((ends_ms, position));
            cx.out.push(Effect::Reschedule);
        }
        Ok(Outcome::Records { extent, bytes, end_offset, aborted })
    }

    /// Finds, continues or creates the stream at a position. `None` if the reader must wait for its turn.
    fn open<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        position: Position,
    ) -> Result<Option<&mut Stream>, ErrorCode> {
        let Position { ix, offset, .. } = position;
        // Offsets between the archive and the local log can be read once the leader has archived fillers for them.
        let archive = led_archive(cx, ix).filter(|(_, pointer)| offset < pointer.end);
        let (prefix, pointer) = archive.ok_or(ErrorCode::KAFKA_STORAGE_ERROR)?;
        let streams_max = (cx.options.cache_bytes / STREAM_BYTES).clamp(STREAMS_MIN, STREAMS_MAX);
        let mut stream = self.take_predecessor(position);
        if let Some(done) = stream.take_if(|stream| !self.refused.is_empty() && !stream.has_records()) {
            self.release(cx, done);
            self.refused.insert(ix);
            return Ok(None);
        }
        if stream.is_none() && !self.streams.contains_key(&position) {
            if self.streams.len() >= streams_max {
                self.refused.insert(ix);
                return Ok(None);
            }
            self.refused.remove(&ix);
            stream = Some(Stream::new(prefix, copy_of(&pointer), position));
        }
        let expires_ms = cx.now.ms() + STREAM_IDLE_MS;
        if let Some(mut stream) = stream {
            if self.streams.contains_key(&position) {
                stream.close(&mut self.cache);
            } else {
                let bounds = bounds(cx, ix, &pointer, self.streams.len() + 1);
                stream.plan(&mut self.cache, bounds);
                stream.expires_ms = expires_ms;
                self.streams.insert(position, stream);
            }
            self.start_loads(cx);
        }
        let stream = self.streams.get_mut(&position).expect("it was found or inserted");
        if stream.awaited.is_some() {
            stream.expires_ms = expires_ms;
        }
        Ok(Some(stream))
    }

    /// Removes the stream that a read continues, and advances it.
    fn take_predecessor(&mut self, position: Position) -> Option<Stream> {
        let before = self.streams.range(Position { offset: i64::MIN, ..position }..position);
        let (&at, _) =
            before.rev().take(PREDECESSORS_MAX).find(|(_, stream)| position.offset <= stream.planned.0)?;
        let mut stream = self.streams.remove(&at)?;
        stream.advance(&mut self.cache, position.offset);
        Some(stream)
    }

    fn close<H: Host>(&mut self, cx: &mut Context<'_, H>, position: &Position) {
        if let Some(stream) = self.streams.remove(position) {
            self.release(cx, stream);
        }
    }

    /// Passes a stream's turn and memory on.
    fn release<H: Host>(&mut self, cx: &mut Context<'_, H>, stream: Stream) {
        stream.close(&mut self.cache);
        cx.woken.extend(self.refused.pop_first());
        self.start_loads(cx);
    }

    fn start_loads<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        self.throttled_until_ms.take_if(|until_ms| *until_ms <= cx.now.ms());
        while self.loads_in_flight < LOADS_PER_THREAD * threads(cx)
            && self.throttled_until_ms.is_none()
            && let Some(first) = self.cache.next_queued()
            && let Some(key) = if self.cache.make_room(&first) { Some(first) } else { self.overdue_load() }
        {
            let evicted = self.cache.start(&key);
            let (ix, load) = self.cache.slot(&key).load.clone();
            let archive =
                led_archive(cx, ix).filter(|(prefix, it)| (*prefix, copy_of(it)) == (key.prefix, key.copy));
            let Some(manifest) =
                archive.and_then(|(_, pointer)| pointer.manifest).filter(|it| key.offset < it.end)
            else {
                // The image has changed, and `on_partition` will close the streams.
                self.cache.finish(key, None);
                self.failed.push(key);
                continue;
            };
            cx.start(ArchiveJob::Read(ReadJob { key, load, manifest, evicted }));
            self.loads_in_flight += 1;
            self.throttle(cx, self.cache.slot(&key).bytes as u64);
        }
    }

    /// The load that may exceed the cache, because no load or reader will free memory: its batch is larger than the
    /// cache, or stalled clients hold the cache in their responses. The response budget bounds what those hold.
    fn overdue_load(&self) -> Option<Key> {
        if self.loads_in_flight > 0 || self.streams.values().any(|stream| stream.head.is_some()) {
            return None;
        }
        // Large footers come last, so that they do not pile up beyond the limit.
        let rank = |key: Key| {
            let slot = self.cache.slot(&key);
            Some((key.kind == Kind::Footer && slot.bytes > STREAM_BYTES, slot.queue_position()?, key))
        };
        self.streams.values().filter_map(|stream| rank(stream.awaited?)).min().map(|(.., key)| key)
    }

    fn throttle<H: Host>(&mut self, cx: &mut Context<'_, H>, bytes: u64) {
        let Some(rate) = cx.metadata.config.remote.fetch_bytes_per_second else { return };
        let wait_ns =
            cx.host.with_archive_rates(|rates| rates.fetch.charge(cx.now.monotonic_ns, bytes, rate as f64));
        if let Some(wait_ms @ 1..) = wait_ns.map(|wait_ns| wait_ns / 1_000_000) {
            self.throttled_until_ms = Some(cx.now.ms() + wait_ms);
            cx.out.push(Effect::Reschedule);
        }
    }

    pub fn on_job<H: Host>(&mut self, cx: &mut Context<'_, H>, _id: u64, output: ReadOutput) {
        let ReadOutput { key, manifest, result, downloaded_bytes } = output;
        let ix = self.cache.slot(&key).load.0;
        self.loads_in_flight -= 1;
        self.totals.bytes += downloaded_bytes;
        self.cache.finish(key, result.as_ref().ok().cloned());
        let reads_manifest = matches!(key.kind, Kind::Objects | Kind::Probe(_));
        match (
            result,
            led_archive(cx, ix).filter(|(prefix, it)| (*prefix, copy_of(it)) == (key.prefix, key.copy)),
        ) {
            (Ok(_), Some((_, pointer))) => self.on_loaded(cx, (ix, &pointer), key),
            (Err(error), Some((_, pointer))) if !reads_manifest || pointer.manifest == Some(manifest) => {
                cx.damaged.extend((reads_manifest && !error.is_retriable()).then_some(ix));
                self.on_failed(cx, ix, key, &error.message);
            }
            // A commit has made the manifest garbage.
            _ => self.cache.retry(key),
        }
        self.start_loads(cx);
    }

    fn on_loaded<H: Host>(
        &mut self,
        cx: &mut Context<'_, H>,
        (ix, pointer): (PartitionIx, &Pointer),
        key: Key,
    ) {
        let bounds = bounds(cx, ix, pointer, self.streams.len().max(1));
        for (_, stream) in self.streams.range_mut(first_position(ix)..).take_while(|(at, _)| at.ix == ix) {
            let was_waiting = stream.awaited.is_some();
            if stream.awaited == Some(key) || (key.kind != Kind::Records && stream.pins.contains(&key)) {
                stream.plan(&mut self.cache, bounds);
            }
            if was_waiting && stream.awaited.is_none() {
                cx.woken.push(ix);
            }
        }
    }

    fn on_failed<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx, key: Key, cause: &str) {
        self.totals.errors += 1;
        self.failed.push(key);
        let streams = self.streams.range_mut(first_position(ix)..).take_while(|(at, _)| at.ix == ix);
        for (at, stream) in streams.filter(|(_, stream)| stream.awaited == Some(key)) {
            stream.failure = Some(Failure::New);
            cx.woken.push(ix);
            if let Some(partition) = cx.table.get(ix).filter(|_| cx.now.ms() >= self.next_warning_ms) {
                self.next_warning_ms = cx.now.ms() + WARNING_INTERVAL_MS;
                cx.warn(partition, format!("cannot read archived offset {}: {cause}", at.offset));
            }
        }
    }

    /// Closes the streams whose offsets this broker no longer serves.
    pub fn on_partition<H: Host>(&mut self, cx: &mut Context<'_, H>, ix: PartitionIx) {
        let streams = self.streams.range(first_position(ix)..).take_while(|(at, _)| at.ix == ix);
        let ended = streams.filter(|(at, stream)| {
            led_archive(cx, ix).is_none_or(|(prefix, pointer)| {
                (prefix, copy_of(&pointer)) != (stream.prefix, stream.copy) || at.offset < pointer.log_start
            })
        });
        for position in ended.map(|(at, _)| *at).collect::<Vec<_>>() {
            self.close(cx, &position);
            cx.woken.push(ix);
        }
    }

    #[inline]
    pub fn tick<H: Host>(&mut self, cx: &mut Context<'_, H>) {
        let now_ms = cx.now.ms();
        while let Some((_, position)) = self.ending.pop_front_if(|(ends_ms, _)| *ends_ms <= now_ms) {
            if self.streams.get(&position).is_some_and(|stream| stream.expires_ms <= now_ms) {
                self.close(cx, &position);
            }
        }
        if now_ms >= self.next_sweep_ms {
            self.next_sweep_ms = now_ms + SWEEP_INTERVAL_MS;
            cx.woken.extend(std::mem::take(&mut self.refused));
            let expired = self.streams.extract_if(.., |at, stream| {
                cx.woken.extend(stream.awaited.map(|_| at.ix));
                stream.expires_ms <= now_ms
            });
            expired.for_each(|(_, stream)| stream.close(&mut self.cache));
            self.failed.drain(..).for_each(|key| self.cache.retry(key));
            // The limit may have been raised.
            if self.throttled_until_ms.take_if(|until_ms| *until_ms > now_ms + STREAM_IDLE_MS).is_some() {
                self.throttle(cx, 0);
            }
        }
        self.start_loads(cx);
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.ending.front().map(|(ends_ms, _)| *ends_ms).into_iter().chain(self.throttled_until_ms).min()
    }

    pub fn totals(&self) -> ReadTotals {
        ReadTotals { cache_bytes: self.cache.bytes() as u64, ..self.totals }
    }

    pub fn check(&self) {
        self.cache.check(self.streams.values().map(|stream| stream.pins.len()).sum(), self.loads_in_flight);
        for (at, stream) in &self.streams {
            assert!(*at == stream.position);
            assert!(at.probe.is_some() || stream.head.is_some() != stream.awaited.is_some());
            assert!(
                stream.awaited.is_none_or(|key| self.cache.slot(&key).item().is_none()),
                "no wake-up is lost"
            );
        }
    }
}

/// The streams share three quarters of the cache. None reads further ahead than the threads can load at once, or than the
/// rate limit allows in a second.
fn bounds<H: Host>(cx: &Context<'_, H>, ix: PartitionIx, pointer: &Pointer, streams: usize) -> Bounds {
    let (ArchiveOptions { cache_bytes, block_bytes, .. }, threads) = (cx.options, threads(cx));
    let rate = cx.metadata.config.remote.fetch_bytes_per_second.map_or(usize::MAX, |rate| rate as usize);
    let share = ((cache_bytes / 4 * 3).min(rate) / streams).saturating_sub(block_bytes);
    let window_bytes = share.min(LOADS_PER_THREAD * threads * EXTENT_BLOCKS_MAX * block_bytes);
    // Many streams keep the threads busy together, so each can use larger requests.
    let threads = (threads / streams).max(STREAM_THREADS_MIN).min(threads);
    Bounds { end: pointer.end.min(cx.logs.store.start_offset(ix)), window_bytes, threads }
}
