//! Lists what scripts, clients and dashboards can depend on, one fact a line, by running the binary.

use super::contents::{Contents, Lines};
use super::fixture::{CLUSTER, SINGLE};
use super::{V0_2, V0_3, V0_4, V0_5, features, flags, outputs, outputs_0_3, outputs_0_4, outputs_0_5};
use crate::broker::{Broker, PATIENCE, eventually};
use crate::cluster::Cluster;
use crate::requests::Resource;
use kafka_protocol::messages::ApiVersionsRequest;
use ringlog_platform::clock::monotonic_ms;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// The name of the recorded list.
pub const FILE: &str = "interface.txt";
const ROUTES: [&str; 5] = ["/metrics", "/latency", "/health/live", "/health/ready", "/health/synced"];

/// Whether a line is a key below a stall's `rings`, which is null under an ordinary user's limit of locked memory.
#[must_use]
pub fn needs_locked_memory(line: &str) -> bool {
    line.contains(".rings.")
}

fn api_versions(broker: &Broker, lines: &mut Lines) {
    for api in broker.client().call(&ApiVersionsRequest::default(), 0).api_keys {
        lines.extend(
            (api.min_version..=api.max_version).map(|version| format!("api {} v{version}", api.api_key)),
        );
    }
}

fn settings(broker: &Broker, lines: &mut Lines) {
    for (resource, name) in
        [(Resource::Broker, "1"), (Resource::Topic, "codecs"), (Resource::Group, "billing")]
    {
        for setting in Contents(&broker.address).settings(resource, name).expect("the resource exists") {
            let line = format!("setting {resource:?} {}", &*setting.name);
            if !setting.read_only {
                lines.insert(format!("{line} dynamic"));
            }
            lines.insert(line);
        }
    }
}

fn routes(broker: &Broker, lines: &mut Lines) {
    for route in ROUTES {
        eventually(route, || broker.get(route).0 == 200);
        lines.insert(format!("route {route} 200"));
    }
}

/// The names and labels of the samples, and the families with their types. A family may have no samples yet.
fn metrics(broker: &Broker, lines: &mut Lines) {
    for sample in broker.get("/metrics").1.lines().filter(|line| !line.starts_with('#')) {
        let Some((series, _)) = sample.rsplit_once(' ') else { continue };
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let labels = labels.split("\",").filter_map(|label| label.split_once("=\""));
        lines.extend(labels.map(|(label, _)| format!("metric {name} label {label}")));
        lines.insert(format!("metric {name}"));
    }
    // The two text formats name the families of counters differently, so this request chooses one.
    let mut stream = TcpStream::connect(&broker.http).expect("the HTTP server accepts connections");
    let accept = "application/openmetrics-text; version=1.0.0";
    write!(stream, "GET /metrics HTTP/1.1\r\nhost: x\r\naccept: {accept}\r\nconnection: close\r\n\r\n")
        .expect("the server reads");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("the server responds");
    let families = response.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    lines.extend(families.map(|family| format!("metric-family {family}")));
}

/// Scrapes until the expected metrics have appeared, or [`PATIENCE`] is over. Some exist only on the controller or on a
/// coordinator, and some only after an event, such as the first ping on an idle peer connection.
fn await_metrics(clusters: [&Cluster; 2], expected: &Lines, lines: &mut Lines) {
    let deadline_ms = monotonic_ms() + PATIENCE.as_secs() * 1000;
    loop {
        for cluster in clusters {
            cluster.ids().into_iter().for_each(|id| metrics(cluster.broker(id), lines));
        }
        let is_missing = expected.difference(lines).any(|line| line.starts_with("metric"));
        if !is_missing || monotonic_ms() >= deadline_ms {
            return;
        }
        // A drive has a write amplification only while records arrive.
        let batch = crate::requests::batch(&[&[0; 20_000]], ringlog_platform::clock::wall_ms(), None);
        Contents(&clusters[0].broker(1).address).produce("segments", 0, &batch);
        std::thread::sleep(Duration::from_millis(250));
    }
}

/// The interface of the binary under test. It waits for the metrics among the `expected` lines.
///
/// # Panics
/// When a broker does not start, or refuses a request.
#[must_use]
pub fn collect(expected: &Lines) -> Lines {
    let mut lines = Lines::new();
    flags::collect(&[], &mut lines);
    outputs::of_file_commands(&mut lines);
    outputs_0_3::of_quorum_recovery(&CLUSTER.of(V0_5).open(), &mut lines);
    let cluster =
        Cluster::start_with(3, &[V0_2.settings(), vec!["group.initial.rebalance.delay.ms=0"]].concat());
    let broker = cluster.broker(1);
    let contents = Contents(&broker.address);
    contents.wait_in_sync(3);
    contents.create();
    features::create(&cluster);
    contents.write(0);
    api_versions(broker, &mut lines);
    settings(broker, &mut lines);
    outputs::of_client_commands(broker, &mut lines);
    for id in cluster.ids() {
        routes(cluster.broker(id), &mut lines);
    }
    let mut recorded = SINGLE.of(V0_3).open();
    outputs_0_3::of_file_commands(&recorded, &mut lines);
    recorded.cluster.start_again(&[1]);
    recorded.state.verify(&recorded.cluster);
    outputs_0_3::of_client_commands(&recorded, &mut lines);
    await_metrics([&cluster, &recorded.cluster], expected, &mut lines);
    drop(recorded);
    let mut recorded = SINGLE.of(V0_4).open();
    recorded.cluster.start_again(&[1]);
    recorded.state.verify(&recorded.cluster);
    outputs_0_4::collect(&recorded, &mut lines);
    drop(recorded);
    let mut recorded = SINGLE.of(V0_5).open();
    recorded.cluster.start_again(&[1]);
    outputs_0_5::collect(&recorded, &mut lines);
    drop(recorded);
    outputs::of_quorum_commands(&cluster, &mut lines);
    outputs::of_single_broker(&mut lines);
    lines
}
