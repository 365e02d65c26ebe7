//! The subcommands of `ringlog topic` that change something.

use std::collections::BTreeMap;

use kafka_protocol::messages::create_partitions_request::CreatePartitionsTopic;
use kafka_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use kafka_protocol::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka_protocol::messages::{
    CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    IncrementalAlterConfigsRequest,
};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::{AlterArgs, CreateArgs, DeleteArgs, TrimArgs, guard};
use crate::move_progress::wait;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::{ClientError, Result};
use ringlog_client::kafka::metadata::partitions_of;
use ringlog_client::kafka::offsets::Offsets;
use ringlog_client::kafka::{Client, TopicPartition, caps, check, shown_id, topic_name};
use ringlog_client::output::{Table, counted, print_json, print_line, warn};
use ringlog_client::settings::Resource;
use ringlog_client::units::Position;
use ringlog_client::{partition, settings};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::config::{PROTECTED_TOPICS, protection};
use ringlog_machine::control_plane::balance::Change;

const MIN_ISR: &str = "min.insync.replicas";

/// How one topic of several came out.
struct Outcome {
    topic: String,
    error: Option<ClientError>,
    /// Set where nothing had to be done, and that is no error: what is the case.
    unchanged: Option<&'static str>,
    detail: Value,
}

impl Outcome {
    /// Of a try at a topic. An error with the code `excused` is none, but says what is the case.
    fn of(topic: &str, tried: Result<Value>, excused: Option<(ErrorCode, &'static str)>) -> Outcome {
        let (detail, error) = tried.map_or_else(|error| (Value::Null, Some(error)), |detail| (detail, None));
        let code = error.as_ref().and_then(ClientError::code);
        let unchanged = excused.filter(|(excused, _)| code == Some(*excused)).map(|(_, case)| case);
        let error = error.filter(|_| unchanged.is_none());
        Outcome { topic: topic.to_owned(), error, unchanged, detail }
    }
}

/// Prints what became of each topic; the first error is the command's own.
fn report(connect: &ConnectArgs, done: &str, outcomes: Vec<Outcome>) -> std::result::Result<(), Failure> {
    let (mut first, mut printed) = (None, Ok(()));
    let mut documents = Vec::new();
    for outcome in outcomes {
        let mut document = json!({ "topic": outcome.topic });
        if let Value::Object(detail) = outcome.detail {
            document.as_object_mut().expect("it was made an object").extend(detail);
        }
        match outcome.error {
            None => match outcome.unchanged {
                Some(_) if connect.json => document["unchanged"] = json!(true),
                None if connect.json => {}
                Some(case) => printed = printed.and(print_line(&format!("{} {case}", outcome.topic))),
                None => printed = printed.and(print_line(&format!("{done} {}", outcome.topic))),
            },
            Some(error) => {
                document["error"] = json!(error.code().map_or("FAILED", |code| code.name()));
                match first {
                    None => first = Some(error),
                    Some(_) => warn(&error),
                }
            }
        }
        documents.push(document);
    }
    if connect.json {
        printed = print_json(&json!({ "topics": documents }));
    }
    first.map_or(printed, |error| Err(error.into()))
}

/// Calls until it is done, as [`Client::retry`] does. Where the answer to a try is lost and its effect is not, the next
/// one is refused with `done`: that is no error, and gives no value.
fn retry_change<T>(
    client: &mut Client,
    done: ErrorCode,
    mut attempt: impl FnMut(&mut Client) -> Result<T>,
) -> Result<Option<T>> {
    let mut is_lost = false;
    client.retry(|client| settled(&mut is_lost, done, attempt(client)))
}

fn settled<T>(is_lost: &mut bool, done: ErrorCode, tried: Result<T>) -> Result<Option<T>> {
    match tried {
        Err(error) if *is_lost && error.code() == Some(done) => Ok(None),
        Err(error) => {
            *is_lost |= error.may_be_done();
            Err(error)
        }
        Ok(value) => Ok(Some(value)),
    }
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// `topic create`.
pub fn create(connect: &ConnectArgs, args: &CreateArgs) -> std::result::Result<(), Failure> {
    let mut client = connect.client()?;
    let excused = args.if_not_exists.then_some((ErrorCode::TOPIC_ALREADY_EXISTS, "already exists"));
    let outcomes =
        args.topics.iter().map(|topic| Outcome::of(topic, create_topic(&mut client, topic, args), excused));
    let outcomes = outcomes.collect();
    report(connect, if args.validate_only { "would create" } else { "created" }, outcomes)
}

/// Creates one topic, and returns its id, partition count and replication factor.
pub fn create_topic(client: &mut Client, topic: &str, args: &CreateArgs) -> Result<Value> {
    if args.validate_only {
        return client.retry(|client| create_one(client, topic, args));
    }
    let created =
        retry_change(client, ErrorCode::TOPIC_ALREADY_EXISTS, |client| create_one(client, topic, args))?;
    Ok(created.unwrap_or_else(|| found(client, topic)))
}

/// A new topic as an item of CreateTopics. `None` is the cluster's default.
pub fn creatable<'a>(
    topic: &str,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    settings: impl Iterator<Item = (&'a String, &'a String)>,
) -> CreatableTopic {
    let configs = settings.map(|(name, value)| {
        CreatableTopicConfig::default().with_name(text(name)).with_value(Some(text(value)))
    });
    CreatableTopic::default()
        .with_name(topic_name(topic))
        .with_num_partitions(partitions.unwrap_or(-1))
        .with_replication_factor(replication_factor.unwrap_or(-1))
        .with_configs(configs.collect())
}

fn create_one(client: &mut Client, topic: &str, args: &CreateArgs) -> Result<Value> {
    let settings = args.configs.iter().map(|(name, value)| (name, value));
    let wanted = creatable(topic, args.partitions, args.replication_factor, settings);
    let request = CreateTopicsRequest::default()
        .with_topics(vec![wanted])
        .with_timeout_ms(client.timeout_i32())
        .with_validate_only(args.validate_only);
    let response = client.call_controller(&request, caps::ANY)?;
    let result = response.topics.first().ok_or_else(|| no_answer(topic))?;
    check(result.error_code, || format!("topic `{topic}`"), result.error_message.as_ref())?;
    Ok(json!({
        "id": shown_id(&result.topic_id),
        "partitions": result.num_partitions,
        "replication_factor": result.replication_factor,
    }))
}

/// What [`create_one`] tells of a topic; null where the broker that is asked does not know it yet.
fn found(client: &mut Client, topic: &str) -> Value {
    let Ok(topic) = client.retry(|client| client.topic(topic, false)) else { return Value::Null };
    json!({
        "id": shown_id(&topic.id),
        "partitions": topic.partitions.len(),
        "replication_factor": topic.partitions.first().map_or(0, |partition| partition.replicas.len()),
    })
}

fn no_answer(topic: &str) -> ClientError {
    ClientError::Malformed { peer: "the broker".into(), what: format!("no result for topic `{topic}`") }
}

/// `topic delete`.
pub fn delete(connect: &ConnectArgs, args: &DeleteArgs) -> std::result::Result<(), Failure> {
    let mut client = connect.client()?;
    let excused = args.if_exists.then_some((ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, "does not exist"));
    let delete = if args.force { force_delete } else { delete_topic };
    let outcomes = args
        .topics
        .iter()
        .map(|topic| Outcome::of(topic, delete(&mut client, topic).map(|()| Value::Null), excused));
    let outcomes = outcomes.collect();
    report(connect, "deleted", outcomes)
}

/// Deletes one topic, unless it is a schema registry's.
pub fn delete_topic(client: &mut Client, topic: &str) -> Result<()> {
    guard::check(client, topic, "delete")?;
    force_delete(client, topic)
}

fn force_delete(client: &mut Client, topic: &str) -> Result<()> {
    retry_change(client, ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, |client| delete_one(client, topic)).map(drop)
}

fn delete_one(client: &mut Client, topic: &str) -> Result<()> {
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![topic_name(topic)])
        .with_timeout_ms(client.timeout_i32());
    let response = client.call_controller(&request, caps::DELETE_TOPICS)?;
    let result = response.responses.first().ok_or_else(|| no_answer(topic))?;
    check(result.error_code, || format!("topic `{topic}`"), result.error_message.as_ref())
}

