//! Passwords and tokens, from sources that other users of the host cannot see: files, pipes and the terminal.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use ringlog_machine::cluster::security::Secret;
use ringlog_platform::{input, text};

fn read_text(path: &Path) -> Result<String, String> {
    let file = File::open(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    text_of(file, &path.display().to_string())
}

/// The only line of a file.
pub fn from_file(path: &Path) -> Result<Secret, String> {
    only_line(&read_text(path)?, &path.display().to_string())
}

/// The only line of standard input.
pub fn from_stdin() -> Result<Secret, String> {
    only_line(&text_of(std::io::stdin().lock(), "standard input")?, "standard input")
}

/// What the user types on the terminal, without echo.
pub fn from_terminal(prompt: &str) -> std::io::Result<Secret> {
    rpassword::prompt_password(prompt).map(Secret::new)
}

/// 192 random bits as 32 characters that need no quoting: a password, a salt or a nonce.
pub fn random_text() -> String {
    let mut bytes = [0; 24];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system has a random number generator");
    URL_SAFE_NO_PAD.encode(bytes)
}

fn text_of(source: impl Read, name: &str) -> Result<String, String> {
    let bytes =
        input::read(source, input::SMALL_FILE_MIB).map_err(|error| format!("cannot read {name}: {error}"))?;
    text::decode(&bytes).map_err(|error| format!("{name}: {error}"))
}

/// Spaces are kept, because a password may begin or end with one.
fn only_line(text: &str, name: &str) -> Result<Secret, String> {
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    match (lines.next(), lines.next()) {
        (Some(line), None) => Ok(Secret::new(line)),
        (None, _) => Err(format!("{name} is empty; it must hold the password or token")),
        _ => Err(format!("{name} has several lines; it must hold only the password or token")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, String> {
        only_line(&text_of(bytes, "f")?, "f").map(|secret| secret.expose().to_owned())
    }

    #[test]
    fn line_ends_and_byte_order_marks_are_not_part_of_a_secret() {
        for bytes in [&b"p w"[..], b"p w\n", b"\xef\xbb\xbfp w\r\n\r\n", b"\xff\xfep\0 \0w\0\r\0\n\0"] {
            assert_eq!(read(bytes).as_deref(), Ok("p w"), "{bytes:?}");
        }
    }

    #[test]
    fn a_file_that_is_not_one_line_is_refused_without_quoting_it() {
        assert!(read(b"\n").unwrap_err().contains("is empty"));
        let error = read(b"alice\nhunter2\n").unwrap_err();
        assert!(error.contains("several lines") && !error.contains("hunter2"), "{error}");
    }
}
