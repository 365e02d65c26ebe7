//! Compiles with the decoder's compiler, so that the registry accepts only what Ringlog can decode. That compiler
//! drops the definitions of custom options, which are added here.

use std::collections::HashSet;

use prost_reflect::prost_types::{FieldDescriptorProto, FileDescriptorProto};
use prost_reflect::{DescriptorPool, FileDescriptor};
use ringlog_client::schema::{protobuf, registry::Source};

use super::{Declaration, Protobuf, declarations, read};

/// Confluent's options, which clients use without a reference, and Kafka Connect even without an import.
const META_FILE: &str = "confluent/meta.proto";
const META_SOURCE: &str = "syntax = 'proto3'; package confluent;
    message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; repeated Rule rules = 4; }
    message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; }
    extend google.protobuf.FileOptions { Meta file_meta = 1088; }
    extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
    extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
    extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
    extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }";

/// The library searches the definitions for every option that is set.
const CUSTOM_OPTIONS_MAX: usize = 1000;

pub(super) fn compile(source: &Source) -> Result<Protobuf, String> {
    let declared = Box::new(read("schema", &source.text)?);
    let (mut options, mut public_imports, mut names) =
        (custom_options(&declared)?, HashSet::new(), HashSet::new());
    for (name, text) in source.references.iter().filter(|(name, _)| names.insert(name)) {
        let file = read(name, text)?;
        options.extend(custom_options(&file)?);
        if options.len() > CUSTOM_OPTIONS_MAX {
            break;
        }
        public_imports
            .extend(file.public_dependency.iter().map(|index| file.dependency[*index as usize].clone()));
    }
    if options.len() > CUSTOM_OPTIONS_MAX {
        return Err(format!("the schema and its references define more than {CUSTOM_OPTIONS_MAX} options"));
    }
    let compiled = well_known(&declared).map_or_else(|| protobuf::compile(source), Ok).map_err(|error| {
        // The compiler names only the undefined type, although a forgotten reference is the usual cause.
        let may_be_built_in = |name: &str| name.starts_with("google/") || name.starts_with("confluent/");
        match declared.dependency.iter().find(|name| !names.contains(name) && !may_be_built_in(name)) {
            Some(name) => format!("{error}; {}", missing_import(name)),
            None => error,
        }
    })?;
    let (name, mut pool) = (compiled.name().to_owned(), compiled.parent_pool().clone());
    // The pool is copied if it is shared.
    drop(compiled);
    if pool.get_file_by_name(META_FILE).is_none() && pool.get_message_by_name("confluent.Meta").is_none() {
        let meta = read(META_FILE, META_SOURCE)?;
        options.extend(custom_options(&meta)?);
        add(&mut pool, FileDescriptorProto { extension: Vec::new(), ..meta })?;
    }
    add(
        &mut pool,
        FileDescriptorProto { name: Some("<options>".to_owned()), extension: options, ..Default::default() },
    )?;
    Ok(Protobuf {
        declared,
        compiled: pool.get_file_by_name(&name).expect("it was compiled"),
        public_imports,
    })
}

pub(super) fn missing_import(name: &str) -> String {
    format!("the import {name} is not found; register it, and add a reference with that name")
}

/// The built-in file that `file` is a copy of. Some serializers register these too, as references.
fn well_known(file: &FileDescriptorProto) -> Option<FileDescriptor> {
    let name = format!("{}.{}", file.package(), file.message_type.first()?.name());
    Some(DescriptorPool::global().get_message_by_name(&name)?.parent_file())
}

/// Each definition is named by its full name. It then keeps its scope in a file without a package.
fn custom_options(file: &FileDescriptorProto) -> Result<Vec<FieldDescriptorProto>, String> {
    let options = declarations(file)?.into_iter().filter_map(|(name, declaration)| match declaration {
        Declaration::Extension(field) if field.extendee().contains("google.protobuf.") => {
            Some(FieldDescriptorProto {
                name: Some(name),
                options: None,
                default_value: None,
                ..field.clone()
            })
        }
        _ => None,
    });
    Ok(options.collect())
}

fn add(pool: &mut DescriptorPool, mut file: FileDescriptorProto) -> Result<(), String> {
    file.dependency = pool.files().map(|file| file.name().to_owned()).collect();
    pool.add_file_descriptor_proto(file).map_err(|error| error.to_string())
}
