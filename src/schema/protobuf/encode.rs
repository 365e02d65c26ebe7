//! JSON to Protobuf: the inverse of decoding. It also reads the standard mapping's camel case and quoted integers.

use std::collections::HashMap;

use prost_reflect::prost::Message;
use prost_reflect::{Cardinality, DynamicMessage, Kind, MessageDescriptor, Value};

use super::Messages;
use super::compile::{has_presence, value_name};
use super::decode::has_json_form;
use crate::input::{Fit, Json, Mismatch, Node};
use crate::output::TYPE;

/// Returns the message indexes and the payload. The type is that of `@type`, or `name`, or the file's first.
pub(crate) fn encode(messages: &Messages, name: Option<&str>, json: &Json) -> Fit<(Vec<u8>, Vec<u8>)> {
    let descriptor = match json.get(TYPE).map(Json::unquoted).or(name) {
        Some(name) => messages.named(name).ok_or_else(|| format!("the schema has no message {name}"))?,
        None => messages.first().ok_or_else(|| "the schema has no message".to_owned())?,
    };
    Ok((messages.write(&descriptor), message(&descriptor, json)?.encode_to_vec()))
}

fn message(descriptor: &MessageDescriptor, json: &Json) -> Fit<DynamicMessage> {
    let is_object = matches!(json.node, Node::Object(_));
    let values = match descriptor.full_name() {
        "google.protobuf.Any" => any(descriptor, json)?,
        "confluent.type.Decimal" if !is_object => decimal(json)?,
        name if has_json_form(descriptor) => {
            let parser = &mut serde_json::Deserializer::from_str(json.text);
            return match DynamicMessage::deserialize(descriptor.clone(), parser) {
                Err(_) if is_object => fields(descriptor, json),
                result => result.map_err(|_| json.expected(format_args!("a {name}"))),
            };
        }
        _ => return fields(descriptor, json),
    };
    let mut message = DynamicMessage::new(descriptor.clone());
    for (name, value) in values.into_iter().filter(|(_, value)| *value != Value::I32(0)) {
        message.try_set_field_by_name(name, value).map_err(|error| error.to_string())?;
    }
    Ok(message)
}

fn any(descriptor: &MessageDescriptor, json: &Json) -> Fit<Vec<(&'static str, Value)>> {
    let url = json.member(TYPE, |it| it.string().map(str::to_owned))?;
    let bytes = match descriptor.parent_pool().get_message_by_name(url.rsplit('/').next().unwrap_or_default())
    {
        Some(inner) if inner.package_name() != "google.protobuf" => fields(&inner, json)?.encode_to_vec(),
        Some(inner) => json.member("value", |it| message(&inner, it))?.encode_to_vec(),
        None => json.member("value", Json::bytes)?,
    };
    Ok(vec![("type_url", Value::String(url)), ("value", Value::Bytes(bytes.into()))])
}

fn decimal(json: &Json) -> Fit<Vec<(&'static str, Value)>> {
    let number = json.decimal()?;
    let (digits, scale) = number.as_bigint_and_exponent();
    Ok(vec![
        ("value", Value::Bytes(digits.to_signed_bytes_be().into())),
        ("precision", Value::U32(number.digits() as u32)),
        ("scale", Value::I32(scale as i32)),
    ])
}

