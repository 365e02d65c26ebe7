//! `ringlog top`: the users, clients, topics and partitions that cost a cluster the most.

mod findings;
pub(crate) mod survey;
mod table;

use std::io::IsTerminal;

use clap::{Args, ValueEnum};

use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::output::{CLEAR, print_json, print_raw, warn};
use ringlog_client::stop::Stop;
use ringlog_machine::base::usage::{Grouping, Labels, ROWS_MAX, UsageQuery};
use ringlog_platform::units::duration_ms;
use survey::{KeyCache, Selection};

const EXAMPLES: &str = "\
Examples:
  ringlog top
  ringlog top --user team-b                   the topics of a user
  ringlog top --topic orders                  the clients of a topic
  ringlog top --topic orders --partition 3    the users and the most frequent keys of a partition";

/// Options of `ringlog top`.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct TopArgs {
    /// What a row stands for [default: client; topic for one user or client; user for one partition]
    #[arg(long, value_enum)]
    by: Option<By>,
    /// Count only this user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Count only this client id
    #[arg(long, value_name = "ID")]
    client: Option<String>,
    /// Count only the connection from this address
    #[arg(long, value_name = "HOST:PORT")]
    connection: Option<std::net::SocketAddr>,
    /// Count only this topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Count only this partition of the topic, and show its most frequent keys
    #[arg(long, value_name = "N", requires = "topic", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Count only this broker
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    /// Rows to show; one more has the sum of the rest
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=ROWS_MAX as i64))]
    limit: u32,
    /// Time between two tables
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = duration_ms)]
    interval: u64,
    /// Print one table and exit
    #[arg(long, conflicts_with = "interval")]
    once: bool,
    #[command(flatten)]
    connect: ConnectArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum By {
    User,
    Client,
    Connection,
    Topic,
    Partition,
}

impl TopArgs {
    fn selection(&self) -> Result<Selection, String> {
        let filter = Labels {
            user: self.user.clone(),
            client: self.client.clone(),
            connection: self.connection.map(|address| address.to_string()),
            topic: self.topic.clone(),
            partition: self.partition,
        };
        let by = self.by.map(|by| match by {
            By::User => Grouping::User,
            By::Client => Grouping::Client,
            By::Connection => Grouping::Connection,
            By::Topic => Grouping::Topic,
            By::Partition => Grouping::Partition,
        });
        let by = by.unwrap_or_else(|| survey::opened_by(&filter));
        Selection::new(UsageQuery { by, filter, rows_max: self.limit as usize }, self.node)
    }
}

pub fn run(args: &TopArgs) -> Result<(), Failure> {
    let selection = args.selection().map_err(Failure::usage)?;
    let (mut client, mut keys) = (args.connect.client()?, KeyCache::default());
    selection.check(&mut client)?;
    let mut survey = survey::take(&mut client, &selection, &mut keys)?;
    let stop = Stop::install()?;
    loop {
        if args.connect.json {
            print_json(&survey)?;
        } else {
            if !args.once {
                print_raw(if std::io::stdout().is_terminal() { CLEAR } else { "" })?;
            }
            table::print(&survey)?;
        }
        if args.once {
            return Ok(());
        }
        survey = loop {
            if !stop.sleep(args.interval) {
                return Ok(());
            }
            match survey::take(&mut client, &selection, &mut keys) {
                Err(error) if error.is_retriable() => warn(error),
                result => break result?,
            }
        };
    }
}
