//! Keeps records from controlling a terminal. Output to a pipe or a file stays exact.

use ringlog_platform::escape;

/// Appends a key, value or header. Line feeds and tabs stay.
pub(super) fn write_text(bytes: &[u8], out: &mut Vec<u8>) {
    for chunk in bytes.utf8_chunks() {
        for piece in chunk.valid().split_inclusive(['\n', '\t']) {
            let text = piece.trim_end_matches(['\n', '\t']);
            out.extend(escape::terminal(text).bytes().chain(piece[text.len()..].bytes()));
        }
        out.extend(chunk.invalid().escape_ascii());
    }
}

/// An equal JSON document. JSON itself requires escapes only below U+0020.
pub(super) fn json(line: &[u8]) -> Vec<u8> {
    let (mut out, mut buffer) = (Vec::with_capacity(line.len()), [0; 4]);
    for character in String::from_utf8_lossy(line).chars() {
        let text = &*character.encode_utf8(&mut buffer);
        if character <= '~' || escape::terminal(text) == text {
            out.extend(text.bytes());
        } else {
            out.extend(format!("\\u{:04x}", u32::from(character)).bytes());
        }
    }
    out
}
