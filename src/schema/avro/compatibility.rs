//! The section "Schema Resolution" of Avro's specification, for every value that the writer can write. Logical types
//! count as their underlying types, as in Confluent's registry, so a changed one is only a warning.

use std::mem::discriminant;

use super::{Avro, Field, Indexed, Kind, Logical, Type, split};
use crate::check::Check;

pub(crate) fn compare(check: &mut Check, reader: &Avro, writer: &Avro) {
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
        warn_of_meaning(check, reader, writer);
        match (&reader.kind, &writer.kind) {
            (Kind::Array(reader), Kind::Array(writer)) | (Kind::Map(reader), Kind::Map(writer)) => {
                check.at("*", |check| self.reads(check, *reader, *writer))
            }
            (Kind::Record(fields), Kind::Record(written)) => check
                .all(&fields.positions, |check, (name, at)| {
                    check.at(name, |check| self.field(check, &fields.list[*at], written))
                }),
            (Kind::Enum(symbols, false), Kind::Enum(written, _)) => {
                check.all(&written.list, |check, symbol| {
                    let reason = format_args!(
                        "the reader's enum {} has no symbol {symbol} and no default",
                        reader.name
                    );
                    check.require(symbols.get(symbol).is_some(), reason)
                })
            }
            (Kind::Fixed(size), Kind::Fixed(written)) => check.require(
                size == written,
                format_args!("the size is {size} in the reader and {written} in the writer"),
            ),
            _ => true,
        }
    }

    fn field(&self, check: &mut Check, field: &Field, written: &Indexed<Field>) -> bool {
        let name = field.name.as_str();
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
        (&writer.kind, &reader.kind),
        (Kind::Int, Kind::Long)
            | (Kind::Int | Kind::Long, Kind::Float)
            | (Kind::Int | Kind::Long | Kind::Float, Kind::Double)
            | (Kind::String, Kind::Bytes)
            | (Kind::Bytes, Kind::String)
    );
    let is_alias = !reader.aliases.is_empty()
        && (reader.aliases.contains(&format!("{namespace}.{name}"))
            || (reader_namespace == namespace && reader.aliases.contains(name)));
    is_promoted
        || (discriminant(&reader.kind) == discriminant(&writer.kind) && (reader_name == name || is_alias))
}

/// Only a higher precision keeps the meaning of a logical type. Kafka Connect has its own in `connect.name`.
fn warn_of_meaning(check: &mut Check, new: &Type, old: &Type) {
    let changed = |key| old.attributes.get(key).zip(new.attributes.get(key)).filter(|(old, new)| old != new);
    match (old.logical, new.logical) {
        (
            Some(Logical::Decimal { precision, scale }),
            Some(Logical::Decimal { precision: digits, scale: places }),
        ) => {
            if scale != places {
                check.warn(format_args!(
                    "the decimal's scale changes from {scale} to {places}, so existing values are read as other numbers"
                ));
            } else if digits < precision {
                check.warn(format_args!(
                    "the decimal's precision falls from {precision} to {digits}, so existing values may not fit"
                ));
            }
        }
        _ => {
            let connect = || changed("connect.name").filter(|_| matches!(new.kind, Kind::Int | Kind::Long));
            if let Some((old, new)) = changed("logicalType").or_else(connect) {
                check.warn(format_args!(
                    "the logical type changes from {old} to {new}, so existing values get another meaning"
                ));
            }
        }
    }
}

fn kind_prefix(named: &Type) -> &'static str {
    match named.kind {
        Kind::Record(_) => "record ",
        Kind::Enum(..) => "enum ",
        Kind::Fixed(_) => "fixed ",
        _ => "",
    }
}
