//! The table of the APIs that Ringlog serves. ApiVersions, dispatch and the table in `docs/reference/protocol.md` come from it.
//!
//! A row names the API's request type and its handler. It compiles only if the request type implements `api::Api`, which
//! holds its access rules.

use crate::access::{Permission, permission};
use crate::alter_backup::AlterBackupRequest;
use crate::balance::{self, AlterBalanceRequest, DescribeBalanceRequest};
use crate::describe_archive::DescribeArchiveRequest;
use crate::describe_compaction::DescribeCompactionRequest;
use crate::describe_latency::DescribeLatencyRequest;
use crate::describe_usage::DescribeUsageRequest;
use crate::exchange::{self, Messages, Steps};
use crate::export::ExportRequest;
use crate::export_metadata::ExportMetadataRequest;
use crate::import::{AlterImportsRequest, DescribeImportsRequest, ImportMessage};
use crate::roles::{AlterAccessRequest, AlterRolesRequest, DescribeRolesRequest};
use crate::scrub::ScrubRequest;
use crate::search_records::SearchRecordsRequest;
use bytes::Bytes;
use kafka_protocol::messages::*;
use ringlog_machine::base::connection::Access;
use ringlog_machine::base::levels::{LEVEL_15, LEVEL_FLOOR};
use ringlog_machine::data_plane::search;
use ringlog_wire::GuardError;
use std::fmt::Write;

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct ApiSpec {
    /// Kafka's API key.
    pub key: i16,
    /// Kafka's name of the API.
    pub name: &'static str,
    /// The lowest served version.
    pub min: i16,
    /// The highest served version.
    pub max: i16,
    /// The lowest version that ApiVersions lists.
    pub advertised_min: i16,
    /// The highest version of Kafka 4.4.
    pub kafka_max: i16,
    /// The first version in the flexible format (KIP-482), if there is one.
    pub flexible_since: Option<i16>,
    /// Whether a request runs alone on its connection.
    pub ordering: Access,
    /// The permissions that a request can need. Empty for an API that is open to every client.
    pub permissions: &'static [Permission],
    /// Whether its requests can appear in the audit log.
    pub is_audited: bool,
    /// For an API that creates or deletes partitions: the first version that can return THROTTLING_QUOTA_EXCEEDED.
    pub refuses_mutations_since: Option<i16>,
    /// Whether the handler's work after its first wait counts against `request_percentage`.
    pub is_handler_timed: bool,
    /// For one of Ringlog's own APIs: a broker serves it if it supports this metadata level.
    pub since_level: i16,
    /// For one of Ringlog's own APIs: the largest request body. The limit of its frame applies too.
    pub body_bytes_max: usize,
    /// The description in `docs/reference/protocol.md`.
    pub purpose: &'static str,
}

/// Starts a row with the versions of Kafka 4.4.
const fn versions(min: i16, max: i16) -> ApiSpec {
    ApiSpec {
        key: -1,
        name: "",
        min,
        max,
        advertised_min: min,
        kafka_max: max,
        flexible_since: None,
        ordering: Access::Shared,
        permissions: &[],
        is_audited: false,
        refuses_mutations_since: None,
        is_handler_timed: true,
        since_level: LEVEL_FLOOR,
        body_bytes_max: balance::REQUEST_BYTES_MAX,
        purpose: "",
    }
}

impl ApiSpec {
    /// Whether `version` is served.
    #[inline]
    pub fn serves(&self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }

    /// Whether Kafka defines it. Ringlog's own APIs have keys from 20,000 on, and ApiVersions does not list them.
    pub const fn is_kafkas(&self) -> bool {
        self.key < 20_000
    }

    /// For an API whose later versions only Kafka's brokers send.
    const fn served_up_to(self, max: i16) -> ApiSpec {
        assert!(max < self.kafka_max);
        ApiSpec { max, ..self }
    }

    const fn advertised_from(self, advertised_min: i16) -> ApiSpec {
        ApiSpec { advertised_min, ..self }
    }

