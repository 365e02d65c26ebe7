//! A broker's page: maintenance and decommission, with their progress.

use serde_json::{Value, json};

use super::cluster::balance_document;
use super::{Params, Result, Route, Session, lists};
use crate::cluster::is_vacated;
use ringlog_client::kafka::Client;
use ringlog_machine::control_plane::balance::Change;

pub(super) const ROUTES: &[Route] = &[
    Route::read("brokers/describe", describe),
    Route::change("brokers/maintenance", maintenance, &["broker", "force"]),
    Route::change("brokers/decommission", decommission, &["broker", "force"]),
    Route::change("brokers/recommission", recommission, &["broker"]),
];

/// `broker` is null if it is not registered, as after a decommission.
fn describe(session: &Session, params: &Params) -> Result<Value> {
    let node: i32 = params.number("broker")?;
    let mut status = session.client().retry(Client::balance_status)?;
    status.moves.retain(|it| it.from.contains(&node) != it.to.contains(&node));
    let broker = status.brokers.iter().find(|broker| broker.node == node);
    Ok(json!({
        "broker": broker,
        "is_vacated": broker.is_some_and(|broker| is_vacated(&status, broker)),
        "balance": balance_document(&status),
    }))
}

fn maintenance(session: &Session, params: &Params) -> Result<Value> {
    change(session, params, |node, force| Change::Maintenance { node, force })
}

fn decommission(session: &Session, params: &Params) -> Result<Value> {
    change(session, params, |node, force| Change::Decommission { node, force })
}

fn recommission(session: &Session, params: &Params) -> Result<Value> {
    change(session, params, |node, _| Change::Recommission { node })
}

fn change(session: &Session, params: &Params, change: fn(i32, bool) -> Change) -> Result<Value> {
    let node = params.number("broker")?;
    session.client().change_balance(change(node, params.flag("force")), &format!("broker {node}"))?;
    Ok(lists::changed(session))
}
