//! Text files: UTF-8, unless a byte order mark says UTF-16. As in Java, LF, CRLF and CR each end a line.
//!
//! The decoded text has no byte order mark and only LF. An error names a line, and never quotes it.

use crate::input;
use std::path::Path;

/// The message for a key or value that [`is_malformed`].
pub const MALFORMED: &str = "invalid UTF-8; save the file as UTF-8";

/// Decodes a file of which every byte counts, such as a password or a schema.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    match without_nul(bytes)? {
        (text, true) => Err(at_line(&text, char::REPLACEMENT_CHARACTER, MALFORMED)),
        (text, false) => Ok(text),
    }
}

/// Decodes a file of settings. Its comments may be in any encoding, so the parser checks each key and value with
/// [`is_malformed`].
pub fn decode_settings(bytes: &[u8]) -> Result<String, String> {
    Ok(without_nul(bytes)?.0)
}

/// Whether a part of a file of settings had a malformed byte.
pub fn is_malformed(part: &str) -> bool {
    part.contains(char::REPLACEMENT_CHARACTER)
}

/// Reads a small file with [`decode`].
pub fn read(path: &Path) -> Result<String, String> {
    decode(&input::read_file(path, input::SMALL_FILE_MIB).map_err(|error| error.to_string())?)
}

/// Reads a small file with [`decode_settings`].
pub fn read_settings(path: &Path) -> Result<String, String> {
    decode_settings(&input::read_file(path, input::SMALL_FILE_MIB).map_err(|error| error.to_string())?)
}

/// The text with U+FFFD for each malformed sequence, and whether it has one.
pub(crate) fn decode_lossy(bytes: &[u8]) -> (String, bool) {
    let (text, _, had_errors) = encoding_rs::UTF_8.decode(bytes);
    // `cat` leaves a mark at the start of each file.
    (text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n"), had_errors)
}

/// Binary data has NUL bytes, and so has UTF-16 without a byte order mark.
fn without_nul(bytes: &[u8]) -> Result<(String, bool), String> {
    match decode_lossy(bytes) {
        (text, _) if text.contains('\0') => {
            Err(at_line(&text, '\0', "NUL byte in text; save the file as UTF-8"))
        }
        decoded => Ok(decoded),
    }
}

fn at_line(text: &str, first: char, cause: &str) -> String {
    format!("line {}: {cause}", text.lines().take_while(|line| !line.contains(first)).count() + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_tests::saved::{forms, utf16};

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        let clean = "key = é\n\n日本 🦀\u{fffd}\n";
        for bytes in forms(clean) {
            assert_eq!(decode(&bytes).unwrap(), clean, "{bytes:?}");
        }
    }

    #[test]
    fn short_files_and_concatenated_files() {
        for bytes in [&b""[..], b"\xef\xbb\xbf", b"\xff\xfe"] {
            assert_eq!(decode(bytes).unwrap(), "");
        }
        assert_eq!(decode("\u{feff}a\n\u{feff}b\u{feff}".as_bytes()).unwrap(), "a\nb\u{feff}");
    }

    #[test]
    fn invalid_text_is_an_error_with_its_line() {
        for (bytes, start) in [
            (&b"a\r\nb\r\ncaf\xe9\r\n"[..], "line 3: invalid UTF-8; "),
            (b"a\n\xc3", "line 2: invalid "),
            (b"\xff\xfea\0\n\0b", "line 2: invalid "),
            (b"\xfe\xff\xd8\0\0a", "line 1: invalid "),
            (b"\xff\xfe\0\0a\0\0\0", "line 1: NUL byte"),
            (b"text\na\0b\0", "line 2: NUL byte"),
        ] {
            let error = decode(bytes).unwrap_err();
            assert!(error.starts_with(start), "{bytes:?}: {error}");
        }
    }

    #[test]
    fn utf_16_needs_its_byte_order_mark() {
        let error = decode_settings(&utf16("# é\na=1\n", u16::to_le_bytes)[2..]).unwrap_err();
        assert_eq!(error, "line 1: NUL byte in text; save the file as UTF-8");
    }
}
