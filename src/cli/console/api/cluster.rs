//! The Cluster page.

use axum::http::StatusCode;
use serde_json::{Value, json};

use super::{ApiError, Params, Result, Route, Session, lists};
use crate::cluster::{Status, fallback_document, lacks_controller};
use crate::disk;
use ringlog_machine::control_plane::balance::{self, Change};

pub(super) const ROUTES: &[Route] = &[
    Route::read("cluster/status", status),
    Route::change("cluster/cancel-moves", cancel_moves, &["topic", "partition"]),
];

/// How long the page waits for an election. Brokers wait much longer.
const ELECTION_MS: u64 = 3_000;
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
        Ok(status) => status.document(&mut client, &catalog),
        Err(error) if error.status == StatusCode::FORBIDDEN => {
            fallback_document(&mut client, &catalog, None)?
        }
        Err(error) => fallback_document(&mut client, &catalog, Some(&error.message))?,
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
        lists::take(&mut document[key]);
    }
    document["internal_topics"] = json!(catalog.topics.iter().filter(|topic| topic.internal).count());
    Ok(document)
}

pub(super) fn balance_document(status: &balance::Status) -> Value {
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
