//! The groups of all coordinators, and the members and lag of many groups in a few requests.

use std::collections::BTreeMap;

use clap::ValueEnum;
use kafka_protocol::messages::list_groups_response::ListedGroup;
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{ListGroupsRequest, OffsetFetchRequest};
use serde_json::{Value, json};

use super::lag::GroupLag;
use crate::cluster::partial;
use ringlog_client::kafka::error::Result;
use ringlog_client::kafka::groups::{Group, GroupType};
use ringlog_client::kafka::offsets::Offsets;
use ringlog_client::kafka::{Client, TopicPartition, caps, check, wire_text};
use ringlog_client::output::counted;

/// The topic whose partition leaders coordinate the groups.
const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The versions of OffsetFetch that take many groups and return topic names.
const BATCHED_OFFSET_FETCH: (i16, i16) = (8, 9);

/// A group, and the broker that listed it.
pub struct Listed {
    pub group: ListedGroup,
    coordinator: i32,
}

impl Listed {
    pub fn name(&self) -> &str {
        self.group.group_id.as_str()
    }

    /// ListGroups has no types before version 5, when every group is classic.
    pub fn type_name(&self) -> &str {
        if self.group.group_type.is_empty() {
            GroupType::Classic.name()
        } else {
            self.group.group_type.as_str()
        }
    }

    pub fn document(&self) -> Value {
        json!({
            "group": self.name(),
            "state": self.group.group_state.as_str(),
            "type": self.group.group_type.as_str(),
            "protocol_type": self.group.protocol_type.as_str(),
        })
    }
}

/// The groups that the client may describe.
#[derive(Default)]
pub struct Listing {
    /// Sorted by name.
    pub groups: Vec<Listed>,
    /// Why groups may be missing.
    pub warnings: Vec<String>,
}

impl Listing {
    /// The groups in these states, or in any. It fails unless every broker responds.
    pub(super) fn fetch(client: &mut Client, states: &[String]) -> Result<Listing> {
        let request =
            ListGroupsRequest::default().with_states_filter(states.iter().map(|it| wire_text(it)).collect());
        let groups = client.retry(|client| {
            let nodes = client.nodes()?;
            let listed = client.on_each(&nodes, |client, node| Listing::of_broker(client, node, &request));
            listed.into_iter().map(|(_, groups)| groups).collect::<Result<Vec<_>>>()
        })?;
        Ok(Listing { groups: groups.into_iter().flatten().collect(), warnings: Vec::new() }.finish(client))
    }

    /// The groups of the brokers that respond.
    pub fn fetch_available(client: &mut Client) -> Result<Listing> {
        let request = ListGroupsRequest::default();
        let (groups, warnings) =
            partial::each_broker(client, |client, node| Listing::of_broker(client, node, &request))?;
        Ok(Listing { groups: groups.into_iter().flatten().collect(), warnings }.finish(client))
    }

    pub(super) fn document(&self) -> Value {
        json!({ "groups": self.groups.iter().map(Listed::document).collect::<Value>() })
    }

    fn of_broker(client: &mut Client, coordinator: i32, request: &ListGroupsRequest) -> Result<Vec<Listed>> {
        let response = client.call_node(coordinator, request, caps::ANY)?;
        check(response.error_code, || "listing groups".to_owned(), None)?;
        Ok(response.groups.into_iter().map(|group| Listed { group, coordinator }).collect())
    }

    fn finish(mut self, client: &mut Client) -> Listing {
        self.groups.sort_by(|a, b| a.name().cmp(b.name()));
        self.groups.dedup_by(|a, b| a.name() == b.name());
        // No broker lists the groups without a coordinator. The topic does not exist before the first group does.
        let partitions = client.topic(OFFSETS_TOPIC, false).map(|topic| topic.partitions).unwrap_or_default();
        if let offline @ 1.. = partitions.iter().filter(|partition| partition.leader < 0).count() {
            let partitions = counted(offline, "partition");
            self.warnings.push(format!(
                "{OFFSETS_TOPIC} has {partitions} without leader; see `ringlog cluster status`"
            ));
        }
        self
    }
}

