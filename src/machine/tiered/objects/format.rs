//! What footers and manifests have in common. Numbers are big-endian.
//!
//! ```text
//! body | length of the body u32 | format version u16 | magic, 4 bytes | CRC-32 of all that u32
//! ```

use std::fmt;

use bytes::{Buf, BufMut, TryGetError};
use uuid::Uuid;

use super::ObjectId;

/// The version of the objects and manifests that this release writes.
pub const FORMAT_VERSION: u16 = 1;
const TRAILER_BYTES: usize = 14;

/// Why bytes were rejected. The caller adds the name of the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormatError {
    /// They are corrupt, for this reason.
    Damaged(&'static str),
    /// A newer release wrote them, with this format version.
    Newer(u16),
    /// The batch that should hold this offset is invalid, for this reason.
    Batch(i64, &'static str),
}

impl fmt::Display for FormatError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FormatError::Damaged(reason) => f.write_str(reason),
            FormatError::Newer(version) => {
                write!(f, "format version {version} needs a newer release of Ringlog")
            }
            FormatError::Batch(offset, reason) => write!(f, "the batch at offset {offset} {reason}"),
        }
    }
}

impl std::error::Error for FormatError {}

impl From<TryGetError> for FormatError {
    fn from(_: TryGetError) -> FormatError {
        FormatError::Damaged("a field is truncated")
    }
}

/// The partition whose records an object or manifest holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// The topic's name. Readers do not validate it.
    pub topic: String,
    /// The topic's id.
    pub topic_id: Uuid,
    /// The partition's index.
    pub partition: i32,
}

impl Source {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u128(self.topic_id.as_u128());
        out.put_i32(self.partition);
        put_list(out, self.topic.as_bytes(), |byte, out| out.put_u8(*byte));
    }

    pub(super) fn decode(input: &mut &[u8]) -> Result<Source, FormatError> {
        let topic_id = Uuid::from_u128(input.try_get_u128()?);
        let partition = input.try_get_i32()?;
        let topic = String::from_utf8(get_list(input, |input| Ok(input.try_get_u8()?))?)
            .map_err(|_| FormatError::Damaged("the topic name is not UTF-8"))?;
        Ok(Source { topic, topic_id, partition })
    }
}

pub(super) fn ensure(condition: bool, otherwise: &'static str) -> Result<(), FormatError> {
    if condition { Ok(()) } else { Err(FormatError::Damaged(otherwise)) }
}

pub(super) fn put_id(out: &mut Vec<u8>, id: ObjectId) {
    out.put_u64(id.version);
    out.put_u64(id.random);
}

pub(super) fn get_id(input: &mut &[u8]) -> Result<ObjectId, FormatError> {
    Ok(ObjectId { version: input.try_get_u64()?, random: input.try_get_u64()? })
}

pub(super) fn put_list<T>(out: &mut Vec<u8>, items: &[T], put: impl Fn(&T, &mut Vec<u8>)) {
    out.put_u32(u32::try_from(items.len()).expect("an object is smaller than 4 GiB"));
    items.iter().for_each(|item| put(item, out));
}

/// Allocates for the items that are present, whatever the count is.
pub(super) fn get_list<T>(
    input: &mut &[u8],
    mut get: impl FnMut(&mut &[u8]) -> Result<T, FormatError>,
) -> Result<Vec<T>, FormatError> {
    (0..input.try_get_u32()?).map(|_| get(input)).collect()
}

/// Starts a body. It contains the object's own id, so that an object under another's name is detected.
pub(super) fn begin(id: ObjectId, source: &Source) -> Vec<u8> {
    let mut body = Vec::new();
    put_id(&mut body, id);
    source.encode(&mut body);
    body
}

/// Appends the trailer.
pub(super) fn seal(mut body: Vec<u8>, magic: [u8; 4]) -> Vec<u8> {
    body.put_u32(u32::try_from(body.len()).expect("an object is smaller than 4 GiB"));
    body.put_u16(FORMAT_VERSION);
    body.put_slice(&magic);
    body.put_u32(crc32fast::hash(&body));
    body
}

pub(super) fn has_magic(bytes: &[u8], magic: [u8; 4]) -> bool {
    bytes.last_chunk::<8>().is_some_and(|end| end.starts_with(&magic))
}

/// Checks what [`begin`] and [`seal`] wrote, and returns the bytes between.
pub(super) fn open(bytes: &[u8], magic: [u8; 4], id: ObjectId) -> Result<(Source, &[u8]), FormatError> {
    ensure(bytes.len() >= TRAILER_BYTES, "it is truncated")?;
    let (mut body, mut trailer) = bytes.split_at(bytes.len() - TRAILER_BYTES);
    let (length, version) = (trailer.get_u32(), trailer.get_u16());
    ensure(trailer.get_u32().to_be_bytes() == magic, "its trailer is missing")?;
    ensure(trailer.get_u32() == crc32fast::hash(&bytes[..bytes.len() - 4]), "its checksum does not match")?;
    if version > FORMAT_VERSION {
        return Err(FormatError::Newer(version));
    }
    ensure(version > 0 && length as usize == body.len(), "its trailer is invalid")?;
    ensure(get_id(&mut body)? == id, "it has the contents of another object")?;
    Ok((Source::decode(&mut body)?, body))
}

/// The size of the frame that ends with `tail`, according to its unverified trailer.
pub(super) fn frame_bytes(tail: &[u8]) -> Result<usize, FormatError> {
    let trailer = tail.last_chunk::<TRAILER_BYTES>().ok_or(FormatError::Damaged("it is truncated"))?;
    Ok((&trailer[..]).get_u32() as usize + TRAILER_BYTES)
}