    const fn flexible_since(self, version: i16) -> ApiSpec {
        ApiSpec { flexible_since: Some(version), ..self }
    }

    /// For an API that changes what later requests on the connection must see. Every audited API needs it: a later request
    /// could otherwise overtake one that waits for the audit log.
    const fn exclusive(self) -> ApiSpec {
        ApiSpec { ordering: Access::Exclusive, ..self }
    }

    const fn since_level(self, level: i16) -> ApiSpec {
        ApiSpec { since_level: level, ..self }
    }

    const fn body_bytes_max(self, body_bytes_max: usize) -> ApiSpec {
        ApiSpec { body_bytes_max, ..self }
    }

    /// Completes a row from the API's definition. The assertions fail at compile time.
    const fn of<R: super::Api>(self) -> ApiSpec {
        assert!(self.key == R::KEY, "the row names the request of another API");
        assert!(
            R::AUDIT.is_none() || matches!(self.ordering, Access::Exclusive),
            "an audited API is exclusive"
        );
        let refuses_mutations_since = match R::MUTATION_QUOTA {
            Some(quota) => Some(quota.refuses_since),
            None => None,
        };
        ApiSpec {
            permissions: R::PERMISSIONS,
            is_audited: R::AUDIT.is_some(),
            refuses_mutations_since,
            is_handler_timed: R::IS_HANDLER_TIMED,
            ..self
        }
    }
}

/// Defines [`ApiId`], [`SPECS`], [`Exchange`] and the macro `route!`. A row has the form
/// `key Name(Request) => handler, versions, purpose;`, where the handler's path starts at `shard::handlers`.
macro_rules! apis {
    (
        in_place { $($hot_key:literal $hot:ident($permissions:expr), $hot_versions:expr, $hot_purpose:literal;)* }
        $($key:literal $name:ident($request:ty) => $handler:path, $versions:expr, $purpose:literal;)*
    ) => {
        /// Names a served API. The discriminant is its slot: its index in [`SPECS`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ApiId {
            $($hot,)*
            $($name,)*
        }

        impl ApiId {
            /// The API with this key, if it is served.
            #[inline]
            pub fn from_key(key: i16) -> Option<ApiId> {
                match key {
                    $($hot_key => Some(ApiId::$hot),)*
                    $($key => Some(ApiId::$name),)*
                    _ => None,
                }
            }

            /// The API's row.
            #[inline]
            pub const fn spec(self) -> &'static ApiSpec {
                &SPECS[self as usize]
            }
        }

        /// Every served API.
        pub const SPECS: &[ApiSpec] = &[
            $(ApiSpec {
                key: $hot_key,
                name: stringify!($hot),
                permissions: &$permissions,
                purpose: $hot_purpose,
                ..$hot_versions
            },)*
            $(ApiSpec { key: $key, name: stringify!($name), purpose: $purpose, ..$versions }.of::<$request>(),)*
        ];

        /// A request of any API that has a handler, and later its response. It is an enum to avoid an allocation.
        #[expect(clippy::large_enum_variant, reason = "a box would cost each request an allocation")]
        pub enum Exchange {
            $($name(Messages<$request>),)*
        }

        impl Exchange {
            /// Decodes the body of a request.
            pub fn decode(api: ApiId, version: i16, body: Bytes) -> Result<Exchange, GuardError> {
                let body = &mut exchange::checked_body(api.spec(), version, body)?;
                let decoded = match api {
                    $(ApiId::$hot)|* => unreachable!("{api:?} is decoded in place"),
                    $(ApiId::$name => Messages::decode(body, version, Exchange::$name),)*
                };
                decoded.map_err(|_| exchange::UNDECODABLE)
            }

            /// The messages without their types.
            pub fn steps(&mut self) -> &mut dyn Steps {
                match self {
                    $(Exchange::$name(messages) => messages,)*
                }
            }
        }

        /// Awaits the handler of an authorized `&mut Exchange`, and stores its response. It is a macro because `api` may
        /// not import the handlers.
        #[macro_export]
        macro_rules! route {
            ($call:ident, $exchange:ident) => {
                match $exchange {
                    $(Exchange::$name(messages) => {
                        let response = $handler($call, messages.take_request()).await;
                        messages.set_response(response);
                    })*
                }
            };
        }
    };
}

