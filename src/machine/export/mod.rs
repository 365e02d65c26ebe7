//! The broker's side of a backup.

mod request;
pub mod wire;

pub use request::{
    Action, Alter, Export, Exported, HOLD_MS_MAX, HoldStamp, LEASE_MS_MAX, Leader, LogState, Metadata,
    PARTITIONS_MAX, Position, Request, Response, TopicMetadata,
};
