//! `disk list`: the controller's table of directories, and the sizes that their brokers report.

use indicatif::DecimalBytes;
use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::{Client, caps, check, error, shown_id};
use ringlog_client::output::{Table, print_json, warn};
use ringlog_machine::control_plane::balance::{BrokerStatus, DirectoryStatus, Status};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// One directory. `None` is unknown.
#[derive(Default, Serialize)]
struct Row {
    node: i32,
    path: Option<String>,
    id: Option<String>,
    /// As of the broker's last registration.
    state: String,
    is_fenced: bool,
    is_draining: bool,
    is_full: bool,
    is_retry_requested: bool,
    replicas: u64,
    moving_in: u64,
    moving_out: u64,
    log_bytes: Option<u64>,
    free_bytes: Option<u64>,
    total_bytes: Option<u64>,
}

impl Row {
    /// The only directory of a broker without a table.
    fn of_broker(broker: &BrokerStatus, log_dir: Option<&DescribeLogDirsResult>) -> Row {
        let known = |bytes: i64| u64::try_from(bytes).ok();
        let logs = log_dir.map(|it| it.topics.iter().flat_map(|topic| &topic.partitions));
        Row {
            node: broker.node,
            path: log_dir.map(|it| it.log_dir.to_string()),
            state: "online".to_owned(),
            is_fenced: broker.is_fenced,
            replicas: broker.replicas,
            log_bytes: logs.map(|logs| logs.filter_map(|log| known(log.partition_size)).sum()),
            free_bytes: log_dir.and_then(|it| known(it.usable_bytes)),
            total_bytes: log_dir.and_then(|it| known(it.total_bytes)),
            ..Row::default()
        }
    }

    fn of_directory(
        broker: &BrokerStatus,
        directory: &DirectoryStatus,
        log_dirs: &[DescribeLogDirsResult],
    ) -> Row {
        let log_dir = log_dirs.iter().find(|it| it.error_code == 0 && it.log_dir.as_str() == directory.path);
        Row {
            path: Some(directory.path.clone()),
            id: Some(shown_id(&directory.id)),
            state: directory.state.clone(),
            is_draining: directory.is_draining,
            is_full: directory.is_full,
            is_retry_requested: directory.is_retry_requested,
            replicas: directory.replicas,
            moving_in: directory.moving_in,
            moving_out: directory.moving_out,
            ..Row::of_broker(broker, log_dir.filter(|_| directory.is_online()))
        }
    }

    fn cells(self) -> Vec<String> {
        let text = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let flags = [
            (self.is_fenced, ",fenced"),
            (self.is_draining, ",draining"),
            (self.is_full, ",full"),
            (self.is_retry_requested, ",retry"),
        ];
        let state = flags.iter().filter(|(is_set, _)| *is_set).fold(self.state, |all, (_, flag)| all + flag);
        let mut cells = vec![self.node.to_string(), text(self.path), state];
        cells.extend([self.replicas, self.moving_in, self.moving_out].map(|count| count.to_string()));
        let sizes = [self.log_bytes, self.free_bytes, self.total_bytes];
        cells.extend(sizes.map(|size| text(size.map(|bytes| DecimalBytes(bytes).to_string()))));
        cells.push(text(self.id));
        cells
    }
}

/// A broker's directories with all their logs, in one attempt.
pub(super) fn log_dirs(client: &mut Client, node: i32) -> error::Result<Vec<DescribeLogDirsResult>> {
    describe(client, node, true)
}

fn describe(client: &mut Client, node: i32, with_logs: bool) -> error::Result<Vec<DescribeLogDirsResult>> {
    let request = DescribeLogDirsRequest::default().with_topics((!with_logs).then(Vec::new));
    let response = client.call_node(node, &request, caps::ANY)?;
    check(response.error_code, || "describing the directories".to_owned(), None)?;
    Ok(response.results)
}

/// The document of `disk list`, with `warnings` about the brokers that did not respond.
pub fn list_document(client: &mut Client) -> error::Result<Value> {
    let status = client.retry(Client::balance_status)?;
    let (rows, warnings) = rows(client, &status, None, true);
    Ok(json!({ "directories": rows, "warnings": warnings }))
}

/// Its directories without `log_bytes`, whose cost grows with the number of partitions.
pub fn space_document(client: &mut Client, status: &Status) -> Value {
    let (rows, _) = rows(client, status, None, false);
    rows.into_iter().map(|row| json!(Row { log_bytes: None, ..row })).collect()
}

/// The directories of one broker or of all, and warnings.
fn rows(client: &mut Client, status: &Status, node: Option<i32>, with_logs: bool) -> (Vec<Row>, Vec<String>) {
    let (mut rows, mut warnings) = (Vec::new(), Vec::new());
    let brokers = status.brokers.iter().filter(|broker| node.is_none_or(|node| node == broker.node));
    let serving: Vec<i32> = brokers.clone().filter(|it| !it.is_fenced).map(|it| it.node).collect();
    let mut responses =
        BTreeMap::from_iter(client.on_each(&serving, |client, node| describe(client, node, with_logs)));
    for broker in brokers {
        let reported = responses.remove(&broker.node).unwrap_or(Ok(Vec::new())).unwrap_or_else(|error| {
            warnings.push(format!("the sizes of broker {} are unknown: {error}", broker.node));
            Vec::new()
        });
        let mut table = status.directories.iter().filter(|it| it.node == broker.node).peekable();
        if table.peek().is_none() {
            rows.push(Row::of_broker(broker, reported.first()));
        }
        rows.extend(table.filter(|it| !it.is_dropped()).map(|it| Row::of_directory(broker, it, &reported)));
    }
    rows.sort_by(|a, b| (a.node, &a.path).cmp(&(b.node, &b.path)));
    (rows, warnings)
}

pub(super) fn run(connect: &ConnectArgs, node: Option<i32>) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let status = client.retry(Client::balance_status)?;
    node.map_or(Ok(()), |node| super::check_registered(&status, node))?;
    let (rows, warnings) = rows(&mut client, &status, node, true);
    warnings.iter().for_each(warn);
    if connect.json {
        return print_json(&json!({ "directories": rows }));
    }
    let mut table = Table::new(&[
        "NODE",
        "PATH",
        "STATE",
        "REPLICAS",
        "MOVING IN",
        "MOVING OUT",
        "LOGS",
        "FREE",
        "SIZE",
        "ID",
    ]);
    rows.into_iter().for_each(|row| table.row(row.cells()));
    table.print()
}
