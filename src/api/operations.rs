//! The operations that a client may perform on a resource, as bit fields (KIP-430). Without ACLs these are all operations
//! of the resource's type.

use crate::access::Access;
use ringlog_machine::cluster::security::acl::Operation::{self, *};
use ringlog_machine::cluster::security::acl::{CLUSTER_NAME, ResourceType};

/// The answer where the client did not ask.
pub(super) const NOT_ASKED: i32 = i32::MIN;

pub(super) fn on_topic(access: Access<'_>, name: &str) -> i32 {
    let all = [Read, Write, Create, Describe, Delete, Alter, DescribeConfigs, AlterConfigs];
    permitted(access, ResourceType::Topic, name, &all)
}

pub(super) fn on_group(access: Access<'_>, name: &str) -> i32 {
    permitted(access, ResourceType::Group, name, &[Read, Describe, Delete, DescribeConfigs, AlterConfigs])
}

/// None for a client that may not describe the cluster.
pub(super) fn on_cluster(access: Access<'_>) -> i32 {
    if !access.permits(Describe, ResourceType::Cluster, CLUSTER_NAME) {
        return 0;
    }
    let all = [Create, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite, Alter, Describe];
    permitted(access, ResourceType::Cluster, CLUSTER_NAME, &all)
}

/// The operations if asked for.
pub(super) fn if_asked(asked: bool, operations: impl FnOnce() -> i32) -> i32 {
    if asked { operations() } else { NOT_ASKED }
}

fn permitted(access: Access<'_>, resource_type: ResourceType, name: &str, all: &[Operation]) -> i32 {
    let permitted = all.iter().filter(|operation| access.permits(**operation, resource_type, name));
    permitted.fold(0, |bits, operation| bits | (1 << *operation as u32))
}

// The values that a Kafka 4 broker without an authorizer returns.
#[cfg(test)]
pub(super) const TOPIC: i32 = 0b1101_1111_1000;
#[cfg(test)]
pub(super) const GROUP: i32 = 0b1101_0100_1000;
#[cfg(test)]
pub(super) const CLUSTER: i32 = 0b1_1111_1010_0000;
