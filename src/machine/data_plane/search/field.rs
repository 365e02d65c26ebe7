//! Compares a field of a JSON document without building the document, which would use many times its size.

use super::{Decimal, FieldCondition, Operator, Outcome};
use chrono::{DateTime, FixedOffset, NaiveDateTime, NaiveTime};
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;

/// Each step of a pointer parses its part of the document again.
const DEPTH_MAX: usize = 64;

#[derive(Debug)]
pub(super) struct Field {
    path: Vec<String>,
    operator: Operator,
    text: String,
    /// What `text` spells, if it is a JSON string.
    string: Option<String>,
    number: Option<Decimal>,
    time: Option<Time>,
}

/// A time in ISO 8601, whose zone and fraction have many spellings.
#[derive(Clone, Copy, Debug)]
enum Time {
    Zoned(DateTime<FixedOffset>),
    Local(NaiveDateTime),
    OfDay(NaiveTime),
}

impl Time {
    fn parse(text: &str) -> Option<Time> {
        // The library would also take `1:2` for a time.
        if matches!(text.as_bytes(), [_, _, b':', _, _, b':', _, _, ..]) {
            return text.parse().map(Time::OfDay).ok();
        }
        DateTime::parse_from_rfc3339(text).map(Time::Zoned).or_else(|_| text.parse().map(Time::Local)).ok()
    }
}

impl Field {
    pub fn new(FieldCondition { pointer, operator, value }: &FieldCondition) -> Result<Field, String> {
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
        let number = match operator {
            // `007` is an id, and does not equal 7.
            Operator::Equal | Operator::NotEqual => json.and_then(Decimal::parse),
            _ => Decimal::parse(value),
        };
        let time = Time::parse(string.as_ref().unwrap_or(value));
        Ok(Field { path, operator: *operator, text: value.clone(), string, number, time })
    }

    pub fn test(&self, document: &[u8]) -> Outcome {
        let json = str::from_utf8(document).map(|it| it.trim_start_matches('\u{feff}').trim_ascii_start());
        match json.map(|json| self.holds_at(&self.path, json)) {
            Ok(Ok(true)) => Outcome::Match,
            Ok(Ok(false)) => Outcome::NoMatch,
            _ => Outcome::NotJson,
        }
    }

    fn holds_at(&self, path: &[String], json: &str) -> serde_json::Result<bool> {
        let Some((step, rest)) = path.split_first().filter(|_| json.starts_with(['{', '['])) else {
            let found: &RawValue = serde_json::from_str(json)?;
            return Ok(path.is_empty() && self.holds(untagged(found.get())));
        };
        if step != "*" {
            return child(json, step)?.map_or(Ok(false), |child| self.holds_at(rest, child));
        }
        let mut holds = false;
        visit_children(json, None, |child| holds = holds || matches!(self.holds_at(rest, child), Ok(true)))?;
        Ok(holds)
    }

    fn holds(&self, json: &str) -> bool {
        match self.operator {
            Operator::Equal => self.equals(json),
            Operator::NotEqual => !self.equals(json),
            Operator::Less => self.order(json).is_some_and(Ordering::is_lt),
            Operator::LessOrEqual => self.order(json).is_some_and(Ordering::is_le),
            Operator::Greater => self.order(json).is_some_and(Ordering::is_gt),
            Operator::GreaterOrEqual => self.order(json).is_some_and(Ordering::is_ge),
        }
    }

    /// Compares as numbers, as times, or as strings. `None` if `json` has another type than the condition's value.
    fn order(&self, json: &str) -> Option<Ordering> {
        let found = string(json);
        if let Some(number) = &self.number {
            return Some(Decimal::parse(found.as_deref().unwrap_or(json))?.compare(number));
        }
        let found = &*found?;
        self.order_by_time(found).or_else(|| Some(found.cmp(self.string.as_deref().unwrap_or(&self.text))))
    }

    fn order_by_time(&self, found: &str) -> Option<Ordering> {
        match (self.time?, Time::parse(found)?) {
            (Time::Zoned(wanted), Time::Zoned(found)) => Some(found.cmp(&wanted)),
            (Time::Local(wanted), Time::Local(found)) => Some(found.cmp(&wanted)),
            (Time::OfDay(wanted), Time::OfDay(found)) => Some(found.cmp(&wanted)),
            _ => None,
        }
    }

