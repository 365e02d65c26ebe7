//! Reading a fetch's partitions, within one budget of bytes for the whole response: planned on their shards, then
//! charged, then what lies in files is read. So no memory is filled that was not charged before.

use super::{Fetch, Reader, TopicKey};
use crate::clock::monotonic_ms;
use crate::machine::error::ErrorCode;
use crate::machine::fetch_session::{FetchParams, PartitionResult, Plan};
use crate::runtime::blocking::blocking;
use crate::runtime::join::all;
use crate::runtime::perturb::{Step, pause};
use crate::shard::Shard;
use crate::shard::connection::Conn;
use crate::shard::partitions::{Partition, Place};
use crate::shard::records::RecordHandle;
use glommio::sync::Semaphore;
use ringlog_storage::PartitionKey;
use ringlog_storage::disk::is_damage;
use ringlog_storage::reader::{ColdRecords, Reading};
use ringlog_storage::store::{ColdRead, ReadPlan};
use std::io;
use std::rc::Rc;
use std::sync::atomic::Ordering;

/// Bytes that are read of a file at a time while commits are written: each of them waits for what the disk reads before it.
const BESIDE_COMMITS_BYTES: usize = 256 << 10;
/// Bytes that a response takes of open segments then: it holds their memory until the last of them is read, and those who read
/// the tail need some, too. A client 100 ms away still gets 40 MB/s.
const OPEN_BESIDE_COMMITS_BYTES: usize = 4 << 20;
/// How long after a commit another one is expected, ms.
const COMMITS_LATELY_MS: u64 = 50;

/// What is read of one partition.
#[derive(Clone, Copy)]
pub(super) struct ReadPart {
    /// Its place in the plan.
    pub place: usize,
    pub key: PartitionKey,
    params: FetchParams,
}

/// What a response may still hold.
#[derive(Clone, Copy)]
struct Room {
    bytes: usize,
    /// Of those, what may be of open segments while commits are written.
    open: usize,
    /// Nothing was read yet: the next batch is returned whatever its size.
    first: bool,
}

impl Room {
    /// What is left behind a partition.
    fn behind(self, found: &Found) -> Room {
        let is_open = found.cold.as_ref().is_some_and(|cold| !cold.read.sealed);
        Room {
            bytes: self.bytes.saturating_sub(found.bytes),
            open: self.open.saturating_sub(if is_open { found.bytes } else { 0 }),
            first: self.first && found.bytes == 0,
        }
    }
}

/// What was found of one partition. Comes from another shard, too.
pub(super) struct Found {
    pub place: usize,
    pub error: ErrorCode,
    pub high_watermark: i64,
    pub log_start: i64,
    pub diverging: Option<(i32, i64)>,
    /// The replica to read from instead.
    pub nearer: Option<i32>,
    pub records: Vec<RecordHandle>,
    /// Bytes of the records; of those that are still to be read from a file, how many they may be.
    pub bytes: usize,
    /// There is more than the response can hold of this partition: who waits until it is fuller would wait in vain.
    pub has_more: bool,
    /// The error rests on what only the present leader knows: another broker may be that by now.
    pub is_in_doubt: bool,
    /// Bytes of memory that they take, or will take.
    pub memory: usize,
    pub cold: Option<Cold>,
}

/// Records that are still to be read from a file. Any shard may do that.
pub(super) struct Cold {
    key: PartitionKey,
    read: ColdRead,
    offset: i64,
    limit: i64,
    max: usize,
    /// They are the response's first and returned whatever their size.
    first: bool,
}

impl Found {
    fn error(place: usize, error: ErrorCode) -> Found {
        Found {
            place,
            error,
            high_watermark: -1,
            log_start: -1,
            diverging: None,
            nearer: None,
            records: Vec::new(),
            bytes: 0,
            has_more: false,
            is_in_doubt: false,
            memory: 0,
            cold: None,
        }
    }
}

impl Shard {
    /// Plans the reading of all of a request's partitions once: what is in memory is there, what is in files is
    /// named and guessed at.
    pub(super) async fn read_plan(
        self: &Rc<Self>,
        fetch: &Fetch,
        plan: &Plan<TopicKey>,
        max_bytes: usize,
    ) -> (Vec<ReadPart>, Vec<Found>) {
        let (parts, mut found) = self.locate(plan);
        found.extend(self.plan_all(&parts, fetch, max_bytes).await);
        found.sort_by_key(|f| f.place);
        (parts, found)
    }

