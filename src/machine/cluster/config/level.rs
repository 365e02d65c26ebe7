//! The `ringlog.metadata.level` that a stored setting needs.
//!
//! A broker ignores a setting whose name or value its own tables refuse, and uses the default instead. As the controller
//! it then refuses every later change to that topic or broker. So the metadata holds only what every broker of its level
//! accepts.

use super::connections::{PER_IP, PER_IP_OVERRIDES, override_limits};
use super::listener::listener_option;
use super::option::split_list;
use super::{Durability, REMOTE_STORAGE, broker_setting, topic_option};
use crate::base::levels::{LEVEL_3, LEVEL_12, LEVEL_13, LEVEL_14, LEVEL_MIN};
use crate::base::limits::LEVEL_2_MESSAGE_BYTES_MAX;

/// The lowest level that may hold this valid, canonically spelled topic or broker setting.
pub(crate) fn needed_level(name: &str, value: &str) -> i16 {
    if name == REMOTE_STORAGE && value != "false" {
        return LEVEL_12;
    }
    if (name, value) == (Durability::SETTING, Durability::Quorum.name()) {
        return LEVEL_13;
    }
    // Release 0.4.0 ignores overrides. It refuses one that blocks a host, and would lock out the hosts of an allow list.
    if (name, value) == (PER_IP, "0")
        || name == PER_IP_OVERRIDES && override_limits(value).any(|limit| limit == 0)
    {
        return LEVEL_14;
    }
    let of_option = topic_option(name).or_else(|| broker_setting(name)).map_or(LEVEL_MIN, |def| def.level);
    if needs_level_3(name, value) { of_option.max(LEVEL_3) } else { of_option }
}

/// Whether a level 2 broker refuses the value or the listener prefix.
fn needs_level_3(name: &str, value: &str) -> bool {
    let number = value.parse::<i64>();
    match name {
        "max.message.bytes" | "message.max.bytes" => number.is_ok_and(|n| n > LEVEL_2_MESSAGE_BYTES_MAX),
        "local.retention.bytes" | "local.retention.ms" => value != "-2",
        "remote.log.copy.disable" | "remote.log.delete.on.disable" => value != "false",
        "min.cleanable.dirty.ratio" | "log.cleaner.min.cleanable.ratio" => value.ends_with("NaN"),
        "log.flush.interval.ms" => number.is_ok_and(|n| n < 0),
        "leader.replication.throttled.rate" | "follower.replication.throttled.rate" => value == "0",
        "cordoned.log.dirs" => split_list(value).any(|directory| directory != "*"),
        _ => listener_option(name).is_some(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_follows_the_row_the_value_and_the_prefix() {
        for (name, value, level) in [
            ("max.connections", "5", 1),
            ("listener.name.a.max.connections", "5", 3),
            ("max.connections.per.ip", "0", 14),
            ("max.connections.per.ip.overrides", "a:5", 3),
            ("max.connections.per.ip.overrides", "a:5,b:0", 14),
            ("max.connection.creation.rate", "5", 3),
            ("local.retention.ms", "-2", 1),
            ("local.retention.ms", "5", 3),
            ("internal.segment.bytes", "5", 3),
            ("log.cleaner.threads", "2", 3),
            ("num.io.threads", "2", 3),
            ("ringlog.balance.mode", "off", 5),
            ("ringlog.acl.mode", "off", 6),
            ("remote.copy.lag.ms", "5", 9),
            ("remote.storage.enable", "false", 1),
            ("remote.storage.enable", "true", 12),
            ("max.decompressed.message.bytes", "5", 9),
            ("listener.name.a.ssl.protocol", "TLSv1.2", 9),
        ] {
            assert_eq!(needed_level(name, value), level, "{name}={value}");
        }
    }
}
