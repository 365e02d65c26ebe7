//! `ringlog group reset`: new offsets for a group that has no members.

use serde_json::{Value, json};

use super::ResetArgs;
use crate::permissions::denied_topics;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::ClientError;
use ringlog_client::kafka::groups::{Group, GroupType};
use ringlog_client::kafka::metadata::partitions_of;
use ringlog_client::kafka::offsets::{Committer, Offsets};
use ringlog_client::kafka::{Client, TopicPartition, share_offsets};
use ringlog_client::output::{Table, counted, print_json};
use ringlog_client::partition;
use ringlog_client::units::{self, Position};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::acl::Operation;
use ringlog_platform::stderr::say;

/// Where a reset moves a group.
#[derive(Debug, Clone, Copy)]
pub enum Target {
    Position(Position),
    /// Relative to the committed offset.
    Shift(i64),
}

/// Parses `--to`: a position, or `+N`.
pub fn target(text: &str) -> Result<Target, String> {
    match text.parse() {
        Ok(shift) if text.starts_with('+') => Ok(Target::Shift(shift)),
        _ => units::position(text).map(Target::Position),
    }
}

/// The offsets of a group before and after a reset.
pub struct Plan {
    is_share: bool,
    before: Offsets,
    after: Offsets,
    /// The number of records between the commit and the new offset. Without a commit they count from the log start, as
    /// lag does.
    skipped: Offsets,
    /// One for each offset that was outside its log.
    notices: Vec<String>,
}

/// `group reset`.
pub(super) fn run(connect: &ConnectArgs, args: &ResetArgs) -> Result<(), Failure> {
    if !args.all_topics {
        partition::check_topics(&args.partitions, &args.topics)?;
    }
    let mut client = connect.client()?;
    let plan = plan(&mut client, args)?;
    plan.notices.iter().for_each(say);
    if !args.dry_run {
        store(&mut client, &args.group, plan.is_share, &plan.after)?;
    }
    report(connect, args, &plan)
}

/// Computes the new offsets without committing them.
pub fn plan(client: &mut Client, args: &ResetArgs) -> Result<Plan, Failure> {
    let is_share = type_of_empty_group(client, &args.group, args.share)? == GroupType::Share;
    let before: Offsets = match is_share {
        true => {
            let offsets = share_offsets::describe(client, &args.group)?;
            offsets.into_iter().map(|(at, offset)| (at, offset.start)).collect()
        }
        false => client.committed(&args.group)?,
    };
    let partitions = partitions_to_reset(client, args, &before)?;
    if partitions.is_empty() {
        return Err(Failure::failed(format!(
            "group `{}` has no committed offsets to reset; select topics with --topic",
            args.group
        )));
    }
    let target = args.to.or(args.shift_by.map(Target::Shift)).expect("clap requires one of them");
    let mut after = match target {
        Target::Position(position) => client.retry(|client| client.resolve(&partitions, position))?,
        Target::Shift(shift) => shifted(&args.group, &partitions, &before, shift)?,
    };
    let notices = match target {
        Target::Position(Position::Offset(_)) | Target::Shift(_) => clamp(client, &partitions, &mut after)?,
        _ => Vec::new(),
    };
    let skipped = skipped(client, &before, &after)?;
    Ok(Plan { is_share, before, after, skipped, notices })
}

fn skipped(client: &mut Client, before: &Offsets, after: &Offsets) -> Result<Offsets, Failure> {
    let uncommitted = Vec::from_iter(after.keys().filter(|at| !before.contains_key(at)).cloned());
    let starts = client.retry(|client| client.earliest(&uncommitted))?;
    let position = |at: &TopicPartition| before.get(at).copied().unwrap_or_else(|| starts[at]);
    Ok(after.iter().map(|(at, offset)| (at.clone(), (offset - position(at)).max(0))).collect())
}

/// Commits the offsets of an earlier plan, if the group still has no members.
pub fn apply(client: &mut Client, group: &str, offsets: &Offsets) -> Result<(), Failure> {
    let is_share = type_of_empty_group(client, group, false)? == GroupType::Share;
    store(client, group, is_share, offsets)
}

