//! The broker's side of a backup.
//!
//! | file | what it does |
//! |---|---|
//! | `request`, `wire` | the requests and responses, and their encoding |
//! | `plan` | validates a request, and turns it into inputs of the shard's machines |
//! | `pacing` | the size of responses beside producers |
//! | `metadata` | what a restore point keeps of an image |
//! | `mutant` | deliberate bugs for the simulator |
//!
//! A leader's part is in `replica/export.rs` and `replica/cleaner/leases.rs`, and a coordinator's in `transaction/hold.rs`.

mod metadata;
pub mod mutant;
mod pacing;
mod plan;
mod request;
pub mod wire;

pub use pacing::ResponseSize;
pub use plan::{check, new_credentials};
pub use request::{
    Action, Alter, Export, Exported, HOLD_MS_MAX, HoldStamp, LEASE_MS_MAX, Leader, LogState, Metadata,
    PARTITIONS_MAX, Position, Request, Response, TopicMetadata,
};
