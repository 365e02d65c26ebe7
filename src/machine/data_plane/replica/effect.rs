//! The outputs of a [`ReplicaManager`](super::ReplicaManager).

use super::archive::ArchiveJob;
use super::{CompactionEvent, Host, Origin, Partition, Until, import};
use crate::base::error::ErrorCode;
use crate::base::latency::Appended;
use crate::cluster::metadata::{ApiError, Command};
use crate::data_plane::call::share::ShareCall;
use crate::data_plane::call::{Address, Call};
use crate::data_plane::import::request::Imported;
use crate::data_plane::partition::{Ask, Head, Leader, PurgeOffset, Receipt, SeedResponse, Tell};
use bytes::Bytes;
use ringlog_storage::batch::{BatchInfo, Rules};
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::compaction::{Budget, Pass};
use ringlog_storage::job::{Job, JobId};
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::reader::FileRecords;
use ringlog_storage::store::{PartitionIx, VolumeIx};
use ringlog_storage::transactions::Outcome;
use std::collections::VecDeque;
use std::rc::Rc;

/// Work for the host. Effects are carried out in order.
pub enum Effect<H: Host> {
    /// Respond to a client's append.
    Appended(H::AppendToken, Result<Ack, AppendError>),
    /// An append is durable here and waits only for followers: release this many bytes of its request memory.
    ReleaseMemory(H::AppendToken, usize),
    /// A wait is over. The method that took the token says what the offset means.
    Completed(H::WaitToken, Result<i64, ErrorCode>),
    /// Respond to one partition of an import.
    Imported(H::WaitToken, Result<Imported, ApiError>),
    /// Let other work run, and then call `resume_imports`.
    ResumeImports,
    /// Decompress and validate a batch off the shard, and report `on_validated`.
    Validate(Validation),
    /// Run a blocking job of the store, and report `on_job`.
    Job(JobId, Job),
    /// Run one step of a compaction pass off the shard, and report `on_cleaner_step`.
    Clean(Box<Pass>, Budget),
    /// Run a job of tiered storage off the shard, and report `on_archive_job` with this id. Jobs may end in any order.
    Archive(u64, Box<ArchiveJob>),
    /// Run a job of a repair off the shard, and report `ShardMachine::on_repair_job`.
    Repair(Box<super::repair::RepairJob>),
    /// Propose a command to the controller, and report `on_proposal` once every shard has applied its result.
    Propose {
        /// Identifies the proposal in the report.
        id: u64,
        /// The command.
        command: Command,
        /// After this time the report is an error.
        timeout_ms: u64,
    },
    /// Network or file I/O for replication.
    Peer(PeerEffect),
    /// Deliver a message about a transaction, a share group or a repair to a shard, perhaps this one, by `ShardMachine::on_call`. It may be lost.
    Call(Address, Box<Call>),
    /// Deliver a message to another shard of this process, by [`on_message`](super::shard_moves::Context::on_message).
    ShardMove(usize, Box<super::shard_moves::Message>),
    /// `next_deadline` may have moved forward: do not sleep through it.
    Reschedule,
    /// Write a log message.
    Log(LogEvent),
}

/// A successful append.
#[derive(Clone, Copy, Debug)]
pub struct Ack {
    /// The offset of the first record.
    pub base_offset: i64,
    /// The broker's timestamp with `LogAppendTime`, else -1.
    pub log_append_time_ms: i64,
    /// The log start offset at the time of the append.
    pub log_start_offset: i64,
    /// For latency attribution.
    pub timing: AppendTiming,
}

/// When a batch was appended, and what its acknowledgement waited for.
#[derive(Clone, Copy, Debug)]
pub struct AppendTiming {
    /// Its WAL frame and its times.
    pub appended: Appended,
    /// The volume whose WAL has that frame.
    pub volume: VolumeIx,
    /// `None` if it was acknowledged from memory.
    pub waited_for: Option<Until>,
}

/// A failed append. After REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS_AFTER_APPEND and NOT_LEADER_OR_FOLLOWER the batch may
/// still become committed.
#[derive(Clone, Debug)]
pub struct AppendError {
    /// The error code.
    pub code: ErrorCode,
    /// The cause, for the producer.
    pub message: Option<String>,
    /// The invalid records, by their index in the batch (KIP-467).
    pub record_errors: Vec<(i32, String)>,
}

impl AppendError {
    /// An error with a message.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> AppendError {
        AppendError { code, message: Some(message.into()), record_errors: Vec::new() }
    }
}

impl From<ErrorCode> for AppendError {
    fn from(code: ErrorCode) -> AppendError {
        AppendError { code, message: None, record_errors: Vec::new() }
    }
}

