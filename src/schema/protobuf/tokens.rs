//! Scans `.proto` text before it is parsed, so that it cannot exhaust the parser's memory or stack.

use crate::check_name_length;

const COPIED_BYTES_MAX: usize = 1 << 20;

/// Names and numbers with their dots, quoted strings, and single other characters. Valid comments are skipped.
pub(super) struct Tokens<'a>(pub &'a str);

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        loop {
            let text = self.0.trim_start();
            let (end, is_comment) = match text.as_bytes() {
                [] => return None,
                [b'/', b'/', ..] | [b'#', ..] => (text.find('\n'), true),
                [b'/', b'*', ..] => {
                    let end = text[2..].find("*/").map(|at| at + 4);
                    (end, end.is_some_and(|end| !text[2..end].contains("/*")))
                }
                [quote @ (b'"' | b'\''), rest @ ..] => {
                    let mut is_escaped = false;
                    let end = rest.iter().position(|byte| {
                        let is_end = byte == quote && !is_escaped;
                        is_escaped = *byte == b'\\' && !is_escaped;
                        is_end
                    });
                    (end.map(|at| at + 2), false)
                }
                [first, ..] if is_word(*first) => (text.bytes().position(|byte| !is_word(byte)), false),
                _ => (Some(text.ceil_char_boundary(1)), false),
            };
            let token;
            (token, self.0) = text.split_at(end.unwrap_or(text.len()));
            if !is_comment {
                return Some(token);
            }
        }
    }
}

pub(super) fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.')
}

/// Returns text with the same meaning that is safe to parse.
pub(super) fn guard(text: &str) -> Result<String, String> {
    let text = escape_non_ascii(text.trim_start_matches('\u{feff}'));
    // The parser refuses these too, but first scans the rest of the text for each nested comment.
    if let Some(token) = Tokens(&text).find(|token| token.starts_with("/*") || token.contains('\n')) {
        return Err(format!("a string or comment is not closed, or a comment contains `/*`: {token:.60}"));
    }
    check_copies(&text).map(|()| text)
}

/// The libraries' lexers use a stack frame for each non-ASCII byte of a string or comment, but not for an escape.
pub(super) fn escape_non_ascii(text: &str) -> String {
    let (mut out, mut is_escaped) = (String::with_capacity(text.len()), false);
    for byte in text.bytes() {
        match byte {
            0..0x80 => out.push(byte.into()),
            // An invalid escape stays invalid.
            _ if is_escaped => out.push('_'),
            _ => out.extend(byte.escape_ascii().map(char::from)),
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    out
}

/// The parser copies the name after `extend` for each field, and the options of `extensions` for each range.
fn check_copies(text: &str) -> Result<(), String> {
    let (mut tokens, mut previous) = (Tokens(text), "");
    let (mut name_bytes, mut copied_bytes) = (0, 0);
    // Within an `extensions` statement: the number of ranges, and of open brackets and braces.
    let (mut ranges, mut brackets, mut braces) = (0, 0, 0);
    while let (bytes_before, Some(token)) = (tokens.0.len(), tokens.next()) {
        if is_word(token.as_bytes()[0]) {
            let is_continued = previous.ends_with('.') || token.starts_with('.');
            name_bytes = token.len() + if is_continued { name_bytes } else { 0 };
        } else {
            name_bytes = 0;
        }
        match token {
            _ if ranges == 0 => {
                ranges = usize::from(previous == "extensions" && token.as_bytes()[0].is_ascii_digit())
            }
            "{" => braces += 1,
            "}" if braces > 0 => braces -= 1,
            _ if braces > 0 => {}
            "[" => brackets += 1,
            "," if brackets == 0 => ranges += 1,
            ";" | "]" | "}" => (ranges, brackets) = (0, 0),
            _ => {}
        }
        if brackets > 0 {
            copied_bytes += ranges * (bytes_before - tokens.0.len());
        }
        check_name_length(name_bytes)?;
        if copied_bytes > COPIED_BYTES_MAX {
            return Err(format!("the options of extension ranges exceed {COPIED_BYTES_MAX} bytes"));
        }
        previous = token;
    }
    Ok(())
}
