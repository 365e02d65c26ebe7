//! The mix of client requests; consumers; DeleteRecords.

use super::groups::Commit;
use super::members::{Acks, Caller};
use super::producers::Produce;
use super::tiering::Reader;
use super::transfers::Part;
use super::{Event, ShardEvent, ShardId, World};
use crate::cluster::originals::records;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::fetch::{self, Fetch, Status, Step};
use ringlog_machine::data_plane::fetch_session::FetchParams;
use ringlog_machine::data_plane::replica::{
    Consumer, FetchBudget, OffsetLookup, PartitionFetch, PartitionRead, RecordHandle, ResumedReads,
};
use ringlog_storage::PartitionKey;

const FETCH_BYTES: usize = 16 << 10;

/// A request that a shard has not completed. Each completes exactly once, or ends with its process.
#[derive(Debug)]
pub enum Request {
    Produce(Produce),
    /// A long poll that has seen this high watermark.
    Poll(PartitionKey, i64),
    /// A long poll that waits for archived records.
    ArchivePoll(Reader),
    DeleteRecords(PartitionKey, i64),
    CommitOffset(Commit),
    FetchOffsets(PartitionKey),
    /// A request of the transactional worker with this ticket.
    Worker(u64),
    /// A request about a group with members.
    Group(Box<Caller>),
    Acknowledge(Acks),
    /// A request of a backup, a restore or a migration.
    Transfer(Part),
}

impl World {
    pub(super) fn client(&mut self) {
        if self.is_calm {
            return;
        }
        // Now and then the clients pause for longer than a restart takes.
        let is_quiet = self.rng.below(1_000) == 0;
        let pause = if is_quiet { 2_000_000 } else { self.rng.pick(&[200, 1_000, 5_000]) };
        self.after(pause, Event::Client);
        if self.transactions.is_enabled {
            self.start_worker();
        }
        if self.tiering.is_enabled {
            self.act_on_tiers();
        }
        self.client_request();
    }

    pub(super) fn client_request(&mut self) {
        let key = self.rng.pick(&self.keys);
        let leaders = self.leaders(&key);
        let Some(id) = (!leaders.is_empty()).then(|| self.rng.pick(&leaders)) else { return };
        if self.is_offsets(&key) {
            return self.group_request(id, key);
        }
        if self.is_internal(&key) {
            return;
        }
        let at = self.rng.index(self.nodes.len());
        let any = self.shard_with(at, &key).filter(|_| self.is_awake(at)).unwrap_or(id);
        match self.rng.below(1000) {
            0..500 if self.transactions.is_enabled => {}
            0..770 => self.produce(id, key),
            770..780 => self.produce_once(any, key),
            780..860 => {
                self.list_end_offset(id, key);
                self.consume(id, key);
            }
            860..940 => self.consume(any, key),
            940..985 => self.long_poll(any, key),
            // Deleted values must stay in the log for long enough to come back.
            985..995 if self.is_compacted() => {}
            985..996 if self.is_output(&key) || self.copies.is_enabled => {}
            985..996 => {
                let most = if self.rng.percent(30) { i64::MAX } else { 1 + self.rng.below(500) as i64 };
                self.delete_records(id, key, most);
            }
            // These worlds choose their own replicas and settings.
            _ if self.elastic.is_enabled || self.copies.is_enabled => {}
            _ => self.administer(key),
        }
    }

    /// The shards that believe that they lead, rightly or not.
    pub(super) fn leaders(&self, key: &PartitionKey) -> Vec<ShardId> {
        let leads = |at: &usize| {
            self.is_awake(*at) && self.nodes[*at].replica(key).is_some_and(|it| it.partition.is_leader)
        };
        (0..self.nodes.len()).filter(leads).filter_map(|at| self.shard_with(at, key)).collect()
    }

    /// Returns the request's token.
    pub(super) fn begin(&mut self, id: ShardId, request: Request) -> u64 {
        let token = self.next_id();
        self.shard_mut(id).requests.insert(token, request);
        token
    }

    pub(super) fn end(&mut self, id: ShardId, token: u64) -> Request {
        self.shard_mut(id).requests.remove(&token).expect("a token completes once")
    }

    pub(super) fn is_all_answered(&self) -> bool {
        self.awaits_only(|_| false)
    }

    pub(super) fn awaits_only(&self, may_wait: fn(&Request) -> bool) -> bool {
        let mut shards = self.nodes.iter().flat_map(|node| node.shards());
        self.unwritten.is_empty() && shards.all(|shard| shard.requests.values().all(may_wait))
    }

