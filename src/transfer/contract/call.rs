//! What a machine requests from its host, and what comes back.

use super::kafka::{
    Access, ConfigChanges, ConfigEntry, EpochEnd, EpochQuery, Fetch, Fetched, GroupOffset, ListOffsets,
    ListedGroup, Metadata, PerPartition, Resource,
};
use crate::access::Step;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::request::QuotaChange;
use ringlog_machine::data_plane::export;
use ringlog_machine::data_plane::import::request as import;
use ringlog_machine::tiered::objects::{StoreError, StoreReply, StoreRequest};
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::InvalidBatches;
use std::fmt;

/// A backup reads the source, a restore writes the destination, and a migration uses both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cluster {
    /// The cluster whose records are read.
    Source,
    /// The cluster that imports records.
    Destination,
}

/// One attempt at an operation.
#[derive(Clone, Debug)]
pub enum Call {
    /// A request to a cluster.
    Cluster(Cluster, Request),
    /// A request to the object store.
    Store(StoreRequest),
}

impl Call {
    /// A request to the source cluster.
    #[must_use]
    pub fn source(request: Request) -> Call {
        Call::Cluster(Cluster::Source, request)
    }

    /// A request to the destination cluster.
    #[must_use]
    pub fn destination(request: Request) -> Call {
        Call::Cluster(Cluster::Destination, request)
    }
}

/// A request to a cluster. It goes to the broker `node`, to the coordinator of `group`, or else to any broker.
#[derive(Clone, Debug)]
pub enum Request {
    /// Returns [`Reply::Import`]. Calls with the same `node` and `lane` are pipelined in order on one connection.
    Import { node: i32, lane: u8, request: import::ImportRequest },
    /// Returns [`Reply::ImportsAltered`].
    AlterImports(import::Change),
    /// Returns [`Reply::Imports`].
    DescribeImports(import::DescribeImports),
    /// Returns [`Reply::Export`]. Reads run concurrently, and never delay other requests.
    Export { node: Option<i32>, request: export::Request },
    /// Returns [`Reply::Metadata`] for these topics, or for all. It never creates a topic.
    Metadata { topics: Option<Vec<String>> },
    /// Returns [`Reply::Brokers`]: how many are registered, including those that are down.
    CountBrokers,
    /// Returns [`Reply::Fetch`].
    Fetch { node: i32, request: Fetch },
    /// Returns [`Reply::Offsets`].
    ListOffsets { node: i32, request: ListOffsets },
    /// OffsetForLeaderEpoch. Returns [`Reply::EpochEnds`].
    EpochEnds { node: i32, partitions: Vec<EpochQuery> },
    /// Returns [`Reply::Configs`].
    DescribeConfigs(Vec<Resource>),
    /// IncrementalAlterConfigs, where `None` deletes a setting. Returns [`Reply::Altered`].
    AlterConfigs(Vec<(Resource, ConfigChanges)>),
    /// Returns [`Reply::Groups`]: those that `node` coordinates.
    ListGroups { node: i32 },
    /// Returns [`Reply::Groups`] without protocol types: those that have settings. Kafka before 4.1 lists none.
    ListConfiguredGroups,
    /// Returns [`Reply::Members`], for a group of any type. An unknown group has no members.
    CountMembers { group: String },
    /// Returns [`Reply::GroupOffsets`]: all committed offsets, or a share group's start offsets. With `require_stable`, a
    /// pending transactional commit fails the call with UNSTABLE_OFFSET_COMMIT.
    FetchOffsets { group: String, is_share: bool, require_stable: bool },
    /// Commits as an administrator, with leader epoch -1, or sets a share group's start offsets. Returns
    /// [`Reply::Altered`].
    CommitOffsets { group: String, is_share: bool, offsets: Vec<GroupOffset> },
    /// Returns [`Reply::Access`].
    DescribeAccess,
    /// Returns [`Reply::Altered`] without items. It fails as a whole if any item is refused.
    ChangeAccess(Step),
    /// Returns [`Reply::Quotas`].
    DescribeQuotas,
    /// Returns [`Reply::Altered`].
    AlterQuotas(Vec<QuotaChange>),
}

/// The response to a [`Call`]. Lists of results have one entry per item of the request, in its order.
#[derive(Clone, Debug)]
pub enum Reply {
    Store(StoreReply),
    /// With what [`find_invalid`](crate::sink::find_invalid) has found in the request.
    Import(import::ImportResponse, Vec<(PartitionKey, InvalidBatches)>),
    ImportsAltered(Vec<Result<import::Run, ApiError>>),
    Imports(import::Described),
    Export(export::Response),
    Metadata(Metadata),
    Brokers(usize),
    Fetch(PerPartition<Fetched>),
    Offsets(PerPartition<i64>),
    EpochEnds(PerPartition<EpochEnd>),
    Configs(Vec<Result<Vec<ConfigEntry>, ApiError>>),
    Altered(Vec<Result<(), ApiError>>),
    Groups(Vec<ListedGroup>),
    Members(usize),
    GroupOffsets(Vec<GroupOffset>),
    Access(Box<Access>),
    /// `unsupported` describes the entries that Ringlog cannot represent.
    Quotas {
        quotas: Vec<QuotaChange>,
        unsupported: Vec<String>,
    },
}

/// The outcome of a call.
pub type CallResult = Result<Reply, CallError>;

/// Why a call failed as a whole.
#[derive(Clone, Debug)]
pub enum CallError {
    /// The broker is unreachable, or its response did not arrive.
    Network(String),
    /// The broker refused the request. UNSUPPORTED_VERSION means that it lacks the API.
    Refused(ApiError),
    /// TLS or the login failed, or the response is malformed. Another attempt would fail too.
    Fatal(String),
    /// The store failed or refused the request.
    Store(StoreError),
}

impl CallError {
    /// Whether the same call may succeed later.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            CallError::Network(_) => true,
            CallError::Refused(error) => super::kafka::is_retriable(error.code),
            CallError::Fatal(_) => false,
            CallError::Store(error) => error.is_retriable(),
        }
    }

    /// The code of a broker's refusal.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            CallError::Refused(error) => Some(error.code),
            _ => None,
        }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CallError::Network(message) | CallError::Fatal(message) => f.write_str(message),
            CallError::Refused(error) => write!(f, "{}: {}", error.code.name(), error.message),
            CallError::Store(error) => write!(f, "{error}"),
        }
    }
}

/// Why a command failed: the cause, and the fix in parentheses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure(pub String);

impl Failure {
    /// A failure with advice.
    #[must_use]
    pub fn new(cause: impl fmt::Display, fix: &str) -> Failure {
        Failure(format!("{cause} ({fix})"))
    }

    /// The failure of a call that was meant to do `action`, such as "read the metadata".
    #[must_use]
    pub fn of_call(action: &str, error: &CallError) -> Failure {
        Failure(format!("cannot {action}: {error}"))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
