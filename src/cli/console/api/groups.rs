//! The Groups pages, for classic, consumer, share and streams groups.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::lists::Order;
use super::topics::{previewed_offsets, selected_partitions};
use super::{ApiError, Params, Result, Route, Session, lists};
use crate::group::listing::{self, Listed};
use crate::group::{self, ResetArgs, delete, reset};
use ringlog_client::output::counted;

pub(super) const ROUTES: &[Route] = &[
    Route::read("groups/list", list),
    Route::read("groups/of-topic", of_topic),
    Route::read("groups/describe", describe),
    Route::read("groups/preview-reset", preview_reset),
    Route::change("groups/reset", apply_reset, &["group", "partitions"]),
    Route::change("groups/delete", delete_group, &["group"]),
    Route::change("groups/delete-offsets", delete_offsets, &["group", "topic"]),
];

fn list(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, matches) = (session.client(), lists::filter(params)?);
    let (all, kind) = (lists::groups(session, &mut client)?, params.optional_text("type")?);
    let of_kind =
        all.groups.iter().filter(|it| kind.is_none_or(|kind| kind.eq_ignore_ascii_case(it.type_name())));
    let mut shown: Vec<&Listed> = of_kind.filter(|it| matches(it.name())).collect();
    let order = Order::of(params)?;
    order.sort_named(&mut shown, ("group", |it| it.name()), || {
        lists::group_summaries(session, &mut client, &all)
    })?;
    let mut rows = listing::summaries(&mut client, params.page(&shown)?, None)?;
    order.sort(&mut rows);
    lists::mark_behind(session, &mut client, &mut rows, None);
    rows.iter_mut().for_each(|row| row["topics"] = Value::Null);
    Ok(json!({ "rows": rows, "total": shown.len(), "warnings": all.warnings }))
}

/// The groups with a commit or an assignment in a topic, and their lag in it.
fn of_topic(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, topic) = (session.client(), params.text("topic")?);
    client.retry(|client| client.topic(topic, false))?;
    let all = lists::groups(session, &mut client)?;
    let summaries = lists::group_summaries(session, &mut client, &all)?;
    let reads =
        |it: &&Listed| Some(summaries.get(it.name())?["topics"].as_array()?.iter().any(|name| name == topic));
    let readers: Vec<&Listed> = all.groups.iter().filter(|it| reads(it) == Some(true)).collect();
    let mut rows = listing::summaries(&mut client, &readers, Some(topic))?;
    lists::mark_behind(session, &mut client, &mut rows, Some(topic));
    let mut page = lists::page(params, &rows, &["group"])?;
    let mut warnings = all.warnings.clone();
    if let unknown @ 1.. = all.groups.iter().filter(|it| reads(it).is_none()).count() {
        warnings.push(format!("{} could not be described", counted(unknown, "group")));
    }
    page["warnings"] = json!(warnings);
    Ok(page)
}

/// A page of the partitions or the members. In `group`, both lists are counts.
fn describe(session: &Session, params: &Params) -> Result<Value> {
    let mut client = session.client();
    let mut document = group::describe_document(&mut client, params.text("group")?)?;
    lists::mark_behind(session, &mut client, std::slice::from_mut(&mut document), None);
    let (members, partitions) =
        (lists::take(&mut document["members"]), lists::take(&mut document["partitions"]));
    let mut page = match params.flag("members") {
        true => lists::page(params, &members, &["member_id", "client_id", "instance_id", "host"])?,
        false => lists::page(params, &partitions, &["topic", "member_id"])?,
    };
    let topics: BTreeSet<&str> = partitions.iter().filter_map(|it| it["topic"].as_str()).collect();
    document["topics"] = json!(topics);
    page["group"] = document;
    Ok(page)
}

/// `to` is a position as on the command line.
fn preview_reset(session: &Session, params: &Params) -> Result<Value> {
    let topic = params.optional_text("topic")?.filter(|topic| !topic.is_empty());
    let args = ResetArgs {
        group: params.text("group")?.to_owned(),
        topics: topic.into_iter().map(str::to_owned).collect(),
        all_topics: topic.is_none(),
        partitions: selected_partitions(params)?,
        to: Some(reset::target(params.text("to")?).map_err(ApiError::invalid)?),
        shift_by: None,
        dry_run: true,
        share: false,
    };
    let document = reset::document(&args, &reset::plan(&mut session.client(), &args)?);
    let rows = document["partitions"].as_array().into_iter().flatten();
    let planned: BTreeSet<i64> = rows.filter_map(|row| row["partition"].as_i64()).collect();
    match args.partitions.iter().find(|it| !planned.contains(&i64::from(it.index))) {
        None => Ok(document),
        Some(missing) => Err(ApiError::invalid(format!(
            "the group has no commit in a partition {}; select a topic",
            missing.index
        ))),
    }
}

/// Commits exactly the offsets of a preview, even if the logs have grown since.
fn apply_reset(session: &Session, params: &Params) -> Result<Value> {
    reset::apply(&mut session.client(), params.text("group")?, &previewed_offsets(params)?)?;
    Ok(lists::changed(session))
}

fn delete_group(session: &Session, params: &Params) -> Result<Value> {
    let name = params.text("group")?;
    session.client().retry(|client| delete::delete_group(client, name))?;
    Ok(lists::changed(session))
}

fn delete_offsets(session: &Session, params: &Params) -> Result<Value> {
    delete::delete_offsets(
        &mut session.client(),
        params.text("group")?,
        &[params.text("topic")?.to_owned()],
    )?;
    Ok(lists::changed(session))
}
