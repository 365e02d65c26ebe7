//! MessagePack for messages between brokers. Structs are maps by field name.
//!
//! rmp-serde's deserializer offers every kind of value to every visitor, so each struct, variant and list would get its
//! own copy of the whole decoder. [`Decoder`] reads containers and names itself, in functions that all types share, and
//! leaves only numbers, strings and skipped values to rmp-serde.

use rmp::Marker;
use rmp::decode::{read_array_len, read_map_len, read_nil, read_str_from_slice};
use rmp_serde::decode::ReadReader;
use serde::Serialize;
use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, Visitor};
use std::{fmt, io};

/// Nesting this deep is an error. It is rmp-serde's default.
const DEPTH_LIMIT: usize = 1_024;

/// Appends a value. The writer is `dyn` so that its code is not inlined for every field.
pub(crate) fn encode(out: &mut dyn io::Write, value: &impl Serialize) {
    rmp_serde::encode::write_named(out, value)
        .expect("these types can be serialized, and the writer is memory");
}

/// `None` if the bytes are not exactly one `T`.
#[inline]
pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let mut decoder = Decoder { inner: rmp_serde::Deserializer::new(bytes), depth: 0 };
    let value = T::deserialize(&mut decoder).ok()?;
    decoder.rest().is_empty().then_some(value)
}

/// No caller reports the cause, so no code formats one.
#[derive(Debug)]
struct Invalid;

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("invalid MessagePack")
    }
}

impl std::error::Error for Invalid {}

impl de::Error for Invalid {
    fn custom<T: fmt::Display>(_: T) -> Invalid {
        Invalid
    }
}

type Result<T> = std::result::Result<T, Invalid>;
type Names = &'static [&'static str];

struct Decoder<'de> {
    inner: rmp_serde::Deserializer<ReadReader<&'de [u8]>>,
    /// The open arrays and maps.
    depth: usize,
}

impl<'de> Decoder<'de> {
    fn rest(&mut self) -> &mut &'de [u8] {
        self.inner.get_mut()
    }

    fn peek(&mut self) -> Option<Marker> {
        self.rest().first().copied().map(Marker::from_u8)
    }

    fn is_at_map(&mut self) -> bool {
        matches!(self.peek(), Some(Marker::FixMap(_) | Marker::Map16 | Marker::Map32))
    }

    #[inline(never)]
    fn take_nil(&mut self) -> bool {
        self.peek() == Some(Marker::Null) && read_nil(self.rest()).is_ok()
    }

    fn name(&mut self) -> Result<&'de str> {
        let (name, rest) = read_str_from_slice(*self.rest()).map_err(|_| Invalid)?;
        *self.rest() = rest;
        Ok(name)
    }

    #[inline(never)]
    fn open(&mut self, is_map: bool) -> Result<Items<'_, 'de>> {
        let left = if is_map { read_map_len(self.rest()) } else { read_array_len(self.rest()) };
        self.depth += 1;
        match left {
            Ok(left) if self.depth < DEPTH_LIMIT => Ok(Items { decoder: self, left }),
            _ => Err(Invalid),
        }
    }

    #[inline(never)]
    fn open_struct(&mut self, names: Names) -> Result<Fields<'_, 'de>> {
        let is_map = self.is_at_map();
        Ok(Fields { items: self.open(is_map)?, by_position: (!is_map).then_some(names) })
    }

    /// A variant is its name, or a map from its name to its value.
    #[inline(never)]
    fn open_variant(&mut self) -> Result<Variant<'_, 'de>> {
        let has_value = self.is_at_map();
        if has_value && !matches!(read_map_len(self.rest()), Ok(1)) {
            return Err(Invalid);
        }
        Ok(Variant { name: self.name()?, value: has_value.then_some(self) })
    }
}

macro_rules! forward_to_rmp_serde {
    ($($method:ident)*) => {$(
        #[inline(never)]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
            self.inner.set_max_depth(DEPTH_LIMIT - self.depth);
            self.inner.$method(visitor).map_err(|_| Invalid)
        }
    )*};
}

impl<'de> Deserializer<'de> for &mut Decoder<'de> {
    type Error = Invalid;

    forward_to_rmp_serde! {
        deserialize_any deserialize_bool deserialize_f32 deserialize_f64
        deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128
    }

    serde::forward_to_deserialize_any! { char str string bytes byte_buf unit identifier ignored_any }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        if self.take_nil() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        self.inner.deserialize_unit_struct(name, visitor).map_err(|_| Invalid)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let mut items = self.open(false)?;
        let result = visitor.visit_seq(&mut items);
        if items.close() { result } else { Err(Invalid) }
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(self, _: &str, _: usize, visitor: V) -> Result<V::Value> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value> {
        let mut items = self.open(true)?;
        let result = visitor.visit_map(&mut items);
        if items.close() { result } else { Err(Invalid) }
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, names: Names, visitor: V) -> Result<V::Value> {
        let mut fields = self.open_struct(names)?;
        let result = visitor.visit_map(&mut fields);
        if fields.items.close() { result } else { Err(Invalid) }
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: Names, visitor: V) -> Result<V::Value> {
        visitor.visit_enum(self.open_variant()?)
    }
}

/// The unread elements of an array, or entries of a map.
struct Items<'a, 'de> {
    decoder: &'a mut Decoder<'de>,
    left: u32,
}

