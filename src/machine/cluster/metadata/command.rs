//! What can be asked of the metadata machine, and what it answers.
//!
//! These travel between brokers (`wire.rs`): a field that is added later has a default.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::degraded::HealthChange;
use super::directories::{DirectoryChange, DirectoryReport};
use super::durability::LogReport;
use super::features::BrokerFeatures;
use super::record::Endpoint;
use super::sharding::ShardMove;
use crate::base::capacity::Capacity;
use crate::base::error::ErrorCode;
use crate::base::levels::LEVEL_15;
use crate::cluster::config::Settings;
use crate::cluster::security::request as security;
use crate::control_plane::balance::{Change, PlannedMoves, Step};
use crate::data_plane::import::request as import;
use crate::tiered::archive::pointer::ArchiveChange;

/// Why something was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiError {
    /// Kafka's code.
    pub code: ErrorCode,
    /// One line for people, in Kafka's words where Kafka has them.
    pub message: String,
}

impl ApiError {
    /// An error with its message.
    #[must_use]
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        assert!(code.is_error(), "NONE is no error");
        ApiError { code, message: message.into() }
    }

    /// An error that its code says all about, for instance because a command was not committed in time.
    #[must_use]
    pub fn bare(code: ErrorCode) -> Self {
        ApiError::new(code, code.message())
    }

    /// No broker has this id.
    #[must_use]
    pub fn not_registered(id: i32) -> Self {
        let message = format!("Broker ID {id} is not currently registered");
        ApiError::new(ErrorCode::BROKER_ID_NOT_REGISTERED, message)
    }

    /// A broker is not forgotten while it votes on the metadata.
    #[must_use]
    pub fn is_voter(id: i32) -> Self {
        let message = format!("Broker {id} is a voter of the metadata log: remove it from the voters first.");
        ApiError::new(ErrorCode::INVALID_REQUEST, message)
    }
}

/// A broker's registration: it was started and has looked at what is on its disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// Node id.
    pub id: i32,
    /// The cluster that its data folder belongs to; none if the folder is fresh.
    pub cluster_id: Option<Uuid>,
    /// The node's identity. It is the id of the original data directory, until a lost Raft log is replaced.
    pub directory: Uuid,
    /// Names the process.
    pub incarnation: Uuid,
    /// How often its data folder was started, this start included; 0 where that is not counted. Of two processes on
    /// one folder the one with the lower number is the older.
    #[serde(default)]
    pub start: u64,
    /// Where it can be reached.
    pub endpoints: Vec<Endpoint>,
    /// Its rack.
    pub rack: Option<String>,
    /// What the process supports.
    pub features: BrokerFeatures,
    /// What its host offers.
    pub capacity: Capacity,
    /// Partitions (topic id, index) of which a repair gave up acknowledged records, and that have other replicas.
    pub lost: Vec<(Uuid, i32)>,
    /// Partitions of which acknowledged records may be missing: they were in memory alone when it crashed, or its disk cannot
    /// read where its log ends.
    #[serde(default)]
    pub unsynced: Vec<(Uuid, i32)>,
    /// Whether there are none. Where a crash left it unknown which there are, this alone says so.
    pub clean: bool,
    /// Whether it goes into service at once: a single node does; in a cluster heartbeats decide.
    pub unfenced: bool,
    /// Its data directories. Empty means one that is online and has the identity's id.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<DirectoryReport>,
    /// The partitions that may lack acknowledged records which the other replicas have on disk.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unverified: Vec<(Uuid, i32)>,
}

/// Settings as a client gives them, by name; a value of none is refused as Kafka does.
pub type GivenSettings = Vec<(String, Option<String>)>;

/// A topic to be created.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    /// Name.
    pub name: String,
    /// Partitions; -1 for the default, and where `assignments` say it.
    pub partitions: i32,
    /// Replicas of each; -1 for the default, and where `assignments` say it.
    pub replication_factor: i16,
    /// Brokers of each partition, by index; empty to let Ringlog place them.
    pub assignments: Vec<(i32, Vec<i32>)>,
    /// Its own settings.
    pub settings: GivenSettings,
}

/// Names a topic to be deleted: by name or by id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicRef {
    /// Its name.
    pub name: Option<String>,
    /// Its id.
    pub id: Option<Uuid>,
}

