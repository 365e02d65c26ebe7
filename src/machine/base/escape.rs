//! Keeps untrusted text, such as group, member and transactional ids, from acting on a terminal or a shell.

use std::borrow::Cow;
use std::fmt;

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

/// An equal JSON document that is safe on a terminal. JSON itself requires escapes only below U+0020. Ringlog's readers would
/// take a bare U+FFFD for a malformed byte.
pub fn json(document: &str) -> Cow<'_, str> {
    let is_left = |it: char| it == char::REPLACEMENT_CHARACTER || (it > '~' && needs_escape(it));
    if !document.contains(is_left) {
        return Cow::Borrowed(document);
    }
    let mut escaped = String::with_capacity(document.len() + 8);
    for character in document.chars() {
        if is_left(character) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// A command that a message suggests. A shell passes each value on as one argument, which is not taken for an option.
#[must_use]
pub struct CommandLine {
    command: &'static str,
    operands: Vec<String>,
    options: String,
}

impl CommandLine {
    /// `command` is the fixed beginning, such as `ringlog topic alter`.
    pub fn new(command: &'static str) -> CommandLine {
        CommandLine { command, operands: Vec::new(), options: String::new() }
    }

    /// Adds a positional argument.
    pub fn operand(mut self, value: impl fmt::Display) -> CommandLine {
        self.operands.push(value.to_string());
        self
    }

    /// Adds an option with its value.
    pub fn option(mut self, name: &'static str, value: impl fmt::Display) -> CommandLine {
        let value = value.to_string();
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.options.push_str(&format!(" {name}{separator}{}", shell_word(&value)));
        self
    }

    /// Adds an option without a value.
    pub fn flag(mut self, name: &'static str) -> CommandLine {
        self.options.extend([" ", name]);
        self
    }
}

impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CommandLine { command, operands, options } = self;
        let words: String = operands.iter().flat_map(|it| [Cow::Borrowed(" "), shell_word(it)]).collect();
        match operands.iter().any(|it| it.starts_with('-')) {
            true => write!(f, "{command}{options} --{words}"),
            false => write!(f, "{command}{words}{options}"),
        }
    }
}

/// One word of a POSIX shell. It has no backtick, with which messages end a command, and nothing that [`terminal`] changes.
fn shell_word(text: &str) -> Cow<'_, str> {
    if !text.is_empty() && text.chars().all(|it| it.is_ascii_alphanumeric() || "_-.,:/@+".contains(it)) {
        return Cow::Borrowed(text);
    }
    // A backslash can end the quotes in fish.
    let is_special = |character: char| "'\\`".contains(character) || needs_escape(character);
    if !text.contains(is_special) {
        return Cow::Owned(format!("'{text}'"));
    }
    // With octal escapes, the word also stays quoted in a shell that does not know `$'`.
    let mut word = "$'".to_owned();
    for character in text.chars() {
        if is_special(character) {
            word.extend(character.encode_utf8(&mut [0; 4]).bytes().map(|byte| format!("\\{byte:03o}")));
        } else {
            word.push(character);
        }
    }
    Cow::Owned(word + "'")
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
    fn a_value_stays_one_argument() {
        for (value, line) in [
            ("User:a-1", "run User:a-1 --to User:a-1"),
            ("", "run '' --to ''"),
            ("a;b $c", "run 'a;b $c' --to 'a;b $c'"),
            ("'`\\\n1", r"run $'\047\140\134\0121' --to $'\047\140\134\0121'"),
            ("-a", "run --to=-a -- -a"),
        ] {
            assert_eq!(CommandLine::new("run").operand(value).option("--to", value).to_string(), line);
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
