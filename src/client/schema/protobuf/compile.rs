//! Compiles `.proto` text or a descriptor. Imports come only from the registry and the built-in types, never from the file system.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, FieldDescriptorProto, FileDescriptorProto,
    MessageOptions,
};
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::builtin;
use crate::schema::{Source, check_name_length};

const ROOT: &str = "<schema>";
/// The most fields and ranges of a message, or values of an enum. Some of the compiler's checks are quadratic.
const MEMBERS_MAX: usize = 10_000;
/// The limit for the scopes of all members together. The compiler stores and searches each qualified name.
const SCOPE_BYTES_MAX: usize = 8 << 20;

pub fn compile(source: &Source) -> Result<FileDescriptor, String> {
    // A copy that has the well-known types.
    let mut pool = DescriptorPool::global();
    let mut scopes = 0;
    for (name, text) in &source.references {
        add(&mut pool, &mut scopes, name, text)?;
    }
    add(&mut pool, &mut scopes, ROOT, &source.text)
}

fn add(
    pool: &mut DescriptorPool,
    scopes: &mut usize,
    name: &str,
    text: &str,
) -> Result<FileDescriptor, String> {
    if let Some(file) = pool.get_file_by_name(name) {
        return Ok(file);
    }
    check_name_length(name.len())?;
    let mut file = parse(name, text).map_err(|cause| format!("{name}: {cause}"))?;
    for import in &file.dependency {
        if let Some(text) = builtin::source(import) {
            add(pool, scopes, import, &text)?;
        }
    }
    strip_file(&mut file)?;
    *scopes += scope_bytes(file.package().len(), file.extension.len(), &file.enum_type, &file.message_type);
    if *scopes > SCOPE_BYTES_MAX {
        return Err(format!("its qualified names exceed {} MiB", SCOPE_BYTES_MAX >> 20));
    }
    // Every file is visible: some registries require no import, and a missing one may only define options.
    file.dependency = pool.files().map(|file| file.name().to_owned()).collect();
    pool.add_file_descriptor_proto(file).map_err(|error| format!("{name}: {error}"))?;
    pool.get_file_by_name(name).ok_or_else(|| format!("{name} was not compiled"))
}

/// Most serializers register a descriptor in base64, and some registries return it unchanged. Source text is never
/// valid base64, because every statement has a semicolon or a brace.
pub(super) fn parse(name: &str, text: &str) -> Result<FileDescriptorProto, String> {
    let Ok(bytes) = STANDARD.decode(text.trim()) else {
        return protox::file::File::from_source(name, &super::tokens::guard(text)?)
            .map(Into::into)
            .map_err(|error| error.to_string());
    };
    let mut file = FileDescriptorProto::decode(&bytes[..]).map_err(|error| error.to_string())?;
    file.name = Some(name.to_owned());
    file.syntax.take_if(|syntax| syntax.is_empty());
    match file.syntax() {
        "" | "proto2" | "proto3" => Ok(file),
        other => Err(format!("unsupported syntax {other}")),
    }
}

/// The length of a scope's name, once for each member, and the same for the scopes within it.
fn scope_bytes(
    length: usize,
    fields: usize,
    enums: &[EnumDescriptorProto],
    messages: &[DescriptorProto],
) -> usize {
    let values: usize = enums.iter().map(|it| 1 + it.value.len()).sum();
    let nested = messages.iter().map(|it| {
        let fields = it.field.len() + it.extension.len() + it.oneof_decl.len();
        scope_bytes(length + 1 + it.name().len(), fields, &it.enum_type, &it.nested_type)
    });
    length * (fields + values + messages.len()) + nested.sum::<usize>()
}

/// Removes what decoding does not need. Kafka Connect uses options without importing them, and the parser of
/// option values has no depth limit.
fn strip_file(file: &mut FileDescriptorProto) -> Result<(), String> {
    (file.options, file.source_code_info) = (None, None);
    file.service.clear();
    file.public_dependency.clear();
    file.weak_dependency.clear();
    let scope_bytes = file.package().len();
    check_name_length(scope_bytes)?;
    strip_fields(&mut file.extension)?;
    file.enum_type.iter_mut().try_for_each(strip_enum)?;
    file.message_type.iter_mut().try_for_each(|message| strip_message(message, scope_bytes))
}

fn strip_message(message: &mut DescriptorProto, scope_bytes: usize) -> Result<(), String> {
    let scope_bytes = scope_bytes + 1 + message.name().len();
    check_name_length(scope_bytes)?;
    check_members(message.extension_range.len())?;
    message.options =
        is_map_entry(message).then(|| MessageOptions { map_entry: Some(true), ..Default::default() });
    message.reserved_range.clear();
    message.reserved_name.clear();
    message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
    message.extension_range.iter_mut().for_each(|range| range.options = None);
    strip_fields(&mut message.field)?;
    strip_fields(&mut message.extension)?;
    message.enum_type.iter_mut().try_for_each(strip_enum)?;
    message.nested_type.iter_mut().try_for_each(|nested| strip_message(nested, scope_bytes))
}

/// Registries also print a map as a message with `option map_entry`. The decoder panics if that has another shape.
fn is_map_entry(message: &DescriptorProto) -> bool {
    let (Some(options), [key, value]) = (&message.options, &message.field[..]) else { return false };
    let is_declared = options.uninterpreted_option.iter().any(|option| {
        matches!(&option.name[..], [name] if name.name_part == "map_entry")
            && option.identifier_value() == "true"
    });
    (options.map_entry() || is_declared)
        && (key.number(), value.number()) == (1, 2)
        && [key, value].iter().all(|field| field.label() != Label::Repeated && field.r#type() != Type::Group)
        && key.type_name.is_none()
        && !matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes)
}

fn strip_fields(fields: &mut Vec<FieldDescriptorProto>) -> Result<(), String> {
    fields.retain(|field| !field.extendee().contains("google.protobuf."));
    check_members(fields.len())?;
    fields.iter_mut().try_for_each(|field| {
        (field.options, field.default_value) = (None, None);
        check_name_length(field.name().len().max(field.type_name().len()))
    })
}

fn strip_enum(values: &mut EnumDescriptorProto) -> Result<(), String> {
    values.options = Some(EnumOptions { allow_alias: Some(true), ..Default::default() });
    values.reserved_range.clear();
    values.reserved_name.clear();
    values.value.iter_mut().for_each(|value| value.options = None);
    check_name_length(values.name().len())?;
    check_members(values.value.len())
}

fn check_members(count: usize) -> Result<(), String> {
    if count > MEMBERS_MAX { Err(format!("a type has more than {MEMBERS_MAX} members")) } else { Ok(()) }
}