// Add new rows at the end, whatever their key, so that the slots of `APIS` stay.
apis! {
    // These use the codecs of `ringlog_net`, which borrow the request and write the response in place. The shard checks
    // each of their topics when it looks it up.
    in_place {
        // As in Kafka: older librdkafka takes a broker without version 0 for one without batches (KAFKA-18659).
        0 Produce([permission!(Write on Topic), permission!(Write on TransactionalId)]),
            versions(3, 13).advertised_from(0).flexible_since(9), "append records";
        // Followers replicate over the peer port, so a replica id in the request grants nothing.
        1 Fetch([permission!(Read on Topic)]),
            versions(4, 18).flexible_since(12), "read records, waiting for new ones";
    }
    2 ListOffsets(ListOffsetsRequest) => partitions::list_offsets,
        versions(1, 11).flexible_since(6), "first, last and timestamped offsets";
    3 Metadata(MetadataRequest) => metadata::metadata,
        versions(0, 13).flexible_since(9).exclusive(), "brokers, topics and leaders; creates topics";
    8 OffsetCommit(OffsetCommitRequest) => offsets::offset_commit,
        versions(2, 10).flexible_since(8), "store a group's offsets";
    9 OffsetFetch(OffsetFetchRequest) => offsets::offset_fetch,
        versions(1, 10).flexible_since(6), "read groups' offsets";
    10 FindCoordinator(FindCoordinatorRequest) => groups::find_coordinator,
        versions(0, 6).flexible_since(3).exclusive(), "which broker coordinates a group or a transaction";
    11 JoinGroup(JoinGroupRequest) => groups::join_group,
        versions(0, 9).flexible_since(6), "become a member of a group";
    12 Heartbeat(HeartbeatRequest) => groups::heartbeat,
        versions(0, 4).flexible_since(4), "stay a member";
    13 LeaveGroup(LeaveGroupRequest) => groups::leave_group,
        versions(0, 5).flexible_since(4), "leave a group, or remove its members";
    14 SyncGroup(SyncGroupRequest) => groups::sync_group,
        versions(0, 5).flexible_since(4), "distribute partition assignments";
    15 DescribeGroups(DescribeGroupsRequest) => groups::describe_groups,
        versions(0, 6).flexible_since(5), "state and members of groups";
    16 ListGroups(ListGroupsRequest) => groups::list_groups,
        versions(0, 5).flexible_since(3), "all groups, by state and type";
    18 ApiVersions(ApiVersionsRequest) => metadata::api_versions,
        versions(0, 5).flexible_since(3), "this table";
    19 CreateTopics(CreateTopicsRequest) => admin::create_topics,
        versions(2, 7).flexible_since(5).exclusive(), "create topics";
    20 DeleteTopics(DeleteTopicsRequest) => admin::delete_topics,
        versions(1, 6).flexible_since(4).exclusive(), "delete topics, by name or id";
    21 DeleteRecords(DeleteRecordsRequest) => partitions::delete_records,
        versions(0, 2).flexible_since(2).exclusive(), "delete records below an offset";
    22 InitProducerId(InitProducerIdRequest) => producers::init_producer_id,
        versions(0, 5).flexible_since(2), "an id for an idempotent or transactional producer";
    23 OffsetForLeaderEpoch(OffsetForLeaderEpochRequest) => partitions::offset_for_leader_epoch,
        versions(2, 4).flexible_since(4), "where a leader epoch ends";
    29 DescribeAcls(DescribeAclsRequest) => acls::describe_acls,
        versions(1, 3).flexible_since(2), "list ACLs";
    30 CreateAcls(CreateAclsRequest) => acls::create_acls,
        versions(1, 3).flexible_since(2).exclusive(), "create ACLs";
    31 DeleteAcls(DeleteAclsRequest) => acls::delete_acls,
        versions(1, 3).flexible_since(2).exclusive(), "delete ACLs";
    32 DescribeConfigs(DescribeConfigsRequest) => admin::describe_configs,
        versions(1, 4).flexible_since(4), "settings of topics and brokers";
    33 AlterConfigs(AlterConfigsRequest) => admin::alter_configs,
        versions(0, 2).flexible_since(2).exclusive(), "replace settings";
    34 AlterReplicaLogDirs(AlterReplicaLogDirsRequest) => directories::alter_replica_log_dirs,
        versions(1, 2).flexible_since(2).exclusive(),
        "move replicas between log directories";
    35 DescribeLogDirs(DescribeLogDirsRequest) => directories::describe_log_dirs,
        versions(1, 5).flexible_since(2), "log directory and partition sizes";
    37 CreatePartitions(CreatePartitionsRequest) => admin::create_partitions,
        versions(0, 3).flexible_since(2).exclusive(), "give topics more partitions";
    42 DeleteGroups(DeleteGroupsRequest) => groups::delete_groups,
        versions(0, 3).flexible_since(2).exclusive(), "delete empty groups";
    43 ElectLeaders(ElectLeadersRequest) => cluster::elect_leaders,
        versions(0, 2).flexible_since(2).exclusive(), "elect partitions' leaders";
    44 IncrementalAlterConfigs(IncrementalAlterConfigsRequest) => admin::incremental_alter_configs,
        versions(0, 1).flexible_since(1).exclusive(), "change single settings";
    45 AlterPartitionReassignments(AlterPartitionReassignmentsRequest) => cluster::alter_partition_reassignments,
        versions(0, 1).flexible_since(0).exclusive(),
        "move partitions, and change how many replicas they have";
    46 ListPartitionReassignments(ListPartitionReassignmentsRequest) => cluster::list_partition_reassignments,
        versions(0, 0).flexible_since(0), "partitions that are being moved";
    47 OffsetDelete(OffsetDeleteRequest) => offsets::offset_delete,
        versions(0, 0).exclusive(), "delete a group's offsets";
    55 DescribeQuorum(DescribeQuorumRequest) => cluster::describe_quorum,
        versions(0, 2).flexible_since(0), "the metadata log's leader and voters";
    57 UpdateFeatures(UpdateFeaturesRequest) => cluster::update_features,
        versions(0, 2).flexible_since(0).exclusive(), "change cluster feature levels";
    60 DescribeCluster(DescribeClusterRequest) => metadata::describe_cluster,
        versions(0, 2).flexible_since(0), "brokers and cluster id";
    61 DescribeProducers(DescribeProducersRequest) => partitions::describe_producers,
        versions(0, 0).flexible_since(0), "producers and open transactions of partitions";
    64 UnregisterBroker(UnregisterBrokerRequest) => cluster::unregister_broker,
        versions(0, 0).flexible_since(0).exclusive(), "remove a broker's registration";
    74 ListConfigResources(ListConfigResourcesRequest) => admin::list_config_resources,
        versions(0, 1).flexible_since(0), "list configurable resources";
    75 DescribeTopicPartitions(DescribeTopicPartitionsRequest) => metadata::describe_topic_partitions,
        versions(0, 0).flexible_since(0), "topics and partitions, page by page";
    80 AddRaftVoter(AddRaftVoterRequest) => cluster::add_raft_voter,
        versions(0, 1).flexible_since(0).exclusive(),
        "make a learner of the metadata log a voter";
    81 RemoveRaftVoter(RemoveRaftVoterRequest) => cluster::remove_raft_voter,
        versions(0, 0).flexible_since(0).exclusive(), "make a voter a learner";
    20_000 DescribeBalance(DescribeBalanceRequest) => cluster::describe_balance,
        versions(0, 0).exclusive(), "the balancer's moves and plans";
    20_001 AlterBalance(AlterBalanceRequest) => cluster::alter_balance,
        versions(0, 0).exclusive(),
        "rebalance, decommission, maintenance, moves, replication factors and directories";
    20_002 DescribeCompaction(DescribeCompactionRequest) => partitions::describe_compaction,
        versions(0, 0), "the compaction status of a topic's replicas";
    17 SaslHandshake(SaslHandshakeRequest) => sasl::handshake,
        versions(0, 1).exclusive(), "choose a SASL mechanism";
    36 SaslAuthenticate(SaslAuthenticateRequest) => sasl::authenticate,
        versions(0, 2).flexible_since(2).exclusive(), "authenticate or re-authenticate";
    48 DescribeClientQuotas(DescribeClientQuotasRequest) => acls::describe_client_quotas,
        versions(0, 1).flexible_since(1), "list quotas";
    49 AlterClientQuotas(AlterClientQuotasRequest) => acls::alter_client_quotas,
        versions(0, 1).flexible_since(1).exclusive(), "set and remove quotas";
    50 DescribeUserScramCredentials(DescribeUserScramCredentialsRequest) => acls::describe_user_scram_credentials,
        versions(0, 0).flexible_since(0), "list SCRAM users";
    51 AlterUserScramCredentials(AlterUserScramCredentialsRequest) => acls::alter_user_scram_credentials,
        versions(0, 0).flexible_since(0).exclusive(), "set and delete SCRAM credentials";
    24 AddPartitionsToTxn(AddPartitionsToTxnRequest) => transactions::add_partitions_to_txn,
        versions(0, 5).flexible_since(3).served_up_to(3), "add partitions to a transaction";
    25 AddOffsetsToTxn(AddOffsetsToTxnRequest) => transactions::add_offsets_to_txn,
        versions(0, 4).flexible_since(3), "add a group to a transaction";
    26 EndTxn(EndTxnRequest) => transactions::end_txn,
        versions(0, 5).flexible_since(3), "commit or abort a transaction";
    27 WriteTxnMarkers(WriteTxnMarkersRequest) => transactions::write_txn_markers,
        versions(1, 2).flexible_since(1).exclusive(), "abort a hanging transaction";
    28 TxnOffsetCommit(TxnOffsetCommitRequest) => offsets::txn_offset_commit,
        versions(0, 6).flexible_since(3), "store a group's offsets in a transaction";
    65 DescribeTransactions(DescribeTransactionsRequest) => transactions::describe_transactions,
        versions(0, 0).flexible_since(0), "state and partitions of transactions";
    66 ListTransactions(ListTransactionsRequest) => transactions::list_transactions,
        versions(0, 2).flexible_since(0), "transactional ids, by state, duration and pattern";
    68 ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest) => consumer_groups::heartbeat,
        versions(0, 1).flexible_since(0), "join, stay in or leave a consumer group";
    69 ConsumerGroupDescribe(ConsumerGroupDescribeRequest) => consumer_groups::describe,
        versions(0, 1).flexible_since(0), "state and members of consumer groups";
    76 ShareGroupHeartbeat(ShareGroupHeartbeatRequest) => share_groups::heartbeat,
        versions(1, 1).flexible_since(0), "join, stay in or leave a share group";
    77 ShareGroupDescribe(ShareGroupDescribeRequest) => share_groups::describe,
        versions(1, 1).flexible_since(0), "state and members of share groups";
    78 ShareFetch(ShareFetchRequest) => super::share::fetch,
        versions(1, 2).flexible_since(0), "acquire records, and acknowledge earlier ones";
    79 ShareAcknowledge(ShareAcknowledgeRequest) => super::share::acknowledge,
        versions(1, 2).flexible_since(0), "accept, release, reject or renew acquired records";
    90 DescribeShareGroupOffsets(DescribeShareGroupOffsetsRequest) => share_groups::describe_offsets,
        versions(0, 1).flexible_since(0), "start offsets and lag of share groups";
    91 AlterShareGroupOffsets(AlterShareGroupOffsetsRequest) => share_groups::alter_offsets,
        versions(0, 0).flexible_since(0).exclusive(), "reset a share group's start offsets";
    92 DeleteShareGroupOffsets(DeleteShareGroupOffsetsRequest) => share_groups::delete_offsets,
        versions(0, 0).flexible_since(0).exclusive(), "delete a share group's state for topics";
    20_003 Import(ImportMessage) => import::import,
        versions(0, 0).body_bytes_max(usize::MAX), "append batches at their original offsets";
    // The limit allows one request that opens 100,000 topics.
    20_004 AlterImports(AlterImportsRequest) => import::alter,
        versions(0, 0).body_bytes_max(8 << 20).exclusive(), "begin, change and finish imports";
    20_005 DescribeImports(DescribeImportsRequest) => import::describe,
        versions(0, 0).body_bytes_max(256 << 10), "the state of imports";
    20_006 Export(ExportRequest) => export::export,
        versions(0, 0), "read batches for a backup";
    20_007 ExportMetadata(ExportMetadataRequest) => export::metadata,
        versions(0, 0).exclusive(), "read the metadata for a backup";
    20_008 AlterBackup(AlterBackupRequest) => export::alter,
        versions(0, 0).exclusive(), "hold commits, report a backup, restore credentials";
    20_009 SearchRecords(SearchRecordsRequest) => search::search,
        versions(0, 0).body_bytes_max(search::REQUEST_BYTES_MAX), "find records in a partition";
    20_010 DescribeLatency(DescribeLatencyRequest) => latency::describe,
        versions(0, 0).exclusive(), "request latencies by stage, and background work";
    20_011 DescribeArchive(DescribeArchiveRequest) => archive::describe,
        versions(0, 0).exclusive(), "the object store and the archives of tiered topics";
    94 UnregisterController(UnregisterControllerRequest) => cluster::unregister_controller,
        versions(0, 0).flexible_since(0).exclusive(), "confirm that a node no longer votes";
    20_012 Scrub(ScrubRequest) => directories::scrub,
        versions(0, 0).exclusive(), "verify the stored records of a broker";
    88 StreamsGroupHeartbeat(StreamsGroupHeartbeatRequest) => streams_groups::heartbeat,
        versions(0, 1).flexible_since(0), "join, stay in or leave a streams group; creates its internal topics";
    89 StreamsGroupDescribe(StreamsGroupDescribeRequest) => streams_groups::describe,
        versions(0, 1).flexible_since(0), "state, topology and members of streams groups";
    20_013 DescribeRoles(DescribeRolesRequest) => acls::describe_roles,
        versions(0, 0), "list roles and their members";
    20_014 AlterRoles(AlterRolesRequest) => acls::alter_roles,
        versions(0, 0).body_bytes_max(4 << 20).exclusive(), "create, change and delete roles";
    20_015 AlterAccess(AlterAccessRequest) => acls::alter_access,
        versions(0, 0).since_level(LEVEL_15).body_bytes_max(8 << 20).exclusive(), "change roles and ACLs at once";
    20_016 DescribeUsage(DescribeUsageRequest) => usage::describe,
        versions(0, 0).since_level(LEVEL_15).exclusive(), "the traffic and cost of clients and topics";
}