/// `topic alter`.
pub fn alter(connect: &ConnectArgs, args: &AlterArgs) -> std::result::Result<(), Failure> {
    let has_numbers = args.partitions.is_some() || args.replication_factor.is_some();
    if !has_numbers && args.configs.is_empty() && args.delete_configs.is_empty() {
        return Err(Failure::usage(
            "nothing to change; give --partitions, --replication-factor, --config or --delete-config",
        ));
    }
    let mut client = connect.client()?;
    let outcomes = args
        .topics
        .iter()
        .map(|topic| Outcome::of(topic, alter_topic(&mut client, topic, args).map(|()| Value::Null), None));
    let outcomes: Vec<Outcome> = outcomes.collect();
    if let Some(factor) = args.replication_factor.filter(|_| !args.no_wait) {
        let started = outcomes.iter().filter(|outcome| outcome.error.is_none());
        await_factor(
            &mut client,
            &started.map(|outcome| &outcome.topic).collect::<Vec<_>>(),
            factor as usize,
        )?;
    }
    report(connect, "changed", outcomes)
}

/// Changes one topic. If a broker refuses one of the changes, none is made. It does not wait for a new replication factor.
pub fn alter_topic(client: &mut Client, topic: &str, args: &AlterArgs) -> Result<()> {
    let set = args.configs.iter().map(|(name, value)| (name.as_str(), Some(value.as_str())));
    let unset = args.delete_configs.iter().map(|name| (name.as_str(), None));
    let changes: Vec<settings::Change<'_>> = set.chain(unset).collect();
    match args.partitions {
        _ if args.force => {}
        // A registry cannot use a topic with several partitions, and they cannot be removed again.
        Some(_) => guard::check(client, topic, "alter")?,
        None => guard::check_settings(client, topic, &changes)?,
    }
    if args.replication_factor.is_some() || (args.partitions.is_some() && !changes.is_empty()) {
        client.retry(|client| alter_one(client, topic, &changes, args.partitions, true))?;
    }
    // The balancer cannot only validate, so its change is the first.
    if let Some(factor) = args.replication_factor {
        set_factor(client, topic, factor, &changes)?;
    }
    let alter = |client: &mut Client| alter_one(client, topic, &changes, args.partitions, false);
    match retry_change(client, ErrorCode::INVALID_PARTITIONS, alter)? {
        Some(()) => Ok(()),
        None => has_partitions(client, topic, args),
    }
}

