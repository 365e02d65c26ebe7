//! Java's patterns and replacements, in which Kafka's rules for principals are written.

use regex_lite::{Captures, Regex};
use std::sync::LazyLock;

/// The ASCII classes that Java writes as `\p{Name}`.
const POSIX_CLASSES: [&str; 13] = [
    "ASCII", "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct", "Space",
    "Upper", "XDigit",
];

/// A pattern that matches anywhere in a text.
pub(crate) fn compile(pattern: &str) -> Result<Regex, String> {
    compile_between("", pattern, "")
}

/// A pattern that matches only a whole text.
pub(crate) fn compile_whole(pattern: &str) -> Result<Regex, String> {
    compile_between("^(?:", pattern, ")$")
}

fn compile_between(start: &str, pattern: &str, end: &str) -> Result<Regex, String> {
    Regex::new(&[start, &from_java(pattern), end].concat())
        .map_err(|error| format!("invalid pattern `{pattern}`: {error}"))
}

/// Whether a pattern has a quantifier such as `*+`, which regex-lite reads as two.
pub(crate) fn is_possessive(pattern: &str) -> bool {
    static TOKENS: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"\\.|\[(?:\[:\w+:\]|\\.|[^\]])*\]|([*+?}]\+)").expect("the pattern is valid")
    });
    TOKENS.captures_iter(&from_java(pattern)).any(|token| token.get(1).is_some())
}

/// Rewrites the parts of Java's pattern syntax that regex-lite refuses or reads differently.
fn from_java(pattern: &str) -> String {
    let (mut rewritten, mut characters, mut is_in_class) = (String::new(), pattern.chars(), false);
    while let Some(character) = characters.next() {
        if character != '\\' {
            is_in_class = character == '[' || (is_in_class && character != ']');
            rewritten.push(character);
            continue;
        }
        let (escaped, rest) = (characters.next(), characters.as_str());
        let named = rest.strip_prefix('{').and_then(|rest| rest.split_once('}'));
        match (escaped, named) {
            (Some('Q'), _) => {
                let (quoted, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
                rewritten.push_str(&regex_lite::escape(quoted));
                characters = rest.chars();
            }
            (Some('p'), Some((name, rest))) if POSIX_CLASSES.contains(&name) => {
                let class = format!("[:{}:]", name.to_ascii_lowercase());
                rewritten.push_str(&if is_in_class { class } else { format!("[{class}]") });
                characters = rest.chars();
            }
            // These would be word boundaries.
            (Some(literal @ ('<' | '>')), _) => rewritten.push(literal),
            _ => rewritten.extend(['\\'].into_iter().chain(escaped)),
        }
        // A hyphen after a class, as in `[\w-.]`, starts no range.
        if escaped.is_some_and(|class| "dDsSwWp".contains(class)) && characters.as_str().starts_with('-') {
            rewritten.push('\\');
        }
    }
    rewritten
}

/// Replaces the first `count_max` matches, or returns `None` if the replacement is invalid. Unlike regex-lite, Java also
/// replaces an empty match directly after another match.
pub(crate) fn replace(pattern: &Regex, text: &str, replacement: &str, count_max: usize) -> Option<String> {
    let (mut result, mut copied, mut next) = (String::new(), 0, Some(0));
    for _ in 0..count_max {
        let Some(groups) = next.and_then(|start| pattern.captures_at(text, start)) else { break };
        let (found, (expanded, is_valid)) = (groups.get(0)?, expand(replacement, &groups));
        if !is_valid {
            return None;
        }
        result.extend([&text[copied..found.start()], &expanded]);
        copied = found.end();
        next = match found.is_empty() {
            true => text[copied..].chars().next().map(|skipped| copied + skipped.len_utf8()),
            false => Some(copied),
        };
    }
    Some(result + &text[copied..])
}

/// Expands a replacement, and returns whether it is valid. An invalid reference stays as it is.
pub(crate) fn expand(replacement: &str, groups: &Captures<'_>) -> (String, bool) {
    let (mut name, mut characters, mut is_valid) = (String::new(), replacement.chars(), true);
    while let Some(character) = characters.next() {
        if character == '\\' {
            is_valid &= !characters.as_str().is_empty();
            name.extend(characters.next());
        } else if character == '$'
            && let Some((group, rest)) = reference(characters.as_str(), groups)
        {
            name.push_str(group);
            characters = rest.chars();
        } else {
            is_valid &= character != '$';
            name.push(character);
        }
    }
    (name, is_valid)
}

/// The group that the text after a `$` refers to, and what follows the reference.
fn reference<'t, 'h>(text: &'t str, groups: &Captures<'h>) -> Option<(&'h str, &'t str)> {
    if let Some((name, rest)) = text.strip_prefix('{').and_then(|text| text.split_once('}')) {
        return Some((groups.name(name)?.as_str(), rest));
    }
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    (1..=digits).rev().find_map(|length| {
        let number = text[..length].parse().ok().filter(|number: &usize| *number < groups.len())?;
        Some((groups.get(number).map_or("", |group| group.as_str()), &text[length..]))
    })
}
