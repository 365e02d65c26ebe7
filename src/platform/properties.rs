//! What the configuration files of brokers and clients share: Java's syntax, and the spelling of keys.

use crate::text;
use java_properties::{LineContent, PropertiesIter};

/// The key and the value of one property.
pub type Pair = (String, String);

/// Why a line holds no property.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invalid {
    /// A `\u` lacks its four digits.
    Escape,
    /// The key or the value has a malformed byte.
    Malformed,
}

/// The properties of a text with LF line ends, each with its line number, in the order of the text.
pub fn parse(text: &str) -> Vec<(usize, Result<Pair, Invalid>)> {
    // The parser drops a last line that ends in a backslash.
    let text = format!("{text}\n\n");
    let lines: Vec<&str> = text.lines().collect();
    let parsed = PropertiesIter::new_with_encoding(text.as_bytes(), encoding_rs::UTF_8).filter_map(|line| {
        let number =
            line.as_ref().map_or_else(|error| error.line_number().unwrap_or(1), |it| it.line_number());
        let rest = lines.get(number - 1..)?;
        match line.map(|line| line.consume_content()) {
            // The escape `\ufffd` is valid, so this looks at the lines as they were written.
            Ok(LineContent::KVPair(key, value)) => Some(match continued(rest).position(text::is_malformed) {
                Some(further) => (number + further, Err(Invalid::Malformed)),
                None => (number, Ok((key, value))),
            }),
            // Unlike Java, the parser also decodes escapes in comments.
            Err(_) if !rest.first()?.trim_start().starts_with(['#', '!']) => {
                Some((number, Err(Invalid::Escape)))
            }
            Ok(LineContent::Comment(_)) | Err(_) => None,
        }
    });
    parsed.collect()
}

/// The first line, and those that continue it.
fn continued<'a>(lines: &[&'a str]) -> impl Iterator<Item = &'a str> {
    let continues = |line: &str| (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
    lines.split_inclusive(move |line| !continues(line)).take(1).flatten().copied()
}

/// In lower case, with dots between the words.
pub fn normalized(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-'], ".")
}

/// Whether a name differs from a known one only in case, separators, or a letter or two.
pub fn is_misspelling(name: &str, known: &str) -> bool {
    strsim::damerau_levenshtein(&normalized(name), known) <= (known.len() / 4).min(2)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_malformed_byte_is_an_error_only_outside_comments() {
        let file = b"# Z\xfcrich\na=\\ufffd\\\\\n! \xfc\\u\nb=1,\\\n # \xfc\n\xfc=1\nc=\\u\nd=2\\";
        let pair = |key: &str, value: &str| Ok((key.to_owned(), value.to_owned()));
        let expected = [
            (2, pair("a", "\u{fffd}\\")),
            (5, Err(Invalid::Malformed)),
            (6, Err(Invalid::Malformed)),
            (7, Err(Invalid::Escape)),
            (8, pair("d", "2")),
        ];
        assert_eq!(parse(&text::decode_settings(file).unwrap()), expected);
    }
}
