//! Brokers and partitions as clients see them: where a broker can be reached, and what a client may know of a
//! partition's leader and replicas.

use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::check_topic_name;
use ringlog_machine::cluster::metadata::{Broker, BrokerState, Endpoint, Image, Partition};
use ringlog_storage::PartitionKey;

/// What is said of a topic that is not there, whatever kept it from being created. Clients do not ask again after another
/// error, and what keeps a topic from being created may pass.
pub(super) fn missing(topic: &str) -> ErrorCode {
    match check_topic_name(topic) {
        Ok(()) => ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        Err(_) => ErrorCode::INVALID_TOPIC_EXCEPTION,
    }
}

/// Where the clients of a listener reach a broker.
pub(crate) fn endpoint<'a>(broker: &'a Broker, listener: &str) -> Option<&'a Endpoint> {
    broker.endpoints.iter().find(|endpoint| endpoint.listener == listener)
}

/// A registered host as responses carry it: an IPv6 address without brackets, which clients add themselves. Brokers
/// register the host as it was written on their command line.
pub(crate) fn bare_host(host: &str) -> &str {
    host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(host)
}

/// The brokers in service that clients can reach, by id.
pub(super) fn in_service<'a>(
    image: &'a Image,
    listener: &str,
) -> impl Iterator<Item = (&'a Broker, &'a Endpoint)> {
    image
        .brokers()
        .filter(|broker| broker.state != BrokerState::Fenced)
        .filter_map(move |broker| Some((&**broker, endpoint(broker, listener)?)))
}

/// Whether clients can reach a broker.
pub(super) fn is_reachable(image: &Image, listener: &str, id: i32) -> bool {
    image
        .broker(id)
        .is_some_and(|broker| broker.state != BrokerState::Fenced && endpoint(broker, listener).is_some())
}

/// The replicas that clients cannot reach, or whose directory is offline.
pub(super) fn offline(image: &Image, listener: &str, key: &PartitionKey, partition: &Partition) -> Vec<i32> {
    // A replica in the ISR is online, which saves the lookup for most.
    let is_offline = |id: &i32| !partition.isr.contains(id) && image.is_replica_offline(*id, key);
    partition
        .replicas
        .iter()
        .copied()
        .filter(|id| !is_reachable(image, listener, *id) || is_offline(id))
        .collect()
}

/// The leader, if clients can reach it; else why not. A leader without the client's listener is LISTENER_NOT_FOUND
/// for those who know that code.
pub(super) fn leader(
    image: &Image,
    listener: &str,
    partition: &Partition,
    knows_listener_not_found: bool,
) -> Result<i32, ErrorCode> {
    let Some(leader) = partition.leader else { return Err(ErrorCode::LEADER_NOT_AVAILABLE) };
    if is_reachable(image, listener, leader) {
        return Ok(leader);
    }
    if knows_listener_not_found && image.is_unfenced(leader) {
        return Err(ErrorCode::LISTENER_NOT_FOUND);
    }
    Err(ErrorCode::LEADER_NOT_AVAILABLE)
}
