//! Settings that need `ringlog.metadata.level` 3 or 9.
//!
//! A broker that supports only level 2 ignores a setting whose name or value its own tables refuse, and uses the default
//! instead. As the controller it then refuses every later change to that topic or broker. So below level 3 the metadata
//! holds only what those tables accept. The same holds for level 8 and level 9.

use super::cleaner::CLEANER_OPTIONS;
use super::listener::{listener_option, without_listener_prefix};
use super::no_effect::{LEVEL_9_BROKER_OPTIONS, NO_EFFECT_BROKER_OPTIONS, UNLISTED_TOPIC_OPTIONS};
use super::option::split_list;
use crate::limits::LEVEL_2_MESSAGE_BYTES_MAX;

/// Whether a level 2 broker refuses this valid, canonically spelled topic or broker setting.
pub(crate) fn needs_level_3(name: &str, value: &str) -> bool {
    let number = value.parse::<i64>();
    match name {
        "max.message.bytes" | "message.max.bytes" => number.is_ok_and(|n| n > LEVEL_2_MESSAGE_BYTES_MAX),
        "local.retention.bytes" | "local.retention.ms" => value != "-2",
        "remote.log.copy.disable" | "remote.log.delete.on.disable" => value != "false",
        "min.cleanable.dirty.ratio" | "log.cleaner.min.cleanable.ratio" => value.ends_with("NaN"),
        "log.flush.interval.ms" => number.is_ok_and(|n| n < 0),
        "leader.replication.throttled.rate" | "follower.replication.throttled.rate" => value == "0",
        "cordoned.log.dirs" => split_list(value).any(|directory| directory != "*"),
        _ => {
            let mut added =
                NO_EFFECT_BROKER_OPTIONS.iter().chain(CLEANER_OPTIONS).chain(UNLISTED_TOPIC_OPTIONS);
            added.any(|def| def.name == name) || listener_option(name).is_some()
        }
    }
}

/// Whether a level 8 broker does not know this topic or broker setting.
pub(crate) fn needs_level_9(name: &str) -> bool {
    let option = without_listener_prefix(name).unwrap_or(name);
    option != "internal.segment.bytes"
        && LEVEL_9_BROKER_OPTIONS.iter().chain(UNLISTED_TOPIC_OPTIONS).any(|def| def.name == option)
}
