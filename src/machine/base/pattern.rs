//! Regular expressions in RE2's syntax that match whole topic names, in linear time.
//!
//! Topic names are ASCII, so patterns are compiled without Unicode tables, which would make them large and slow to parse.

use regex::bytes::{Regex, RegexBuilder};
use std::fmt;

/// The longest pattern.
pub const PATTERN_BYTES_MAX: usize = 16 << 10;
/// The memory of a compiled pattern, and again of its cache.
const COMPILED_BYTES_MAX: usize = 2 << 20;

const LENGTH_LIMIT: &str = "length of a subscription pattern: at most 16 KiB";
const COMPILED_LIMIT: &str = "size of a compiled subscription pattern: at most 2 MiB";

/// The Unicode classes of letters and digits, within ASCII.
const CLASSES: [(&str, &str); 7] = [
    (r"\pL", "[A-Za-z]"),
    (r"\p{L}", "[A-Za-z]"),
    (r"\p{Lu}", "[A-Z]"),
    (r"\p{Ll}", "[a-z]"),
    (r"\pN", "[0-9]"),
    (r"\p{N}", "[0-9]"),
    (r"\p{Nd}", "[0-9]"),
];

/// Why a pattern is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PatternError {
    /// A syntax error.
    Invalid(String),
    /// It exceeds the limit with this name.
    Limit(&'static str),
}

impl fmt::Display for PatternError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PatternError::Invalid(cause) => f.write_str(cause),
            PatternError::Limit(limit) => write!(f, "over the limit on the {limit}"),
        }
    }
}

/// A compiled pattern.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// Checks the length, before a job holds the pattern.
    ///
    /// # Errors
    /// The pattern is too long.
    pub fn check(pattern: &str) -> Result<(), PatternError> {
        if pattern.len() > PATTERN_BYTES_MAX { Err(PatternError::Limit(LENGTH_LIMIT)) } else { Ok(()) }
    }

    /// Compiles a pattern. This can take milliseconds, so it belongs in a job.
    ///
    /// # Errors
    /// The pattern has a syntax error, or exceeds a limit.
    pub fn compile(pattern: &str) -> Result<Pattern, PatternError> {
        Pattern::check(pattern)?;
        let pattern = translate(pattern);
        // It must parse alone too, or `a)|(b` would escape the anchors.
        if let Err(invalid @ PatternError::Invalid(_)) = build(&pattern, 0) {
            return Err(invalid);
        }
        build(&format!("^(?:{pattern})$"), COMPILED_BYTES_MAX).map(Pattern)
    }

    /// Whether the pattern matches the whole name.
    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic.as_bytes())
    }
}

fn build(pattern: &str, bytes_max: usize) -> Result<Regex, PatternError> {
    let built =
        RegexBuilder::new(pattern).unicode(false).size_limit(bytes_max).dfa_size_limit(bytes_max).build();
    built.map_err(|error| match error {
        // The lines before the last repeat the pattern.
        regex::Error::Syntax(text) => PatternError::Invalid(
            text.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned(),
        ),
        _ => PatternError::Limit(COMPILED_LIMIT),
    })
}

/// Rewrites [`CLASSES`], and the `\Q...\E` that Java's `Pattern.quote` returns.
fn translate(mut rest: &str) -> String {
    let mut translated = String::with_capacity(rest.len());
    while let Some(at) = rest.find('\\') {
        translated.push_str(&rest[..at]);
        rest = &rest[at..];
        if let Some(quoted) = rest.strip_prefix(r"\Q") {
            let (literal, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            translated.push_str(&regex::escape(literal));
            rest = after;
        } else {
            let escape = &rest[..rest.floor_char_boundary(2)];
            let (old, new) =
                CLASSES.into_iter().find(|(name, _)| rest.starts_with(name)).unwrap_or((escape, escape));
            translated.push_str(new);
            rest = &rest[old.len()..];
            // In `[\w-.]` RE2 takes the dash literally, and `regex` as a range. Outside a class the escape is harmless.
            if old.ends_with(['d', 'D', 's', 'S', 'w', 'W']) && rest.starts_with('-') {
                translated.push('\\');
            }
        }
    }
    translated + rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        for (pattern, matching, other) in [
            ("orders", "orders", "orders-eu"),
            ("a|ab", "ab", "aab"),
            ("(^a.*)|(^b.*)", "b1", "cb"),
            (r"(?i)log\.\w{1,200}", "LOG.a_1", "log-a"),
            (r"\Qa.b\E-\d+", "a.b-1", "axb-1"),
            (r"[\w-.]+", "a-b.c", ""),
            (r"\w-[\d-a]+", "x-1-a", "x-B"),
            (r"[\pL-_]+", "a-_", "a.b"),
            (r"x\Q.", "x.", "xy"),
            (r"\\Q|[^.]+|é", "a", "a.b"),
            (r"\p{Lu}[\pL\pN]+", "Ab1", "ab1"),
        ] {
            let compiled = Pattern::compile(pattern).unwrap();
            assert!(compiled.matches(matching) && !compiled.matches(other), "{pattern}");
        }
    }

    #[test]
    fn a_syntax_error_is_refused_with_its_cause() {
        for pattern in ["*", "[", "a)|(b", "(?!a).*", r"(a)\1", "\\", r"\é"] {
            assert!(matches!(Pattern::compile(pattern), Err(PatternError::Invalid(_))), "{pattern}");
        }
        assert_eq!(Pattern::compile("(").unwrap_err().to_string(), "unclosed group");
    }

    #[test]
    fn the_limits_admit_a_long_list_of_topics() {
        let list: String = (0..PATTERN_BYTES_MAX / 16).map(|index| format!("{index:06}.orders.*|")).collect();
        assert!(Pattern::compile(&list).unwrap().matches("001000.orders-eu"));
        assert_eq!(Pattern::check(&(list + "a")), Err(PatternError::Limit(LENGTH_LIMIT)));
        assert_eq!(Pattern::compile("(a{1000}){1000}").unwrap_err(), PatternError::Limit(COMPILED_LIMIT));
    }
}
