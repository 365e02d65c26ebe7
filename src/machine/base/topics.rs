//! Kafka's rules for topic names, and its internal topics.

use crate::base::limits::TOPIC_NAME_BYTES_MAX;

/// The topic that holds the groups' state.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic that holds the transaction coordinators' state.
pub const TRANSACTION_TOPIC: &str = "__transaction_state";
/// The default topic of a schema registry. It is not internal, because the registry is a client.
pub(crate) const SCHEMAS_TOPIC: &str = "_schemas";
/// The topics that the brokers write. Kafka's `__share_group_state` is an ordinary topic here, because no broker uses it.
pub(crate) const INTERNAL: &[&str] = &[OFFSETS_TOPIC, TRANSACTION_TOPIC];

/// Whether a topic is the broker's own: listed as internal, not deleted by clients.
#[must_use]
#[inline]
pub fn is_internal(name: &str) -> bool {
    INTERNAL.contains(&name)
}

/// Checks a topic name against Kafka's rules.
///
/// # Errors
/// Kafka's words for what is wrong with it; the code is INVALID_TOPIC_EXCEPTION.
pub fn check_topic_name(name: &str) -> Result<(), String> {
    let why = if name.is_empty() {
        "the empty string is not allowed".to_owned()
    } else if name == "." || name == ".." {
        format!("'{name}' is not allowed")
    } else if name.len() > TOPIC_NAME_BYTES_MAX {
        format!("the length of '{name}' is longer than the max allowed length {TOPIC_NAME_BYTES_MAX}")
    } else if !name.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-')) {
        format!("'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'")
    } else {
        return Ok(());
    };
    Err(format!("Topic name is invalid: {why}"))
}

/// The partition of `__consumer_offsets` that holds a group, of `partitions` in all: Kafka's
/// `abs(groupId.hashCode()) % partitions`. Panics unless `partitions` is positive.
#[must_use]
pub fn partition_for(group: &str, partitions: i32) -> i32 {
    assert!(partitions > 0, "__consumer_offsets has at least one partition");
    let hash =
        group.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    // Kafka's abs maps the one number without a positive counterpart to 0.
    hash.checked_abs().unwrap_or(0) % partitions
}

/// The partition of [`TRANSACTION_TOPIC`] that coordinates a transactional id, by Kafka's hash.
#[must_use]
pub fn coordinator_partition(transactional_id: &str, partitions: usize) -> i32 {
    partition_for(transactional_id, i32::try_from(partitions).expect("partitions of a topic are bounded"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kafkas_rules() {
        for name in ["a", "A-b_c.9", "...", &"x".repeat(249)] {
            assert_eq!(check_topic_name(name), Ok(()), "{name}");
        }
        for name in ["", ".", "..", "a b", "a/b", "ä", "a\0", &"x".repeat(250)] {
            assert!(check_topic_name(name).unwrap_err().starts_with("Topic name is invalid: "), "{name}");
        }
        assert!(is_internal("__consumer_offsets") && !is_internal("orders"));
    }

    #[test]
    fn partitions_follow_javas_hash() {
        // "".hashCode() = 0, "a" = 97, "console-consumer-1" by the definition, and a string of hash i32::MIN.
        assert_eq!(partition_for("", 50), 0);
        assert_eq!(partition_for("a", 50), 47);
        assert_eq!(partition_for("ab", 50), (97 * 31 + 98) % 50);
        assert_eq!(partition_for("polygenelubricants", 50), 0, "hashCode() is Integer.MIN_VALUE");
        assert_eq!(partition_for("polygenelubricantt", 50), 2_147_483_647 % 50, "hash MIN_VALUE + 1");
        // "é" is one UTF-16 unit of two UTF-8 bytes, "𝄞" two units.
        assert_eq!(partition_for("é", 1000), 0xe9);
        assert_eq!(partition_for("𝄞", 100_000), (0xd834 * 31 + 0xdd1e) % 100_000);
    }
}