impl Items<'_, '_> {
    /// Counts one item. Returns false at the end.
    fn advance(&mut self) -> bool {
        let has_item = self.left > 0;
        self.left -= u32::from(has_item);
        has_item
    }

    /// Returns whether all items were read.
    fn close(self) -> bool {
        self.decoder.depth -= 1;
        self.left == 0
    }
}

impl<'de> de::SeqAccess<'de> for Items<'_, 'de> {
    type Error = Invalid;

    fn next_element_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        if self.advance() { Ok(Some(seed.deserialize(&mut *self.decoder)?)) } else { Ok(None) }
    }

    /// The length is untrusted. Serde reserves at most a megabyte for it.
    fn size_hint(&self) -> Option<usize> {
        Some(self.left as usize)
    }
}

impl<'de> de::MapAccess<'de> for Items<'_, 'de> {
    type Error = Invalid;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        de::SeqAccess::next_element_seed(self, seed)
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.decoder)
    }
}

/// The unread fields of a struct.
struct Fields<'a, 'de> {
    items: Items<'a, 'de>,
    /// Their names, if the struct is encoded as an array.
    by_position: Option<Names>,
}

impl<'de> Fields<'_, 'de> {
    #[inline(never)]
    fn next_name(&mut self) -> Result<Option<&'de str>> {
        if !self.items.advance() {
            return Ok(None);
        }
        Ok(Some(match &mut self.by_position {
            Some(names) => names.split_off_first().ok_or(Invalid)?,
            None => self.items.decoder.name()?,
        }))
    }
}

impl<'de> de::MapAccess<'de> for Fields<'_, 'de> {
    type Error = Invalid;

    fn next_key_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<Option<S::Value>> {
        let Some(name) = self.next_name()? else { return Ok(None) };
        Ok(Some(seed.deserialize(StrDeserializer::<Invalid>::new(name))?))
    }

    fn next_value_seed<S: DeserializeSeed<'de>>(&mut self, seed: S) -> Result<S::Value> {
        seed.deserialize(&mut *self.items.decoder)
    }
}

struct Variant<'a, 'de> {
    name: &'de str,
    value: Option<&'a mut Decoder<'de>>,
}

impl<'de> de::EnumAccess<'de> for Variant<'_, 'de> {
    type Error = Invalid;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<(S::Value, Self)> {
        Ok((seed.deserialize(StrDeserializer::<Invalid>::new(self.name))?, self))
    }
}

impl<'de> de::VariantAccess<'de> for Variant<'_, 'de> {
    type Error = Invalid;

    fn unit_variant(self) -> Result<()> {
        if self.value.is_none_or(Decoder::take_nil) { Ok(()) } else { Err(Invalid) }
    }

    fn newtype_variant_seed<S: DeserializeSeed<'de>>(self, seed: S) -> Result<S::Value> {
        seed.deserialize(self.value.ok_or(Invalid)?)
    }

    fn tuple_variant<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value> {
        self.value.ok_or(Invalid)?.deserialize_seq(visitor)
    }

    fn struct_variant<V: Visitor<'de>>(self, names: Names, visitor: V) -> Result<V::Value> {
        self.value.ok_or(Invalid)?.deserialize_struct("", names, visitor)
    }
}

#[cfg(test)]
mod tests {
    use super::{DEPTH_LIMIT, decode, encode};
    use serde::{Deserialize, Serialize};
    use std::collections::BTreeMap;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Shape {
        Unit,
        Newtype(Result<(), i64>),
        Tuple(bytes::Bytes, Vec<u8>),
        Struct { id: Option<uuid::Uuid>, map: BTreeMap<String, (bool, u16)> },
    }

    fn shapes() -> Vec<Shape> {
        vec![
            Shape::Unit,
            Shape::Newtype(Ok(())),
            Shape::Newtype(Err(i64::MIN)),
            Shape::Tuple("ab".into(), vec![200; 16]),
            Shape::Struct { id: None, map: BTreeMap::new() },
            Shape::Struct { id: Some(uuid::Uuid::max()), map: [("k".into(), (true, 300))].into() },
        ]
    }

    #[test]
    fn values_round_trip_with_structs_as_maps_or_arrays() {
        let mut bytes = Vec::new();
        encode(&mut bytes, &shapes());
        assert_eq!(decode(&bytes), Some(shapes()));
        assert_eq!(decode(&rmp_serde::to_vec(&shapes()).unwrap()), Some(shapes()));
    }

    #[test]
    fn damaged_bytes_are_rejected_or_read_as_by_rmp_serde() {
        let bytes = rmp_serde::to_vec_named(&shapes()).unwrap();
        for at in 0..bytes.len() {
            assert_eq!(decode::<Vec<Shape>>(&bytes[..at]), None);
            let mut damaged = bytes.clone();
            for byte in 0..=u8::MAX {
                damaged[at] = byte;
                if let Some(value) = decode::<Vec<Shape>>(&damaged) {
                    assert_eq!(rmp_serde::from_slice(&damaged).ok(), Some(value), "{damaged:x?}");
                }
            }
        }
    }

    #[test]
    fn skipped_values_count_towards_the_depth_limit() {
        let skips = |depth| {
            let inner = rmp_serde::Deserializer::new(&b"\x91\x91\x90"[..]);
            Vec::<serde::de::IgnoredAny>::deserialize(&mut super::Decoder { inner, depth }).is_ok()
        };
        assert_eq!([4, 3, 2, 1].map(|left| skips(DEPTH_LIMIT - left)), [true, false, false, false]);
    }
}
