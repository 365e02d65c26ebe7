//! The page of `ringlog top`.

use std::sync::Mutex;

use serde_json::Value;

use super::{ApiError, Params, Result, Route, Session};
use crate::console::lock;
use crate::top::survey::{self, KeyCache, Selection};
use ringlog_machine::base::usage::{Labels, UsageQuery};

pub(super) const ROUTES: &[Route] = &[Route::read("top", top)];

const ROWS: usize = 50;

fn top(session: &Session, params: &Params) -> Result<Value> {
    let text = |name| Ok::<_, ApiError>(params.optional_text(name)?.map(String::from));
    let filter = Labels {
        user: text("user")?,
        client: text("client")?,
        connection: text("connection")?,
        topic: text("topic")?,
        partition: params.optional_number("partition")?,
    };
    let by = match params.optional_text("by")? {
        Some(by) => {
            serde_json::from_value(by.into()).map_err(|error| ApiError::invalid(format!("`by`: {error}")))?
        }
        None => survey::opened_by(&filter),
    };
    let selection =
        Selection::new(UsageQuery { by, filter, rows_max: ROWS }, None).map_err(ApiError::invalid)?;
    Ok(survey::take(&mut session.client(), &selection, &mut lock(&session.state::<Mutex<KeyCache>>()))?)
}