/// The document of `group list` for the brokers that respond, with `warnings` about the others.
pub fn list_document(client: &mut Client) -> Result<Value> {
    let listing = Listing::fetch_available(client)?;
    let mut document = listing.document();
    document["warnings"] = json!(listing.warnings);
    Ok(document)
}

/// The listed groups with their member counts, topics and lag. A group that cannot be described lacks those keys.
/// With a `topic`, only its partitions count.
pub fn summaries(client: &mut Client, listed: &[&Listed], topic: Option<&str>) -> Result<Vec<Value>> {
    let mut batches = BTreeMap::<(i32, &str), Vec<&str>>::new();
    for it in listed {
        batches.entry((it.coordinator, it.type_name())).or_default().push(it.name());
    }
    let mut described = BTreeMap::new();
    for ((node, kind), names) in batches {
        let Ok(kind) = GroupType::from_str(kind, true) else { continue };
        described.extend(describe_batch(client, node, kind, &names).unwrap_or_default());
    }
    for (_, lag) in described.values_mut() {
        lag.0.retain(|at, _| topic.is_none_or(|topic| at.topic == topic));
    }
    GroupLag::add_available_bounds(
        client,
        described.values_mut().map(|(group, lag)| (group.kind, lag)).collect(),
    )?;
    let summary = |listed: &&Listed| {
        let mut document = listed.document();
        document["type"] = json!(listed.type_name());
        if let Some((group, lag)) = described.get(listed.name()) {
            let topics = lag.topics();
            document["state"] = json!(group.state.as_str());
            document["members"] = json!(group.members.len());
            document["topic_count"] = json!(topics.len());
            document["first_topic"] = json!(topics.first());
            document["topics"] = json!(topics);
            document["lag"] = json!((lag.unknown() < lag.0.len()).then(|| lag.total()));
            document["partitions_without_lag"] = json!(lag.unknown());
        }
        document
    };
    Ok(listed.iter().map(summary).collect())
}

/// The groups of one type at one coordinator, with their committed offsets.
fn describe_batch(
    client: &mut Client,
    node: i32,
    kind: GroupType,
    names: &[&str],
) -> Result<BTreeMap<String, (Group, GroupLag)>> {
    let peer = client.peer_of(node)?;
    let groups = Group::describe_all(client, &peer, kind, names)?;
    let (first, last) = BATCHED_OFFSET_FETCH;
    let is_batched =
        kind != GroupType::Share && client.connection(&peer)?.version::<OffsetFetchRequest>(last)? >= first;
    let mut commits = if is_batched { committed(client, &peer, names)? } else { BTreeMap::new() };
    let with_offsets = |(name, group): (String, Result<Group>)| {
        let group = group.ok()?;
        let lag = match is_batched {
            true => GroupLag::of_commits(&group, commits.remove(&name)?),
            false => GroupLag::fetch_commits(client, &name, &group).ok()?,
        };
        Some((name, (group, lag)))
    };
    Ok(groups.into_iter().filter_map(with_offsets).collect())
}

/// The committed offsets of the groups for which the coordinator reports no error.
fn committed(client: &mut Client, peer: &str, names: &[&str]) -> Result<BTreeMap<String, Offsets>> {
    let wanted = |name: &&str| {
        OffsetFetchRequestGroup::default().with_group_id(wire_text(name).into()).with_topics(None)
    };
    let request = OffsetFetchRequest::default().with_groups(names.iter().map(wanted).collect());
    let mut all = BTreeMap::new();
    for group in client.call_peer(peer, &request, BATCHED_OFFSET_FETCH.1)?.groups {
        let partitions =
            group.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
        if group.error_code == 0 && partitions.clone().all(|(_, it)| it.error_code == 0) {
            let offsets = partitions.filter(|(_, it)| it.committed_offset >= 0).map(|(topic, it)| {
                (TopicPartition::new(&topic.name, it.partition_index), it.committed_offset)
            });
            all.insert(group.group_id.to_string(), offsets.collect());
        }
    }
    Ok(all)
}
