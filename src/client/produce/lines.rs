//! Splits the input into lines: as text by default, as exact bytes with `--raw`.

use std::io::{BufRead, Read};

use ringlog_platform::text::{self, Cause, LINE_BYTES_MAX};

/// The lines of the input.
pub enum Lines<R> {
    /// Without a BOM, and converted from UTF-16. Lines end with LF, CRLF or CR.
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
            Lines::Text(lines) => lines.next_line().map_err(|error| error.cause),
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
    fn only_raw_lines_keep_the_bom_and_the_cr_of_crlf() {
        let input = b"\xef\xbb\xbfa\r\n\nb\rlast";
        assert_eq!(all(input, false).unwrap(), [&b"a"[..], b"", b"b\rlast"]);
        assert_eq!(all(input, true).unwrap(), [&b"\xef\xbb\xbfa\r"[..], b"", b"b\rlast"]);
    }

    #[test]
    fn bytes_that_are_not_text_are_unchanged() {
        for line in [&b"caf\xe9"[..], b"one\0two", b"\x80\rdata", b"a\rb", b"\0\x01\0\x02", b"a\0b\0c"] {
            let input = [line, b"\r\n", line].concat();
            assert_eq!(all(&input, false).unwrap(), [line, line]);
        }
    }

    #[test]
    fn invalid_utf16_needs_raw() {
        assert!(all(b"\xfe\xff\xd8\0\0a", false).unwrap_err().contains("--raw"));
    }
}
