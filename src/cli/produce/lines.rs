//! Splits the input into lines: as text by default, as exact bytes with `--raw`.

use std::io::{BufRead, Read};

use crate::text::{self, Cause, LINE_BYTES_MAX};

/// The lines of the input.
pub enum Lines<R> {
    /// Decoded to UTF-8. Lines end with LF, CRLF or CR.
    Text(Box<text::Lines<R>>),
    /// Unchanged. Lines end with LF.
    Raw(R),
}

impl<R: BufRead> Lines<R> {
    /// Reads lines from `input`.
    pub fn new(input: R, is_raw: bool) -> Lines<R> {
        if is_raw { Lines::Raw(input) } else { Lines::Text(Box::new(text::Lines::new(input))) }
    }

    /// The next line without its line end, or `None` at the end of the input.
    pub fn next_line(&mut self) -> Result<Option<Vec<u8>>, String> {
        let line = match self {
            Lines::Text(lines) => {
                lines.next_line().map(|line| line.map(String::into_bytes)).map_err(|error| error.cause)
            }
            Lines::Raw(input) => raw_line(input),
        };
        line.map_err(|cause| match cause {
            Cause::Malformed(_) | Cause::Nul => format!("{cause}, or use --raw to send the bytes unchanged"),
            Cause::TooLong | Cause::Io(_) => cause.to_string(),
        })
    }
}

fn raw_line(input: &mut impl BufRead) -> Result<Option<Vec<u8>>, Cause> {
    let mut line = Vec::new();
    if input.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut line).map_err(Cause::Io)? == 0 {
        return Ok(None);
    }
    line.pop_if(|byte| *byte == b'\n');
    if line.len() > LINE_BYTES_MAX { Err(Cause::TooLong) } else { Ok(Some(line)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(input: &[u8], is_raw: bool) -> Result<Vec<Vec<u8>>, String> {
        let mut lines = Lines::new(input, is_raw);
        std::iter::from_fn(|| lines.next_line().transpose()).collect()
    }

    #[test]
    fn only_raw_lines_keep_the_bom_and_carriage_returns() {
        let input = b"\xef\xbb\xbfa\r\n\nb\rlast";
        assert_eq!(all(input, false).unwrap(), [&b"a"[..], b"", b"b", b"last"]);
        assert_eq!(all(input, true).unwrap(), [&b"\xef\xbb\xbfa\r"[..], b"", b"b\rlast"]);
    }

    #[test]
    fn binary_input_needs_raw() {
        for input in [&b"caf\xe9"[..], b"one\0two"] {
            assert!(all(input, false).unwrap_err().contains("--raw"));
            assert_eq!(all(input, true).unwrap(), [input]);
        }
    }
}
