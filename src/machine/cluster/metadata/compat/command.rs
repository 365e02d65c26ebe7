//! Legacy: the released commands and replies. They are frozen views of the types that the broker uses.

use super::{Batch, Record, Registration};
use crate::base::error::ErrorCode;
use crate::cluster::metadata::{
    self as current, ApiError, ConfigResource, Context, CreatedTopic, DecodeError, DeletedTopic,
    FeatureUpdate, GivenSettings, Image, IsrChange, MorePartitions, NewTopic, Origin, PartitionResult,
    Reassign, SettingChange, TopicRef,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use uuid::Uuid;

/// The reply if a decision needs records that have no released form.
fn unsupported() -> Reply {
    let message = "The legacy metadata types cannot describe brokers with several data directories.";
    Reply::Refused(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message))
}

/// Legacy: a request to the metadata machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "current::Command", try_from = "current::Command")]
pub enum Command {
    /// Gives a fresh cluster its id.
    FormCluster {
        /// Drawn at random by the caller.
        cluster_id: Uuid,
    },
    /// A broker started.
    RegisterBroker(Registration),
    /// CreateTopics. Each topic is created whole or refused.
    CreateTopics {
        /// The topics.
        topics: Vec<NewTopic>,
        /// Answer as if, but change nothing.
        validate_only: bool,
    },
    /// DeleteTopics.
    DeleteTopics {
        /// The topics.
        topics: Vec<TopicRef>,
    },
    /// CreatePartitions. Each topic gets all its new partitions or none.
    CreatePartitions {
        /// The topics.
        topics: Vec<MorePartitions>,
        /// Answer as if, but change nothing.
        validate_only: bool,
    },
    /// AlterConfigs: what is set becomes exactly this.
    AlterConfigs {
        /// Each resource with its settings.
        resources: Vec<(ConfigResource, GivenSettings)>,
        /// Answer as if, but change nothing.
        validate_only: bool,
    },
    /// IncrementalAlterConfigs: each resource is changed whole or refused.
    IncrementalAlterConfigs {
        /// Each resource with its changes.
        resources: Vec<(ConfigResource, Vec<SettingChange>)>,
        /// Answer as if, but change nothing.
        validate_only: bool,
    },
    /// The next block of producer ids.
    AllocateProducerIds,
    /// A broker is not heard of any more: it leaves every leadership and every ISR.
    FenceBroker {
        /// Node id.
        id: i32,
        /// Its epoch.
        epoch: i64,
    },
    /// A broker is heard of and has caught up with the metadata, or does not want to stop any more: it is in service.
    /// It leads what nobody leads and it may; it is back in no other ISR before it has caught up.
    UnfenceBroker {
        /// Node id.
        id: i32,
        /// Its epoch.
        epoch: i64,
    },
    /// A broker is about to stop in order, or cannot write for now: it leaves every leadership and every ISR in which
    /// another replica can lead.
    StopBroker {
        /// Node id.
        id: i32,
        /// Its epoch.
        epoch: i64,
        /// It goes on running: what it alone holds it leads on.
        comes_back: bool,
    },
    /// UnregisterBroker: a broker that is out of service and holds no replica is forgotten.
    UnregisterBroker {
        /// Node id.
        id: i32,
    },
    /// UpdateFeatures: all of them or none.
    UpdateFeatures {
        /// The features.
        updates: Vec<FeatureUpdate>,
        /// Answer as if, but change nothing.
        validate_only: bool,
    },
    /// ElectLeaders.
    ElectLeaders {
        /// Whether any replica in service may lead where there is no leader; else preferred leaders are to lead.
        unclean: bool,
        /// Topics by name with indexes of partitions; none for all partitions, as brokers of an older version ask.
        partitions: Option<Vec<(String, Vec<i32>)>>,
    },
    /// A leader asks for other in-sync replicas: each partition for itself.
    ChangeIsr {
        /// The leader.
        broker: i32,
        /// Its epoch.
        epoch: i64,
        /// The partitions.
        changes: Vec<IsrChange>,
    },
    /// A broker cannot read a part of what it holds: where enough other replicas are in sync, it neither leads nor counts as in
    /// sync any more. Each partition for itself.
    LoseRecords {
        /// The broker.
        broker: i32,
        /// Its epoch.
        epoch: i64,
        /// Topic ids and indexes.
        partitions: Vec<(Uuid, i32)>,
    },
    /// AlterPartitionReassignments: each partition for itself.
    AlterPartitionReassignments {
        /// The partitions.
        partitions: Vec<Reassign>,
        /// Whether a partition may get another number of replicas.
        allow_factor_change: bool,
    },
}

