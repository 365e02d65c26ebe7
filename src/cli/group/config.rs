//! `ringlog group config`: the settings of consumer, share and streams groups.

use clap::Subcommand;

use ringlog_client::failure::Failure;
use ringlog_client::settings::{Change, Resource};
use ringlog_client::{ConnectArgs, units};
use ringlog_machine::base::escape::CommandLine;

#[derive(Subcommand, Debug)]
pub(super) enum ConfigCommand {
    /// Show the values in effect, and where they come from
    Get {
        /// Group to show
        #[arg(value_name = "GROUP")]
        group: String,
        /// Settings to show [default: all]
        #[arg(value_name = "NAME")]
        names: Vec<String>,
    },
    /// Change settings, all or none
    Set {
        /// Group to change
        #[arg(value_name = "GROUP")]
        group: String,
        /// Settings to change, such as share.auto.offset.reset=earliest
        #[arg(required = true, value_name = "NAME=VALUE", value_parser = units::name_value)]
        settings: Vec<(String, String)>,
    },
    /// Return settings to their defaults
    Unset {
        /// Group to change
        #[arg(value_name = "GROUP")]
        group: String,
        /// Settings to remove
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

pub(super) fn run(connect: &ConnectArgs, command: &ConfigCommand) -> Result<(), Failure> {
    let (group, changes): (_, Vec<Change<'_>>) = match command {
        ConfigCommand::Get { group, names } => return get(connect, group, names),
        ConfigCommand::Set { group, settings } => {
            (group, settings.iter().map(|(name, value)| (name.as_str(), Some(value.as_str()))).collect())
        }
        ConfigCommand::Unset { group, names } => {
            (group, names.iter().map(|name| (name.as_str(), None)).collect())
        }
    };
    let resource = Resource::Group(group);
    resource.alter(&mut connect.client()?, &changes)?;
    resource.print_changes(connect, &changes)
}

fn get(connect: &ConnectArgs, group: &str, names: &[String]) -> Result<(), Failure> {
    let resource = Resource::Group(group);
    let mut settings = connect.client()?.retry(|client| resource.describe(client))?;
    if let Some(name) = names.iter().find(|name| !settings.iter().any(|it| it.name == **name)) {
        let get = CommandLine::new("ringlog group config get").operand(group);
        return Err(Failure::failed(format!("unknown group setting {name}; see `{get}`")));
    }
    settings.retain(|it| names.is_empty() || names.contains(&it.name));
    resource.print_settings(connect, settings)
}
