//! Rewrites JSON text. It works on raw values, because `serde_json::Value` rounds long numbers.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::DEPTH_MAX;

pub(super) type Members<'a> = BTreeMap<String, &'a RawValue>;

/// Parses a whole document within the depth limit.
pub(super) fn document<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, String> {
    compact(text)?;
    serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))
}

/// Parses a part of a document.
pub(super) fn part<'a, T: Deserialize<'a>>(value: &'a RawValue) -> Result<T, String> {
    serde_json::from_str(value.get()).map_err(|error| error.to_string())
}

/// Removes the whitespace between tokens, and enforces the depth limit.
pub(super) fn compact(text: &str) -> Result<String, String> {
    let (mut out, mut depth, mut in_string) = (String::with_capacity(text.len()), 0_usize, false);
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        out.push(character);
        match character {
            '"' => in_string = !in_string,
            '\\' => out.extend(characters.next()),
            _ if in_string => {}
            '{' | '[' if depth == DEPTH_MAX => {
                return Err(format!("the JSON is nested more than {DEPTH_MAX} deep"));
            }
            '{' | '[' => depth += 1,
            '}' | ']' => depth = depth.saturating_sub(1),
            ' ' | '\t' | '\n' | '\r' => _ = out.pop(),
            _ => {}
        }
    }
    Ok(out)
}

pub(super) fn normalize(text: &str) -> Result<String, String> {
    sorted(document(text)?)
}

/// Compact text with sorted keys, and with one spelling for each string and fraction.
pub(super) fn sorted(value: &RawValue) -> Result<String, String> {
    let text = value.get();
    match text.as_bytes()[0] {
        b'{' => object(Vec::new(), part(value)?),
        b'[' => array(value, sorted),
        b'"' if text.contains('\\') => Ok(quote(&part::<String>(value)?)),
        b'-' | b'0'..=b'9' if text.contains(['.', 'e', 'E']) => {
            Ok(text.parse::<f64>().map_or_else(|_| text.to_owned(), |number| format!("{number:?}")))
        }
        _ => Ok(text.to_owned()),
    }
}

/// An object with the members `first`, whose values are JSON text, and then `rest` in sorted order.
pub(super) fn object(first: Vec<(&str, String)>, rest: Members) -> Result<String, String> {
    let mut members: Vec<_> = first.into_iter().map(|(key, value)| format!("\"{key}\":{value}")).collect();
    for (key, value) in rest {
        members.push(format!("{}:{}", quote(&key), sorted(value)?));
    }
    Ok(format!("{{{}}}", members.join(",")))
}

pub(super) fn array(
    value: &RawValue,
    item: impl FnMut(&RawValue) -> Result<String, String>,
) -> Result<String, String> {
    let items: Result<Vec<_>, _> = part::<Vec<&RawValue>>(value)?.into_iter().map(item).collect();
    Ok(format!("[{}]", items?.join(",")))
}

pub(super) fn quote(text: &str) -> String {
    Value::from(text).to_string()
}
