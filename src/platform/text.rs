//! Text as editors save it: UTF-8 or UTF-16, with or without a byte order mark (BOM), with LF, CRLF or CR line ends.
//!
//! Nothing is replaced, and no legacy code page is guessed. [`decode`] refuses bytes that are not text, and [`Lines`]
//! returns them unchanged.

use std::fmt;
use std::io::{self, Read};

use encoding_rs::{Decoder, DecoderResult, Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// The longest line. It bounds the memory that input without line ends can use. A record of 100 MiB fits as JSON, with
/// every character escaped or in base64.
pub const LINE_BYTES_MAX: usize = 256 << 20;

/// Bytes requested by one read.
const CHUNK_BYTES: usize = 64 << 10;

/// Bytes that [`detect`] needs.
const DETECT_BYTES: usize = 4;
const BOM: &[u8] = "\u{feff}".as_bytes();

/// Why a line could not be read.
#[derive(Debug)]
pub struct Error {
    /// The line number, from 1.
    pub line: u64,
    pub cause: Cause,
}

/// The cause of an [`Error`].
#[derive(Debug)]
pub enum Cause {
    /// The bytes are not valid in the detected encoding.
    Malformed(&'static Encoding),
    /// Text has no NUL characters: this is binary data, UTF-32, or UTF-16 that was not detected.
    Nul,
    /// The line exceeds [`LINE_BYTES_MAX`].
    TooLong,
    Io(io::Error),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.cause)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Malformed(encoding) => write!(f, "invalid {}; save the file as UTF-8", encoding.name()),
            Cause::Nul => f.write_str("NUL byte in text; save the file as UTF-8"),
            Cause::TooLong => write!(f, "longer than the limit of {} MiB", LINE_BYTES_MAX >> 20),
            Cause::Io(error) => write!(f, "cannot read: {error}"),
        }
    }
}

/// Decodes a whole file. The result has no BOM, and each of its lines ends with LF, the last one too.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    let mut lines = Lines::new(bytes);
    let mut text = String::with_capacity(bytes.len());
    while let Some(line) = lines.next_line()? {
        text.push_str(as_text(&line).map_err(|cause| Error { line: lines.lines_read, cause })?);
        text.push('\n');
    }
    Ok(text)
}

/// The line as text, if it is valid UTF-8 without NUL characters.
pub fn as_text(line: &[u8]) -> Result<&str, Cause> {
    let text = str::from_utf8(line).map_err(|_| Cause::Malformed(UTF_8))?;
    if text.contains('\0') { Err(Cause::Nul) } else { Ok(text) }
}

/// Splits a stream into lines, and converts UTF-16 to UTF-8. A line is returned as soon as its end has arrived, without a further read.
pub struct Lines<R> {
    input: R,
    chunk: Vec<u8>,
    /// Created by the first read.
    decoder: Option<Decoder>,
    /// The last chunk after conversion, consumed up to `at`.
    decoded: Vec<u8>,
    at: usize,
    next: Next,
    /// The last line ended with CR, so an LF that follows belongs to that line end.
    after_cr: bool,
    /// The input has LF line ends, so a lone CR is data.
    has_lf: bool,
    lines_read: u64,
}

/// What follows the decoded text.
#[derive(Clone, Copy)]
enum Next {
    Input,
    End,
    Malformed(&'static Encoding),
}

impl<R: Read> Lines<R> {
    pub fn new(input: R) -> Lines<R> {
        Lines {
            input,
            chunk: vec![0; CHUNK_BYTES],
            decoder: None,
            decoded: Vec::new(),
            at: 0,
            next: Next::Input,
            after_cr: false,
            has_lf: false,
            lines_read: 0,
        }
    }

