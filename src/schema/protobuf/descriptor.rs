//! Converts between an encoded `FileDescriptorProto` and a file with uninterpreted options. It uses dynamic messages,
//! because the generated types drop custom options.

use std::collections::HashMap;

use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::uninterpreted_option::NamePart;
use prost_reflect::prost_types::{FileDescriptorProto, UninterpretedOption};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor, ReflectMessage, Value};

use super::options::{self, Fields, Node, check_depth, float, quote};
use super::tokens::escape_non_ascii;
use super::{Budget, Declaration, camel_case, declarations, editions};

const UNINTERPRETED: &str = "uninterpreted_option";
const CUSTOM_OPTION_NUMBER_MIN: u32 = 1000;

/// Returns the file, and the number of a custom option that `pool` does not define, if there is one.
pub(super) fn decode(
    pool: &DescriptorPool,
    bytes: &[u8],
) -> Result<(FileDescriptorProto, Option<u32>), String> {
    let mut file = DynamicMessage::decode(well_known(pool, "FileDescriptorProto"), bytes).map_err(invalid)?;
    let (mut budget, mut unknown) = (Budget::default(), None);
    visit(&mut file, &mut |element| {
        let Some(options) = options_of(element) else { return Ok(()) };
        unknown = unknown
            .or(options.unknown_fields().map(|it| it.number()).find(|it| *it >= CUSTOM_OPTION_NUMBER_MIN));
        let mut list = take_uninterpreted(options);
        for (name, values) in fields(options, 1, &mut budget)? {
            if editions::is_ignored(&options.descriptor(), &name) {
                continue;
            }
            let part = NamePart {
                name_part: name.replace('[', ".").replace(']', ""),
                is_extension: name.starts_with('['),
            };
            for value in values {
                // The printer copies an identifier as it is.
                let option = UninterpretedOption {
                    name: vec![part.clone()],
                    identifier_value: Some(value.to_string()),
                    ..Default::default()
                };
                list.push(Value::Message(dynamic(pool, "UninterpretedOption", &option)?));
            }
        }
        options.clear();
        options.set_field_by_name(UNINTERPRETED, Value::List(list));
        Ok(())
    })?;
    Ok((file.transcode_to().map_err(invalid)?, unknown))
}

/// The names in `file` must be qualified. An option without a matching definition has no encoding, and is left out.
pub(super) fn encode(pool: &DescriptorPool, file: &FileDescriptorProto) -> Result<Vec<u8>, String> {
    // A copy of a well-known file can be newer than the one in the pool.
    let declared: HashMap<_, _> = declarations(file)?.into_iter().collect();
    let is_enum = |name: &str| {
        matches!(declared.get(name), Some(Declaration::Enum(_))) || pool.get_enum_by_name(name).is_some()
    };
    let mut file = dynamic(pool, "FileDescriptorProto", file)?;
    visit(&mut file, &mut |element| {
        if element.descriptor().name() == "FieldDescriptorProto" {
            complete_field(element, is_enum);
        }
        let Some(options) = options_of(element) else { return Ok(()) };
        let list = take_uninterpreted(options);
        let list: Result<Vec<_>, _> =
            list.iter().filter_map(Value::as_message).map(|it| it.transcode_to()).collect();
        for (name, values) in options::read(&list.map_err(invalid)?, |name| Ok(name.to_owned()))? {
            for value in values {
                let text = escape_non_ascii(&format!("{name}: {value}"));
                if let Ok(option) = DynamicMessage::parse_text_format(options.descriptor(), &text) {
                    options.transcode_from(&option).map_err(invalid)?;
                }
            }
        }
        // Source can name this field like an option.
        options.clear_field_by_name(UNINTERPRETED);
        Ok(())
    })?;
    Ok(file.encode_to_vec())
}

