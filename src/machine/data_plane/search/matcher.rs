//! Decides whether a record meets the conditions of a search, in time linear in its size.

use super::field::Field;
use super::{Conditions, GapCause, HeaderCondition, escapes};
use memchr::memmem::Finder;
use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Hir, HirKind};
use std::collections::BTreeSet;

pub const CONDITIONS_MAX: usize = 32;
/// The text of all conditions together.
pub const CONDITION_BYTES_MAX: usize = 32 << 10;
/// The text of all patterns together. Parsing expands each Unicode class to kilobytes before any other limit applies.
pub const PATTERN_BYTES_MAX: usize = 4 << 10;
/// The memory of all compiled patterns together.
const COMPILED_BYTES_MAX: usize = 2 << 20;
/// The lazy DFAs of all patterns.
const DFA_BYTES_MAX: usize = 1 << 20;
/// Matching one record cannot be interrupted, and can take a step for each of its bytes and each element of the patterns.
const STEPS_MAX: usize = 1 << 28;
/// Replacing the escapes of a key, value or header copies it.
const UNESCAPED_BYTES_MAX: usize = 8 << 20;
const _: () = assert!(CONDITIONS_MAX < u64::BITS as usize, "a bit for each text");

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Match,
    NoMatch,
    /// All other conditions hold, but the value has no fields.
    NotJson,
    /// Whether the record matches is unknown. The text is the gap's detail.
    Gap(GapCause, &'static str),
}

/// Compiled [`Conditions`].
#[derive(Debug)]
pub struct Matcher {
    conditions: Conditions,
    /// Those of `contains` come first.
    texts: Vec<Text>,
    /// Those of `contains`, sorted.
    characters: Vec<char>,
    fields: Vec<Field>,
    /// The most bytes that the patterns examine at once.
    text_bytes_max: usize,
}

#[derive(Debug)]
enum Text {
    Literal(Box<Finder<'static>>),
    Pattern(Regex),
}

impl Text {
    fn is_in(&self, bytes: &[u8]) -> bool {
        match self {
            Text::Literal(finder) => finder.find(bytes).is_some(),
            Text::Pattern(regex) => regex.is_match(bytes),
        }
    }
}

impl Matcher {
    /// Compiles the conditions, which can take milliseconds. The error is a message for the user.
    pub fn new(conditions: &Conditions) -> Result<Matcher, String> {
        Matcher::check(conditions)?;
        let pattern = |text: &str| compile(text, conditions).map(Text::Pattern);
        let literals = conditions.contains.iter().map(|text| {
            if conditions.ignore_case {
                pattern(&regex::escape(text))
            } else {
                Ok(Text::Literal(Box::new(Finder::new(text).into_owned())))
            }
        });
        let characters: BTreeSet<char> = conditions.contains.iter().flat_map(|text| text.chars()).collect();
        Ok(Matcher {
            characters: characters.into_iter().collect(),
            texts: literals
                .chain(conditions.regexes.iter().map(|text| pattern(text)))
                .collect::<Result<_, _>>()?,
            fields: conditions.fields.iter().map(Field::new).collect::<Result<_, _>>()?,
            conditions: conditions.clone(),
            text_bytes_max: STEPS_MAX.checked_div(pattern_elements(conditions)).unwrap_or(usize::MAX),
        })
    }

    /// Checks the limits that need no compiling.
    fn check(conditions: &Conditions) -> Result<(), String> {
        let Conditions { key, headers, contains, regexes, fields, .. } = conditions;
        let sizes = (key.iter().map(|key| key.0.len()))
            .chain(headers.iter().map(|it| it.name.len() + it.value.as_ref().map_or(0, String::len)))
            .chain(contains.iter().chain(regexes).map(String::len))
            .chain(fields.iter().map(|it| it.pointer.len() + it.value.len()));
        if sizes.clone().count() > CONDITIONS_MAX {
            Err(format!("too many conditions: the limit is {CONDITIONS_MAX}"))
        } else if patterns(conditions).map(String::len).sum::<usize>() > PATTERN_BYTES_MAX {
            Err(format!("the patterns are too long: the limit is {PATTERN_BYTES_MAX} bytes in total"))
        } else if sizes.sum::<usize>() > CONDITION_BYTES_MAX {
            Err(format!("the conditions are too long: the limit is {CONDITION_BYTES_MAX} bytes in total"))
        } else {
            Ok(())
        }
    }