    /// The next line without its line end, or `None` at the end of the input.
    pub fn next_line(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let number = self.lines_read + 1;
        let at_line = |cause| Error { line: number, cause };
        let Some(mut line) = self.read_line().map_err(at_line)? else { return Ok(None) };
        if self.decoder.as_ref().is_some_and(|decoder| decoder.encoding() != UTF_8) {
            as_text(&line).map_err(at_line)?;
        }
        // Any line can start with a BOM: `cat` leaves one at the start of each file.
        if line.starts_with(BOM) {
            line.drain(..BOM.len());
        }
        self.lines_read = number;
        Ok(Some(line))
    }

    fn read_line(&mut self) -> Result<Option<Vec<u8>>, Cause> {
        let mut line = Vec::new();
        // Cleared by bytes that are not text, in which a CR is data.
        let mut cr_ends_line = true;
        loop {
            if self.at == self.decoded.len() {
                match self.next {
                    Next::Input => {
                        self.refill().map_err(Cause::Io)?;
                        self.has_lf |= self.decoded.contains(&b'\n');
                    }
                    Next::End => return Ok(Some(line).filter(|line| !line.is_empty() && line != BOM)),
                    Next::Malformed(encoding) => return Err(Cause::Malformed(encoding)),
                }
                continue;
            }
            let rest = &self.decoded[self.at..];
            if std::mem::take(&mut self.after_cr) && rest[0] == b'\n' {
                self.at += 1;
                continue;
            }
            cr_ends_line &= !self.has_lf;
            let length =
                if cr_ends_line { memchr::memchr2(b'\n', b'\r', rest) } else { memchr::memchr(b'\n', rest) };
            let (part, end) = rest.split_at(length.unwrap_or(rest.len()));
            if line.len() + part.len() > LINE_BYTES_MAX {
                return Err(Cause::TooLong);
            }
            line.extend_from_slice(part);
            self.at += part.len();
            match end.first() {
                None => {}
                Some(b'\r') if as_text(&line).is_err() => cr_ends_line = false,
                Some(&byte) => {
                    self.at += 1;
                    self.after_cr = byte == b'\r';
                    line.pop_if(|last| *last == b'\r');
                    return Ok(Some(line));
                }
            }
        }
    }

