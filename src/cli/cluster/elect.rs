//! `cluster elect`: preferred and unclean leader elections.

use clap::Args;
use kafka_protocol::messages::ElectLeadersRequest;
use kafka_protocol::messages::elect_leaders_request::TopicPartitions;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::metadata::partitions_of;
use ringlog_client::kafka::{caps, check, topic_name};
use ringlog_client::output::{counted, print_json, print_line};
use ringlog_machine::base::error::ErrorCode;
use serde_json::json;

#[derive(Args, Debug)]
pub(super) struct ElectArgs {
    /// Elect only for this topic; --unclean needs this or --all-topics [default: all]
    #[arg(long, value_name = "TOPIC")]
    topic: Option<String>,
    /// Elect for every topic
    #[arg(long, alias = "all-topic-partitions", conflicts_with_all = ["topic", "partition"])]
    all_topics: bool,
    /// Elect only for this partition
    #[arg(long, value_name = "N", requires = "topic", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Give partitions without a leader the running replica with the newest log, even if it lacks acknowledged records
    #[arg(long)]
    unclean: bool,
    /// Confirm that --unclean may lose acknowledged records
    #[arg(long, requires = "unclean")]
    accept_data_loss: bool,
}

pub(super) fn elect(connect: &ConnectArgs, args: &ElectArgs) -> Result<(), Failure> {
    if args.unclean && !args.accept_data_loss {
        return Err(Failure::failed(
            "an unclean election can lose acknowledged records; start a broker that was in sync, or add --accept-data-loss",
        ));
    }
    if args.unclean && args.topic.is_none() && !args.all_topics {
        return Err(Failure::usage("name the topics that may lose records, with --topic or --all-topics"));
    }
    let mut client = connect.client()?;
    let mut request = ElectLeadersRequest::default()
        .with_election_type(i8::from(args.unclean))
        .with_topic_partitions(None)
        .with_timeout_ms(client.timeout_i32());
    if let Some(topic) = &args.topic {
        let indexes =
            partitions_of(&mut client, topic, args.partition.as_slice())?.into_iter().map(|at| at.partition);
        let only =
            TopicPartitions::default().with_topic(topic_name(topic)).with_partitions(indexes.collect());
        request.topic_partitions = Some(vec![only]);
    }
    let response = client.retry(|client| {
        let response = client.call_controller(&request, caps::ANY)?;
        check(response.error_code, || "electing leaders".to_owned(), None).map(|()| response)
    })?;
    let (mut elected, mut failed, mut losses) = (Vec::new(), Vec::new(), Vec::new());
    for topic in &response.replica_election_results {
        for result in &topic.partition_result {
            let name = format!("{}-{}", topic.topic.as_str(), result.partition_id);
            match ErrorCode(result.error_code) {
                ErrorCode::NONE => {
                    let message = result.error_message.as_ref().filter(|message| !message.is_empty());
                    losses.extend(message.map(|message| format!("{name}: {message}")));
                    elected.push(name);
                }
                ErrorCode::ELECTION_NOT_NEEDED => {}
                code => failed.push((name, code, result.error_message.as_deref())),
            }
        }
    }
    if connect.json {
        let failed: Vec<_> =
            failed.iter().map(|(name, code, _)| json!({ "partition": name, "error": code.name() })).collect();
        print_json(&json!({ "elected": elected, "failed": failed, "losses": losses }))?;
    } else {
        losses.iter().try_for_each(|line| print_line(line))?;
        print_line(&format!("elected {}", counted(elected.len(), "leader")))?;
    }
    let Some((first, code, message)) = failed.first() else { return Ok(()) };
    let fix = match message {
        Some(rule) if *code == ErrorCode::POLICY_VIOLATION => rule,
        _ if args.unclean => "start a broker that holds it",
        _ => "its preferred leader must be active and in sync",
    };
    Err(Failure::failed(format!(
        "no election for {}, such as {first}: {}; {fix}",
        counted(failed.len(), "partition"),
        code.name()
    )))
}
