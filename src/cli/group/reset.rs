//! `ringlog group reset`: new offsets for a group that has no members.

use serde_json::{Value, json};

use super::ResetArgs;
use super::description::{Group, GroupType};
use crate::cli::ConnectArgs;
use crate::cli::client::offsets::{Committer, Offsets};
use crate::cli::client::{Client, TopicPartition, share_offsets};
use crate::cli::failure::Failure;
use crate::cli::output::{Table, counted, print_json};
use crate::cli::partition;
use crate::cli::topic::partitions_of;
use crate::cli::units::Position;
use crate::telemetry::stderr::say;

/// `group reset`.
pub fn run(connect: &ConnectArgs, args: &ResetArgs) -> Result<(), Failure> {
    if !args.all_topics {
        partition::check_topics(&args.partitions, &args.topics)?;
    }
    let mut client = connect.client()?;
    let is_share = type_of_empty_group(&mut client, args)? == GroupType::Share;
    let before: Offsets = match is_share {
        true => {
            let offsets = share_offsets::describe(&mut client, &args.group)?;
            offsets.into_iter().map(|(at, offset)| (at, offset.start)).collect()
        }
        false => client.committed(&args.group)?,
    };
    let partitions = partitions_to_reset(&mut client, args, &before)?;
    if partitions.is_empty() {
        return Err(Failure::failed(format!(
            "group `{}` has no committed offsets to reset; select topics with --topic",
            args.group
        )));
    }
    let mut after = client.retry(|client| client.resolve(&partitions, args.to))?;
    if let Position::Offset(_) = args.to {
        clamp(&mut client, &partitions, &mut after)?;
    }
    if !args.dry_run {
        match is_share {
            true => share_offsets::alter(&mut client, &args.group, &after)?,
            false => client.commit(&args.group, &Committer::tool(), &after)?,
        }
    }
    report(connect, args, &before, &after)
}

/// Offsets committed under running members would be overwritten by them at once; the broker refuses it too,
/// but with a code that does not say so. A group that does not exist yet may be given offsets.
fn type_of_empty_group(client: &mut Client, args: &ResetArgs) -> Result<GroupType, Failure> {
    let name = &args.group;
    match Group::find(client, name)? {
        Some(group) if !group.members.is_empty() => Err(Failure::failed(format!(
            "group `{name}` has {}; stop its consumers first",
            counted(group.members.len(), "active member")
        ))),
        Some(group) if args.share && group.kind != GroupType::Share => Err(Failure::failed(format!(
            "group `{name}` is a {} group; delete it first, or omit --share",
            group.kind.name()
        ))),
        Some(group) => Ok(group.kind),
        None if args.share => Ok(GroupType::Share),
        None => Ok(GroupType::Classic),
    }
}

fn partitions_to_reset(
    client: &mut Client,
    args: &ResetArgs,
    committed: &Offsets,
) -> Result<Vec<TopicPartition>, Failure> {
    let is_whole = args.partitions.is_empty();
    if args.all_topics {
        let is_selected = |at: &TopicPartition| {
            is_whole || partition::indexes(&args.partitions, &at.topic).contains(&at.partition)
        };
        return Ok(committed.keys().filter(|at| is_selected(at)).cloned().collect());
    }
    let mut partitions = Vec::new();
    for topic in &args.topics {
        let only = partition::indexes(&args.partitions, topic);
        if is_whole || !only.is_empty() {
            partitions.extend(partitions_of(client, topic, &only)?);
        }
    }
    Ok(partitions)
}

/// A fixed offset is moved to where the log begins or ends, as Kafka's own tool does.
fn clamp(client: &mut Client, partitions: &[TopicPartition], offsets: &mut Offsets) -> Result<(), Failure> {
    let (first, last) =
        client.retry(|client| Ok((client.earliest(partitions)?, client.latest(partitions)?)))?;
    for (at, offset) in offsets {
        let inside = (*offset).clamp(first[at], last[at]);
        if inside != *offset {
            say(format_args!("{at}: offset {offset} is out of range; using {inside}"));
            *offset = inside;
        }
    }
    Ok(())
}

fn report(connect: &ConnectArgs, args: &ResetArgs, before: &Offsets, after: &Offsets) -> Result<(), Failure> {
    if connect.json {
        let list: Vec<Value> = after
            .iter()
            .map(|(at, offset)| {
                json!({
                    "topic": at.topic,
                    "partition": at.partition,
                    "before": before.get(at),
                    "after": offset,
                })
            })
            .collect();
        return print_json(&json!({ "group": args.group, "dry_run": args.dry_run, "partitions": list }));
    }
    let mut table = Table::new(&["TOPIC", "PARTITION", "BEFORE", "AFTER"]);
    for (at, offset) in after {
        let old = before.get(at).map_or("-".to_owned(), i64::to_string);
        table.row(vec![at.topic.clone(), at.partition.to_string(), old, offset.to_string()]);
    }
    table.print()?;
    if args.dry_run {
        say("nothing was changed (--dry-run)");
    }
    Ok(())
}
