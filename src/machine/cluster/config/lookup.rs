//! Finding an option by name, and the nearest name for one that does not exist.

use super::groups::{CONSUMER_GROUP_OPTIONS, DELIVERY_OPTIONS, SHARE_GROUP_OPTIONS, STREAMS_GROUP_OPTIONS};
use super::listener::listener_option;
use super::no_effect::{NO_EFFECT_BROKER_OPTIONS, UNLISTED_TOPIC_OPTIONS};
use super::policy::POLICY_OPTIONS;
use super::security::SECURITY_OPTIONS;
use super::security::kerberos::RULES_OPTION;
use super::{
    BROKER_OPTIONS, CLEANER_OPTIONS, COORDINATOR_OPTIONS, OptionDef, REMOTE_OPTIONS, TOPIC_OPTIONS,
    TRANSACTION_LOG_OPTIONS, TRANSACTION_OPTIONS,
};
use foldhash::fast::FixedState;
use std::collections::HashMap;
use std::sync::LazyLock;

/// A table's options by name: every partition's settings are resolved by some of them, whenever these change.
type ByName = LazyLock<HashMap<&'static str, &'static OptionDef, FixedState>>;

static TOPIC_BY_NAME: ByName = LazyLock::new(|| by_name(TOPIC_OPTIONS.iter().chain(UNLISTED_TOPIC_OPTIONS)));
static BROKER_BY_NAME: ByName = LazyLock::new(|| by_name(broker_options()));

fn by_name(
    options: impl Iterator<Item = &'static OptionDef>,
) -> HashMap<&'static str, &'static OptionDef, FixedState> {
    options.map(|def| (def.name, def)).collect()
}

/// Every broker option, with or without effect.
pub fn broker_options() -> impl Iterator<Item = &'static OptionDef> {
    BROKER_OPTIONS
        .iter()
        .chain(CLEANER_OPTIONS)
        .chain(TRANSACTION_OPTIONS)
        .chain(TRANSACTION_LOG_OPTIONS)
        .chain(COORDINATOR_OPTIONS)
        .chain(POLICY_OPTIONS)
        .chain(CONSUMER_GROUP_OPTIONS)
        .chain(SHARE_GROUP_OPTIONS)
        .chain(DELIVERY_OPTIONS)
        .chain(STREAMS_GROUP_OPTIONS)
        .chain(REMOTE_OPTIONS)
        .chain(SECURITY_OPTIONS)
        .chain([&RULES_OPTION])
        .chain(NO_EFFECT_BROKER_OPTIONS)
}

/// The topic option of this name.
#[must_use]
pub fn topic_option(name: &str) -> Option<&'static OptionDef> {
    TOPIC_BY_NAME.get(name).copied()
}

/// The broker option of this name.
#[must_use]
pub fn broker_option(name: &str) -> Option<&'static OptionDef> {
    BROKER_BY_NAME.get(name).copied()
}

/// The broker option that a setting of this name sets. The name may have a listener prefix.
pub fn broker_setting(name: &str) -> Option<&'static OptionDef> {
    broker_option(name).or_else(|| listener_option(name))
}

/// Whether a broker setting of this name changes anything.
pub fn has_effect(name: &str) -> bool {
    broker_setting(name).is_some_and(|def| def.has_effect)
}

/// The topic option whose name comes closest.
#[must_use]
pub fn nearest_topic_option(name: &str) -> &'static str {
    nearest(TOPIC_OPTIONS.iter(), name)
}

/// The broker option whose name comes closest.
#[must_use]
pub fn nearest_broker_option(name: &str) -> &'static str {
    nearest(broker_options(), name)
}

pub(super) fn nearest(options: impl Iterator<Item = &'static OptionDef>, name: &str) -> &'static str {
    let distance = |def: &&OptionDef| strsim::damerau_levenshtein(def.name, name);
    options.min_by_key(distance).expect("the tables are not empty").name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_and_offers() {
        assert_eq!(topic_option("retention.ms").unwrap().name, "retention.ms");
        assert!(topic_option("log.retention.ms").is_none());
        assert!(broker_option("log.retention.ms").is_some());
        assert_eq!(nearest_topic_option("retenton.ms"), "retention.ms");
        assert_eq!(nearest_broker_option("log.retention.msec"), "log.retention.ms");
    }

    #[test]
    fn names_are_unique() {
        assert_eq!(TOPIC_BY_NAME.len(), TOPIC_OPTIONS.len() + UNLISTED_TOPIC_OPTIONS.len());
        assert_eq!(BROKER_BY_NAME.len(), broker_options().count());
    }

    #[test]
    fn every_default_passes_its_own_check_and_every_synonym_exists() {
        for def in TOPIC_BY_NAME
            .values()
            .copied()
            .chain(broker_options())
            .chain(crate::cluster::config::groups::GROUP_OPTIONS)
        {
            if let Some(default) = def.default {
                def.validate(default).unwrap();
            }
            assert!(def.doc.ends_with('.'), "{} is documented in sentences", def.name);
            assert_eq!(def.doc.starts_with("No effect"), !def.has_effect, "the help text of {}", def.name);
            if let Some(synonym) = def.synonym {
                assert!(broker_option(synonym).is_some(), "{synonym}");
            }
        }
    }
}
