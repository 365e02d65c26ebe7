//! The settings of brokers, topics and groups.

use serde_json::{Value, json};

use super::{Params, Result, Route, Session, lists};
use crate::topic;
use ringlog_client::settings::Resource;

pub(super) const ROUTES: &[Route] = &[
    Route::read("settings/list", list),
    Route::change("settings/change", change, &["broker", "topic", "group", "name", "value"]),
];

/// `broker` is an id or `all`.
fn resource(params: &Params) -> Result<Resource<'_>> {
    Ok(match (params.optional_text("broker")?, params.optional_text("group")?) {
        (Some("all"), _) => Resource::AllBrokers,
        (Some(_), _) => Resource::Broker(params.number("broker")?),
        (None, Some(group)) => Resource::Group(group),
        (None, None) => Resource::Topic(params.text("topic")?),
    })
}

/// The settings that can be reset come first, and those that need a restart last.
fn list(session: &Session, params: &Params) -> Result<Value> {
    let resource = resource(params)?;
    let own =
        if matches!(resource, Resource::Broker(_)) { ["broker", "cluster"] } else { ["topic", "group"] };
    let mut settings = session.client().retry(|client| resource.describe_with(client, true))?;
    settings.sort_by_key(|setting| (!own.contains(&setting.source), setting.is_read_only));
    let rows = settings.iter().map(|setting| {
        let mut row = json!(setting);
        row["documentation"] = json!(setting.documentation.as_deref());
        row["is_own"] = json!(own.contains(&setting.source));
        row["is_read_only"] = json!(setting.is_read_only);
        row["is_sensitive"] = json!(setting.is_sensitive);
        row
    });
    lists::page(params, &rows.collect::<Vec<_>>(), &["name"])
}

/// Without a value, the setting returns to its default.
fn change(session: &Session, params: &Params) -> Result<Value> {
    let (mut client, resource) = (session.client(), resource(params)?);
    let changes = [(params.text("name")?, params.optional_text("value")?)];
    if let Resource::Topic(name) = resource {
        topic::check_settings(&mut client, name, &changes)?;
    }
    resource.alter(&mut client, &changes)?;
    Ok(json!({}))
}