/// The balancer checks a factor against min.insync.replicas. So if that is among the `changes`, it is set first, and
/// restored after a refusal.
fn set_factor(client: &mut Client, topic: &str, factor: i16, changes: &[settings::Change<'_>]) -> Result<()> {
    let request = |client: &mut Client| {
        let change = Change::SetReplicationFactor { topic: topic.to_owned(), factor: factor as usize };
        client.change_balance(change, &format!("topic `{topic}`"))
    };
    let Some(&min_isr) = changes.iter().find(|(name, _)| *name == MIN_ISR) else { return request(client) };
    let resource = Resource::Topic(topic);
    let current = client.retry(|client| resource.describe(client))?;
    let own = current.iter().find(|it| it.name == MIN_ISR && it.source == "topic");
    resource.alter(client, &[min_isr])?;
    let Err(refusal) = request(client) else { return Ok(()) };
    let restored = resource.alter(client, &[(MIN_ISR, own.and_then(|it| it.value.as_deref()))]);
    Err(match restored {
        Ok(()) => refusal,
        Err(error) => ClientError::Kafka {
            code: error.code().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR),
            what: format!("{MIN_ISR} has changed, because restoring it failed"),
            message: Some(format!("the replication factor was refused: {}", refusal.problem())),
        },
    })
}

