//! The subcommands that go to transaction coordinators.

use kafka_protocol::messages::describe_transactions_response::TransactionState as Described;
use kafka_protocol::messages::list_transactions_response::TransactionState as Listed;
use kafka_protocol::messages::{DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest};
use kafka_protocol::protocol::Request;
use serde_json::{Value, json};

use crate::cluster::partial;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::ClientError;
use ringlog_client::kafka::{Client, TopicPartition, caps, check, wire_text};
use ringlog_client::output::{Table, counted, print_json, print_line, warn};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::base::topics::TRANSACTION_TOPIC;
use ringlog_machine::coordinators::transaction::Status;
use ringlog_platform::clock::wall_ms;

/// The most ids in one DescribeTransactions request.
const BATCH_IDS: usize = 500;

/// `transaction list`.
pub fn list(connect: &ConnectArgs, states: &[String]) -> Result<(), Failure> {
    let mut client = connect.client()?;
    let states = states.iter().map(|state| wire_text(state)).collect();
    let request = ListTransactionsRequest::default().with_state_filters(states);
    let listed = client.retry(|client| list_all(client, &request))?;
    if let Some(reason) = missing_coordinators(&mut client) {
        warn(format_args!("the list may be incomplete: {reason}"));
    }
    let (mut table, mut documents) = (Table::new(&["TRANSACTIONAL-ID", "STATE", "PRODUCER-ID"]), Vec::new());
    for found in &listed {
        let (id, state) = (found.transactional_id.as_str(), found.transaction_state.as_str());
        table.row(vec![id.to_owned(), state.to_owned(), found.producer_id.to_string()]);
        documents.push(listed_document(found));
    }
    if connect.json { print_json(&json!({ "transactions": documents })) } else { table.print() }
}

/// `transaction describe ID...`.
pub fn describe(connect: &ConnectArgs, ids: &[String]) -> Result<(), Failure> {
    let (mut client, mut documents) = (connect.client()?, Vec::new());
    let mut table = Table::new(&[
        "TRANSACTIONAL-ID",
        "STATE",
        "PRODUCER-ID",
        "EPOCH",
        "TIMEOUT",
        "OPEN-FOR",
        "PARTITIONS",
    ]);
    let seconds = |ms: i64| format!("{:.1}s", ms as f64 / 1000.0);
    for id in ids {
        let found = client.retry(|client| describe_one(client, id))?;
        let (state, partitions) = (found.transaction_state.as_str(), partitions(&found));
        table.row(vec![
            id.clone(),
            state.to_owned(),
            found.producer_id.to_string(),
            found.producer_epoch.to_string(),
            seconds(found.transaction_timeout_ms.into()),
            start_ms(&found).map_or("-".to_owned(), |ms| seconds((wall_ms() - ms).max(0))),
            partitions.iter().map(ToString::to_string).collect::<Vec<_>>().join(","),
        ]);
        documents.push(document(&found));
    }
    if connect.json { print_json(&json!({ "transactions": documents })) } else { table.print() }
}

/// The document of `transaction list` for the brokers that respond, with `warnings` about the others.
pub fn list_document(client: &mut Client) -> Result<Value, ClientError> {
    let (transactions, warnings) = available(client, false)?;
    Ok(json!({ "transactions": transactions, "warnings": warnings }))
}

/// The ids of the brokers that respond, and warnings. Open transactions are described and come first, oldest first.
pub fn available(client: &mut Client, only_open: bool) -> Result<(Vec<Value>, Vec<String>), ClientError> {
    let states = Status::ALL.iter().filter(|(status, _)| only_open && status.is_open());
    let request = ListTransactionsRequest::default()
        .with_state_filters(states.map(|(_, name)| wire_text(name)).collect());
    let (found, mut warnings) = partial::each_broker(client, |client, node| {
        let response = client.call_node(node, &request, caps::ANY)?;
        check(response.error_code, || "listing transactions".to_owned(), None)?;
        let (open, idle): (Vec<_>, Vec<_>) =
            response.transaction_states.into_iter().partition(|it| is_open(&it.transaction_state));
        let mut described = Vec::new();
        for batch in open.chunks(BATCH_IDS) {
            let ids = batch.iter().map(|it| it.transactional_id.clone()).collect();
            let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
            for found in client.call_node(node, &request, caps::ANY)?.transaction_states {
                check(found.error_code, || named(&found.transactional_id), None)?;
                described.push(found);
            }
        }
        Ok((described, idle))
    })?;
    let (mut described, mut idle) = (Vec::<Described>::new(), Vec::<Listed>::new());
    for (open, others) in found {
        described.extend(open);
        idle.extend(others);
    }
    warnings.extend(missing_coordinators(client));
    described.retain(|it| !only_open || is_open(&it.transaction_state));
    described.sort_by_cached_key(|it| start_ms(it).unwrap_or(i64::MAX));
    idle.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    Ok((described.iter().map(document).chain(idle.iter().map(listed_document)).collect(), warnings))
}

