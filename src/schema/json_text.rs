//! Rewrites JSON text. It works on raw values, because `serde_json::Value` rounds long numbers.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::DEPTH_MAX;

pub(crate) type Members<'a> = BTreeMap<String, &'a RawValue>;

pub(crate) fn parse<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, String> {
    serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))
}

/// A payload that is JSON already, as one line.
pub(crate) fn payload(payload: &[u8]) -> Result<String, String> {
    let document: &RawValue = serde_json::from_slice(payload).map_err(|_| "the data is not JSON")?;
    compact(document.get(), usize::MAX)
}

/// Parses a part of a document.
pub(crate) fn part<'a, T: Deserialize<'a>>(value: &'a RawValue) -> Result<T, String> {
    serde_json::from_str(value.get()).map_err(|error| error.to_string())
}

/// Removes the whitespace between tokens, and enforces the depth limit.
pub(crate) fn compact(text: &str, depth_max: usize) -> Result<String, String> {
    let (mut out, mut depth, mut in_string) = (String::with_capacity(text.len()), 0_usize, false);
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        out.push(character);
        match character {
            '"' => in_string = !in_string,
            '\\' => out.extend(characters.next()),
            _ if in_string => {}
            '{' | '[' if depth == depth_max => {
                return Err(format!("the JSON is nested more than {depth_max} deep"));
            }
            '{' | '[' => depth += 1,
            '}' | ']' => depth = depth.saturating_sub(1),
            ' ' | '\t' | '\n' | '\r' => _ = out.pop(),
            _ => {}
        }
    }
    Ok(out)
}

pub(crate) fn normalize(text: &str) -> Result<String, String> {
    compact(text, DEPTH_MAX)?;
    sorted(parse(text)?)
}

/// Compact text with sorted keys, and with one spelling for each string and fraction.
pub(crate) fn sorted(value: &RawValue) -> Result<String, String> {
    let text = value.get();
    match text.as_bytes()[0] {
        b'{' => {
            let member = |(key, value): (String, _)| Ok(format!("{}:{}", quote(&key), sorted(value)?));
            let members: Result<Vec<_>, String> = part::<Members>(value)?.into_iter().map(member).collect();
            Ok(format!("{{{}}}", members?.join(",")))
        }
        b'[' => {
            let items: Result<Vec<_>, _> = part::<Vec<_>>(value)?.into_iter().map(sorted).collect();
            Ok(format!("[{}]", items?.join(",")))
        }
        b'"' if text.contains('\\') => Ok(quote(&part::<String>(value)?)),
        b'-' | b'0'..=b'9' if text.contains(['.', 'e', 'E']) => {
            Ok(text.parse::<f64>().map_or_else(|_| text.to_owned(), |number| format!("{number:?}")))
        }
        _ => Ok(text.to_owned()),
    }
}

pub(crate) fn quote(text: &str) -> String {
    Value::from(text).to_string()
}
