//! Whole sets of settings: unknown names, values out of bounds, and values that contradict each other.

use super::connections::{PER_IP, PER_IP_OVERRIDES, check_connection_overrides, check_lockout};
use super::layers::{Layers, Settings, TopicLayers};
use super::option::{OptionDef, Update};
use super::policy::check_rule;
use super::remote::{check_tiered, is_tiered};
use super::security::{ACL_MODE, kerberos};
use super::{
    BrokerConfig, TopicConfig, broker_setting, has_effect, kafka, nearest_broker_option,
    nearest_topic_option, topic_option,
};
use crate::base::error::ErrorCode;

/// Checks the settings that a topic would have, over those of its broker.
///
/// # Errors
/// One line in Kafka's words for the first setting that cannot be; its code is INVALID_CONFIG.
pub fn check_topic_settings(topic: &Settings, broker: Layers<'_>) -> Result<(), String> {
    for (name, value) in topic {
        let Some(def) = topic_option(name) else {
            let nearest = nearest_topic_option(name);
            return Err(format!("Unknown topic config name: {name}; the nearest one is {nearest}"));
        };
        def.validate(value)?;
    }
    let layers = TopicLayers { topic, broker };
    let (min, max) = (TopicConfig::min_compaction_lag_ms(layers), TopicConfig::max_compaction_lag_ms(layers));
    if min > max {
        return Err(format!(
            "conflict topic config setting min.compaction.lag.ms ({min}) > max.compaction.lag.ms ({max})"
        ));
    }
    if is_tiered(topic) { check_tiered(layers) } else { Ok(()) }
}

/// Checks the settings that a broker (or, as cluster-wide default, every broker) would have while running.
/// `changed` are the names that the request sets or deletes.
///
/// # Errors
/// The code and one line for the first setting that cannot be.
pub fn check_broker_settings(settings: &Settings, changed: &[&str]) -> Result<(), (ErrorCode, String)> {
    let mut read_only = Vec::new();
    for name in changed {
        match broker_setting(name) {
            Some(def) if def.update != Update::ReadOnly => {}
            None if !kafka::is_known(name) => {
                return Err((ErrorCode::INVALID_CONFIG, unknown_broker_option(name)));
            }
            _ => read_only.push(*name),
        }
    }
    if !read_only.is_empty() {
        let names = read_only.join(", ");
        return Err((
            ErrorCode::INVALID_REQUEST,
            format!("Cannot update these configs dynamically: {names}"),
        ));
    }
    for (name, value) in settings {
        if let Some(def) = broker_setting(name) {
            check_broker_value(def, value).map_err(|message| (ErrorCode::INVALID_CONFIG, message))?;
        }
    }
    for name in changed {
        check_lockout(settings, name).map_err(|message| (ErrorCode::INVALID_CONFIG, message))?;
    }
    Ok(())
}

pub(super) fn check_broker_value(def: &OptionDef, value: &str) -> Result<(), String> {
    check_rule(def.name, value)?;
    if def.name == PER_IP_OVERRIDES { check_connection_overrides(value) } else { def.validate(value) }
}

/// Checks that what a request changes may be set where it does so: for one broker, or for all.
///
/// # Errors
/// The code and one line for the first setting that may not.
pub fn check_scope(changed: &[&str], is_one_broker: bool) -> Result<(), (ErrorCode, String)> {
    let (refused, code, why) = if is_one_broker {
        (Update::Agreed, ErrorCode::INVALID_CONFIG, "cluster-wide: all brokers must have the same value")
    } else {
        (Update::PerBroker, ErrorCode::INVALID_REQUEST, "for one broker, not cluster-wide")
    };
    // Unlike other agreed settings, the ACL mode falls back on each broker's own file.
    let update = |def: &OptionDef| if def.name == ACL_MODE { Update::Agreed } else { def.update };
    let is_refused = |name: &&&str| broker_setting(name).is_some_and(|def| update(def) == refused);
    changed
        .iter()
        .find(is_refused)
        .map_or(Ok(()), |name| Err((code, format!("{name} can only be set {why}."))))
}

