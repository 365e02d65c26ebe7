//! The parameters of a search.

use serde_json::Value;
use uuid::Uuid;

use super::{ApiError, Params, Result, Session};
use ringlog_client::search::{ConditionArgs, Filter, Query, Target};
use ringlog_client::units;
use ringlog_platform::clock::wall_ms;
use ringlog_transfer::search::{Order, Plan};

const ROWS: u64 = 50;
const ROWS_MAX: u64 = 1_000;
const BUFFER_BYTES: usize = 32 << 20;
const CALLS_PER_BROKER: usize = 4;
/// Long enough for a failover, and short enough that an offline partition does not block the page.
const RETRY_MS: u64 = 4_000;

/// The topic's id, and the search without its cursor.
pub(super) fn parse(session: &Session, params: &Params) -> Result<(Uuid, Query)> {
    let filter = Filter::new(&conditions(params)?, session.decoder.as_ref(), wall_ms())?;
    let from = text(params, "from")?;
    let from = units::position(from.as_deref().map_or("beginning", str::trim)).map_err(ApiError::invalid)?;
    let plan = Plan {
        order: match text(params, "order")?.as_deref() {
            None | Some("newest") => Order::Newest,
            Some("oldest") => Order::Oldest,
            Some(_) => return Err(ApiError::invalid("`order` must be newest or oldest")),
        },
        count: params.optional_number("count")?.unwrap_or(ROWS).clamp(1, ROWS_MAX),
        buffer_bytes: BUFFER_BYTES,
        calls_per_broker: CALLS_PER_BROKER,
        retry_timeout_ms: RETRY_MS,
    };
    let targets = Target::list(&mut session.client(), params.text("topic")?, &params.partitions()?)?;
    let topic_id = targets.first().map(|it| it.topic_id).unwrap_or_default();
    let (read_committed, uses_fetch) = (params.flag("read_committed"), !filter.needs_broker());
    Ok((
        topic_id,
        Query { targets, from, filter, read_committed, remote: params.flag("remote"), uses_fetch, plan },
    ))
}

pub(super) fn conditions(params: &Params) -> Result<ConditionArgs> {
    let texts = |name: &str| -> Result<Vec<String>> {
        let all: Option<_> = list(params, name)?.iter().map(|it| it.as_str().map(str::to_owned)).collect();
        all.ok_or_else(|| ApiError::invalid(format!("`{name}` must be a list of strings")))
    };
    Ok(ConditionArgs {
        key: text(params, "key")?,
        key_base64: text(params, "key_base64")?,
        headers: texts("headers")?,
        contains: texts("contains")?,
        regexes: texts("regex")?,
        ignore_case: params.flag("ignore_case"),
        fields: texts("fields")?,
        since: text(params, "since")?,
        until: text(params, "until")?,
        raw: params.flag("raw"),
    })
}

/// An empty form field counts as missing.
pub(super) fn text(params: &Params, name: &str) -> Result<Option<String>> {
    Ok(params.optional_text(name)?.filter(|text| !text.is_empty()).map(str::to_owned))
}

pub(super) fn list<'a>(params: &'a Params, name: &str) -> Result<&'a [Value]> {
    match &params.0[name] {
        Value::Null => Ok(&[]),
        Value::Array(items) => Ok(items),
        _ => Err(ApiError::invalid(format!("`{name}` must be a list"))),
    }
}
