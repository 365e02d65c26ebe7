//! The Topics pages.

use serde_json::{Value, json};

use super::lists::Order;
use super::{ApiError, Params, Result, Route, Session, lists, settings};
use crate::topic::{self, AlterArgs, CreateArgs};
use ringlog_client::kafka::offsets::Offsets;
use ringlog_client::kafka::{TopicPartition, shown_id};
use ringlog_client::partition::Partition;
use ringlog_client::units;

pub(super) const ROUTES: &[Route] = &[
    Route::read("topics/list", list),
    Route::read("topics/summary", summary),
    Route::read("topics/partitions", partitions),
    Route::change("topics/create", create, &["topic", "partitions", "replication_factor", "settings"]),
    Route::change("topics/alter", alter, &["topic", "partitions", "replication_factor"]),
    Route::change("topics/delete", delete, &["topic"]),
    Route::read("topics/preview-trim", preview_trim),
    Route::change("topics/trim", trim, &["topic", "partitions"]),
];

fn list(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, matches) = (session.client(), lists::filter(params)?);
    let (catalog, show) = (lists::topics(session, &mut client)?, params.optional_text("show")?);
    let shown = catalog.topics.iter().filter(|topic| match show {
        Some("unhealthy") => !topic.partitions.is_empty(),
        Some("internal") => topic.internal,
        _ => !topic.internal,
    });
    let mut names: Vec<&str> = shown.map(|topic| topic.name.as_str()).filter(|name| matches(name)).collect();
    let order = Order::of(params)?;
    order.sort_named(&mut names, ("topic", |name| name), || lists::topic_summaries(session, &mut client))?;
    let mut visible = client.topics_named(params.page(&names)?)?;
    visible.sort_by(|a, b| a.name.cmp(&b.name));
    let mut rows = topic::summaries(&mut client, &visible)?;
    order.sort(&mut rows);
    Ok(json!({ "rows": rows, "total": names.len() }))
}

fn summary(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, name) = (session.client(), params.text("topic")?);
    let found = client.retry(|client| client.topic(name, false))?;
    Ok(topic::summaries(&mut client, &[found])?.pop().unwrap_or_default())
}

fn partitions(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, name) = (session.client(), params.text("topic")?);
    let mut found = client.retry(|client| client.topic(name, false))?;
    let (total, is_sorted) = (found.partitions.len(), params.optional_text("sort")?.is_some());
    if !is_sorted {
        found.partitions = params.page(&found.partitions)?.to_vec();
    }
    let mut document = topic::partitions_document(&mut client, &found)?;
    let mut rows = lists::take(&mut document["partitions"]);
    for row in &mut rows {
        row["leader_bytes"] = row["size_bytes"][row["leader"].to_string()].clone();
    }
    Order::of(params)?.sort(&mut rows);
    let rows = if is_sorted { params.page(&rows)? } else { &rows };
    Ok(json!({ "rows": rows, "total": total, "import": document["import"] }))
}

/// `settings` has one `NAME=VALUE` per line.
fn create(session: &Session, params: &Params) -> Result<Value> {
    let mut args = CreateArgs {
        partitions: params.optional_number("partitions")?,
        replication_factor: params.optional_number("replication_factor")?,
        ..CreateArgs::default()
    };
    for line in
        params.optional_text("settings")?.unwrap_or_default().lines().filter(|it| !it.trim().is_empty())
    {
        let (name, value) = units::name_value(line).map_err(ApiError::invalid)?;
        let value = settings::without_unit(&name, value.trim()).map_err(ApiError::invalid)?;
        args.configs.push((name, value));
    }
    topic::create_topic(&mut session.client(), params.text("topic")?, &args)?;
    Ok(lists::changed(session))
}

fn alter(session: &Session, params: &Params) -> Result<Value> {
    let args = AlterArgs {
        partitions: params.optional_number("partitions")?,
        replication_factor: params.optional_number("replication_factor")?,
        ..AlterArgs::default()
    };
    if args.replication_factor.is_some_and(|factor| factor < 1) {
        return Err(ApiError::invalid("the replication factor must be at least 1"));
    }
    topic::alter_topic(&mut session.client(), params.text("topic")?, &args)?;
    Ok(lists::changed(session))
}

fn delete(session: &Session, params: &Params) -> Result<Value> {
    topic::delete_topic(&mut session.client(), params.text("topic")?)?;
    Ok(lists::changed(session))
}

/// The log start offsets before and after deleting the records before the position `to`.
fn preview_trim(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, name, only) = (session.client(), params.text("topic")?, selected_partitions(params)?);
    let position = units::position(params.text("to")?).map_err(ApiError::invalid)?;
    let id = client.retry(|client| client.topic(name, false))?.id;
    let offsets = topic::trim_offsets(&mut client, name, &only, position)?;
    let all: Vec<TopicPartition> = offsets.keys().cloned().collect();
    let (starts, ends) = client.retry(|client| Ok((client.earliest(&all)?, client.latest(&all)?)))?;
    let mut rows = Vec::new();
    for (at, offset) in offsets {
        let (start, end) = (starts[&at], ends[&at]);
        rows.push(json!({ "topic": name, "partition": at.partition, "before": start, "after": offset.max(start), "end": end }));
    }
    Ok(json!({ "id": shown_id(&id), "partitions": rows }))
}

/// Deletes exactly the records of a preview, even if the logs have grown since.
fn trim(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, name, offsets) = (session.client(), params.text("topic")?, previewed_offsets(params)?);
    let id = client.retry(|client| client.topic(name, false))?.id;
    // To a broker, the offset -1 means everything.
    if shown_id(&id) != params.text("id")?
        || offsets.iter().any(|(at, offset)| at.topic != name || *offset < 0)
    {
        return Err(ApiError::invalid(
            "the preview does not match the topic, which may have been recreated; preview again",
        ));
    }
    client.retry(|client| topic::trim_once(client, &offsets))?;
    Ok(lists::changed(session))
}

/// The parameter `partitions` of a preview.
pub(super) fn selected_partitions(params: &Params) -> Result<Vec<Partition>> {
    Ok(params.partitions()?.into_iter().map(Partition::from).collect())
}

/// The parameter `partitions` of a change, which has the rows of its preview.
pub(super) fn previewed_offsets(params: &Params) -> Result<Offsets> {
    let rows = lists::items(params, "partitions")?.iter().cloned().map(Params);
    rows.map(|row| {
        Ok((TopicPartition::new(row.text("topic")?, row.number("partition")?), row.number("after")?))
    })
    .collect()
}
