//! OffsetFetch (9): the offsets that groups have committed. An unknown group, topic or partition is no error: its
//! offset is -1.

use crate::Api;
use crate::access::{self, Access, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::{group_id, text, topic_id, topic_name};
use kafka_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use kafka_protocol::messages::{GroupId, OffsetFetchRequest, OffsetFetchResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::security::acl::ResourceType;
use ringlog_machine::coordinators::group::{
    FetchGroup, FetchRequest, FetchTopic, FetchedGroup, FetchedPartition, FetchedTopic, NO_TOPIC_ID, Request,
};
use ringlog_machine::coordinators::membership::{FetchingMember, GroupRequest};
use std::collections::{HashMap, HashSet};
use uuid::Uuid;

/// The first version with an error for the group as a whole.
const GROUP_ERROR_SINCE: i16 = 2;
/// The first version that asks for several groups.
const GROUPS_SINCE: i16 = 8;
/// The first version that gives topics by id.
const TOPIC_IDS_SINCE: i16 = 10;

/// A group to fetch, with the member that the request names for it.
pub(crate) type GroupAndMember = (FetchGroup, Option<FetchingMember>);

/// Names the topics that a request gives by id, and removes the unknown ones. Returns their errors, for [`Api::merge`].
pub fn resolve_ids(version: i16, request: &mut OffsetFetchRequest, image: &Image) -> OffsetFetchResponse {
    if version < TOPIC_IDS_SINCE {
        return OffsetFetchResponse::default();
    }
    for topic in request.groups.iter_mut().flat_map(|group| group.topics.iter_mut().flatten()) {
        topic.name = image.topic(topic.topic_id).map(|known| topic_name(&known.name)).unwrap_or_default();
    }
    remove_refused(
        &mut request.groups,
        |_| Ok(()),
        |topic| if topic.name.is_empty() { Err(ErrorCode::UNKNOWN_TOPIC_ID) } else { Ok(()) },
    )
}

/// Adds the members to the result of [`groups`]. An admin client names no member.
pub fn with_members(groups: Vec<FetchGroup>, request: &OffsetFetchRequest) -> Vec<GroupAndMember> {
    let mut seen = HashSet::new();
    let mut members =
        request.groups.iter().filter(|group| seen.insert(group.group_id.as_str())).map(|group| {
            (group.member_id.is_some() || group.member_epoch >= 0).then(|| FetchingMember {
                member_id: group.member_id.as_deref().unwrap_or_default().to_owned(),
                member_epoch: group.member_epoch,
            })
        });
    groups.into_iter().map(|group| (group, members.next().flatten())).collect()
}

/// The request to one coordinator.
pub fn to_request(version: i16, request: &OffsetFetchRequest, groups: Vec<GroupAndMember>) -> GroupRequest {
    let (groups, members): (Vec<_>, Vec<_>) = groups.into_iter().unzip();
    let mut fetch = plan(version, request, groups);
    // An earlier commit of this connection may not be in the log yet. Wait for it, even if the client did not set
    // `require_stable`.
    let is_stable = std::mem::replace(&mut fetch.require_stable, true);
    if members.iter().any(Option::is_some) {
        GroupRequest::MemberFetch { fetch, members, is_stable }
    } else if is_stable {
        GroupRequest::StableFetch(fetch)
    } else {
        Request::Fetch(fetch).into()
    }
}

/// Sets the ids of the topics that the request does not name. A deleted topic has no id, so it is left out.
pub fn add_ids(version: i16, groups: &mut [FetchedGroup], are_all: &[bool], image: &Image) {
    for (group, _) in
        groups.iter_mut().zip(are_all).filter(|(_, are_all)| **are_all && version >= TOPIC_IDS_SINCE)
    {
        group.topics.retain_mut(|topic| {
            topic.topic_id = topic_id(image, &topic.name);
            topic.topic_id != NO_TOPIC_ID
        });
    }
}

/// The groups, each once, to be dealt out to their coordinators.
#[must_use]
pub fn groups(version: i16, request: &OffsetFetchRequest) -> Vec<FetchGroup> {
    if version < GROUPS_SINCE {
        let topics = request.topics.as_ref();
        let topics = topics.map(|all| once(all.iter().map(|t| (t.name.as_str(), &t.partition_indexes[..]))));
        return vec![FetchGroup { group: request.group_id.to_string(), topics }];
    }
    let mut seen = HashSet::new();
    let groups = request.groups.iter().filter(|group| seen.insert(group.group_id.as_str()));
    let groups = groups.map(|group| {
        let topics = group.topics.as_ref();
        let topics = topics.map(|all| once(all.iter().map(|t| (t.name.as_str(), &t.partition_indexes[..]))));
        FetchGroup { group: group.group_id.to_string(), topics }
    });
    groups.collect()
}

/// Says which topics are meant: requests up to version 9 know them by their names alone.
pub fn name_topics(groups: &mut [FetchGroup], image: &Image) {
    for topic in groups.iter_mut().flat_map(|group| group.topics.iter_mut().flatten()) {
        topic.topic_id = topic_id(image, &topic.name);
    }
}

/// Leaves out offsets of topics that are gone, where another one has the name now. Only of groups of which all were asked for,
/// as `are_all` says of each: who names topics is told that there is none.
pub fn leave_out_gone(groups: &mut [FetchedGroup], are_all: &[bool], image: &Image) {
    let groups = groups.iter_mut().zip(are_all).filter(|(_, are_all)| **are_all);
    for topic in groups.flat_map(|(group, _)| &mut group.topics) {
        let id = topic_id(image, &topic.name);
        topic.partitions.retain(|partition| [NO_TOPIC_ID, id].contains(&partition.topic_id));
    }
}

/// Leaves out the topics that the client may not describe, of the groups whose topics the request does not name.
pub fn leave_out_hidden(groups: &mut [FetchedGroup], are_all: &[bool], access: Access<'_>) {
    for (group, _) in groups.iter_mut().zip(are_all).filter(|(_, are_all)| **are_all) {
        group.topics.retain(|topic| access.shows(ResourceType::Topic, &topic.name));
    }
}

/// Each partition once: there is room for many in a request, and the text that comes with an offset may be long.
fn once<'a>(topics: impl Iterator<Item = (&'a str, &'a [i32])>) -> Vec<FetchTopic> {
    let mut named: HashMap<&str, HashSet<i32>> = HashMap::new();
    let topics = topics.map(|(name, partitions)| {
        let seen = named.entry(name).or_default();
        let partitions = partitions.iter().copied().filter(|partition| seen.insert(*partition)).collect();
        FetchTopic { name: name.to_owned(), topic_id: NO_TOPIC_ID, partitions }
    });
    topics.collect()
}

/// What one coordinator is asked.
#[must_use]
pub fn plan(version: i16, request: &OffsetFetchRequest, groups: Vec<FetchGroup>) -> FetchRequest {
    FetchRequest { groups, require_stable: version >= 7 && request.require_stable }
}

/// The response; `groups` are in the order asked.
#[must_use]
pub fn reply(version: i16, request: &OffsetFetchRequest, groups: &[FetchedGroup]) -> OffsetFetchResponse {
    if version >= GROUPS_SINCE {
        let groups = groups.iter().map(|group| {
            OffsetFetchResponseGroup::default()
                .with_group_id(group_id(&group.group))
                .with_error_code(group.error.0)
                .with_topics(group.topics.iter().map(grouped_topic).collect())
        });
        return OffsetFetchResponse::default().with_groups(groups.collect());
    }
    let [group] = groups else { panic!("versions below 8 ask for one group") };
    if group.error.is_error() && version < GROUP_ERROR_SINCE {
        return refuse(version, request, group.error);
    }
    OffsetFetchResponse::default()
        .with_error_code(group.error.0)
        .with_topics(group.topics.iter().map(|topic| single_topic(version, topic)).collect())
}

fn error(partition: &FetchedPartition) -> ErrorCode {
    if partition.is_unstable { ErrorCode::UNSTABLE_OFFSET_COMMIT } else { ErrorCode::NONE }
}

fn grouped_topic(topic: &FetchedTopic) -> OffsetFetchResponseTopics {
    let partition = |partition: &FetchedPartition| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(partition.partition)
            .with_committed_offset(partition.offset)
            .with_committed_leader_epoch(partition.leader_epoch)
            .with_error_code(error(partition).0)
            .with_metadata(Some(text(&partition.metadata)))
    };
    OffsetFetchResponseTopics::default()
        .with_topic_id(Uuid::from_bytes(topic.topic_id))
        .with_name(topic_name(&topic.name))
        .with_partitions(topic.partitions.iter().map(partition).collect())
}