    /// The plan's partitions by key; those that do not exist, or not on this broker, are answered at once.
    fn locate(&self, plan: &Plan<TopicKey>) -> (Vec<ReadPart>, Vec<Found>) {
        let partitions = self.partitions.borrow();
        let (mut parts, mut missing) = (Vec::with_capacity(plan.partitions.len()), Vec::new());
        for (place, asked) in plan.partitions.iter().enumerate() {
            let view = partitions.topic(&asked.topic.as_ref());
            let at = usize::try_from(asked.partition).ok();
            let found = view.zip(at).and_then(|(view, at)| Some((view.id, view.partitions.get(at)?)));
            let error = match found {
                Some((_, Place::Elsewhere)) => ErrorCode::NOT_LEADER_OR_FOLLOWER,
                Some((topic, Place::Here(_) | Place::Shard(_))) => {
                    let key = PartitionKey { topic, partition: asked.partition };
                    parts.push(ReadPart { place, key, params: asked.params });
                    continue;
                }
                None if view.is_none() && matches!(asked.topic, TopicKey::Id(_)) => {
                    ErrorCode::UNKNOWN_TOPIC_ID
                }
                None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            };
            missing.push(Found::error(place, error));
        }
        (parts, missing)
    }

    /// Parts by the shard they are on, in the order in which the plan first names each shard.
    pub(super) fn by_shard(&self, parts: &[ReadPart]) -> Vec<(usize, Vec<ReadPart>)> {
        let mut groups: Vec<(usize, Vec<ReadPart>)> = Vec::new();
        for part in parts {
            let shard = self.node.shard_of(&part.key);
            match groups.iter_mut().find(|(other, _)| *other == shard) {
                Some((_, group)) => group.push(*part),
                None => groups.push((shard, vec![*part])),
            }
        }
        groups
    }

    /// Remembers on which shard the first partition is that has records for which there was no room. It is read first next
    /// time: idle partitions stay at the front, and would keep their own shards before it for ever.
    pub(super) fn note_left_out(&self, fetch: &Fetch, parts: &[ReadPart], found: &[Found]) {
        let is_left_out = |part: &&ReadPart| found[part.place].is_left_out();
        let first = parts.iter().find(is_left_out).filter(|_| fetch.keeps_places);
        fetch.conn.left_out.set(first.map(|part| self.node.shard_of(&part.key)));
    }

    /// Plans all parts, one shard after the other, so that the budget of bytes holds for the whole response.
    async fn plan_all(self: &Rc<Self>, parts: &[ReadPart], fetch: &Fetch, max_bytes: usize) -> Vec<Found> {
        let mut room = Room { bytes: max_bytes, open: OPEN_BESIDE_COMMITS_BYTES, first: true };
        let mut all = Vec::with_capacity(parts.len());
        let mut groups = self.by_shard(parts);
        if let Some(first) = fetch.conn.left_out.get() {
            groups.sort_by_key(|(shard, _)| *shard != first);
        }
        for (shard, group) in groups {
            let reader = fetch.reader.clone();
            let found = self.call(shard, move |shard| shard.plan_here(&group, &reader, room)).await;
            room = found.iter().fold(room, Room::behind);
            all.extend(found);
        }
        all
    }

    /// Plans parts that are all on this shard.
    fn plan_here(&self, parts: &[ReadPart], reader: &Reader, mut room: Room) -> Vec<Found> {
        let mut all = Vec::with_capacity(parts.len());
        for part in parts {
            let found = match self.readable(&part.key, part.params.current_leader_epoch, reader) {
                Ok(partition) => match self.nearer_for(reader, &partition, part) {
                    Some(found) => found,
                    None => self.plan_partition(&partition, part, room),
                },
                Err(error) => Found::error(part.place, error),
            };
            room = room.behind(&found);
            all.push(found);
        }
        all
    }

    /// Sends a consumer to a replica that is nearer, if there is one. Not where what it asks for is deleted, for the other
    /// replica would only send it back; nor where somebody was sent away with this very offset and has come back: what is
    /// there may be damaged.
    fn nearer_for(&self, reader: &Reader, partition: &Partition, part: &ReadPart) -> Option<Found> {
        let rack = reader.rack.as_deref()?;
        let (offset, log_start) = (part.params.fetch_offset, self.store.borrow().start_offset(partition.ix));
        let high_watermark = self.high_watermark(partition);
        // A request that was sent away is so again when it is planned again.
        let (sent, by) = partition.sent_away.get();
        let comes_back = offset < high_watermark && sent == offset && by != reader.request;
        if offset < log_start || comes_back {
            return None;
        }
        let nearer = self.nearer_replica(partition, rack, offset)?;
        partition.sent_away.set((offset, reader.request));
        let nothing = Found::error(part.place, ErrorCode::NONE);
        Some(Found { nearer: Some(nearer), high_watermark, log_start, ..nothing })
    }