/// A topic that is to have more partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MorePartitions {
    /// The topic's name.
    pub name: String,
    /// How many it is to have in all.
    pub count: i32,
    /// Brokers of each new partition; none to let Ringlog place them.
    pub assignments: Option<Vec<Vec<i32>>>,
}

/// What settings belong to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ConfigResource {
    /// A topic, by name.
    Topic(String),
    /// All brokers (Kafka's broker resource with an empty name).
    Cluster,
    /// One broker.
    Broker(i32),
}

/// How IncrementalAlterConfigs changes a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AlterOp {
    /// To the value.
    Set,
    /// Back to what it would be without.
    Delete,
    /// The value's elements are added to the list.
    Append,
    /// The value's elements are taken off the list.
    Subtract,
}

/// One change of one setting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingChange {
    /// The option's name.
    pub name: String,
    /// What happens to it.
    pub op: AlterOp,
    /// The value that it happens with; none for [`AlterOp::Delete`].
    pub value: Option<String>,
}

/// How a feature's level may change (KIP-584).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpgradeType {
    /// Only to a higher level.
    Upgrade,
    /// Only to a lower level at which nothing is lost.
    SafeDowngrade,
    /// To a lower level, whatever is lost.
    UnsafeDowngrade,
    /// In a way that this version does not know: it is refused.
    Unknown,
}

/// A feature that is to have another level.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeatureUpdate {
    /// Its name.
    pub name: String,
    /// The level; 0 takes the feature away.
    pub level: i16,
    /// What may happen on the way.
    pub upgrade: UpgradeType,
}

/// A partition whose replicas are to be others (KIP-455).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reassign {
    /// The topic's name.
    pub topic: String,
    /// Index in the topic.
    pub index: i32,
    /// Who is to hold it in the end, the preferred leader first; none to give up what is under way.
    pub replicas: Option<Vec<i32>>,
}

/// A request to the metadata machine. What belongs together is one command and becomes one batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::large_enum_variant, reason = "few commands exist at a time")]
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
        #[serde(default)]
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
        /// Topics by name with indexes of partitions; none for all partitions.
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
    /// Changes ACLs, roles, credentials or quotas.
    AlterSecurity(security::Request),
    /// An operator's change to the balancer's goals or moves.
    AlterBalance(Change),
    /// Starts the next steps of the balancer's plan. It never leaves the active controller.
    #[serde(skip_deserializing)]
    StartMoves(PlannedMoves),
    /// Changes data directories, or moves replicas between them. Each change is decided by itself.
    AlterDirectories(Vec<DirectoryChange>),
    /// Changes the settings of groups. Each group is changed completely or not at all.
    AlterGroupConfigs {
        /// Each group id with its changes.
        groups: Vec<(String, Vec<SettingChange>)>,
        /// Whether a group's other settings are removed, as in AlterConfigs.
        replaces: bool,
        /// Whether the changes are only checked.
        validate_only: bool,
    },
    /// Creates importing topics, or changes their imports.
    AlterImports(import::Change),
    /// A backup has committed a restore point.
    ReportBackup {
        /// The wall clock of the broker that received the report.
        time_ms: i64,
    },
    /// Changes the archives of tiered topics.
    AlterArchives(Vec<ArchiveChange>),
    /// Records the controller's finding, and moves the leaderships of a demoted subject.
    SetHealth(HealthChange),
    /// Compares the logs of partitions that have no leader after a crash.
    CompareLogs {
        /// The broker that has the logs.
        broker: i32,
        /// Its epoch.
        epoch: i64,
        /// At most one for each partition.
        reports: Vec<LogReport>,
    },
    /// Moves partitions between the shards of their brokers.
    MoveShards(Vec<ShardMove>),
    /// Fences these brokers, each with its epoch, in one step. It never leaves the active controller.
    #[serde(skip_deserializing)]
    FenceBrokers(Vec<(i32, i64)>),
    /// Raises the metadata level to the floor, whatever the stopped brokers support. It never leaves the active controller.
    #[serde(skip_deserializing)]
    RaiseToFloor,
}

