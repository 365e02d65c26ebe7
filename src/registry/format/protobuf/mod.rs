//! Protobuf. A schema arrives as `.proto` source or as a descriptor in base64, and is stored as source.
//!
//! | file | what it does |
//! |---|---|
//! | `compile` | resolves types with the decoder's compiler, and adds the definitions of options |
//! | `validate` | the rules that the decoder does not need |
//! | `compatibility` | compares two schemas |
//! | `print` | prints source |
//! | `descriptor` | reads and writes descriptors |
//! | `options` | the values of options |

mod compatibility;
mod compile;
mod descriptor;
mod options;
mod print;
#[cfg(test)]
mod tests;
mod validate;

use std::collections::HashSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, MessageOptions,
    UninterpretedOption,
};
use prost_reflect::{DescriptorPool, FileDescriptor};
use ringlog_client::schema::protobuf::tokens;
use ringlog_client::schema::registry::Source;

use super::{Origin, SCHEMA_BYTES_MAX, check_size, check_source_size};
pub(super) use compatibility::compare;
use print::{Order, print};

/// The name that clients expect in a serialized schema.
const FILE_NAME: &str = "default";
/// The names and text that one pass over a file may produce. Qualifying names multiplies their size.
const EXPANDED_BYTES_MAX: usize = 16 << 20;
const NO_EDITIONS: &str = "Protobuf editions are not supported; use proto2 or proto3";

/// The options of any declaration, as the parser leaves them.
macro_rules! uninterpreted {
    ($declaration:expr) => {
        $declaration.options.as_ref().map_or(&[][..], |options| &options.uninterpreted_option[..])
    };
}
use uninterpreted;

#[derive(Debug)]
pub(super) struct Protobuf {
    /// As written, with all options.
    declared: Box<FileDescriptorProto>,
    /// With resolved types, and without options.
    compiled: FileDescriptor,
    /// The files that a reference imports with `import public`.
    public_imports: HashSet<String>,
}

/// Replaces a descriptor in `source` with its text.
pub(super) fn parse(source: &mut Source, origin: Origin) -> Result<Protobuf, String> {
    // Source always has a character that base64 lacks.
    if let Ok(bytes) = STANDARD.decode(source.text.trim()) {
        // Custom options can be read only after compiling, since the file itself may define them.
        if convert(source, &DescriptorPool::global(), &bytes)?.is_some()
            && let pool = compile::compile(source)?.compiled.parent_pool().clone()
            && let Some(number) = convert(source, &pool, &bytes)?
        {
            return Err(format!("the option number {number} is not defined; add its file as a reference"));
        }
    }
    let schema = compile::compile(source)?;
    if origin == Origin::New {
        validate::validate(&schema)?;
        check_size("the schema with qualified names", schema.normalized()?.len(), super::SOURCE_BYTES_MAX)?;
    }
    Ok(schema)
}

/// Sets the text of `source` from a descriptor. Returns the number of an option that is missing from the text.
fn convert(source: &mut Source, pool: &DescriptorPool, bytes: &[u8]) -> Result<Option<u32>, String> {
    let (file, unknown_option) = descriptor::decode(pool, bytes)?;
    if !matches!(file.syntax(), "" | "proto2" | "proto3") {
        return Err(NO_EDITIONS.to_owned());
    }
    if file == FileDescriptorProto::default() {
        return Err("the schema is neither .proto source nor a FileDescriptorProto in base64".to_owned());
    }
    source.text = print_alone(&file, Order::Declared)?;
    check_size("the schema as .proto source", source.text.len(), SCHEMA_BYTES_MAX)?;
    check_source_size(source)?;
    Ok(unknown_option)
}

pub(super) fn identity(text: &str) -> Result<String, String> {
    print_alone(&read("schema", text)?, Order::Sorted)
}

impl Protobuf {
    pub(super) fn normalized(&self) -> Result<String, String> {
        self.print(Order::Sorted)
    }

    pub(super) fn serialized(&self) -> Result<String, String> {
        let mut file = read(FILE_NAME, &self.print(Order::Declared)?)?;
        let package = file.package().to_owned();
        qualify_generated(&package, file.extension.iter_mut(), &mut file.message_type);
        Ok(STANDARD.encode(descriptor::encode(self.compiled.parent_pool(), &file)?))
    }

    fn print(&self, order: Order) -> Result<String, String> {
        let pool = self.compiled.parent_pool();
        print(&self.declared, order, &|name| {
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

/// Parses source, and orders nested messages as message indexes count them.
fn read(name: &str, text: &str) -> Result<FileDescriptorProto, String> {
    fn move_map_entries_last(message: &mut DescriptorProto) {
        message.nested_type.sort_by_key(|it| it.options.as_ref().is_some_and(MessageOptions::map_entry));
        message.nested_type.iter_mut().for_each(move_map_entries_last);
    }
    if tokens::Tokens(text).next() == Some("edition") {
        return Err(NO_EDITIONS.to_owned());
    }
    // The debug format has the line and column.
    let parsed =
        protox::file::File::from_source(name, &tokens::guard(text)?).map_err(|error| format!("{error:?}"))?;
    let mut file = FileDescriptorProto { source_code_info: None, ..parsed.into() };
    file.message_type.iter_mut().for_each(move_map_entries_last);
    Ok(file)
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
