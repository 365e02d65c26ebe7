//! `cluster log`: levels of brokers' loggers, looked at and changed while they run.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::LogArgs;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::Result;
use ringlog_client::kafka::{Client, caps, check};
use ringlog_client::output::{Table, print_json};

/// Kafka's number for the loggers of a broker.
const BROKER_LOGGER: i8 = 8;
/// Kafka's numbers of what can be done to a level.
const SET: i8 = 0;
const DELETE: i8 = 1;

fn text(text: impl ToString) -> StrBytes {
    StrBytes::from_string(text.to_string())
}

/// A logger's target as the log itself writes it. Loggers of Kafka's own brokers keep their names.
fn target_of(logger: &str) -> String {
    if logger.starts_with("ringlog.") { logger.replace('.', "::") } else { logger.to_owned() }
}

fn levels(client: &mut Client, node: i32) -> Result<Vec<(String, String)>> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(BROKER_LOGGER)
        .with_resource_name(text(node))
        .with_configuration_keys(None);
    let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
    let mut levels = Vec::new();
    for result in client.call_node(node, &request, caps::ANY)?.results {
        check(result.error_code, || format!("log levels of broker {node}"), result.error_message.as_ref())?;
        let value = |value: Option<StrBytes>| value.map(|value| value.to_string()).unwrap_or_default();
        levels.extend(result.configs.into_iter().map(|it| (target_of(&it.name), value(it.value))));
    }
    levels.sort();
    Ok(levels)
}

fn change(client: &mut Client, node: i32, levels: &[(String, String)]) -> Result<()> {
    let configs = levels.iter().map(|(target, level)| {
        let config = AlterableConfig::default().with_name(text(target));
        if level.is_empty() {
            return config.with_config_operation(DELETE).with_value(None);
        }
        config.with_config_operation(SET).with_value(Some(text(level.to_uppercase())))
    });
    let resource = AlterConfigsResource::default()
        .with_resource_type(BROKER_LOGGER)
        .with_resource_name(text(node))
        .with_configs(configs.collect());
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    for result in client.call_node(node, &request, caps::ANY)?.responses {
        check(result.error_code, || format!("log levels of broker {node}"), result.error_message.as_ref())?;
    }
    Ok(())
}

/// `cluster log`.
pub fn log(connect: &ConnectArgs, args: &LogArgs) -> std::result::Result<(), Failure> {
    let mut client = connect.client()?;
    let nodes = if args.nodes.is_empty() { client.retry(Client::nodes)? } else { args.nodes.clone() };
    let mut all = Vec::new();
    for node in nodes {
        if !args.levels.is_empty() {
            client.retry(|client| change(client, node, &args.levels))?;
        }
        all.push((node, client.retry(|client| levels(client, node))?));
    }
    if connect.json {
        let loggers = |levels: &[(String, String)]| -> Vec<Value> {
            levels.iter().map(|(target, level)| json!({ "target": target, "level": level })).collect()
        };
        let brokers: Vec<Value> =
            all.iter().map(|(node, levels)| json!({ "node": node, "loggers": loggers(levels) })).collect();
        return print_json(&json!({ "brokers": brokers }));
    }
    let mut table = Table::new(&["NODE", "TARGET", "LEVEL"]);
    for (node, levels) in all {
        for (target, level) in levels {
            table.row(vec![node.to_string(), target, level]);
        }
    }
    table.print()
}
