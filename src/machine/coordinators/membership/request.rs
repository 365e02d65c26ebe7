//! The heartbeats of consumer, share and streams groups, without their versions.

use super::streams::StreamsHeartbeat;
use super::{GroupType, Partitions};
use crate::cluster::config::security::AclConfig;
use crate::cluster::metadata::Image;
use crate::cluster::security::acl::{Operation, ResourceType};
use crate::cluster::security::authorizer::{Action, Authorizer};
use crate::cluster::security::{Groups, Principal};
use core::net::IpAddr;

/// The member epoch that joins a group.
pub const JOIN_EPOCH: i32 = 0;
/// The member epoch that leaves a group.
pub const LEAVE_EPOCH: i32 = -1;
/// The member epoch with which a static member leaves and keeps its partitions.
pub const STATIC_LEAVE_EPOCH: i32 = -2;

/// A member's heartbeat. `None` means unchanged. A share group uses only the fields up to `topics`.
#[derive(Clone, Debug, Default)]
pub struct Heartbeat {
    pub group_type: GroupType,
    pub group: String,
    /// For ConsumerGroupHeartbeat 0, the caller generates the id of a member that joins without one.
    pub member_id: String,
    pub member_epoch: i32,
    pub client_id: String,
    /// As Kafka writes it: `/10.0.0.1`.
    pub client_host: String,
    pub rack_id: Option<String>,
    pub topics: Option<Vec<String>>,
    /// An empty pattern ends the subscription by pattern.
    pub pattern: Option<String>,
    pub instance_id: Option<String>,
    pub rebalance_timeout_ms: Option<i32>,
    pub assignor: Option<String>,
    /// The partitions that the member consumes. For a streams member, the coordinator derives them from its tasks.
    pub owned: Option<Partitions>,
    /// `None` while ACLs are not enforced.
    pub rights: Option<Rights>,
    /// Set exactly for a streams group.
    pub streams: Option<Box<StreamsHeartbeat>>,
}

/// Identifies a client to the authorizer. A pattern matches only topics that the client may describe.
#[derive(Clone, Debug)]
pub struct Rights {
    pub config: AclConfig,
    pub principal: Principal,
    pub groups: Groups,
    pub host: IpAddr,
}

impl Rights {
    pub(super) fn may_describe(&self, image: &Image, topic: &str) -> bool {
        let action =
            Action { operation: Operation::Describe, resource_type: ResourceType::Topic, name: topic };
        Authorizer::new(image.acls(), &self.config, &self.principal, self.host)
            .with_groups(&self.groups)
            .allows(action)
    }
}

/// The member that fetches a group's offsets, since OffsetFetch 9.
#[derive(Clone, Debug)]
pub struct FetchingMember {
    pub member_id: String,
    pub member_epoch: i32,
}