    fn equals(&self, json: &str) -> bool {
        match string(json) {
            Some(found) => {
                found == self.text
                    || self.string.as_deref() == Some(&*found)
                    || self.order_by_time(&found) == Some(Ordering::Equal)
            }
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

/// The value within `{"@type":…,"value":…}`, which is how an Avro union or Protobuf's `Any` names a scalar's type.
fn untagged(json: &str) -> &str {
    json.starts_with(r#"{"@type":"#).then(|| child(json, "value").ok()?).flatten().unwrap_or(json)
}

/// Selects a member or an element. Of duplicate members the last counts, as in `jq`.
fn child<'a>(json: &'a str, step: &str) -> serde_json::Result<Option<&'a str>> {
    let mut found = None;
    visit_children(json, Some(step), |child| found = Some(child))?;
    Ok(found)
}

/// Visits the members or elements that `step` names, or all.
fn visit_children<'a>(
    json: &'a str,
    step: Option<&str>,
    visit: impl FnMut(&'a str),
) -> serde_json::Result<()> {
    let mut parser = serde_json::Deserializer::from_str(json);
    parser.deserialize_any(Children { step, visit })?;
    parser.end()
}

struct Children<'a, F> {
    step: Option<&'a str>,
    visit: F,
}

impl<'de, F: FnMut(&'de str)> Visitor<'de> for Children<'_, F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        while let Some((name, value)) = members.next_entry::<&RawValue, &RawValue>()? {
            if self.step.is_none() || string(name.get()).as_deref() == self.step {
                (self.visit)(value.get());
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        // Under a wildcard this runs for every array, so a long step must not be parsed.
        let wanted = self.step.filter(|step| step.len() <= 20).and_then(|step| step.parse::<usize>().ok());
        let mut index = 0;
        while let Some(element) = elements.next_element::<&RawValue>()? {
            if self.step.is_none() || wanted == Some(index) {
                (self.visit)(element.get());
            }
            index += 1;
        }
        Ok(())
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
            ("/a/*/b", "7", r#"{"a":[1,{"b":7},{"b":8}]}"#, Match),
            ("/*/*", "7", r#"{"a":[],"b":{"c":7}}"#, Match),
            ("/a/*", "7", r#"{"a":7}"#, NoMatch),
            ("/*", "7", "[7,", NotJson),
            ("/a", "7", r#"{"a":{"@type":"long","value":7}}"#, Match),
            ("/a", "1", &deep, Match),
            ("/a", "1", r#"{"a":1} x"#, NotJson),
            ("/a", "1", r#"{"a":1,"#, NotJson),
            ("/a", "1", "text", NotJson),
        ] {
            let found = field(pointer, Operator::Equal, value).test(document.as_bytes());
            assert_eq!(found, outcome, "{pointer}={value} in {document:.50}");
        }
    }

    fn field(pointer: &str, operator: Operator, value: &str) -> Field {
        Field::new(&FieldCondition { pointer: pointer.into(), operator, value: value.into() }).unwrap()
    }

    #[test]
    fn operators_compare_numbers_times_and_strings() {
        use Operator::*;
        let (below, above) = (&[NotEqual, Less, LessOrEqual][..], &[NotEqual, Greater, GreaterOrEqual][..]);
        let same = &[Equal, LessOrEqual, GreaterOrEqual][..];
        for (found, value, expected) in [
            ("9e1", "90", same),
            (r#""2026-01-02T12:00:00Z""#, "2026-01-02T13:00:00.000+01:00", same),
            (r#""2026-01-02T12:00:00""#, "2026-01-02T12:00:00.000", same),
            (r#""12:00:00.500""#, "12:00:00.5", same),
            (r#""01:02""#, "1:2", below),
            ("100", "90", above),
            (r#""100.50""#, "90", above),
            (r#""100""#, r#""90""#, below),
            (r#""\u0061""#, "b", below),
            (r#""2026-01-02T12:00:00.5Z""#, "2026-01-02T13:00:00+01:00", above),
            (r#""2026-01-02T12:00:00Z""#, "2026-02", below),
            (r#""n/a""#, "90", &[NotEqual]),
            ("null", "90", &[NotEqual]),
            ("", "90", &[]),
        ] {
            let mut holding = vec![Equal, NotEqual, Less, LessOrEqual, Greater, GreaterOrEqual];
            holding.retain(|it| field("/0", *it, value).test(format!("[{found}]").as_bytes()) == Match);
            assert_eq!(holding, expected, "{found} and {value}");
        }
    }
}