    fn plan_partition(&self, partition: &Partition, part: &ReadPart, room: Room) -> Found {
        let params = &part.params;
        let mut found = Found::error(part.place, ErrorCode::NONE);
        let limit = self.high_watermark(partition);
        let max = usize::try_from(params.max_bytes).unwrap_or(0).min(room.bytes);
        let store = self.store.borrow();
        found.high_watermark = limit;
        found.log_start = store.start_offset(partition.ix);
        // With several replicas another leader may have what lies beyond all that this broker knows.
        let out_of_range = |is_beyond: bool| Found {
            is_in_doubt: is_beyond && partition.is_replicated.get(),
            ..Found::error(part.place, ErrorCode::OFFSET_OUT_OF_RANGE)
        };
        // There was no such epoch yet: the client has read a topic of the same name that was deleted.
        if params.last_fetched_epoch > partition.leader_epoch.get() {
            return out_of_range(true);
        }
        found.diverging = diverging(&store, partition, params);
        if found.diverging.is_some() {
            return found;
        }
        let plan = store.read(partition.ix, params.fetch_offset, limit, max);
        let is_bounded = matches!(&plan, ReadPlan::Cold(read) if !read.sealed) && self.is_committing();
        let cold_max = if is_bounded { max.min(room.open) } else { max };
        match plan {
            ReadPlan::OutOfRange => out_of_range(params.fetch_offset > found.log_start),
            // The first batch of a response is returned whatever its size; others only if they fit.
            ReadPlan::Tail(read) if read.bytes <= max || room.first => {
                (found.bytes, found.memory) = (read.bytes, read.bytes);
                found.has_more = read.end_offset < limit;
                found.records = read.slices.into_iter().map(RecordHandle::Tail).collect();
                found
            }
            ReadPlan::Cold(read) if cold_max > 0 || room.first => {
                let (offset, first) = (params.fetch_offset, room.first);
                found.bytes = cold_max.max(1).min(usize::try_from(read.bytes).unwrap_or(usize::MAX));
                // A read ends with its segment.
                found.has_more = read.end < limit || read.bytes > found.bytes as u64;
                found.memory = read.memory_for(cold_max);
                found.cold = Some(Cold { key: part.key, read, offset, limit, max: cold_max, first });
                found
            }
            ReadPlan::Tail(_) | ReadPlan::Cold(_) => Found { has_more: true, ..found },
            ReadPlan::Empty => found,
        }
    }

    /// Reads what lies in files, several at a time. For a client that has gone nothing more is read.
    pub(super) async fn read_cold(self: &Rc<Self>, conn: &Conn, found: &mut [Found]) {
        let (cold, places): (Vec<_>, Vec<_>) =
            found.iter_mut().enumerate().filter_map(|(at, found)| Some((found.cold.take()?, at))).unzip();
        let reads = cold.into_iter().map(|cold| self.read_file(conn, cold)).collect();
        for (at, read) in places.into_iter().zip(all(reads).await) {
            let found = &mut found[at];
            (found.records, found.bytes, found.memory) = (Vec::new(), 0, 0);
            match read {
                Ok(Some(records)) => {
                    (found.bytes, found.memory) = (records.len(), records.memory());
                    found.records.push(RecordHandle::Cold(records));
                }
                Ok(None) => {}
                Err(error) => *found = Found::error(found.place, error),
            }
        }
    }

    /// Whether this shard's commits are being written, or any shard's were a moment ago: they share a disk.
    pub(in crate::shard) fn is_committing(&self) -> bool {
        let lately = self.node.committed_ms.load(Ordering::Relaxed) + COMMITS_LATELY_MS;
        self.commits_out.get() > 0 || monotonic_ms() < lately
    }

    async fn read_file(self: &Rc<Self>, conn: &Conn, cold: Cold) -> Result<Option<ColdRecords>, ErrorCode> {
        let Cold { key, read, offset, limit, max, first } = cold;
        let reading = Reading::new(read.clone(), offset, limit, max);
        match self.read_in_turn(reading, &self.reads_beside_commits, || !conn.is_closed()).await {
            None => Ok(None),
            Some(Ok((records, _))) => Ok(Some(records).filter(|records| records.len() <= max || first)),
            Some(Err(error)) => Err(self.note_unread(key, offset, read, &error).await),
        }
    }