/// A batch that must be decompressed to be validated.
pub struct Validation {
    /// Its partition.
    pub ix: PartitionIx,
    /// Identifies the validation in the report.
    pub id: u64,
    /// The batch.
    pub records: Bytes,
    /// What it must comply with.
    pub rules: Rules,
}

/// I/O for replication. Connections from followers are identified by the number that the host gave them.
pub enum PeerEffect {
    /// Connect to a leader, and reconnect for as long as [`Replication::wants`](crate::data_plane::partition::Replication::wants) it.
    Connect(Leader),
    /// Close the connection to a leader.
    Disconnect(Leader),
    /// Close the connections to all leaders. They must be opened again with this broker's new epoch.
    DisconnectAll,
    /// Send a message to a leader.
    SendToLeader(Leader, Ask),
    /// Send a message to a follower.
    SendToFollower(u64, Tell),
    /// Send a purge offset to a follower.
    SendPurgeOffset(u64, PurgeOffset),
    /// Send receipts to a leader.
    SendReceipts(Leader, Vec<Receipt>),
    /// Send a seed to a follower.
    SendSeed(u64, Box<SeedResponse>),
    /// Send batches from memory to a follower.
    SendTail(u64, Head, Vec<ChunkSlice>),
    /// Send batches that were read from a file to a follower.
    SendFile(u64, Head, FileRecords),
    /// Read batches from a file, and report `on_file_read`.
    ReadFile(Box<FileRead>),
    /// Check a batch in its file, and report `on_corrupt_file` if it is corrupt.
    CheckFile(Box<FileCheck>),
}

/// A read of a segment file for a follower.
pub struct FileRead {
    /// The follower's connection.
    pub to: u64,
    /// The header of the frame.
    pub head: Head,
    /// The partition.
    pub ix: PartitionIx,
    /// The segment.
    pub read: ColdRead,
    /// The first offset to read.
    pub offset: i64,
    /// The offset to stop at.
    pub limit: i64,
    /// The most bytes to read, unless the first batch is larger.
    pub max_bytes: usize,
}

/// A batch that a follower received corrupt.
pub struct FileCheck {
    /// The partition.
    pub ix: PartitionIx,
    /// The segment.
    pub read: ColdRead,
    /// An offset in the batch.
    pub offset: i64,
    /// The batch's leader epoch, if the log still knows it.
    pub epoch: Option<i32>,
}

/// An event that operators should see.
pub enum LogEvent {
    /// Retention advanced the log start offset.
    Retention {
        /// The topic.
        topic: Rc<str>,
        /// The partition.
        partition: i32,
        /// The new log start offset.
        log_start_offset: i64,
    },
    /// The shard has no memory for new idempotent producers.
    ProducersRefused {
        /// The producers that count towards its budget.
        producers: usize,
    },
    /// Something has happened to a compacted log.
    Compaction {
        /// The topic.
        topic: Rc<str>,
        /// The partition.
        partition: i32,
        /// What has happened.
        event: CompactionEvent,
    },
    /// The repair of a replica has advanced, or is blocked.
    Repair {
        /// The topic.
        topic: Rc<str>,
        /// The partition.
        partition: i32,
        /// What has happened.
        event: super::repair::RepairEvent,
    },
    /// A warning about a partition's archive.
    Archive {
        /// The topic.
        topic: Rc<str>,
        /// The partition.
        partition: i32,
        /// The problem and its cause.
        message: String,
    },
    /// A move between data directories has started or ended.
    Move(Box<MoveLog>),
    /// A replica has moved to the shard `target`.
    ShardMove { topic: Rc<str>, partition: i32, target: usize },
    /// A replica cannot be read from an offset on.
    CorruptReplica {
        /// The topic.
        topic: Rc<str>,
        /// The partition.
        partition: i32,
        /// The first unreadable offset.
        offset: i64,
    },
}

/// An event of a move between data directories.
#[derive(Debug)]
pub struct MoveLog {
    /// The topic.
    pub topic: Rc<str>,
    /// The partition.
    pub partition: i32,
    /// The path of the directory that the replica leaves.
    pub source: String,
    /// The path of the directory that it moves to.
    pub target: String,
    /// What has happened.
    pub event: MoveEvent,
}

/// The start or the outcome of a move.
#[derive(Debug)]
pub enum MoveEvent {
    /// The copy has begun.
    Started {
        /// The size of the log.
        bytes: u64,
    },
    /// The replica is in the target.
    Finished {
        /// The size of the log.
        bytes: u64,
        /// The time since the start.
        duration_ms: u64,
        /// The part of it in which appends waited.
        paused_ms: u64,
    },
    /// The controller has withdrawn the move.
    Cancelled,
    /// This broker has aborted the move for this reason. The replica stays in the source.
    Failed(String),
}

