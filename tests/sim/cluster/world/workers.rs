//! Consume-transform-produce loops. Each has a transactional id, a group, and an endless input of numbers. A new worker
//! takes a loop over at any time, and its predecessor goes on as a zombie.

use super::transactions::{Attempt, INPUT_TOPIC, OUTPUT_TOPIC};
use super::{Event, Request, ShardId, World};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::{OFFSETS_TOPIC, TRANSACTION_TOPIC, coordinator_partition};
use ringlog_machine::coordinators::group::{
    self, CommitPartition, CommitRequest, CommitTopic, FetchGroup, FetchRequest,
};
use ringlog_machine::coordinators::membership::GroupRequest;
use ringlog_machine::coordinators::transaction::{self, Reply};
use ringlog_machine::data_plane::replica::{Acks, AppendOptions, InTransaction, Records};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::{BatchBuilder, peek};
use ringlog_storage::compression::Codec;
use ringlog_storage::transactions::{Outcome, Producer};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub(super) const LOOPS: usize = 4;
const RETRY_US: u64 = 20_000;
const REQUEST_TIMEOUT_US: u64 = 700_000;
const RETRIABLE: [ErrorCode; 12] = [
    ErrorCode::CONCURRENT_TRANSACTIONS,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::NOT_ENOUGH_REPLICAS_AFTER_APPEND,
    ErrorCode::REQUEST_TIMED_OUT,
    ErrorCode::KAFKA_STORAGE_ERROR,
    ErrorCode::UNSTABLE_OFFSET_COMMIT,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::UNKNOWN_LEADER_EPOCH,
];

#[derive(Clone, Debug)]
enum Step {
    Coordinator(transaction::Request),
    FetchOffset,
    Produce(PartitionKey, Vec<u8>),
    CommitOffset(Producer, i64),
}

pub(super) struct Worker {
    index: usize,
    /// Whether it speaks `transaction.version` 2.
    is_v2: bool,
    timeout_ms: i32,
    producer: Option<Producer>,
    /// When it last sent InitProducerId or began a transaction.
    began_us: u64,
    sequences: BTreeMap<PartitionKey, i32>,
    /// Whether it has taken back sequence numbers that a log has, in this epoch.
    reuses_sequences: bool,
    position: i64,
    /// The number of its current transaction.
    transaction: usize,
    steps: VecDeque<Step>,
    /// An earlier request, which may arrive once more.
    delayed: Option<Step>,
}

pub(super) fn name(index: usize) -> Arc<str> {
    format!("loop-{index}").into()
}

impl Worker {
    fn restart(&mut self, now_us: u64) {
        let init = transaction::Request::Init {
            id: name(self.index),
            timeout_ms: self.timeout_ms,
            producer: self.producer,
            unused_producer_id: None,
        };
        (self.steps, self.began_us) = ([Step::Coordinator(init), Step::FetchOffset].into(), now_us);
    }

    /// Aborts as librdkafka does after a lost Produce response: the next transaction reuses the sequence numbers of all
    /// unacknowledged batches.
    fn abort_unacknowledged(&mut self) {
        for step in self.steps.drain(..).rev() {
            if let Step::Produce(key, bytes) = step {
                self.sequences.insert(key, peek(&bytes).expect("it is a batch").base_sequence);
            }
        }
        self.reuses_sequences = true;
        self.steps.push_back(Step::Coordinator(transaction::Request::End {
            id: name(self.index),
            producer: self.producer.expect("the worker is initialized"),
            outcome: Outcome::Abort,
            bumps_epoch: false,
            unused_producer_id: None,
        }));
    }
}

impl World {
    /// Starts a worker for a loop that has none, and now and then for one that has.
    pub(super) fn start_worker(&mut self) {
        let index = self.rng.index(LOOPS);
        if self.transactions.workers.values().all(|worker| worker.index != index) || self.rng.below(150) == 0
        {
            self.start_worker_of(index);
        }
    }

    pub(super) fn start_worker_of(&mut self, index: usize) {
        let (is_v2, timeout_ms) = (self.rng.percent(50), self.rng.pick(&[150, 1_500]));
        let mut worker = Worker {
            index,
            is_v2,
            timeout_ms,
            producer: None,
            began_us: 0,
            sequences: BTreeMap::new(),
            reuses_sequences: false,
            position: 0,
            transaction: 0,
            steps: VecDeque::new(),
            delayed: None,
        };
        worker.restart(self.now_us);
        self.park(worker, 0);
    }