fn fields(descriptor: &MessageDescriptor, json: &Json) -> Fit<DynamicMessage> {
    let mut message = DynamicMessage::new(descriptor.clone());
    for (name, json) in json.object()?.iter().filter(|(name, _)| *name != TYPE) {
        if let Some(field) =
            descriptor.get_field_by_name(name).or_else(|| descriptor.get_field_by_json_name(name))
        {
            let value = field_value(&field.kind(), field.cardinality(), json).map_err(|it| it.at(name))?;
            let Some(value) = value.filter(|it| has_presence(&field) || !it.is_default_for_field(&field))
            else {
                continue;
            };
            let rival = field.containing_oneof().and_then(|it| it.fields().find(|it| message.has_field(it)));
            if let Some(rival) = rival {
                return Err(
                    Mismatch::from(format!("it is in a oneof with {}; set only one", rival.name())).at(name)
                );
            }
            message
                .try_set_field(&field, value)
                .map_err(|error| Mismatch::from(error.to_string()).at(name))?;
        } else {
            let extension =
                descriptor.get_extension_by_json_name(name).ok_or_else(|| Mismatch::unknown(name))?;
            if let Some(value) =
                field_value(&extension.kind(), extension.cardinality(), json).map_err(|it| it.at(name))?
            {
                *message.get_extension_mut(&extension) = value;
            }
        }
    }
    let missing =
        descriptor.fields().find(|it| it.cardinality() == Cardinality::Required && !message.has_field(it));
    missing.map_or(Ok(message), |field| Err(Mismatch::missing(field.name())))
}

/// Null leaves a field unset, unless it is a value of the field's type.
fn field_value(kind: &Kind, cardinality: Cardinality, json: &Json) -> Fit<Option<Value>> {
    if json.text == "null" && kind.as_message().is_none_or(|it| it.full_name() != "google.protobuf.Value") {
        return Ok(None);
    }
    Ok(Some(match (cardinality, kind) {
        (Cardinality::Repeated, Kind::Message(entry)) if entry.is_map_entry() => map(entry, json)?,
        (Cardinality::Repeated, _) => {
            let item = |(index, json)| single(kind, json).map_err(|it| it.at(index));
            Value::List(json.array()?.iter().enumerate().map(item).collect::<Fit<_>>()?)
        }
        _ => single(kind, json)?,
    }))
}

fn map(entry: &MessageDescriptor, json: &Json) -> Fit<Value> {
    let (key_kind, value_kind) = (entry.map_entry_key_field().kind(), entry.map_entry_value_field().kind());
    let mut map = HashMap::new();
    for (name, value) in json.object()? {
        let flag = name.parse().ok().filter(|_| key_kind == Kind::Bool);
        let json = Json { text: name, node: flag.map_or_else(|| Node::String(name.clone()), Node::Bool) };
        let key =
            single(&key_kind, &json).and_then(|it| it.into_map_key().ok_or_else(|| json.expected("a key")));
        map.insert(key.map_err(|it| it.at(name))?, single(&value_kind, value).map_err(|it| it.at(name))?);
    }
    Ok(Value::Map(map))
}

fn single(kind: &Kind, json: &Json) -> Fit<Value> {
    match kind {
        Kind::Message(descriptor) => message(descriptor, json).map(Value::Message),
        Kind::Bool => json.boolean().map(Value::Bool),
        Kind::Float => json.float().map(Value::F32),
        Kind::Double => json.float().map(Value::F64),
        Kind::String => json.string().map(|text| Value::String(text.to_owned())),
        Kind::Bytes => json.bytes().map(|bytes| Value::Bytes(bytes.into())),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => integer(json, "a").map(Value::I32),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => integer(json, "a").map(Value::I64),
        Kind::Uint32 | Kind::Fixed32 => integer(json, "an unsigned").map(Value::U32),
        Kind::Uint64 | Kind::Fixed64 => integer(json, "an unsigned").map(Value::U64),
        Kind::Enum(values) => {
            let renamed = || values.values().find(|it| value_name(it) == json.unquoted());
            let named = values.get_value_by_name(json.unquoted()).map(|it| it.number());
            named
                .or_else(|| json.text.parse().ok())
                .or_else(|| Some(renamed()?.number()))
                .map(Value::EnumNumber)
                .ok_or_else(|| {
                    let names: Vec<_> = values.values().map(|it| value_name(&it).to_owned()).collect();
                    json.expected(format_args!("one of {}", names.join(", ")))
                })
        }
    }
}

fn integer<T: std::str::FromStr>(json: &Json, article: &str) -> Fit<T> {
    json.unquoted()
        .parse()
        .map_err(|_| json.expected(format_args!("{article} {}-bit integer", 8 * size_of::<T>())))
}
