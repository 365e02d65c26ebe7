//! Consumers that cross both tiers. Their long polls have no timeout, so a lost wake-up leaves a request pending.

use super::TieringEvent;
use crate::cluster::history::batches;
use crate::cluster::originals::records;
use crate::cluster::world::{CALM_US, Event, Request, ShardId, World};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::replica::archive::{ArchiveSearch, SearchStep};
use ringlog_machine::data_plane::replica::{PartitionRead, RecordHandle, TimestampTarget};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::peek;
use ringlog_storage::compression::DecodeLimits;

const RETRY_US: u64 = 50_000;

#[derive(Clone, Copy, Debug)]
pub struct Reader {
    key: PartitionKey,
    offset: i64,
    read_committed: bool,
    /// It gives up after so many more responses. `None` if it must reach the log end.
    responses: Option<u64>,
}

impl World {
    pub(super) fn start_random_reader(&mut self, key: PartitionKey) {
        let Some(pointer) = self.image.archives().pointer(&key) else { return };
        let offset = self.rng.between(pointer.log_start as u64, pointer.end as u64) as i64;
        let responses = Some(self.rng.between(1, 12));
        self.continue_reader(Reader { key, offset, read_committed: self.transactions.is_enabled, responses });
    }

    /// Reads all tiered partitions at once, from their log starts to their ends.
    pub(super) fn read_both_tiers(&mut self) {
        for key in self.keys.clone() {
            if let Some(offset) = self.image.archives().pointer(&key).map(|pointer| pointer.log_start) {
                let read_committed = self.transactions.is_enabled;
                self.tiering.unfinished_readers += 1;
                self.continue_reader(Reader { key, offset, read_committed, responses: None });
            }
        }
        let is_done = self.until(CALM_US, |world| world.tiering.unfinished_readers == 0);
        assert!(is_done, "a consumer is stuck in the archive: {}", self.ails());
    }

    pub(in crate::cluster::world) fn wake_reader(&mut self, reader: Reader, delay_us: u64) {
        self.after(delay_us, Event::Tiering(Box::new(TieringEvent::Read(reader))));
    }

    pub(super) fn continue_reader(&mut self, reader: Reader) {
        let Reader { key, offset, read_committed, responses } = reader;
        if responses == Some(0) {
            return;
        }
        let mut next = Reader { responses: responses.map(|count| count - 1), ..reader };
        let (mut shards, at) = (self.leaders(&key), self.rng.index(self.nodes.len()));
        if responses.is_some() && self.is_awake(at) && self.rng.percent(30) {
            shards.extend(self.shard_with(at, &key));
        }
        let id = (!shards.is_empty()).then(|| self.rng.pick(&shards));
        let Some((id, read)) = id.and_then(|id| Some((id, self.try_read(id, key, offset, read_committed)?)))
        else {
            return self.wake_reader(next, RETRY_US);
        };
        self.log(|| format!("{reader:?} gets {:?} and {} bytes from {id:?}", read.error, read.bytes));
        if read.is_loading() {
            let token = self.begin(id, Request::ArchivePoll(reader));
            self.shard_mut(id).machine.replicas.pending().await_records(
                &key,
                read.high_watermark,
                true,
                token,
            );
        } else if read.error.is_error() {
            next.offset = self.on_fetch_error(id, &reader, read.error);
            self.wake_reader(next, RETRY_US);
        } else if read.bytes > 0 {
            next.offset = self.on_fetched(id, &reader, read);
            self.wake_reader(next, 500);
        } else if responses.is_none() && offset >= read.high_watermark {
            self.tiering.unfinished_readers -= 1;
        } else if responses.is_none() {
            self.wake_reader(next, RETRY_US);
        }
        self.pump(id);
    }

    /// Invariant E. Returns the next offset.
    fn on_fetch_error(&mut self, id: ShardId, &Reader { key, offset, .. }: &Reader, error: ErrorCode) -> i64 {
        self.counts.add("fetches failed by the store", u64::from(error == ErrorCode::KAFKA_STORAGE_ERROR));
        let replica = self.shard(id).replica(&key).expect("it has responded");
        if error == ErrorCode::OFFSET_OUT_OF_RANGE && offset <= replica.end() {
            assert!(offset < replica.log_start(), "{key}: {id:?} resets a consumer at {offset}");
            return replica.log_start();
        }
        offset
    }

