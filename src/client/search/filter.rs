//! The conditions of a search, and which of them run in the client.

use std::mem::take;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;

use super::field;
use crate::failure::Failure;
use crate::kafka::records::Record;
use crate::schema::{Decoded, Decoder, Part};
use crate::units::{self, Position};
use ringlog_machine::data_plane::search::{
    Binary, Conditions, Decimal, GapCause, HeaderCondition, Matcher, Outcome,
};
use ringlog_platform::units::duration_ms;
use ringlog_schema::Notation;

const HEADING: &str = "Conditions";

/// The conditions as the user has written them.
#[derive(Args, Debug, Default)]
pub struct ConditionArgs {
    /// The key is exactly KEY. This uses the key index
    #[arg(short, long, value_name = "KEY", allow_negative_numbers = true, help_heading = HEADING)]
    pub key: Option<String>,
    /// The same for a binary key
    #[arg(long, value_name = "BASE64", help_heading = HEADING)]
    pub key_base64: Option<String>,
    /// The record has this header; repeatable
    #[arg(short = 'H', long = "header", value_name = "NAME[=VALUE]", help_heading = HEADING)]
    pub headers: Vec<String>,
    /// The key, the value or a header contains TEXT; repeatable
    #[arg(long, value_name = "TEXT", allow_negative_numbers = true, help_heading = HEADING)]
    pub contains: Vec<String>,
    /// The key, the value or a header matches this regular expression; repeatable
    #[arg(long = "regex", value_name = "PATTERN", help_heading = HEADING)]
    pub regexes: Vec<String>,
    /// Ignore case in --contains and --regex
    #[arg(short, long, help_heading = HEADING)]
    pub ignore_case: bool,
    /// The value is JSON and has this field, as in /customer/id=7. Also !=, <, <=, > and >=, and * for any element;
    /// repeatable
    #[arg(long = "field", value_name = "POINTER=VALUE", help_heading = HEADING)]
    pub fields: Vec<String>,
    /// The timestamp is TIME or later: an age like 2h, an RFC 3339 time, or milliseconds since 1970
    #[arg(long, value_name = "TIME", help_heading = HEADING)]
    pub since: Option<String>,
    /// The timestamp is before TIME
    #[arg(long, value_name = "TIME", help_heading = HEADING)]
    pub until: Option<String>,
    /// With --schema-registry, match the stored bytes in the brokers, and decode only the output
    #[arg(long, help_heading = HEADING)]
    pub raw: bool,
}

impl ConditionArgs {
    fn parse(&self, now_ms: i64) -> Result<Conditions, String> {
        let key = match (&self.key, &self.key_base64) {
            (Some(_), Some(_)) => return Err("give the key as text or as base64, not both".into()),
            (_, Some(text)) => {
                Some(STANDARD.decode(text).map_err(|it| format!("the key is not base64: {it}"))?)
            }
            (text, None) => text.clone().map(String::into_bytes),
        };
        let header = |text: &String| match text.split_once('=') {
            Some((name, value)) => HeaderCondition { name: name.into(), value: Some(value.into()) },
            None => HeaderCondition { name: text.clone(), value: None },
        };
        let time = |text: &Option<String>| text.as_ref().map(|text| time_ms(text, now_ms)).transpose();
        let (since_ms, until_ms) = (time(&self.since)?, time(&self.until)?);
        if since_ms.zip(until_ms).is_some_and(|(since, until)| since >= until) {
            return Err("the time range is empty: `since` must be earlier than `until`".into());
        }
        Ok(Conditions {
            key: key.map(Binary),
            headers: self.headers.iter().map(header).collect(),
            contains: self.contains.clone(),
            regexes: self.regexes.clone(),
            ignore_case: self.ignore_case,
            fields: self.fields.iter().map(|text| field::parse(text)).collect::<Result<_, _>>()?,
            since_ms,
            until_ms,
        })
    }
}

/// Also accepts the times of `--from`.
fn time_ms(text: &str, now_ms: i64) -> Result<i64, String> {
    let time = text.trim().trim_start_matches('@');
    let age = duration_ms(time).map_or_else(|_| time.to_owned(), |ms| format!("{ms}ms"));
    match units::position(&format!("@{time}")).or_else(|_| units::position(&format!("@-{age}"))) {
        Ok(Position::Time(ms)) => Ok(ms),
        Ok(Position::Ago(ms)) => Ok(now_ms.saturating_sub(ms).max(0)),
        _ => Err(format!(
            "`{text}` is not a time; use an age like 2h, a time with its zone like 2026-01-31T12:00:00Z, \
             or milliseconds since 1970"
        )),
    }
}

/// Valid conditions.
pub struct Filter {
    /// Those that brokers apply.
    pub(super) stored: Conditions,
    /// Those on decoded records. Brokers never contact the schema registry.
    decoded: Vec<(Matcher, Arc<Decoder>, Notation)>,
}

