//! Tells each instance which endpoint serves which partitions, for interactive queries.

use super::layout::Layout;
use super::task::Role;
use super::{Endpoint, EndpointPartitions};
use crate::cluster::metadata::Image;
use crate::coordinators::membership::TopicPartition;
use crate::coordinators::membership::member::Member;
use crate::coordinators::membership::subscriptions::mix;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns the endpoints with their epoch. The epoch is a hash of them: a counter would start again on a new coordinator,
/// where it could equal a client's outdated epoch. Clients only send it back.
pub(super) fn collect<'a>(
    members: impl Iterator<Item = &'a Member>,
    layout: &Layout,
    image: &Image,
) -> (i32, Arc<[EndpointPartitions]>) {
    let mut tasks: BTreeMap<&Endpoint, Vec<TopicPartition>> = BTreeMap::new();
    for member in members {
        if let Some(endpoint) = member.profile.streams.as_ref().and_then(|it| it.endpoint.as_ref()) {
            tasks.entry(endpoint).or_default().extend(member.current.assigned.partitions.iter());
        }
    }
    let mut hash = 0;
    let endpoints = tasks.into_iter().map(|(endpoint, tasks)| {
        hash = endpoint.host.bytes().map(u64::from).chain([endpoint.port.into()]).fold(hash, mix);
        let [active, standby] = [Role::Active, Role::Standby].map(|role| {
            let partitions = layout.partitions(role, tasks.iter().copied());
            let words = partitions.iter().flat_map(|(topic, index)| [topic.as_u64_pair().1, index as u64]);
            hash = words.chain([partitions.len() as u64]).fold(hash, mix);
            let named = |(id, indexes)| Some((image.topic(id)?.name.to_string(), indexes));
            partitions.by_topic().filter_map(named).collect()
        });
        EndpointPartitions { endpoint: endpoint.clone(), active, standby }
    });
    let endpoints = endpoints.collect();
    (hash as i32 & i32::MAX, endpoints)
}
