//! Prints a file as `.proto` source with qualified names. Its options must be uninterpreted.
//!
//! Records name their message by position, so messages keep their order. The entry type of a `map<>` counts as last
//! in source, but has a position in a descriptor. An entry that precedes another message is therefore written out.

use std::collections::HashMap;

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, ServiceDescriptorProto,
    UninterpretedOption,
};

use super::options::{self, float, quote};
use super::{Budget, camel_case, is_map_entry, qualified, uninterpreted};

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

/// The order of imports, fields, enums, enum values and reservations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    Declared,
    Sorted,
    /// Also prints every map as `map<>`, which can change the positions of nested messages.
    SortedWithMaps,
}

/// `exists` tells whether a full name is a type or an extension.
pub(super) fn print(
    file: &FileDescriptorProto,
    order: Order,
    exists: &dyn Fn(&str) -> bool,
) -> Result<String, String> {
    let scope = file.package().to_owned();
    let mut printer =
        Printer { file, order, exists, scope, indent: 0, out: String::new(), budget: Budget::default() };
    printer.file()?;
    Ok(printer.out)
}

type Printed = Result<(), String>;
/// The types that are printed as part of a field, by the field's name. Each is removed when it is printed.
type Inline<'a> = HashMap<&'a str, &'a DescriptorProto>;

