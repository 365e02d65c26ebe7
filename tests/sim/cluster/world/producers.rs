//! Producers. Plain ones send a batch once. Each partition also has an idempotent one, which keeps a few batches in flight
//! and resends them to every new leader until they are acknowledged.

use super::producer_budget::BUDGET;
use super::{Event, Request, ShardId, World};
use crate::cluster::history::{Batch, batches, placed};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::replica::{Ack, Acks, AppendError, AppendOptions, Origin, Records, rules};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{self, BatchBuilder};
use ringlog_storage::compression::Codec;
use std::collections::VecDeque;

/// With this many bytes waiting for the disk, producers hold back. A real broker stops reading their sockets.
const BACKLOG_MAX: u64 = 256 << 10;
/// A broker remembers this many batches of a producer.
const IN_FLIGHT_MAX: usize = 5;
const RETRY_US: u64 = 10_000;

/// A leadership as a producer sees it: the broker, the run of its process, and the leader epoch.
type Led = (usize, u64, i32);

struct Unacknowledged {
    sequence: i32,
    bytes: Vec<u8>,
    /// Where it is in flight.
    to: Option<Led>,
    was_sent: bool,
}

/// An idempotent producer.
pub(super) struct Producer {
    id: i64,
    next_sequence: i32,
    batches: VecDeque<Unacknowledged>,
}

/// A produce request.
#[derive(Debug)]
pub struct Produce {
    key: PartitionKey,
    /// The batch as the log will hold it, but at offset 0 and without an epoch.
    batch: Batch,
    acks: Acks,
    sender: Sender,
    /// The log end offset when it was sent.
    log_end: i64,
}

#[derive(Clone, Copy, Debug)]
enum Sender {
    Once,
    /// Sends new records until some are acknowledged.
    Persistent,
    /// `is_oldest`: all earlier batches were acknowledged when this one was sent.
    Idempotent {
        to: Led,
        is_oldest: bool,
        is_retry: bool,
    },
}

impl World {
    pub(super) fn produce(&mut self, id: ShardId, key: PartitionKey) {
        if self.rng.percent(30) { self.produce_in_order(id, key) } else { self.produce_once(id, key) }
    }

    pub(super) fn produce_once(&mut self, id: ShardId, key: PartitionKey) {
        let acks = if self.rng.percent(80) { Acks::All } else { self.rng.pick(&[Acks::None, Acks::Leader]) };
        let is_idempotent = self.settings.contains_key(BUDGET) && self.rng.percent(20);
        let producer = is_idempotent.then(|| (self.next_id().cast_signed(), 0));
        let bytes = self.build_batch(id, producer);
        self.append(id, key, &bytes, acks, Sender::Once);
    }

    /// Sends a batch once. Returns false if the broker takes no request now.
    pub(super) fn produce_batch(&mut self, id: ShardId, key: PartitionKey, bytes: &[u8]) -> bool {
        self.append(id, key, bytes, Acks::All, Sender::Once)
    }

    /// Writes to every partition of the clients' topics.
    pub(super) fn write_everywhere(&mut self) {
        for key in self.keys.clone() {
            if !self.is_internal(&key) {
                self.write_later(key, 0);
            }
        }
    }

    pub(super) fn write_later(&mut self, key: PartitionKey, delay_us: u64) {
        if self.unwritten.insert(key) {
            self.after(delay_us, Event::Write(key));
        }
    }

    /// Writes one batch with `acks=1`.
    pub(super) fn write_to_leader(&mut self, key: PartitionKey) {
        self.write_to(self.leader(&key).expect("the partition has a leader"), key);
    }

    /// The same on a shard that may have been deposed.
    pub(super) fn write_to(&mut self, id: ShardId, key: PartitionKey) {
        let bytes = self.build_batch(id, None);
        self.append(id, key, &bytes, Acks::Leader, Sender::Once);
    }

    /// Writes a batch as soon as the partition's leader accepts one.
    pub(super) fn write(&mut self, key: PartitionKey) {
        self.unwritten.remove(&key);
        let is_sent = self.leader(&key).is_some_and(|id| {
            let bytes = self.build_batch(id, None);
            self.append(id, key, &bytes, Acks::All, Sender::Persistent)
        });
        if !is_sent {
            self.write_later(key, RETRY_US);
        }
    }