impl Command {
    /// Whether the command is only validated, and changes nothing.
    #[must_use]
    pub fn validate_only(&self) -> bool {
        current::Command::from(self.clone()).validate_only()
    }

    /// Whether its broker epoch makes it safe to decide the command more than once.
    #[must_use]
    pub fn is_fenced_by_epoch(&self) -> bool {
        current::Command::from(self.clone()).is_fenced_by_epoch()
    }

    /// Encodes it.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        current::Command::from(self.clone()).encode()
    }

    /// Decodes exactly these bytes.
    ///
    /// # Errors
    /// They are too long or invalid, or hold a kind that this type lacks.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        current::Command::decode(bytes)?.try_into()
    }

    /// The view of a command that a released function has made.
    #[must_use]
    pub fn view(command: current::Command) -> Command {
        command.try_into().expect("a released function makes only released commands")
    }
}

impl From<Command> for current::Command {
    fn from(command: Command) -> Self {
        match command {
            Command::FormCluster { cluster_id } => Self::FormCluster { cluster_id },
            Command::RegisterBroker(it) => Self::RegisterBroker(it.into()),
            Command::CreateTopics { topics, validate_only } => Self::CreateTopics { topics, validate_only },
            Command::DeleteTopics { topics } => Self::DeleteTopics { topics },
            Command::CreatePartitions { topics, validate_only } => {
                Self::CreatePartitions { topics, validate_only }
            }
            Command::AlterConfigs { resources, validate_only } => {
                Self::AlterConfigs { resources, validate_only }
            }
            Command::IncrementalAlterConfigs { resources, validate_only } => {
                Self::IncrementalAlterConfigs { resources, validate_only }
            }
            Command::AllocateProducerIds => Self::AllocateProducerIds,
            Command::FenceBroker { id, epoch } => Self::FenceBroker { id, epoch },
            Command::UnfenceBroker { id, epoch } => Self::UnfenceBroker { id, epoch },
            Command::StopBroker { id, epoch, comes_back } => Self::StopBroker { id, epoch, comes_back },
            Command::UnregisterBroker { id } => Self::UnregisterBroker { id },
            Command::UpdateFeatures { updates, validate_only } => {
                Self::UpdateFeatures { updates, validate_only }
            }
            Command::ElectLeaders { unclean, partitions } => Self::ElectLeaders { unclean, partitions },
            Command::ChangeIsr { broker, epoch, changes } => Self::ChangeIsr { broker, epoch, changes },
            Command::LoseRecords { broker, epoch, partitions } => {
                Self::LoseRecords { broker, epoch, partitions }
            }
            Command::AlterPartitionReassignments { partitions, allow_factor_change } => {
                Self::AlterPartitionReassignments { partitions, allow_factor_change }
            }
        }
    }
}

impl TryFrom<current::Command> for Command {
    type Error = DecodeError;

    fn try_from(command: current::Command) -> Result<Self, DecodeError> {
        Ok(match command {
            current::Command::FormCluster { cluster_id } => Self::FormCluster { cluster_id },
            current::Command::RegisterBroker(it) if it.directories.is_empty() => {
                Self::RegisterBroker(it.into())
            }
            current::Command::CreateTopics { topics, validate_only } => {
                Self::CreateTopics { topics, validate_only }
            }
            current::Command::DeleteTopics { topics } => Self::DeleteTopics { topics },
            current::Command::CreatePartitions { topics, validate_only } => {
                Self::CreatePartitions { topics, validate_only }
            }
            current::Command::AlterConfigs { resources, validate_only } => {
                Self::AlterConfigs { resources, validate_only }
            }
            current::Command::IncrementalAlterConfigs { resources, validate_only } => {
                Self::IncrementalAlterConfigs { resources, validate_only }
            }
            current::Command::AllocateProducerIds => Self::AllocateProducerIds,
            current::Command::FenceBroker { id, epoch } => Self::FenceBroker { id, epoch },
            current::Command::UnfenceBroker { id, epoch } => Self::UnfenceBroker { id, epoch },
            current::Command::StopBroker { id, epoch, comes_back } => {
                Self::StopBroker { id, epoch, comes_back }
            }
            current::Command::UnregisterBroker { id } => Self::UnregisterBroker { id },
            current::Command::UpdateFeatures { updates, validate_only } => {
                Self::UpdateFeatures { updates, validate_only }
            }
            current::Command::ElectLeaders { unclean, partitions } => {
                Self::ElectLeaders { unclean, partitions }
            }
            current::Command::ChangeIsr { broker, epoch, changes } => {
                Self::ChangeIsr { broker, epoch, changes }
            }
            current::Command::LoseRecords { broker, epoch, partitions } => {
                Self::LoseRecords { broker, epoch, partitions }
            }
            current::Command::AlterPartitionReassignments { partitions, allow_factor_change } => {
                Self::AlterPartitionReassignments { partitions, allow_factor_change }
            }
            _ => return Err(DecodeError::Invalid("command")),
        })
    }
}

