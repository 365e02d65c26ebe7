//! The integers and slices that Avro's and Protobuf's encodings share. Each read advances its input.

use prost_reflect::prost::encoding::{decode_varint, encode_varint};

pub(crate) fn take<'a>(input: &mut &'a [u8], bytes: usize) -> Result<&'a [u8], String> {
    input.split_off(..bytes).ok_or_else(|| "the data is truncated".to_owned())
}

pub(crate) fn varint(input: &mut &[u8]) -> Result<u64, String> {
    decode_varint(input).map_err(|_| "an integer is truncated or too long".to_owned())
}

pub(crate) fn zigzag(input: &mut &[u8]) -> Result<i64, String> {
    varint(input).map(|bits| (bits >> 1) as i64 ^ -((bits & 1) as i64))
}

pub(crate) fn put_zigzag(number: i64, out: &mut Vec<u8>) {
    encode_varint(((number << 1) ^ (number >> 63)) as u64, out);
}

/// A zigzag integer that is a length or an index.
pub(crate) fn unsigned(input: &mut &[u8]) -> Result<usize, String> {
    usize::try_from(zigzag(input)?).map_err(|_| "a length or index is negative".to_owned())
}
