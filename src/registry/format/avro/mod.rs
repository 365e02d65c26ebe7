//! Avro. The decoder validates a schema with `apache-avro`, but without defaults and aliases: that parser copies a
//! type for each alias, and refuses defaults that stored schemas have. The graph of types here includes both.
//!
//! | file | what it does |
//! |---|---|
//! | `compatibility` | schema resolution |
//! | `defaults` | whether a default fits its type |
//! | `normal` | the normalized text |

mod compatibility;
mod defaults;
mod normal;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ringlog_client::schema::{avro::compile, registry::Source};
use serde::Deserialize;
use serde_json::Value;

use super::{NAME_BYTES_MAX, Origin, check_size, json_text};
pub(super) use compatibility::compare;
pub(super) use normal::normalize;

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// Types refer to each other by their index in `types`, which starts with the primitives.
#[derive(Debug)]
pub(super) struct Avro {
    types: Vec<Type>,
    root: usize,
    pub(super) invalid_default: Option<String>,
}

#[derive(Debug)]
struct Type {
    /// The full name, or the kind of a type without one.
    name: String,
    /// As written: full names, or names in the type's namespace.
    aliases: BTreeSet<String>,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Primitive,
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
    Record(BTreeMap<String, Field>),
    Enum { symbols: BTreeSet<String>, has_default: bool },
    Fixed(u64),
}

#[derive(Debug)]
struct Field {
    type_index: usize,
    aliases: BTreeSet<String>,
    default: Option<Value>,
}

pub(super) fn parse(source: &Source, origin: Origin) -> Result<Avro, String> {
    let schema: Value = json_text::document(&source.text)?;
    let mut builder = Builder { types: Vec::new(), names: HashMap::new(), first_new: usize::MAX };
    for name in PRIMITIVES {
        builder.push(name, Kind::Primitive);
    }
    for (name, text) in &source.references {
        let added = json_text::document(text).and_then(|schema| builder.add(&schema, ""));
        added.map_err(|error| format!("reference {name}: {error}"))?;
    }
    if origin == Origin::New {
        builder.first_new = builder.types.len();
    }
    let root = builder.add(&schema, "")?;
    builder.types.iter().skip(builder.first_new).try_for_each(validate_names)?;
    compile(source)?;
    let invalid_default = defaults::remove_unfit(&mut builder.types, builder.first_new);
    Ok(Avro { types: builder.types, root, invalid_default })
}

struct Builder {
    types: Vec<Type>,
    names: HashMap<String, usize>,
    /// Types from this index on are not registered yet, and are validated fully.
    first_new: usize,
}

impl Builder {
    fn add(&mut self, schema: &Value, namespace: &str) -> Result<usize, String> {
        if let Value::Array(branches) = schema {
            let branches = branches.iter().map(|it| self.add(it, namespace)).collect::<Result<_, _>>()?;
            return Ok(self.push("union", Kind::Union(branches)));
        }
        let name = schema.as_str().or(schema["type"].as_str());
        let name = name.ok_or("a type must be a name, a union, or an object whose `type` is a string")?;
        let kind = match name {
            _ if schema.is_string() => return self.find(name, namespace),
            "array" => Kind::Array(self.add(&schema["items"], namespace)?),
            "map" => Kind::Map(self.add(&schema["values"], namespace)?),
            "record" | "error" | "enum" | "fixed" => return self.define(schema, namespace),
            _ => return self.find(name, namespace),
        };
        Ok(self.push(name, kind))
    }

    fn push(&mut self, name: &str, kind: Kind) -> usize {
        self.types.push(Type { name: name.to_owned(), aliases: BTreeSet::new(), kind });
        self.types.len() - 1
    }

    fn find(&self, name: &str, namespace: &str) -> Result<usize, String> {
        let primitive = PRIMITIVES.iter().position(|primitive| *primitive == name);
        let index = primitive.or_else(|| self.names.get(&full_name(name, namespace)).copied());
        index.ok_or_else(|| format!("the type {name} is not defined; define it first, or add a reference"))
    }

    fn define(&mut self, schema: &Value, namespace: &str) -> Result<usize, String> {
        let name = full_name(name_of(schema)?, schema["namespace"].as_str().unwrap_or(namespace));
        check_size("a name", name.len(), NAME_BYTES_MAX)?;
        // The name is known before the fields are read, since they may use it.
        let index = self.push(&name, Kind::Record(BTreeMap::new()));
        let earlier = self.names.insert(name.clone(), index);
        if earlier.is_some_and(|earlier| earlier >= self.first_new) || PRIMITIVES.contains(&name.as_str()) {
            return Err(format!("the type {name} is defined twice; refer to it by its name"));
        }
        self.types[index].aliases = strings(schema, "aliases")?;
        self.types[index].kind = match schema["type"].as_str() {
            Some("record" | "error") => Kind::Record(self.fields(schema, split(&name, "").0)?),
            Some("enum") => {
                let (symbols, default) = (strings(schema, "symbols")?, schema["default"].as_str());
                let has_default = default.is_some_and(|symbol| symbols.contains(symbol));
                if default.is_some() && !has_default && index >= self.first_new {
                    return Err(format!("the default of the enum {name} is not one of its symbols"));
                }
                Kind::Enum { symbols, has_default }
            }
            _ => Kind::Fixed(schema["size"].as_u64().ok_or("`size` must be an integer")?),
        };
        Ok(index)
    }

    fn fields(&mut self, record: &Value, namespace: &str) -> Result<BTreeMap<String, Field>, String> {
        let mut fields = BTreeMap::new();
        for field in record["fields"].as_array().ok_or("`fields` must be an array")? {
            let type_index = self.add(&field["type"], namespace)?;
            let (aliases, default) = (strings(field, "aliases")?, field.get("default").cloned());
            fields.insert(name_of(field)?.to_owned(), Field { type_index, aliases, default });
        }
        Ok(fields)
    }
}

/// The decoder accepts any name, but clients do not. Namespaces are exempt: connectors derive them from host names.
fn validate_names(named: &Type) -> Result<(), String> {
    let mut names = vec![split(&named.name, "").1];
    match &named.kind {
        Kind::Record(fields) => names.extend(fields.keys().map(String::as_str)),
        Kind::Enum { symbols, .. } => names.extend(symbols.iter().map(String::as_str)),
        _ => {}
    }
    let is_valid = |name: &str| {
        name.starts_with(|it: char| !it.is_numeric())
            && name.chars().all(|it| it.is_alphanumeric() || it == '_')
    };
    names.into_iter().find(|name| !is_valid(name)).map_or(Ok(()), |name| {
        Err(format!(
            "invalid name {name:?} in {}: use letters, digits and `_`, and no digit first",
            named.name
        ))
    })
}

fn name_of(schema: &Value) -> Result<&str, String> {
    schema["name"].as_str().ok_or_else(|| "`name` must be a string".to_owned())
}

fn strings(schema: &Value, key: &str) -> Result<BTreeSet<String>, String> {
    let strings = Option::deserialize(&schema[key]).map(Option::unwrap_or_default);
    strings.map_err(|_| format!("`{key}` of {} must be an array of strings", schema["name"]))
}

/// The namespace and the simple name of `name`, which appears within `namespace`.
fn split<'a>(name: &'a str, namespace: &'a str) -> (&'a str, &'a str) {
    name.rsplit_once('.').unwrap_or((namespace, name))
}

fn full_name(name: &str, namespace: &str) -> String {
    match split(name, namespace) {
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}.{name}"),
    }
}
