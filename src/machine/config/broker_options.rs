//! The broker options: those of Kafka's that Ringlog heeds, under Kafka's names and with Kafka's defaults unless
//! the documentation says otherwise, and Ringlog's own.

use super::option::{Check, Kind, OptionDef, Unit};
use super::topic_options::{CLEANUP_POLICIES, COMPRESSION_TYPES, DURABILITIES, TIMESTAMP_TYPES};
use Kind::{Boolean, Double, Int, List, Long, String};
use Unit::{Bytes, Hours, Milliseconds, Minutes};

const fn new(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> OptionDef {
    OptionDef::new(name, kind, default, doc)
}

/// Every broker option, by subject.
pub const BROKER_OPTIONS: &[OptionDef] = &[
    // Who this broker is.
    new("node.id", Int, "1", "Number of this broker in its cluster.").at_least(0).flag("--node-id"),
    new("broker.id", Int, "1", "The same as node.id, for tools that ask for the older name.")
        .at_least(0)
        .flag("--node-id"),
    new("broker.rack", String, "", "Rack of this broker: replicas are spread over racks.").null().flag("--rack"),
    new("process.roles", List, "broker,controller", "What this process does.").check(Check::OnlyDefault),
    new("listeners", List, "PLAINTEXT://127.0.0.1:9092", "Where clients connect.").flag("--listen"),
    new("advertised.listeners", List, "", "What clients are told to connect to; without it, the listeners.")
        .null()
        .flag("--advertise"),
    new("log.dirs", List, "./ringlog-data", "The data folder.").flag("--data-dir"),
    new(
        "cordoned.log.dirs",
        List,
        "",
        "With * or the path of its data directory, this broker gets no new partitions and keeps those that it has.",
    )
    .per_broker(),
    // The cluster's metadata.
    new(
        "ringlog.raft.profile",
        String,
        "lan",
        "Intervals for a kind of network: lan for one data centre, dev for machines that stall, wan for several regions.",
    )
    .one_of(&["lan", "dev", "wan"]),
    new("ringlog.raft.heartbeat.ms", Int, "", "Time between a leader's heartbeats to the voters; without it, the profile's.")
        .null()
        .unit(Milliseconds)
        .at_least(10),
    new(
        "controller.quorum.election.timeout.ms",
        Int,
        "",
        "Without word from a leader for so long a voter campaigns; without it, the profile's.",
    )
    .null()
    .unit(Milliseconds)
    .at_least(100),
    new(
        "ringlog.raft.proof.delay.ms",
        Int,
        "",
        "Longest random wait of a voter that has proof that the leader's process is gone; without it, the profile's.",
    )
    .null()
    .unit(Milliseconds)
    .at_least(0),
    new(
        "ringlog.raft.stall.ms",
        Int,
        "",
        "A leader whose disk takes longer for a write hands over; without it, the profile's.",
    )
    .null()
    .unit(Milliseconds)
    .at_least(1),
    new(
        "ringlog.raft.count.ms",
        Int,
        "",
        "Time between two counts in the folder, by which peers know an older copy of it; without it, the profile's.",
    )
    .null()
    .unit(Milliseconds)
    .at_least(100),
    new(
        "ringlog.raft.grace.ms",
        Int,
        "",
        "How long a start waits for all voters before the answers of some are enough; without it, the profile's.",
    )
    .null()
    .unit(Milliseconds)
    .at_least(20),
    new(
        "ringlog.raft.stream.ms",
        Int,
        "",
        "A snapshot on its way to a peer that makes no progress for so long has failed; without it, the profile's.",
    )
    .null()
    .unit(Milliseconds)
    .at_least(100),
    new("broker.heartbeat.interval.ms", Int, "", "Time between a broker's heartbeats to the controller; without it, the profile's.")
        .null()
        .unit(Milliseconds)
        .at_least(10),
    new(
        "broker.session.timeout.ms",
        Int,
        "",
        "A broker that is not heard of for so long is fenced; without it, the profile's. Never less than two election timeouts and a heartbeat.",
    )
    .null()
    .unit(Milliseconds)
    .at_least(100),
    new(
        "ringlog.node.id.wait.ms",
        Int,
        "20000",
        "How long a start waits for the others to miss the process that had its node id on another folder.",
    )
    .unit(Milliseconds)
    .at_least(0),
    new(
        "metadata.log.dir",
        String,
        "",
        "Folder of the metadata's Raft log and snapshots, perhaps on another disk; without it, they are in the data folder.",
    )
    .null(),
    new(
        "metadata.log.max.record.bytes.between.snapshots",
        Long,
        "20971520",
        "Bytes of the metadata log after which a snapshot is taken.",
    )
    .unit(Bytes)
    .at_least(65_536),
    new(
        "metadata.log.max.snapshot.interval.ms",
        Long,
        "3600000",
        "Longest time after a change until a snapshot holds it; 0 for no such limit.",
    )
    .unit(Milliseconds)
    .at_least(0),
    // Topics.
    new("auto.create.topics.enable", Boolean, "true", "Whether asking for a topic that does not exist creates it."),
    new("delete.topic.enable", Boolean, "true", "Whether topics can be deleted."),
    new("num.partitions", Int, "1", "Partitions of a topic that is created without saying how many.").at_least(1),
    new(
        "default.replication.factor",
        Int,
        "1",
        "Replicas of a topic that is created without saying how many.",
    )
    .check(Check::Between(1, 32_767)),
    new(
        "min.insync.replicas",
        Int,
        "1",
        "Default of the topic option of this name. While it is not set, that is 2 for three and more replicas; Kafka's is 1.",
    )
    .at_least(1)
    .agreed(),
    new("unclean.leader.election.enable", Boolean, "false", "Default of the topic option of this name.").dynamic(),
    // The log: defaults of topic options.
    new("compression.type", String, "producer", "Default of the topic option of this name.")
        .one_of(COMPRESSION_TYPES)
        .dynamic(),
    new("compression.gzip.level", Int, "-1", "Default of the topic option of this name.")
        .check(Check::GzipLevel)
        .dynamic(),
    new("compression.lz4.level", Int, "9", "Default of the topic option of this name.")
        .check(Check::Between(1, 17))
        .dynamic(),
    new("compression.zstd.level", Int, "3", "Default of the topic option of this name.")
        .check(Check::Between(-131_072, 22))
        .dynamic(),
    new("log.cleaner.delete.retention.ms", Long, "86400000", "No effect: default of delete.retention.ms.")
        .unit(Milliseconds)
        .at_least(0)
        .dynamic(),
    new("log.cleaner.max.compaction.lag.ms", Long, "9223372036854775807", "No effect: default of max.compaction.lag.ms.")
        .unit(Milliseconds)
        .at_least(1)
        .dynamic(),
    new("log.cleaner.min.cleanable.ratio", Double, "0.5", "No effect: default of min.cleanable.dirty.ratio.")
        .check(Check::Between(0, 1))
        .dynamic(),
    new("log.cleaner.min.compaction.lag.ms", Long, "0", "No effect: default of min.compaction.lag.ms.")
        .unit(Milliseconds)
        .at_least(0)
        .dynamic(),
    new("log.cleanup.policy", List, "delete", "Default of cleanup.policy.")
        .check(Check::EachOf(CLEANUP_POLICIES))
        .dynamic(),
    new("log.flush.interval.messages", Long, "9223372036854775807", "No effect: default of flush.messages.")
        .at_least(1)
        .dynamic(),
    new("log.flush.interval.ms", Long, "", "Default of flush.ms; a negative value acts as 0.").null().unit(Milliseconds).dynamic(),
    new(
        "log.flush.scheduler.interval.ms",
        Long,
        "9223372036854775807",
        "Default of flush.ms where log.flush.interval.ms is not set.",
    )
    .unit(Milliseconds)
    .at_least(0),
    new("log.index.interval.bytes", Int, "4096", "Default of index.interval.bytes.")
        .unit(Bytes)
        .at_least(0)
        .dynamic(),
    new("log.index.size.max.bytes", Int, "10485760", "Default of segment.index.bytes.")
        .unit(Bytes)
        .at_least(4)
        .dynamic(),
    new(
        "log.message.timestamp.after.max.ms",
        Long,
        "3600000",
        "Default of message.timestamp.after.max.ms.",
    )
    .unit(Milliseconds)
    .at_least(0)
    .dynamic(),
    new(
        "log.message.timestamp.before.max.ms",
        Long,
        "9223372036854775807",
        "Default of message.timestamp.before.max.ms.",
    )
    .unit(Milliseconds)
    .at_least(0)
    .dynamic(),
    new("log.message.timestamp.type", String, "CreateTime", "Default of message.timestamp.type.")
        .one_of(TIMESTAMP_TYPES)
        .dynamic(),
    new("log.preallocate", Boolean, "false", "No effect: default of preallocate.").dynamic(),
    new("log.retention.bytes", Long, "-1", "Default of retention.bytes.").unit(Bytes).dynamic(),
    new("log.retention.check.interval.ms", Long, "300000", "Time between two looks for segments to delete.")
        .unit(Milliseconds)
        .at_least(1),
    new("log.retention.hours", Int, "168", "Default of retention.ms, in hours.").unit(Hours).check(Check::TimeOrNone),
    new("log.retention.minutes", Int, "", "Default of retention.ms, in minutes; before the hours.")
        .null()
        .unit(Minutes)
        .check(Check::TimeOrNone),
    new("log.retention.ms", Long, "", "Default of retention.ms; before the minutes and hours.")
        .null()
        .unit(Milliseconds)
        .check(Check::TimeOrNone)
        .dynamic(),
    new("log.roll.hours", Int, "168", "Default of segment.ms, in hours.").unit(Hours).at_least(1),
    new("log.roll.jitter.hours", Int, "0", "Default of segment.jitter.ms, in hours.").unit(Hours).at_least(0),
    new("log.roll.jitter.ms", Long, "", "Default of segment.jitter.ms; before the hours.")
        .null()
        .unit(Milliseconds)
        .at_least(0)
        .dynamic(),
    new("log.roll.ms", Long, "", "Default of segment.ms; before the hours.")
        .null()
        .unit(Milliseconds)
        .at_least(1)
        .dynamic(),
    new("log.segment.bytes", Int, "1073741824", "Default of segment.bytes.")
        .unit(Bytes)
        .at_least(1024 * 1024)
        .dynamic(),
    new("log.segment.delete.delay.ms", Long, "60000", "No effect: default of file.delete.delay.ms.")
        .unit(Milliseconds)
        .at_least(0)
        .dynamic(),
    new("message.max.bytes", Int, "1048588", "Default of max.message.bytes. A value above 100 MiB acts as 100 MiB.")
        .unit(Bytes)
        .at_least(0)
        .dynamic(),
    new("ringlog.durability", String, "commit", "Default of the topic option of this name.")
        .one_of(DURABILITIES)
        .dynamic(),
    // Connections and requests.
    new("socket.request.max.bytes", Int, "104857600", "Largest request; a larger one closes the connection.")
        .unit(Bytes)
        .at_least(1),
    new(
        "ringlog.request.max.bytes",
        Int,
        "8388608",
        "Largest request of the kinds that carry no records; a larger one closes the connection.",
    )
    .unit(Bytes)
    .at_least(65_536),
    new("max.connections", Int, "2147483647", "Most connections of clients; a further one is closed at once.")
        .at_least(0)
        .dynamic(),
    new("max.connections.per.ip", Int, "2147483647", "Most connections of clients from one address.")
        .at_least(0)
        .dynamic(),
    new("connections.max.idle.ms", Long, "600000", "A connection without a request for this long is closed.")
        .unit(Milliseconds),
    new(
        "ringlog.client.read.timeout.ms",
        Long,
        "30000",
        "A client that has begun a request and sends nothing more of it for this long is closed.",
    )
    .unit(Milliseconds)
    .at_least(1),
    new(
        "ringlog.client.write.timeout.ms",
        Long,
        "600000",
        "A client that reads nothing of its responses for this long is closed, even if no other client needs its memory.",
    )
    .unit(Milliseconds)
    .at_least(1),
    new(
        "ringlog.connection.requests.max",
        Int,
        "256",
        "Requests of one connection in work; beyond it, no more is read from it.",
    )
    .check(Check::Between(1, 65_536)),
    new(
        "ringlog.connection.response.bytes.max",
        Int,
        "67108864",
        "Bytes of answers that one connection has not taken yet; beyond it, no more requests are read from it.",
    )
    .unit(Bytes)
    .at_least(65_536),
    new(
        "max.incremental.fetch.session.cache.slots",
        Int,
        "1000",
        "Fetch sessions kept; beyond it, the oldest unused one makes room.",
    )
    .at_least(0),
    new("fetch.max.bytes", Int, "57671680", "Most bytes that one Fetch answer carries, whatever the client allows.")
        .unit(Bytes)
        .at_least(1024),
    new(
        "ringlog.stall.ms",
        Long,
        "1",
        "A shard that serves nobody for so long notes what it was doing: `ringlog latency --stalls` shows it.",
    )
    .unit(Milliseconds)
    .at_least(1)
    .dynamic(),
    // Replication.
    new(
        "replica.lag.time.max.ms",
        Long,
        "",
        "A follower that has not reached for so long what its leader had is not in sync; without it, the profile's: 1 s, and 10 s for dev and wan. Kafka's default is 30 s.",
    )
    .null()
    .unit(Milliseconds)
    .at_least(100),
    new(
        "replica.fetch.max.bytes",
        Int,
        "1048576",
        "Most bytes sent of one partition to a follower before the next has its turn, but for a larger batch. A value above 32 MiB acts as 32 MiB.",
    )
    .unit(Bytes)
    .at_least(0),
    new(
        "follower.replication.throttled.rate",
        Long,
        "9223372036854775807",
        "Bytes a second that this broker receives for the replicas in follower.replication.throttled.replicas. \
         In-sync replicas count towards it, but never wait.",
    )
    .unit(Bytes)
    .at_least(0)
    .dynamic(),
    new(
        "leader.replication.throttled.rate",
        Long,
        "9223372036854775807",
        "Bytes a second that this broker sends for the replicas in leader.replication.throttled.replicas. \
         In-sync replicas count towards it, but never wait.",
    )
    .unit(Bytes)
    .at_least(0)
    .dynamic(),
    new(
        "replica.high.watermark.checkpoint.interval.ms",
        Long,
        "5000",
        "Between two notes on the disk of how far consumers may read: after a start they read that far at once.",
    )
    .unit(Milliseconds)
    .at_least(1),
    new(
        "replica.selector.class",
        String,
        "",
        "With this one, consumers that say their client.rack are sent to an in-sync replica in it; without, this broker sends nobody away.",
    )
    .null()
    .one_of(&["org.apache.kafka.common.replica.RackAwareReplicaSelector"]),
    new(
        "auto.leader.rebalance.enable",
        Boolean,
        "true",
        "Whether partitions go back to the first of their replicas when that has returned and is in sync.",
    ),
    new(
        "leader.imbalance.check.interval.seconds",
        Long,
        "300",
        "Between two looks at which partitions could go back to the first of their replicas.",
    )
    .at_least(1),
    // Memory and the write-ahead log of each shard.
    new(
        "ringlog.memory.total.bytes",
        Long,
        "0",
        "Memory of the whole broker; with 0, the lower of the host's RAM and the cgroup's limit. Where the defaults of ringlog.memory.bytes and ringlog.budget.* do not fit into it, they shrink, and so does the default number of shards.",
    )
    .unit(Bytes)
    .at_least(0),
    new(
        "ringlog.memory.bytes",
        Long,
        "268435456",
        "Memory of each shard for recent records: what consumers read without touching the disk.",
    )
    .unit(Bytes)
    .at_least(16 * 1024 * 1024),
    new(
        "ringlog.budget.produce.bytes",
        Long,
        "134217728",
        "Bytes of produce requests in work on each shard; beyond it, producers' sockets are not read.",
    )
    .unit(Bytes)
    .at_least(1024 * 1024),
    new(
        "ringlog.budget.response.bytes",
        Long,
        "134217728",
        "Bytes of answers not yet sent on each shard; beyond it, fetches wait.",
    )
    .unit(Bytes)
    .at_least(1024 * 1024),
    new(
        "ringlog.budget.peer.bytes",
        Long,
        "67108864",
        "Bytes of records under way from each shard to its followers, and of those that it follows and its disk does not have yet; each connection has 1 MiB of it at least, and 8 MiB at most.",
    )
    .unit(Bytes)
    .at_least(1024 * 1024),
    new(
        "ringlog.budget.request.bytes",
        Long,
        "33554432",
        "Bytes of group and metadata requests in work on each shard, kept apart from what producers may take.",
    )
    .unit(Bytes)
    .at_least(1024 * 1024),
    new(
        "ringlog.budget.decompression.bytes",
        Long,
        "83886080",
        "Bytes that each shard uses to decompress batches; a batch that needs more is decompressed alone.",
    )
    .unit(Bytes)
    .at_least(1024 * 1024),
    new(
        "wal.max.bytes",
        Long,
        "1073741824",
        "Largest write-ahead log of each shard. It bounds the time of recovery; produce waits when it is full.",
    )
    .unit(Bytes)
    .at_least(16 * 1024 * 1024),
    new("wal.commits.in.flight", Int, "4", "Commits of a shard's write-ahead log that may be on their way at once.")
        .check(Check::Between(1, 64)),
    // Idempotent producers.
    new(
        "producer.id.expiration.ms",
        Int,
        "86400000",
        "A producer's sequence state is forgotten when the producer has written nothing for this long.",
    )
    .unit(Milliseconds)
    .at_least(1)
    .dynamic(),
    // Groups and their offsets.
    new(
        "group.initial.rebalance.delay.ms",
        Int,
        "3000",
        "How long the first rebalance of an empty group waits for more members.",
    )
    .unit(Milliseconds)
    .at_least(0),
    new("group.min.session.timeout.ms", Int, "6000", "Shortest session timeout that a member may ask for.")
        .unit(Milliseconds)
        .at_least(0),
    new("group.max.session.timeout.ms", Int, "1800000", "Longest session timeout that a member may ask for.")
        .unit(Milliseconds)
        .at_least(0),
    new("group.max.size", Int, "2147483647", "Most members of a group.").at_least(1),
    new("offset.metadata.max.bytes", Int, "4096", "Longest metadata text with an offset commit.")
        .unit(Bytes)
        .at_least(0),
    new("offsets.commit.timeout.ms", Int, "5000", "An offset commit (or the deletion of offsets or groups, a member's leaving, an assignment, or a static member's new id) that is not durable by then is refused with COORDINATOR_NOT_AVAILABLE, and a fetch of offsets that waits for it with NOT_COORDINATOR; it may take effect all the same.")
        .unit(Milliseconds)
        .at_least(1),
    new(
        "offsets.retention.check.interval.ms",
        Long,
        "600000",
        "Time between two looks for expired offsets.",
    )
    .unit(Milliseconds)
    .at_least(1),
    new("offsets.retention.minutes", Int, "10080", "How long the offsets of an empty group are kept.")
        .unit(Minutes)
        .at_least(1),
    new("offsets.topic.num.partitions", Int, "50", "Partitions of __consumer_offsets; never change it later.")
        .at_least(1),
    new(
        "offsets.topic.replication.factor",
        Int,
        "",
        "Replicas of __consumer_offsets; without it as many as there are voters, at most 3.",
    )
    .null()
    .check(Check::Between(1, 32_767)),
    new("offsets.topic.segment.bytes", Int, "104857600", "segment.bytes of __consumer_offsets.")
        .unit(Bytes)
        .at_least(1024 * 1024),
];
