//! The operations that a client may do on a resource, as bit fields. Without an authorizer Kafka answers every
//! operation that the kind of resource has, where the client asks for it; where it does not, `i32::MIN`.

use crate::api::access::Operation::{self, *};

/// The answer where the client did not ask.
pub(super) const NOT_ASKED: i32 = i32::MIN;

/// What can be done with a topic.
pub(super) const TOPIC: i32 =
    bits(&[Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs]);

/// What can be done with a group.
pub(super) const GROUP: i32 = bits(&[Read, Describe, Delete, DescribeConfigs, AlterConfigs]);

/// What can be done with the cluster.
pub(super) const CLUSTER: i32 =
    bits(&[Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe]);

/// The operations if asked for.
pub(super) const fn if_asked(asked: bool, operations: i32) -> i32 {
    if asked { operations } else { NOT_ASKED }
}

const fn bits(operations: &[Operation]) -> i32 {
    let mut bits = 0;
    let mut at = 0;
    while at < operations.len() {
        bits |= 1 << operations[at] as u32;
        at += 1;
    }
    bits
}

#[cfg(test)]
mod tests {
    /// The values that a Kafka 4 broker without an authorizer answers.
    #[test]
    fn bit_fields() {
        assert_eq!(super::TOPIC, 0b1101_1111_1000);
        assert_eq!(super::GROUP, 0b1101_0100_1000);
        assert_eq!(super::CLUSTER, 0b1_1111_1010_0000);
    }
}