/// Checks the settings of the file and the command line, alone and together.
///
/// # Errors
/// One line for the first setting that cannot be.
pub fn check_static_settings(file: &Settings) -> Result<(), String> {
    file.iter().try_for_each(|(name, value)| check_static_setting(name, value))?;
    static_conflicts(file).into_iter().next().map_or(Ok(()), Err)
}

/// Checks one static setting by itself.
pub fn check_static_setting(name: &str, value: &str) -> Result<(), String> {
    let def = broker_setting(name).ok_or_else(|| unknown_broker_option(name))?;
    if let Some(flag) = def.flag {
        return Err(format!("{name}: set it with {flag}"));
    }
    let is_runtime_only = def.update == Update::PerBroker && def.name != kerberos::RULES;
    if is_runtime_only && has_effect(name) && def.default != Some(value) {
        return Err(format!(
            "{name} can only be set while the broker runs: use `ringlog cluster config set`"
        ));
    }
    check_broker_value(def, value)
}

/// Every contradiction between static settings that are each valid.
pub fn static_conflicts(file: &Settings) -> Vec<String> {
    let (none, mut conflicts) = (Settings::new(), Vec::new());
    let config = BrokerConfig::resolve(Layers { broker: &none, cluster: &none, file });
    if file.contains_key(PER_IP_OVERRIDES) {
        conflicts.extend(check_lockout(file, PER_IP).err());
    }
    let (min, max) = (config.group_min_session_timeout_ms, config.group_max_session_timeout_ms);
    if min > max {
        conflicts.push(format!(
            "group.min.session.timeout.ms ({min}) must not exceed group.max.session.timeout.ms ({max})"
        ));
    }
    if u64::from(config.small_request_max_bytes) > config.budget_request_bytes {
        conflicts.push(format!(
            "ringlog.request.max.bytes ({}) must not exceed ringlog.budget.request.bytes ({})",
            config.small_request_max_bytes, config.budget_request_bytes
        ));
    }
    conflicts
}