/// Legacy: the reply to a command. Its results are in the order of the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "current::Reply", try_from = "current::Reply")]
pub enum Reply {
    /// To [`Command::FormCluster`].
    Formed(Result<(), ApiError>),
    /// To [`Command::RegisterBroker`]: the broker's epoch.
    Registered(Result<i64, ApiError>),
    /// To [`Command::CreateTopics`]: each name with its result.
    Created(Vec<(String, Result<CreatedTopic, ApiError>)>),
    /// To [`Command::DeleteTopics`].
    Deleted(Vec<DeletedTopic>),
    /// To [`Command::CreatePartitions`]: each name with its result.
    Partitions(Vec<(String, Result<(), ApiError>)>),
    /// To both ways of altering settings: each resource with its result.
    Altered(Vec<(ConfigResource, Result<(), ApiError>)>),
    /// To [`Command::AllocateProducerIds`]: the first id and how many follow it, itself included.
    ProducerIds(Result<(i64, i64), ApiError>),
    /// To [`Command::FenceBroker`].
    Fenced(Result<(), ApiError>),
    /// To [`Command::UnfenceBroker`].
    Unfenced(Result<(), ApiError>),
    /// To [`Command::StopBroker`]: how many partitions it still leads.
    Stopping(Result<u64, ApiError>),
    /// To [`Command::UnregisterBroker`].
    Unregistered(Result<(), ApiError>),
    /// To [`Command::UpdateFeatures`].
    FeaturesUpdated(Result<(), ApiError>),
    /// To [`Command::ElectLeaders`]: partitions, each once. Where all were asked for, those that needed no election
    /// are left out.
    Elected(Vec<PartitionResult>),
    /// To [`Command::ChangeIsr`]: each partition in the order in which it was asked for.
    IsrChanged(Result<Vec<Result<(), ApiError>>, ApiError>),
    /// To [`Command::LoseRecords`]: the leader epoch of each partition since which the broker is out,
    /// for brokers of earlier versions: others go by the image.
    RecordsLost(Result<Vec<Result<i32, ApiError>>, ApiError>),
    /// To [`Command::AlterPartitionReassignments`].
    Reassigned(Vec<PartitionResult>),
    /// To any command that was not decided at all: see [`decide_all`].
    Refused(ApiError),
}

impl Reply {
    /// Encodes it.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        current::Reply::from(self.clone()).encode()
    }

    /// Decodes exactly these bytes.
    ///
    /// # Errors
    /// They are too long or invalid, or hold a kind that this type lacks.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        current::Reply::decode(bytes)?.try_into()
    }

    /// The view of any reply. A newer kind becomes an error.
    #[must_use]
    pub fn view(reply: current::Reply) -> Reply {
        reply.try_into().unwrap_or_else(|_| Reply::Refused(ApiError::bare(ErrorCode::UNKNOWN_SERVER_ERROR)))
    }
}

impl From<Reply> for current::Reply {
    fn from(reply: Reply) -> Self {
        match reply {
            Reply::Formed(it) => Self::Formed(it),
            Reply::Registered(it) => Self::Registered(it),
            Reply::Created(it) => Self::Created(it),
            Reply::Deleted(it) => Self::Deleted(it),
            Reply::Partitions(it) => Self::Partitions(it),
            Reply::Altered(it) => Self::Altered(it),
            Reply::ProducerIds(it) => Self::ProducerIds(it),
            Reply::Fenced(it) => Self::Fenced(it),
            Reply::Unfenced(it) => Self::Unfenced(it),
            Reply::Stopping(it) => Self::Stopping(it),
            Reply::Unregistered(it) => Self::Unregistered(it),
            Reply::FeaturesUpdated(it) => Self::FeaturesUpdated(it),
            Reply::Elected(it) => Self::Elected(it),
            Reply::IsrChanged(it) => Self::IsrChanged(it),
            Reply::RecordsLost(it) => Self::RecordsLost(it),
            Reply::Reassigned(it) => Self::Reassigned(it),
            Reply::Refused(it) => Self::Refused(it),
        }
    }
}

impl TryFrom<current::Reply> for Reply {
    type Error = DecodeError;

