//! `ringlog group list` and `describe`.

use serde_json::{Value, json};

use super::lag::GroupLag;
use super::listing::{Listed, Listing};
use super::{DescribeArgs, ListArgs};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::groups::{Group, GroupType};
use ringlog_client::kafka::{Client, TopicPartition, error};
use ringlog_client::output::{Table, counted, print_json, print_line, warn};

/// `group list`.
pub fn list(connect: &ConnectArgs, args: &ListArgs) -> Result<(), Failure> {
    let mut listing = Listing::fetch(&mut connect.client()?, &args.states)?;
    listing.groups.retain(|group| {
        args.types.is_empty()
            || args.types.iter().any(|wanted| wanted.name().eq_ignore_ascii_case(group.type_name()))
    });
    listing.warnings.iter().for_each(|cause| warn(format_args!("the list may be incomplete: {cause}")));
    if connect.json {
        return print_json(&listing.document());
    }
    let mut table = Table::new(&["GROUP", "STATE", "TYPE", "PROTOCOL"]);
    for Listed { group, .. } in &listing.groups {
        let cells = [&group.group_id.0, &group.group_state, &group.group_type, &group.protocol_type];
        table.row(cells.map(|cell| cell.to_string()).to_vec());
    }
    table.print()
}

/// One group of `group describe`. The lag at a leader that does not respond is null.
pub fn describe_document(client: &mut Client, name: &str) -> error::Result<Value> {
    let group = Group::get(client, name)?;
    let mut lag = GroupLag::fetch_commits(client, name, &group)?;
    GroupLag::add_available_bounds(client, vec![(group.kind, &mut lag)])?;
    Ok(document(name, &group, &lag))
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
            print_line(&headline(name, &group, &lag))?;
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
                "process_id": member.tasks.as_ref().map(|it| it.process_id.as_str()),
                "active_tasks": member.tasks.as_ref().map(|it| &it.active),
                "standby_tasks": member.tasks.as_ref().map(|it| &it.standby),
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
    let mut header = vec!["MEMBER", "INSTANCE", "CLIENT", "HOST", "TYPE", "EPOCH", "PARTITIONS", "TARGET"];
    if group.kind == GroupType::Streams {
        header.extend(["ACTIVE", "STANDBY"]);
    }
    let mut table = Table::new(&header);
    for member in &group.members {
        let mut row = vec![
            member.id.to_string(),
            cell(member.instance_id.as_deref()),
            member.client_id.to_string(),
            member.host.to_string(),
            member.kind.name().to_owned(),
            cell(member.epoch),
            member.assignment.len().to_string(),
            cell(member.target.as_ref().map(Vec::len)),
        ];
        let tasks = member.tasks.iter().flat_map(|it| [&it.active, &it.standby]);
        row.extend(tasks.map(|names| cell((!names.is_empty()).then(|| names.join(",")))));
        table.row(row);
    }
    table.print()
}