    /// Reads and decodes the next chunk.
    fn refill(&mut self) -> io::Result<()> {
        let mut length = 0;
        let is_last = loop {
            match self.input.read(&mut self.chunk[length..]) {
                Ok(0) => break true,
                Ok(count) => length += count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            }
            // A short first line must not wait for more input.
            let has_line = || self.chunk[..length].iter().any(|byte| matches!(byte, b'\n' | b'\r'));
            if self.decoder.is_some() || length >= DETECT_BYTES || has_line() {
                break false;
            }
        };
        let bytes = &self.chunk[..length];
        let decoder = self.decoder.get_or_insert_with(|| detect(bytes).new_decoder_without_bom_handling());
        self.decoded.clear();
        self.at = 0;
        if decoder.encoding() == UTF_8 {
            self.decoded.extend_from_slice(bytes);
            self.next = if is_last { Next::End } else { Next::Input };
            return Ok(());
        }
        let room = decoder.max_utf8_buffer_length_without_replacement(length);
        self.decoded.resize(room.expect("a chunk is small"), 0);
        let (result, _, written) =
            decoder.decode_to_utf8_without_replacement(bytes, &mut self.decoded, is_last);
        self.decoded.truncate(written);
        self.next = match result {
            DecoderResult::InputEmpty if is_last => Next::End,
            DecoderResult::InputEmpty => Next::Input,
            DecoderResult::Malformed(..) => Next::Malformed(decoder.encoding()),
            DecoderResult::OutputFull => unreachable!("room for the worst case was reserved"),
        };
        Ok(())
    }
}

/// The encoding of text that starts with these bytes. Without a BOM, UTF-16 is assumed only if the first line is
/// printable Latin-1 in it, so that binary data is not converted.
fn detect(start: &[u8]) -> &'static Encoding {
    let is_latin1 = |code_unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = start.as_chunks::<2>();
        let mut units = pairs.iter().map(|pair| code_unit(*pair));
        match units.find(|unit| !matches!(unit, 0x09 | 0x20..=0x7e | 0xa0..=0xff)) {
            Some(other) => matches!(other, 0x0a | 0x0d),
            None => odd.is_empty(),
        }
    };
    match Encoding::for_bom(start) {
        Some((encoding, _)) => encoding,
        None if start.len() < DETECT_BYTES => UTF_8,
        None if is_latin1(u16::from_le_bytes) => UTF_16LE,
        None if is_latin1(u16::from_be_bytes) => UTF_16BE,
        None => UTF_8,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    /// Returns one piece per read, and fails where a pipe would block.
    struct Pipe<'a>(std::slice::Chunks<'a, u8>);

    impl Read for Pipe<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.0.next().ok_or(io::ErrorKind::WouldBlock)?.read(buffer)
        }
    }

    #[test]
    fn every_encoding_and_line_end_gives_the_same_text() {
        let clean = "key = é\n\n日本 🦀\n";
        for line_end in ["\n", "\r\n", "\r"] {
            for bom in ["", "\u{feff}"] {
                let text = format!("{bom}{}", clean.replace('\n', line_end));
                let (little, big) = (utf16(&text, u16::to_le_bytes), utf16(&text, u16::to_be_bytes));
                for bytes in [text.as_bytes(), &little, &big] {
                    assert_eq!(decode(bytes).unwrap(), clean, "{bytes:?}");
                }
            }
        }
    }

    #[test]
    fn short_files_and_concatenated_files() {
        assert_eq!(decode(b"").unwrap(), "");
        assert_eq!(decode(b"\xef\xbb\xbf").unwrap(), "");
        assert_eq!(decode(b"\xff\xfe").unwrap(), "");
        assert_eq!(decode(b"a").unwrap(), "a\n");
        assert_eq!(decode("\u{feff}a\n\u{feff}b\u{feff}".as_bytes()).unwrap(), "a\nb\u{feff}\n");
    }

    #[test]
    fn invalid_text_is_an_error_with_its_line() {
        for (bytes, start) in [
            (&b"a\r\nb\r\ncaf\xe9\r\n"[..], "line 3: invalid UTF-8; "),
            (b"a\n\xc3", "line 2: invalid UTF-8; "),
            (b"\xff\xfea\0\n\0b", "line 2: invalid UTF-16LE; "),
            (b"\xfe\xff\xd8\0\0a", "line 1: invalid UTF-16BE; "),
            (b"\xff\xfe\0\0a\0\0\0", "line 1: NUL byte"),
            (b"text\na\0b\0", "line 2: NUL byte"),
        ] {
            let error = decode(bytes).unwrap_err().to_string();
            assert!(error.starts_with(start), "{bytes:?}: {error}");
        }
    }

    #[test]
    fn a_line_is_returned_without_waiting_for_more_input() {
        for (bytes, line) in [(&b"\n"[..], ""), (b"a\n", "a"), (b"a\r", "a"), (b"\xff\xfea\0\r\0", "a")] {
            let mut lines = Lines::new(Pipe(bytes.chunks(1)));
            assert_eq!(lines.next_line().unwrap().as_deref(), Some(line.as_bytes()), "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn read_boundaries_do_not_matter(
            lines in proptest::collection::vec("[a-zé日🦀]{0,5}", 0..8),
            line_end in proptest::sample::select(vec!["\n", "\r\n", "\r"]),
            is_utf16: bool,
            piece in 1..9usize,
        ) {
            let text = lines.iter().fold("\u{feff}".to_owned(), |text, line| text + line + line_end);
            let bytes = if is_utf16 { utf16(&text, u16::to_le_bytes) } else { text.into_bytes() };
            let mut read = Lines::new(Pipe(bytes.chunks(piece)));
            for line in lines {
                prop_assert_eq!(read.next_line().unwrap(), Some(line.into_bytes()));
            }
        }
    }
}