    pub fn conditions(&self) -> &Conditions {
        &self.conditions
    }

    pub fn test<'a>(
        &self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone,
    ) -> Outcome {
        let wanted = &self.conditions;
        let has_header = |wanted: &HeaderCondition| {
            headers.clone().any(|(name, value)| {
                name == wanted.name.as_bytes()
                    && wanted.value.as_ref().is_none_or(|it| value == Some(it.as_bytes()))
            })
        };
        let holds = wanted.key.as_ref().is_none_or(|wanted| key == Some(&wanted.0[..]))
            && wanted.since_ms.is_none_or(|since| timestamp >= since)
            && wanted.until_ms.is_none_or(|until| timestamp < until)
            && wanted.headers.iter().all(has_header);
        if !holds {
            return Outcome::NoMatch;
        }
        let size = |part: Option<&[u8]>| part.map_or(0, <[u8]>::len);
        let header_sizes = headers.clone().map(|(name, value)| 1 + name.len() + size(value));
        if size(key) + size(value) + header_sizes.sum::<usize>() > self.text_bytes_max {
            return Outcome::Gap(GapCause::PatternLimit, "");
        }
        let texts = self.test_texts(key, value, headers.clone());
        if texts != Outcome::Match {
            return texts;
        }
        let mut outcomes =
            self.fields.iter().map(|field| value.map_or(Outcome::NoMatch, |json| field.test(json)));
        match outcomes.find(|outcome| *outcome != Outcome::Match) {
            Some(Outcome::NotJson) => unparsed(value.unwrap_or_default(), headers),
            other => other.unwrap_or(Outcome::Match),
        }
    }

    fn test_texts<'a>(
        &self,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        mut headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>,
    ) -> Outcome {
        let (mut missing, mut otherwise) = ((1 << self.texts.len()) - 1, Outcome::NoMatch);
        let mut completes = |part: &[u8]| {
            missing = self.missing_in(part, missing);
            if missing != 0 && escapes::characters(part).any(|it| self.may_need(it, missing)) {
                if part.len() <= UNESCAPED_BYTES_MAX {
                    missing = self.missing_in(&escapes::unescape(part), missing);
                } else {
                    otherwise = Outcome::Gap(GapCause::Undecodable, "too large to replace its JSON escapes");
                }
            }
            missing == 0
        };
        let has_all = self.texts.is_empty()
            || value.is_some_and(&mut completes)
            || key.is_some_and(&mut completes)
            || headers.any(|(name, value)| completes(name) || value.is_some_and(&mut completes));
        if has_all { Outcome::Match } else { otherwise }
    }

    /// Those of `wanted` that do not occur in `bytes`. Bit `n` stands for text `n`.
    fn missing_in(&self, bytes: &[u8], wanted: u64) -> u64 {
        let texts = self.texts.iter().enumerate().map(|(index, text)| (1 << index, text));
        texts.filter(|(bit, text)| wanted & bit != 0 && !text.is_in(bytes)).map(|(bit, _)| bit).sum()
    }

    /// Whether an escape of this character can hide one of the `missing` texts. Any escape can hide a pattern.
    fn may_need(&self, character: char, missing: u64) -> bool {
        missing >> self.conditions.contains.len() != 0 || self.may_contain(character)
    }

    /// Whether an occurrence of a text of `contains` can include this character.
    fn may_contain(&self, character: char) -> bool {
        self.characters.binary_search(&character).is_ok()
            || (self.conditions.ignore_case && (character.is_ascii_alphabetic() || !character.is_ascii()))
    }

    /// Whether no record that lies within these bytes can match. Only `contains` can tell: a pattern may have anchors,
    /// and a number has many spellings.
    pub(super) fn excludes(&self, records: &[u8]) -> bool {
        records.len() <= self.text_bytes_max
            && self.texts[..self.conditions.contains.len()].iter().any(|text| !text.is_in(records))
            && !escapes::characters(records).any(|it| self.may_contain(it))
    }
}

