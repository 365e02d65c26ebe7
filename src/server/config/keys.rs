//! The keys that stand for flags of `ringlog start` in a file, in the environment and in `--set`.

use super::listeners;

/// The flags that have a key, each with the key of Kafka's that also sets it.
pub const FLAGS: [(&str, Option<&str>); 19] = [
    ("data-dir", Some("log.dirs")),
    ("listen", Some(listeners::LISTENERS)),
    ("advertise", Some(listeners::ADVERTISED)),
    ("http", None),
    ("node-id", Some("node.id")),
    ("peer-listen", Some(listeners::LISTENERS)),
    ("peer-advertise", Some(listeners::ADVERTISED)),
    ("voters", Some(VOTERS)),
    ("join", Some(BOOTSTRAP_SERVERS)),
    ("rack", Some("broker.rack")),
    ("shards", None),
    ("cores", None),
    ("control-core", None),
    ("log", None),
    ("log-format", None),
    ("ephemeral", None),
    ("bootstrap-user-file", None),
    ("console", None),
    ("registry", None),
];

pub const VOTERS: &str = "controller.quorum.voters";
pub const BOOTSTRAP_SERVERS: &str = "controller.quorum.bootstrap.servers";

/// Ringlog's own key for a flag: `ringlog.control.core` for `--control-core`.
pub fn key(flag: &str) -> String {
    // TOML cannot have both `ringlog.log` and `ringlog.log.format` unquoted.
    let flag = if flag == "log" { "log-level" } else { flag };
    format!("ringlog.{}", flag.replace('-', "."))
}

/// The environment variable for a flag or a key.
pub fn variable(name: &str) -> String {
    let name = name.strip_prefix("ringlog.").unwrap_or(name);
    format!("RINGLOG_{}", name.replace(['-', '.'], "_").to_ascii_uppercase())
}

/// Every key that sets a flag.
pub(super) fn all() -> impl Iterator<Item = String> {
    let kafka = FLAGS.iter().filter_map(|(_, kafka)| *kafka).map(str::to_owned);
    kafka.chain(FLAGS.iter().map(|(flag, _)| key(flag)))
}
