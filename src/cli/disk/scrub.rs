//! `ringlog disk scrub`. It succeeds only if every replica of the selected brokers was read and is intact.

use super::check_registered;
use crate::move_progress::Wait;
use indicatif::DecimalBytes;
use ringlog_api::scrub::ScrubRequest;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::{Client, caps};
use ringlog_client::output::{counted, print_json, print_line};
use ringlog_machine::data_plane::replica::scrub::{Finding, InvalidRange, Report};
use ringlog_storage::batch::InvalidBatches;
use serde::Serialize;
use serde_json::json;

#[derive(Default, Serialize)]
struct Scrub {
    node: i32,
    #[serde(flatten)]
    report: Report,
    /// Why some of the broker's replicas were not read.
    error: Option<String>,
}

/// Starts a broker's scrub, or requests its progress.
fn request(client: &mut Client, node: i32, start: bool) -> Result<Report, String> {
    let response = client.retry(|client| client.call_node(node, &ScrubRequest { start }, caps::ANY));
    match response.map_err(|error| error.to_string())?.0.map_err(|error| error.message)? {
        Some(report) => Ok(report),
        // The broker has restarted.
        None => request(client, node, true),
    }
}

/// Starts all scrubs that have not failed, or updates those that are running.
fn update(client: &mut Client, scrubs: &mut [Scrub], start: bool) {
    let due: Vec<_> =
        scrubs.iter_mut().filter(|it| if start { it.error.is_none() } else { it.is_running() }).collect();
    let nodes: Vec<i32> = due.iter().map(|it| it.node).collect();
    let results = client.on_each(&nodes, |client, node| request(client, node, start));
    for (scrub, (_, result)) in due.into_iter().zip(results) {
        match result {
            Ok(report) => scrub.report = report,
            Err(error) => scrub.error = Some(error),
        }
    }
}

impl Scrub {
    fn is_running(&self) -> bool {
        self.error.is_none() && self.report.pending_replicas > 0
    }

    fn print(&self) -> Result<(), Failure> {
        let Scrub { node, report, error } = self;
        for Finding { topic, partition, offset, end_offset, error, repairing } in &report.findings {
            let next = if *repairing {
                "it will be copied from another replica"
            } else {
                "stop the broker and run `ringlog check`"
            };
            let last = end_offset
                .filter(|end| end - 1 > *offset)
                .map(|end| format!(" to {}", end - 1))
                .unwrap_or_default();
            print_line(&format!(
                "broker {node}: {topic}-{partition} is unreadable at offset {offset}{last} ({error}); {next}"
            ))?;
        }
        for InvalidRange { topic, partition, offset, error, batches } in &report.invalid {
            let found = InvalidBatches { offset: *offset, cause: error.clone(), count: *batches };
            print_line(&format!("broker {node}: {topic}-{partition}: {found}"))?;
        }
        let outcome = match error {
            Some(error) => format!("incomplete: {error}"),
            None if self.is_running() => format!("scrubbing {}", DecimalBytes(report.pending_bytes)),
            None => format!(
                "verified {}, {}",
                DecimalBytes(report.verified_bytes),
                counted(report.failed_replicas, "damaged replica")
            ),
        };
        let unwritten = match report.unwritten_bytes {
            0 => String::new(),
            bytes => format!("; left out {} that only the WAL and memory hold", DecimalBytes(bytes)),
        };
        let invalid = match report.invalid_batches {
            0 => String::new(),
            count => format!("; invalid batches: {count}"),
        };
        print_line(&format!("broker {node}: {outcome}{invalid}{unwritten}"))
    }
}

pub(super) fn run(connect: &ConnectArgs, node: Option<i32>, no_wait: bool) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let status = client.retry(Client::balance_status)?;
    node.map_or(Ok(()), |node| check_registered(&status, node))?;
    let mut scrubs = Vec::new();
    for broker in status.brokers.iter().filter(|broker| node.is_none_or(|node| node == broker.node)) {
        let error = broker.is_fenced.then(|| "the broker is down".to_owned());
        scrubs.push(Scrub { node: broker.node, error, ..Scrub::default() });
    }
    update(&mut client, &mut scrubs, true);

    let mut wait = Wait::new("disk scrub")?;
    while !no_wait && scrubs.iter().any(Scrub::is_running) {
        let running = || scrubs.iter().filter(|it| it.is_running()).map(|it| &it.report);
        let (replicas, bytes): (u64, u64) =
            (running().map(|it| it.pending_replicas).sum(), running().map(|it| it.pending_bytes).sum());
        wait.pause(bytes, format!("{} and {} left", counted(replicas, "replica"), DecimalBytes(bytes)))?;
        update(&mut client, &mut scrubs, false);
    }
    drop(wait);

    for directory in status.directories.iter().filter(|it| !it.is_online() && it.replicas > 0) {
        if let Some(scrub) = scrubs.iter_mut().find(|it| it.node == directory.node) {
            scrub.error.get_or_insert(format!("{} is offline", directory.path));
        }
    }
    if connect.json {
        print_json(&json!({ "brokers": scrubs }))?;
    } else {
        scrubs.iter().try_for_each(Scrub::print)?;
    }
    match scrubs.iter().filter(|it| it.error.is_some() || it.report.failed_replicas > 0).count() {
        0 => Ok(()),
        count => Err(Failure::failed(format!(
            "the scrub found damage or was incomplete on {}",
            counted(count, "broker")
        ))),
    }
}
