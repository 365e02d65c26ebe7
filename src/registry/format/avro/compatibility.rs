//! The section "Schema Resolution" of Avro's specification, for every value that the writer can write. Logical types
//! count as their underlying types, as in Confluent's registry.

use std::collections::BTreeMap;
use std::mem::discriminant;

use super::{Avro, Field, Kind, Type, split};
use crate::format::check::Check;

pub(in crate::format) fn compare(check: &mut Check, reader: &Avro, writer: &Avro) {
    Types { reader: &reader.types, writer: &writer.types }.reads(check, reader.root, writer.root);
}

struct Types<'a> {
    reader: &'a [Type],
    writer: &'a [Type],
}

impl Types<'_> {
    fn reads(&self, check: &mut Check, reader_index: usize, writer_index: usize) -> bool {
        let (reader, writer) = (&self.reader[reader_index], &self.writer[writer_index]);
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                check.all(branches, |check, it| self.reads(check, reader_index, *it))
            }
            (Kind::Union(branches), _) => {
                // A reader prefers the branch with the same full name.
                let find = |test: fn(&Type, &Type) -> bool| {
                    branches.iter().find(|it| test(&self.reader[**it], writer))
                };
                match find(|reader, writer| reader.name == writer.name && matches(reader, writer))
                    .or_else(|| find(matches))
                {
                    _ if !check.spend(branches.len()) => false,
                    Some(branch) => self.reads(check, *branch, writer_index),
                    None => check.refuse(format_args!(
                        "the reader's union has no branch for the writer's {}",
                        writer.name
                    )),
                }
            }
            _ if matches(reader, writer) => {
                check.pair(reader, writer, |check| self.contents(check, reader, writer))
            }
            _ => check.refuse(format_args!(
                "the reader's {}{} cannot read the writer's {}{}",
                kind_prefix(reader),
                reader.name,
                kind_prefix(writer),
                writer.name
            )),
        }
    }

    fn contents(&self, check: &mut Check, reader: &Type, writer: &Type) -> bool {
        match (&reader.kind, &writer.kind) {
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                check.at("*", |check| self.reads(check, *reader, *writer))
            }
            (Kind::Record(fields), Kind::Record(written)) => check.all(fields, |check, (name, field)| {
                check.at(name, |check| self.field(check, name, field, written))
            }),
            (Kind::Enum { symbols, has_default: false }, Kind::Enum { symbols: written, .. }) => {
                check.all(written, |check, symbol| {
                    let reason = format_args!(
                        "the reader's enum {} has no symbol {symbol} and no default",
                        reader.name
                    );
                    check.require(symbols.contains(symbol), reason)
                })
            }
            (Kind::Fixed(size), Kind::Fixed(written)) => check.require(
                size == written,
                format_args!("the size is {size} in the reader and {written} in the writer"),
            ),
            _ => true,
        }
    }

    fn field(&self, check: &mut Check, name: &str, field: &Field, written: &BTreeMap<String, Field>) -> bool {
        let aliases = field.aliases.iter().map(String::as_str).filter(|alias| *alias != name);
        let mut sources = aliases.chain([name]).filter_map(|name| written.get(name));
        match (sources.next(), sources.next()) {
            _ if !check.spend(field.aliases.len()) => false,
            (Some(source), None) => self.reads(check, field.type_index, source.type_index),
            (Some(_), Some(_)) => {
                check.refuse(format_args!("the reader's aliases match several fields of the writer"))
            }
            (None, _) => check.require(
                field.default.is_some(),
                format_args!("the writer lacks the field {name}, and the reader has no default for it"),
            ),
        }
    }
}

/// Whether the kinds and names fit, regardless of the contents.
fn matches(reader: &Type, writer: &Type) -> bool {
    let ((reader_namespace, reader_name), (namespace, name)) =
        (split(&reader.name, ""), split(&writer.name, ""));
    let is_promoted = matches!(
        (writer.name.as_str(), reader.name.as_str()),
        ("int", "long")
            | ("int" | "long", "float")
            | ("int" | "long" | "float", "double")
            | ("string", "bytes")
            | ("bytes", "string")
    );
    let is_alias = !reader.aliases.is_empty()
        && (reader.aliases.contains(&format!("{namespace}.{name}"))
            || (reader_namespace == namespace && reader.aliases.contains(name)));
    discriminant(&reader.kind) == discriminant(&writer.kind)
        && (reader_name == name || is_promoted || is_alias)
}

fn kind_prefix(named: &Type) -> &'static str {
    match named.kind {
        Kind::Record(_) => "record ",
        Kind::Enum { .. } => "enum ",
        Kind::Fixed(_) => "fixed ",
        _ => "",
    }
}