/// Removes the text and field conditions.
fn take_contents(all: &mut Conditions) -> Conditions {
    let (contains, regexes, fields) =
        (take(&mut all.contains), take(&mut all.regexes), take(&mut all.fields));
    Conditions { contains, regexes, fields, ..Conditions::default() }
}

fn apply(matcher: &Matcher, record: &Record, key: Option<&[u8]>, value: Option<&[u8]>) -> Outcome {
    let headers = record.headers.iter().map(|(name, value)| (name.as_bytes(), value.as_deref()));
    matcher.test(record.timestamp_ms, key, value, headers)
}

impl Filter {
    pub fn new(args: &ConditionArgs, decoder: Option<&Arc<Decoder>>, now_ms: i64) -> Result<Filter, Failure> {
        let mut stored = args.parse(now_ms).map_err(Failure::usage)?;
        Matcher::new(&stored).map_err(Failure::usage)?;
        let compile = |some: Conditions| {
            let some = (some != Conditions::default())
                .then_some(Conditions { ignore_case: args.ignore_case, ..some });
            some.as_ref().map(Matcher::new).transpose().map_err(Failure::usage)
        };
        let mut decoded = Vec::new();
        if let Some(decoder) = decoder.filter(|_| !args.raw) {
            let key = stored.key.take_if(|_| args.key.is_some());
            // A number is compared with a field's number, even if the field is printed as a time or a name.
            let fields = stored.fields.extract_if(.., |it| Decimal::parse(&it.value).is_some()).collect();
            for (some, notation) in [
                (Conditions { key, ..take_contents(&mut stored) }, Notation::Text),
                (Conditions { fields, ..Conditions::default() }, Notation::Number),
            ] {
                decoded.extend(compile(some)?.map(|matcher| (matcher, Arc::clone(decoder), notation)));
            }
        }
        Ok(Filter { stored, decoded })
    }

    /// Whether Fetch is no substitute for SearchRecords.
    pub fn needs_broker(&self) -> bool {
        Conditions { since_ms: None, ignore_case: false, ..self.stored.clone() } != Conditions::default()
    }

    pub(super) fn decodes(&self) -> bool {
        !self.decoded.is_empty()
    }

    /// Applies the conditions that the broker has not. The error is the cause of a gap.
    pub(super) fn test(&self, topic: &str, record: &Record) -> Result<Outcome, String> {
        if self.stored.since_ms.is_some_and(|ms| record.timestamp_ms < ms) {
            return Ok(Outcome::NoMatch);
        }
        let mut outcomes = self
            .decoded
            .iter()
            .map(|(matcher, decoder, notation)| apply_decoded(matcher, decoder, *notation, topic, record));
        outcomes.find(|outcome| *outcome != Ok(Outcome::Match)).unwrap_or(Ok(Outcome::Match))
    }
}

fn apply_decoded(
    matcher: &Matcher,
    decoder: &Decoder,
    notation: Notation,
    topic: &str,
    record: &Record,
) -> Result<Outcome, String> {
    let wanted = matcher.conditions();
    let has_text = !wanted.contains.is_empty() || !wanted.regexes.is_empty();
    // A part that no condition examines is not decoded, so it cannot cause a gap.
    let decode = |part: Part, is_examined: bool| {
        let decoded = if is_examined { decoder.decode_as(topic, record, part, notation) } else { Ok(None) };
        decoded.map_err(|error| format!("cannot decode the {}: {error}", part.name()))
    };
    let key = decode(Part::Key, has_text || wanted.key.is_some())?.map(Decoded::into_text);
    let key = key.as_ref().map(String::as_bytes).or(record.key.as_deref());
    if wanted.key.as_ref().is_some_and(|wanted| key != Some(&wanted.0[..])) {
        return Ok(Outcome::NoMatch);
    }
    let decoded = decode(Part::Value, has_text || !wanted.fields.is_empty())?.map(Decoded::into_text);
    let value = decoded.as_ref().map(String::as_bytes).or(record.value.as_deref());
    match apply(matcher, record, key, value) {
        // A decoded string has no fields, wherever its schema id was.
        Outcome::Gap(GapCause::Undecodable, _)
            if decoded.is_some() && !has_text && !matches!(value, Some([b'{' | b'[', ..])) =>
        {
            Ok(Outcome::NotJson)
        }
        Outcome::NotJson if decoded.is_none() && is_binary(value.unwrap_or_default()) => {
            Err("cannot decode the value: it is binary, and has no schema id".to_owned())
        }
        outcome => Ok(outcome),
    }
}

fn is_binary(bytes: &[u8]) -> bool {
    str::from_utf8(bytes).is_err() || bytes.iter().any(|byte| *byte < b'\t')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_an_age_a_date_or_milliseconds() {
        for text in ["2s", "@-2s", "8000", "@8000", "1970-01-01T01:00:08+01:00"] {
            assert_eq!(time_ms(text, 10_000), Ok(8_000), "{text}");
        }
        assert_eq!(time_ms("1h", 10_000), Ok(0));
        assert!(["", "end", "1970-01-01T00:00:08"].iter().all(|text| time_ms(text, 0).is_err()));
    }
}
