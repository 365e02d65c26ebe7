//! Regular expressions. Schemas have those of ECMAScript, and often those of Java.

use fancy_regex::{Error, Expr, ParseError};
use jsonschema::{Draft, PatternCache, PatternOptions, ValidationOptions, Validator};
use serde_json::json;

/// The size of one compiled pattern, and of all patterns of a schema.
const COMPILED_BYTES_MAX: usize = 8 << 20;
const ALL_COMPILED_BYTES_MAX: usize = 256 << 20;
const TEXT_BYTES_MAX: usize = 16 << 10;
const BACKTRACK_STEPS_MAX: usize = 100_000;

/// Refuses only what no dialect accepts. Other patterns that cannot be compiled are left to the clients.
pub(super) fn check(pattern: &str) -> Result<(), String> {
    // Java quotes text between `\Q` and `\E`.
    let is_checked = pattern.len() <= TEXT_BYTES_MAX && !pattern.contains(r"\Q");
    match is_checked.then(|| Expr::parse_tree(pattern)) {
        Some(Err(Error::ParseError(
            _,
            cause @ (ParseError::UnclosedOpenParen
            | ParseError::GeneralParseError(_)
            | ParseError::InvalidClass
            | ParseError::TargetNotRepeatable
            | ParseError::TrailingBackslash),
        ))) if compile(&options(0), pattern).is_none() => {
            Err(format!("the pattern {pattern:.100} is invalid: {cause}"))
        }
        _ => Ok(()),
    }
}

/// The library's options for a schema with this many patterns. It can fetch nothing.
pub(super) fn options(patterns: usize) -> ValidationOptions<'static> {
    let bytes = COMPILED_BYTES_MAX.min(ALL_COMPILED_BYTES_MAX / patterns.max(1));
    let limits = PatternOptions::fancy_regex()
        .backtrack_limit(BACKTRACK_STEPS_MAX)
        .size_limit(bytes)
        .dfa_size_limit(bytes);
    jsonschema::options()
        .offline()
        .with_draft(Draft::Draft202012)
        .should_validate_formats(false)
        .with_pattern_options(limits)
        .with_pattern_cache(PatternCache::new())
}

/// Returns `None` if the pattern is too large or has unsupported syntax.
pub(super) fn compile(options: &ValidationOptions, pattern: &str) -> Option<Validator> {
    (pattern.len() <= TEXT_BYTES_MAX).then(|| options.build(&json!({"pattern": pattern})).ok())?
}