    pub(super) fn on_completed(&mut self, id: ShardId, token: u64, result: Result<i64, ErrorCode>) {
        match (self.end(id, token), result) {
            (Request::Poll(key, seen), _) => {
                let is_served =
                    self.fetch(id, key, seen).is_some_and(|next| next > seen) || self.has_rot(&key);
                self.counts.add("long polls woken by records", u64::from(is_served));
            }
            (Request::ArchivePoll(reader), _) => self.wake_reader(reader, 100),
            (Request::DeleteRecords(key, offset), Ok(low_watermark)) => {
                assert!(low_watermark >= offset, "{key}: deleted below {low_watermark}, not {offset}");
                let epoch = self.shard(id).replica(&key).expect("the leader has it").partition.leader_epoch;
                self.history.deletes(key, offset, epoch);
                self.check_deleted(key, offset);
                self.counts.note("deletions acknowledged");
            }
            (Request::DeleteRecords(..), Err(_)) => {}
            (Request::Transfer(part), _) => self.on_barrier(id, part, result.is_ok()),
            (request, _) => unreachable!("{request:?} is not a wait"),
        }
    }

    /// Deletes up to `most` committed records at the start of a log.
    pub(super) fn delete_records(&mut self, id: ShardId, key: PartitionKey, most: i64) {
        let replica = self.shard(id).replica(&key).expect("the leader has it");
        let offset = replica.high_watermark().min(replica.log_start().saturating_add(most));
        if offset > replica.log_start() {
            self.log(|| format!("{id:?} is asked to delete {key} below {offset}"));
            self.history.may_delete(key, offset);
            let (now, token) = (self.time(id.at), self.begin(id, Request::DeleteRecords(key, offset)));
            self.shard_mut(id).machine.replicas.delete_records(now, (&key, -1), offset, 2_000, token);
            self.pump(id);
        }
    }

    fn list_end_offset(&mut self, id: ShardId, key: PartitionKey) {
        let replica = self.shard(id).replica(&key).expect("the leader has it");
        match replica.shard.manager().view().list_offset(replica.partition, -1, false) {
            Ok(OffsetLookup::Found { offset, leader_epoch }) => self.history.ends(key, leader_epoch, offset),
            Err(ErrorCode::OFFSET_NOT_AVAILABLE) => self.counts.note("ends of logs not told yet"),
            other => panic!("{key}: the end offset is {other:?}"),
        }
    }

    /// Fetches from a random committed offset, at a leader or at a follower (KIP-392).
    fn consume(&mut self, id: ShardId, key: PartitionKey) {
        let replica = self.shard(id).replica(&key).expect("the shard has it");
        let (start, high_watermark) = (replica.start(), replica.high_watermark());
        if start < high_watermark {
            let from = start + self.rng.below((high_watermark - start) as u64) as i64;
            self.fetch(id, key, from);
            if self.transactions.is_enabled {
                self.read_committed(id, key, from);
            }
        }
    }

    /// The response to a fetch, or `None` if the replica does not serve this offset from its local log.
    pub(super) fn read(
        &mut self,
        id: ShardId,
        key: PartitionKey,
        from: i64,
        read_committed: bool,
    ) -> Option<PartitionRead> {
        self.nodes[id.at].replica(&key).filter(|it| from >= it.start())?;
        self.try_read(id, key, from, read_committed)
            .filter(|read| !read.error.is_error() && from < read.high_watermark)
    }

    /// The result of a fetch from either tier. It may start a download, so the caller pumps the shard.
    pub(super) fn try_read(
        &mut self,
        id: ShardId,
        key: PartitionKey,
        from: i64,
        read_committed: bool,
    ) -> Option<PartitionRead> {
        self.nodes[id.at].replica(&key).filter(|it| !it.store.is_truncating(it.ix))?;
        let params = FetchParams {
            fetch_offset: from,
            max_bytes: i32::MAX,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
        };
        let (now, request) = (self.time(id.at), (id.shard, self.last_id));
        let consumer = Consumer { request, reads_followers: true, read_committed, ..Consumer::default() };
        let fetch = PartitionFetch { index: 0, key, params };
        let request =
            fetch::Request { max_wait_ms: 0, min_bytes: 0, max_bytes: FETCH_BYTES, archive_wait_ms: 0 };
        let status = Status {
            now_ms: now.ms(),
            is_closed: false,
            must_respond: false,
            quota_bytes: usize::MAX,
            free_bytes: usize::MAX,
            equal_bytes: usize::MAX,
        };
        let ((mut machine, mut step), mut has_read) =
            (Fetch::start(request, Some(ResumedReads::default()), status), false);
        loop {
            machine.check(step);
            step = match step {
                Step::Plan { max_bytes, .. } => {
                    self.counts
                        .add("fetches resumed after empty batches", std::mem::take(&mut has_read).into());
                    let (shard, fetch, budget) =
                        (self.shard_mut(id), machine.adjust(fetch), FetchBudget::new(max_bytes));
                    let mut read = shard.manager().view().read(&fetch, &consumer, budget);
                    if read.is_loading() {
                        shard.machine.replicas.read_archive(now, &fetch, &consumer, budget, &mut read);
                    }
                    has_read = read.bytes > 0;
                    machine.on_planned(status, vec![read])
                }
                Step::ReadFiles { .. } => {
                    let (shard, read) = (self.shard_mut(id), &mut machine.reads_mut()[0]);
                    let file = read.from_file.take().expect("the only read has a file");
                    if !shard.try_read_file(read, &file, &consumer) {
                        shard.machine.replicas.damage().on_read_error(&key, file.offset, &file.segment, true);
                        return None;
                    }
                    machine.on_files_read(status)
                }
                Step::Confirm => machine.on_confirmed(status, true),
                Step::Reserve { .. } => machine.on_reserved(status),
                // The caller loads them if it needs them.
                Step::LoadAborted => machine.on_aborted_loaded(status, true),
                Step::Wait { .. } => unreachable!("the request does not wait"),
                Step::Respond => return machine.into_reads().pop(),
            };
        }
    }

