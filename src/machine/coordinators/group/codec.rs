//! Reads and writes the primitive types of Kafka's record schemas, in their plain and flexible (KIP-482) forms.

use bytes::{Buf, Bytes, BytesMut};
use ringlog_wire::{self as wire, Cause, Put};

/// Why bytes are not what their schema says.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CodecError {
    /// The bytes end inside a field, or a length goes beyond them.
    Truncated,
    /// A length is negative where the field cannot be null, or a varint does not end.
    BadLength,
    /// A string is not UTF-8.
    BadString,
    /// The schema has no such version.
    UnknownVersion(i16),
}

impl std::fmt::Display for CodecError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            CodecError::Truncated => f.write_str("truncated field"),
            CodecError::BadLength => f.write_str("invalid length"),
            CodecError::BadString => f.write_str("a string is not UTF-8"),
            CodecError::UnknownVersion(version) => write!(f, "unknown version {version}"),
        }
    }
}

impl std::error::Error for CodecError {}

/// A [`wire::Reader`] that owns one key, value or protocol message. Byte fields are slices of the input.
pub(crate) struct Reader {
    input: Bytes,
    flexible: bool,
}

impl Reader {
    pub(crate) fn new(input: Bytes) -> Reader {
        Reader { input, flexible: false }
    }

    /// From here on strings, bytes and arrays have their compact forms and structs end with tagged fields.
    pub(crate) fn set_flexible(&mut self) {
        self.flexible = true;
    }

    pub(crate) fn remaining(&self) -> usize {
        self.input.len()
    }

    /// Runs `read` on the remaining input, and consumes what it has read even if it fails.
    fn read<T>(
        &mut self,
        read: impl FnOnce(&mut wire::Reader<'_>, &Bytes) -> Result<T, Cause>,
    ) -> Result<T, CodecError> {
        let mut reader = wire::Reader::new(&self.input);
        let result = read(&mut reader, &self.input);
        let length = self.input.len() - reader.rest().len();
        self.input.advance(length);
        result.map_err(|cause| match cause {
            Cause::Truncated => CodecError::Truncated,
            Cause::NotUtf8 => CodecError::BadString,
            _ => CodecError::BadLength,
        })
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], CodecError> {
        self.read(|reader, _| reader.array())
    }

    pub(crate) fn u8(&mut self) -> Result<u8, CodecError> {
        Ok(self.array::<1>()?[0])
    }

    pub(crate) fn i16(&mut self) -> Result<i16, CodecError> {
        Ok(i16::from_be_bytes(self.array()?))
    }

    pub(crate) fn i32(&mut self) -> Result<i32, CodecError> {
        Ok(i32::from_be_bytes(self.array()?))
    }

    pub(crate) fn i64(&mut self) -> Result<i64, CodecError> {
        Ok(i64::from_be_bytes(self.array()?))
    }

    pub(crate) fn nullable_string(&mut self) -> Result<Option<String>, CodecError> {
        let flexible = self.flexible;
        self.read(|reader, _| {
            // Unlike in a request, a compact string may be of any length.
            let bytes =
                if flexible { reader.nullable_bytes(true) } else { reader.nullable_string_bytes(false) }?;
            bytes.map(|bytes| String::from_utf8(bytes.to_vec()).or(Err(Cause::NotUtf8))).transpose()
        })
    }

    pub(crate) fn string(&mut self) -> Result<String, CodecError> {
        self.nullable_string()?.ok_or(CodecError::BadLength)
    }

    pub(crate) fn nullable_bytes(&mut self) -> Result<Option<Bytes>, CodecError> {
        let flexible = self.flexible;
        self.read(|reader, input| Ok(reader.nullable_bytes(flexible)?.map(|bytes| input.slice_ref(bytes))))
    }

    pub(crate) fn bytes(&mut self) -> Result<Bytes, CodecError> {
        self.nullable_bytes()?.ok_or(CodecError::BadLength)
    }

    /// Number of elements of an array whose elements take at least `element_bytes_min` bytes each: a count that
    /// the remaining bytes cannot hold is refused before anything is reserved for it.
    pub(crate) fn array_length(&mut self, element_bytes_min: usize) -> Result<usize, CodecError> {
        let flexible = self.flexible;
        let length = self.read(|reader, _| reader.array_len(flexible))? as usize;
        if length.saturating_mul(element_bytes_min) > self.remaining() {
            return Err(CodecError::Truncated);
        }
        Ok(length)
    }

    pub(crate) fn list<T>(
        &mut self,
        mut read: impl FnMut(&mut Reader) -> Result<T, CodecError>,
    ) -> Result<Vec<T>, CodecError> {
        (0..self.array_length(1)?).map(|_| read(self)).collect()
    }

    /// Reads the tagged fields at the end of a struct and hands each to `field`. A plain struct has none.
    pub(crate) fn tagged_fields(&mut self, mut field: impl FnMut(usize, &[u8])) -> Result<(), CodecError> {
        if !self.flexible {
            return Ok(());
        }
        let visit = |tag: u32, content: &mut wire::Reader<'_>| {
            field(tag as usize, content.rest());
            Ok(false)
        };
        self.read(|reader, _| reader.tagged_fields(visit).map(drop).map_err(|error| error.cause))
    }
}

