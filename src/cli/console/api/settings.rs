//! The settings of brokers, topics and groups.

use serde_json::{Value, json};

use super::{ApiError, Params, Result, Route, Session, lists};
use crate::topic;
use ringlog_client::settings::Resource;
use ringlog_client::units;
use ringlog_platform::units::split_unit;

pub(super) const ROUTES: &[Route] = &[
    Route::read("settings/list", list),
    Route::change("settings/change", change, &["broker", "topic", "group", "name", "value"]),
];

/// A shorter retention without a unit is more likely meant as days or seconds than as milliseconds.
const BARE_RETENTION_MS_MIN: u64 = 3_600_000;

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
    let name = params.text("name")?;
    let value = params.optional_text("value")?.map(|text| without_unit(name, text));
    let value = value.transpose().map_err(ApiError::invalid)?;
    let changes = [(name, value.as_deref())];
    if let Resource::Topic(name) = resource {
        topic::check_settings(&mut client, name, &changes)?;
    }
    resource.alter(&mut client, &changes)?;
    Ok(json!({}))
}

/// Converts a time such as `3d` or a size such as `10 GiB` to the unit in the setting's name. The broker checks all other
/// values.
pub(super) fn without_unit(name: &str, text: &str) -> std::result::Result<String, String> {
    let (number, unit) = split_unit(text);
    let joined = format!("{number}{}", unit.trim_start());
    let is_short = number.parse().is_ok_and(|ms: u64| ms < BARE_RETENTION_MS_MIN);
    let converted = match name.rsplit('.').next() {
        _ if unit.is_empty() && is_short && name.ends_with("retention.ms") => {
            Err(format!("`{text}` needs a unit, as in {text}d, {text}h, {text}min, {text}s or {text}ms"))
        }
        _ if number.is_empty() || unit.is_empty() => return Ok(text.to_owned()),
        Some("ms") => units::age_ms(&joined),
        Some("bytes") => ringlog_platform::units::bytes(&joined),
        _ => return Ok(text.to_owned()),
    };
    converted.map(|value| value.to_string()).map_err(|why| format!("{name}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_converted_and_an_ambiguous_retention_is_refused() {
        for (name, text, expected) in [
            ("retention.ms", "3d", "259200000"),
            ("log.retention.ms", "1.5 h", "5400000"),
            ("retention.ms", "86400000", "86400000"),
            ("local.retention.ms", "-2", "-2"),
            ("segment.ms", "100", "100"),
            ("retention.bytes", "2 KiB", "2048"),
            ("ringlog.leader.racks", "1a", "1a"),
        ] {
            assert_eq!(without_unit(name, text).as_deref(), Ok(expected), "{name}={text}");
        }
        for text in ["0", "30", "2592000", "6m", "6 M", "3 d 5 h", "86 400 000"] {
            assert!(without_unit("retention.ms", text).is_err(), "{text}");
        }
    }
}
