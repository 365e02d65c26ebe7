//! Broker settings of Kafka 3.9 and 4.4 that are not in Ringlog's table. Most tune something that Ringlog does not have,
//! and are ignored. Those that an operator relies on for protection are refused.

use crate::cluster::config::without_listener_prefix;

/// Prefixes of whole families that are ignored. No setting that has an effect starts with one, except
/// those of groups, Kerberos and tiered storage: earlier releases accepted any name in those families.
const IGNORED_PREFIXES: &[&str] = &[
    "add.partitions.to.txn.",
    "alter.log.dirs.",
    "config.providers.",
    "confluent.",
    "controlled.shutdown.",
    "controller.performance.",
    "delegation.token.",
    "group.consumer.",
    "group.coordinator.",
    "group.share.",
    "group.streams.",
    "internal.metadata.",
    "kafka.metrics.",
    "metadata.log.segment.",
    "password.encoder.",
    "remote.log.",
    "replication.quota.",
    "rlmm.config.",
    "rsm.config.",
    "sasl.kerberos.",
    "sasl.login.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.client.credentials.",
    "sasl.oauthbearer.jwks.endpoint.retry.",
    "share.",
    "unstable.",
    "zookeeper.",
];

/// The other ignored settings.
pub const IGNORED: &[&str] = &[
    "auto.include.jmx.reporter",
    "broker.id.generation.enable",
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
    "sasl.client.callback.handler.class",
    "sasl.mechanism",
    "sasl.mechanism.controller.protocol",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.jwt.retriever.class",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.scope.claim.name",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.server.max.receive.size",
    "server.max.startup.time.ms",
    "socket.connection.setup.timeout.max.ms",
    "socket.connection.setup.timeout.ms",
    "socket.listen.backlog.size",
    "socket.receive.buffer.bytes",
    "socket.send.buffer.bytes",
    "ssl.allow.dn.changes",
    "ssl.allow.san.changes",
    "telemetry.max.bytes",
    "transaction.abort.timed.out.transaction.cleanup.interval.ms",
    "transaction.state.log.load.buffer.size",
    "transaction.two.phase.commit.enable",
    "unclean.leader.election.interval.ms",
];

const NO_PLUGINS: &str =
    "Ringlog loads no Java classes, so nothing would be enforced. Remove it to run without that";
const NO_POLICY: &str = "Ringlog loads no Java classes, so nothing would be enforced. Remove it, and set the rules as \
                         ringlog.topic.policy.*, such as ringlog.topic.policy.min.replication.factor";
const NO_VALIDATOR: &str = "Ringlog loads no Java classes, so its checks would not run. Remove it, and create users with \
                            `ringlog user` or set sasl.oauthbearer.jwks.endpoint.url";
const NO_PROVIDER: &str = "Ringlog loads no Java classes. Remove it, and give the keys and CAs as PEM files";

/// Refused settings: the name, the values that ask only for what Ringlog does anyway, and the reason with the fix.
const REFUSED: &[(&str, &[&str], &str)] = &[
    ("alter.config.policy.class.name", &[], NO_POLICY),
    ("client.quota.callback.class", &[], NO_PLUGINS),
    ("create.topic.policy.class.name", &[], NO_POLICY),
    (
        "principal.builder.class",
        &["org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"],
        "Ringlog loads no Java classes, so users would get other names than their ACLs have. Remove it, and use \
         ssl.principal.mapping.rules or sasl.oauthbearer.sub.claim.name",
    ),
    (
        "sasl.oauthbearer.jwt.validator.class",
        &[
            "org.apache.kafka.common.security.oauthbearer.BrokerJwtValidator",
            "org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator",
        ],
        NO_VALIDATOR,
    ),
    (
        "sasl.server.callback.handler.class",
        &[
            "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
            "org.apache.kafka.common.security.plain.internals.PlainServerCallbackHandler",
            "org.apache.kafka.common.security.scram.internals.ScramServerCallbackHandler",
        ],
        NO_VALIDATOR,
    ),
    ("security.providers", &[], NO_PROVIDER),
    (
        "ssl.engine.factory.class",
        &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"],
        NO_PROVIDER,
    ),
];

/// Whether the name is one of these settings. It may have a listener prefix.
pub fn is_known(name: &str) -> bool {
    let option = without_listener_prefix(name).unwrap_or(name);
    is_ignored(option) || REFUSED.iter().any(|(refused, ..)| *refused == option)
}

/// Why a known setting cannot be ignored. The message leaves out the value, which may be a secret.
pub fn refusal(name: &str, value: &str) -> Option<String> {
    let option = without_listener_prefix(name).unwrap_or(name);
    let (_, harmless, why) = REFUSED.iter().find(|(refused, ..)| *refused == option)?;
    let is_harmless =
        value.is_empty() || harmless.iter().any(|harmless| harmless.eq_ignore_ascii_case(value));
    (!is_harmless).then(|| format!("{name} is not supported: {why}."))
}

fn is_ignored(option: &str) -> bool {
    IGNORED.contains(&option) || IGNORED_PREFIXES.iter().any(|prefix| option.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::config::security::SECURITY_OPTIONS;
    use crate::cluster::config::{BROKER_OPTIONS, TRANSACTION_LOG_OPTIONS, TRANSACTION_OPTIONS};

    #[test]
    fn no_prefix_hides_a_typo_in_a_setting_with_effect() {
        for def in BROKER_OPTIONS
            .iter()
            .chain(SECURITY_OPTIONS)
            .chain(TRANSACTION_OPTIONS)
            .chain(TRANSACTION_LOG_OPTIONS)
        {
            assert!(!is_ignored(def.name), "{}", def.name);
        }
    }

    #[test]
    fn policy_classes_point_to_the_topic_policy() {
        for name in ["create.topic.policy.class.name", "alter.config.policy.class.name"] {
            assert!(refusal(name, "a.B").unwrap().contains(crate::cluster::config::policy::MIN_FACTOR));
        }
    }

    #[test]
    fn plugins_are_refused_and_harmless_settings_ignored() {
        for (name, value, is_refused) in [
            ("principal.builder.class", "secret", true),
            ("principal.builder.class", "", false),
            ("listener.name.a.principal.builder.class", REFUSED[3].1[0], false),
            ("listener.name.a.plain.sasl.server.callback.handler.class", "secret", true),
            ("listener.name.a.oauthbearer.sasl.login.callback.handler.class", "secret", false),
            ("ssl.engine.factory.class", "secret", true),
            ("sasl.mechanism.controller.protocol", "PLAIN", false),
            ("delegation.token.secret.key", "secret", false),
            ("create.topic.policy.class.name", "secret", true),
            ("remote.log.storage.manager.class.name", "secret", false),
            ("zookeeper.ssl.client.enable", "true", false),
        ] {
            assert!(is_known(name), "{name}");
            let refusal = refusal(name, value);
            assert_eq!(refusal.is_some(), is_refused, "{name}={value}");
            assert!(!refusal.unwrap_or_default().replace(name, "").contains("secret"), "{name}");
        }
    }
}
