//! Splits the input into lines. Only input with a UTF-16 byte order mark is converted.

use std::io::{BufRead, Read};

use encoding_rs::{Encoding, UTF_8, UTF_16LE};

use crate::record_json::LINE_BYTES_MAX;

/// The lines of the input. A line is returned as soon as its end has arrived.
pub struct Lines<R> {
    input: R,
    /// With `--raw`, a byte order mark and the CR of CRLF are data.
    is_raw: bool,
    /// `None` before the first line.
    encoding: Option<&'static Encoding>,
}

impl<R: BufRead> Lines<R> {
    pub fn new(input: R, is_raw: bool) -> Lines<R> {
        Lines { input, is_raw, encoding: is_raw.then_some(UTF_8) }
    }

    /// The next line without its line end, or `None` at the end of the input.
    pub fn next_line(&mut self) -> Result<Option<Vec<u8>>, String> {
        let mut line = Vec::new();
        self.read_to_lf(&mut line, LINE_BYTES_MAX)?;
        let encoding = *self.encoding.get_or_insert_with(|| {
            let (encoding, mark_bytes) = Encoding::for_bom(&line).unwrap_or((UTF_8, 0));
            line.drain(..mark_bytes);
            encoding
        });
        if encoding != UTF_8 {
            line = self.convert(line, encoding)?;
        }
        if line.is_empty() {
            return Ok(None);
        }
        if line.pop_if(|byte| *byte == b'\n').is_some() && !self.is_raw {
            line.pop_if(|byte| *byte == b'\r');
        }
        Ok(Some(line))
    }

    /// Completes a line of UTF-16, in which the byte of LF can be half of any character, and returns it as UTF-8.
    fn convert(&mut self, mut line: Vec<u8>, encoding: &'static Encoding) -> Result<Vec<u8>, String> {
        let lf = if encoding == UTF_16LE { b"\n\0" } else { b"\0\n" };
        loop {
            let bytes_max = match line.len() % 2 {
                0 if line.ends_with(lf) => break,
                0 => LINE_BYTES_MAX,
                _ => 0,
            };
            if self.read_to_lf(&mut line, bytes_max)? == 0 {
                break;
            }
        }
        match encoding.decode_without_bom_handling_and_without_replacement(&line) {
            // UTF-32 starts with the same mark.
            Some(text) if !text.contains('\0') => Ok(text.into_owned().into_bytes()),
            _ => Err(format!(
                "invalid {}; save the file as UTF-8, or use --raw to send the bytes unchanged",
                encoding.name()
            )),
        }
    }

    /// Appends the bytes up to and including the next LF, but at most one more than `bytes_max`. Returns their number.
    fn read_to_lf(&mut self, line: &mut Vec<u8>, bytes_max: usize) -> Result<usize, String> {
        let limit = bytes_max.min(LINE_BYTES_MAX.saturating_sub(line.len())) + 1;
        let count = self.input.by_ref().take(limit as u64).read_until(b'\n', line);
        if line.len() - usize::from(line.ends_with(b"\n")) > LINE_BYTES_MAX {
            return Err(format!("longer than the limit of {} MiB", LINE_BYTES_MAX >> 20));
        }
        count.map_err(|error| format!("cannot read: {error}"))
    }
}

/// Whether a line is UTF-8 without a NUL or a CR. Otherwise the input probably has another encoding or other line ends.
pub fn is_text(line: &[u8]) -> bool {
    str::from_utf8(line).is_ok() && !line.contains(&0) && !line.contains(&b'\r')
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use ringlog_tests::saved::utf16;
    use std::io;

    fn all(input: &[u8], is_raw: bool) -> Result<Vec<Vec<u8>>, String> {
        let mut lines = Lines::new(input, is_raw);
        std::iter::from_fn(|| lines.next_line().transpose()).collect()
    }

    /// Returns one piece per read, and fails where a pipe would block.
    struct Pipe<'a>(std::slice::Chunks<'a, u8>);

    impl Read for Pipe<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.next().ok_or(io::ErrorKind::WouldBlock)?.read(buffer)
        }
    }

    #[test]
    fn only_raw_lines_keep_the_bom_and_the_cr_of_crlf() {
        let input = b"\xef\xbb\xbfa\r\n\nb\rlast";
        assert_eq!(all(input, false).unwrap(), [&b"a"[..], b"", b"b\rlast"]);
        assert_eq!(all(input, true).unwrap(), [&b"\xef\xbb\xbfa\r"[..], b"", b"b\rlast"]);
    }

    #[test]
    fn bytes_that_are_not_text_are_unchanged() {
        for line in [&b"caf\xe9"[..], b"one\0two", b"\x80\rdata", b"a\rb", b"\0\x01\0\x02", b"a\0b\0"] {
            let input = [line, b"\r\n", line].concat();
            assert_eq!(all(&input, false).unwrap(), [line, line]);
            assert!(!is_text(line));
        }
    }

    #[test]
    fn invalid_utf16_needs_raw() {
        for input in [&b"\xfe\xff\xd8\0\0a"[..], b"\xff\xfea\0b", b"\xff\xfe\0\0a\0\0\0"] {
            assert!(all(input, false).unwrap_err().contains("--raw"), "{input:?}");
        }
    }

    proptest! {
        #[test]
        fn a_line_is_returned_without_waiting_for_more_input(
            // The last three have the byte of LF in UTF-16.
            lines in proptest::collection::vec("[a-zé日🦀\u{100}\u{a00}\u{a0a}\u{10a}]{0,5}", 0..8),
            line_end in proptest::sample::select(vec!["\n", "\r\n"]),
            form in 0..3usize,
            piece in 1..9usize,
        ) {
            let text: String = lines.iter().flat_map(|line| [line, line_end]).collect();
            let forms = [utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes), text.into_bytes()];
            let mut read = Lines::new(io::BufReader::new(Pipe(forms[form].chunks(piece))), false);
            for line in lines {
                prop_assert_eq!(read.next_line().unwrap(), Some(line.into_bytes()));
            }
        }
    }
}
