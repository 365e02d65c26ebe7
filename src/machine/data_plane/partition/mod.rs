//! Replication of partitions, pure: who is in sync, where the high watermark is, where two logs part, and what followers
//! and leaders say to each other.
//!
//! ```text
//!   image, store events, what brokers say, time
//!                      |
//!      +---------------v----------------------------------------------+
//!      | Replication  all replicas of a shard                         |
//!      |   Leadership    one led partition: ends, watermark, ISR      |
//!      |   Following     one followed partition: appends, cuts        |
//!      |   Source        a follower's connection: what it is sent     |
//!      |   Link          a connection to a leader: what it is asked   |
//!      |   Intake        how much is taken from all leaders           |
//!      +---------------+----------------------------------------------+
//!                      v
//!   Dial, Ask, Tell, Records, ReadFile, CheckFile, Watermark, Lost, ChangeIsr, PurgeOffset, StartedOver, Seed
//! ```
//!
//! Followers pull. A [`FetchFrom`] says where a follower's log ends and in which epoch, and is answered by records until
//! the follower says otherwise: what is appended at the leader leaves at once, before its own disk has it, and no round
//! trip lies between two batches. A window of bytes bounds what is under way. The follower tells what is durable there; the
//! leader tells the watermark. Both travel with what leaves anyway, or in one small message for all partitions.
//!
//! *Counts* is said of two things. Records count where a watermark may go by them: once they are durable, with
//! `ringlog.durability=async` once they are in memory. A log counts while its replica is in sync or eligible to lead: what
//! was acknowledged may rely on it.
//!
//! [`Replication`] is one machine in several files:
//!
//! | file | what is in it |
//! |---|---|
//! | `replication` | what is known of all replicas of a shard, and what happens to any of them |
//! | `roles` | how this broker begins to lead or to follow a partition, and how that ends |
//! | `handover` | lets a successor catch up before a planned change of leader |
//! | `leading`, `source` | what followers ask, and what each of their connections is sent |
//! | `path` | a connection's rate times its round trip, which sizes its window |
//! | `leadership` | who is in sync with a led partition, and its watermarks |
//! | `following`, `link`, `intake` | what leaders are asked for, what comes of it, and how much is taken at a time |
//! | `throttle`, `throttle_settings`, `quota` | replication throttles: which replicas wait, and the broker's token buckets |
//! | `pacing` | the adaptive throttle: copies move a piece at a time while producers write |
//! | `policy`, `receipts` | the durability `quorum`: when one replica may lag, and how it reports the records in its memory |
//! | `parting` | where a follower's log and its leader's part |
//! | `repair` | records that cannot be read any more |
//! | `purge` | followers that may have missed tombstones which compaction has removed |
//! | `seed` | which fetches a leader accepts; tiered partitions, whose followers may start at the archive end |
//! | `position` | an LSN together with its volume |
//! | `pending` | the connections that have something to send |
//! | `lag` | how far followers are behind, for people |
//! | `action`, `message` | what the shell is to do, and what brokers say to each other |
//! | `steps` | divides the periodic checks, and the work after a lost connection |
//! | `mutant`, `directory_mutant`, `seed_mutant`, `fixture` | deliberate bugs for the simulator, and a broker for the tests |

mod action;
pub mod directory_mutant;
#[cfg(test)]
pub(crate) mod fixture;
mod following;
mod handover;
mod intake;
mod lag;
mod leadership;
mod leading;
mod link;
mod message;
pub mod mutant;
mod pacing;
mod parting;
mod path;
mod pending;
mod policy;
mod position;
pub mod purge;
mod quota;
pub(crate) mod receipts;
pub(crate) mod repair;
mod replication;
mod roles;
mod seed;
pub mod seed_mutant;
mod source;
pub(crate) mod steps;
mod throttle;
mod throttle_settings;

pub use action::{Action, Actions, Broken, Lane, Leader, Role};
pub(crate) use handover::Handovers;
pub(crate) use intake::ReserveUse;
pub use lag::{Delays, Lag, Lags};
pub use leadership::Leadership;
pub use message::{Ask, DurableEnd, FetchFrom, Head, Mark, Tell};
pub(crate) use parting::Log;
pub(crate) use policy::Policy;
pub(crate) use position::WalPosition;
pub use purge::PurgeOffset;
pub use quota::Quotas;
pub(crate) use quota::{Share, Traffic};
pub use receipts::Receipt;
pub use repair::is_whole_at;
pub use replication::{LOOK_MS, Replication, Settings};
pub use seed::SeedResponse;
pub(crate) use seed::{Archived, Presence};
pub use throttle_settings::ThrottleRates;
pub(crate) use throttle_settings::ThrottledPartitions;

/// For look-ups on the path of every batch. Its iteration order depends only on its history, so the simulator is repeatable.
pub(crate) type Map<K, V> = hashbrown::HashMap<K, V, foldhash::fast::FixedState>;