fn single_topic(version: i16, topic: &FetchedTopic) -> OffsetFetchResponseTopic {
    let partition = |partition: &FetchedPartition| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(partition.partition)
            .with_committed_offset(partition.offset)
            .with_committed_leader_epoch(if version >= 5 { partition.leader_epoch } else { -1 })
            .with_error_code(error(partition).0)
            .with_metadata(Some(text(&partition.metadata)))
    };
    OffsetFetchResponseTopic::default()
        .with_name(topic_name(&topic.name))
        .with_partitions(topic.partitions.iter().map(partition).collect())
}

/// The response of a version below 8 that fails the group. Version 1 has no error for it, so each partition carries it.
fn refuse(version: i16, request: &OffsetFetchRequest, error: ErrorCode) -> OffsetFetchResponse {
    if version >= GROUP_ERROR_SINCE {
        return OffsetFetchResponse::default().with_error_code(error.0);
    }
    let topics = request.topics.iter().flatten().map(|topic| refused_topic(topic, error));
    OffsetFetchResponse::default().with_topics(topics.collect())
}

fn refused_topic(topic: &OffsetFetchRequestTopic, error: ErrorCode) -> OffsetFetchResponseTopic {
    let partition = |index: &i32| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(*index)
            .with_committed_offset(-1)
            .with_metadata(Some(text("")))
            .with_error_code(error.0)
    };
    OffsetFetchResponseTopic::default()
        .with_name(topic.name.clone())
        .with_partitions(topic.partition_indexes.iter().map(partition).collect())
}

