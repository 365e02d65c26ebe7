//! Rules of the Protobuf language that do not affect decoding. Clients fail to load a schema that breaks them.

use std::collections::{BTreeMap, HashSet};

use prost_reflect::Kind;
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto};

use super::compile::{missing_import, value_name};
use super::{Declaration, Protobuf, camel_case, declarations, is_set, uninterpreted};

pub(super) fn validate(schema: &Protobuf) -> Result<(), String> {
    let (file, pool) = (&schema.declared, schema.pool());
    if let Some(name) = file.dependency.iter().find(|name| pool.get_file_by_name(name).is_none()) {
        return Err(missing_import(name));
    }
    let public = schema
        .references
        .values()
        .flat_map(|file| file.public_dependency.iter().map(|index| &file.dependency[*index as usize]));
    let imports = file.dependency.iter().chain(public).map(String::as_str);
    let visible = imports.chain([schema.messages.file.name()]).collect();
    for (name, declaration) in declarations(file)? {
        let result = match declaration {
            Declaration::Message(declared) => message(schema, &name, declared, &visible),
            Declaration::Enum(values) => enumeration(schema, &name, values),
            Declaration::Extension(_) => Ok(()),
        };
        result.map_err(|error| format!("{name}: {error}"))?;
    }
    Ok(())
}

fn message(
    schema: &Protobuf,
    name: &str,
    declared: &DescriptorProto,
    visible: &HashSet<&str>,
) -> Result<(), String> {
    let compiled = schema.pool().get_message_by_name(name);
    let mut json_names = BTreeMap::new();
    for field in &declared.field {
        let json_name = field.json_name.clone().unwrap_or_else(|| camel_case(field.name()));
        if let Some(other) =
            json_names.insert(json_name, field.name()).filter(|_| schema.declared.syntax() == "proto3")
        {
            return Err(format!("{other} and {} have the same JSON name; rename one", field.name()));
        }
        let (file, default) =
            match compiled.as_ref().and_then(|it| it.get_field_by_name(field.name())).map(|it| it.kind()) {
                Some(Kind::Message(message)) => (message.parent_file(), None),
                Some(Kind::Enum(values)) => {
                    (values.parent_file(), values.get_value_by_name(field.default_value()))
                }
                _ => continue,
            };
        if !visible.contains(file.name()) {
            return Err(format!("the type of {} needs an import of {}", field.name(), file.name()));
        }
        if field.default_value.is_some() && default.is_none() {
            return Err(format!("the default of {} does not fit its type", field.name()));
        }
    }
    let members = declared.field.iter().map(|it| (it.number(), it.name())).collect();
    reserved(
        &members,
        declared.reserved_range.iter().map(|it| (it.start(), it.end() - 1)),
        &declared.reserved_name,
    )
}

fn enumeration(schema: &Protobuf, name: &str, values: &EnumDescriptorProto) -> Result<(), String> {
    let compiled = schema.pool().get_enum_by_name(name);
    if let Some(value) = compiled.iter().flat_map(|it| it.values()).find(|it| value_name(it) != it.name()) {
        return Err(format!("the name {} is used twice in the scope around this enum", value_name(&value)));
    }
    if schema.declared.syntax() == "proto3" && values.value.first().is_some_and(|value| value.number() != 0) {
        return Err("the first value must be 0 in proto3".to_owned());
    }
    let members: BTreeMap<_, _> = values.value.iter().map(|it| (it.number(), it.name())).collect();
    if members.len() < values.value.len() && !is_set(uninterpreted!(values), "allow_alias") {
        return Err("two values have the same number; change one, or set the option allow_alias".to_owned());
    }
    reserved(&members, values.reserved_range.iter().map(|it| (it.start(), it.end())), &values.reserved_name)
}

fn reserved(
    members: &BTreeMap<i32, &str>,
    ranges: impl Iterator<Item = (i32, i32)>,
    names: &[String],
) -> Result<(), String> {
    for (first, last) in ranges {
        if first > last {
            return Err(format!("the reserved range {first} to {last} is empty"));
        }
        if let Some((number, name)) = members.range(first..=last).next() {
            return Err(format!("{name} has the reserved number {number}"));
        }
    }
    let names: HashSet<_> = names.iter().map(String::as_str).collect();
    members
        .values()
        .find(|name| names.contains(*name))
        .map_or(Ok(()), |name| Err(format!("the name {name} is reserved")))
}
