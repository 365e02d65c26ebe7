//! Requests about several groups: dealt out to the partitions of `__consumer_offsets` that hold the groups, and the
//! answers put back in the order asked.

use crate::access::Access;
use crate::find_coordinator::offsets_partition;
use kafka_protocol::messages::{GroupId, TopicName};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::coordinators::membership::{Description, GroupError, MemberDescription};
use std::collections::{BTreeMap, HashMap, HashSet};
use uuid::Uuid;

/// The memory for the subscribed topic names in one describe response. Members share these lists in the coordinator, so the
/// memory limit for members does not bound their copies.
const DESCRIBED_BYTES_MAX: usize = 256 << 20;
const DESCRIBED_BYTES: &str = "subscribed topic names in one describe response (256 MiB): describe fewer groups at a time, or subscribe by pattern.";
/// The memory of a name in a response, without its text. The text is held twice while the response is encoded.
const DESCRIBED_NAME_BYTES: usize = 64;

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
pub fn once(names: &[GroupId]) -> Vec<String> {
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
pub fn check_assigned(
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

/// Fails the descriptions that do not fit one response, and reports the limit and the group for each.
pub fn limit_descriptions(
    results: &mut [(String, Result<Description, GroupError>)],
    mut report: impl FnMut(&'static str, &str),
) {
    let mut bytes_left = DESCRIBED_BYTES_MAX;
    for (id, result) in results {
        match bytes_left.checked_sub(result.as_ref().map_or(0, subscription_bytes)) {
            Some(rest) => bytes_left = rest,
            None => {
                report(DESCRIBED_BYTES, id);
                let message = format!("The group exceeds the limit on {DESCRIBED_BYTES}");
                *result = Err(GroupError::new(ErrorCode::MESSAGE_TOO_LARGE, message));
            }
        }
    }
}

/// Reads each shared list once.
fn subscription_bytes(description: &Description) -> usize {
    let size =
        |names: &[String]| names.iter().map(|name| DESCRIBED_NAME_BYTES + 2 * name.len()).sum::<usize>();
    let mut sizes = HashMap::new();
    let lists = description.members.iter().map(|member| &*member.topics);
    lists.map(|names| *sizes.entry(names.as_ptr()).or_insert_with(|| size(names))).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use ringlog_machine::base::topics::partition_for;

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
    fn the_groups_of_a_request_share_the_limit_on_descriptions() {
        let member = MemberDescription { topics: vec!["t".repeat(50); 1_000].into(), ..Default::default() };
        let mut results =
            [("huge", 2_000), ("fits", 1_000), ("late", 1_000), ("small", 1)].map(|(id, count)| {
                let members = vec![member.clone(); count];
                (
                    id.to_owned(),
                    Ok(Description {
                        state: "",
                        group_epoch: 1,
                        assignment_epoch: 1,
                        assignor: "",
                        members,
                        topology: None,
                    }),
                )
            });
        let mut reported = Vec::new();
        limit_descriptions(&mut results, |_, id| reported.push(id.to_owned()));
        assert_eq!(reported, ["huge", "late"]);
        let refused = Some(ErrorCode::MESSAGE_TOO_LARGE);
        assert_eq!(results.map(|(_, result)| result.err().map(|it| it.code)), [refused, None, refused, None]);
    }

    #[test]
    fn without_the_topic_there_is_no_partition() {
        let parts = split(&Fixture::empty().image, vec!["a", "b"], |group| group);
        assert_eq!((parts.len(), parts[0].partition), (1, None));
        assert!(split(&Fixture::new().image, Vec::<&str>::new(), |group| group).is_empty());
    }
}
