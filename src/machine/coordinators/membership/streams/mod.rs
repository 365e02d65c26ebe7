//! What a streams group (KIP-1071) adds to a consumer group: it assigns the tasks of a topology instead of partitions.
//!
//! | file | what it does |
//! |---|---|
//! | `message` | the further fields of requests and replies |
//! | `task` | represents tasks as partitions, so that both are reconciled alike |
//! | `validate` | checks heartbeats and topologies |
//! | `layout` | derives tasks and internal topics from a topology and the cluster's topics |
//! | `application` | the further state of a group |
//! | `heartbeat`, `endpoints` | the further steps of a heartbeat; where interactive queries find each partition |
//! | `assign` | the input and output of the task assignor |
//! | `records` | the values of the records |

pub(super) mod application;
pub(super) mod assign;
mod endpoints;
pub(super) mod heartbeat;
pub(super) mod layout;
mod message;
pub(super) mod records;
pub(super) mod task;
pub(super) mod validate;

pub use message::{
    CopartitionGroup, Endpoint, EndpointPartitions, InternalTopic, Status, StatusCode, StreamsHeartbeat,
    StreamsMemberDescription, StreamsProfile, StreamsReply, Subtopology, TaskIds, TaskOffset, Tasks,
    Topology,
};
