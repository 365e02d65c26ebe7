//! Protobuf to JSON. `prost-reflect` decodes the message and prints the well-known types. The rest is printed here,
//! because the library recurses into `Any` without a limit, fails on an unknown `Any`, and does not order maps.

use bytes::Bytes;
use prost_reflect::prost::encoding::{WireType, decode_key};
use prost_reflect::{
    DynamicMessage, Kind, MapKey, MessageDescriptor, ReflectMessage, SerializeOptions, Value,
};

use super::Messages;
use super::compile::{has_presence, value_name};
use crate::Notation;
use crate::output::{TYPE, Writer, check_depth};
use crate::wire::{take, varint};

/// The most memory for one decoded record, by the estimates below. Two bytes of payload can be a message.
const MEMORY_BYTES_MAX: usize = 256 << 20;
const MESSAGE_BYTES: usize = 768;
const VALUE_BYTES: usize = 64;

const OPTIONS: SerializeOptions = SerializeOptions::new().stringify_64_bit_integers(false);

/// Returns the JSON, and the message's name unless it is the file's first.
pub(crate) fn decode(
    messages: &Messages,
    mut payload: &[u8],
    notation: Notation,
) -> Result<(String, Option<String>), String> {
    let types = messages.read(&mut payload)?;
    let mut printer =
        Printer { out: Writer::for_payload(payload), budget: Budget(MEMORY_BYTES_MAX), notation };
    let mut decode =
        |it: &MessageDescriptor| printer.budget.decode(it.clone(), Bytes::copy_from_slice(payload));
    let message = match &types[..] {
        [only] => decode(only)?,
        [a, b] => {
            let [as_a, as_b] =
                [a, b].map(|it| decode(it).ok().filter(|it| it.unknown_fields().next().is_none()));
            as_a.xor(as_b).ok_or_else(|| {
                let (a, b) = (a.full_name(), b.full_name());
                format!("the message index can mean {a} or {b}; declare nested messages before map fields")
            })?
        }
        _ => return Err("a message index is out of range".to_owned()),
    };
    printer.message(&message)?;
    let named = Some(message.descriptor()).filter(|it| Some(it) != messages.first().as_ref());
    Ok((printer.out.finish(), named.map(|it| it.full_name().to_owned())))
}

/// The remaining bytes of [`MEMORY_BYTES_MAX`].
struct Budget(usize);

impl Budget {
    fn decode(&mut self, descriptor: MessageDescriptor, bytes: Bytes) -> Result<DynamicMessage, String> {
        self.charge_message(Some(&descriptor), &mut &bytes[..], 1)?;
        DynamicMessage::decode(descriptor, bytes).map_err(|error| error.to_string())
    }

    /// Walks a message or group before the library allocates for it.
    fn charge_message(
        &mut self,
        message: Option<&MessageDescriptor>,
        input: &mut &[u8],
        depth: usize,
    ) -> Result<(), String> {
        check_depth(depth)?;
        // Printing visits every declared field, and setting a field of a oneof visits the others.
        let declared = message.map_or(0, |message| message.fields().len());
        self.charge(MESSAGE_BYTES + 8 * declared)?;
        while !input.is_empty() {
            let (number, wire_type) = decode_key(input).map_err(|_| "a field tag is invalid")?;
            let field = message.and_then(|message| message.get_field(number));
            let oneof = field.as_ref().and_then(|field| field.containing_oneof());
            self.charge(2 * VALUE_BYTES + oneof.map_or(0, |oneof| 8 * oneof.fields().len()))?;
            let kind =
                field.map(|field| field.kind()).or_else(|| Some(message?.get_extension(number)?.kind()));
            let is_map = matches!(&kind, Some(Kind::Message(entry)) if entry.is_map_entry());
            if is_map && wire_type != WireType::LengthDelimited {
                // The library would decode an entry regardless, which this walk has not counted.
                return Err("a map has the wrong wire type".to_owned());
            }
            match wire_type {
                WireType::Varint => _ = varint(input)?,
                WireType::ThirtyTwoBit => _ = take(input, 4)?,
                WireType::SixtyFourBit => _ = take(input, 8)?,
                WireType::StartGroup => {
                    self.charge_message(kind.as_ref().and_then(Kind::as_message), input, depth + 1)?
                }
                WireType::EndGroup => break,
                WireType::LengthDelimited => {
                    let length = varint(input)? as usize;
                    let mut inner = take(input, length)?;
                    match kind {
                        Some(Kind::Message(child)) => {
                            self.charge_message(Some(&child), &mut inner, depth + 1)?
                        }
                        Some(Kind::String | Kind::Bytes) | None => self.charge(length)?,
                        Some(Kind::Float | Kind::Double) => self.charge(length / 4 * VALUE_BYTES)?,
                        Some(_) => self.charge(length * VALUE_BYTES)?,
                    }
                }
            }
        }
        Ok(())
    }

