//! Compares a field of a JSON document without building the document, which would use many times its size.

use super::{FieldCondition, Outcome};
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

/// Each step of a pointer parses its part of the document again.
const DEPTH_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Field {
    path: Vec<String>,
    text: String,
    /// What `text` spells, if it is a JSON string.
    string: Option<String>,
    number: Option<Decimal>,
}

impl Field {
    pub fn new(FieldCondition { pointer, value }: &FieldCondition) -> Result<Field, String> {
        if !pointer.is_empty() && !pointer.starts_with('/') {
            return Err(format!("the field {pointer:?} must start with a slash, as in /customer/id"));
        }
        let path: Vec<_> =
            pointer.split('/').skip(1).map(|step| step.replace("~1", "/").replace("~0", "~")).collect();
        if path.len() > DEPTH_MAX {
            return Err(format!("the field is too deep: the limit is {DEPTH_MAX} levels"));
        }
        let json = serde_json::from_str::<&RawValue>(value).ok().map(RawValue::get);
        let string = json.and_then(string).map(Cow::into_owned);
        Ok(Field { path, text: value.clone(), string, number: json.and_then(Decimal::parse) })
    }

    pub fn test(&self, document: &[u8]) -> Outcome {
        match str::from_utf8(document).map(|json| self.find(json)) {
            Ok(Ok(Some(found))) if self.equals(found) => Outcome::Match,
            Ok(Ok(_)) => Outcome::NoMatch,
            _ => Outcome::NotJson,
        }
    }

    fn find<'a>(&self, json: &'a str) -> serde_json::Result<Option<&'a str>> {
        let mut json = json.trim_start_matches('\u{feff}').trim_ascii_start();
        for step in &self.path {
            if !json.starts_with(['{', '[']) {
                return serde_json::from_str::<&RawValue>(json).map(|_| None);
            }
            let mut parser = serde_json::Deserializer::from_str(json);
            let child = parser.deserialize_any(Child(step))?;
            parser.end()?;
            let Some(child) = child else { return Ok(None) };
            json = child.get();
        }
        serde_json::from_str::<&RawValue>(json).map(|found| Some(found.get()))
    }

    fn equals(&self, json: &str) -> bool {
        match string(json) {
            Some(found) => found == self.text || self.string.as_deref() == Some(&*found),
            None => json == self.text || (self.number.is_some() && self.number == Decimal::parse(json)),
        }
    }
}

/// The text of a valid JSON value, if it is a string.
fn string(json: &str) -> Option<Cow<'_, str>> {
    let inner = json.strip_prefix('"')?.strip_suffix('"')?;
    if inner.contains('\\') {
        serde_json::from_str(json).ok().map(Cow::Owned)
    } else {
        Some(Cow::Borrowed(inner))
    }
}

/// Selects a member or an element. Of duplicate members the last counts, as in `jq`.
struct Child<'a>(&'a str);

impl<'de> Visitor<'de> for Child<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((name, value)) = members.next_entry::<&RawValue, &RawValue>()? {
            if string(name.get()).is_some_and(|name| name == self.0) {
                found = Some(value);
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let (wanted, mut index, mut found) = (self.0.parse::<usize>().ok(), 0, None);
        while let Some(element) = elements.next_element::<&RawValue>()? {
            if wanted == Some(index) {
                found = Some(element);
            }
            index += 1;
        }
        Ok(found)
    }
}

/// A number in a form that all its spellings share. Floating point would confuse ids above 2^53.
#[derive(Debug, Default, PartialEq, Eq)]
struct Decimal {
    is_negative: bool,
    /// Without leading and trailing zeros.
    digits: String,
    exponent: i64,
}

impl Decimal {
    /// Parses a valid JSON value, if it is a number.
    fn parse(json: &str) -> Option<Decimal> {
        let unsigned =
            Some(json.trim_start_matches('-')).filter(|it| it.starts_with(|c: char| c.is_ascii_digit()))?;
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        let significant = all.trim_end_matches('0');
        if significant.is_empty() {
            return Some(Decimal::default());
        }
        Some(Decimal {
            is_negative: json.starts_with('-'),
            digits: significant.trim_start_matches('0').to_owned(),
            exponent: exponent
                .parse::<i64>()
                .ok()?
                .checked_add(whole.len() as i64 - significant.len() as i64)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Outcome::{Match, NoMatch, NotJson};

    #[test]
    fn fields_are_compared_by_value_and_not_by_spelling() {
        let deep = format!(r#"{{"x":{}{},"a":1}}"#, "[".repeat(50_000), "]".repeat(50_000));
        for (pointer, value, document, outcome) in [
            ("/a/1/b", "7", r#" {"a": [0, {"b": 7 }]} "#, Match),
            ("/a", "7", r#"{"a":"7"}"#, Match),
            ("/a", r#""7""#, r#"{"a":"7"}"#, Match),
            ("/a", r#""7""#, r#"{"a":7}"#, NoMatch),
            ("/a", "70", r#"{"a":0.700E+2}"#, Match),
            ("/a", "70", r#"{"a":7}"#, NoMatch),
            ("/a", "7", r#"{"a":-7}"#, NoMatch),
            ("/a", "0", r#"{"a":-0.0}"#, Match),
            ("/a", "9007199254740993", r#"{"a":9007199254740992}"#, NoMatch),
            ("/a", "1", r#"{"a":10e9223372036854775807}"#, NoMatch),
            ("/a~1b~01", "é/", r#"{"\u0061/b~1":"\u00e9\/"}"#, Match),
            ("/a", "null", r#"{"a":1,"a":null}"#, Match),
            ("/a", "null", "{}", NoMatch),
            ("/a/b", "1", r#"{"a":1}"#, NoMatch),
            ("", "true", "\u{feff}true\n", Match),
            ("/a", "1", &deep, Match),
            ("/a", "1", r#"{"a":1} x"#, NotJson),
            ("/a", "1", r#"{"a":1,"#, NotJson),
            ("/a", "1", "text", NotJson),
        ] {
            let field = Field::new(&FieldCondition { pointer: pointer.into(), value: value.into() }).unwrap();
            assert_eq!(field.test(document.as_bytes()), outcome, "{pointer}={value} in {document:.50}");
        }
    }
}
