//! Protobuf. A schema arrives as `.proto` source or as a descriptor in base64, and is stored as source.
//!
//! | file | what it does |
//! |---|---|
//! | `tokens`, `descriptor`, `editions` | guard the parser of source; read and write descriptors |
//! | `compile`, `builtin` | resolve types; the files that need no reference |
//! | `validate` | the rules for new schemas that decoding does not need |
//! | `compatibility` | compares two schemas |
//! | `print`, `options` | print source; the values of options |
//! | `decode`, `encode`, `indexes` | convert between payloads and JSON; find the type of a record |

mod builtin;
mod compatibility;
mod compile;
mod decode;
mod descriptor;
mod editions;
mod encode;
mod indexes;
mod options;
mod print;
#[cfg(test)]
mod tests;
mod tokens;
mod validate;

use std::collections::{BTreeMap, HashSet};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, MessageOptions,
    UninterpretedOption,
};

use crate::{Origin, References, SCHEMA_BYTES_MAX, SOURCE_BYTES_MAX, check_size};
pub(crate) use compatibility::compare;
pub(crate) use decode::decode;
pub(crate) use encode::encode;
use indexes::Messages;
use print::{Order, print};

/// The name that clients expect in a serialized schema.
const FILE_NAME: &str = "default";
/// The names and text that one pass over a file may produce. Qualifying names multiplies their size.
const EXPANDED_BYTES_MAX: usize = 16 << 20;

/// The options of any declaration, as the parser leaves them.
macro_rules! uninterpreted {
    ($declaration:expr) => {
        $declaration.options.as_ref().map_or(&[][..], |options| &options.uninterpreted_option[..])
    };
}
use uninterpreted;

#[derive(Debug)]
pub(crate) struct Protobuf {
    /// As written, with all options.
    declared: Box<FileDescriptorProto>,
    /// The same for the references, by name.
    references: BTreeMap<String, FileDescriptorProto>,
    /// With resolved types, and without options.
    pub(crate) messages: Messages,
}

/// Also returns the schema as source.
pub(crate) fn parse(
    text: &str,
    references: &References,
    origin: Origin,
) -> Result<(Protobuf, String), String> {
    let (mut source, mut unknown_option) = to_source(&DescriptorPool::global(), text)?;
    let mut schema = compile::compile(&source, references)?;
    // Custom options can be read only after compiling, since the file itself may define them.
    if unknown_option.is_some() {
        (source, unknown_option) = to_source(schema.pool(), text)?;
        schema = compile::compile(&source, references)?;
    }
    if origin == Origin::New {
        if let Some(number) = unknown_option {
            return Err(format!("the option number {number} is not defined; add its file as a reference"));
        }
        check_size("the schema as .proto source", source.len(), SCHEMA_BYTES_MAX)?;
        validate::validate(&schema)?;
        check_size("the schema with qualified names", schema.normalized()?.len(), SOURCE_BYTES_MAX)?;
    }
    Ok((schema, source))
}

/// Converts a descriptor in base64. Source always has a character that base64 lacks, and is returned as it is. Also
/// returns the number of an option that `pool` does not define, and that the source therefore lacks.
fn to_source(pool: &DescriptorPool, text: &str) -> Result<(String, Option<u32>), String> {
    let Ok(bytes) = STANDARD.decode(text.trim()) else { return Ok((text.to_owned(), None)) };
    let (mut file, unknown_option) = descriptor::decode(pool, &bytes)?;
    match file.syntax() {
        _ if file == FileDescriptorProto::default() => {
            return Err("the schema is neither .proto source nor a FileDescriptorProto in base64".to_owned());
        }
        "" | "proto2" | "proto3" => {}
        "editions" => editions::lower(&mut file)?,
        other => return Err(format!("unsupported syntax {other}")),
    }
    let source = print_alone(&file, Order::Declared)?;
    check_size("the schema as .proto source", source.len(), SOURCE_BYTES_MAX)?;
    Ok((source, unknown_option))
}

pub(crate) fn identity(text: &str) -> Result<String, String> {
    print_alone(&map_entries_last(read("schema", text)?), Order::Sorted)
}

impl Protobuf {
    fn pool(&self) -> &DescriptorPool {
        self.messages.file.parent_pool()
    }

    pub(crate) fn normalized(&self) -> Result<String, String> {
        self.print(&self.declared, Order::Sorted)
    }

    /// The normalized text, followed by that of each direct or indirect import that is not built in.
    pub(crate) fn resolved(&self, indexes: crate::Indexes) -> Result<String, String> {
        let order = if indexes == crate::Indexes::Equal { Order::Sorted } else { Order::SortedWithMaps };
        let (mut imported, mut queue) = (BTreeMap::new(), Vec::from_iter(&self.declared.dependency));
        while let Some(name) = queue.pop() {
            let file = self.references.get(name).filter(|_| !builtin::exists(name));
            if let Some(file) = file.filter(|_| !imported.contains_key(name)) {
                imported.insert(name, self.print(file, Order::SortedWithMaps)?);
                queue.extend(&file.dependency);
            }
        }
        Ok(format!("{}{imported:?}", self.print(&self.declared, order)?))
    }

    pub(crate) fn serialized(&self) -> Result<String, String> {
        let mut file = map_entries_last(read(FILE_NAME, &self.print(&self.declared, Order::Declared)?)?);
        let package = file.package().to_owned();
        qualify_generated(&package, file.extension.iter_mut(), &mut file.message_type);
        Ok(STANDARD.encode(descriptor::encode(self.pool(), &file)?))
    }

