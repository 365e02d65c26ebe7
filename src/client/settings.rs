//! Reading, changing and printing the dynamic settings of brokers, topics and groups.

use std::fmt;

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::describe_configs_response::DescribeConfigsResult;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest};
use kafka_protocol::protocol::{Request, StrBytes};
use serde::Serialize;
use serde_json::{Value, json};

use super::ConnectArgs;
use super::failure::Failure;
use super::output::{Table, print_json, print_line};
use crate::kafka::error::Result as ClientResult;
use crate::kafka::{Client, caps, check, wire_text};

/// Kafka's resource types.
pub const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
pub(super) const GROUP: i8 = 32;
/// The operations of IncrementalAlterConfigs.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// A setting's name and its new value; `None` removes the setting.
pub type Change<'a> = (&'a str, Option<&'a str>);

/// The owner of settings.
#[derive(Clone, Copy)]
pub enum Resource<'a> {
    AllBrokers,
    Broker(i32),
    Topic(&'a str),
    Group(&'a str),
}

#[derive(Serialize)]
pub struct Setting {
    pub name: String,
    pub value: Option<String>,
    pub source: &'static str,
    /// Only [`Resource::describe_with`] requests it.
    #[serde(skip)]
    pub documentation: Option<StrBytes>,
    /// Whether a change needs a restart.
    #[serde(skip)]
    pub is_read_only: bool,
    /// Whether the broker withholds the value.
    #[serde(skip)]
    pub is_sensitive: bool,
}

impl Resource<'_> {
    /// Sets or removes settings, all or none.
    pub fn alter(self, client: &mut Client, changes: &[Change<'_>]) -> ClientResult<()> {
        let request =
            IncrementalAlterConfigsRequest::default().with_resources(vec![self.alteration(changes)]);
        client.retry(|client| {
            let response = self.call(client, &request)?;
            let what = || format!("settings of {self}");
            response.responses.iter().try_for_each(|it| check(it.error_code, what, it.error_message.as_ref()))
        })
    }

    /// The changes as an item of IncrementalAlterConfigs.
    pub fn alteration(self, changes: &[Change<'_>]) -> AlterConfigsResource {
        let (kind, name) = self.type_and_name();
        let resource = AlterConfigsResource::default().with_resource_type(kind).with_resource_name(name);
        resource.with_configs(changes.iter().copied().map(alterable).collect())
    }

    /// The values in effect, sorted by name. The caller retries.
    pub fn describe(self, client: &mut Client) -> ClientResult<Vec<Setting>> {
        self.describe_with(client, false)
    }

    /// The same, optionally with the broker's documentation of each setting.
    pub fn describe_with(self, client: &mut Client, documentation: bool) -> ClientResult<Vec<Setting>> {
        let request = DescribeConfigsRequest::default()
            .with_resources(vec![self.description()])
            .with_include_documentation(documentation);
        let mut settings = Vec::new();
        for result in self.call(client, &request)?.results {
            settings.extend(self.decode(result)?);
        }
        settings.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(settings)
    }

    fn description(self) -> DescribeConfigsResource {
        let (kind, name) = self.type_and_name();
        let resource = DescribeConfigsResource::default().with_resource_type(kind).with_resource_name(name);
        resource.with_configuration_keys(None)
    }

    fn decode(self, result: DescribeConfigsResult) -> ClientResult<Vec<Setting>> {
        check(result.error_code, || format!("settings of {self}"), result.error_message.as_ref())?;
        let settings = result.configs.into_iter().map(|it| Setting {
            name: it.name.to_string(),
            value: it.value.map(|value| value.to_string()),
            source: source(it.config_source),
            documentation: it.documentation,
            is_read_only: it.read_only,
            is_sensitive: it.is_sensitive,
        });
        Ok(settings.collect())
    }

    pub fn print_changes(self, connect: &ConnectArgs, changes: &[Change<'_>]) -> Result<(), Failure> {
        if connect.json {
            let settings = changes.iter().map(|(name, value)| json!({ "name": name, "value": value }));
            return print_json(&self.document(&settings.collect()));
        }
        changes.iter().try_for_each(|(name, value)| match value {
            Some(value) => print_line(&format!("set {name}={value} for {self}")),
            None => print_line(&format!("unset {name} for {self}")),
        })
    }

    pub fn print_settings(self, connect: &ConnectArgs, settings: Vec<Setting>) -> Result<(), Failure> {
        if connect.json {
            return print_json(&self.document(&json!(settings)));
        }
        let mut table = Table::new(&["NAME", "VALUE", "SOURCE"]);
        for Setting { name, value, source, .. } in settings {
            table.row(vec![name, value.unwrap_or("-".to_owned()), source.to_owned()]);
        }
        table.print()
    }

    fn document(self, settings: &Value) -> Value {
        match self {
            Resource::AllBrokers => json!({ "node": null, "settings": settings }),
            Resource::Broker(node) => json!({ "node": node, "settings": settings }),
            Resource::Topic(topic) => json!({ "topic": topic, "settings": settings }),
            Resource::Group(group) => json!({ "group": group, "settings": settings }),
        }
    }

    fn type_and_name(self) -> (i8, StrBytes) {
        match self {
            Resource::AllBrokers => (BROKER, StrBytes::default()),
            Resource::Broker(node) => (BROKER, wire_text(&node.to_string())),
            Resource::Topic(topic) => (TOPIC, wire_text(topic)),
            Resource::Group(group) => (GROUP, wire_text(group)),
        }
    }

    fn call<R: Request>(self, client: &mut Client, request: &R) -> ClientResult<R::Response> {
        match self {
            Resource::Broker(node) => client.call_node(node, request, caps::ANY),
            Resource::AllBrokers | Resource::Topic(_) | Resource::Group(_) => {
                client.call_any(request, caps::ANY)
            }
        }
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Resource::AllBrokers => f.write_str("all brokers"),
            Resource::Broker(node) => write!(f, "broker {node}"),
            Resource::Topic(topic) => write!(f, "topic `{topic}`"),
            Resource::Group(group) => write!(f, "group `{group}`"),
        }
    }
}

/// A change as IncrementalAlterConfigs carries it.
pub(super) fn alterable((name, value): Change<'_>) -> AlterableConfig {
    let config = AlterableConfig::default().with_name(wire_text(name)).with_value(value.map(wire_text));
    config.with_config_operation(if value.is_some() { SET } else { DELETE })
}

/// The id and the settings of one broker, by default the first.
pub fn of_broker(client: &mut Client, node: Option<i32>) -> ClientResult<(i32, Vec<Setting>)> {
    client.retry(|client| {
        let node = match node {
            Some(node) => node,
            None => client.nodes()?.first().copied().unwrap_or_default(),
        };
        Ok((node, Resource::Broker(node).describe(client)?))
    })
}

/// The settings of several topics, from one request. The caller retries.
pub fn of_topics(client: &mut Client, topics: &[String]) -> ClientResult<Vec<(String, Vec<Setting>)>> {
    let resources = topics.iter().map(|topic| Resource::Topic(topic).description());
    let request = DescribeConfigsRequest::default().with_resources(resources.collect());
    let results = client.call_any(&request, caps::ANY)?.results.into_iter().map(|result| {
        let topic = result.resource_name.to_string();
        Resource::Topic(&topic).decode(result).map(|settings| (topic, settings))
    });
    results.collect()
}

/// The name of one of Kafka's config sources.
fn source(number: i8) -> &'static str {
    match number {
        1 => "topic",
        2 => "broker",
        3 => "cluster",
        4 => "static",
        8 => "group",
        _ => "default",
    }
}
