//! Share groups (KIP-932): the members of a group lock, process and acknowledge single records of the same partitions.
//!
//! A partition's leader decides which member gets which records. The group's coordinator stores the outcome.
//!
//! | file | what it does |
//! |---|---|
//! | `manager`, `message` | [`ShareManager`]: the leader's side on one shard; its inputs and effects |
//! | `session` | share sessions: which partitions a member fetches, and the order of its requests |
//! | `partition` | the state of each record that a group has in flight in one partition |
//! | `hosted`, `validation`, `persistence` | one such partition on its leader; when it loads its state; how it writes it |
//! | `reader`, `batches`, `buffers` | finds the batches to deliver; indexes them; keeps those that came from files |
//! | `dead_letters` | copies rejected and exhausted records to the dead-letter topic |
//! | `context`, `waits` | what the partitions of a shard share; the requests that wait for them |
//! | `codec`, `state` | the bytes of the messages between leaders and coordinators; the coordinator's side |
//! | `mutant` | deliberate bugs for the simulator |

mod batches;
mod buffers;
mod codec;
mod context;
mod dead_letters;
mod hosted;
mod manager;
mod message;
pub mod mutant;
mod partition;
mod persistence;
mod reader;
mod session;
pub mod state;
mod validation;
mod waits;

pub use dead_letters::{DeadLetterBatch, DeadLetterJob};
pub use manager::ShareManager;
pub use message::{
    AckKind, Acknowledgement, Acquired, Acquisition, Delivery, Holder, Member, PartitionAcks, PartitionId,
    PartitionView, Poll, Quota, ShareEffect, ShareRead, ShareStats,
};
pub use session::{
    CLOSE_EPOCH, ConnectionId, OPEN_EPOCH, SessionError, SessionPlan, SessionRequest, ShareSessions,
    session_shard,
};
