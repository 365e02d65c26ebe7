//! The JSON of requests and responses. JavaScript rounds integers beyond 2^53, so those travel as strings.

use std::str::FromStr;

use serde_json::Value;

use super::error::{ApiError, Result};
use ringlog_machine::base::limits::PARTITIONS_PER_TOPIC_MAX;

/// JavaScript's `Number.MAX_SAFE_INTEGER`.
const SAFE_INTEGER_MAX: u128 = (1 << 53) - 1;
const PAGE_ROWS: usize = 50;
const PAGE_ROWS_MAX: usize = 500;

/// The parameters of a request. One that is `null` counts as missing.
#[derive(Clone)]
pub(super) struct Params(pub Value);

impl Params {
    pub fn text(&self, name: &str) -> Result<&str> {
        self.optional_text(name)?.ok_or_else(|| missing(name))
    }

    pub fn optional_text(&self, name: &str) -> Result<Option<&str>> {
        match &self.0[name] {
            Value::Null => Ok(None),
            Value::String(text) => Ok(Some(text)),
            _ => Err(ApiError::invalid(format!("`{name}` must be a string"))),
        }
    }

    /// A JSON number, or a string that holds one.
    pub fn number<T: FromStr>(&self, name: &str) -> Result<T> {
        self.optional_number(name)?.ok_or_else(|| missing(name))
    }

    /// An empty form field counts as missing.
    pub fn optional_number<T: FromStr>(&self, name: &str) -> Result<Option<T>> {
        let parsed = match &self.0[name] {
            Value::Null => return Ok(None),
            Value::String(text) if text.trim().is_empty() => return Ok(None),
            Value::String(text) => text.trim().parse(),
            other => other.to_string().parse(),
        };
        parsed
            .map(Some)
            .map_err(|_| ApiError::invalid(format!("`{name}` is not a number, or is out of range")))
    }

    /// The parameter `partitions`, such as `0, 3-5`, in ascending order. It is empty for all partitions.
    pub fn partitions(&self) -> Result<Vec<i32>> {
        let text = self.optional_text("partitions")?.unwrap_or_default().trim();
        partition_list(text).ok_or_else(|| {
            ApiError::invalid("the partitions must be numbers and ascending ranges, such as 0, 3-5")
        })
    }

    /// Whether the parameter is `true`.
    pub fn flag(&self, name: &str) -> bool {
        self.0[name] == true
    }

    /// The rows that the parameters `offset` and `limit` select.
    pub fn page<'a, T>(&self, rows: &'a [T]) -> Result<&'a [T]> {
        let offset: usize = self.optional_number("offset")?.unwrap_or(0);
        let limit = self.optional_number("limit")?.unwrap_or(PAGE_ROWS).min(PAGE_ROWS_MAX);
        let rest = rows.get(offset..).unwrap_or_default();
        Ok(&rest[..limit.min(rest.len())])
    }
}

/// Commas or spaces separate the items. Pages show a range with an en dash, so that is accepted too.
fn partition_list(text: &str) -> Option<Vec<i32>> {
    let index = |text: &str| text.parse::<i32>().ok().filter(|_| !text.starts_with(['+', '-']));
    let mut ranges = Vec::new();
    for item in text.split(|it: char| it == ',' || it.is_whitespace()).filter(|it| !it.is_empty()) {
        let (first, last) = item.split_once(['-', '–']).unwrap_or((item, item));
        let (first, last) = (index(first)?, index(last)?);
        ranges.push((first <= last && last < PARTITIONS_PER_TOPIC_MAX).then_some((first, last))?);
    }
    ranges.sort_unstable();
    let mut indexes: Vec<i32> = Vec::new();
    for (first, last) in ranges {
        let next = indexes.last().map_or(0, |previous| previous + 1);
        indexes.extend(first.max(next)..=last);
    }
    // A lone comma must not select all partitions.
    (indexes.is_empty() == text.is_empty()).then_some(indexes)
}

fn missing(name: &str) -> ApiError {
    ApiError::invalid(format!("`{name}` is required"))
}

/// Turns each integer that JavaScript would round into a string.
pub(super) fn quote_large_integers(value: &mut Value) {
    match value {
        Value::Number(number) if number.as_i128().is_some_and(|it| it.unsigned_abs() > SAFE_INTEGER_MAX) => {
            *value = Value::String(number.to_string());
        }
        Value::Array(items) => items.iter_mut().for_each(quote_large_integers),
        Value::Object(fields) => fields.values_mut().for_each(quote_large_integers),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_partition_list_is_read_whole_or_refused() {
        assert_eq!(partition_list(""), Some(vec![]));
        assert_eq!(partition_list("7 0, 1-2,2–3,"), Some(vec![0, 1, 2, 3, 7]));
        for text in [",", "0, x", "2-1", "-1", "1-", "1 - 2", "1-2-3", "+1", "1.5", "t-1", "0-2000000000"] {
            assert_eq!(partition_list(text), None, "{text}");
        }
    }

    #[test]
    fn a_partition_list_is_the_union_of_its_ranges() {
        let ranges = || (0..6).flat_map(|first| (first..6).map(move |last| first..=last));
        for (a, b) in ranges().flat_map(|a| ranges().map(move |b| (a.clone(), b))) {
            let text = format!("{}-{}, {}-{}", a.start(), a.end(), b.start(), b.end());
            let union = (0..6).filter(|index| a.contains(index) || b.contains(index));
            assert_eq!(partition_list(&text), Some(union.collect()), "{text}");
        }
    }

    #[test]
    fn large_integers_survive_both_directions() {
        let mut value = json!({"a": i64::MIN, "b": [u64::MAX, (1u64 << 53) - 1, 1e300]});
        quote_large_integers(&mut value);
        let list = json!(["18446744073709551615", 9_007_199_254_740_991u64, 1e300]);
        assert_eq!(value, json!({"a": "-9223372036854775808", "b": list}));
        let params = Params(value);
        assert_eq!(params.number::<i64>("a").unwrap(), i64::MIN);
        assert!(params.number::<i32>("a").is_err() && params.number::<i64>("b").is_err());
    }

    #[test]
    fn a_page_stays_within_the_rows_and_the_limit() {
        let rows: Vec<usize> = (0..1_000).collect();
        let page = |params| Params(params).page(&rows).unwrap();
        assert_eq!(page(json!({})).len(), PAGE_ROWS);
        assert_eq!(page(json!({"limit": usize::MAX})).len(), PAGE_ROWS_MAX);
        assert_eq!(page(json!({"offset": "998"})), [998, 999]);
        assert!(page(json!({"offset": usize::MAX})).is_empty());
    }
}
