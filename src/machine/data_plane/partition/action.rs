//! What the replicas of a shard are told they are, and what they have the shell do.

use super::message::{Ask, Head, Tell};
use super::purge::PurgeOffset;
use super::receipts::Receipt;
use super::seed::SeedResponse;
use crate::cluster::metadata::{IsrChange, Partition as PartitionRecord};
use ringlog_storage::chunk::ChunkSlice;
use ringlog_storage::read_plan::ColdRead;
use ringlog_storage::store::PartitionIx;

/// Which of two connections to the same shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// For replicas that are in sync: nothing delays the newest records and their durable ends.
    Tail,
    /// For those that are not: they may lack gigabytes, and what they take of the network can be limited.
    CatchUp,
}

impl Lane {
    /// On which a replica follows.
    fn of(record: &PartitionRecord, id: i32) -> Lane {
        if record.isr.contains(&id) { Lane::Tail } else { Lane::CatchUp }
    }
}

/// A shard of another broker that leads partitions, as it is connected to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Leader {
    /// The broker.
    pub node: i32,
    /// Its shard.
    pub shard: usize,
    /// The connection.
    pub lane: Lane,
}

/// What this broker is to a partition, by the image.
#[derive(Clone, Copy, Debug)]
pub enum Role<'a> {
    /// It leads, and knows so from an image that holds its present registration.
    Leader {
        /// The partition's record.
        record: &'a PartitionRecord,
        /// In-sync replicas that `acks=all` asks for.
        min_isr: usize,
    },
    /// Another broker does.
    Follower {
        /// Which shard of it.
        leader: Leader,
        /// In which epoch.
        epoch: i32,
        /// Whether what this broker has counts: it is in sync, or eligible.
        counts: bool,
    },
    /// Nobody does. Also where it would lead, or have no replica any more, by an image without its present registration.
    Idle,
    /// This broker has no replica any more, by an image that holds its present registration.
    Removed,
}

impl Role<'_> {
    /// That of a replica that follows this shard of its leader.
    #[must_use]
    pub fn follower(record: &PartitionRecord, id: i32, (node, shard): (i32, usize)) -> Role<'static> {
        let leader = Leader { node, shard, lane: Lane::of(record, id) };
        let counts = record.isr.contains(&id) || record.elr.contains(&id);
        Role::Follower { leader, epoch: record.leader_epoch, counts }
    }
}

/// What the shell is to do.
pub enum Action {
    /// Connect to a leader, again and again, until told to hang up.
    Dial(Leader),
    /// Nothing is followed there any more.
    HangUp(Leader),
    /// Say this to a leader.
    Ask(Leader, Ask),
    /// Say this to a follower.
    Tell(u64, Tell),
    /// Send these records to a follower.
    Records {
        /// The connection.
        to: u64,
        /// What stands before them.
        head: Head,
        /// Whole batches.
        slices: Vec<ChunkSlice>,
    },
    /// Read records from a file, send them, and say `file_read`.
    ReadFile {
        /// The connection.
        to: u64,
        /// What stands before them.
        head: Head,
        /// The partition.
        ix: PartitionIx,
        /// Where they are.
        read: ColdRead,
        /// From this offset on...
        offset: i64,
        /// ... to this one...
        limit: i64,
        /// ... at most so many bytes, but for a larger first batch.
        max_bytes: usize,
    },
    /// Read the batch at this offset from a file, and say `note_lost` where it is damaged.
    CheckFile {
        /// The partition.
        ix: PartitionIx,
        /// Where it is.
        read: ColdRead,
        /// An offset in it.
        offset: i64,
        /// The leader epoch in which it was written; none where that is not known any more.
        epoch: Option<i32>,
    },
    /// The high watermark of a partition has moved, or the low one.
    Watermark(PartitionIx),
    /// Records of a partition from this offset on cannot be read: others are to lead it. Said once.
    Lost(PartitionIx, i64),
    /// Have the controller decide this; say `refused` where it is refused.
    ChangeIsr(IsrChange),
    /// Send the purge offset to a follower. It applies to the records of later actions.
    PurgeOffset(u64, PurgeOffset),
    /// A follower has dropped its log, because it may have missed tombstones.
    StartedOver(PartitionIx),
    /// Send a seed to a follower.
    Seed(u64, Box<SeedResponse>),
    /// Check that the store has a replica's archived records.
    CheckArchive(PartitionIx),
    /// Send receipts to a leader.
    Receipts(Leader, Vec<Receipt>),
    /// Assign a partition its role again.
    Reassign(PartitionIx),
}

/// Actions in the order in which they are to be carried out.
pub type Actions = Vec<Action>;

/// What came on a connection is none of what may come, or damaged: it is to be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Broken;