    /// Returns the next fetch offset, or `None` if the replica does not serve this one.
    fn fetch(&mut self, id: ShardId, key: PartitionKey, from: i64) -> Option<i64> {
        let (read, replica) = (self.read(id, key, from, false)?, self.nodes[id.at].replica(&key)?);
        let bytes = read.records.iter().map(RecordHandle::as_bytes).collect::<Vec<_>>().concat();
        let found = self.originals.borrow_mut().expand(key, &bytes);
        // Only empty batches are skipped. A batch is not served yet if the high watermark is inside it.
        let starts = std::iter::once(from).chain(found.iter().map(|batch| batch.end));
        let ends =
            found.iter().map(|batch| batch.base).chain(found.is_empty().then_some(read.high_watermark));
        for (mut next, end) in starts.zip(ends) {
            while next < end {
                let skipped;
                (skipped, next) = replica.read_bytes(next, 1);
                assert!(
                    next > read.high_watermark || records(&skipped).is_empty(),
                    "{key}: a fetch from {from} skips records below {next}"
                );
            }
        }
        let (mut rest, mut was_empty) = (&bytes[..], false);
        while let Ok(info) = ringlog_storage::batch::peek(rest) {
            assert!(
                !was_empty || info.record_count > 0,
                "{key}: a fetch from {from} gets empty batches in a row"
            );
            (rest, was_empty) = (&rest[info.size..], info.record_count == 0);
        }
        assert!(
            found.last().is_none_or(|batch| batch.end > from),
            "{key}: a fetch from {from} gets {found:?}"
        );
        let has_more = self.is_compacted()
            && found.last().is_some_and(|last| {
                replica.read_bytes(last.end, 1).1 <= read.high_watermark && last.end < read.high_watermark
            });
        assert!(
            !has_more || !records(&bytes).is_empty(),
            "{key}: a fetch from {from} gets only empty batches before the end"
        );
        for batch in &found {
            assert!(batch.end <= read.high_watermark, "{key}: read beyond the high watermark");
            self.history.consumes(key, *batch, replica.partition.leader_epoch);
        }
        self.counts.add("batches consumed", found.len() as u64);
        self.counts.add("reads from followers", u64::from(!replica.partition.is_leader));
        Some(found.last().map_or(from, |batch| batch.end))
    }

    /// In a converged cluster, a consumer gets every record.
    pub(super) fn consume_everything(&mut self) {
        for key in self.keys.clone() {
            self.consume_all(self.leader(&key).expect("the cluster has converged"), key);
        }
    }

    pub(super) fn consume_all(&mut self, id: ShardId, key: PartitionKey) {
        let replica = self.shard(id).replica(&key).expect("the shard has it");
        let (mut next, end) = (replica.start(), replica.high_watermark());
        while next < end {
            let from = next;
            next = self.fetch(id, key, from).expect("a replica in the ISR serves its committed records");
            assert!(next > from, "{key}: a consumer is stuck at {from}");
        }
    }

    fn long_poll(&mut self, id: ShardId, key: PartitionKey) {
        let seen = self.shard(id).replica(&key).expect("the shard has it").high_watermark();
        let token = self.begin(id, Request::Poll(key, seen));
        self.shard_mut(id).machine.replicas.pending().await_records(&key, seen, true, token);
        self.on_shard(id, 500_000, ShardEvent::CancelPoll(token));
        self.pump(id);
    }

    pub(super) fn cancel_poll(&mut self, id: ShardId, token: u64) {
        let shard = self.shard_mut(id);
        if let Some(Request::Poll(key, _)) = shard.requests.remove(&token) {
            shard.machine.replicas.pending().cancel_polls(&key, |other| *other == token);
            self.counts.note("long polls that timed out");
        }
    }

    /// No long poll sleeps through a rise of the high watermark, or through the deletion of its topic. During a truncation,
    /// it may sleep until that ends.
    pub(super) fn check_polls(&self, id: ShardId) {
        let shard = self.shard(id);
        for request in shard.requests.values() {
            if let Request::Poll(key, seen) = request {
                let replica = shard.replica(key).expect("deleting a topic wakes its long polls");
                let offset = replica.high_watermark();
                assert!(
                    offset <= *seen || replica.store.is_truncating(replica.ix),
                    "{key}: a long poll at {seen} sleeps on {id:?}, whose high watermark is {offset}"
                );
            }
        }
    }
}
