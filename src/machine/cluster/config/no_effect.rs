//! Kafka's topic settings and dynamic broker settings that configure something Ringlog does not have. They are checked,
//! stored and described, so that tools can copy a Kafka configuration whole.

use super::groups::DEAD_LETTERS_OPTION;
use super::option::{Kind, OptionDef, Unit};
use Kind::{Boolean, Double, Int, List, Long, String};
use Unit::{Bytes, Milliseconds};

const THREADS: &str =
    "No effect: each shard does this work for its own partitions; --shards sets their number.";
const COPY_LAG: &str =
    "No effect: uploads do not wait for segments to roll. See ringlog.remote.upload.interval.ms.";
const SEEDS: &str =
    "No effect: a new follower always starts at the end of the archive, and never reads the object store.";
pub(super) const OFFLOAD: &str = "No effect: large assignments are always computed on a worker thread.";
const PLUGINS: &str = "No effect: Ringlog loads no Java classes.";
const SHARE_STATE: &str = "No effect: the group coordinator stores the state of share groups.";
const KERBEROS: &str = "No effect: a broker only accepts tickets, for the principal in sasl.jaas.config.";
const PEER_LOGIN: &str =
    "No effect: brokers authenticate each other with certificates that name the node id.";
const JAVA_TLS: &str =
    "No effect: it configures Java's TLS library. See ssl.enabled.protocols and ssl.cipher.suites.";

