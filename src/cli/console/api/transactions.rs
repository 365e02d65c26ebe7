//! The Transactions page, and the open transactions of a topic.

use serde_json::{Value, json};

use super::{Params, Result, Route, Session, lists};
use crate::transaction;
use ringlog_client::kafka::TopicPartition;
use ringlog_platform::clock::wall_ms;

pub(super) const ROUTES: &[Route] = &[
    Route::read("transactions/list", list),
    Route::read("transactions/of-topic", of_topic),
    Route::change("transactions/abort", abort, &["transactional_id"]),
    Route::change("transactions/abort-hanging", abort_hanging, &["topic", "partition", "producer_id"]),
];

fn list(session: &Session, params: &Params) -> Result<Value> {
    let (mut rows, warnings) = transaction::available(&mut session.client(), !params.flag("all"))?;
    let now_ms = wall_ms();
    for row in &mut rows {
        row["open_ms"] = json!(row["start_time_ms"].as_i64().map(|ms| now_ms.saturating_sub(ms).max(0)));
    }
    let mut page = lists::page(params, &rows, &["transactional_id"])?;
    page["warnings"] = json!(warnings);
    Ok(page)
}

fn of_topic(session: &Session, params: &Params) -> Result<Value> {
    let mut document = transaction::topic_document(&mut session.client(), params.text("topic")?)?;
    lists::page(params, &lists::take(&mut document["transactions"]), &["transactional_id"])
}

fn abort(session: &Session, params: &Params) -> Result<Value> {
    let (id, started_ms) = (params.text("transactional_id")?, params.optional_number("start_time_ms")?);
    Ok(transaction::abort_ongoing(&mut session.client(), id, started_ms)?)
}

fn abort_hanging(session: &Session, params: &Params) -> Result<Value> {
    let at = TopicPartition::new(params.text("topic")?, params.number("partition")?);
    transaction::abort_hanging(&mut session.client(), &at, params.number("producer_id")?, false)?;
    Ok(json!({}))
}