impl Api for OffsetFetchRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Describe on Group), permission!(Describe on Topic)];
    const AUDIT: Audit<Self> = None;

    /// The handler filters the offsets of a group whose topics are not named.
    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<OffsetFetchResponse> {
        if scope.version >= GROUPS_SINCE {
            return Restricted::Partly(remove_refused(
                &mut self.groups,
                |group| scope.access.check_group(&group.group_id),
                |topic| scope.check_topic(TOPIC_IDS_SINCE, &topic.name, topic.topic_id),
            ));
        }
        if let Err(error) = scope.access.check_group(&self.group_id) {
            return Restricted::Wholly(refuse(scope.version, self, error));
        }
        let Some(topics) = &mut self.topics else { return Restricted::No };
        let denied =
            access::remove_denied(topics, |topic| scope.access.check_topic(&topic.name), refused_topic);
        Restricted::Partly(OffsetFetchResponse::default().with_topics(denied))
    }

    /// The error of a group replaces those of its topics.
    fn merge(response: &mut OffsetFetchResponse, denied: OffsetFetchResponse) {
        if response.error_code == ErrorCode::NONE.0 {
            response.topics.extend(denied.topics);
        }
        let (allowed, refused): (Vec<_>, Vec<_>) =
            denied.groups.into_iter().partition(|group| group.error_code == ErrorCode::NONE.0);
        let mut topics: HashMap<_, _> =
            allowed.into_iter().map(|group| (group.group_id, group.topics)).collect();
        for group in response.groups.iter_mut().filter(|group| group.error_code == ErrorCode::NONE.0) {
            group.topics.extend(topics.remove(&group.group_id).unwrap_or_default());
        }
        response.groups.extend(refused);
    }

    fn set_throttle_ms(response: &mut OffsetFetchResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &OffsetFetchResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code topics [partitions [code]] groups [code topics [partitions [code]]]);
    }
}