    /// A worker gets a new ticket whenever it waits, so that it ignores earlier timers and responses.
    fn park(&mut self, worker: Worker, delay_us: u64) -> u64 {
        let ticket = self.next_id();
        self.transactions.workers.insert(ticket, worker);
        self.after(delay_us, Event::Worker(ticket));
        ticket
    }

    fn partition_of(&self, topic: &str, partition: i32) -> PartitionKey {
        PartitionKey { topic: self.image.topic_id(topic).expect("the topic is never deleted"), partition }
    }

    fn offsets_of(&self, index: usize) -> PartitionKey {
        self.partition_of(OFFSETS_TOPIC, index as i32 % 2)
    }

    /// One batch for each input goes to the output topic. Another may go to a topic with retention and deletions.
    fn plan_transaction(&mut self, worker: &mut Worker) {
        let (id, producer) = (name(worker.index), worker.producer.expect("the worker is initialized"));
        let inputs = worker.position..worker.position + self.rng.between(1, 3) as i64;
        let mut keys: Vec<_> = inputs
            .clone()
            .map(|_| self.rng.below(3) as i32)
            .collect::<Vec<_>>()
            .into_iter()
            .map(|at| self.partition_of(OUTPUT_TOPIC, at))
            .collect();
        keys.extend(
            Some(self.rng.pick(&self.keys)).filter(|key| !self.is_internal(key) && !self.is_output(key)),
        );
        (worker.transaction, worker.began_us) = (self.transactions.attempts.len(), self.now_us);
        if !worker.is_v2 {
            let partitions = keys.iter().copied().chain([self.offsets_of(worker.index)]).collect();
            worker.steps.push_back(Step::Coordinator(transaction::Request::Add {
                id: Arc::clone(&id),
                producer,
                partitions,
            }));
        }
        for (input, key) in (inputs.start..).zip(keys) {
            let sequence = worker.sequences.entry(key).or_default();
            let codec = self.rng.pick(&[Codec::None, Codec::None, Codec::Snappy]);
            let mut builder = BatchBuilder::new(codec)
                .producer(producer.id, producer.epoch, *sequence)
                .transactional(true, false);
            // The second record's key repeats, so compaction must not let an aborted one replace it.
            for record_key in [format!("{input} {}", worker.transaction), id.to_string()] {
                builder.push(
                    self.time(0).wall_ms,
                    Some(record_key.as_bytes()),
                    Some(&[0; 50]),
                    &[(b"transaction", Some(&worker.transaction.to_le_bytes()))],
                );
            }
            *sequence += 2;
            worker.steps.push_back(Step::Produce(key, builder.build(0, -1)));
        }
        let outcome = if self.rng.percent(25) { Outcome::Abort } else { Outcome::Commit };
        let end = transaction::Request::End {
            id,
            producer,
            outcome,
            bumps_epoch: worker.is_v2,
            unused_producer_id: None,
        };
        worker.steps.extend([Step::CommitOffset(producer, inputs.end), Step::Coordinator(end)]);
        worker.steps.extend(self.rng.percent(30).then_some(Step::FetchOffset));
        self.transactions.attempts.push(Attempt {
            index: worker.index,
            inputs,
            may_commit: false,
            outcome: None,
        });
    }

    /// Sends a worker's next request, or the same one again.
    pub(super) fn work(&mut self, ticket: u64) {
        let Some(mut worker) = self.transactions.workers.remove(&ticket) else { return };
        if worker.steps.is_empty() && self.is_calm {
            return self.transactions.final_positions.push((worker.index, worker.position));
        }
        if worker.steps.is_empty() {
            self.plan_transaction(&mut worker);
        }
        let step = worker.steps[0].clone();
        if let Step::Coordinator(transaction::Request::End { outcome: Outcome::Commit, .. }) = step {
            self.transactions.attempts[worker.transaction].may_commit = true;
        }
        // A classic client's delayed request can hit its next transaction, as in Kafka.
        let is_delayable =
            worker.is_v2 && !matches!(step, Step::Coordinator(transaction::Request::Init { .. }));
        let delayed =
            if is_delayable && self.rng.percent(10) { worker.delayed.replace(step.clone()) } else { None };
        let sender = (worker.index, worker.is_v2);
        if let Step::CommitOffset(producer, _) = step {
            let transaction = InTransaction { id: name(worker.index), adds: worker.is_v2 };
            self.commit_with_worker(self.offsets_of(worker.index), (producer, transaction));
        }
        let ticket = self.park(worker, REQUEST_TIMEOUT_US);
        if let Some(delayed) = delayed {
            self.send_step(0, sender, delayed);
        }
        if !self.send_step(ticket, sender, step) {
            self.after(RETRY_US, Event::Worker(ticket));
        }
    }