/// Builds a key or a value.
pub(crate) struct Writer {
    output: BytesMut,
    flexible: bool,
}

impl Writer {
    pub(crate) fn new(version: i16) -> Writer {
        let mut output = BytesMut::with_capacity(64);
        output.put_i16(version);
        Writer { output, flexible: false }
    }

    /// From here on strings, bytes and arrays have their compact forms.
    pub(crate) fn set_flexible(&mut self) {
        self.flexible = true;
    }

    fn varint(&mut self, value: usize) {
        wire::put_uvarint(&mut self.output, u32::try_from(value).expect("a record is smaller than 2 GiB"));
    }

    /// Ends a flexible struct with its only tagged field.
    pub(crate) fn tagged_field(&mut self, tag: usize, bytes: &[u8]) {
        [1, tag, bytes.len()].into_iter().for_each(|number| self.varint(number));
        self.output.put_slice(bytes);
    }

    /// Ends a flexible struct. The tags ascend.
    pub(crate) fn tagged_fields(&mut self, fields: &[(usize, Vec<u8>)]) {
        self.varint(fields.len());
        for (tag, bytes) in fields {
            self.varint(*tag);
            self.varint(bytes.len());
            self.raw(bytes);
        }
    }

    pub(crate) fn compact_array_length(&mut self, length: usize) {
        self.varint(length + 1);
    }

    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.output.put_slice(bytes);
    }

    pub(crate) fn i32(&mut self, value: i32) {
        self.output.put_i32(value);
    }

    pub(crate) fn i64(&mut self, value: i64) {
        self.output.put_i64(value);
    }

    /// Panics where the string is longer than its 16-bit length can say; requests are checked for that before
    /// they become records.
    pub(crate) fn string(&mut self, value: &str) {
        self.nullable_string(Some(value));
    }

    pub(crate) fn nullable_string(&mut self, value: Option<&str>) {
        assert!(
            value.map_or(0, str::len) <= wire::STRING_BYTES_MAX,
            "requests with longer strings are refused"
        );
        wire::nullable_string(&mut self.output, self.flexible, value);
    }

    pub(crate) fn bytes(&mut self, value: &[u8]) {
        self.array_length(value.len());
        self.output.put_slice(value);
    }

    pub(crate) fn array_length(&mut self, length: usize) {
        wire::array_len(&mut self.output, self.flexible, length);
    }

    pub(crate) fn list<T>(&mut self, items: &[T], mut write: impl FnMut(&mut Writer, &T)) {
        self.array_length(items.len());
        items.iter().for_each(|item| write(self, item));
    }

    pub(crate) fn finish(self) -> Bytes {
        self.output.freeze()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn flexible(bytes: &[u8]) -> Reader {
        let mut reader = Reader::new(Bytes::copy_from_slice(bytes));
        reader.set_flexible();
        reader
    }

    #[test]
    fn compact_lengths_are_one_more() {
        assert_eq!(flexible(&[0]).nullable_string(), Ok(None));
        assert_eq!(flexible(&[1]).nullable_string(), Ok(Some(String::new())));
        assert_eq!(flexible(&[3, b'o', b'k']).string(), Ok("ok".to_owned()));
        assert_eq!(flexible(&[0]).string(), Err(CodecError::BadLength));
        assert_eq!(flexible(&[4, b'o', b'k']).string(), Err(CodecError::Truncated));
        assert_eq!(
            flexible(&[&[0x81, 0x80, 2][..], &[b'a'; 1 << 15]].concat()).string(),
            Ok("a".repeat(1 << 15))
        );
        assert_eq!(flexible(&[0x80, 0x80, 0x80, 0x80, 0x10]).string(), Err(CodecError::BadLength));
    }

    #[test]
    fn counts_beyond_the_input_are_refused() {
        let mut reader = Reader::new(Bytes::from_static(&[0x7f, 0xff, 0xff, 0xff, 0, 0]));
        assert_eq!(reader.array_length(1), Err(CodecError::Truncated));
        let mut reader = Reader::new(Bytes::from_static(&[0xff, 0xff, 0xff, 0xfe]));
        assert_eq!(reader.array_length(1), Err(CodecError::BadLength));
    }

    #[test]
    fn tagged_fields_are_walked() {
        let mut seen = Vec::new();
        let mut reader = flexible(&[2, 0, 1, 9, 5, 2, 7, 8, 42]);
        reader.tagged_fields(|tag, bytes| seen.push((tag, bytes.to_vec()))).unwrap();
        assert_eq!(seen, vec![(0, vec![9]), (5, vec![7, 8])]);
        assert_eq!(reader.remaining(), 1);
    }

    proptest! {
        #[test]
        fn any_bytes_read_without_panic(input in proptest::collection::vec(any::<u8>(), 0..64)) {
            let mut reader = flexible(&input);
            let _ = reader.nullable_string();
            let _ = reader.nullable_bytes();
            let _ = reader.array_length(3);
            let _ = reader.tagged_fields(|_, _| ());
            prop_assert!(reader.remaining() <= input.len());
        }
    }
}
