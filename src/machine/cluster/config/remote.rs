//! The settings of tiered storage.

use super::layers::{Layers, Settings, TopicLayers};
use super::option::{Kind, OptionDef, Unit, parse_bool};
use super::table::{Value, settings};
use super::{CleanupPolicy, TopicConfig};
use Kind::{Boolean, Int, Long};
use Unit::{Bytes, Milliseconds};

/// The topic setting that enables tiering.
pub const REMOTE_STORAGE: &str = "remote.storage.enable";
/// The value of `local.retention.*` that stands for `retention.*`.
const AS_RETENTION: i64 = -2;
const LONG_MAX: &str = "9223372036854775807";

const fn text(name: &'static str, default: &'static str, doc: &'static str) -> OptionDef {
    OptionDef::new(name, Kind::String, default, doc)
}

const fn dynamic(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> OptionDef {
    OptionDef::new(name, kind, default, doc).dynamic()
}

settings! {
    /// The broker options of tiered storage.
    pub const REMOTE_OPTIONS;
    /// Their parsed values.
    pub struct RemoteConfig {}
    pub fn resolve(Layers<'_>);

    OptionDef::new("remote.log.storage.system.enable", Boolean, "false",
        "Whether the broker uses the object store at ringlog.remote.url. Tiered topics need it on every broker.")
        => is_enabled: bool,
    text("ringlog.remote.url", "",
        "The object store, which all brokers share: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///PATH.").null()
        => url: Option<String>,
    text("ringlog.remote.endpoint", "", "The URL of the store's server, unless it is the cloud's own.").null()
        => endpoint: Option<String>,
    text("ringlog.remote.region", "", "The region of the S3 bucket.").null()
        => region: Option<String>,
    text("ringlog.remote.credentials", "env",
        "Where the store's credentials come from: env, file:PATH or role. A file is read again when it changes.")
        => credentials: String,
    text("ringlog.remote.ca.file", "", "A PEM file with the CA certificates of the store's server.").null()
        => ca_file: Option<String>,
    text("ringlog.remote.addressing", "auto", "Whether S3 requests name the bucket in the path or in a virtual host name.")
        .one_of(&["auto", "path", "virtual"])
        => addressing: String,
    text("ringlog.remote.checksum", "auto",
        "The checksum with which the S3 server verifies uploads. \"auto\" uses crc64 if the server verifies it, else md5.")
        .one_of(&["auto", "crc64", "md5"])
        => checksum: String,
    OptionDef::new("ringlog.remote.cache.bytes", Long, "-1",
        "The broker's memory for reading archived records; -1 or 0 for 1/16 of its total. Uploads use the same amount again.")
        .unit(Bytes).at_least(-1)
        => cache_bytes: Option<u64> = Value::positive,
    dynamic("ringlog.remote.upload.interval.ms", Int, "600000",
        "How long records wait for an upload, unless 32 MiB have accumulated or local retention is due.")
        .unit(Milliseconds).at_least(1)
        => upload_interval_ms: u64,
    dynamic("ringlog.remote.delete.delay.ms", Long, "3600000",
        "How long objects stay in the store after they have expired or their topic was deleted.")
        .unit(Milliseconds).at_least(0) => delete_delay_ms: u64,
    dynamic("log.local.retention.bytes", Long, "-2", "Default of a topic's local.retention.bytes.")
        .unit(Bytes).at_least(-2),
    dynamic("log.local.retention.ms", Long, "-2", "Default of a topic's local.retention.ms.")
        .unit(Milliseconds).at_least(-2),
    dynamic("remote.fetch.max.wait.ms", Int, "500", "How long a fetch waits for archived records to be downloaded.")
        .unit(Milliseconds).at_least(1)
        => fetch_wait_ms_max: u64,
    dynamic("remote.list.offsets.request.timeout.ms", Long, "30000",
        "How long ListOffsets waits for the object store, unless the request has a timeout.")
        .unit(Milliseconds).at_least(1)
        => list_offsets_timeout_ms: u64,
    dynamic("remote.log.manager.copy.max.bytes.per.second", Long, LONG_MAX, "The broker's limit for uploads.")
        .at_least(1)
        => copy_bytes_per_second: Option<u64> = Value::below_max,
    dynamic("remote.log.manager.fetch.max.bytes.per.second", Long, LONG_MAX, "The broker's limit for downloads.")
        .at_least(1)
        => fetch_bytes_per_second: Option<u64> = Value::below_max,
    dynamic("remote.log.manager.copier.thread.pool.size", Int, "10",
        "The most uploads that run at once. A value that is set at runtime is ignored.")
        .at_least(1)
        => copier_threads: usize,
    dynamic("remote.log.manager.expiration.thread.pool.size", Int, "10",
        "The most deletions from the object store that run at once. A value that is set at runtime is ignored.")
        .at_least(1)
        => expiration_threads: usize,
    dynamic("remote.log.reader.threads", Int, "10",
        "The most downloads that run at once. A value that is set at runtime is ignored.")
        .at_least(1)
        => reader_threads: usize,
}

/// Whether a topic's settings enable tiering. That setting has no broker default.
pub fn is_tiered(topic: &Settings) -> bool {
    topic.get(REMOTE_STORAGE).and_then(|value| parse_bool(value.trim())) == Some(true)
}

/// A tiered topic is never compacted, because a purged tombstone would revive an archived value. The controller refuses
/// the combination, but does not know the defaults in other brokers' files.
pub(super) fn cleanup_policy(value: Value<TopicLayers<'_>>) -> CleanupPolicy {
    CleanupPolicy {
        delete: value.has("delete"),
        compact: value.has("compact") && !is_tiered(value.layers.topic),
    }
}

pub(super) fn local_retention(value: Value<TopicLayers<'_>>) -> Option<u64> {
    if value.get::<i64>() == AS_RETENTION { total_retention(value).limit() } else { value.limit() }
}

fn total_retention(local: Value<TopicLayers<'_>>) -> Value<TopicLayers<'_>> {
    Value { name: local.name.trim_start_matches("local."), ..local }
}

/// Checks the settings of a tiered topic against each other, by Kafka's rules.
pub(super) fn check_tiered(layers: TopicLayers<'_>) -> Result<(), String> {
    if (Value { name: "cleanup.policy", layers }).has("compact") {
        return Err(format!(
            "A topic with {REMOTE_STORAGE}=true cannot be compacted. Set cleanup.policy=delete."
        ));
    }
    for name in ["local.retention.bytes", "local.retention.ms"] {
        let local = Value { name, layers };
        let total = total_retention(local);
        let [local_limit, total_limit] =
            [local_retention(local), total.limit()].map(|limit| limit.unwrap_or(u64::MAX));
        let rule = if local_limit > total_limit {
            "It cannot keep more than"
        } else if local_limit < total_limit && TopicConfig::remote_copy_disabled(layers) {
            "With remote.log.copy.disable=true, it must be -2 or equal to"
        } else {
            continue;
        };
        let (value, limit) = (local.get::<i64>(), total.get::<i64>());
        return Err(format!(
            "Invalid value {value} for configuration {name}: {rule} {} ({limit})",
            total.name
        ));
    }
    Ok(())
}