    /// Sends a request to any broker that believes that it leads. Returns whether there is one.
    fn send_step(&mut self, ticket: u64, (index, adds): (usize, bool), step: Step) -> bool {
        let transaction = InTransaction { id: name(index), adds };
        let key = match &step {
            Step::Coordinator(_) => {
                self.partition_of(TRANSACTION_TOPIC, coordinator_partition(&transaction.id, 2))
            }
            Step::FetchOffset | Step::CommitOffset(..) => self.offsets_of(index),
            Step::Produce(key, _) => *key,
        };
        let leaders = self.leaders(&key);
        let Some(id) = (!leaders.is_empty()).then(|| self.rng.pick(&leaders)) else { return false };
        self.log(|| {
            format!("ticket {ticket} of loop {index} to {id:?}, {key}: {:.150}", format!("{step:?}"))
        });
        let (now, token, group) =
            (self.time(id.at), self.begin(id, Request::Worker(ticket)), name(index).to_string());
        let input =
            self.image.topic_id(INPUT_TOPIC).map_or((OFFSETS_TOPIC, key.topic), |id| (INPUT_TOPIC, id));
        let machine = &mut self.shard_mut(id).machine;
        match step {
            Step::Coordinator(request) => {
                machine.handle_transaction_request(now, key.partition, token, request)
            }
            Step::FetchOffset => {
                let fetch =
                    FetchRequest { groups: vec![FetchGroup { group, topics: None }], require_stable: true };
                machine.handle_group_request(now, key.partition, token, GroupRequest::StableFetch(fetch));
            }
            Step::Produce(_, bytes) => {
                let options = AppendOptions { acks: Acks::Leader, timeout_ms: 500, zstd_allowed: true };
                machine.replicas.append_in_transaction(
                    now,
                    (&key, &transaction),
                    Records { bytes: &bytes, frame: None },
                    token,
                    options,
                );
            }
            Step::CommitOffset(producer, offset) => {
                let partitions =
                    vec![CommitPartition { partition: 0, offset, leader_epoch: -1, metadata: None }];
                let topics = vec![CommitTopic {
                    name: input.0.to_owned(),
                    topic_id: input.1.into_bytes(),
                    partitions,
                }];
                let commit = CommitRequest {
                    group,
                    generation: -1,
                    member_id: String::new(),
                    instance_id: None,
                    retention_ms: -1,
                    supports_group_id_not_found: false,
                    topics,
                };
                machine.handle_group_request(
                    now,
                    key.partition,
                    token,
                    GroupRequest::CommitInTransaction(commit, producer, transaction),
                );
            }
        }
        self.pump(id);
        true
    }

