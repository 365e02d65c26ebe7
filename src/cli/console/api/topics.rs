//! The Topics pages.

use serde_json::{Value, json};

use super::{ApiError, Params, Result, Route, Session, lists};
use crate::topic::{self, AlterArgs, CreateArgs};
use ringlog_client::units;

pub(super) const ROUTES: &[Route] = &[
    Route::read("topics/list", list),
    Route::read("topics/summary", summary),
    Route::read("topics/partitions", partitions),
    Route::change("topics/create", create, &["topic", "partitions", "replication_factor", "settings"]),
    Route::change("topics/alter", alter, &["topic", "partitions", "replication_factor"]),
    Route::change("topics/delete", delete, &["topic"]),
];

fn list(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, matches) = (session.client(), lists::filter(params)?);
    let (catalog, show) = (lists::topics(session, &mut client)?, params.optional_text("show")?);
    let shown = catalog.topics.iter().filter(|topic| match show {
        Some("unhealthy") => !topic.partitions.is_empty(),
        Some("internal") => topic.internal,
        _ => !topic.internal,
    });
    let names: Vec<&str> = shown.map(|topic| topic.name.as_str()).filter(|name| matches(name)).collect();
    let mut visible = client.topics_named(params.page(&names)?)?;
    visible.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(json!({ "rows": topic::summaries(&mut client, &visible)?, "total": names.len() }))
}

fn summary(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, name) = (session.client(), params.text("topic")?);
    let found = client.retry(|client| client.topic(name, false))?;
    Ok(topic::summaries(&mut client, &[found])?.pop().unwrap_or_default())
}

fn partitions(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, name) = (session.client(), params.text("topic")?);
    let mut found = client.retry(|client| client.topic(name, false))?;
    let total = found.partitions.len();
    found.partitions = params.page(&found.partitions)?.to_vec();
    let document = topic::partitions_document(&mut client, &found)?;
    Ok(json!({ "rows": document["partitions"], "total": total, "import": document["import"] }))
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
        args.configs.push((name.trim().to_owned(), value.trim().to_owned()));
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