enum Member<'a> {
    Field(&'a FieldDescriptorProto),
    Oneof(&'a str, &'a [UninterpretedOption], Vec<&'a FieldDescriptorProto>),
    Extension(&'a FieldDescriptorProto),
    Message(&'a DescriptorProto),
}

impl<'a> Member<'a> {
    fn fields(&self) -> &[&'a FieldDescriptorProto] {
        match self {
            Member::Field(field) | Member::Extension(field) => std::slice::from_ref(field),
            Member::Oneof(_, _, fields) => fields,
            Member::Message(_) => &[],
        }
    }
}

struct Printer<'a> {
    file: &'a FileDescriptorProto,
    order: Order,
    exists: &'a dyn Fn(&str) -> bool,
    scope: String,
    indent: usize,
    out: String,
    budget: Budget,
}

impl<'a> Printer<'a> {
    fn file(&mut self) -> Printed {
        let file = self.file;
        self.line(&format!("syntax = \"{}\";", if file.syntax() == "proto3" { "proto3" } else { "proto2" }))?;
        if !file.package().is_empty() {
            self.line(&format!("package {};", file.package()))?;
        }
        let public = file.public_dependency.iter().map(|index| (*index, "public "));
        let modifiers: HashMap<_, _> =
            public.chain(file.weak_dependency.iter().map(|index| (*index, "weak "))).collect();
        for (name, index) in self.ordered(file.dependency.iter().zip(0..), |import| *import) {
            self.line(&format!(
                "import {}{};",
                modifiers.get(&index).unwrap_or(&""),
                quote(name.as_bytes())
            ))?;
        }
        self.option_lines(uninterpreted!(file))?;
        self.members(Vec::new(), &file.extension, &file.message_type, &file.enum_type)?;
        file.service.iter().try_for_each(|service| self.service(service))
    }

    fn message(&mut self, head: &str, message: &'a DescriptorProto) -> Printed {
        let inner = qualified(&self.scope, message.name());
        self.budget.spend(inner.len())?;
        let outer = std::mem::replace(&mut self.scope, inner);
        self.open(head)?;
        self.option_lines(uninterpreted!(message))?;
        let ranges = message.reserved_range.iter().map(|it| (it.start(), it.end().saturating_sub(1)));
        self.reserved(ranges.collect(), FIELD_NUMBER_MAX, &message.reserved_name)?;
        for it in self.ordered(&message.extension_range, |it| it.start()) {
            let options = bracketed(&self.options(uninterpreted!(it))?);
            // The parser refuses options after a single number.
            let range = range(it.start(), it.end().saturating_sub(1), FIELD_NUMBER_MAX);
            self.line(&format!("extensions {range}{options};"))?;
        }
        // A group is also a message, whose position follows from that of its field.
        let has_groups = message.field.iter().any(|field| field.r#type() == Type::Group);
        let (mut members, mut oneofs) = (Vec::new(), HashMap::new());
        for field in self.ordered(&message.field, |field| if has_groups { 0 } else { field.number() }) {
            let Some(index) = field.oneof_index.filter(|_| !field.proto3_optional()) else {
                members.push(Member::Field(field));
                continue;
            };
            let oneof = message.oneof_decl.get(index as usize).ok_or("a oneof index is out of range")?;
            let position = *oneofs.entry(index).or_insert(members.len());
            match members.get_mut(position) {
                Some(Member::Oneof(_, _, fields)) => fields.push(field),
                _ => members.push(Member::Oneof(oneof.name(), uninterpreted!(oneof), vec![field])),
            }
        }
        self.members(members, &message.extension, &message.nested_type, &message.enum_type)?;
        self.scope = outer;
        self.close()
    }

    fn members(
        &mut self,
        mut members: Vec<Member<'a>>,
        extensions: &'a [FieldDescriptorProto],
        messages: &'a [DescriptorProto],
        enums: &'a [EnumDescriptorProto],
    ) -> Printed {
        members.extend(extensions.iter().map(Member::Extension));
        let (members, mut inline) = self.arrange(members, messages)?;
        for member in &members {
            match member {
                Member::Field(field) => self.field(field, &mut inline)?,
                Member::Message(message) => self.message(&format!("message {}", message.name()), message)?,
                Member::Oneof(name, options, fields) => {
                    self.open(&format!("oneof {name}"))?;
                    self.option_lines(options)?;
                    fields.iter().try_for_each(|field| self.field(field, &mut inline))?;
                    self.close()?;
                }
                Member::Extension(field) => {
                    let extendee = self.resolve(field.extendee())?;
                    self.open(&format!("extend .{extendee}"))?;
                    self.field(field, &mut inline)?;
                    self.close()?;
                }
            }
        }
        self.ordered(enums, |it| it.name()).into_iter().try_for_each(|it| self.enumeration(it))
    }

    /// Pairs groups and maps with their types, and adds the other messages so that all keep their positions.
    fn arrange(
        &mut self,
        members: Vec<Member<'a>>,
        messages: &'a [DescriptorProto],
    ) -> Result<(Vec<Member<'a>>, Inline<'a>), String> {
        let positions: HashMap<_, _> = messages.iter().map(DescriptorProto::name).zip(0..).collect();
        let last_message = messages.iter().rposition(|message| !is_map_entry(message));
        let mut remaining: Vec<_> = messages.iter().map(Some).collect();
        let (mut inline, mut arranged, mut has_map) = (Inline::new(), Vec::new(), false);
        for member in members {
            let mut group_position = None;
            for field in member.fields() {
                let name = field.type_name().rsplit('.').next().unwrap_or_default();
                let Some(&position) = positions.get(name) else { continue };
                let is_group = field.r#type() == Type::Group;
                let is_map = matches!(member, Member::Field(_))
                    && field.label() == Label::Repeated
                    && is_map_entry(&messages[position])
                    && (Some(position) > last_message || self.order == Order::SortedWithMaps)
                    && name == camel_case(&format!("_{}_entry", field.name()))
                    && self.resolve(field.type_name())? == qualified(&self.scope, name);
                has_map |= is_map;
                if is_group || is_map {
                    inline.extend(remaining[position].take().map(|message| (field.name(), message)));
                    group_position = group_position.or(is_group.then_some(position));
                }
            }
            arranged.push((group_position, member));
        }
        arranged.extend(
            remaining.into_iter().zip(0..).filter_map(|(it, at)| Some((Some(at), Member::Message(it?)))),
        );
        // Only some serializers count the entry type of a map. They agree on the messages before it.
        arranged.sort_by_key(|(position, _)| (position.is_none() == has_map, *position));
        Ok((arranged.into_iter().map(|(_, member)| member).collect(), inline))
    }

    fn field(&mut self, field: &FieldDescriptorProto, inline: &mut Inline<'a>) -> Printed {
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            _ if field.proto3_optional()
                || (self.file.syntax() != "proto3" && field.oneof_index.is_none()) =>
            {
                "optional "
            }
            _ => "",
        };
        let default = field.default_value.as_ref().map(|text| match field.r#type() {
            _ if field.type_name.is_some() => text.clone(),
            Type::String => quote(text.as_bytes()),
            // A descriptor holds these bytes escaped.
            Type::Bytes => format!("\"{text}\""),
            Type::Float | Type::Double => text.parse::<f64>().map_or_else(|_| text.clone(), float),
            _ => text.clone(),
        });
        let json_name = field.json_name.as_ref().filter(|name| **name != camel_case(field.name()));
        let mut options = Vec::from_iter(default.map(|value| format!("default = {value}")));
        options.extend(json_name.map(|name| format!("json_name = {}", quote(name.as_bytes()))));
        options.extend(self.options(uninterpreted!(field))?);
        let tail = format!("= {}{}", field.number(), bracketed(&options));
        let head = match inline.remove(field.name()) {
            Some(entry) if field.r#type() != Type::Group && is_map_entry(entry) => {
                format!("map<{}, {}>", self.type_name(&entry.field[0])?, self.type_name(&entry.field[1])?)
            }
            Some(group) => return self.message(&format!("{label}group {} {tail}", group.name()), group),
            None => format!("{label}{}", self.type_name(field)?),
        };
        self.line(&format!("{head} {} {tail};", field.name()))
    }

    fn enumeration(&mut self, values: &EnumDescriptorProto) -> Printed {
        self.open(&format!("enum {}", values.name()))?;
        self.option_lines(uninterpreted!(values))?;
        let ranges = values.reserved_range.iter().map(|it| (it.start(), it.end()));
        self.reserved(ranges.collect(), i32::MAX, &values.reserved_name)?;
        // The first value is the default.
        for (_, value) in
            self.ordered(values.value.iter().enumerate(), |(at, value)| (*at > 0, value.number()))
        {
            let options = bracketed(&self.options(uninterpreted!(value))?);
            self.line(&format!("{} = {}{options};", value.name(), value.number()))?;
        }
        self.close()
    }

    fn service(&mut self, service: &ServiceDescriptorProto) -> Printed {
        self.open(&format!("service {}", service.name()))?;
        self.option_lines(uninterpreted!(service))?;
        for method in &service.method {
            let [client, server] = [method.client_streaming(), method.server_streaming()]
                .map(|it| if it { "stream " } else { "" });
            let (input, output) = (self.resolve(method.input_type())?, self.resolve(method.output_type())?);
            self.open(&format!("rpc {}({client}.{input}) returns ({server}.{output})", method.name()))?;
            self.option_lines(uninterpreted!(method))?;
            self.close()?;
        }
        self.close()
    }

    fn reserved(&mut self, ranges: Vec<(i32, i32)>, max: i32, names: &[String]) -> Printed {
        let ranges = self
            .ordered(ranges, |it| *it)
            .into_iter()
            .map(|(first, last)| if first == last { first.to_string() } else { range(first, last, max) });
        let names = self.ordered(names, |it| *it).into_iter().map(|name| quote(name.as_bytes()));
        ranges.chain(names).try_for_each(|item| self.line(&format!("reserved {item};")))
    }

    fn options(&mut self, options: &[UninterpretedOption]) -> Result<Vec<String>, String> {
        let mut assignments = Vec::new();
        for (name, values) in options::read(options, |name| self.resolve(name))? {
            let name = name.replace('[', "(").replace(']', ")");
            assignments.extend(values.iter().map(|value| format!("{name} = {value}")));
        }
        Ok(assignments)
    }

    fn option_lines(&mut self, options: &[UninterpretedOption]) -> Printed {
        self.options(options)?.iter().try_for_each(|option| self.line(&format!("option {option};")))
    }

    fn type_name(&mut self, field: &FieldDescriptorProto) -> Result<String, String> {
        match field.type_name() {
            "" => Ok(field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase()),
            name => Ok(format!(".{}", self.resolve(name)?)),
        }
    }

    /// The full name, from the innermost scope that has it. An unknown name is taken to be in the file's package,
    /// unless it starts with a package, which is in lower case by convention.
    fn resolve(&mut self, name: &str) -> Result<String, String> {
        if let Some(full) = name.strip_prefix('.') {
            return Ok(full.to_owned());
        }
        let ends = self.scope.rmatch_indices('.').map(|(at, _)| at);
        for end in [self.scope.len()].into_iter().chain(ends).chain([0]) {
            let full = qualified(&self.scope[..end], name);
            self.budget.spend(full.len())?;
            if (self.exists)(&full) {
                return Ok(full);
            }
        }
        let package = self.file.package();
        let has_package = name.split_once('.').is_some_and(|(first, _)| {
            first.starts_with(char::is_lowercase) || package.split('.').next() == Some(first)
        });
        Ok(qualified(if has_package { "" } else { package }, name))
    }

    fn ordered<T, K: Ord>(&self, items: impl IntoIterator<Item = T>, key: impl FnMut(&T) -> K) -> Vec<T> {
        let mut items = Vec::from_iter(items);
        if self.order != Order::Declared {
            items.sort_by_key(key);
        }
        items
    }

    fn open(&mut self, head: &str) -> Printed {
        self.line(&format!("{}{head} {{", if self.indent == 0 { "\n" } else { "" }))?;
        self.indent += 2;
        Ok(())
    }

    fn close(&mut self) -> Printed {
        self.indent -= 2;
        self.line("}")
    }

    fn line(&mut self, text: &str) -> Printed {
        self.out.extend([&" ".repeat(self.indent), text, "\n"]);
        self.budget.spend(self.indent + text.len())
    }
}

fn range(first: i32, last: i32, max: i32) -> String {
    if last >= max { format!("{first} to max") } else { format!("{first} to {last}") }
}

fn bracketed(options: &[String]) -> String {
    if options.is_empty() { String::new() } else { format!(" [{}]", options.join(", ")) }
}