/// The outcome of a field condition on a value that is not JSON. It is a gap if the value seems to have fields.
fn unparsed<'a>(value: &[u8], mut headers: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>) -> Outcome {
    // Confluent's wire format: 0 and a 32-bit id, or 1 and a GUID.
    let has_prefix = match value {
        [0, a, b, c, d, ..] => i32::from_be_bytes([*a, *b, *c, *d]) > 0,
        [1, rest @ ..] => rest.len() >= 16,
        _ => false,
    };
    let text = value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value);
    if has_prefix || headers.any(|(name, id)| name == b"__value_schema_id" && id.is_some()) {
        Outcome::Gap(GapCause::Undecodable, "the value has a schema id; use --schema-registry, without --raw")
    } else if text.iter().find(|byte| !byte.is_ascii_whitespace() && **byte != b'[') == Some(&b'{') {
        Outcome::Gap(GapCause::Undecodable, "the value is malformed JSON; search it as text")
    } else {
        Outcome::NotJson
    }
}

/// The conditions that become regular expressions.
fn patterns(conditions: &Conditions) -> impl Iterator<Item = &String> {
    conditions.contains.iter().filter(|_| conditions.ignore_case).chain(&conditions.regexes)
}

/// The size of all patterns, with repetitions written out. They must have been compiled.
fn pattern_elements(conditions: &Conditions) -> usize {
    let parse = |text: &String| ParserBuilder::new().utf8(false).build().parse(text).ok();
    let regexes = conditions.regexes.iter().filter_map(parse).map(|hir| elements(&hir));
    let texts = conditions.contains.iter().filter(|_| conditions.ignore_case).map(String::len);
    regexes.chain(texts).fold(0, usize::saturating_add)
}

fn elements(hir: &Hir) -> usize {
    let inner = hir.kind().subs().iter().map(elements).fold(0, usize::saturating_add);
    match hir.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Repetition(it) => inner.saturating_mul(it.max.unwrap_or(it.min).max(1) as usize),
        _ => inner.saturating_add(1),
    }
}