/// Sets what a compiler derives, and runtimes expect.
fn complete_field(field: &mut DynamicMessage, is_enum: impl Fn(&str) -> bool) {
    let [name, type_name] = ["name", "type_name"].map(|key| {
        field.get_field_by_name(key).and_then(|it| it.as_str().map(str::to_owned)).unwrap_or_default()
    });
    if !field.has_field_by_name("type") {
        let kind = if is_enum(type_name.trim_start_matches('.')) { Type::Enum } else { Type::Message };
        field.set_field_by_name("type", Value::EnumNumber(kind.into()));
    }
    if !field.has_field_by_name("json_name") {
        field.set_field_by_name("json_name", Value::String(camel_case(&name)));
    }
}

/// Calls `action` for the file and every declaration in it. Decoding has limited the depth.
fn visit(
    element: &mut DynamicMessage,
    action: &mut dyn FnMut(&mut DynamicMessage) -> Result<(), String>,
) -> Result<(), String> {
    action(element)?;
    for list in element.fields_mut().filter_map(|(_, value)| value.as_list_mut()) {
        for child in list.iter_mut().filter_map(Value::as_message_mut) {
            visit(child, action)?;
        }
    }
    Ok(())
}

fn options_of(element: &mut DynamicMessage) -> Option<&mut DynamicMessage> {
    element.fields_mut().find(|(field, _)| field.name() == "options")?.1.as_message_mut()
}

fn take_uninterpreted(options: &mut DynamicMessage) -> Vec<Value> {
    if let Some(Value::List(list)) = options.take_field_by_name(UNINTERPRETED) { list } else { Vec::new() }
}

fn fields(message: &DynamicMessage, depth: usize, budget: &mut Budget) -> Result<Fields, String> {
    let declared = message.fields().map(|(field, value)| match field.kind() {
        Kind::Message(group) if field.is_group() => (group.name().to_owned(), field.kind(), value),
        kind => (field.name().to_owned(), kind, value),
    });
    let extensions =
        message.extensions().map(|(it, value)| (format!("[{}]", it.full_name()), it.kind(), value));
    let mut fields = Fields::new();
    for (name, kind, value) in declared.chain(extensions) {
        let values = nodes(value, &kind, depth, budget)?;
        budget.spend(name.len() * values.len())?;
        fields.insert(name, values);
    }
    Ok(fields)
}

fn nodes(value: &Value, kind: &Kind, depth: usize, budget: &mut Budget) -> Result<Vec<Node>, String> {
    check_depth(depth)?;
    let literal = match value {
        Value::Message(message) => return Ok(vec![Node::Message(fields(message, depth + 1, budget)?)]),
        Value::List(items) => {
            let items: Result<Vec<_>, _> =
                items.iter().map(|item| nodes(item, kind, depth, budget)).collect();
            return Ok(items?.into_iter().flatten().collect());
        }
        Value::Map(entries) => {
            let kind = kind.as_message().ok_or("a map has no entry type")?.map_entry_value_field().kind();
            let entries = entries.iter().map(|(key, value)| {
                let key = ("key".to_owned(), nodes(&key.clone().into(), &kind, depth + 1, budget)?);
                Ok(Node::Message([key, ("value".to_owned(), nodes(value, &kind, depth + 1, budget)?)].into()))
            });
            return entries.collect();
        }
        Value::EnumNumber(number) => kind
            .as_enum()
            .and_then(|it| it.get_value(*number))
            .map_or(number.to_string(), |it| it.name().to_owned()),
        Value::String(text) => quote(text.as_bytes()),
        Value::Bytes(bytes) => quote(bytes),
        Value::F32(number) => float(*number),
        Value::F64(number) => float(*number),
        other => other.to_string(),
    };
    budget.spend(literal.len())?;
    Ok(vec![Node::Scalar(literal)])
}

fn dynamic(pool: &DescriptorPool, name: &str, message: &impl Message) -> Result<DynamicMessage, String> {
    DynamicMessage::decode(well_known(pool, name), &message.encode_to_vec()[..]).map_err(invalid)
}

fn well_known(pool: &DescriptorPool, name: &str) -> MessageDescriptor {
    pool.get_message_by_name(&format!("google.protobuf.{name}")).expect("every pool has descriptor.proto")
}

fn invalid(error: prost_reflect::prost::DecodeError) -> String {
    format!("the schema is neither .proto source nor a FileDescriptorProto in base64: {error}")
}
