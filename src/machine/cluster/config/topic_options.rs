//! The topic options: Kafka 4's, under Kafka's names and with Kafka's defaults, and Ringlog's own.

use super::layers::TopicLayers;
use super::option::{Check, Kind, OptionDef, Unit};
use super::remote::{cleanup_policy, local_retention};
use super::table::{Value, settings};
use super::topic::{
    CleanupPolicy, Compression, Durability, IndexMode, TimestampType, compression, durability, index_mode,
};
use crate::base::limits::MESSAGE_BYTES_MAX;
use Kind::{Boolean, Double, Int, List, Long};
use TimestampType::{CreateTime, LogAppendTime};
use Unit::{Bytes, Milliseconds};

pub(super) const COMPRESSION_TYPES: &[&str] = &["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"];
pub(super) const CLEANUP_POLICIES: &[&str] = &["compact", "delete"];
pub(super) const TIMESTAMP_TYPES: &[&str] = &["CreateTime", "LogAppendTime"];
pub(super) const DURABILITIES: &[&str] = &["commit", "async", "quorum"];

const fn new(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> OptionDef {
    OptionDef::new(name, kind, default, doc).dynamic()
}

settings! {
    /// The topic options, by name.
    pub const TOPIC_OPTIONS;
    /// The parsed settings of one topic on one broker. `None` means no limit.
    pub struct TopicConfig {}
    pub(super) fn from_layers(TopicLayers<'_>);

    new("cleanup.policy", List, "delete",
        "What happens to old records: \"delete\" drops whole segments by time and size, \"compact\" keeps the latest \
         record of every key. Both may be given; an empty list keeps everything.")
        .check(Check::EachOf(CLEANUP_POLICIES)).synonym("log.cleanup.policy")
        => cleanup_policy: CleanupPolicy = cleanup_policy,
    new("compression.gzip.level", Int, "-1",
        "Level used when the broker compresses with gzip; -1 is the codec's own default.")
        .check(Check::GzipLevel).synonym("compression.gzip.level")
        => gzip_level: i32,
    new("compression.lz4.level", Int, "9", "Level used when the broker compresses with lz4.")
        .between(1, 17).synonym("compression.lz4.level")
        => lz4_level: i32,
    new("compression.type", Kind::String, "producer",
        "Codec that batches are stored with. \"producer\" keeps them as the producer sent them and is the fast path; any \
         other value recompresses batches that use another codec.")
        .one_of(COMPRESSION_TYPES).synonym("compression.type")
        => compression: Compression = compression,
    new("compression.zstd.level", Int, "3", "Level used when the broker compresses with zstd.")
        .between(-131_072, 22).synonym("compression.zstd.level")
        => zstd_level: i32,
    new("delete.retention.ms", Long, "86400000",
        "How long a tombstone stays after compaction has removed the values that it deletes. A consumer that reads from \
         the start sees every deletion if it reaches the end within this time.")
        .unit(Milliseconds).at_least(0).synonym("log.cleaner.delete.retention.ms")
        => delete_retention_ms: i64,
    new("file.delete.delay.ms", Long, "60000",
        "No effect: a deleted segment is removed at once; reads in progress keep its file open.")
        .unit(Milliseconds).at_least(0).synonym("log.segment.delete.delay.ms").no_effect(),
    new("flush.messages", Long, "9223372036854775807",
        "No effect: with ringlog.durability=commit every record is synced before it is acknowledged.")
        .at_least(1).synonym("log.flush.interval.messages").no_effect(),
    new("flush.ms", Long, "9223372036854775807",
        "With ringlog.durability=async: how far the disk may lag. While the partition has a record this old that is not \
         on disk, new records are acknowledged only once they are durable. For producers, 0 acts like \
         ringlog.durability=commit, with which this setting has no effect.")
        .unit(Milliseconds).at_least(0).synonym("log.flush.interval.ms")
        => flush_ms: Option<u64> = Value::below_max,
    new("follower.replication.throttled.replicas", List, "",
        "The replicas to which follower.replication.throttled.rate applies: partition:broker pairs, in which the broker \
         is the follower, or * for all.")
        .check(Check::ThrottledReplicas),
    new("index.interval.bytes", Int, "4096", "Minimum bytes of log between two entries of the offset index.")
        .unit(Bytes).at_least(0).synonym("log.index.interval.bytes")
        => index_interval_bytes: u32,
    new("leader.replication.throttled.replicas", List, "",
        "The replicas to which leader.replication.throttled.rate applies: partition:broker pairs, in which the broker is \
         the leader, or * for all.")
        .check(Check::ThrottledReplicas),
    new("local.retention.bytes", Long, "-2",
        "Bytes that a tiered partition keeps on each replica's disk; -1 for no limit, -2 for retention.bytes. Records \
         stay until they are archived.")
        .unit(Bytes).at_least(-2).synonym("log.local.retention.bytes")
        => local_retention_bytes: Option<u64> = local_retention,
    new("local.retention.ms", Long, "-2",
        "How long a tiered partition keeps records on each replica's disk; -1 for no limit, -2 for retention.ms. Records \
         stay until they are archived.")
        .unit(Milliseconds).at_least(-2).synonym("log.local.retention.ms")
        => local_retention_ms: Option<u64> = local_retention,
    new("max.compaction.lag.ms", Long, "9223372036854775807",
        "A record this old is compacted whatever the dirty ratio is, also in an idle partition.")
        .unit(Milliseconds).at_least(1).synonym("log.cleaner.max.compaction.lag.ms")
        => max_compaction_lag_ms: i64,
    new("max.message.bytes", Int, "1048588",
        "Largest record batch that the topic accepts, after compression and with its header. A value above 100 MiB acts \
         as 100 MiB.")
        .unit(Bytes).at_least(0).synonym("message.max.bytes")
        => max_message_bytes: u32 = |value| value.get::<u32>().min(MESSAGE_BYTES_MAX as u32),
    new("message.timestamp.after.max.ms", Long, "3600000",
        "How far a record's timestamp may be ahead of the broker's clock. Ignored with LogAppendTime.")
        .unit(Milliseconds).at_least(0).synonym("log.message.timestamp.after.max.ms")
        => timestamp_after_max_ms: i64,
    new("message.timestamp.before.max.ms", Long, "9223372036854775807",
        "How far a record's timestamp may be behind the broker's clock. Ignored with LogAppendTime.")
        .unit(Milliseconds).at_least(0).synonym("log.message.timestamp.before.max.ms")
        => timestamp_before_max_ms: i64,
    new("message.timestamp.type", Kind::String, "CreateTime",
        "Whether a record carries the producer's time (CreateTime) or the broker's (LogAppendTime).")
        .one_of(TIMESTAMP_TYPES).synonym("log.message.timestamp.type")
        => timestamp_type: TimestampType = |value| if value.has("LogAppendTime") { LogAppendTime } else { CreateTime },
    new("min.cleanable.dirty.ratio", Double, "0.5",
        "A log is compacted once more than this part of its sealed segments has never been.")
        .between(0, 1).synonym("log.cleaner.min.cleanable.ratio")
        => min_dirty_ratio: f64,
    new("min.compaction.lag.ms", Long, "0", "A segment is not compacted before its newest record is this old.")
        .unit(Milliseconds).at_least(0).synonym("log.cleaner.min.compaction.lag.ms")
        => min_compaction_lag_ms: i64,
    new("min.insync.replicas", Int, "1",
        "Minimum in-sync replicas for a write with acks=all to succeed. If unset, it is 2 for three or more replicas, \
         else 1; Kafka's default is 1.")
        .at_least(1).synonym("min.insync.replicas"),
    new("preallocate", Boolean, "false",
        "No effect: Ringlog preallocates segments in steps that grow with the write rate.")
        .synonym("log.preallocate").no_effect(),
    new("remote.log.copy.disable", Boolean, "false",
        "Stops a tiered topic's uploads and local retention. Archived records stay readable. local.retention.ms and \
         local.retention.bytes must be -2, or equal to the topic's retention.")
        => remote_copy_disabled: bool,
    new("remote.log.delete.on.disable", Boolean, "false",
        "Allows turning remote.storage.enable off, which deletes the archived records.")
        => remote_delete_on_disable: bool,
    new("remote.storage.enable", Boolean, "false",
        "Whether the topic is tiered: its records are archived in the object store. Compacted and internal topics \
         cannot be tiered.")
        => remote_storage: bool,
    new("retention.bytes", Long, "-1", "Bytes that a partition keeps; -1 for no limit.")
        .unit(Bytes).synonym("log.retention.bytes")
        => retention_bytes: Option<u64> = Value::limit,
    new("retention.ms", Long, "604800000", "How long a partition keeps records; -1 for no limit.")
        .unit(Milliseconds).at_least(-1).synonym("log.retention.ms")
        => retention_ms: Option<u64> = Value::limit,
    new("ringlog.durability", Kind::String, "commit",
        "When a record is acknowledged. \"commit\": once every in-sync replica has synced it. \"quorum\": the same, but \
         one of three or more in-sync replicas may have it only in memory; the default of clusters created with 0.4.0 or \
         later. \"async\": from memory (flush.ms bounds it), so a crash can lose it. Internal topics use \"quorum\" if \
         that is the broker's default, and otherwise \"commit\".")
        .one_of(DURABILITIES).synonym("ringlog.durability")
        => durability: Durability = durability,
    new("ringlog.leader.racks", List, "",
        "Racks whose brokers should lead the topic's partitions, with equal preference; empty for any. Other replicas lead \
         while those cannot.")
        .synonym("ringlog.leader.racks").listed_if_set(),
    new("ringlog.search.index", Kind::String, "on_demand",
        "When keys are indexed for searches: \"on_demand\" as a search for a key scans them, \"always\" also in the \
         background on every replica. \"off\" deletes the index.")
        .one_of(&["on_demand", "always", "off"]).listed_if_set()
        => search_index: IndexMode = index_mode,
    new("segment.bytes", Int, "1073741824", "Size at which the log rolls to a new segment.")
        .unit(Bytes).at_least(1024 * 1024).synonym("log.segment.bytes")
        => segment_bytes: u32,
    new("segment.index.bytes", Int, "10485760",
        "Maximum size of a segment's index; the log rolls when it is full. An entry is 16 bytes.")
        .unit(Bytes).at_least(4).synonym("log.index.size.max.bytes")
        => segment_index_bytes: u32,
    new("segment.jitter.ms", Long, "0",
        "Maximum random time subtracted from segment.ms, so that partitions do not all roll at once.")
        .unit(Milliseconds).at_least(0).synonym("log.roll.jitter.ms")
        => segment_jitter_ms: u64,
    new("segment.ms", Long, "604800000", "Age at which the log rolls even if the segment is not full.")
        .unit(Milliseconds).at_least(1).synonym("log.roll.ms")
        => segment_ms: u64,
    new("unclean.leader.election.enable", Boolean, "false",
        "Whether an out-of-sync replica may become leader as a last resort, which can lose acknowledged records. \
         Enabling it elects leaders for offline partitions at once.")
        .synonym("unclean.leader.election.enable")
        => unclean_leader_election: bool,
}