/// Waits until the topics have this replication factor.
fn await_factor(client: &mut Client, topics: &[&String], factor: usize) -> std::result::Result<(), Failure> {
    wait(client, |status| Ok(!topics.iter().any(|topic| status.changing_factor.contains(topic))))?;
    for topic in topics {
        let replicas = client.retry(|client| client.replicas_at_controller(topic))?;
        if replicas.values().any(|replicas| replicas.len() != factor) {
            return Err(Failure::failed(format!(
                "the change of the replication factor of `{topic}` was cancelled"
            )));
        }
    }
    Ok(())
}

fn alter_one(
    client: &mut Client,
    topic: &str,
    changes: &[settings::Change<'_>],
    partitions: Option<i32>,
    validate_only: bool,
) -> Result<()> {
    if !changes.is_empty() {
        let request = IncrementalAlterConfigsRequest::default()
            .with_resources(vec![Resource::Topic(topic).alteration(changes)])
            .with_validate_only(validate_only);
        let response = client.call_controller(&request, caps::ANY)?;
        let result = response.responses.first().ok_or_else(|| no_answer(topic))?;
        check(result.error_code, || format!("topic `{topic}`"), result.error_message.as_ref())?;
    }
    // Settings first: they can be tried again, while a second CreatePartitions is refused.
    if let Some(count) = partitions {
        let wanted = CreatePartitionsTopic::default()
            .with_name(topic_name(topic))
            .with_count(count)
            .with_assignments(None);
        let request = CreatePartitionsRequest::default()
            .with_topics(vec![wanted])
            .with_validate_only(validate_only)
            .with_timeout_ms(client.timeout_i32());
        let response = client.call_controller(&request, caps::ANY)?;
        let result = response.results.first().ok_or_else(|| no_answer(topic))?;
        check(result.error_code, || format!("topic `{topic}`"), result.error_message.as_ref())?;
    }
    Ok(())
}

/// Whether a topic has as many partitions as it was to get.
fn has_partitions(client: &mut Client, topic: &str, args: &AlterArgs) -> Result<()> {
    let count = client.retry(|client| client.topic(topic, false))?.partitions.len();
    if args.partitions.is_some_and(|wanted| wanted as usize == count) {
        return Ok(());
    }
    Err(ClientError::Kafka {
        code: ErrorCode::INVALID_PARTITIONS,
        what: format!("topic `{topic}`"),
        message: Some(format!("the topic has {}", counted(count, "partition"))),
    })
}

/// `topic trim`.
pub fn trim(connect: &ConnectArgs, args: &TrimArgs) -> std::result::Result<(), Failure> {
    partition::check_topics(&args.partitions, std::slice::from_ref(&args.topic))?;
    let mut client = connect.client()?;
    let offsets = trim_offsets(&mut client, &args.topic, &args.partitions, args.before)?;
    let trim = if args.force { force_trim } else { trim_once };
    let trimmed = client.retry(|client| trim(client, &offsets))?;
    if connect.json {
        let list: Vec<Value> = trimmed
            .iter()
            .map(|(at, offset)| json!({ "partition": at.partition, "log_start_offset": offset }))
            .collect();
        return print_json(&json!({ "topic": args.topic, "partitions": list }));
    }
    let mut table = Table::new(&["PARTITION", "LOG START OFFSET"]);
    for (at, offset) in &trimmed {
        table.row(vec![at.partition.to_string(), offset.to_string()]);
    }
    table.print()
}

/// The offsets of a position in some partitions of a topic, or in all. An offset beyond the end of one partition is refused
/// here, because the brokers would still trim the others.
pub fn trim_offsets(
    client: &mut Client,
    topic: &str,
    only: &[partition::Partition],
    before: Position,
) -> Result<Offsets> {
    let partitions = partitions_of(client, topic, &partition::indexes(only, topic))?;
    if let Position::Offset(offset) = before {
        let ends = client.retry(|client| client.latest(&partitions))?;
        if let Some((at, end)) = ends.iter().find(|(_, end)| offset > **end) {
            return Err(ClientError::Kafka {
                code: ErrorCode::OFFSET_OUT_OF_RANGE,
                what: format!("topic `{topic}`"),
                message: Some(format!("offset {offset} is beyond the end of {at}, which is {end}")),
            });
        }
    }
    client.retry(|client| client.resolve(&partitions, before))
}

/// Returns the new log start offsets. It refuses a schema registry's topic.
pub fn trim_once(client: &mut Client, offsets: &Offsets) -> Result<Offsets> {
    offsets
        .keys()
        .filter(|at| at.partition == 0)
        .try_for_each(|at| guard::check(client, &at.topic, "trim"))?;
    force_trim(client, offsets)
}

fn force_trim(client: &mut Client, offsets: &Offsets) -> Result<Offsets> {
    let all: Vec<TopicPartition> = offsets.keys().cloned().collect();
    let mut trimmed = Offsets::new();
    for (leader, partitions) in client.by_leader(&all)? {
        let mut topics: BTreeMap<&str, Vec<DeleteRecordsPartition>> = BTreeMap::new();
        for at in &partitions {
            let partition =
                DeleteRecordsPartition::default().with_partition_index(at.partition).with_offset(offsets[at]);
            topics.entry(&at.topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(name, list)| {
            DeleteRecordsTopic::default().with_name(topic_name(name)).with_partitions(list)
        });
        let request = DeleteRecordsRequest::default()
            .with_topics(topics.collect())
            .with_timeout_ms(client.timeout_i32());
        for topic in client.call_node(leader, &request, caps::ANY)?.topics {
            for partition in topic.partitions {
                let at = TopicPartition::new(&topic.name, partition.partition_index);
                // The response has no message.
                let why = (partition.error_code == ErrorCode::POLICY_VIOLATION.0).then(|| {
                    let why = protection(None, None, &at.topic)
                        .map_or_else(|| format!("{PROTECTED_TOPICS} covers it"), |it| it.to_string());
                    format!("the topic is only compacted, or protected because {why}").into()
                });
                check(partition.error_code, || format!("trimming {at}"), why.as_ref())?;
                trimmed.insert(at, partition.low_watermark);
            }
        }
    }
    Ok(trimmed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[test]
    fn a_refusal_behind_a_lost_answer_says_that_it_is_done() {
        let exists = ErrorCode::TOPIC_ALREADY_EXISTS;
        let refused = || Err::<(), _>(ClientError::kafka(exists.0, "t"));
        let broken =
            |kind: io::ErrorKind| Err::<(), _>(ClientError::Io { peer: "p".into(), source: kind.into() });
        let mut is_lost = false;
        assert!(settled(&mut is_lost, exists, refused()).is_err(), "somebody else made it");
        assert!(settled(&mut is_lost, exists, broken(io::ErrorKind::ConnectionRefused)).is_err());
        assert!(settled(&mut is_lost, exists, refused()).is_err(), "nobody was asked before");
        assert!(settled(&mut is_lost, exists, broken(io::ErrorKind::UnexpectedEof)).is_err());
        assert!(matches!(settled(&mut is_lost, exists, refused()), Ok(None)));
        assert!(settled(&mut is_lost, ErrorCode::INVALID_PARTITIONS, refused()).is_err(), "another refusal");
    }
}
