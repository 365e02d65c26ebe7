//! Resolves the types of a file. Imports come only from the references and the built-in files, never from the file
//! system.
//!
//! The library applies naming rules that Protobuf's own compilers and other registries lack. To avoid them, every file
//! is compiled as proto2, and conflicting names are made unique. [`has_presence`] and [`value_name`] undo that.

use std::collections::{BTreeMap, HashSet};

use prost_reflect::prost_types::field_descriptor_proto::Label;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumOptions, FieldDescriptorProto, FieldOptions,
    FileDescriptorProto, MessageOptions,
};
use prost_reflect::{DescriptorPool, EnumValueDescriptor, FieldDescriptor, Kind};

use super::{Declaration, Messages, Protobuf, builtin, camel_case, declarations};
use super::{is_map_entry, map_entries_last, read, to_source};
use crate::{References, check_name_length};

const ROOT: &str = "<schema>";
/// The most fields and ranges of a message, or values of an enum. Some of the compiler's checks are quadratic.
const MEMBERS_MAX: usize = 10_000;
/// The limit for the scopes of all members together. The compiler stores and searches each qualified name.
const SCOPE_BYTES_MAX: usize = 8 << 20;
/// The library searches the definitions for every option that is set.
const CUSTOM_OPTIONS_MAX: usize = 1000;

pub(super) fn compile(text: &str, references: &References) -> Result<Protobuf, String> {
    // The pool starts as a copy that has the well-known types.
    let mut compiler = Compiler { pool: DescriptorPool::global(), scope_bytes: 0, options: Vec::new() };
    let (declared, mut files) = (read("schema", text)?, BTreeMap::new());
    for (name, text) in references {
        if !files.contains_key(name) && compiler.pool.get_file_by_name(name).is_none() {
            let file = read(name, &to_source(&DescriptorPool::global(), text)?.0)?;
            compiler.add(name, file.clone())?;
            files.insert(name.clone(), map_entries_last(file));
        }
    }
    let well_known = well_known(&declared);
    if well_known.is_none() {
        compiler.add(ROOT, declared.clone()).map_err(|error| {
            // The compiler names only the undefined type, although a forgotten reference is the usual cause.
            match declared.dependency.iter().find(|it| !files.contains_key(*it) && !builtin::exists(it)) {
                Some(name) => format!("{error}; {}", missing_import(name)),
                None => error,
            }
        })?;
    }
    let file = compiler.finish()?.get_file_by_name(well_known.as_deref().unwrap_or(ROOT));
    let messages = Messages::new(file.expect("it was compiled"), &declared)?;
    Ok(Protobuf { declared: Box::new(map_entries_last(declared)), references: files, messages })
}

pub(super) fn missing_import(name: &str) -> String {
    format!("the import {name} is not found; register it, and add a reference with that name")
}

/// Whether an unset field differs from one with its zero value.
pub(super) fn has_presence(field: &FieldDescriptor) -> bool {
    field.supports_presence()
        && (field.field_descriptor_proto().proto3_optional != Some(false)
            || matches!(field.kind(), Kind::Message(_)))
}

pub(super) fn value_name(value: &EnumValueDescriptor) -> &str {
    value.name().split('#').next().unwrap_or_default()
}

/// The name of the built-in file that `file` is a copy of. Some serializers register these too, as references.
fn well_known(file: &FileDescriptorProto) -> Option<String> {
    let name = format!("{}.{}", file.package(), file.message_type.first()?.name());
    Some(DescriptorPool::global().get_message_by_name(&name)?.parent_file().name().to_owned())
}

struct Compiler {
    pool: DescriptorPool,
    scope_bytes: usize,
    /// The definitions of custom options. Each is named by its full name, to keep its scope in a file without a package.
    options: Vec<FieldDescriptorProto>,
}

impl Compiler {
    fn add(&mut self, name: &str, mut file: FileDescriptorProto) -> Result<(), String> {
        check_name_length(name.len())?;
        file.dependency.iter().try_for_each(|import| self.add_builtin(import))?;
        self.scope_bytes +=
            scope_bytes(file.package().len(), file.extension.len(), &file.enum_type, &file.message_type);
        if self.scope_bytes > SCOPE_BYTES_MAX {
            return Err(format!("its qualified names exceed {} MiB", SCOPE_BYTES_MAX >> 20));
        }
        for (name, declaration) in declarations(&file)? {
            if let Declaration::Extension(field) = declaration
                && is_option(field)
            {
                let name = Some(name);
                self.options.push(FieldDescriptorProto {
                    name,
                    options: None,
                    default_value: None,
                    ..field.clone()
                });
            }
        }
        if self.options.len() > CUSTOM_OPTIONS_MAX {
            return Err(format!(
                "the schema and its references define more than {CUSTOM_OPTIONS_MAX} options"
            ));
        }
        strip_file(&mut file)?;
        self.insert(name, file)
    }