/// The slot of the API with this key, if it is served.
#[must_use]
pub fn slot_of(key: i16) -> Option<usize> {
    ApiId::from_key(key).map(|api| api as usize)
}

/// Work that is timed like a request although no client sends it. Its slots follow those of the APIs.
const INTERNAL_WORK: [&str; 4] = ["(replica)", "(metadata)", "(raft)", "(failover)"];
/// The slot of records that a leader sends to this broker.
pub const REPLICA_SLOT: usize = SPECS.len();
/// The slot of metadata changes that this broker's clients request.
pub const METADATA_SLOT: usize = SPECS.len() + 1;
/// The slot of metadata log entries that this broker proposes as the controller.
pub const RAFT_SLOT: usize = SPECS.len() + 2;
/// The slot of failovers: this broker, as the controller, fences a broker whose heartbeats have stopped.
pub const FAILOVER_SLOT: usize = SPECS.len() + 3;

/// The name of the API or the internal work in this slot.
#[must_use]
pub fn slot_name(slot: usize) -> &'static str {
    SPECS.get(slot).map_or_else(|| INTERNAL_WORK[slot - SPECS.len()], |api| api.name)
}

/// The rows of Kafka's APIs.
pub(crate) fn kafka_specs() -> impl Iterator<Item = &'static ApiSpec> {
    SPECS.iter().filter(|api| api.is_kafkas())
}

