//! `cluster config`: the settings of running brokers.

use crate::cli::client::error::Result as ClientResult;
use crate::cli::client::{Client, caps, check};
use crate::cli::failure::Failure;
use crate::cli::output::{Table, print_escaped, print_json};
use crate::cli::{ConnectArgs, units};
use clap::{Args, Subcommand};
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::config::nearest_broker_option;
use serde::Serialize;
use serde_json::json;

/// Kafka's resource type of brokers. The empty name stands for all of them.
const BROKER: i8 = 4;
/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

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

#[derive(Serialize)]
pub(in crate::cli) struct Setting {
    pub name: String,
    pub value: Option<String>,
    source: &'static str,
}

fn text(text: impl ToString) -> StrBytes {
    StrBytes::from_string(text.to_string())
}

pub(super) fn config(connect: &ConnectArgs, args: &ConfigArgs) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let changes: Vec<(&str, Option<&str>)> = match &args.command {
        ConfigCommand::Get { names } => return get(connect, &mut client, args.node, names),
        ConfigCommand::Set { settings } => {
            settings.iter().map(|(name, value)| (name.as_str(), Some(value.as_str()))).collect()
        }
        ConfigCommand::Unset { names } => names.iter().map(|name| (name.as_str(), None)).collect(),
    };
    alter(&mut client, args.node, &changes)?;
    let scope = scope(args.node);
    if connect.json {
        let settings: Vec<_> =
            changes.iter().map(|(name, value)| json!({ "name": name, "value": value })).collect();
        return print_json(&json!({ "node": args.node, "settings": settings }));
    }
    changes.iter().try_for_each(|(name, value)| match value {
        Some(value) => print_escaped(&format!("set {name}={value} for {scope}")),
        None => print_escaped(&format!("unset {name} for {scope}")),
    })
}

fn get(
    connect: &ConnectArgs,
    client: &mut Client,
    node: Option<i32>,
    names: &[String],
) -> Result<(), Failure> {
    let (node, mut settings) = describe(client, node)?;
    if let Some(name) = names.iter().find(|name| !settings.iter().any(|it| it.name == **name)) {
        let nearest = nearest_broker_option(name);
        return Err(Failure::failed(format!("unknown broker setting {name}; the nearest one is {nearest}")));
    }
    settings.retain(|it| if names.is_empty() { it.source != "default" } else { names.contains(&it.name) });
    settings.sort_by(|a, b| a.name.cmp(&b.name));
    if connect.json {
        return print_json(&json!({ "node": node, "settings": settings }));
    }
    let mut table = Table::new(&["NAME", "VALUE", "SOURCE"]);
    for Setting { name, value, source } in settings {
        table.row(vec![name, value.unwrap_or("-".to_owned()), source.to_owned()]);
    }
    table.print()
}

fn scope(node: Option<i32>) -> String {
    node.map_or("all brokers".to_owned(), |node| format!("broker {node}"))
}

/// Sets or removes settings of one broker, or of all.
pub(in crate::cli) fn alter(
    client: &mut Client,
    node: Option<i32>,
    changes: &[(&str, Option<&str>)],
) -> ClientResult<()> {
    let configs = changes.iter().map(|(name, value)| {
        let config = AlterableConfig::default().with_name(text(name)).with_value(value.map(text));
        config.with_config_operation(if value.is_some() { SET } else { DELETE })
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(node.map(text).unwrap_or_default())
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    client.retry(|client| {
        let response = match node {
            Some(node) => client.call_node(node, &request, caps::ANY)?,
            None => client.call_any(&request, caps::ANY)?,
        };
        let what = || format!("settings of {}", scope(node));
        response.responses.iter().try_for_each(|it| check(it.error_code, what, it.error_message.as_ref()))
    })
}

/// The id and the settings of one broker, by default the first.
pub(in crate::cli) fn describe(client: &mut Client, node: Option<i32>) -> ClientResult<(i32, Vec<Setting>)> {
    client.retry(|client| {
        let node = match node {
            Some(node) => node,
            None => client.nodes()?.first().copied().unwrap_or_default(),
        };
        let resource = DescribeConfigsResource::default()
            .with_resource_type(BROKER)
            .with_resource_name(text(node))
            .with_configuration_keys(None);
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let mut settings = Vec::new();
        for result in client.call_node(node, &request, caps::ANY)?.results {
            check(result.error_code, || format!("settings of broker {node}"), result.error_message.as_ref())?;
            settings.extend(result.configs.into_iter().map(|it| Setting {
                name: it.name.to_string(),
                value: it.value.map(|value| value.to_string()),
                source: source(it.config_source),
            }));
        }
        Ok((node, settings))
    })
}

/// The name of one of Kafka's config sources.
fn source(number: i8) -> &'static str {
    match number {
        2 => "broker",
        3 => "cluster",
        4 => "static",
        _ => "default",
    }
}