    fn charge(&mut self, bytes: usize) -> Result<(), String> {
        let exceeded = || format!("the message needs more than {} MiB of memory", MEMORY_BYTES_MAX >> 20);
        self.0 = self.0.checked_sub(bytes).ok_or_else(exceeded)?;
        Ok(())
    }
}

struct Printer {
    out: Writer,
    budget: Budget,
    notation: Notation,
}

impl Printer {
    fn message(&mut self, message: &DynamicMessage) -> Result<(), String> {
        let descriptor = message.descriptor();
        let field = |name| message.get_field_by_name(name);
        if descriptor.full_name() == "google.protobuf.Any"
            && let (Some(Value::String(url)), Some(Value::Bytes(bytes))) =
                (field("type_url").as_deref(), field("value").as_deref())
        {
            let name = url.rsplit('/').next().unwrap_or_default();
            return self.any(url, descriptor.parent_pool().get_message_by_name(name), bytes);
        }
        if descriptor.full_name() == "confluent.type.Decimal"
            && let (Some(Value::Bytes(unscaled)), Some(Value::I32(scale))) =
                (field("value").as_deref(), field("scale").as_deref())
        {
            return self.out.decimal(unscaled, i64::from(*scale));
        }
        if self.notation == Notation::Number
            && descriptor.full_name() == "google.protobuf.Timestamp"
            && let (Some(Value::I64(seconds)), Some(Value::I32(nanos))) =
                (field("seconds").as_deref(), field("nanos").as_deref())
        {
            // In milliseconds, like the timestamp of a record.
            return self
                .out
                .raw(&format!("{}e-6", i128::from(*seconds) * 1_000_000_000 + i128::from(*nanos)));
        }
        // A value without a JSON form, such as a timestamp after the year 9999, is printed field by field.
        if has_json_form(&descriptor)
            && let Ok(json) = message.serialize_with_options(serde_json::value::Serializer, &OPTIONS)
        {
            return self.out.value(&json);
        }
        self.out.open("{")?;
        self.fields(message)?;
        self.out.close("}")
    }

    fn any(&mut self, url: &str, descriptor: Option<MessageDescriptor>, bytes: &Bytes) -> Result<(), String> {
        self.out.open("{")?;
        self.out.key(TYPE)?;
        self.out.string(url)?;
        match descriptor.map(|descriptor| self.budget.decode(descriptor, bytes.clone())).transpose()? {
            Some(inner) if inner.descriptor().package_name() != "google.protobuf" => self.fields(&inner)?,
            Some(inner) => self.out.key("value").and_then(|()| self.message(&inner))?,
            None => self.out.key("value").and_then(|()| self.out.bytes(bytes))?,
        }
        self.out.close("}")
    }

    fn fields(&mut self, message: &DynamicMessage) -> Result<(), String> {
        // Zero values are printed, so that a search can match them.
        for field in message.descriptor().fields() {
            if !has_presence(&field) || message.has_field(&field) {
                self.out.key(field.name())?;
                self.value(&message.get_field(&field), &field.kind())?;
            }
        }
        for (extension, value) in message.extensions() {
            self.out.key(extension.json_name())?;
            self.value(value, &extension.kind())?;
        }
        Ok(())
    }

    fn value(&mut self, value: &Value, kind: &Kind) -> Result<(), String> {
        match value {
            Value::Bool(value) => self.out.value(value),
            Value::I32(number) => self.out.value(number),
            Value::I64(number) => self.out.value(number),
            Value::U32(number) => self.out.value(number),
            Value::U64(number) => self.out.value(number),
            Value::F32(number) => self.out.float(*number),
            Value::F64(number) => self.out.float(*number),
            Value::String(text) => self.out.string(text),
            Value::Bytes(bytes) => self.out.bytes(bytes),
            Value::EnumNumber(number) if self.notation == Notation::Number => self.out.value(number),
            Value::EnumNumber(number) => match kind.as_enum().and_then(|values| values.get_value(*number)) {
                Some(value) => self.out.string(value_name(&value)),
                None => self.out.value(number),
            },
            Value::Message(message) => self.message(message),
            Value::List(items) => {
                self.out.open("[")?;
                items.iter().try_for_each(|item| self.value(item, kind))?;
                self.out.close("]")
            }
            Value::Map(map) => {
                let kind = kind.as_message().ok_or("a map has no entry type")?.map_entry_value_field().kind();
                let mut entries: Vec<_> = map.iter().collect();
                entries.sort_unstable_by_key(|(key, _)| *key);
                self.out.open("{")?;
                for (key, value) in entries {
                    self.out.key(&key_text(key))?;
                    self.value(value, &kind)?;
                }
                self.out.close("}")
            }
        }
    }
}

/// The well-known types that are printed as a plain JSON value. None of them can contain an `Any`.
pub(super) fn has_json_form(message: &MessageDescriptor) -> bool {
    matches!(
        message.parent_file().name().strip_prefix("google/protobuf/"),
        Some("timestamp.proto" | "duration.proto" | "wrappers.proto" | "struct.proto" | "field_mask.proto")
    )
}

fn key_text(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => key.clone(),
    }
}