/// What happened to a partition that holds a coordinator's state.
#[derive(Clone, Copy, Debug)]
pub enum CoordinatorEvent {
    /// This broker has become its leader, or leads it in a new epoch.
    Elected,
    /// That leadership has ended. The failures of its appends follow, before any next `Elected`.
    Resigned,
    /// The ISR is under min ISR: appends in flight stay so until it grows.
    UnderMinIsr,
    /// The append with this id is committed, or has failed.
    Appended(u64, Result<AppendTiming, ErrorCode>),
    /// The high watermark has reached the offset given to `await_committed`.
    Committed,
    /// The result of `verify_for_coordinator` with this id.
    Verified(u64, Result<(), ErrorCode>),
    /// A marker of this producer id is committed.
    Marker(i64, Outcome),
}

/// Outputs that the host has not taken yet.
pub(super) struct Outbox<H: Host> {
    effects: VecDeque<Effect<H>>,
    coordinator_events: VecDeque<(PartitionIx, CoordinatorEvent)>,
    /// The partitions whose `await_growth` has ended.
    pub grown: Vec<PartitionIx>,
    /// Bytes and records appended as leader.
    pub produced: (u64, u64),
    last_archive_job: u64,
}

impl<H: Host> Default for Outbox<H> {
    fn default() -> Outbox<H> {
        Outbox {
            effects: VecDeque::new(),
            coordinator_events: VecDeque::new(),
            grown: Vec::new(),
            produced: (0, 0),
            last_archive_job: 0,
        }
    }
}

impl<H: Host> Outbox<H> {
    pub fn push(&mut self, effect: Effect<H>) {
        self.effects.push_back(effect);
    }

    pub fn start_archive_job(&mut self, job: ArchiveJob) -> u64 {
        self.last_archive_job += 1;
        self.push(Effect::Archive(self.last_archive_job, Box::new(job)));
        self.last_archive_job
    }

    pub fn notify_coordinator(&mut self, ix: PartitionIx, event: CoordinatorEvent) {
        self.coordinator_events.push_back((ix, event));
    }

    /// Counts a batch that was appended as leader.
    #[inline]
    pub fn count_produced(&mut self, partition: &Partition, info: &BatchInfo) {
        let (bytes, count) = (info.size as u64, u64::try_from(info.record_count).unwrap_or(0));
        partition.traffic.produced_bytes.update(|total| total + bytes);
        partition.traffic.produced_records.update(|total| total + count);
        self.produced = (self.produced.0 + bytes, self.produced.1 + count);
    }

    /// Sends the result of an append to its origin.
    pub fn respond(
        &mut self,
        ix: PartitionIx,
        origin: Origin<H::AppendToken>,
        result: Result<Ack, AppendError>,
    ) {
        match origin {
            Origin::Client(token) => self.push(Effect::Appended(token, result)),
            Origin::Marker(marker) => {
                if result.is_ok() {
                    self.notify_coordinator(ix, CoordinatorEvent::Marker(marker.producer.id, marker.outcome));
                }
                // An importing partition has refused all records of the transaction, so it needs no marker.
                let is_done = result.err().is_none_or(|error| error.code == import::REFUSAL);
                self.push(Effect::Call(marker.from, Box::new(Call::MarkerDone(*marker, is_done))));
            }
            Origin::ForcedAbort(producer_id) if result.is_ok() => {
                self.notify_coordinator(ix, CoordinatorEvent::Marker(producer_id, Outcome::Abort))
            }
            Origin::ForcedAbort(_) => {}
            Origin::DeadLetter(letter) => {
                let (to, result) = (letter.from, result.map(drop).map_err(|error| error.code));
                self.push(Effect::Call(
                    to,
                    Box::new(Call::Share(ShareCall::DeadLetterDone(*letter, result))),
                ));
            }
            Origin::Coordinator(id) | Origin::Applied(id) => {
                let result = result.map(|ack| ack.timing).map_err(|error| error.code);
                self.notify_coordinator(ix, CoordinatorEvent::Appended(id, result));
            }
        }
    }

    pub fn next_effect(&mut self) -> Option<Effect<H>> {
        self.effects.pop_front()
    }

    pub fn next_coordinator_event(&mut self) -> Option<(PartitionIx, CoordinatorEvent)> {
        self.coordinator_events.pop_front()
    }
}
