//! Protobuf's rules for updating a message type. Messages are paired by name, and fields by number. A record may hold
//! any message of its schema, so the reader needs them all. Imported messages count where a field uses them.

use std::collections::{HashSet, VecDeque};

use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};

use super::{Protobuf, qualified};
use crate::check::Check;

pub(crate) fn compare(check: &mut Check, reader: &Protobuf, writer: &Protobuf) {
    let (reader, writer) = (&reader.messages.file, &writer.messages.file);
    let (package, written) = (reader.package_name(), writer.package_name());
    check.require(
        package == written,
        format_args!("the package is `{package}` in the reader and `{written}` in the writer"),
    );
    let mut pairs = Pairs::default();
    let messages =
        writer.parent_pool().all_messages().filter(|it| it.parent_file() == *writer && !it.is_map_entry());
    for written in messages {
        let name = local_name(&written);
        match reader.parent_pool().get_message_by_name(&qualified(package, name)) {
            Some(message) if message.parent_file() == *reader => pairs.add(message, written),
            _ => {
                _ = check.at(name, |check| check.refuse(format_args!("the reader lacks the message {name}")))
            }
        }
    }
    while let Some((reader, writer)) = pairs.queue.pop_front() {
        check.at(local_name(&reader), |check| message(check, &mut pairs, &reader, &writer));
    }
}

/// The messages to compare, each pair once.
#[derive(Default)]
struct Pairs {
    seen: HashSet<(String, String)>,
    queue: VecDeque<(MessageDescriptor, MessageDescriptor)>,
}

impl Pairs {
    fn add(&mut self, reader: MessageDescriptor, writer: MessageDescriptor) {
        if self.seen.insert((reader.full_name().to_owned(), writer.full_name().to_owned())) {
            self.queue.push_back((reader, writer));
        }
    }
}

fn message(
    check: &mut Check,
    pairs: &mut Pairs,
    reader: &MessageDescriptor,
    writer: &MessageDescriptor,
) -> bool {
    // A oneof of the writer lives on under its name, or under another name with one of its fields.
    let renamed =
        |field: FieldDescriptor| oneof_name(&field).and(oneof_name(&writer.get_field(field.number())?));
    let oneofs: HashSet<_> =
        reader.fields().flat_map(|field| [oneof_name(&field), renamed(field)]).flatten().collect();
    check.all(reader.fields(), |check, field| {
        check.at(field.name(), |check| {
            let written = writer.get_field(field.number());
            required(check, "reader", &field, written.as_ref())
                & written.is_none_or(|written| types(check, pairs, &field, &written))
        })
    }) & check.all(writer.fields(), |check, written| {
        check.at(written.name(), |check| {
            let field = reader.get_field(written.number());
            required(check, "writer", &written, field.as_ref())
                & oneof_name(&written).filter(|name| oneofs.contains(name)).is_none_or(|name| {
                    check.require(
                        field.is_some(),
                        format_args!("the reader lacks field {} of the oneof {name}", written.number()),
                    )
                })
        })
    }) & check.all(reader.oneofs(), |check, oneof| exclusive(check, &oneof, writer))
}

fn required(check: &mut Check, side: &str, field: &FieldDescriptor, other: Option<&FieldDescriptor>) -> bool {
    let is_required = |field: &FieldDescriptor| field.cardinality() == Cardinality::Required;
    let holds = !is_required(field) || other.is_some_and(is_required);
    check.require(holds, format_args!("field {} is required only in the {side}", field.number()))
}

/// The reader keeps one field of a oneof, so the writer must be unable to set two.
fn exclusive(check: &mut Check, oneof: &OneofDescriptor, writer: &MessageDescriptor) -> bool {
    let mut written = oneof.fields().filter_map(|field| writer.get_field(field.number()));
    let Some(first) = written.next() else { return true };
    check.all(written, |check, field| {
        let holds =
            first.containing_oneof().is_some() && first.containing_oneof() == field.containing_oneof();
        let (name, other, oneof) = (field.name(), first.name(), oneof.name());
        let reason = format_args!(
            "the writer can set both {other} and {name}, and the reader's oneof {oneof} keeps only one"
        );
        check.at(name, |check| check.require(holds, reason))
    })
}

fn types(check: &mut Check, pairs: &mut Pairs, reader: &FieldDescriptor, writer: &FieldDescriptor) -> bool {
    let holds = match (reader.kind(), writer.kind()) {
        (Kind::Message(message), Kind::Message(written)) => {
            let holds = (reader.is_map(), reader.is_group()) == (writer.is_map(), writer.is_group())
                && (reader.is_map() || local_name(&message) == local_name(&written));
            if holds && reader.is_map() {
                // The fields of an entry are not repeated, so this recurses once.
                return check.all(message.fields().zip(written.fields()), |check, (field, written)| {
                    check.at(field.name(), |check| types(check, pairs, &field, &written))
                });
            }
            if holds {
                pairs.add(message, written);
            }
            holds
        }
        (Kind::String | Kind::Bytes, Kind::String | Kind::Bytes) => true,
        // Repeated numbers may be packed, which a singular field cannot read.
        (kind, written) => {
            if let (Some(new), Some(old)) = (range(&kind), range(&written))
                && (new.0 > old.0 || new.1 < old.1)
                && encoding(kind.clone()) == encoding(written.clone())
            {
                check.warn(format_args!(
                    "the type changes from {written:?} to {kind:?}, so existing values outside its range are read as other numbers"
                ));
            }
            encoding(kind) == encoding(written) && reader.is_list() == writer.is_list()
        }
    };
    holds
        || check.refuse(format_args!(
            "field {} is {} in the reader and {} in the writer",
            reader.number(),
            describe(reader),
            describe(writer)
        ))
}

/// One representative of the types that can read each other.
fn encoding(kind: Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        other => other,
    }
}

/// The least and the greatest value of an integer type.
fn range(kind: &Kind) -> Option<(i64, u64)> {
    match kind {
        Kind::Bool => Some((0, 1)),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 | Kind::Enum(_) => {
            Some((i32::MIN.into(), i32::MAX as u64))
        }
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => Some((i64::MIN, i64::MAX as u64)),
        Kind::Uint32 | Kind::Fixed32 => Some((0, u32::MAX.into())),
        Kind::Uint64 | Kind::Fixed64 => Some((0, u64::MAX)),
        _ => None,
    }
}

fn describe(field: &FieldDescriptor) -> String {
    let (label, group) =
        (if field.is_list() { "repeated " } else { "" }, if field.is_group() { "group " } else { "" });
    if field.is_map() { "a map".to_owned() } else { format!("{label}{group}{:?}", field.kind()) }
}

/// The oneof that the compiler generates for `optional` does not count.
fn oneof_name(field: &FieldDescriptor) -> Option<String> {
    let oneof = field.containing_oneof().filter(|_| !field.field_descriptor_proto().proto3_optional())?;
    Some(oneof.name().to_owned())
}

/// The name without the package.
fn local_name(message: &MessageDescriptor) -> &str {
    message.full_name()[message.package_name().len()..].trim_start_matches('.')
}
