//! The path, the query and the body of a request.

use percent_encoding::percent_decode_str;
use serde_json::{Map, Value};

use crate::error::{Code, Result};
use crate::state::LATEST;
use crate::subject;

/// Confluent's parameters that would change a response or a change.
const UNSUPPORTED: [&str; 7] =
    ["aliases", "contextPrefix", "deletedAsNegative", "findTags", "recursive", "referenceFormat", "ruleType"];

pub(super) struct Request<'a> {
    /// The decoded segments, without a leading `/contexts/NAME`.
    pub path: Vec<String>,
    /// The prefix of that context.
    pub context: String,
    query: Vec<(String, String)>,
    body: &'a [u8],
}

impl Request<'_> {
    pub fn parse<'a>(target: &str, body: &'a [u8]) -> Result<Request<'a>> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut path: Vec<_> = path.trim_matches('/').split('/').map(unescape).collect::<Result<_>>()?;
        let mut context = String::new();
        if path.len() > 2 && path[0] == "contexts" {
            context = format!(":.{}:", path[1].trim_matches(':').trim_start_matches('.'));
            path.drain(..2);
        }
        let query = query.replace('+', " ");
        let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        let query =
            pairs.map(|(name, value)| Ok((unescape(name)?, unescape(value)?))).collect::<Result<_>>()?;
        let request = Request { path, context, query, body };
        request.check_supported().map(|()| request)
    }

    fn check_supported(&self) -> Result<()> {
        let is_refused = |(name, value): &&(String, String)| match &*value.to_ascii_lowercase() {
            "" | "false" | "default" => false,
            _ if name == "format" => !["serialized", "resolved"].contains(&value.as_str()),
            _ => UNSUPPORTED.contains(&name.as_str()),
        };
        let Some((name, value)) = self.query.iter().find(is_refused) else { return Ok(()) };
        Err(Code::NotPermitted.error(format!("`{name}={value}` is not supported; remove it from the URL")))
    }

    pub fn all(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    pub fn text(&self, name: &'static str) -> &str {
        self.all(name).next().unwrap_or_default()
    }

    pub fn flag(&self, name: &'static str) -> bool {
        self.text(name).eq_ignore_ascii_case("true")
    }

    pub fn subject(&self, name: &str) -> Result<String> {
        let subject = subject::qualify(&self.context, name);
        subject::check(&subject).map(|()| subject)
    }

    /// The part of a list that `offset` and `limit` select. A negative limit is none.
    pub fn page<T>(&self, items: impl IntoIterator<Item = T>) -> Result<impl Iterator<Item = T>> {
        Ok(items
            .into_iter()
            .skip(self.count("offset")?.unwrap_or(0))
            .take(self.count("limit")?.unwrap_or(usize::MAX)))
    }

    fn count(&self, name: &'static str) -> Result<Option<usize>> {
        let number = self.all(name).next().map_or(Ok(-1), str::parse::<i64>);
        Ok(number
            .map_err(|_| Code::BadRequest.error(format!("`{name}` must be an integer")))?
            .try_into()
            .ok())
    }

    pub fn fields(&self) -> Result<Map<String, Value>> {
        serde_json::from_slice(self.body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(self.body))
            .map_err(|error| Code::BadRequest.error(format!("The body is not a JSON object: {error}")))
    }
}

pub(super) fn version_number(text: &str) -> Result<i32> {
    match text.parse() {
        Ok(number @ (LATEST | 1..)) => Ok(number),
        _ if text.eq_ignore_ascii_case("latest") => Ok(LATEST),
        _ => {
            Err(Code::InvalidVersion
                .error(format!("'{text}' is not a version; use a positive number or latest")))
        }
    }
}

fn unescape(text: &str) -> Result<String> {
    // The library keeps a `%` that starts no escape. Each escape becomes two bytes shorter.
    let is_complete = |decoded: &String| decoded.len() + 2 * text.matches('%').count() == text.len();
    let decoded = percent_decode_str(text).decode_utf8().ok().map(String::from).filter(is_complete);
    decoded.ok_or_else(|| Code::BadRequest.error("The URL is not percent-encoded UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_escapes_of_utf_8_are_decoded() {
        assert_eq!(unescape("a%2F%c3%BC+%2541").ok().as_deref(), Some("a/ü+%41"));
        for text in ["100%", "%4", "%zz", "%+1", "%%41", "%ff"] {
            assert!(unescape(text).is_err(), "{text}");
        }
    }
}
