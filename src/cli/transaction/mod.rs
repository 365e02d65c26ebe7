//! `ringlog transaction`: list, describe, abort.

mod coordinators;
mod partitions;

use clap::{Args, Subcommand};

pub(super) use coordinators::{abort_ongoing, available, list_document};
pub(super) use partitions::{abort_hanging, topic_document};

use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::TopicPartition;
use ringlog_client::partition::{self, Partition};
use ringlog_machine::coordinators::transaction::Status;

/// Options of `ringlog transaction`.
#[derive(Args, Debug)]
pub struct TransactionArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: TransactionCommand,
}

#[derive(Subcommand, Debug)]
enum TransactionCommand {
    /// List transactional ids
    List {
        /// List only ids in this state; repeatable
        #[arg(long = "state", value_name = "STATE", value_parser = Status::ALL.map(|(_, name)| name))]
        states: Vec<String>,
    },
    /// Show the state of transactional ids, or the open transactions of a topic
    Describe {
        /// Transactional ids to describe
        #[arg(value_name = "ID", required_unless_present = "topic")]
        ids: Vec<String>,
        /// Show the open transactions in this topic's partitions, and whether they hang
        #[arg(long, value_name = "TOPIC", conflicts_with = "ids")]
        topic: Option<String>,
    },
    /// Abort a transaction and fence its producer, or abort a hanging transaction in one partition
    Abort(AbortArgs),
}

/// Options of `ringlog transaction abort`.
#[derive(Args, Debug)]
struct AbortArgs {
    /// Transactional id whose ongoing transaction is aborted
    #[arg(value_name = "ID", required_unless_present = "topic", conflicts_with_all = ["topic", "partition", "producer_id", "force"])]
    id: Option<String>,
    /// Topic of a hanging transaction
    #[arg(long, value_name = "TOPIC", requires_all = ["partition", "producer_id"])]
    topic: Option<String>,
    /// Its partition: N, TOPIC-N or TOPIC/N
    #[arg(long, value_name = "PARTITION", value_parser = partition::parse)]
    partition: Option<Partition>,
    /// Its producer id
    #[arg(long, value_name = "N")]
    producer_id: Option<i64>,
    /// Do not check that it hangs. If its coordinator commits it, its records in this partition are lost
    #[arg(long)]
    force: bool,
}

/// Runs one of the subcommands.
pub fn run(TransactionArgs { connect, command }: &TransactionArgs) -> Result<(), Failure> {
    match command {
        TransactionCommand::List { states } => coordinators::list(connect, states),
        TransactionCommand::Describe { topic: Some(topic), .. } => partitions::describe(connect, topic),
        TransactionCommand::Describe { ids, .. } => coordinators::describe(connect, ids),
        TransactionCommand::Abort(AbortArgs { id: Some(id), .. }) => coordinators::abort(connect, id),
        TransactionCommand::Abort(args) => {
            let (Some(topic), Some(partition), Some(producer_id)) =
                (&args.topic, &args.partition, args.producer_id)
            else {
                unreachable!("clap requires them without an id")
            };
            partition::check_topics(args.partition.as_slice(), args.topic.as_slice())?;
            partitions::abort(connect, &TopicPartition::new(topic, partition.index), producer_id, args.force)
        }
    }
}
