//! Splits `.proto` text into tokens, and refuses text that would exhaust the parser's memory.

use crate::schema::check_name_length;

const COPIED_BYTES_MAX: usize = 1 << 20;

/// Names and numbers with their dots, quoted strings, and single other characters. Comments are skipped.
pub struct Tokens<'a>(pub &'a str);

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        loop {
            let text = self.0.trim_start();
            let (end, is_comment) = match text.as_bytes() {
                [] => return None,
                [b'/', b'/', ..] | [b'#', ..] => (text.find('\n'), true),
                [b'/', b'*', ..] => (text[2..].find("*/").map(|at| at + 4), true),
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

pub fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'.')
}

/// The parser copies the name after `extend` for each field, and the options of `extensions` for each range.
pub fn check_source(text: &str) -> Result<(), String> {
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
