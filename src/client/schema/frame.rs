//! Where Confluent's serializers put the schema id.
//!
//! ```text
//! id     = 0x00, 32-bit number | 0x01, 16-byte GUID
//! prefix = id, message indexes (only Protobuf)
//! ```
//! The prefix starts the key or value, or is the value of a header.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;
use uuid::Uuid;

use super::registry::Lookup;
use crate::kafka::records::Record;

/// A part of a record that can have a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub const BOTH: [Part; 2] = [Part::Key, Part::Value];

    pub fn name(self) -> &'static str {
        ["key", "value"][self as usize]
    }

    pub fn of(self, record: &Record) -> Option<&Bytes> {
        [&record.key, &record.value][self as usize].as_ref()
    }

    pub fn set(self, record: &mut Record, bytes: Option<Bytes>) {
        *[&mut record.key, &mut record.value][self as usize] = bytes;
    }

    /// The subject that serializers use by default.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    pub fn has_schema_id(self, record: &Record) -> bool {
        !matches!(Frame::read(record, self), Ok(None))
    }

    /// Whether it has a schema id that is unlikely to be a coincidence. Registries count from small numbers, so a huge
    /// one is more likely binary data that starts with a zero.
    pub fn has_certain_schema_id(self, record: &Record) -> bool {
        let Ok(Some(frame)) = Frame::read(record, self) else { return false };
        !frame.is_doubtful && !matches!(frame.id, SchemaId::Number(0x0100_0000..))
    }

    pub(crate) fn has_prefix(self, record: &Record) -> bool {
        self.of(record).is_some_and(|bytes| SchemaId::split(bytes).is_some())
    }

    pub(crate) fn schema_id(self, record: &Record) -> Option<SchemaId> {
        Some(Frame::read(record, self).ok()??.id)
    }

    fn header(self) -> &'static str {
        ["__key_schema_id", "__value_schema_id"][self as usize]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SchemaId {
    Number(u32),
    Guid(Uuid),
}

impl SchemaId {
    /// The id and the bytes after it. Registries assign positive numbers.
    pub(super) fn split(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
        match bytes.split_first()? {
            (0, rest) => {
                let (id, rest) = rest.split_first_chunk()?;
                (i32::from_be_bytes(*id) > 0).then_some((SchemaId::Number(u32::from_be_bytes(*id)), rest))
            }
            (1, rest) => {
                rest.split_first_chunk().map(|(id, rest)| (SchemaId::Guid(Uuid::from_bytes(*id)), rest))
            }
            _ => None,
        }
    }

    pub(super) fn lookup(self, subject: &str) -> Lookup<'_> {
        match self {
            SchemaId::Number(id) => Lookup::Id(id, subject),
            SchemaId::Guid(guid) => Lookup::Guid(guid),
        }
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(id) => id.fmt(f),
            SchemaId::Guid(guid) => guid.fmt(f),
        }
    }
}

pub(super) struct Frame<'a> {
    pub id: SchemaId,
    /// The message indexes and the payload.
    pub body: Cow<'a, [u8]>,
    /// The id may be a coincidence: a key that is a binary integer or UUID, or any data that starts with 0x01.
    pub is_doubtful: bool,
}

impl Frame<'_> {
    /// Returns `None` if the part is null or has no schema id.
    pub fn read(record: &Record, part: Part) -> Result<Option<Frame<'_>>, String> {
        let Some(bytes) = part.of(record) else { return Ok(None) };
        if let Some((name, Some(prefix))) = record.headers.iter().rfind(|(name, _)| name == part.header()) {
            let (id, indexes) =
                SchemaId::split(prefix).ok_or_else(|| format!("the header {name} is not a schema id"))?;
            return Ok(Some(Frame { id, body: [indexes, bytes].concat().into(), is_doubtful: false }));
        }
        Ok(SchemaId::split(bytes).map(|(id, body)| {
            let is_doubtful =
                matches!(id, SchemaId::Guid(_)) || (part == Part::Key && matches!(bytes.len(), 8 | 16));
            Frame { id, body: body.into(), is_doubtful }
        }))
    }
}

/// Sets the part. If the record has the header, the prefix goes there, because deserializers look there first.
pub(super) fn write(record: &mut Record, part: Part, id: SchemaId, indexes: &[u8], payload: Vec<u8>) {
    let prefix = match id {
        SchemaId::Number(id) => [&[0][..], &id.to_be_bytes(), indexes].concat(),
        SchemaId::Guid(guid) => [&[1][..], guid.as_bytes(), indexes].concat(),
    };
    let mut has_header = false;
    for (_, value) in record.headers.iter_mut().filter(|(name, _)| name == part.header()) {
        (*value, has_header) = (Some(prefix.clone().into()), true);
    }
    part.set(record, Some(if has_header { payload } else { [prefix, payload].concat() }.into()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_small_integers_have_no_schema_id() {
        assert_eq!(SchemaId::split(b"\0\0\0\x01\x02x"), Some((SchemaId::Number(258), &b"x"[..])));
        for bytes in [&b""[..], b"plain text", &7i32.to_be_bytes(), &7i64.to_be_bytes(), b"\0\xff\0\0\0"] {
            assert_eq!(SchemaId::split(bytes), None);
        }
    }
}