/// The in-sync replicas that a leader asks for (AlterPartition, KIP-497).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IsrChange {
    /// The topic's id.
    pub topic: Uuid,
    /// Index in the topic.
    pub index: i32,
    /// The epoch in which the asker leads.
    pub leader_epoch: i32,
    /// The version of the partition that it follows from.
    pub partition_epoch: i32,
    /// Who is to be in sync, each with the epoch of the registration of its process (KIP-903).
    pub isr: Vec<(i32, i64)>,
}

impl Command {
    /// Whether it is to be answered as if, but to change nothing.
    #[must_use]
    pub fn validate_only(&self) -> bool {
        match self {
            Command::CreateTopics { validate_only, .. }
            | Command::CreatePartitions { validate_only, .. }
            | Command::AlterConfigs { validate_only, .. }
            | Command::IncrementalAlterConfigs { validate_only, .. }
            | Command::AlterSecurity(security::Request::AlterQuotas { validate_only, .. })
            | Command::AlterGroupConfigs { validate_only, .. }
            | Command::AlterImports(import::Change::Create { validate_only, .. })
            | Command::UpdateFeatures { validate_only, .. } => *validate_only,
            _ => false,
        }
    }

    /// The metadata level from which every broker can decode the command and its reply, if that is above the floor. Below
    /// that level its outcome is not stored, so a retry is decided again.
    pub(crate) fn min_level(&self) -> Option<i16> {
        match self {
            Command::AlterSecurity(security::Request::AlterAccess(_))
            | Command::AlterImports(import::Change::MarkAccess { .. }) => Some(LEVEL_15),
            _ => None,
        }
    }

    /// Whether it is the only command of its batch. The balancer must see the result of one before the next is decided,
    /// and after a raise to the floor the controller must first fence the brokers that have failed.
    pub(crate) fn needs_own_batch(&self) -> bool {
        matches!(self, Command::AlterBalance(_) | Command::StartMoves(_) | Command::RaiseToFloor)
    }

    /// Whether deciding it again changes nothing, so that it needs no stored outcome. A controller submits such commands
    /// before it is registered itself.
    #[must_use]
    pub fn is_idempotent(&self) -> bool {
        matches!(
            self,
            Command::FenceBroker { .. }
                | Command::FenceBrokers(_)
                | Command::UnfenceBroker { .. }
                | Command::StopBroker { .. }
                | Command::RaiseToFloor
        )
    }
}

/// A topic as it was created, or would be.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedTopic {
    /// Its id.
    pub id: Uuid,
    /// How many partitions it has.
    pub partitions: i32,
    /// Replicas of each.
    pub replication_factor: i16,
    /// Its own settings.
    pub settings: Settings,
}

/// What became of one topic of DeleteTopics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTopic {
    /// Its name, if it was given or found.
    pub name: Option<String>,
    /// Its id, if it was given or found.
    pub id: Option<Uuid>,
    /// Done, or why not.
    pub result: Result<(), ApiError>,
}

/// What became of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionResult {
    /// The topic's name.
    pub topic: String,
    /// Index in the topic.
    pub index: i32,
    /// Done, or why not.
    pub result: Result<(), ApiError>,
}

/// The answer to a command; its results are in the order of what was asked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
    /// To any command that was not decided at all: see [`super::decide_all`].
    Refused(ApiError),
    /// To [`Command::AlterSecurity`].
    SecurityAltered(Result<security::Response, ApiError>),
    /// To [`Command::AlterBalance`]: false if it is known to have changed nothing.
    BalanceAltered(Result<bool, ApiError>),
    /// To [`Command::StartMoves`]: the steps that were not out of date.
    MovesStarted(Vec<Step>),
    /// To [`Command::AlterDirectories`].
    DirectoriesAltered(Vec<Result<(), ApiError>>),
    /// To [`Command::AlterGroupConfigs`].
    GroupsAltered(Vec<Result<(), ApiError>>),
    /// To [`Command::AlterImports`].
    ImportsAltered(import::Changed),
    /// To [`Command::ReportBackup`].
    BackupReported(Result<(), ApiError>),
    /// To [`Command::AlterArchives`].
    ArchivesAltered(Vec<Result<(), ErrorCode>>),
    /// To [`Command::CompareLogs`].
    LogsCompared(Result<(), ApiError>),
    /// To [`Command::MoveShards`].
    ShardsMoved,
    /// To [`Command::SetHealth`].
    HealthSet(Result<(), ApiError>),
}