fn compile(pattern: &str, conditions: &Conditions) -> Result<Regex, String> {
    let count = patterns(conditions).count();
    RegexBuilder::new(pattern)
        .case_insensitive(conditions.ignore_case)
        .size_limit(COMPILED_BYTES_MAX / count)
        .dfa_size_limit(DFA_BYTES_MAX / count)
        .build()
        .map_err(|error| match error {
            regex::Error::CompiledTooBig(limit) => format!(
                "the regular expression is too large: the limit is {limit} bytes after compiling; \
                 use smaller repetitions, or (?-u) for ASCII classes"
            ),
            error => {
                // The lines before the last repeat the pattern.
                let text = error.to_string();
                let cause = text.lines().last().unwrap_or_default().trim_start_matches("error: ");
                format!("invalid regular expression {pattern:?}: {cause}")
            }
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn matcher(conditions: &Value) -> Result<Matcher, String> {
        Matcher::new(&serde_json::from_str(&conditions.to_string()).unwrap())
    }

    #[test]
    fn all_conditions_must_hold_and_text_is_found_in_every_part() {
        let headers: [(&[u8], Option<&[u8]>); 3] =
            [(b"trace", Some(b"x")), (b"trace", Some(b"abc")), (b"null", None)];
        for (conditions, is_match) in [
            (json!({}), true),
            (json!({"key": "NDI="}), true),
            (json!({"key": "NA=="}), false),
            (json!({"contains": ["42", "Zü", "trace", "bc"]}), true),
            (json!({"contains": ["42", "zü"]}), false),
            (json!({"contains": ["42Z"]}), false),
            (json!({"contains": ["zÜ"], "ignore_case": true}), true),
            (json!({"contains": ["z."], "ignore_case": true}), false),
            (json!({"regexes": ["^42$", "^Z.r"]}), true),
            (json!({"headers": [{"name": "trace", "value": "abc"}, {"name": "null"}]}), true),
            (json!({"headers": [{"name": "null", "value": ""}]}), false),
            (json!({"since_ms": 5, "until_ms": 6}), true),
            (json!({"since_ms": 6}), false),
            (json!({"until_ms": 5}), false),
        ] {
            let outcome = matcher(&conditions).unwrap().test(
                5,
                Some(b"42"),
                Some(b"Z\xc3\xbcrich\xff"),
                headers.into_iter(),
            );
            assert_eq!(outcome == Outcome::Match, is_match, "{conditions}");
        }
    }

    #[test]
    fn escaped_text_is_found_in_every_part_and_passes_the_prefilter() {
        let json =
            &br#"{"name": "M\u00fcller \ud83d\ude00", "url": "a\/b\u0026c", "q": "\"x\"\n\\u00e9"}"#[..];
        for (conditions, is_match) in [
            (json!({"contains": ["Müller 😀", "a/b&c", "\"x\"\n"]}), true),
            (json!({"contains": [r"M\u00fcller", "Müller"]}), true),
            (json!({"contains": ["MÜLLER"], "ignore_case": true}), true),
            (json!({"contains": ["name"], "regexes": ["M.ller"]}), true),
            (json!({"contains": ["Müller", "Meier"]}), false),
            (json!({"contains": ["é"]}), false),
        ] {
            let matcher = matcher(&conditions).unwrap();
            for at in 0..3 {
                let [key, value, header] = [0, 1, 2].map(|part| (part == at).then_some(json));
                let outcome = matcher.test(0, key, value, [(&b"h"[..], header)].into_iter());
                assert_eq!(outcome == Outcome::Match, is_match, "{conditions}");
            }
            assert!(!is_match || !matcher.excludes(&[b"\\", json].concat()), "{conditions}");
        }
        assert!(matcher(&json!({"contains": ["Meier"]})).unwrap().excludes(json), "no escape can hide it");
        let large = [json, &vec![b' '; UNESCAPED_BYTES_MAX]].concat();
        let outcome =
            matcher(&json!({"contains": ["ü"]})).unwrap().test(0, None, Some(&large), [].into_iter());
        assert!(matches!(outcome, Outcome::Gap(..)));
    }

    #[test]
    fn a_value_with_unreadable_fields_is_a_gap() {
        let matcher = matcher(&json!({"fields": [{"pointer": "/a", "value": "1"}]})).unwrap();
        for (value, header, is_gap) in [
            (&b"\0\0\0\0\x07\x02"[..], "h", true),
            (&[1; 18], "h", true),
            (b"\x02", "__value_schema_id", true),
            (br#"{"a": 1, "b": NaN}"#, "h", true),
            (b"[{\"a\": \"\xfc\"}]", "h", true),
            (b"[INFO] text", "h", false),
            (&7i64.to_be_bytes(), "h", false),
        ] {
            let outcome = matcher.test(0, None, Some(value), [(header.as_bytes(), Some(value))].into_iter());
            assert_eq!(matches!(outcome, Outcome::Gap(..)), is_gap, "{value:?}");
        }
    }

    #[test]
    fn a_refusal_names_its_reason() {
        for (conditions, reason) in [
            (json!({"regexes": ["a("]}), "unclosed group"),
            (json!({"regexes": ["a{1000}{1000}"]}), "too large"),
            (json!({"regexes": ["a".repeat(PATTERN_BYTES_MAX + 1)]}), "patterns are too long"),
            (json!({"contains": ["a".repeat(CONDITION_BYTES_MAX + 1)]}), "conditions are too long"),
            (json!({"contains": vec![""; CONDITIONS_MAX + 1]}), "too many"),
            (json!({"fields": [{"pointer": "id", "value": ""}]}), "must start with"),
            (json!({"fields": [{"pointer": "/".repeat(65), "value": ""}]}), "too deep"),
        ] {
            let error = matcher(&conditions).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
