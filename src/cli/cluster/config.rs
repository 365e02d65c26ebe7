//! `cluster config`: the settings of running brokers.

use clap::{Args, Subcommand};
use ringlog_client::failure::Failure;
use ringlog_client::kafka::Client;
use ringlog_client::settings::{self, Change, Resource};
use ringlog_client::{ConnectArgs, units};
use ringlog_machine::cluster::config::nearest_broker_option;

#[derive(Args, Debug)]
pub(super) struct ConfigArgs {
    /// Show or change this broker's own settings [default: change those of all brokers, show those of the first]
    #[arg(long, global = true, value_name = "NODE", value_parser = clap::value_parser!(i32).range(0..))]
    node: Option<i32>,
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Subcommand, Debug)]
enum ConfigCommand {
    /// Show the values in effect, and where they come from
    Get {
        /// Settings to show [default: all that are set]
        #[arg(value_name = "NAME")]
        names: Vec<String>,
    },
    /// Change settings, all or none
    Set {
        /// Settings to change, such as ringlog.balance.mode=full
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = units::name_value)]
        settings: Vec<(String, String)>,
    },
    /// Remove settings that `set` has made
    Unset {
        /// Settings to remove
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

pub(super) fn config(connect: &ConnectArgs, args: &ConfigArgs) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let changes: Vec<Change<'_>> = match &args.command {
        ConfigCommand::Get { names } => return get(connect, &mut client, args.node, names),
        ConfigCommand::Set { settings } => {
            settings.iter().map(|(name, value)| (name.as_str(), Some(value.as_str()))).collect()
        }
        ConfigCommand::Unset { names } => names.iter().map(|name| (name.as_str(), None)).collect(),
    };
    let resource = args.node.map_or(Resource::AllBrokers, Resource::Broker);
    resource.alter(&mut client, &changes)?;
    resource.print_changes(connect, &changes)
}

fn get(
    connect: &ConnectArgs,
    client: &mut Client,
    node: Option<i32>,
    names: &[String],
) -> Result<(), Failure> {
    let (node, mut settings) = settings::of_broker(client, node)?;
    if let Some(name) = names.iter().find(|name| !settings.iter().any(|it| it.name == **name)) {
        let nearest = nearest_broker_option(name);
        return Err(Failure::failed(format!("unknown broker setting {name}; the nearest one is {nearest}")));
    }
    settings.retain(|it| if names.is_empty() { it.source != "default" } else { names.contains(&it.name) });
    Resource::Broker(node).print_settings(connect, settings)
}
