//! Keeps records from controlling a terminal. Output to a pipe or a file stays exact.

use ringlog_machine::base::escape;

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
