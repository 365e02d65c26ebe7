//! Escaping of untrusted text, such as group, member and client ids, for terminals and the text log.

use std::borrow::Cow;

/// Replaces each character that could start a new line, control the terminal or reorder the text with its Rust
/// escape (`\n`, `\u{1b}`). Backslashes are kept, so escaping twice changes nothing.
pub fn terminal(text: &str) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        if needs_escape(character) {
            escaped.extend(character.escape_default());
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

fn needs_escape(character: char) -> bool {
    let is_bidi_control = matches!(
        character,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    let is_line_separator = matches!(character, '\u{2028}' | '\u{2029}');
    // Zero-width spaces make two ids look the same. The joiners stay: scripts and emoji need them.
    let is_invisible = matches!(character, '\u{200b}' | '\u{2060}' | '\u{feff}');
    character.is_control() || is_bidi_control || is_line_separator || is_invisible
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_text_is_unchanged() {
        for text in ["", "billing-1", "a b 'c' \"d\" \\n", "größe 注文 👩\u{200d}💻"] {
            assert!(matches!(terminal(text), Cow::Borrowed(same) if same == text), "{text}");
        }
    }

    #[test]
    fn control_characters_are_escaped() {
        for (text, escaped) in [
            ("a\nb\r\tc", r"a\nb\r\tc"),
            ("\u{1b}[2J\0\u{7f}", r"\u{1b}[2J\u{0}\u{7f}"),
            ("\u{9b}31m\u{85}", r"\u{9b}31m\u{85}"),
            ("é\u{202e}x\u{2066}\u{2028}\u{200b}", r"é\u{202e}x\u{2066}\u{2028}\u{200b}"),
        ] {
            assert_eq!(terminal(text), escaped);
            assert_eq!(terminal(escaped), escaped);
        }
    }
}
