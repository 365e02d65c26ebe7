//! `ringlog group list` and `describe`.

use std::collections::BTreeMap;

use kafka_protocol::messages::describe_groups_response::DescribedGroup;
use kafka_protocol::messages::{DescribeGroupsRequest, GroupId, ListGroupsRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::lag::GroupLag;
use super::{DescribeArgs, ListArgs};
use crate::cli::ConnectArgs;
use crate::cli::client::error::{ClientError, Result};
use crate::cli::client::{Client, caps, check};
use crate::cli::failure::Failure;
use crate::cli::output::{Table, counted, print_escaped, print_json, print_line, warn};
use ringlog_machine::error::ErrorCode;

/// DescribeGroups' state of a group that does not exist.
const DEAD: &str = "Dead";
/// The topic whose partition leaders coordinate the groups.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// `group list`.
pub fn list(connect: &ConnectArgs, args: &ListArgs) -> std::result::Result<(), Failure> {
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
pub fn describe(connect: &ConnectArgs, args: &DescribeArgs) -> std::result::Result<(), Failure> {
    let mut client = connect.client()?;
    let mut documents = Vec::new();
    for (index, name) in args.groups.iter().enumerate() {
        let group = client.retry(|client| describe_one(client, name))?;
        let lag = GroupLag::fetch(&mut client, name, &group)?;
        if connect.json {
            documents.push(document(name, &group, &lag));
        } else {
            if index > 0 {
                print_line("")?;
            }
            print_group(name, &group, &lag)?;
        }
    }
    if connect.json { print_json(&json!({ "groups": documents })) } else { Ok(()) }
}

/// The group as its coordinator sees it. One that is not there is an error.
pub fn describe_one(client: &mut Client, name: &str) -> Result<DescribedGroup> {
    let id = GroupId(StrBytes::from_string(name.to_owned()));
    let request = DescribeGroupsRequest::default().with_groups(vec![id]);
    let response = client.call_coordinator(name, &request, caps::ANY)?;
    let missing = || ClientError::kafka(ErrorCode::GROUP_ID_NOT_FOUND.0, format!("group `{name}`"));
    let group = response.groups.into_iter().next().ok_or_else(missing)?;
    check(group.error_code, || format!("group `{name}`"), group.error_message.as_ref())?;
    // Up to version 5 a group that does not exist is "Dead" and no error.
    if group.group_state.as_str() == DEAD { Err(missing()) } else { Ok(group) }
}

fn document(name: &str, group: &DescribedGroup, lag: &GroupLag) -> Value {
    let members: Vec<Value> = group
        .members
        .iter()
        .map(|member| {
            json!({
                "member_id": member.member_id.as_str(),
                "client_id": member.client_id.as_str(),
                "host": member.client_host.as_str(),
            })
        })
        .collect();
    let partitions: Vec<Value> = lag
        .0
        .iter()
        .map(|(at, partition)| {
            let (start, end) = partition.bounds.unzip();
            json!({
                "topic": at.topic,
                "partition": at.partition,
                "committed_offset": partition.committed,
                "log_start_offset": start,
                "end_offset": end,
                "lag": partition.lag(),
                "member_id": partition.member.map(|index| group.members[index].member_id.as_str()),
            })
        })
        .collect();
    json!({
        "group": name,
        "state": group.group_state.as_str(),
        "protocol": group.protocol_data.as_str(),
        "members": members,
        "partitions": partitions,
        "lag": lag.total(),
        "partitions_without_lag": lag.unknown(),
    })
}

fn print_group(name: &str, group: &DescribedGroup, lag: &GroupLag) -> std::result::Result<(), Failure> {
    let protocol = match group.protocol_data.as_str() {
        "" => String::new(),
        protocol => format!("  assignor {protocol}"),
    };
    print_escaped(&format!(
        "group {name}  {}{protocol}  {}  {}",
        group.group_state.as_str(),
        counted(group.members.len(), "member"),
        lag.summary()
    ))?;
    if lag.0.is_empty() {
        return Ok(());
    }
    let shown = |offset: Option<i64>| offset.map_or("-".to_owned(), |offset| offset.to_string());
    let mut table = Table::new(&["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "MEMBER", "HOST", "START"]);
    for (at, partition) in &lag.0 {
        let member = partition.member.map(|index| &group.members[index]);
        let (start, end) = partition.bounds.unzip();
        table.row(vec![
            at.topic.clone(),
            at.partition.to_string(),
            shown(partition.committed),
            shown(end),
            shown(partition.lag()),
            member.map_or("-".to_owned(), |member| member.member_id.to_string()),
            member.map_or("-".to_owned(), |member| member.client_host.to_string()),
            shown(start),
        ]);
    }
    table.print()
}
