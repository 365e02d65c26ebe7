//! Strings that are not UTF-8.
//!
//! Kafka decodes every string with Java's decoder, which replaces each malformed sequence with U+FFFD. Our decoders take
//! only UTF-8. So a body that they refuse for that reason is copied once, along its skeleton, with the same replacements,
//! and decoded again. Well-formed requests never come here.

use super::schema::{Api, Element, Field, Kind};
use ringlog_wire as wire;
use ringlog_wire::{At, Cause, GuardError, Reader, STRING_BYTES_MAX};
use std::borrow::Cow;

const REPLACEMENT: char = char::REPLACEMENT_CHARACTER;

/// How much a body may grow, in bytes: a replacement character takes three bytes, and may stand for one.
const GROWTH_BYTES_MAX: usize = 16 << 20;

/// Fields that are truncated if their replacement characters do not fit into a string. They are only logged, or are refused
/// at that length. Any other field names something or is sent back, so its request is refused.
const TRUNCATED_FIELDS: [&str; 7] = [
    "client_software_name",
    "client_software_version",
    "cluster_id",
    "committed_metadata",
    "rack_id",
    "reason",
    "transactional_id",
];

/// Decodes a string as Kafka does: each malformed sequence becomes one U+FFFD.
#[must_use]
pub fn decode_string(mut bytes: &[u8]) -> Cow<'_, str> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return Cow::Borrowed(text);
    }
    let mut text = String::with_capacity(bytes.len());
    while let Some(chunk) = bytes.utf8_chunks().next() {
        text.push_str(chunk.valid());
        let rest = &bytes[chunk.valid().len()..];
        // Java takes an encoded surrogate for one malformed sequence, Rust each of its bytes.
        let malformed = match rest {
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => 3,
            [0xed, 0xa0..=0xbf, ..] => 2,
            _ => chunk.invalid().len(),
        };
        if malformed > 0 {
            text.push(REPLACEMENT);
        }
        bytes = &rest[malformed..];
    }
    Cow::Owned(text)
}

/// Whether [`repair_strings`](super::repair_strings) may have truncated this string. It must not be stored then.
#[must_use]
pub fn is_truncated(text: &str) -> bool {
    text.len() > STRING_BYTES_MAX - size_of::<char>() && text.ends_with(REPLACEMENT)
}

/// A copy of `body` in which every string is UTF-8. Nothing else is checked that the copy does not depend on.
pub(super) fn repair(api: &'static Api, version: i16, body: &[u8]) -> Result<Vec<u8>, GuardError> {
    let mut repair = Repair {
        reader: Reader::new(body),
        version,
        flexible: version >= api.flexible_since,
        output: Vec::with_capacity(body.len()),
        output_bytes_max: body.len() + GROWTH_BYTES_MAX,
    };
    repair.structure(api.fields)?;
    Ok(repair.output)
}

struct Repair<'a> {
    reader: Reader<'a>,
    version: i16,
    flexible: bool,
    output: Vec<u8>,
    output_bytes_max: usize,
}

impl<'a> Repair<'a> {
    /// Reads something and copies its bytes unchanged.
    fn copy<T>(
        &mut self,
        name: &'static str,
        read: impl FnOnce(&mut Reader<'a>) -> Result<T, Cause>,
    ) -> Result<T, GuardError> {
        let before = self.reader.rest();
        let value = read(&mut self.reader).at(name)?;
        self.output.extend_from_slice(&before[..before.len() - self.reader.rest().len()]);
        Ok(value)
    }

    fn structure(&mut self, fields: &'static [Field]) -> Result<(), GuardError> {
        for field in fields {
            if field.tag.is_none() && field.is_in(self.version) {
                self.field(field)?;
            }
        }
        if self.flexible { self.tagged_fields(fields) } else { Ok(()) }
    }

    fn field(&mut self, field: &'static Field) -> Result<(), GuardError> {
        let (name, flexible) = (field.name, self.flexible);
        match field.kind {
            Kind::Fixed(size) => self.copy(name, |reader| reader.take(size)).map(drop),
            Kind::Str => self.string(name),
            Kind::Bytes => self.copy(name, |reader| reader.nullable_bytes(flexible)).map(drop),
            Kind::Struct(fields) => {
                let is_present = field.tag.is_some() || self.copy(name, Reader::i8)? == 1;
                if is_present { self.structure(fields) } else { Ok(()) }
            }
            Kind::Array { max, element, .. } => {
                let count = self.copy(name, |reader| reader.nullable_array_len(flexible))?.unwrap_or(0);
                if count > max {
                    return Err(GuardError { field: name, cause: Cause::TooMany { count, max } });
                }
                (0..count).try_for_each(|_| match element {
                    Element::Fixed(size) => self.copy(name, |reader| reader.take(size)).map(drop),
                    Element::Str => self.string(name),
                    Element::Struct(fields) => self.structure(fields),
                })
            }
        }
    }

    fn string(&mut self, name: &'static str) -> Result<(), GuardError> {
        let mut text = self.reader.nullable_string_bytes(self.flexible).at(name)?.map(decode_string);
        if let Some(text) = text.as_mut().filter(|text| text.len() > STRING_BYTES_MAX) {
            if !TRUNCATED_FIELDS.contains(&name) {
                return Err(GuardError { field: name, cause: Cause::StringTooLong });
            }
            let kept = text.floor_char_boundary(STRING_BYTES_MAX - REPLACEMENT.len_utf8());
            text.to_mut().truncate(kept);
            text.to_mut().push(REPLACEMENT);
        }
        wire::nullable_string(&mut self.output, self.flexible, text.as_deref());
        if self.output.len() + self.reader.rest().len() > self.output_bytes_max {
            return Err(GuardError { field: name, cause: Cause::TooMuchMemory });
        }
        Ok(())
    }

    fn tagged_fields(&mut self, fields: &'static [Field]) -> Result<(), GuardError> {
        const NAME: &str = "tagged_fields";
        for _ in 0..self.copy(NAME, Reader::uvarint)? {
            let tag = self.copy(NAME, Reader::uvarint)?;
            let size = self.reader.uvarint().at(NAME)?;
            let content = self.reader.take(size as usize).at(NAME)?;
            // The size precedes the content, and changes with it.
            let mut inner = Repair { reader: Reader::new(content), output: Vec::new(), ..*self };
            if let Some(field) =
                fields.iter().find(|field| field.tag == Some(tag) && field.is_in(self.version))
            {
                inner.field(field)?;
            }
            let size = inner.output.len() + inner.reader.rest().len();
            wire::put_uvarint(&mut self.output, u32::try_from(size).expect("a frame is below 2 GiB"));
            self.output.extend_from_slice(&inner.output);
            self.output.extend_from_slice(inner.reader.rest());
        }
        Ok(())
    }
}
