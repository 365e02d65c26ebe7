//! `ringlog group list` and `describe`.

use std::collections::BTreeMap;

use kafka_protocol::messages::ListGroupsRequest;
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::description::{Group, GroupType};
use super::lag::GroupLag;
use super::{DescribeArgs, ListArgs};
use crate::cli::ConnectArgs;
use crate::cli::client::{Client, TopicPartition, caps, check};
use crate::cli::failure::Failure;
use crate::cli::output::{Table, counted, print_escaped, print_json, print_line, warn};

/// The topic whose partition leaders coordinate the groups.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// `group list`.
pub fn list(connect: &ConnectArgs, args: &ListArgs) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let states = args.states.iter().map(|state| StrBytes::from_string(state.clone())).collect();
    let request = ListGroupsRequest::default().with_states_filter(states);
    let mut groups = BTreeMap::new();
    client.retry(|client| {
        for response in client.call_all(&request, caps::ANY)? {
            check(response.error_code, || "listing groups".to_owned(), None)?;
            for group in response.groups {
                groups.insert(group.group_id.to_string(), group);
            }
        }
        Ok(())
    })?;
    // Filtered here because ListGroups has no types before version 5, when every group is classic.
    groups.retain(|_, group| {
        let kind =
            if group.group_type.is_empty() { GroupType::Classic.name() } else { group.group_type.as_str() };
        args.types.is_empty() || args.types.iter().any(|wanted| wanted.name().eq_ignore_ascii_case(kind))
    });
    warn_if_incomplete(&mut client);
    if connect.json {
        let list: Vec<Value> = groups
            .iter()
            .map(|(name, group)| {
                json!({
                    "group": name,
                    "state": group.group_state.as_str(),
                    "type": group.group_type.as_str(),
                    "protocol_type": group.protocol_type.as_str(),
                })
            })
            .collect();
        return print_json(&json!({ "groups": list }));
    }
    let mut table = Table::new(&["GROUP", "STATE", "TYPE", "PROTOCOL"]);
    for (name, group) in &groups {
        let cells =
            [&group.group_state, &group.group_type, &group.protocol_type].map(|cell| cell.to_string());
        table.row([name.clone()].into_iter().chain(cells).collect());
    }
    table.print()
}

/// Warns if some groups have no coordinator, because no broker lists those.
fn warn_if_incomplete(client: &mut Client) {
    // The topic does not exist before the first group does.
    let Ok(topic) = client.topic(OFFSETS_TOPIC, false) else { return };
    let offline = topic.partitions.iter().filter(|partition| partition.leader < 0).count();
    if offline > 0 {
        let partitions = counted(offline, "partition");
        warn(format_args!(
            "the list may be incomplete: {OFFSETS_TOPIC} has {partitions} without leader; see `ringlog cluster status`"
        ));
    }
}

/// `group describe`.
pub fn describe(connect: &ConnectArgs, args: &DescribeArgs) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let mut documents = Vec::new();
    for (index, name) in args.groups.iter().enumerate() {
        let group = Group::get(&mut client, name)?;
        let lag = GroupLag::fetch(&mut client, name, &group)?;
        if connect.json {
            documents.push(document(name, &group, &lag));
        } else {
            if index > 0 {
                print_line("")?;
            }
            print_escaped(&headline(name, &group, &lag))?;
            match args.members {
                true => print_members(&group)?,
                false => print_partitions(&group, &lag)?,
            }
        }
    }
    if connect.json { print_json(&json!({ "groups": documents })) } else { Ok(()) }
}

fn document(name: &str, group: &Group, lag: &GroupLag) -> Value {
    let listed = |partitions: &[TopicPartition]| -> Value {
        partitions.iter().map(|at| json!({ "topic": at.topic, "partition": at.partition })).collect()
    };
    let members: Vec<Value> = group
        .members
        .iter()
        .map(|member| {
            json!({
                "member_id": member.id.as_str(),
                "client_id": member.client_id.as_str(),
                "host": member.host.as_str(),
                "type": member.kind.name(),
                "instance_id": member.instance_id.as_deref(),
                "epoch": member.epoch,
                "assignment": listed(&member.assignment),
                "target_assignment": member.target.as_deref().map(listed),
            })
        })
        .collect();
    let partitions: Vec<Value> = lag
        .0
        .iter()
        .map(|(at, partition)| {
            let (start, end) = partition.bounds.unzip();
            let ids: Vec<&str> =
                partition.members.iter().map(|index| group.members[*index].id.as_str()).collect();
            json!({
                "topic": at.topic,
                "partition": at.partition,
                "committed_offset": partition.committed,
                "log_start_offset": start,
                "end_offset": end,
                "lag": partition.lag,
                "member_id": ids.first(),
                "member_ids": ids,
            })
        })
        .collect();
    json!({
        "group": name,
        "type": group.kind.name(),
        "state": group.state.as_str(),
        "protocol": group.assignor.as_str(),
        "epoch": group.epoch,
        "members": members,
        "partitions": partitions,
        "lag": lag.total(),
        "partitions_without_lag": lag.unknown(),
    })
}

fn headline(name: &str, group: &Group, lag: &GroupLag) -> String {
    let mut parts = vec![format!("group {name}"), group.state.to_string()];
    parts.extend(group.epoch.map(|epoch| format!("type {}  epoch {epoch}", group.kind.name())));
    if !group.assignor.is_empty() {
        parts.push(format!("assignor {}", group.assignor.as_str()));
    }
    parts.extend([counted(group.members.len(), "member"), lag.summary()]);
    parts.join("  ")
}

fn cell(value: Option<impl ToString>) -> String {
    value.map_or("-".to_owned(), |value| value.to_string())
}

fn print_partitions(group: &Group, lag: &GroupLag) -> Result<(), Failure> {
    if lag.0.is_empty() {
        return Ok(());
    }
    let mut table = Table::new(&["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER", "HOST", "START"]);
    for (at, partition) in &lag.0 {
        let (member, host) = match partition.members[..] {
            [] => (None, None),
            [index] => (Some(group.members[index].id.to_string()), Some(group.members[index].host.as_str())),
            _ => (Some(counted(partition.members.len(), "member")), None),
        };
        let (start, end) = partition.bounds.unzip();
        table.row(vec![
            at.topic.clone(),
            at.partition.to_string(),
            cell(partition.committed),
            cell(end),
            cell(partition.lag),
            cell(member),
            cell(host),
            cell(start),
        ]);
    }
    table.print()
}

fn print_members(group: &Group) -> Result<(), Failure> {
    let mut table =
        Table::new(&["MEMBER", "INSTANCE", "CLIENT", "HOST", "TYPE", "EPOCH", "PARTITIONS", "TARGET"]);
    for member in &group.members {
        table.row(vec![
            member.id.to_string(),
            cell(member.instance_id.as_deref()),
            member.client_id.to_string(),
            member.host.to_string(),
            member.kind.name().to_owned(),
            cell(member.epoch),
            member.assignment.len().to_string(),
            cell(member.target.as_ref().map(Vec::len)),
        ]);
    }
    table.print()
}
