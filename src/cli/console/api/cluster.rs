//! The Cluster page, and the settings of topics and groups.

use axum::http::StatusCode;
use serde_json::{Value, json};

use super::{ApiError, Params, Result, Route, Session, lists};
use crate::cluster::{Status, brokers_document, lacks_controller};
use crate::disk;
use ringlog_client::settings::Resource;
use ringlog_machine::balance::{self, Change};

pub(super) const ROUTES: &[Route] = &[
    Route::read("cluster/status", status),
    Route::change("cluster/cancel-moves", cancel_moves, &["topic", "partition"]),
    Route::read("settings/list", settings),
    Route::change("settings/change", change_setting, &["topic", "group", "name", "value"]),
];

/// How long the page waits for an election. Brokers wait much longer.
const ELECTION_MS: u64 = 3_000;
/// The most partitions that a problem names.
const NAMED_MAX: usize = 5;
/// The most moves that are listed.
const MOVES_MAX: usize = 100;

fn status(session: &Session, _: &Params) -> Result<Value> {
    let mut client = session.client();
    let status = match lacks_controller(&mut client, ELECTION_MS) {
        true => Err(ApiError::failed(
            "the metadata quorum has no leader. If this lasts, start or reconnect a majority of the voters",
        )),
        false => Status::fetch(&mut client).map_err(ApiError::from),
    };
    let catalog = lists::topics(session, &mut client)?;
    let mut document = match &status {
        Ok(status) => status.document(&catalog),
        Err(_) => brokers_document(&mut client, &catalog)?,
    };
    match status.map(|status| status.balance) {
        Ok(Some(balance)) => {
            document["directories"] = disk::space_document(&mut client, &balance);
            document["balance"] = balance_document(&balance);
        }
        Ok(None) => {}
        Err(error) if error.status == StatusCode::FORBIDDEN => document["is_denied"] = json!(true),
        Err(error) => document["quorum_error"] = json!(error.message),
    }
    for key in ["partitions_without_leader", "under_replicated_partitions", "moving_partitions"] {
        let mut all = lists::take(&mut document[key]);
        // The partitions of internal topics would crowd out all others.
        all.sort_by_key(|name| name.as_str().is_some_and(|name| name.starts_with("__")));
        document[key] = json!({ "count": all.len(), "first": &all[..all.len().min(NAMED_MAX)] });
    }
    document["internal_topics"] = json!(catalog.topics.iter().filter(|topic| topic.internal).count());
    Ok(document)
}

fn balance_document(status: &balance::Status) -> Value {
    json!({
        "mode": status.mode,
        "brokers": status.brokers,
        "moves": &status.moves[..status.moves.len().min(MOVES_MAX)],
        "move_count": status.moves.len(),
        "queued_steps": status.queued_steps,
        "queued_bytes": status.queued_bytes,
        "blocked": status.blocked,
    })
}

fn cancel_moves(session: &Session, params: &Params) -> Result<Value> {
    let topic = params.optional_text("topic")?.map(str::to_owned);
    let change = Change::Cancel { topic, partition: params.optional_number("partition")? };
    session.client().change_balance(change, "cancelling moves")?;
    Ok(lists::changed(session))
}

fn resource(params: &Params) -> Result<Resource<'_>> {
    match params.optional_text("group")? {
        Some(group) => Ok(Resource::Group(group)),
        None => Ok(Resource::Topic(params.text("topic")?)),
    }
}

/// The resource's own settings come first.
fn settings(session: &Session, params: &Params) -> Result<Value> {
    let resource = resource(params)?;
    let mut rows = Vec::new();
    for setting in session.client().retry(|client| resource.describe_with(client, true))? {
        let mut row = json!(setting);
        row["documentation"] = json!(setting.documentation.as_deref());
        row["is_own"] = json!(matches!(setting.source, "topic" | "group"));
        rows.push(row);
    }
    rows.sort_by_key(|row| row["is_own"].as_bool() != Some(true));
    lists::page(params, &rows, &["name"])
}

/// Without a value, the setting returns to its default.
fn change_setting(session: &Session, params: &Params) -> Result<Value> {
    resource(params)?
        .alter(&mut session.client(), &[(params.text("name")?, params.optional_text("value")?)])?;
    Ok(json!({}))
}