    /// Carries a read to its end, unless it is not wanted any more. Gives the records and the offset after them. While commits
    /// are written it is done a little at a time, and others that share its `turns` have theirs in between.
    pub(in crate::shard) async fn read_in_turn(
        &self,
        mut reading: Reading,
        turns: &Semaphore,
        is_wanted: impl Fn() -> bool,
    ) -> Option<io::Result<(ColdRecords, i64)>> {
        loop {
            let (alone, piece) = if self.is_committing() {
                let alone = turns.acquire_permit(1).await;
                (Some(alone.expect("the semaphore lives as long as its shard")), BESIDE_COMMITS_BYTES)
            } else {
                (None, usize::MAX)
            };
            let permit = self.cold_reads.acquire_permit(1).await;
            let permit = permit.expect("the semaphore lives as long as its shard");
            if !is_wanted() {
                return None;
            }
            let (disk, segments) = (self.node.disk.clone(), self.node.segments.clone());
            let read = move || {
                let found = segments.read_on(&*disk, &mut reading, piece);
                (reading, found)
            };
            let (so_far, found) = blocking(read).await;
            pause(Step::Read).await;
            if let Some(found) = found.transpose() {
                return Some(found);
            }
            reading = so_far;
            drop((alone, permit));
            // Who was woken to read next does so before this one asks again.
            futures_lite::future::yield_now().await;
        }
    }

    /// Takes note of records that could not be read, and gives what a client is told of that. Damaged ones the partition has
    /// lost: another replica is to lead it, if one is in sync. They may also have been deleted since the read was planned.
    pub(in crate::shard) async fn note_unread(
        self: &Rc<Self>,
        key: PartitionKey,
        offset: i64,
        read: ColdRead,
        error: &io::Error,
    ) -> ErrorCode {
        let owner = self.node.shard_of(&key);
        let is_damage = is_damage(error);
        let start = self.call(owner, move |shard| {
            let partition = shard.partitions.borrow().here(&key)?;
            let (start, is_current) = {
                let store = shard.store.borrow();
                (store.start_offset(partition.ix), store.is_current(partition.ix, &read))
            };
            if is_damage && is_current && offset >= start {
                shard.note_lost(&partition, offset);
            }
            Some(start)
        });
        match start.await {
            None => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
            Some(start) if offset < start => ErrorCode::OFFSET_OUT_OF_RANGE,
            Some(_) => {
                let image = self.image();
                let topic = image.topic(key.topic).map(|topic| tracing::field::display(&topic.name));
                tracing::error!(topic, partition = key.partition, offset, %error, "cannot read partition");
                ErrorCode::KAFKA_STORAGE_ERROR
            }
        }
    }

    /// The partition of this shard that a question is about, if the client knows its epoch rightly and this broker leads
    /// it. As in Kafka the epoch is looked at first: it says which of the two is behind.
    ///
    /// # Errors
    /// Why not: FENCED_LEADER_EPOCH, UNKNOWN_LEADER_EPOCH, NOT_LEADER_OR_FOLLOWER, UNKNOWN_TOPIC_OR_PARTITION.
    pub fn led(&self, key: &PartitionKey, epoch: i32) -> Result<Rc<Partition>, ErrorCode> {
        self.readable(key, epoch, &Reader::default())
    }

    /// The same, also where this broker follows and the reader may read from followers.
    fn readable(&self, key: &PartitionKey, epoch: i32, reader: &Reader) -> Result<Rc<Partition>, ErrorCode> {
        let partition = self.partitions.borrow().find(key)?;
        check_epoch(partition.leader_epoch.get(), epoch)?;
        self.check_readable(&partition, reader.reads_followers)?;
        Ok(partition)
    }
}

/// Refuses a client that knows an older or a newer leader epoch (KIP-320).
fn check_epoch(current: i32, known: i32) -> Result<(), ErrorCode> {
    match known {
        -1 => Ok(()),
        known if known < current => Err(ErrorCode::FENCED_LEADER_EPOCH),
        known if known > current => Err(ErrorCode::UNKNOWN_LEADER_EPOCH),
        _ => Ok(()),
    }
}

/// Where the client's log and this one part, if its last record is of another history (KIP-595).
fn diverging(
    store: &ringlog_storage::store::Store<crate::shard::storage_io::DmaCommit>,
    partition: &Partition,
    params: &FetchParams,
) -> Option<(i32, i64)> {
    if params.last_fetched_epoch < 0 {
        return None;
    }
    let end = store.end_offset(partition.ix);
    let (epoch, end) = store.epochs(partition.ix).end_offset_for(params.last_fetched_epoch, end)?;
    (epoch < params.last_fetched_epoch || end < params.fetch_offset).then_some((epoch, end))
}

impl Found {
    /// Whether the client is to hear of it at once, however little there is to read.
    pub(super) fn tells_something(&self) -> bool {
        self.error.is_error() || self.diverging.is_some() || self.nearer.is_some()
    }

    /// Whether it has records and there was no room for any.
    fn is_left_out(&self) -> bool {
        self.bytes == 0 && self.has_more
    }

    pub(super) fn for_session(&self) -> PartitionResult {
        PartitionResult {
            has_data: self.bytes > 0,
            error: self.error,
            high_watermark: self.high_watermark,
            log_start_offset: self.log_start,
            has_preferred_replica: self.nearer.is_some(),
            has_diverging_epoch: self.diverging.is_some(),
        }
    }
}