    pub(super) fn on_transaction_reply(&mut self, id: ShardId, token: u64, reply: Reply) {
        let ticket = match self.end(id, token) {
            Request::Worker(ticket) => ticket,
            Request::Transfer(part) => return self.on_held(part, reply),
            request => unreachable!("{request:?} gets {reply:?}"),
        };
        let unused = self.next_id().cast_signed();
        let Some(worker) = self.transactions.workers.get_mut(&ticket) else { return };
        let Step::Coordinator(request) = worker.steps[0].clone() else {
            unreachable!("it has sent this step")
        };
        let producer = match reply {
            Reply::Done(producer) => producer,
            Reply::Held(_) => unreachable!("only backups hold coordinators"),
            Reply::Failed(error) => return self.on_worker_result(ticket, error),
            // A broker does this within the request, with an id that it uses only once.
            Reply::NeedsProducerId => {
                self.counts.add("producer epochs used up", u64::from(worker.producer.is_some()));
                let (now, token, partition) = (
                    self.time(id.at),
                    self.begin(id, Request::Worker(ticket)),
                    coordinator_partition(request.id(), 2),
                );
                return self.shard_mut(id).machine.handle_transaction_request(
                    now,
                    partition,
                    token,
                    request.with_unused_producer_id(unused),
                );
            }
        };
        if worker.is_v2 || matches!(request, transaction::Request::Init { .. }) {
            assert_ne!(worker.producer.replace(producer), Some(producer), "{request:?} gives a new epoch");
            worker.sequences.clear();
            worker.reuses_sequences = false;
        }
        if let transaction::Request::End { outcome, .. } = request {
            let number = worker.transaction;
            if outcome == Outcome::Commit {
                worker.position = self.transactions.attempts[number].inputs.end;
            }
            self.counts.note(if outcome == Outcome::Commit {
                "transactions committed"
            } else {
                "transactions aborted"
            });
            self.transactions.observe(number, outcome);
        }
        self.on_worker_result(ticket, ErrorCode::NONE);
    }

    pub(super) fn on_worker_group_reply(&mut self, id: ShardId, ticket: u64, reply: &group::Reply) {
        let Some(key) = self.transactions.workers.get(&ticket).map(|worker| self.offsets_of(worker.index))
        else {
            return;
        };
        let error = match reply {
            group::Reply::Commit(reply) => reply.topics[0].partitions[0].1,
            // A broker confirms its leadership first.
            _ if self.shard(id).replica(&key).and_then(|it| it.led_epoch())
                != Some(self.record(&key).leader_epoch) =>
            {
                ErrorCode::NOT_COORDINATOR
            }
            group::Reply::Fetch(reply) => {
                match reply.groups[0].topics.first().map(|topic| &topic.partitions[0]) {
                    Some(found) if found.is_unstable => {
                        self.counts.note("unstable offsets");
                        ErrorCode::UNSTABLE_OFFSET_COMMIT
                    }
                    found => {
                        self.transactions.workers.get_mut(&ticket).expect("it was found above").position =
                            found.map_or(0, |it| it.offset);
                        reply.groups[0].error
                    }
                }
            }
            _ => unreachable!("a worker gets {reply:?}"),
        };
        self.on_worker_result(ticket, error);
    }

    pub(super) fn on_worker_result(&mut self, ticket: u64, error: ErrorCode) {
        let Some(mut worker) = self.transactions.workers.remove(&ticket) else { return };
        self.log(|| {
            format!(
                "ticket {ticket} of {:?} in transaction {}: {error:?}",
                worker.producer, worker.transaction
            )
        });
        let mut pause_us = if self.rng.percent(1) { 300_000 } else { self.rng.below(2_000) };
        let writes_output = matches!(&worker.steps[0], Step::Produce(key, _) if self.is_output(key));
        match error {
            ErrorCode::NONE if writes_output && !worker.is_v2 && self.rng.percent(3) => {
                worker.abort_unacknowledged()
            }
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER if worker.reuses_sequences => {
                self.counts.note("reused sequence numbers refused");
                worker.restart(self.now_us);
            }
            // The log forgets an open transaction with its last record, and then cannot accept a retry.
            ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER if matches!(&worker.steps[0], Step::Produce(key, _) if self.history.deleted_below(key) > 0) => {
                worker.restart(self.now_us)
            }
            ErrorCode::NONE => drop(worker.steps.pop_front()),
            _ if RETRIABLE.contains(&error) => pause_us = RETRY_US,
            ErrorCode::PRODUCER_FENCED
                if matches!(worker.steps[0], Step::Coordinator(transaction::Request::Init { .. })) =>
            {
                return self.counts.note("zombies fenced");
            }
            ErrorCode::PRODUCER_FENCED
            | ErrorCode::INVALID_PRODUCER_EPOCH
            | ErrorCode::INVALID_TXN_STATE
            | ErrorCode::INVALID_PRODUCER_ID_MAPPING => {
                self.counts.add(
                    "transactions timed out",
                    u64::from(self.now_us - worker.began_us > worker.timeout_ms as u64 * 1_000),
                );
                worker.restart(self.now_us);
            }
            _ => panic!("{:?} of loop {} gets {error:?}", worker.producer, worker.index),
        }
        self.park(worker, pause_us);
    }
}
