//! The latency page, and its panel on the start page.

mod sampler;

use serde_json::{Value, json};

use super::{ApiError, Params, Result, Route, Session};
use ringlog_platform::clock::wall_ms;
use ringlog_server::telemetry::history::{Area, KEPT_SECONDS};
use sampler::{Sampler, SeriesKey};

pub(super) const ROUTES: &[Route] = &[Route::read("latency", latency)];

const API_NAME_BYTES_MAX: usize = 64;

/// The heatmap, and the explanation of the selected area or else of the latest slow requests.
fn latency(session: &Session, params: &Params) -> Result<Value> {
    let key = SeriesKey { api: params.text("api")?.to_owned(), shard: params.optional_number("shard")? };
    if key.api.len() > API_NAME_BYTES_MAX {
        return Err(ApiError::invalid("`api` is not the name of an API"));
    }
    let seconds = params.optional_number("seconds")?.unwrap_or(KEPT_SECONDS);
    let (broker, selected) = (params.optional_number("broker")?, selected_area(params)?);
    session.state::<Sampler>().view(session, key, |history| {
        let window = history.window(wall_ms(), seconds, broker);
        let mut response = json!({"is_selected": selected.is_some()});
        response["area"] = window.explain(&selected.unwrap_or_else(|| window.recent_tail()));
        response["heatmap"] = window.heatmap();
        response
    })
}

fn selected_area(params: &Params) -> Result<Option<Area>> {
    let Some(from) = params.optional_number("from")? else { return Ok(None) };
    Ok(Some(Area {
        seconds: from..params.number("to")?,
        bands: params.number("low")?..params.number("high")?,
    }))
}