    /// A batch of unique records. An idempotent producer passes its id and the first sequence number.
    fn build_batch(&mut self, id: ShardId, producer: Option<(i64, i32)>) -> Vec<u8> {
        let codec = if self.is_compacted() { self.rng.pick(&Codec::ALL) } else { Codec::Snappy };
        let mut builder = BatchBuilder::new(if self.rng.percent(8) { codec } else { Codec::None });
        if let Some((producer, sequence)) = producer {
            builder = builder.producer(producer, 0, sequence);
        }
        let wall_ms = self.time(id.at).wall_ms;
        if self.is_compacted() {
            self.push_keyed_records(&mut builder, wall_ms);
            return builder.build(0, -1);
        }
        let mut value = vec![b'v'; self.rng.between(9, 3_000) as usize];
        value[..8].copy_from_slice(&self.rng.next().to_le_bytes());

        (0..self.rng.between(1, 4)).for_each(|_| builder.push(wall_ms, None, Some(&value), &[]));
        builder.build(0, -1)
    }

    /// Adds a batch if the window has room, and sends all that are not in flight to this leader.
    fn produce_in_order(&mut self, id: ShardId, key: PartitionKey) {
        let epoch = self.shard(id).replica(&key).expect("the leader has it").partition.leader_epoch;
        let to = (id.at, self.nodes[id.at].run, epoch);
        let new = Producer { id: self.next_id().cast_signed(), next_sequence: 0, batches: VecDeque::new() };
        let mut producer = self.producers.remove(&key).unwrap_or(new);
        if producer.batches.len() < IN_FLIGHT_MAX {
            let sequence = producer.next_sequence;
            let bytes = self.build_batch(id, Some((producer.id, sequence)));
            producer.next_sequence += batch::peek(&bytes).expect("it was just built").record_count;
            producer.batches.push_back(Unacknowledged { sequence, bytes, to: None, was_sent: false });
        }
        let unsent: Vec<i32> =
            producer.batches.iter().filter(|it| it.to != Some(to)).map(|it| it.sequence).collect();
        self.producers.insert(key, producer);
        for sequence in unsent {
            if self.is_backlogged(id, &key) {
                return;
            }
            let batches = &mut self.producers.get_mut(&key).expect("it was just inserted").batches;
            let Some(index) = batches.iter().position(|it| it.sequence == sequence) else { continue };
            if batches.range(..index).any(|earlier| earlier.to != Some(to)) {
                // An earlier batch has just been rejected.
                return;
            }
            batches[index].to = Some(to);
            let (bytes, is_retry) =
                (batches[index].bytes.clone(), std::mem::replace(&mut batches[index].was_sent, true));
            self.append(
                id,
                key,
                &bytes,
                Acks::All,
                Sender::Idempotent { to, is_oldest: index == 0, is_retry },
            );
        }
    }

    fn is_backlogged(&self, id: ShardId, key: &PartitionKey) -> bool {
        let replica = self.shard(id).replica(key).expect("the shard has it");
        let wal = replica.store.wal_of(replica.ix);
        wal.is_out_of_room() || wal.backlog_bytes() > BACKLOG_MAX
    }

    /// Returns whether the request was sent.
    fn append(&mut self, id: ShardId, key: PartitionKey, bytes: &[u8], acks: Acks, sender: Sender) -> bool {
        if self.is_backlogged(id, &key) {
            return false;
        }
        let (now, replica) = (self.time(id.at), self.shard(id).replica(&key).expect("the shard has it"));
        let batch = match batch::peek(bytes).expect("it is a batch").compression() {
            Codec::None => batches(bytes)[0],
            // The topic may store it uncompressed.
            _ => placed(
                &batch::check(bytes, &rules(&replica.partition.config), now.wall_ms).expect("it is valid"),
                0,
                -1,
            ),
        };
        let token =
            self.begin(id, Request::Produce(Produce { key, batch, acks, sender, log_end: replica.end() }));
        let options =
            AppendOptions { acks, timeout_ms: self.rng.pick(&[300, 10_000, 10_000]), zstd_allowed: true };
        let records = Records { bytes, frame: None };
        self.shard_mut(id).machine.replicas.append(now, &key, records, Origin::Client(token), options);
        self.pump(id);
        true
    }