/// The document of `group reset`.
pub fn document(args: &ResetArgs, Plan { before, after, skipped, .. }: &Plan) -> Value {
    let list: Vec<Value> = after
        .iter()
        .map(|(at, offset)| {
            json!({
                "topic": at.topic,
                "partition": at.partition,
                "before": before.get(at),
                "after": offset,
                "skipped": skipped[at],
            })
        })
        .collect();
    json!({ "group": args.group, "dry_run": args.dry_run, "partitions": list })
}

fn store(client: &mut Client, group: &str, is_share: bool, offsets: &Offsets) -> Result<(), Failure> {
    // A coordinator would refuse one topic, and commit the offsets of the others.
    let mut topics = Vec::from_iter(offsets.keys().map(|at| at.topic.clone()));
    topics.dedup();
    if topics.len() > 1
        && let Some(topic) = denied_topics(client, &topics, Operation::Read)?.first()
    {
        let code = ErrorCode::TOPIC_AUTHORIZATION_FAILED;
        return Err(ClientError::kafka(code.0, format!("offsets in topic `{topic}`")).into());
    }
    match is_share {
        true => Ok(share_offsets::alter(client, group, offsets)?),
        false => Ok(client.commit(group, &Committer::tool(), offsets)?),
    }
}

/// Offsets committed under running members would be overwritten by them at once; the broker refuses it too,
/// but with a code that does not say so. A group that does not exist yet may be given offsets.
fn type_of_empty_group(client: &mut Client, name: &str, wants_share: bool) -> Result<GroupType, Failure> {
    match Group::find(client, name)? {
        Some(group) if !group.members.is_empty() => Err(Failure::failed(format!(
            "group `{name}` has {}; stop its consumers first",
            counted(group.members.len(), "active member")
        ))),
        Some(group) if wants_share && group.kind != GroupType::Share => Err(Failure::failed(format!(
            "group `{name}` is a {} group; delete it first, or omit --share",
            group.kind.name()
        ))),
        Some(group) => Ok(group.kind),
        None if wants_share => Ok(GroupType::Share),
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

/// Fails for a partition without a commit, as Kafka's own tool does.
fn shifted(
    group: &str,
    partitions: &[TopicPartition],
    before: &Offsets,
    shift: i64,
) -> Result<Offsets, Failure> {
    let shift_one = |at: &TopicPartition| match before.get(at) {
        Some(offset) => Ok((at.clone(), offset.saturating_add(shift))),
        None => Err(Failure::failed(format!(
            "group `{group}` has no committed offset to shift in {at}; select only partitions that have one"
        ))),
    };
    partitions.iter().map(shift_one).collect()
}

/// A fixed offset is moved to where the log begins or ends, as Kafka's own tool does.
fn clamp(
    client: &mut Client,
    partitions: &[TopicPartition],
    offsets: &mut Offsets,
) -> Result<Vec<String>, Failure> {
    let mut notices = Vec::new();
    let (first, last) =
        client.retry(|client| Ok((client.earliest(partitions)?, client.latest(partitions)?)))?;
    for (at, offset) in offsets {
        let inside = (*offset).clamp(first[at], last[at]);
        if inside != *offset {
            notices.push(format!("{at}: offset {offset} is out of range; using {inside}"));
            *offset = inside;
        }
    }
    Ok(notices)
}

fn report(connect: &ConnectArgs, args: &ResetArgs, plan: &Plan) -> Result<(), Failure> {
    if connect.json {
        return print_json(&document(args, plan));
    }
    let mut table = Table::new(&["TOPIC", "PARTITION", "BEFORE", "AFTER", "SKIPPED"]);
    for (at, offset) in &plan.after {
        let old = plan.before.get(at).map_or("-".to_owned(), i64::to_string);
        let skipped = plan.skipped[at].to_string();
        table.row(vec![at.topic.clone(), at.partition.to_string(), old, offset.to_string(), skipped]);
    }
    table.print()?;
    if args.dry_run {
        say("nothing was changed (--dry-run)");
    }
    Ok(())
}