    fn print(&self, file: &FileDescriptorProto, order: Order) -> Result<String, String> {
        let pool = self.pool();
        print(file, order, &|name| {
            pool.get_message_by_name(name).is_some()
                || pool.get_enum_by_name(name).is_some()
                || pool.get_extension_by_name(name).is_some()
        })
    }
}

/// The parser leaves the type names of maps and groups relative, which not every runtime resolves.
fn qualify_generated<'a>(
    scope: &str,
    fields: impl Iterator<Item = &'a mut FieldDescriptorProto>,
    messages: &mut [DescriptorProto],
) {
    for name in fields.filter_map(|field| field.type_name.as_mut()).filter(|name| !name.starts_with('.')) {
        *name = format!(".{}", qualified(scope, name));
    }
    for message in messages {
        let scope = qualified(scope, message.name());
        qualify_generated(
            &scope,
            message.field.iter_mut().chain(&mut message.extension),
            &mut message.nested_type,
        );
    }
}

/// Prints a file without knowing its imports.
fn print_alone(file: &FileDescriptorProto, order: Order) -> Result<String, String> {
    let names: HashSet<_> = declarations(file)?.into_iter().map(|(name, _)| name).collect();
    print(file, order, &|name| names.contains(name))
}

/// Parses source.
fn read(name: &str, text: &str) -> Result<FileDescriptorProto, String> {
    if tokens::Tokens(text).next() == Some("edition") {
        return Err("editions are not supported as source; register the descriptor, or use proto3".to_owned());
    }
    // The debug format has the line and column.
    let parsed =
        protox::file::File::from_source(name, &tokens::guard(text)?).map_err(|error| format!("{error:?}"))?;
    Ok(FileDescriptorProto { source_code_info: None, ..parsed.into() })
}

/// Orders nested messages as Java's message indexes count them.
fn map_entries_last(mut file: FileDescriptorProto) -> FileDescriptorProto {
    fn sort(message: &mut DescriptorProto) {
        message.nested_type.sort_by_key(is_generated);
        message.nested_type.iter_mut().for_each(sort);
    }
    file.message_type.iter_mut().for_each(sort);
    file
}

/// Whether the parser has generated this message for a `map<>`. A written option stays uninterpreted.
fn is_generated(message: &DescriptorProto) -> bool {
    message.options.as_ref().is_some_and(MessageOptions::map_entry)
}

/// Whether `map<>` can generate this message. Registries also write it out, and the decoder panics on other shapes.
fn is_map_entry(message: &DescriptorProto) -> bool {
    let [key, value] = &message.field[..] else { return false };
    (is_generated(message) || is_set(uninterpreted!(message), "map_entry"))
        && (key.name(), key.number(), value.name(), value.number()) == ("key", 1, "value", 2)
        && [key, value].iter().all(|field| field.label() == Label::Optional && field.r#type() != Type::Group)
        && message.nested_type.is_empty()
        && message.enum_type.is_empty()
        && key.type_name.is_none()
        && !matches!(key.r#type(), Type::Float | Type::Double | Type::Bytes)
}

enum Declaration<'a> {
    Message(&'a DescriptorProto),
    Enum(&'a EnumDescriptorProto),
    Extension(&'a FieldDescriptorProto),
}

/// The declarations at any depth, with their full names.
fn declarations(file: &FileDescriptorProto) -> Result<Vec<(String, Declaration<'_>)>, String> {
    let (mut all, mut budget) = (Vec::new(), Budget::default());
    let mut scopes = vec![(file.package().to_owned(), &file.message_type, &file.enum_type, &file.extension)];
    while let Some((scope, messages, enums, extensions)) = scopes.pop() {
        budget.spend(scope.len() * (messages.len() + enums.len() + extensions.len()))?;
        all.extend(enums.iter().map(|it| (qualified(&scope, it.name()), Declaration::Enum(it))));
        all.extend(extensions.iter().map(|it| (qualified(&scope, it.name()), Declaration::Extension(it))));
        for message in messages {
            let name = qualified(&scope, message.name());
            scopes.push((name.clone(), &message.nested_type, &message.enum_type, &message.extension));
            all.push((name, Declaration::Message(message)));
        }
    }
    Ok(all)
}

/// The bytes used of [`EXPANDED_BYTES_MAX`].
#[derive(Default)]
struct Budget(usize);

impl Budget {
    fn spend(&mut self, bytes: usize) -> Result<(), String> {
        self.0 += bytes;
        check_size("the schema with qualified names", self.0, EXPANDED_BYTES_MAX)
    }
}

fn qualified(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") }
}

fn camel_case(name: &str) -> String {
    let after_underscore = [false].into_iter().chain(name.chars().map(|it| it == '_'));
    let letters = name.chars().zip(after_underscore).filter(|(letter, _)| *letter != '_');
    letters.map(|(letter, is_upper)| if is_upper { letter.to_ascii_uppercase() } else { letter }).collect()
}

/// Whether a standard option is `true`.
fn is_set(options: &[UninterpretedOption], name: &str) -> bool {
    options.iter().any(|option| {
        matches!(&option.name[..], [part] if part.name_part == name && !part.is_extension)
            && option.identifier_value() == "true"
    })
}
