//! Broker settings of Kafka 3.9 and 4.3 that are not in Ringlog's table. Most tune something that Ringlog does not have,
//! and are ignored. Those that an operator relies on for protection are refused.

use crate::machine::config::security_refusal;

/// Prefixes of whole families that are ignored. No setting that has an effect starts with one.
const IGNORED_PREFIXES: &[&str] = &[
    "add.partitions.to.txn.",
    "alter.log.dirs.",
    "config.providers.",
    "confluent.",
    "controlled.shutdown.",
    "controller.performance.",
    "controller.quota.",
    "delegation.token.",
    "group.consumer.",
    "group.coordinator.",
    "group.share.",
    "group.streams.",
    "internal.metadata.",
    "kafka.metrics.",
    "metadata.log.segment.",
    "password.encoder.",
    "quota.window.",
    "remote.log.",
    "replication.quota.",
    "rlmm.config.",
    "rsm.config.",
    "share.",
    "transaction.",
    "unstable.",
    "zookeeper.",
];

/// The other ignored settings.
pub(super) const IGNORED: &[&str] = &[
    "auto.include.jmx.reporter",
    "broker.id.generation.enable",
    "connection.failed.authentication.delay.ms",
    "connections.max.reauth.ms",
    "control.plane.listener.name",
    "controller.quorum.append.linger.ms",
    "controller.quorum.auto.join.enable",
    "controller.quorum.election.backoff.max.ms",
    "controller.quorum.fetch.max.bytes",
    "controller.quorum.fetch.snapshot.max.bytes",
    "controller.quorum.fetch.timeout.ms",
    "controller.quorum.request.timeout.ms",
    "controller.quorum.retry.backoff.ms",
    "controller.socket.timeout.ms",
    "delete.records.purgatory.purge.interval.requests",
    "early.start.listeners",
    "eligible.leader.replicas.enable",
    "fetch.purgatory.purge.interval.requests",
    "initial.broker.registration.timeout.ms",
    "inter.broker.protocol.version",
    "leader.imbalance.per.broker.percentage",
    "log.cleaner.enable",
    "log.dir.failure.timeout.ms",
    "log.flush.offset.checkpoint.interval.ms",
    "log.flush.start.offset.checkpoint.interval.ms",
    "log.initial.task.delay.ms",
    "log.message.downconversion.enable",
    "log.message.format.version",
    "log.message.timestamp.difference.max.ms",
    "max.request.partition.size.limit",
    "metadata.max.idle.interval.ms",
    "metadata.max.retention.bytes",
    "metadata.max.retention.ms",
    "metrics.num.samples",
    "metrics.recording.level",
    "metrics.sample.window.ms",
    "num.replica.alter.log.dirs.threads",
    "offsets.commit.required.acks",
    "offsets.load.buffer.size",
    "offsets.topic.compression.codec",
    "producer.id.expiration.check.interval.ms",
    "producer.purgatory.purge.interval.requests",
    "queued.max.request.bytes",
    "queued.max.requests",
    "replica.fetch.backoff.ms",
    "replica.fetch.min.bytes",
    "replica.fetch.response.max.bytes",
    "replica.fetch.wait.max.ms",
    "replica.socket.receive.buffer.bytes",
    "replica.socket.timeout.ms",
    "request.timeout.ms",
    "reserved.broker.max.id",
    "server.max.startup.time.ms",
    "socket.connection.setup.timeout.max.ms",
    "socket.connection.setup.timeout.ms",
    "socket.listen.backlog.size",
    "socket.receive.buffer.bytes",
    "socket.send.buffer.bytes",
    "telemetry.max.bytes",
    "transactional.id.expiration.ms",
    "unclean.leader.election.interval.ms",
];

const NO_ACLS: &str = "Ringlog has no ACLs yet, so every client could do everything";
const NO_TLS: &str = "Ringlog has no TLS or SASL yet, so the setting would protect nothing";
const NO_PLUGINS: &str = "Ringlog loads no Java classes, so nothing would be enforced";

/// Refused settings other than `ssl.*` and `sasl.*`: the name, the value that turns the feature off, and the reason.
const REFUSED: &[(&str, &str, &str)] = &[
    ("allow.everyone.if.no.acl.found", "true", NO_ACLS),
    ("alter.config.policy.class.name", "", NO_PLUGINS),
    ("authorizer.class.name", "", NO_ACLS),
    ("client.quota.callback.class", "", NO_PLUGINS),
    ("create.topic.policy.class.name", "", NO_PLUGINS),
    ("delegation.token.master.key", "", NO_TLS),
    ("delegation.token.secret.key", "", NO_TLS),
    (
        "remote.log.storage.system.enable",
        "false",
        "Ringlog has no remote storage, so all records stay on local disks",
    ),
    ("security.inter.broker.protocol", "PLAINTEXT", NO_TLS),
    ("security.protocol", "PLAINTEXT", NO_TLS),
    ("security.providers", "", NO_TLS),
    ("ssl.client.auth", "none", NO_TLS),
    ("super.users", "", NO_ACLS),
];

/// Whether the name is one of these settings.
pub(super) fn is_known(name: &str) -> bool {
    is_ignored(name)
        || REFUSED.iter().any(|(refused, ..)| *refused == name)
        || security_refusal(name).is_some()
}

/// Why a known setting cannot be ignored. The message leaves out the value, which may be a secret.
pub(super) fn refusal(name: &str, value: &str) -> Option<String> {
    if value.is_empty() {
        return None;
    }
    match REFUSED.iter().find(|(refused, ..)| *refused == name) {
        Some((_, off, _)) if off.eq_ignore_ascii_case(value) => None,
        Some((_, _, why)) => Some(format!("{name} is not supported: {why}. Remove it to run without that.")),
        None if is_ignored(name) => None,
        None => security_refusal(name),
    }
}

fn is_ignored(name: &str) -> bool {
    let for_listener = name.strip_prefix("listener.name.").and_then(|rest| rest.split_once('.'));
    let name = for_listener.map_or(name, |(_, setting)| setting);
    IGNORED.contains(&name) || IGNORED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::config::BROKER_OPTIONS;

    #[test]
    fn no_prefix_hides_a_typo_in_a_setting_with_effect() {
        for def in BROKER_OPTIONS {
            assert!(!is_ignored(def.name), "{}", def.name);
        }
    }

    #[test]
    fn security_is_refused_unless_it_is_turned_off() {
        for (name, value, is_refused) in [
            ("authorizer.class.name", "secret", true),
            ("authorizer.class.name", "", false),
            ("super.users", "secret", true),
            ("allow.everyone.if.no.acl.found", "false", true),
            ("ssl.keystore.password", "secret", true),
            ("ssl.client.auth", "required", true),
            ("ssl.client.auth", "none", false),
            ("listener.name.internal.plain.sasl.jaas.config", "secret", true),
            ("delegation.token.secret.key", "secret", true),
            ("delegation.token.max.lifetime.ms", "1", false),
            ("security.inter.broker.protocol", "SASL_SSL", true),
            ("security.inter.broker.protocol", "plaintext", false),
            ("create.topic.policy.class.name", "secret", true),
            ("remote.log.storage.system.enable", "true", true),
            ("zookeeper.ssl.client.enable", "true", false),
        ] {
            assert!(is_known(name), "{name}");
            let refusal = refusal(name, value);
            assert_eq!(refusal.is_some(), is_refused, "{name}={value}");
            assert!(!refusal.unwrap_or_default().replace(name, "").contains("secret"), "{name}");
        }
    }
}