    fn try_from(reply: current::Reply) -> Result<Self, DecodeError> {
        Ok(match reply {
            current::Reply::Formed(it) => Self::Formed(it),
            current::Reply::Registered(it) => Self::Registered(it),
            current::Reply::Created(it) => Self::Created(it),
            current::Reply::Deleted(it) => Self::Deleted(it),
            current::Reply::Partitions(it) => Self::Partitions(it),
            current::Reply::Altered(it) => Self::Altered(it),
            current::Reply::ProducerIds(it) => Self::ProducerIds(it),
            current::Reply::Fenced(it) => Self::Fenced(it),
            current::Reply::Unfenced(it) => Self::Unfenced(it),
            current::Reply::Stopping(it) => Self::Stopping(it),
            current::Reply::Unregistered(it) => Self::Unregistered(it),
            current::Reply::FeaturesUpdated(it) => Self::FeaturesUpdated(it),
            current::Reply::Elected(it) => Self::Elected(it),
            current::Reply::IsrChanged(it) => Self::IsrChanged(it),
            current::Reply::RecordsLost(it) => Self::RecordsLost(it),
            current::Reply::Reassigned(it) => Self::Reassigned(it),
            current::Reply::Refused(it) => Self::Refused(it),
            _ => return Err(DecodeError::Invalid("reply")),
        })
    }
}

/// Legacy: a command with its origin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "current::Asked", try_from = "current::Asked")]
pub struct Asked {
    /// The sender and its sequence number.
    pub origin: Origin,
    /// The command.
    pub command: Command,
}

impl Asked {
    /// Encodes it.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        current::Asked::from(self.clone()).encode()
    }

    /// Decodes exactly these bytes.
    ///
    /// # Errors
    /// They are too long or invalid, or hold a kind that this type lacks.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        current::Asked::decode(bytes)?.try_into()
    }
}

impl From<Asked> for current::Asked {
    fn from(Asked { origin, command }: Asked) -> Self {
        Self { origin, command: command.into() }
    }
}

impl TryFrom<current::Asked> for Asked {
    type Error = DecodeError;

    fn try_from(asked: current::Asked) -> Result<Self, DecodeError> {
        Ok(Self { origin: asked.origin, command: asked.command.try_into()? })
    }
}

/// Legacy: the result of [`decide`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// The records to commit together. Empty if nothing changes.
    pub records: Vec<Record>,
    /// The cost of the decision, in records.
    pub made: usize,
    /// The reply, which holds once the records are applied.
    pub reply: Reply,
}

/// Legacy: decides a command on an image.
#[must_use]
pub fn decide(image: &Image, context: &mut Context<'_>, command: &Command) -> Decision {
    let decision = current::decide(image, context, &command.clone().into());
    match decision.records.into_iter().map(Record::try_from).collect() {
        Ok(records) => Decision { records, made: decision.made, reply: Reply::view(decision.reply) },
        Err(_) => Decision { records: Vec::new(), made: decision.made, reply: unsupported() },
    }
}

/// Legacy: the result of [`decide_all`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decided {
    /// The batch to commit, unless nothing changes. It applies only to the image that it was decided on.
    pub batch: Option<Batch>,
    /// The reply to each command that was decided. They hold once the batch is applied.
    pub replies: Vec<Reply>,
}

/// Legacy: decides commands in order until the batch is full, and at least the first. A retry gets its first reply.
#[must_use]
pub fn decide_all(image: &Image, context: &mut Context<'_>, timestamp_ms: i64, asked: &[Asked]) -> Decided {
    let asked: Vec<current::Asked> = asked.iter().cloned().map(Into::into).collect();
    let decided = current::decide_all(image, context, timestamp_ms, &asked);
    match decided.batch.map(Batch::try_from).transpose() {
        Ok(batch) => Decided { batch, replies: decided.replies.into_iter().map(Reply::view).collect() },
        Err(_) => Decided { batch: None, replies: vec![unsupported(); decided.replies.len()] },
    }
}

/// Legacy: the commands that elect leaders for these partitions. Submit them one at a time.
#[must_use]
pub fn election_steps(unclean: bool, partitions: &[(&str, i32)]) -> Vec<Command> {
    current::election_steps(unclean, partitions).into_iter().map(Command::view).collect()
}

/// Legacy: the commands that move leaderships to the preferred replicas that are not `behind`. Submit them one at a time.
#[must_use]
pub fn restore_preferred_leaders(image: &Image, behind: &BTreeSet<i32>) -> Vec<Command> {
    current::restore_preferred_leaders(image, behind).into_iter().map(Command::view).collect()
}

#[cfg(test)]
mod tests;
