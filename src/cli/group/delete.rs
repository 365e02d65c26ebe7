//! `ringlog group delete`: whole groups, or their offsets in some topics.

use kafka_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use kafka_protocol::messages::{DeleteGroupsRequest, OffsetDeleteRequest};
use serde_json::json;

use super::DeleteArgs;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::Result as ClientResult;
use ringlog_client::kafka::groups::{Group, GroupType};
use ringlog_client::kafka::{Client, caps, check, share_offsets, topic_name, wire_text};
use ringlog_client::output::{print_json, print_line, warn};

/// Deletes each group that can be deleted and prints which were; the first error is the command's own.
pub(super) fn run(connect: &ConnectArgs, args: &DeleteArgs) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let (mut deleted, mut failed, mut first) = (Vec::new(), Vec::new(), None);
    // A closed stdout does not stop the remaining deletions.
    let mut printed = Ok(());
    for group in &args.groups {
        let (result, what) = match &args.topics[..] {
            [] => (client.retry(|client| delete_group(client, group)), group.clone()),
            topics => (
                delete_offsets(&mut client, group, topics),
                format!("the offsets of {group} in {}", topics.join(", ")),
            ),
        };
        match result {
            Ok(()) => {
                deleted.push(group);
                if !connect.json {
                    printed = printed.and(print_line(&format!("deleted {what}")));
                }
            }
            Err(error) => {
                let code = error.code().map_or("FAILED", |code| code.name());
                failed.push(json!({ "group": group, "error": code }));
                match first {
                    None => first = Some(error),
                    Some(_) => warn(&error),
                }
            }
        }
    }
    if connect.json {
        printed = print_json(&json!({ "deleted": deleted, "failed": failed }));
    }
    first.map_or(printed, |error| Err(error.into()))
}

pub fn delete_group(client: &mut Client, group: &str) -> ClientResult<()> {
    let request = DeleteGroupsRequest::default().with_groups_names(vec![wire_text(group).into()]);
    for result in client.call_coordinator(group, &request, caps::ANY)?.results {
        check(result.error_code, || format!("group `{group}`"), None)?;
    }
    Ok(())
}

pub fn delete_offsets(client: &mut Client, group: &str, topics: &[String]) -> ClientResult<()> {
    match Group::get(client, group)?.kind {
        GroupType::Share => share_offsets::delete(client, group, topics),
        GroupType::Classic | GroupType::Consumer | GroupType::Streams => {
            client.retry(|client| delete_commits(client, group, topics))
        }
    }
}

fn delete_commits(client: &mut Client, group: &str, topics: &[String]) -> ClientResult<()> {
    let mut request = OffsetDeleteRequest::default().with_group_id(wire_text(group).into());
    for name in topics {
        let partitions = client.topic(name, false)?.partitions.into_iter();
        let partitions =
            partitions.map(|it| OffsetDeleteRequestPartition::default().with_partition_index(it.index));
        let topic = OffsetDeleteRequestTopic::default().with_name(topic_name(name));
        request.topics.push(topic.with_partitions(partitions.collect()));
    }
    let response = client.call_coordinator(group, &request, caps::ANY)?;
    check(response.error_code, || format!("group `{group}`"), None)?;
    for topic in response.topics {
        let what = || format!("offsets of group `{group}` in {}", topic.name.as_str());
        topic.partitions.iter().try_for_each(|partition| check(partition.error_code, what, None))?;
    }
    Ok(())
}
