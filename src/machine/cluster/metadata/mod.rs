//! The metadata state machine: brokers, topics, partitions, settings and producer-id blocks of the cluster.
//!
//! Inputs are [`Command`]s, decided by [`decide()`] on an [`Image`] into [`Record`]s and a [`Reply`]. The records of
//! one decision are one [`Batch`], one entry of the log: all or nothing. [`Image::apply_record`] is the only thing that
//! changes an image, so that restart, replica and simulator agree. A reply leaves only once its batch is durable
//! and applied. [`Delta`] says what changed from one image to the next; [`Image::check`] asserts every invariant.
//!
//! A command from elsewhere has an [`Origin`]: what came of it is kept in the image, so that however often it is
//! asked, it takes effect once ([`decide_all()`]).
//!
//! Randomness is an argument (ids of new topics), time goes into the header of a batch.

mod apply;
mod archives;
mod balance;
pub mod balancing;
mod batch;
mod cause;
mod check;
mod codec;
mod command;
pub mod copies;
mod cow;
mod decide;
pub mod degraded;
mod delta;
pub mod directories;
pub mod durability;
pub mod durability_mutant;
mod election;
pub mod features;
mod floor;
mod groups;
mod ids;
mod image;
mod imports;
mod leader_racks;
pub mod leaderless;
pub mod mutant;
mod names;
mod origin;
pub mod policy;
#[cfg(test)]
mod props;
#[cfg(test)]
mod props_asked;
#[cfg(test)]
mod props_directories;
mod record;
mod replaced;
mod reserved;
pub mod security;
pub mod sharding;
pub mod survivors;
mod wire;

pub use archives::Archives;
pub use balance::{election_steps, restore_preferred_leaders};
pub use batch::Batch;
pub use cause::Cause;
pub use codec::DecodeError;
pub use command::{
    AlterOp, ApiError, Command, ConfigResource, CreatedTopic, DeletedTopic, FeatureUpdate, GivenSettings,
    IsrChange, MorePartitions, NewTopic, PartitionResult, Reassign, Registration, Reply, SettingChange,
    TopicRef, UpgradeType,
};
pub use cow::CowMap;
#[cfg(test)]
pub(crate) use decide::fixture;
pub use decide::{Context, Decided, Decision, Reports, decide, decide_all};
pub(crate) use decide::{alter_directories, move_leader, reassign_one};
pub use delta::ImageChange;
pub use delta::{Delta, PartitionDelta, TopicDelta};
pub use features::BrokerFeatures;
pub use features::supported_features;
pub use floor::LevelState;
pub use ids::{id_text, is_usable_id};
pub use image::{Image, Load};
pub(crate) use leader_racks::LeaderRacks;
pub use origin::{Asked, OUTCOMES_MAX, Origin, Standing};
pub use record::{ArchiveRecord, TransferRecord};
pub use record::{Broker, BrokerState, Endpoint, Partition, Record, Topic};
pub(crate) use wire::from_msgpack;
pub use wire::{COMMAND_BYTES_MAX, REPLY_BYTES_MAX};