    pub(super) fn on_appended(&mut self, id: ShardId, token: u64, result: Result<Ack, AppendError>) {
        let produce = match self.end(id, token) {
            Request::Produce(produce) => produce,
            Request::Worker(ticket) => {
                return self
                    .on_worker_result(ticket, result.map_or_else(|error| error.code, |_| ErrorCode::NONE));
            }
            request => unreachable!("{request:?} is not an append"),
        };
        match result {
            Ok(_) if produce.acks == Acks::None => self.counts.note("records written with acks=0"),
            Ok(ack) => self.on_success(id, &produce, ack),
            Err(error) => self.on_failure(id, &produce, &error),
        }
    }

    fn on_success(&mut self, id: ShardId, produce: &Produce, ack: Ack) {
        let (key, base) = (produce.key, ack.base_offset);
        let replica = self.nodes[id.at].replica(&key).expect("the leader has it");
        let end = base + produce.batch.end;
        // The log does not know the epoch of deleted records.
        let epoch = (end > replica.start()).then(|| replica.store.epochs(replica.ix).epoch_at(end - 1));
        let epoch = epoch.map(|epoch| epoch.expect("an acknowledged batch is in the log"));
        let epoch = epoch.or_else(|| self.archived_epoch(replica, end - 1)).unwrap_or(-1);
        let batch = Batch { base, end, epoch, ..produce.batch };
        if epoch >= 0 {
            self.history.writes(key, batch);
        }
        if produce.acks == Acks::Leader {
            let counted_end = if self.has_stalls { replica.durable() } else { replica.counted_end() };
            assert!(counted_end >= end, "{key}: {batch:?} is acknowledged before the leader has it");
            return self.counts.note("records acknowledged with acks=1");
        }
        self.on_acknowledged(id, key, batch);
        if let Sender::Idempotent { is_retry: true, .. } = produce.sender {
            self.counts.add("batches sent again and found", u64::from(base < produce.log_end));
        } else if base >= produce.log_end {
            self.check_latency(id, ack.timing);
        }
        if let Some((producer, (producer_id, sequence))) = self.producers.get_mut(&key).zip(batch.sent) {
            // A committed batch implies those before it.
            producer.batches.retain(|other| producer.id != producer_id || other.sequence > sequence);
        }
    }

    fn on_failure(&mut self, id: ShardId, produce: &Produce, error: &AppendError) {
        let key = produce.key;
        match error.code {
            ErrorCode::NOT_ENOUGH_REPLICAS => self.counts.note("records refused for want of replicas"),
            ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND => {
                self.counts.note("appends failed by a shrinking ISR")
            }
            ErrorCode::REQUEST_TIMED_OUT => self.counts.note("appends that timed out"),
            ErrorCode::NOT_LEADER_OR_FOLLOWER => self.counts.note("appends failed by a change of leader"),
            ErrorCode::KAFKA_STORAGE_ERROR | ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {}
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER if produce.batch.sent.is_some() => {}
            _ => panic!("{key}: {id:?} rejects {produce:?}: {error:?}"),
        }
        match produce.sender {
            Sender::Once => {}
            Sender::Persistent => self.write_later(key, RETRY_US),
            Sender::Idempotent { to, is_oldest, .. } => {
                let Some(producer) = self.producers.get_mut(&key) else { return };
                let is_it = |it: &&mut Unacknowledged| Some((producer.id, it.sequence)) == produce.batch.sent;
                let Some(failed) = producer.batches.iter_mut().find(is_it) else { return };
                // A gap is fatal for a producer that has nothing earlier to retry. A new leader reports it with another code.
                let is_gap =
                    error.message.as_ref().is_some_and(|text| text.starts_with("Out of order sequence"));
                let is_fatal = is_oldest && (is_gap || error.code == ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
                assert!(!is_fatal, "{key}: {id:?} refuses what comes next: {error:?}");
                failed.to.take_if(|current| *current == to);
            }
        }
    }
}
