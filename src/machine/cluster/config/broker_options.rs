//! The broker options: those of Kafka's that Ringlog heeds, under Kafka's names and with Kafka's defaults unless
//! the documentation says otherwise, and Ringlog's own.

use super::groups::{ConsumerGroupSettings, DeliverySettings, ShareGroupSettings, StreamsGroupSettings};
use super::option::{Check, Kind, OptionDef, Unit};
use super::quorum::replica_lag_ms;
use super::table::{Value, settings};
use super::topic_options::{CLEANUP_POLICIES, COMPRESSION_TYPES, DURABILITIES, TIMESTAMP_TYPES};
use super::{BalanceMode, Layers, RemoteConfig, TransactionLogConfig};
use crate::cluster::config::peers::Profile;
use crate::cluster::security::overrides::Override;
use Kind::{Boolean, Double, Int, List, Long};
use Unit::{Bytes, Hours, Milliseconds, Minutes};

/// The most that a leader reads of one partition in one turn. It has to fit a replication frame of every version.
const REPLICA_FETCH_BYTES_MAX: u32 = 32 << 20;

const fn new(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> OptionDef {
    OptionDef::new(name, kind, default, doc)
}

settings! {
    /// The general broker options, by subject.
    pub const BROKER_OPTIONS;
    /// The parsed settings of one broker. The quorum's timeouts are as given: `QuorumConfig` has those in effect.
    pub struct BrokerConfig {
        transaction_log: TransactionLogConfig,
        consumer_groups: ConsumerGroupSettings,
        share_groups: ShareGroupSettings,
        streams_groups: StreamsGroupSettings,
        delivery: DeliverySettings,
        remote: RemoteConfig
    }
    pub fn resolve(Layers<'_>);

    // Identity.
    new("node.id", Int, "1", "Id of this broker, unique in the cluster.").at_least(0).flag("--node-id")
        => node_id: i32,
    new("broker.id", Int, "1", "The older name of node.id.").at_least(0).flag("--node-id"),
    new("broker.rack", Kind::String, "", "Rack of this broker. Replicas are spread across racks.").null().flag("--rack")
        => rack: Option<String>,
    new("process.roles", List, "broker,controller",
        "broker,controller for a founding voter, broker for a node that joins. There are no dedicated controllers.")
        .check(Check::EachOf(&["broker", "controller"])),
    new("listeners", List, "PLAINTEXT://127.0.0.1:9092",
        "The client listeners, and the controller listener for other brokers.")
        .flag("--listen"),
    new("advertised.listeners", List, "", "Addresses advertised to clients and other brokers; defaults to the listeners.")
        .null().flag("--advertise"),
    new("log.dirs", List, "./ringlog-data", "The data directories, one for each drive, in any order.").flag("--data-dir"),
    new("cordoned.log.dirs", List, "",
        "Data directories that get no new partitions and keep those that they have; * for the whole broker.")
        .per_broker(),
    // The cluster's metadata.
    new("ringlog.raft.profile", Kind::String, "lan",
        "The timing profile, which sets the failure detection intervals: lan for one data centre, dev for machines that \
         stall, wan for several regions.")
        .one_of(&["lan", "dev", "wan"])
        => raft_profile: Profile = |value| value.text().and_then(Profile::named).expect("the value passed its check"),
    new("ringlog.raft.heartbeat.ms", Int, "",
        "Interval of the Raft leader's heartbeats; defaults to the timing profile's value.")
        .null().unit(Milliseconds).at_least(10)
        => raft_heartbeat_ms: Option<u64>,
    new("controller.quorum.election.timeout.ms", Int, "",
        "Time without a message from the Raft leader after which a voter starts an election; defaults to the timing \
         profile's value.")
        .null().unit(Milliseconds).at_least(0)
        => raft_election_ms: Option<u64>,
    new("ringlog.raft.proof.delay.ms", Int, "",
        "Maximum random delay before a voter starts an election once it knows that the leader's process has exited; \
         defaults to the timing profile's value.")
        .null().unit(Milliseconds).at_least(0)
        => raft_proof_delay_ms: Option<u64>,
    new("ringlog.raft.stall.ms", Int, "",
        "The Raft leader transfers leadership if a disk write takes longer than this; defaults to the timing profile's \
         value.")
        .null().unit(Milliseconds).at_least(1)
        => raft_stall_ms: Option<u64>,
    new("ringlog.raft.count.ms", Int, "",
        "Interval at which the run counter grows, by which peers detect a stale copy of the data directory; defaults to \
         the timing profile's value.")
        .null().unit(Milliseconds).at_least(100)
        => raft_count_ms: Option<u64>,
    new("ringlog.raft.grace.ms", Int, "",
        "How long a starting broker waits for all voters before it proceeds with those that responded; defaults to the \
         timing profile's value.")
        .null().unit(Milliseconds).at_least(20)
        => raft_grace_ms: Option<u64>,
    new("ringlog.raft.stream.ms", Int, "",
        "A snapshot transfer fails after this time without progress; defaults to the timing profile's value.")
        .null().unit(Milliseconds).at_least(100)
        => raft_stream_ms: Option<u64>,
    new("broker.heartbeat.interval.ms", Int, "",
        "Interval of a broker's heartbeats to the controller; defaults to the timing profile's value.")
        .null().unit(Milliseconds).at_least(1)
        => broker_heartbeat_ms: Option<u64>,
    new("broker.session.timeout.ms", Int, "",
        "The controller fences a broker after this time without a heartbeat; defaults to the timing profile's value. It \
         is raised to two election timeouts plus a heartbeat.")
        .null().unit(Milliseconds).at_least(1)
        => broker_session_ms: Option<u64>,
    new("ringlog.node.id.wait.ms", Int, "20000",
        "How long a starting broker waits for the session of a process with the same node id and another data directory \
         to expire.")
        .unit(Milliseconds).at_least(0)
        => node_id_wait_ms: u64,
    new("metadata.log.dir", Kind::String, "",
        "Directory of the metadata log and its snapshots; defaults to the data directory.")
        .null()
        => metadata_log_dir: Option<String>,
    new("ringlog.replace.metadata.log", Kind::String, "",
        "Gives up the lost metadata log with this id, which the refusal to start names. A broker with several data \
         directories then rejoins its cluster, and keeps their replicas.")
        => replace_metadata_log: String,
    new("metadata.log.max.record.bytes.between.snapshots", Long, "20971520",
        "Bytes of the metadata log after which a snapshot is taken. Less than 64 KiB counts as 64 KiB.")
        .unit(Bytes).at_least(1)
        => metadata_snapshot_bytes: u64,
    new("metadata.log.max.snapshot.interval.ms", Long, "3600000",
        "Maximum time from a metadata change to the next snapshot; 0 for no limit.")
        .unit(Milliseconds).at_least(0)
        => metadata_snapshot_interval_ms: Option<u64> = Value::positive,
    // Topics.
    new("auto.create.topics.enable", Boolean, "true", "Whether a Metadata request for an unknown topic creates it.")
        => auto_create_topics: bool,
    new("delete.topic.enable", Boolean, "true", "Whether topics can be deleted.")
        => delete_topics: bool,
    new("num.partitions", Int, "1", "Default partition count of new topics.").at_least(1)
        => num_partitions: i32,
    new("default.replication.factor", Int, "1",
        "Default replication factor of new topics. If unset, it is 3 in a cluster of three or more brokers.")
        .between(1, 32_767)
        => default_replication_factor: i16,
    new("min.insync.replicas", Int, "1",
        "Default of the topic setting of this name. If unset, it is 2 for three or more replicas, else 1; Kafka's \
         default is 1.")
        .at_least(1).agreed(),
    new("unclean.leader.election.enable", Boolean, "false", "Default of the topic setting of this name.").dynamic(),
    // The log: defaults of topic options.
    new("compression.type", Kind::String, "producer", "Default of the topic setting of this name.")
        .one_of(COMPRESSION_TYPES).dynamic(),
    new("compression.gzip.level", Int, "-1", "Default of the topic setting of this name.")
        .check(Check::GzipLevel).dynamic(),
    new("compression.lz4.level", Int, "9", "Default of the topic setting of this name.").between(1, 17).dynamic(),
    new("compression.zstd.level", Int, "3", "Default of the topic setting of this name.").between(-131_072, 22).dynamic(),
    new("log.cleaner.delete.retention.ms", Long, "86400000", "Default of delete.retention.ms.")
        .unit(Milliseconds).at_least(0).dynamic(),
    new("log.cleaner.max.compaction.lag.ms", Long, "9223372036854775807", "Default of max.compaction.lag.ms.")
        .unit(Milliseconds).at_least(1).dynamic(),
    new("log.cleaner.min.cleanable.ratio", Double, "0.5", "Default of min.cleanable.dirty.ratio.").between(0, 1).dynamic(),
    new("log.cleaner.min.compaction.lag.ms", Long, "0", "Default of min.compaction.lag.ms.")
        .unit(Milliseconds).at_least(0).dynamic(),
    new("log.cleanup.policy", List, "delete", "Default of cleanup.policy.")
        .check(Check::EachOf(CLEANUP_POLICIES)).dynamic(),
    new("log.flush.interval.messages", Long, "9223372036854775807", "No effect: default of flush.messages.")
        .at_least(1).dynamic().no_effect(),
    new("log.flush.interval.ms", Long, "", "Default of flush.ms; a negative value acts as 0.")
        .null().unit(Milliseconds).dynamic(),
    new("log.flush.scheduler.interval.ms", Long, "9223372036854775807",
        "Default of flush.ms if log.flush.interval.ms is not set.")
        .unit(Milliseconds).at_least(0),
    new("log.index.interval.bytes", Int, "4096", "Default of index.interval.bytes.").unit(Bytes).at_least(0).dynamic(),
    new("log.index.size.max.bytes", Int, "10485760", "Default of segment.index.bytes.").unit(Bytes).at_least(4).dynamic(),
    new("log.message.timestamp.after.max.ms", Long, "3600000", "Default of message.timestamp.after.max.ms.")
        .unit(Milliseconds).at_least(0).dynamic(),
    new("log.message.timestamp.before.max.ms", Long, "9223372036854775807", "Default of message.timestamp.before.max.ms.")
        .unit(Milliseconds).at_least(0).dynamic(),
    new("log.message.timestamp.type", Kind::String, "CreateTime", "Default of message.timestamp.type.")
        .one_of(TIMESTAMP_TYPES).dynamic(),
    new("log.preallocate", Boolean, "false", "No effect: default of preallocate.").dynamic().no_effect(),
    new("log.retention.bytes", Long, "-1", "Default of retention.bytes.").unit(Bytes).dynamic(),
    new("log.retention.check.interval.ms", Long, "300000", "Interval of the retention check.")
        .unit(Milliseconds).at_least(1)
        => retention_check_interval_ms: u64,
    new("log.retention.hours", Int, "168", "Default of retention.ms, in hours.").unit(Hours).check(Check::TimeOrNone),
    new("log.retention.minutes", Int, "", "Default of retention.ms, in minutes; overrides the setting in hours.")
        .null().unit(Minutes).check(Check::TimeOrNone),
    new("log.retention.ms", Long, "", "Default of retention.ms; overrides the settings in minutes and hours.")
        .null().unit(Milliseconds).check(Check::TimeOrNone).dynamic(),
    new("log.roll.hours", Int, "168", "Default of segment.ms, in hours.").unit(Hours).at_least(1),
    new("log.roll.jitter.hours", Int, "0", "Default of segment.jitter.ms, in hours.").unit(Hours).at_least(0),
    new("log.roll.jitter.ms", Long, "", "Default of segment.jitter.ms; overrides the setting in hours.")
        .null().unit(Milliseconds).at_least(0).dynamic(),
    new("log.roll.ms", Long, "", "Default of segment.ms; overrides the setting in hours.")
        .null().unit(Milliseconds).at_least(1).dynamic(),
    new("log.segment.bytes", Int, "1073741824", "Default of segment.bytes.").unit(Bytes).at_least(1024 * 1024).dynamic(),
    new("log.segment.delete.delay.ms", Long, "60000", "No effect: default of file.delete.delay.ms.")
        .unit(Milliseconds).at_least(0).dynamic().no_effect(),
    new("message.max.bytes", Int, "1048588", "Default of max.message.bytes. A value above 100 MiB acts as 100 MiB.")
        .unit(Bytes).at_least(0).dynamic(),
    new("ringlog.durability", Kind::String, "commit", "Default of the topic setting of this name.")
        .one_of(DURABILITIES).dynamic(),
    // Connections and requests.
    new("socket.request.max.bytes", Int, "104857600", "Largest request; a larger one closes the connection.")
        .unit(Bytes).at_least(1)
        => request_max_bytes: u32,
    new("ringlog.request.max.bytes", Int, "8388608",
        "Largest request other than Produce; a larger one closes the connection.")
        .unit(Bytes).at_least(65_536)
        => small_request_max_bytes: u32,
    new("ringlog.search.threads", Int, "-1",
        "Threads that match records for searches. -1 means half the cores, at most 8. 0 disables search.")
        .between(-1, 256)
        => search_threads: Option<u64> = Value::limit,
    new("max.connections", Int, "2147483647", "Maximum number of client connections; further ones are closed at once.")
        .at_least(0).dynamic()
        => max_connections: u32,
    new("max.connections.per.ip", Int, "2147483647", "Maximum number of client connections from one IP address.")
        .at_least(0).dynamic()
        => max_connections_per_ip: u32,
    new("max.connections.per.ip.overrides", Kind::String, "",
        "Limits that replace max.connections.per.ip for single hosts, such as proxy:500,192.0.2.7:0. 0 blocks the host.")
        .dynamic()
        => max_connections_per_ip_overrides: Vec<Override> = Value::overrides,
    new("max.connection.creation.rate", Int, "2147483647",
        "Maximum number of new client connections per second; further ones wait in the listen backlog.")
        .at_least(0).dynamic()
        => max_connection_creation_rate: u32,
    new("connections.max.idle.ms", Long, "600000", "A connection without a request for this long is closed.")
        .unit(Milliseconds)
        => connections_max_idle_ms: Option<u64> = Value::limit,
    new("ringlog.client.read.timeout.ms", Long, "30000",
        "A connection that stalls in the middle of a request for this long is closed.")
        .unit(Milliseconds).at_least(1)
        => client_read_timeout_ms: u64,
    new("ringlog.client.write.timeout.ms", Long, "600000",
        "A connection that reads none of its responses for this long is closed, even without memory pressure.")
        .unit(Milliseconds).at_least(1)
        => client_write_timeout_ms: u64,
    new("ringlog.connection.requests.max", Int, "256",
        "Maximum requests in progress per connection; at the limit its socket is not read.")
        .between(1, 65_536)
        => connection_requests_max: u32,
    new("ringlog.connection.response.bytes.max", Int, "67108864",
        "Maximum unsent response bytes per connection; at the limit its socket is not read.")
        .unit(Bytes).at_least(65_536)
        => connection_response_bytes_max: u32,
    new("max.incremental.fetch.session.cache.slots", Int, "1000",
        "Maximum number of fetch sessions; at the limit the oldest unused one is evicted.")
        .at_least(0)
        => fetch_session_slots: u32,
    new("fetch.max.bytes", Int, "57671680", "Maximum size of a Fetch response, whatever the client allows.")
        .unit(Bytes).at_least(1024)
        => fetch_max_bytes: u32,
    new("ringlog.stall.ms", Long, "1",
        "A shard that is blocked for this long records a stall, which `ringlog latency --stalls` shows.")
        .unit(Milliseconds).at_least(1).dynamic()
        => stall_ms: u64,
    new("ringlog.metrics.cardinality.max", Int, "1000",
        "Most topics, users, and pairs of consumer group and topic that get series of their own in /metrics. The rest is \
         summed up under the label value (other).")
        .at_least(0)
        => metrics_cardinality_max: usize,
    new("ringlog.scrub.interval.ms", Long, "604800000",
        "Each replica's records are read and verified once in this period. With 0, only `ringlog disk scrub` does that.")
        .unit(Milliseconds).at_least(0).dynamic()
        => scrub_interval_ms: u64,
    // Replication.
    new("replica.lag.time.max.ms", Long, "",
        "A follower that has not caught up for this long is removed from the ISR; defaults to 1 s, or 10 s with the dev \
         and wan profiles. Kafka's default is 30 s.")
        .null().unit(Milliseconds).at_least(1)
        => replica_lag_time_max_ms: u64 = replica_lag_ms,
    new("replica.fetch.max.bytes", Int, "1048576",
        "Maximum bytes of one partition sent to a follower before the next partition's turn; a larger batch is sent \
         whole. A value above 32 MiB acts as 32 MiB.")
        .unit(Bytes).at_least(0)
        => replica_fetch_max_bytes: u32 = |value| value.get::<u32>().min(REPLICA_FETCH_BYTES_MAX),
    new("replica.alter.log.dirs.io.max.bytes.per.second", Long, "9223372036854775807",
        "Bytes per second that this broker copies for all moves of replicas between its data directories.")
        .unit(Bytes).at_least(0).dynamic()
        => directory_move_rate: Option<u64> = Value::below_max,
    new("follower.replication.throttled.rate", Long, "9223372036854775807",
        "Bytes per second that this broker receives for the replicas in follower.replication.throttled.replicas. In-sync \
         replicas count towards it, but never wait.")
        .unit(Bytes).at_least(0).dynamic()
        => follower_throttled_rate: Option<u64> = Value::below_max,
    new("leader.replication.throttled.rate", Long, "9223372036854775807",
        "Bytes per second that this broker sends for the replicas in leader.replication.throttled.replicas. In-sync \
         replicas count towards it, but never wait.")
        .unit(Bytes).at_least(0).dynamic()
        => leader_throttled_rate: Option<u64> = Value::below_max,
    new("replica.high.watermark.checkpoint.interval.ms", Long, "5000",
        "Interval at which high watermarks are saved. After a restart, consumers can read up to the saved one at once.")
        .unit(Milliseconds).at_least(1)
        => watermark_interval_ms: u64,
    new("replica.selector.class", Kind::String, "",
        "If set, a consumer with client.rack is redirected to an in-sync replica in its rack.")
        .null().one_of(&["org.apache.kafka.common.replica.RackAwareReplicaSelector"])
        => reads_from_nearest: bool = Value::is_set,
    new("auto.leader.rebalance.enable", Boolean, "true",
        "Whether leadership returns to the preferred replica once it is in sync.")
        => auto_leader_rebalance: bool,
    new("ringlog.leader.racks", List, "", "Default of the topic setting of this name.").agreed(),
    new("leader.imbalance.check.interval.seconds", Long, "300", "Interval of the check for preferred leader elections.")
        .at_least(1)
        => leader_check_interval_ms: u64 = |value| value.get::<u64>().saturating_mul(1_000),
    new("log.dir.failure.timeout.ms", Long, "30000",
        "How long produce requests wait for one of several data directories whose drive completes nothing. They then fail \
         with KAFKA_STORAGE_ERROR.")
        .unit(Milliseconds).at_least(1)
        => directory_timeout_ms: u64,
    new("ringlog.demotion.enable", Boolean, "true",
        "Whether a broker or drive that stays much slower than its peers gives up its leaderships and leaves the ISRs. \
         If false, it is only reported, unless its drive hangs.")
        .dynamic()
        => demotes: bool,
    // The balancer.
    new("ringlog.balance.mode", Kind::String, "",
        "What the controller does by itself: repair moves replicas off dead brokers and full disks and across racks, and \
         full also evens out the load. Defaults to full in a new cluster, and to off in an upgraded one.")
        .null().one_of(&["off", "repair", "full"]).dynamic()
        => balance_mode: Option<BalanceMode> = |value| value.text().map(BalanceMode::from_setting),
    new("ringlog.balance.delay.ms", Long, "30000",
        "How long a broker must have served before it gets its share, and how long a move waits for a fenced target.")
        .unit(Milliseconds).at_least(0).dynamic()
        => balance_delay_ms: u64,
    new("ringlog.balance.dead.timeout.ms", Long, "900000",
        "How long a broker may be fenced before its replicas are copied to other brokers.")
        .unit(Milliseconds).at_least(0).dynamic()
        => balance_dead_timeout_ms: u64,
    new("ringlog.balance.disk.max.percent", Int, "80",
        "Replicas are moved off a disk that is fuller than this, until it is 10 points lower.")
        .between(20, 100).dynamic()
        => balance_disk_percent_max: u64,
    new("ringlog.balance.rest.ms", Long, "1800000",
        "How long a moved partition is not moved again for bytes or traffic, and a cancelled one not at all. Traffic is \
         averaged over a sixth of this time. Balancing also waits this long for a rolling change of racks or capacities.")
        .unit(Milliseconds).at_least(0).dynamic()
        => balance_rest_ms: u64,
    new("ringlog.balance.shard.cpu.percent", Int, "10",
        "Partitions move off a shard with more than its part of the traffic if it uses more CPU than this. 100 turns that off.")
        .between(0, 100).dynamic()
        => balance_shard_cpu_percent: u64,
    // The host.
    new("ringlog.io", Kind::String, "auto",
        "The I/O back end: uring, or portable for epoll and threads. With auto it is uring wherever the host allows that.")
        .one_of(&["auto", "uring", "portable"]),
    // Memory and the write-ahead log of each shard.
    new("ringlog.memory.total.bytes", Long, "0",
        "Memory of the whole broker; 0 means the lower of the host's RAM and the cgroup limit. The defaults of \
         ringlog.memory.bytes, ringlog.budget.* and the shard count shrink to fit.")
        .unit(Bytes).at_least(0)
        => memory_total_bytes: Option<u64> = Value::positive,
    new("ringlog.memory.bytes", Long, "268435456",
        "Cache of recent records per shard, which serves consumers without disk reads.")
        .unit(Bytes).at_least(16 * 1024 * 1024)
        => memory_bytes: u64,
    new("ringlog.cache.backlog.bytes", Long, "-1",
        "Cache of older records per shard, for consumers that are behind; 0 turns it off. With -1 the shards share up to \
         a quarter of the memory total, unless ringlog.memory.bytes is set.")
        .unit(Bytes).at_least(-1)
        => backlog_cache_bytes: u64 = |value| value.limit().unwrap_or(0),
    new("ringlog.budget.produce.bytes", Long, "134217728",
        "Memory per shard for produce requests in progress; at the limit producers' sockets are not read.")
        .unit(Bytes).at_least(1024 * 1024)
        => budget_produce_bytes: u64,
    new("ringlog.budget.response.bytes", Long, "134217728",
        "Memory per shard for unsent responses; at the limit fetches wait.")
        .unit(Bytes).at_least(1024 * 1024)
        => budget_response_bytes: u64,
    new("ringlog.budget.peer.bytes", Long, "67108864",
        "Memory per shard for records in flight to followers, and for replicated records not yet on disk. Each \
         connection gets 1 to 8 MiB of it, or up to an equal share on a long link.")
        .unit(Bytes).at_least(1024 * 1024)
        => budget_peer_bytes: u64,
    new("ringlog.budget.request.bytes", Long, "33554432",
        "Memory per shard for group and metadata requests in progress, separate from the produce budget.")
        .unit(Bytes).at_least(1024 * 1024)
        => budget_request_bytes: u64,
    new("ringlog.budget.decompression.bytes", Long, "83886080",
        "Memory per shard for decompressing batches; a batch that needs more is decompressed alone.")
        .unit(Bytes).at_least(1024 * 1024)
        => budget_decompression_bytes: u64,
    new("wal.max.bytes", Long, "1073741824",
        "Maximum size of each shard's write-ahead log. It bounds recovery time; produce requests wait when it is full. \
         More than 16 shards divide 16 times this size.")
        .unit(Bytes).at_least(16 * 1024 * 1024)
        => wal_max_bytes: u64,
    new("wal.commits.in.flight", Int, "4", "Maximum concurrent writes (group commits) to a shard's write-ahead log.")
        .between(1, 64)
        => wal_commits_in_flight: u32,
    // Idempotent producers.
    new("producer.id.expiration.ms", Int, "86400000",
        "An idempotent producer's state expires after this time without a write.")
        .unit(Milliseconds).at_least(1).dynamic()
        => producer_id_expiration_ms: u64,
    new("ringlog.producer.state.max.bytes", Long, "0",
        "Memory per shard for the state of idempotent producers; at the limit new producers get a retriable error. With \
         0 the shards share an eighth of the memory total, and each gets 16 MiB to 1 GiB.")
        .unit(Bytes).between(0, 2 * 1024 * 1024 * 1024)
        => producer_state_bytes: Option<u64> = Value::positive,
    // Groups and their offsets.
    new("group.initial.rebalance.delay.ms", Int, "3000",
        "How long the first rebalance of an empty group waits for more members.")
        .unit(Milliseconds).at_least(0)
        => group_initial_rebalance_delay_ms: u64,
    new("group.min.session.timeout.ms", Int, "6000", "Shortest session timeout that a group member may request.")
        .unit(Milliseconds).at_least(0)
        => group_min_session_timeout_ms: u64,
    new("group.max.session.timeout.ms", Int, "1800000", "Longest session timeout that a group member may request.")
        .unit(Milliseconds).at_least(0)
        => group_max_session_timeout_ms: u64,
    new("group.max.size", Int, "2147483647", "Maximum number of members in a group.").at_least(1)
        => group_max_size: u32,
    new("offset.metadata.max.bytes", Int, "4096", "Maximum size of the metadata of a committed offset.")
        .unit(Bytes).at_least(0)
        => offset_metadata_max_bytes: u32,
    new("offsets.commit.timeout.ms", Int, "5000",
        "Timeout for a write of the group coordinator (offset commit, deletion, leave, assignment, static member id) to \
         become durable. The request then fails with COORDINATOR_NOT_AVAILABLE, and an OffsetFetch that waits for it with \
         NOT_COORDINATOR; the write may still take effect.")
        .unit(Milliseconds).at_least(1)
        => offsets_commit_timeout_ms: u64,
    new("offsets.retention.check.interval.ms", Long, "600000", "Interval of the check for expired offsets.")
        .unit(Milliseconds).at_least(1)
        => offsets_retention_check_interval_ms: u64,
    new("offsets.retention.minutes", Int, "10080", "How long the offsets of an empty group are kept.")
        .unit(Minutes).at_least(1)
        => offsets_retention_ms: u64 = |value| value.get::<u64>() * 60_000,
    new("offsets.topic.num.partitions", Int, "50",
        "Partition count of __consumer_offsets. Do not change it once that topic exists.")
        .at_least(1)
        => offsets_topic_partitions: i32,
    new("offsets.topic.replication.factor", Int, "",
        "Replication factor of __consumer_offsets; defaults to the number of voters, at most 3, and the balancer grows \
         it to 3 as brokers join.")
        .null().between(1, 32_767)
        => offsets_topic_replication_factor: Option<i16>,
    new("offsets.topic.segment.bytes", Int, "104857600", "segment.bytes of __consumer_offsets.")
        .unit(Bytes).at_least(1024 * 1024)
        => offsets_topic_segment_bytes: u32,
}
