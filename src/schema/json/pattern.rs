//! Regular expressions. Schemas have those of ECMAScript, and often those of Java.

use fancy_regex::{Error, Expr, ParseError};
use jsonschema::{Draft, PatternCache, PatternOptions, ValidationOptions, Validator};
use serde_json::json;

/// The size of one compiled pattern, and of all patterns of a schema.
const COMPILED_BYTES_MAX: usize = 8 << 20;
const ALL_COMPILED_BYTES_MAX: usize = 256 << 20;
const TEXT_BYTES_MAX: usize = 16 << 10;
/// The steps of one match with lookaround or backreferences.
pub(super) const NAME_BACKTRACKS_MAX: usize = 5_000;
pub(super) const VALUE_BACKTRACKS_MAX: usize = 1_000_000;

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
            | ParseError::TrailingBackslash),
        ))) if compile(&options(0, 1), pattern).is_none() => {
            Err(format!("the pattern {pattern:.100} is invalid: {cause}"))
        }
        _ => Ok(()),
    }
}

/// The library's options for a schema with this many patterns. It can fetch nothing.
pub(super) fn options(patterns: usize, backtracks_max: usize) -> ValidationOptions<'static> {
    let bytes = COMPILED_BYTES_MAX.min(ALL_COMPILED_BYTES_MAX / patterns.max(1));
    let limits =
        PatternOptions::fancy_regex().backtrack_limit(backtracks_max).size_limit(bytes).dfa_size_limit(bytes);
    jsonschema::options()
        .offline()
        .with_draft(Draft::Draft202012)
        .should_validate_formats(false)
        .with_pattern_options(limits)
        .with_pattern_cache(PatternCache::new())
}

/// Also returns the pattern as the library accepts it. Returns `None` if it is too large or has unsupported syntax.
pub(super) fn compile(options: &ValidationOptions, pattern: &str) -> Option<(Validator, String)> {
    // The library refuses `[\w-.]`, in which the hyphen is a plain character.
    let escape = |text: String, class| text.replace(&format!(r"\{class}-"), &format!(r"\{class}\-"));
    let forms = [pattern.to_owned(), ['w', 'd', 's'].into_iter().fold(pattern.to_owned(), escape)];
    let mut forms = forms.into_iter().filter(|it| it.len() <= TEXT_BYTES_MAX);
    forms.find_map(|it| Some((options.build(&json!({"pattern": it})).ok()?, it)))
}
