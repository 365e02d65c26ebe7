//! Requests about several groups: dealt out to the partitions of `__consumer_offsets` that hold the groups, and the
//! answers put back in the order asked.

use crate::api::access::Access;
use crate::api::find_coordinator::offsets_partition;
use kafka_protocol::messages::{GroupId, TopicName};
use ringlog_machine::error::ErrorCode;
use ringlog_machine::membership::{GroupError, MemberDescription};
use ringlog_machine::metadata::Image;
use std::collections::{BTreeMap, HashSet};
use uuid::Uuid;

/// What goes to one partition of `__consumer_offsets`.
#[derive(Debug, PartialEq, Eq)]
pub struct Part<T> {
    /// The partition; none before `__consumer_offsets` was created.
    pub partition: Option<i32>,
    /// What is asked there.
    pub items: Vec<T>,
    places: Vec<usize>,
}

/// The places of a part's items among all that were asked, for [`join`].
#[derive(Debug)]
pub struct Places(Vec<usize>);

impl<T> Part<T> {
    /// Takes the part apart: the partition, what is asked there, and where the answers belong.
    #[must_use]
    pub fn into_parts(self) -> (Option<i32>, Vec<T>, Places) {
        (self.partition, self.items, Places(self.places))
    }
}

/// Each name once. There is room for many in a request, and what is said of one group may be long.
pub(crate) fn once(names: &[GroupId]) -> Vec<String> {
    let mut seen = HashSet::new();
    names.iter().filter(|name| seen.insert(name.as_str())).map(|name| name.to_string()).collect()
}

/// Deals items out by the group that each is about.
#[must_use]
pub fn split<T>(image: &Image, items: Vec<T>, group: impl Fn(&T) -> &str) -> Vec<Part<T>> {
    let mut parts: BTreeMap<Option<i32>, Part<T>> = BTreeMap::new();
    for (place, item) in items.into_iter().enumerate() {
        let partition = offsets_partition(image, group(&item));
        let part = parts.entry(partition).or_insert_with(|| Part {
            partition,
            items: Vec::new(),
            places: Vec::new(),
        });
        part.items.push(item);
        part.places.push(place);
    }
    parts.into_values().collect()
}

/// Puts the answers of all parts in the order asked.
#[must_use]
pub fn join<R>(parts: impl IntoIterator<Item = (Places, Vec<R>)>) -> Vec<R> {
    let mut answers: Vec<(usize, R)> = Vec::new();
    for (places, replies) in parts {
        assert_eq!(places.0.len(), replies.len(), "each group has its answer");
        answers.extend(places.0.into_iter().zip(replies));
    }
    answers.sort_by_key(|(place, _)| *place);
    assert!(answers.iter().enumerate().all(|(at, (place, _))| at == *place), "nothing is lost or doubled");
    answers.into_iter().map(|(_, answer)| answer).collect()
}

/// Checks the metadata level for a request about a consumer or share group.
pub(crate) fn check_level(image: &Image) -> Result<(), GroupError> {
    image.check_groups_level().map_err(|error| GroupError::new(error.code, error.message))
}

/// Authorizes a heartbeat. One forbidden topic fails it as a whole.
pub(super) fn check_subscription(
    access: Access<'_>,
    group: &str,
    topics: Option<&[TopicName]>,
) -> Result<(), ErrorCode> {
    access.check_group(group)?;
    topics.unwrap_or_default().iter().try_for_each(|topic| access.check_topic(topic))
}

/// Authorizes the topics in a member's assignments, except those that are `checked` already. One forbidden topic fails the
/// group's whole description, because a partial assignment would mislead (KAFKA-18813).
pub(crate) fn check_assigned(
    access: Access<'_>,
    image: &Image,
    member: &MemberDescription,
    checked: &mut HashSet<Uuid>,
) -> Result<(), GroupError> {
    let ids = member.assignment.iter().chain(member.target.iter()).map(|(id, _)| id);
    let mut topics = ids.filter(|id| checked.insert(*id)).filter_map(|id| image.topic(id));
    let result = topics.try_for_each(|topic| access.check_topic(&topic.name));
    result
        .map_err(|code| GroupError::new(code, "The group consumes a topic that the client may not describe."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::fixture::Fixture;
    use ringlog_machine::group::partition_for;

    #[test]
    fn split_and_joined_in_the_order_asked() {
        let fixture = Fixture::new();
        let groups: Vec<String> = (0..20).map(|n| format!("group-{}", n % 13)).collect();
        let parts = split(&fixture.image, groups.clone(), |group| group);
        assert!(parts.len() > 1);
        let answers = parts.into_iter().map(|part| {
            assert!(part.items.iter().all(|group| Some(partition_for(group, 4)) == part.partition));
            let (_, items, places) = part.into_parts();
            (places, items)
        });
        assert_eq!(join(answers), groups);
    }

    #[test]
    fn without_the_topic_there_is_no_partition() {
        let parts = split(&Fixture::empty().image, vec!["a", "b"], |group| group);
        assert_eq!((parts.len(), parts[0].partition), (1, None));
        assert!(split(&Fixture::new().image, Vec::<&str>::new(), |group| group).is_empty());
    }
}