/// Removes what fails a check. The response holds each refused group, and each other group with its refused topics.
fn remove_refused(
    groups: &mut Vec<OffsetFetchRequestGroup>,
    check_group: impl Fn(&OffsetFetchRequestGroup) -> Result<(), ErrorCode>,
    check_topic: impl Fn(&OffsetFetchRequestTopics) -> Result<(), ErrorCode>,
) -> OffsetFetchResponse {
    // The handler serves only the first entry of a group.
    let mut seen = HashSet::new();
    groups.retain(|group| seen.insert(group.group_id.clone()));
    let result = |id: &GroupId| OffsetFetchResponseGroup::default().with_group_id(id.clone());
    let mut denied = access::remove_denied(groups, check_group, |group, error| {
        result(&group.group_id).with_error_code(error.0)
    });
    for group in groups {
        let Some(topics) = &mut group.topics else { continue };
        let topics = access::remove_denied(topics, &check_topic, |topic, error| {
            let result =
                OffsetFetchResponsePartitions::default().with_committed_offset(-1).with_error_code(error.0);
            let results =
                topic.partition_indexes.iter().map(|index| result.clone().with_partition_index(*index));
            OffsetFetchResponseTopics::default()
                .with_name(topic.name.clone())
                .with_topic_id(topic.topic_id)
                .with_partitions(results.collect())
        });
        denied.push(result(&group.group_id).with_topics(topics));
    }
    OffsetFetchResponse::default().with_groups(denied)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kafka_protocol::messages::offset_fetch_request::{
        OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
    };

    fn single() -> OffsetFetchRequest {
        let topic =
            OffsetFetchRequestTopic::default().with_name(topic_name("t")).with_partition_indexes(vec![0, 2]);
        OffsetFetchRequest::default()
            .with_group_id(group_id("g"))
            .with_topics(Some(vec![topic]))
            .with_require_stable(true)
    }

    fn fetched(group: &str, error: ErrorCode) -> FetchedGroup {
        let (metadata, topic_id) = ("m".to_owned(), NO_TOPIC_ID);
        let partition = FetchedPartition {
            partition: 2,
            offset: 7,
            leader_epoch: 3,
            metadata,
            topic_id,
            is_unstable: false,
        };
        let topic = FetchedTopic { name: "t".to_owned(), topic_id: NO_TOPIC_ID, partitions: vec![partition] };
        let topics = if error.is_error() { vec![] } else { vec![topic] };
        FetchedGroup { group: group.to_owned(), error, topics }
    }

    #[test]
    fn one_group_until_7_and_several_from_8() {
        let groups_of = |version, request: &OffsetFetchRequest| -> Vec<(String, Option<usize>)> {
            let groups = groups(version, request).into_iter();
            groups.map(|group| (group.group, group.topics.map(|topics| topics.len()))).collect()
        };
        assert_eq!(groups_of(7, &single()), [("g".to_owned(), Some(1))]);
        assert_eq!(groups_of(2, &single().with_topics(None)), [("g".to_owned(), None)]);
        let topic = OffsetFetchRequestTopics::default().with_name(topic_name("t"));
        let group = |name: &str| OffsetFetchRequestGroup::default().with_group_id(group_id(name));
        let several = OffsetFetchRequest::default()
            .with_groups(vec![group("a").with_topics(Some(vec![topic])), group("b").with_topics(None)]);
        assert_eq!(groups_of(8, &several), [("a".to_owned(), Some(1)), ("b".to_owned(), None)]);
        for version in 1..=9 {
            assert_eq!(plan(version, &single(), vec![]).require_stable, version >= 7);
        }
    }

    #[test]
    fn what_is_asked_again_is_answered_once() {
        let topic = |partitions| {
            OffsetFetchRequestTopics::default().with_name(topic_name("t")).with_partition_indexes(partitions)
        };
        let group = OffsetFetchRequestGroup::default()
            .with_group_id(group_id("g"))
            .with_topics(Some(vec![topic(vec![0, 2, 0]), topic(vec![2, 1])]));
        let request = OffsetFetchRequest::default().with_groups(vec![group.clone(), group]);
        let groups = groups(8, &request);
        let topics = groups[0].topics.iter().flatten().map(|topic| &topic.partitions[..]);
        assert_eq!((groups.len(), topics.collect::<Vec<_>>()), (1, vec![&[0, 2][..], &[1]]));
    }

    #[test]
    fn each_group_keeps_its_member() {
        let group = |name| OffsetFetchRequestGroup::default().with_group_id(group_id(name));
        let member = group("b").with_member_id(Some(text("m"))).with_member_epoch(4);
        let request = OffsetFetchRequest::default().with_groups(vec![group("a"), group("a"), member]);
        let planned = to_request(9, &request, with_members(groups(9, &request), &request));
        let GroupRequest::MemberFetch { members, is_stable: false, .. } = planned else {
            panic!("{planned:?}")
        };
        assert!(matches!(members[..], [None, Some(FetchingMember { member_epoch: 4, .. })]));
    }

    #[test]
    fn offsets_with_metadata_and_epoch() {
        for version in 1..=7 {
            let response = reply(version, &single(), &[fetched("g", ErrorCode::NONE)]);
            let partition = &response.topics[0].partitions[0];
            assert_eq!((partition.committed_offset, partition.metadata.as_deref()), (7, Some("m")));
            assert_eq!(partition.committed_leader_epoch, if version >= 5 { 3 } else { -1 });
        }
        for version in 8..=9 {
            let groups = [fetched("a", ErrorCode::NONE), fetched("b", ErrorCode::NOT_COORDINATOR)];
            let response = reply(version, &single(), &groups);
            let codes: Vec<_> = response.groups.iter().map(|g| (g.error_code, g.topics.len())).collect();
            assert_eq!(codes, [(0, 1), (ErrorCode::NOT_COORDINATOR.0, 0)]);
        }
    }

    #[test]
    fn an_error_is_the_groups_since_version_2_and_each_partitions_before() {
        let error = ErrorCode::NOT_COORDINATOR;
        let response = reply(1, &single(), &[fetched("g", error)]);
        let codes: Vec<_> =
            response.topics[0].partitions.iter().map(|p| (p.partition_index, p.error_code)).collect();
        assert_eq!((response.error_code, codes), (0, vec![(0, error.0), (2, error.0)]));
        let response = reply(2, &single(), &[fetched("g", error)]);
        assert_eq!((response.error_code, response.topics.len()), (error.0, 0));
    }
}