    /// The response has exactly the archived batches, whichever tier it comes from. Returns the next offset.
    fn on_fetched(
        &mut self,
        id: ShardId,
        &Reader { key, offset, read_committed, .. }: &Reader,
        read: PartitionRead,
    ) -> i64 {
        let replica = self.nodes[id.at].replica(&key).expect("it has responded");
        let bytes = read.records.iter().map(RecordHandle::as_bytes).collect::<Vec<_>>().concat();
        let (mut found, mut rest) = (batches(&bytes), &bytes[..]);
        let next = found.last().expect("it has records").end;
        assert!(offset < next && next <= read.high_watermark, "{key}: a fetch from {offset} gets {found:?}");
        found.retain(|_| {
            let info = peek(rest).expect("it was just parsed");
            rest = &rest[info.size..];
            !info.is_filler()
        });
        let mut position = offset.max(self.history.deleted_below(&key));
        for batch in &found {
            assert!(batch.base <= position, "{key}: a fetch from {offset} skips records before {batch:?}");
            position = position.max(batch.end);
            self.history.consumes(key, *batch, replica.partition.leader_epoch);
        }
        let skipped =
            self.archived(replica, offset..next).into_iter().map(|it| it.0).find(|it| !found.contains(it));
        assert_eq!(
            skipped, None,
            "{key}: a fetch from {offset} at {id:?} differs from the archive: {found:?}"
        );
        self.counts
            .add("archived batches consumed", if offset < replica.start() { found.len() as u64 } else { 0 });
        if read_committed {
            self.filter_committed(id, key, offset, read);
        }
        next
    }

    /// Like a `read_committed` [`read`](World::read), but runs the world until archived records are loaded.
    pub(in crate::cluster::world) fn await_read(
        &mut self,
        id: ShardId,
        key: PartitionKey,
        from: i64,
    ) -> Option<PartitionRead> {
        let deadline_us = self.now_us + CALM_US;
        while self.shard(id).replica(&key).is_some_and(|it| (it.log_start()..it.start()).contains(&from)) {
            assert!(self.now_us < deadline_us, "{key}: a consumer is stuck in the archive at {from}");
            let read = self.try_read(id, key, from, true);
            self.pump(id);
            if read.as_ref().is_some_and(|read| read.bytes > 0) {
                return read;
            }
            self.pause(2);
        }
        self.read(id, key, from, true)
    }

    /// Searches by timestamp give the same record as a scan. The leaders' clocks differ, so timestamps are not sorted.
    pub(super) fn check_searches(&mut self, key: PartitionKey) {
        let offsets = |world: &World| world.led(&key).log_start()..world.led(&key).start();
        let searched = offsets(self);
        let archived = self.archived(self.led(&key), searched.start..i64::MAX);
        let all =
            archived.iter().flat_map(|(_, bytes)| records(bytes)).filter(|it| it.offset >= searched.start);
        let all: Vec<_> = all.map(|record| (record.offset, record.timestamp)).collect();
        if all.is_empty() || searched.is_empty() {
            return;
        }
        let any = self.rng.pick(&all).1 + self.rng.below(2) as i64;
        for target in [TimestampTarget::AtOrAfter(any), TimestampTarget::MaxTimestamp] {
            let found = self.search_archive(key, target);
            // The last block may reach into the local log.
            let end = searched.end.max(found.map_or(0, |(offset, _)| offset + 1));
            let mut scanned = all.iter().copied().filter(|(offset, _)| *offset < end);
            let expected = match target {
                TimestampTarget::AtOrAfter(least) => scanned.find(|(_, timestamp)| *timestamp >= least),
                TimestampTarget::MaxTimestamp => scanned.min_by_key(|(_, timestamp)| -timestamp),
            };
            if offsets(self) == searched {
                assert_eq!(found, expected, "{key}: {target:?} in {searched:?}");
                self.counts.note("searches of an archive");
            }
        }
    }

    fn search_archive(&mut self, key: PartitionKey, target: TimestampTarget) -> Option<(i64, i64)> {
        let (id, deadline_us) =
            (self.leader(&key).expect("the cluster has converged"), self.now_us + CALM_US);
        let mut search = ArchiveSearch::new(self.led(&key).ix, target, self.led(&key).start());
        loop {
            assert!(self.now_us < deadline_us, "{key}: a search is stuck in the archive");
            let now = self.time(id.at);
            let step = self.shard_mut(id).machine.replicas.search_archive(now, &mut search);
            self.pump(id);
            match step.expect("the store works") {
                SearchStep::Wait => self.pause(2),
                SearchStep::Block(block) => {
                    let found = block.run(DecodeLimits::MAX).expect("the block is valid");
                    search.on_block(block, found);
                }
                SearchStep::Local => return search.result(None).map(|it| (it.offset, it.timestamp)),
                SearchStep::Found(found) => return Some((found.offset, found.timestamp)),
            }
        }
    }
}