fn unknown_broker_option(name: &str) -> String {
    format!("Unknown broker config name: {name}; the nearest one is {}", nearest_broker_option(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        pairs.iter().map(|(k, v)| (k.to_string(), v.to_string())).collect()
    }

    #[test]
    fn unknown_names_are_refused_with_the_nearest() {
        let none = Settings::new();
        let layers = Layers { broker: &none, cluster: &none, file: &none };
        let error = check_topic_settings(&settings(&[("retention.msec", "1")]), layers).unwrap_err();
        assert_eq!(error, "Unknown topic config name: retention.msec; the nearest one is retention.ms");
        let error = check_static_settings(&settings(&[("log.retention.mins", "1")])).unwrap_err();
        assert_eq!(
            error,
            "Unknown broker config name: log.retention.mins; the nearest one is log.retention.ms"
        );
    }

    /// Tools that copy a topic from Kafka set all that it says of one.
    #[test]
    fn the_rules_of_tiering_apply_only_to_tiered_topics() {
        let none = Settings::new();
        let layers = Layers { broker: &none, cluster: &none, file: &none };
        let check = |topic: &Settings| check_topic_settings(topic, layers);
        let names = ["remote.storage.enable", "remote.log.copy.disable", "remote.log.delete.on.disable"];
        assert_eq!(check(&settings(&names.map(|name| (name, "false")))), Ok(()));
        assert_eq!(check(&settings(&[(names[1], "true"), (names[2], "true")])), Ok(()));
        for (is_tiered, is_valid) in [("false", true), ("true", false)] {
            assert_eq!(
                check(&settings(&[(names[0], is_tiered), ("local.retention.ms", "-1")])).is_ok(),
                is_valid
            );
        }
    }

    #[test]
    fn contradictions_are_refused_across_layers() {
        let (none, topic) = (Settings::new(), settings(&[("min.compaction.lag.ms", "10")]));
        let file = settings(&[("log.cleaner.max.compaction.lag.ms", "5")]);
        let check = |file| check_topic_settings(&topic, Layers { broker: &none, cluster: &none, file });
        assert!(check(&none).is_ok());
        assert!(check(&file).unwrap_err().contains("(10) > max.compaction.lag.ms (5)"));
        assert!(check_static_settings(&settings(&[("group.min.session.timeout.ms", "2000000")])).is_err());
    }

    #[test]
    fn what_has_an_option_of_its_own_is_refused_elsewhere() {
        for (name, value, flag) in [
            ("log.dirs", "/data", "--data-dir"),
            ("listeners", "PLAINTEXT://:9092", "--listen"),
            ("advertised.listeners", "PLAINTEXT://h:9092", "--advertise"),
            ("node.id", "1", "--node-id"),
            ("broker.id", "1", "--node-id"),
            ("broker.rack", "a", "--rack"),
        ] {
            let refused = check_static_settings(&settings(&[(name, value)]));
            assert_eq!(refused, Err(format!("{name}: set it with {flag}")));
        }
        assert_eq!(check_static_settings(&settings(&[("process.roles", "controller,broker")])), Ok(()));
        assert!(check_static_settings(&settings(&[("process.roles", "voter")])).is_err());
    }

    #[test]
    fn what_is_set_for_one_broker_is_set_for_it_alone_and_while_it_runs() {
        let (name, value) = ("cordoned.log.dirs", settings(&[("cordoned.log.dirs", "*")]));
        assert!(check_static_settings(&value).unwrap_err().contains("while the broker runs"));
        assert_eq!(check_static_settings(&settings(&[(name, "")])), Ok(()));
        assert_eq!(check_broker_settings(&value, &[name]), Ok(()));
        assert_eq!(check_scope(&[name], true), Ok(()));
        assert_eq!(check_scope(&[name], false).unwrap_err().0, ErrorCode::INVALID_REQUEST);
        let folder = settings(&[(name, "/var/lib/ringlog")]);
        assert_eq!(check_broker_settings(&folder, &[name]), Ok(()));
    }

    #[test]
    fn no_broker_keeps_records_for_no_time() {
        for name in ["log.retention.hours", "log.retention.minutes", "log.retention.ms"] {
            assert!(check_static_settings(&settings(&[(name, "0")])).unwrap_err().contains("unlimited (-1)"));
            assert_eq!(check_static_settings(&settings(&[(name, "-1")])), Ok(()));
        }
        let zero = settings(&[("log.retention.ms", "0")]);
        assert_eq!(
            check_broker_settings(&zero, &["log.retention.ms"]).unwrap_err().0,
            ErrorCode::INVALID_CONFIG
        );
        // Of a topic it may be asked, as in Kafka.
        let (none, topic) = (Settings::new(), settings(&[("retention.ms", "0")]));
        assert_eq!(
            check_topic_settings(&topic, Layers { broker: &none, cluster: &none, file: &none }),
            Ok(())
        );
    }

    #[test]
    fn of_the_security_settings_only_the_acl_mode_is_dynamic_and_only_cluster_wide() {
        for name in crate::cluster::config::security::SECURITY_OPTIONS.iter().map(|def| def.name) {
            assert_eq!(check_broker_settings(&settings(&[(name, "log")]), &[name]).is_ok(), name == ACL_MODE);
        }
        assert_eq!(check_scope(&[ACL_MODE], false), Ok(()));
        assert_eq!(check_scope(&[ACL_MODE], true).unwrap_err().0, ErrorCode::INVALID_CONFIG);
    }

    #[test]
    fn read_only_options_cannot_change_while_running() {
        let error = check_broker_settings(&settings(&[("node.id", "3")]), &["node.id"]).unwrap_err();
        assert_eq!(error.0, ErrorCode::INVALID_REQUEST);
        assert_eq!(error.1, "Cannot update these configs dynamically: node.id");
        let ok = check_broker_settings(&settings(&[("log.retention.ms", "3")]), &["log.retention.ms"]);
        assert!(ok.is_ok());
        let bad = check_broker_settings(&settings(&[("message.max.bytes", "-3")]), &["message.max.bytes"]);
        assert_eq!(bad.unwrap_err().0, ErrorCode::INVALID_CONFIG);
    }
}
