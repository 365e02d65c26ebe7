//! The collectors that call brokers. Most write the `--json` document of a command.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use serde_json::{Value, json};

use super::collection::{Collection, Output, pretty};
use crate::{cluster, disk, group, latency, topic, transaction};
use ringlog_api::audit;
use ringlog_api::describe_latency::DescribeLatencyRequest;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::profile::Profile;
use ringlog_client::kafka::{Client, wire_text};
use ringlog_client::settings::{BROKER, Resource, TOPIC};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

type Fetched = ringlog_client::kafka::error::Result<Value>;
type Fetch = fn(&mut Client) -> Fetched;

const DOCUMENTS: [(&str, Fetch); 5] = [
    ("cluster.json", cluster::status_document),
    ("features.json", cluster::features_document),
    ("disks.json", disk::list_document),
    ("moves.json", |client| Ok(json!(client.retry(Client::balance_status)?))),
    ("transactions.json", transaction::list_document),
];

/// Their warnings are advice. In the other files, a warning names a broker whose data is missing.
const STATUS_FILES: [&str; 2] = ["cluster.json", "moves.json"];

/// How the collectors connect.
#[derive(Clone)]
pub(super) struct Target {
    bootstrap: Vec<String>,
    profile: Arc<Profile>,
    timeout_ms: u64,
}

impl Target {
    pub(super) fn resolve(connect: &ConnectArgs, timeout_ms: u64) -> Result<Target, Failure> {
        let settings = connect.security.resolve()?;
        Ok(Target {
            bootstrap: connect.addresses(&settings),
            profile: settings.profile.interactive(),
            timeout_ms,
        })
    }
}

pub(super) fn start(collection: &Collection, target: Target) {
    collection.start("brokers.json", move |out| {
        let mut client = Client::connect_with(&target.bootstrap, target.timeout_ms, target.profile)
            .map_err(|error| format!("no cluster data: {}", Failure::from(error)))?;
        for (name, fetch) in DOCUMENTS {
            let mut client = client.fork();
            out.collection.start(name, move |out| write(out, fetch(&mut client)).map(drop));
        }
        start_list(
            &out.collection,
            client.fork(),
            "topic",
            |client| topic::list_document(client, true),
            describe_topic,
        );
        start_list(&out.collection, client.fork(), "group", group::list_document, group::describe_document);
        let nodes = client.nodes().map_err(message)?;
        nodes.iter().for_each(|node| start_broker(&out.collection, &client, *node));
        // Unlike the cluster status, this needs no quorum.
        let catalog = topic::Catalog::fetch(&mut client).map_err(message)?;
        out.append(&pretty(&cluster::brokers_document(&mut client, &catalog).map_err(message)?))
    });
}

/// The list is written first, so it is complete even if the time ends before all items are described.
fn start_list(
    collection: &Collection,
    mut client: Client,
    noun: &'static str,
    list: Fetch,
    describe: fn(&mut Client, &str) -> Fetched,
) {
    collection.start(&format!("{noun}s.json"), move |out| {
        let items = write(out, list(&mut client))?[format!("{noun}s")].take();
        out.collection.start(&format!("{noun}-details.jsonl"), move |out| {
            for name in items.as_array().into_iter().flatten().filter_map(|item| item[noun].as_str()) {
                match describe(&mut client, name) {
                    Ok(document) => out.line(&document)?,
                    Err(error) => out.error(format!("{noun} `{name}`: {}", message(error))),
                }
            }
            Ok(())
        });
        Ok(())
    });
}

fn start_broker(collection: &Collection, parent: &Client, node: i32) {
    let mut client = parent.fork();
    collection.start(&format!("broker-{node}/settings.json"), move |out| {
        let mut settings = json!(Resource::Broker(node).describe(&mut client).map_err(message)?);
        hide_secrets(BROKER, &mut settings);
        out.append(&pretty(&settings))
    });
    let mut client = parent.fork();
    collection.start(&format!("broker-{node}/latency.jsonl"), move |out| {
        let mut sample = || {
            out.line(&json!(
                latency::describe(&mut client, node, &DescribeLatencyRequest::default()).map_err(message)?
            ))
        };
        sample()?;
        thread::sleep(SAMPLE_INTERVAL);
        sample()
    });
}

fn describe_topic(client: &mut Client, name: &str) -> Fetched {
    let mut document = topic::describe_document(client, name, false)?;
    hide_secrets(TOPIC, &mut document["configs"]);
    Ok(document)
}

/// Applies the audit log's allowlist to a list of objects with `name` and `value`.
fn hide_secrets(resource_type: i8, settings: &mut Value) {
    for setting in settings.as_array_mut().into_iter().flatten() {
        let (name, value) =
            (setting["name"].as_str().unwrap_or_default(), setting["value"].as_str().map(wire_text));
        setting["value"] = audit::shown(resource_type, name, value.as_ref());
    }
}

fn write(out: &Output, fetched: Fetched) -> Result<Value, String> {
    let document = fetched.map_err(message)?;
    out.append(&pretty(&document))?;
    if !STATUS_FILES.contains(&out.name.as_str()) {
        let warnings = document["warnings"].as_array().into_iter().flatten();
        warnings.filter_map(Value::as_str).for_each(|warning| out.error(warning.to_owned()));
    }
    Ok(document)
}

fn message(error: impl Into<Failure>) -> String {
    error.into().to_string()
}