fn is_open(state: &str) -> bool {
    Status::ALL.iter().any(|(status, name)| status.is_open() && *name == state)
}

fn start_ms(found: &Described) -> Option<i64> {
    Some(found.transaction_start_time_ms).filter(|ms| is_open(&found.transaction_state) && *ms >= 0)
}

fn listed_document(found: &Listed) -> Value {
    let (id, state) = (found.transactional_id.as_str(), found.transaction_state.as_str());
    json!({ "transactional_id": id, "state": state, "producer_id": found.producer_id.0 })
}

fn document(found: &Described) -> Value {
    let partitions =
        partitions(found).into_iter().map(|at| json!({ "topic": at.topic, "partition": at.partition }));
    json!({
        "transactional_id": found.transactional_id.as_str(),
        "state": found.transaction_state.as_str(),
        "producer_id": found.producer_id.0,
        "producer_epoch": found.producer_epoch,
        "timeout_ms": found.transaction_timeout_ms,
        "start_time_ms": start_ms(found),
        "partitions": partitions.collect::<Value>(),
    })
}

/// `transaction abort ID`.
pub fn abort(connect: &ConnectArgs, id: &str) -> Result<(), Failure> {
    let document = abort_ongoing(&mut connect.client()?, id, None)?;
    if connect.json {
        return print_json(&document);
    }
    print_line(&format!("fenced the producer of {id}, and aborted what it had not committed"))
}

/// Takes the id over, as a new producer would. With `started_ms`, it refuses if another transaction has begun since.
pub fn abort_ongoing(client: &mut Client, id: &str, started_ms: Option<i64>) -> Result<Value, Failure> {
    let found = client.retry(|client| describe_one(client, id))?;
    let state = found.transaction_state.as_str();
    if state != Status::Ongoing.name() {
        return Err(Failure::failed(format!(
            "{} has no ongoing transaction: its state is {state}",
            named(id)
        )));
    }
    if started_ms.is_some_and(|ms| ms != found.transaction_start_time_ms) {
        return Err(Failure::failed(format!(
            "that transaction has ended, and {} has begun another",
            named(id)
        )));
    }
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(wire_text(id).into()))
        .with_transaction_timeout_ms(found.transaction_timeout_ms);
    client.retry(|client| check(call(client, id, &request)?.error_code, || named(id), None))?;
    Ok(json!({ "transactional_id": id, "producer_id": found.producer_id.0 }))
}

/// The ids of all coordinators, sorted.
pub fn list_all(client: &mut Client, request: &ListTransactionsRequest) -> Result<Vec<Listed>, ClientError> {
    let mut listed = Vec::new();
    for response in client.call_all(request, caps::ANY)? {
        check(response.error_code, || "listing transactions".to_owned(), None)?;
        listed.extend(response.transaction_states);
    }
    listed.sort_by(|a, b| a.transactional_id.cmp(&b.transactional_id));
    listed.dedup_by(|a, b| a.transactional_id == b.transactional_id);
    Ok(listed)
}

/// Why some ids have no coordinator, if so. No broker lists those.
pub fn missing_coordinators(client: &mut Client) -> Option<String> {
    let topic = client.topic(TRANSACTION_TOPIC, false).ok()?;
    let offline = topic.partitions.iter().filter(|partition| partition.leader < 0).count();
    let partitions = counted(offline, "partition");
    (offline > 0)
        .then(|| format!("{TRANSACTION_TOPIC} has {partitions} without leader; see `ringlog cluster status`"))
}

pub fn describe_one(client: &mut Client, id: &str) -> Result<Described, ClientError> {
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![wire_text(id).into()]);
    let missing = || ClientError::kafka(ErrorCode::TRANSACTIONAL_ID_NOT_FOUND.0, named(id));
    let found = call(client, id, &request)?.transaction_states.pop().ok_or_else(missing)?;
    check(found.error_code, || named(id), None).map(|()| found)
}

pub fn partitions(transaction: &Described) -> Vec<TopicPartition> {
    let topics = transaction.topics.iter();
    topics.flat_map(|it| it.partitions.iter().map(|&index| TopicPartition::new(&it.topic, index))).collect()
}

fn call<R: Request>(client: &mut Client, id: &str, request: &R) -> Result<R::Response, ClientError> {
    let peer = client.find_coordinator((1, "transactional id"), id)?;
    client.call_peer(&peer, request, caps::ANY)
}

fn named(id: &str) -> String {
    format!("transactional id `{id}`")
}