    fn add_builtin(&mut self, name: &str) -> Result<(), String> {
        match builtin::source(name).filter(|_| self.pool.get_file_by_name(name).is_none()) {
            Some(text) => self.add(name, read(name, &text)?),
            None => Ok(()),
        }
    }

    fn insert(&mut self, name: &str, mut file: FileDescriptorProto) -> Result<(), String> {
        file.name = Some(name.to_owned());
        // Every file is visible: some registries require no import, and a missing one may only define options.
        file.dependency = self.pool.files().map(|file| file.name().to_owned()).collect();
        self.pool.add_file_descriptor_proto(file).map_err(|error| format!("{name}: {error}"))
    }

    fn finish(mut self) -> Result<DescriptorPool, String> {
        if self.pool.get_message_by_name("confluent.Meta").is_none() {
            self.add_builtin(builtin::META)?;
        }
        let extension = std::mem::take(&mut self.options);
        self.insert("<options>", FileDescriptorProto { extension, ..Default::default() })?;
        Ok(self.pool)
    }
}

fn is_option(field: &FieldDescriptorProto) -> bool {
    field.extendee().contains("google.protobuf.")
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
    let (scope_bytes, is_proto3) =
        (file.package().len(), file.syntax.take().is_some_and(|it| it == "proto3"));
    check_name_length(scope_bytes)?;
    strip_fields(&mut file.extension, is_proto3)?;
    strip_enums(&mut file.enum_type, &file.message_type, &[])?;
    file.message_type.iter_mut().try_for_each(|message| strip_message(message, scope_bytes, is_proto3))
}

fn strip_message(message: &mut DescriptorProto, scope_bytes: usize, is_proto3: bool) -> Result<(), String> {
    let scope_bytes = scope_bytes + 1 + message.name().len();
    check_name_length(scope_bytes)?;
    check_members(message.extension_range.len())?;
    message.options =
        is_map_entry(message).then(|| MessageOptions { map_entry: Some(true), ..Default::default() });
    message.reserved_range.clear();
    message.reserved_name.clear();
    message.oneof_decl.iter_mut().for_each(|oneof| oneof.options = None);
    message.extension_range.iter_mut().for_each(|range| range.options = None);
    strip_fields(&mut message.field, is_proto3)?;
    strip_fields(&mut message.extension, is_proto3)?;
    strip_enums(&mut message.enum_type, &message.nested_type, &message.field)?;
    message.nested_type.iter_mut().try_for_each(|nested| strip_message(nested, scope_bytes, is_proto3))
}

fn strip_fields(fields: &mut Vec<FieldDescriptorProto>, is_proto3: bool) -> Result<(), String> {
    fields.retain(|field| !is_option(field));
    check_members(fields.len())?;
    let mut json_names = HashSet::new();
    for field in fields {
        check_name_length(field.name().len().max(field.type_name().len()))?;
        if !json_names.insert(field.json_name.clone().unwrap_or_else(|| camel_case(field.name()))) {
            field.json_name = Some(format!("#{}", field.number()));
        }
        field.default_value = None;
        field.options = (is_proto3 && field.label() == Label::Repeated)
            .then(|| FieldOptions { packed: Some(true), ..Default::default() });
        field.proto3_optional =
            (is_proto3 && field.oneof_index.is_none()).then_some(false).or(field.proto3_optional);
    }
    Ok(())
}

/// The library puts the values of an enum into the scope around it, as C++ does. Java does not.
fn strip_enums(
    enums: &mut [EnumDescriptorProto],
    messages: &[DescriptorProto],
    fields: &[FieldDescriptorProto],
) -> Result<(), String> {
    let types = enums.iter().map(|it| it.name()).chain(messages.iter().map(|it| it.name()));
    let mut taken: HashSet<_> = types.chain(fields.iter().map(|it| it.name())).map(str::to_owned).collect();
    for (position, values) in enums.iter_mut().enumerate() {
        check_name_length(values.name().len())?;
        check_members(values.value.len())?;
        values.options = Some(EnumOptions { allow_alias: Some(true), ..Default::default() });
        values.reserved_range.clear();
        values.reserved_name.clear();
        for value in &mut values.value {
            value.options = None;
            if !taken.insert(value.name().to_owned()) {
                value.name = Some(format!("{}#{position}", value.name()));
            }
        }
    }
    Ok(())
}

fn check_members(count: usize) -> Result<(), String> {
    if count > MEMBERS_MAX { Err(format!("a type has more than {MEMBERS_MAX} members")) } else { Ok(()) }
}
