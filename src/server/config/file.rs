//! Reads a configuration file, and decides whether it is TOML or Java properties.

use super::source::{Entry, Origin, Problem};
use super::{properties, toml_file};
use crate::text;
use encoding_rs::{Encoding, WINDOWS_1252};
use std::fs::File;
use std::io::Read;
use std::path::Path;

/// The largest configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The entries of a file. Mistakes in single lines are added to `problems`.
///
/// # Errors
/// The file cannot be read at all.
pub fn read(path: &Path, problems: &mut Vec<Problem>) -> Result<Vec<Entry>, Problem> {
    let name = path.display().to_string();
    let whole = Origin::File { path: name.clone(), line: None };
    let text = read_text(path).map_err(|why| whole.problem(format!("cannot be read: {why}")))?;
    let read = if is_toml(path, &text) { toml_file::read } else { properties::read };
    Ok(read(&name, &text, problems))
}

/// The text of a small file, in any encoding that properties files have.
pub fn read_text(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes))
        .map_err(|e| e.to_string())?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err("it is larger than 1 MiB, so it is not a configuration file".to_owned());
    }
    decode(&bytes)
}

/// The text, with `\n` as its only line end.
pub(super) fn decode(bytes: &[u8]) -> Result<String, String> {
    let text = match text::decode(bytes) {
        // Java reads and writes properties as Latin-1.
        Err(_) if !bytes.contains(&0) && Encoding::for_bom(bytes).is_none() => {
            text::decode(WINDOWS_1252.decode(bytes).0.as_bytes())
        }
        result => result,
    };
    text.map_err(|error| error.to_string())
}

/// Valid TOML is TOML under any name. Otherwise the extension decides, or else syntax that only TOML has.
fn is_toml(path: &Path, text: &str) -> bool {
    let has_extension =
        |wanted: &str| path.extension().is_some_and(|found| found.eq_ignore_ascii_case(wanted));
    let has_toml_syntax = |line: &str| {
        let value = line.split_once('=').map_or("", |(_, value)| value);
        [line, value].iter().any(|part| part.trim_start().starts_with(['[', '"', '\'']))
    };
    // The continued lines of a JAAS entry have quoted values.
    let joined = text.replace("\\\n", "");
    let mut lines = joined.lines().filter(|line| !line.trim_start().starts_with(['#', '!']));
    text.parse::<toml::Table>().is_ok()
        || has_extension("toml")
        || (!has_extension("properties") && lines.any(has_toml_syntax))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_follows_content_then_extension() {
        for (name, text, expected) in [
            ("server.properties", "compression.type = \"zstd\"", true),
            ("server.properties", "compression.type=zstd", false),
            ("server.properties", "a=\"b\"\nc=d", false),
            ("ringlog.TOML", "compression.type = zstd", true),
            ("broker.conf", "# a = \"b\"\ncompression.type = zstd", false),
            ("broker.conf", "[log]\ncleanup.policy = compact", true),
            ("server.properties.bak", "listeners=PLAINTEXT://[::1]:9092", false),
            ("config", "a = 'b'\nc = d", true),
        ] {
            assert_eq!(is_toml(Path::new(name), text), expected, "{name}: {text}");
        }
    }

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
