//! What the configuration files of brokers and clients share: their encodings, and the spelling of keys.

use crate::{input, text};
use encoding_rs::{Encoding, WINDOWS_1252};
use std::path::Path;

/// The text of a small file, in any encoding that properties files have.
pub fn read_text(path: &Path) -> Result<String, String> {
    decode(&input::read_file(path, input::SMALL_FILE_MIB).map_err(|error| error.to_string())?)
}

/// The text, with `\n` as its only line end.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match text::decode(bytes) {
        // Java reads and writes properties as Latin-1.
        Err(_) if !bytes.contains(&0) && Encoding::for_bom(bytes).is_none() => {
            text::decode(WINDOWS_1252.decode(bytes).0.as_bytes())
        }
        result => result,
    };
    text.map_err(|error| error.to_string())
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
    fn encodings_and_line_ends_give_the_same_text() {
        let clean = "# Zürich\na=1\n";
        let utf16 = |order: fn(u16) -> [u8; 2]| {
            "\u{feff}# Zürich\r\na=1\r\n".encode_utf16().flat_map(order).collect()
        };
        let files: [Vec<u8>; 5] = [
            "\u{feff}# Zürich\na=1\n".into(),
            "# Zürich\ra=1\r".into(),
            b"# Z\xfcrich\r\na=1\r\n".into(),
            utf16(u16::to_le_bytes),
            utf16(u16::to_be_bytes),
        ];
        for bytes in files {
            assert_eq!(decode(&bytes).as_deref(), Ok(clean), "{bytes:?}");
        }
    }
}