/// The same by ascending key.
fn by_key() -> Vec<&'static ApiSpec> {
    let mut apis: Vec<_> = kafka_specs().collect();
    apis.sort_by_key(|api| api.key);
    apis
}

/// The table as `docs/reference/protocol.md` shows it.
#[must_use]
pub fn markdown() -> String {
    let mut text = String::from(
        "| Key | API | Versions | Kafka 4.4 | Flexible from | For |\n| --- | --- | --- | --- | --- | --- |\n",
    );
    for api in by_key() {
        let versions = if api.advertised_min == api.min {
            format!("{}–{}", api.min, api.max)
        } else {
            format!("{}–{} (advertised from {})", api.min, api.max, api.advertised_min)
        };
        let kafka =
            if api.kafka_max == api.max { "same".to_owned() } else { format!("–{}", api.kafka_max) };
        let flexible = api.flexible_since.map_or("none".to_owned(), |version| version.to_string());
        writeln!(
            text,
            "| {} | {} | {versions} | {kafka} | {flexible} | {} |",
            api.key, api.name, api.purpose
        )
        .expect("writing to a String does not fail");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_net::guard;

    #[test]
    fn the_guard_serves_the_same() {
        let here: Vec<_> = by_key().iter().map(|api| (api.key, api.name, api.min, api.max)).collect();
        let there: Vec<_> = guard::served().map(|api| (api.key, api.name, api.min, api.max)).collect();
        assert_eq!(here, there);
        for api in SPECS {
            for version in api.min..=api.max {
                let flexible = api.flexible_since.is_some_and(|since| version >= since);
                assert_eq!(guard::is_flexible(api.key, version), flexible, "{} {version}", api.name);
            }
        }
    }

    #[test]
    fn every_api_declares_an_access_rule() {
        let open: Vec<&str> =
            SPECS.iter().filter(|api| api.permissions.is_empty()).map(|api| api.name).collect();
        assert_eq!(
            open,
            ["ApiVersions", "DescribeCluster", "SaslHandshake", "SaslAuthenticate"],
            "only these need no permission in Kafka"
        );
    }

    #[test]
    fn what_changes_metadata_is_exclusive() {
        let exclusive: Vec<i16> =
            by_key().iter().filter(|api| api.ordering == Access::Exclusive).map(|api| api.key).collect();
        assert_eq!(
            exclusive,
            [
                3, 10, 17, 19, 20, 21, 27, 30, 31, 33, 34, 36, 37, 42, 43, 44, 45, 47, 49, 51, 57, 64, 80,
                81, 91, 92, 94
            ]
        );
    }

    /// `RINGLOG_BLESS=1` rewrites the table in the document.
    #[test]
    fn the_document_shows_this_table() {
        const BEGIN: &str = "<!-- table: made from src/api/table.rs -->\n";
        const END: &str = "<!-- end of table -->\n";
        let path = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/protocol.md");
        let text = std::fs::read_to_string(&path).expect("docs/reference/protocol.md is there");
        let (before, rest) = text.split_once(BEGIN).expect("the document marks where the table begins");
        let (_, after) = rest.split_once(END).expect("the document marks where the table ends");
        let right = format!("{before}{BEGIN}{}{END}{after}", markdown());
        if std::env::var_os("RINGLOG_BLESS").is_some() {
            std::fs::write(&path, &right).expect("docs/reference/protocol.md can be written");
        }
        assert!(
            text == right || std::env::var_os("RINGLOG_BLESS").is_some(),
            "docs/reference/protocol.md differs from src/api/table.rs; RINGLOG_BLESS=1 cargo test rewrites it"
        );
    }
}