const fn ignored(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> OptionDef {
    OptionDef::new(name, kind, default, doc).dynamic().no_effect()
}

const DECOMPRESSED_BYTES: OptionDef = ignored(
    "max.decompressed.message.bytes",
    Int,
    "2147483639",
    "No effect: single records have no limit. ringlog.budget.decompression.bytes bounds the memory for decompression.",
)
.unit(Bytes)
.between(1, 2_147_483_639);

/// Topic settings that DescribeConfigs shows only where they are set. Kafka does the same for the first.
pub const UNLISTED_TOPIC_OPTIONS: &[OptionDef] = &[
    ignored(
        "internal.segment.bytes",
        Int,
        "",
        "No effect: Kafka has it for its own tests. Use segment.bytes.",
    )
    .null()
    .unit(Bytes),
    DEAD_LETTERS_OPTION,
    DECOMPRESSED_BYTES.synonym("max.decompressed.message.bytes"),
    ignored("remote.copy.lag.bytes", Long, "-1", COPY_LAG)
        .unit(Bytes)
        .at_least(-1)
        .synonym("log.remote.copy.lag.bytes"),
    ignored("remote.copy.lag.ms", Long, "0", COPY_LAG)
        .unit(Milliseconds)
        .at_least(-1)
        .synonym("log.remote.copy.lag.ms"),
];

/// Broker settings without effect, with Kafka's types and bounds.
pub const NO_EFFECT_BROKER_OPTIONS: &[OptionDef] = &[
    ignored("background.threads", Int, "10", THREADS).at_least(1),
    ignored("num.io.threads", Int, "8", THREADS).at_least(1),
    ignored("num.network.threads", Int, "3", THREADS).at_least(1),
    ignored("num.recovery.threads.per.data.dir", Int, "2", THREADS).at_least(1),
    ignored("num.replica.fetchers", Int, "1", THREADS).at_least(1),
    ignored("follower.fetch.last.tiered.offset.enable", Boolean, "false", SEEDS),
    ignored("remote.log.manager.follower.thread.pool.size", Int, "2", SEEDS).at_least(1),
    ignored(
        "remote.log.index.file.cache.total.size.bytes",
        Long,
        "1073741824",
        "No effect: indexes are cached in memory, within ringlog.remote.cache.bytes.",
    )
    .unit(Bytes)
    .at_least(1),
    ignored(
        "group.coordinator.cached.buffer.max.bytes",
        Int,
        "1048588",
        "No effect: the group coordinator caches no write buffer.",
    )
    .unit(Bytes)
    .at_least(512 * 1024),
    ignored("share.coordinator.cached.buffer.max.bytes", Int, "1048588", SHARE_STATE)
        .unit(Bytes)
        .at_least(512 * 1024),
    ignored(
        "transaction.partition.verification.enable",
        Boolean,
        "true",
        "No effect: transactional writes are always verified.",
    ),
    ignored(
        "config.providers",
        List,
        "",
        "No effect at runtime. At the start, it names the providers that fill in `${...}` values.",
    ),
    ignored("metric.reporters", List, "", PLUGINS),
    ignored("group.consumer.assignor.offload.enable", Boolean, "true", OFFLOAD),
    ignored("group.share.assignor.offload.enable", Boolean, "true", OFFLOAD),
    ignored("group.streams.assignor.offload.enable", Boolean, "true", OFFLOAD),
    ignored("log.remote.copy.lag.bytes", Long, "-1", COPY_LAG).unit(Bytes).at_least(-1),
    ignored("log.remote.copy.lag.ms", Long, "0", COPY_LAG).unit(Milliseconds).at_least(-1),
    DECOMPRESSED_BYTES,
    ignored("sasl.kerberos.kinit.cmd", String, "/usr/bin/kinit", KERBEROS).per_broker(),
    ignored("sasl.kerberos.min.time.before.relogin", Long, "60000", KERBEROS).unit(Milliseconds).per_broker(),
    ignored("sasl.kerberos.service.name", String, "", KERBEROS).per_broker(),
    ignored("sasl.kerberos.ticket.renew.jitter", Double, "0.05", KERBEROS).per_broker(),
    ignored("sasl.kerberos.ticket.renew.window.factor", Double, "0.8", KERBEROS).per_broker(),
    ignored("sasl.login.refresh.buffer.seconds", Int, "300", PEER_LOGIN)
        .between(-32_768, 32_767)
        .per_broker(),
    ignored("sasl.login.refresh.min.period.seconds", Int, "60", PEER_LOGIN)
        .between(-32_768, 32_767)
        .per_broker(),
    ignored("sasl.login.refresh.window.factor", Double, "0.8", PEER_LOGIN).per_broker(),
    ignored("sasl.login.refresh.window.jitter", Double, "0.05", PEER_LOGIN).per_broker(),
    ignored("sasl.mechanism.inter.broker.protocol", String, "GSSAPI", PEER_LOGIN).per_broker(),
    ignored("ssl.endpoint.identification.algorithm", String, "https", PEER_LOGIN).per_broker(),
    ignored("ssl.keymanager.algorithm", String, "SunX509", JAVA_TLS).per_broker(),
    ignored("ssl.protocol", String, "TLSv1.3", JAVA_TLS).per_broker(),
    ignored("ssl.provider", String, "", JAVA_TLS).per_broker(),
    ignored("ssl.secure.random.implementation", String, "", JAVA_TLS).per_broker(),
    ignored("ssl.trustmanager.algorithm", String, "PKIX", JAVA_TLS).per_broker(),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::config::lookup::broker_options;
    use crate::cluster::config::validate::check_broker_value;
    use crate::cluster::config::{
        BalanceConfig, BrokerConfig, Check, CleanerConfig, Layers, Settings, TOPIC_OPTIONS, TopicConfig,
        Update, min_insync,
    };

    /// A valid value that is not the default.
    fn other_value(def: &OptionDef) -> &'static str {
        let words = if let Check::OneOf(words) | Check::EachOf(words) = def.check { words } else { &[] };
        let mut values =
            words.iter().copied().chain(["2000000", "5", "50", "0.25", "true", "false", "host:5"]);
        values.find(|value| check_broker_value(def, value).is_ok() && Some(*value) != def.default).unwrap()
    }

    #[test]
    fn a_setting_changes_the_resolved_configuration_or_is_declared_to_have_no_effect() {
        let resolve = |topic: &Settings, cluster: &Settings| {
            let none = Settings::new();
            let layers = Layers { broker: &none, cluster, file: &none };
            (
                BrokerConfig::resolve(layers),
                TopicConfig::resolve(topic, layers),
                min_insync(topic, cluster, 3),
                crate::cluster::config::leader_racks(topic, cluster).count(),
                BalanceConfig::resolve(layers, true),
                CleanerConfig::resolve(layers, 2),
                crate::cluster::config::policy::PolicyConfig::of(cluster),
            )
        };
        let topic = TOPIC_OPTIONS.iter().chain(UNLISTED_TOPIC_OPTIONS).map(|def| (def, true));
        let broker = broker_options().filter(|def| def.update != Update::ReadOnly).map(|def| (def, false));
        // Replication, placement, the authorizer and share groups read these from the metadata themselves. The Kerberos
        // rules are read only from the file.
        let is_resolved = |name: &str| {
            !name.contains(".throttled.")
                && name != crate::cluster::config::security::kerberos::RULES
                && !["cordoned.log.dirs", "ringlog.acl.mode", DEAD_LETTERS_OPTION.name].contains(&name)
        };
        for (def, is_topic) in topic.chain(broker) {
            if def.check == Check::OnlyDefault || !is_resolved(def.name) {
                continue;
            }
            let codec = def.name.strip_prefix("compression.").and_then(|rest| rest.strip_suffix(".level"));
            let base: Settings =
                codec.map(|codec| ("compression.type".into(), codec.into())).into_iter().collect();
            let mut changed = base.clone();
            changed.insert(def.name.into(), other_value(def).into());
            let after = if is_topic { resolve(&changed, &base) } else { resolve(&base, &changed) };
            assert_eq!(after == resolve(&base, &base), !def.has_effect, "{}", def.name);
        }
    }
}
