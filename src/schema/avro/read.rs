//! Reads the JSON of a schema and its references into a graph of types.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Attributes, Avro, Field, Indexed, Kind, Logical, MICROS, MILLIS, NANOS, PRIMITIVES, Type};
use super::{defaults, full_name, primitive, split};
use crate::json_text::{self, Members, part, sorted};
use crate::{Origin, References, SCHEMA_BYTES_MAX, check_name_length};

/// Names that wait for their definition. Each is a copy of its namespace.
const UNDEFINED_MAX: usize = 10_000;

/// Also returns the text to store.
pub(crate) fn parse(text: &str, references: &References, origin: Origin) -> Result<(Avro, String), String> {
    let mut reader = Reader::new();
    for (name, text) in references {
        let added = reader.document(text, Origin::Stored).and_then(|_| reader.check_defined());
        added.map_err(|error| format!("reference {name}: {error}"))?;
    }
    (reader.avro.first_own, reader.has_forward_use) = (reader.avro.types.len(), false);
    let text = reader.document(text, origin)?;
    reader.check_defined()?;
    let mut avro = reader.avro;
    let first_new = if origin == Origin::New { avro.first_own } else { usize::MAX };
    avro.types.iter().skip(first_new).try_for_each(|it| validate(it, &avro.types))?;
    avro.invalid_default = defaults::remove_unfit(&mut avro.types, first_new);
    // Most parsers need each definition at the type's first use.
    let reordered = reader.has_forward_use.then(|| avro.normalized().ok()).flatten();
    Ok((avro, reordered.filter(|it| it.len() <= SCHEMA_BYTES_MAX).unwrap_or(text)))
}

/// The normalized text, without knowledge of the references.
pub(crate) fn identity(text: &str) -> Result<String, String> {
    let mut reader = Reader::new();
    reader.document(text, Origin::Stored)?;
    reader.avro.normalized()
}

struct Reader {
    avro: Avro,
    origin: Origin,
    undefined: BTreeSet<usize>,
    has_forward_use: bool,
}

impl Reader {
    fn new() -> Reader {
        let types = PRIMITIVES.map(|(name, kind)| Type { name: name.to_owned(), kind, ..Type::default() });
        let avro = Avro { types: types.into(), ..Avro::default() };
        Reader { avro, origin: Origin::Stored, undefined: BTreeSet::new(), has_forward_use: false }
    }

    /// Sets the root, and returns the compact text.
    fn document(&mut self, text: &str, origin: Origin) -> Result<String, String> {
        let text = without_comments(text);
        let compact = json_text::compact(&text, origin.depth_max())?;
        self.origin = origin;
        self.avro.root = self.add(json_text::parse(&text)?, "")?;
        Ok(compact)
    }

    fn check_defined(&self) -> Result<(), String> {
        self.undefined.first().map_or(Ok(()), |index| {
            let name = &self.avro.types[*index].name;
            Err(format!("the type {name} is not defined; define it, or add a reference"))
        })
    }

    fn add(&mut self, schema: &RawValue, namespace: &str) -> Result<usize, String> {
        const INVALID: &str = "a type must be a name, a union, or an object whose `type` is a string";
        let mut rest: Members = match schema.get().as_bytes()[0] {
            b'"' => return self.find(&part::<String>(schema)?, namespace),
            b'[' => {
                let branches = part::<Vec<_>>(schema)?.into_iter().map(|it| self.add(it, namespace));
                let kind = Kind::Union(branches.collect::<Result<_, _>>()?);
                return Ok(self.push(Type { name: "union".to_owned(), kind, ..Type::default() }));
            }
            _ => part(schema).map_err(|_| INVALID)?,
        };
        let inner = rest.remove("type").ok_or(INVALID)?;
        let name = match part::<String>(inner) {
            Err(_) if self.origin == Origin::Stored => return self.add(inner, namespace),
            name => name.map_err(|_| INVALID)?,
        };
        let kind = match (name.as_str(), primitive(&name)) {
            ("array", _) => Kind::Array(self.add(required(&mut rest, "items")?, namespace)?),
            ("map", _) => Kind::Map(self.add(required(&mut rest, "values")?, namespace)?),
            ("record" | "error" | "enum" | "fixed", _) => return self.define(&name, rest, namespace),
            (_, Some((_, kind))) if !rest.is_empty() => kind,
            _ => return self.find(&name, namespace),
        };
        let (logical, attributes) = (logical(&kind, &rest), attributes(rest)?);
        Ok(self.push(Type { name, kind, logical, attributes, ..Type::default() }))
    }

    fn push(&mut self, new: Type) -> usize {
        self.avro.types.push(new);
        self.avro.types.len() - 1
    }

    /// A simple name means a type of the enclosing namespace, or else one without a namespace.
    fn find(&mut self, name: &str, namespace: &str) -> Result<usize, String> {
        let (full, names) = (full_name(name, namespace), &self.avro.names);
        let known = names.get(&full).or_else(|| names.get(name)).copied();
        if let Some(index) = primitive(name).map(|it| it.0).or(known) {
            return Ok(index);
        }
        if self.undefined.len() == UNDEFINED_MAX {
            self.check_defined()?;
        }
        self.has_forward_use = true;
        self.declare(full)
    }

    fn declare(&mut self, name: String) -> Result<usize, String> {
        check_name_length(name.len())?;
        let index = self.push(Type { name: name.clone(), ..Type::default() });
        self.avro.names.insert(name, index);
        self.undefined.insert(index);
        Ok(index)
    }

    fn define(&mut self, keyword: &str, mut rest: Members, namespace: &str) -> Result<usize, String> {
        let written: String = read(&mut rest, "name", "a string")?;
        let own = rest.remove("namespace").and_then(|it| part::<String>(it).ok());
        let name = full_name(&written, own.as_deref().unwrap_or(namespace));
        let (earlier, is_new) = (self.avro.names.get(&name).copied(), self.origin == Origin::New);
        let awaited = earlier.filter(|index| self.undefined.contains(index));
        // A type may replace that of a reference: generated code writes its references out.
        let is_repeated = earlier != awaited && earlier >= Some(self.avro.first_own);
        if (is_new && is_repeated) || primitive(&name).is_some() {
            return Err(format!("the type {name} is defined twice; refer to it by its name"));
        }
        // The name is known before the fields are read, since they may use it.
        let index = awaited.map_or_else(|| self.declare(name.clone()), Ok)?;
        self.undefined.remove(&index);
        let kind = match keyword {
            "enum" => {
                let symbols = read(&mut rest.clone(), "symbols", "an array of strings")?;
                let symbols = self.indexed(symbols, String::clone, &name)?;
                let default = rest.get("default").and_then(|it| part::<String>(it).ok());
                let has_default = default.as_ref().is_some_and(|it| symbols.get(it).is_some());
                if is_new && default.is_some() && !has_default {
                    return Err(format!("the default of the enum {name} is not one of its symbols"));
                }
                Kind::Enum(symbols, has_default)
            }
            "fixed" => Kind::Fixed(read(&mut rest.clone(), "size", "an integer")?),
            _ => {
                let fields = read::<Vec<Members>>(&mut rest, "fields", "an array of objects")?.into_iter();
                let fields = fields.map(|it| self.field(it, split(&name, "").0)).collect::<Result<_, _>>()?;
                Kind::Record(self.indexed(fields, |it: &Field| it.name.clone(), &name)?)
            }
        };
        let (aliases, logical) = (self.aliases(&mut rest)?, logical(&kind, &rest));
        let mut attributes = attributes(rest)?;
        attributes.insert("type".to_owned(), json_text::quote(keyword));
        self.avro.types[index] = Type { name, aliases, kind, logical, attributes };
        Ok(index)
    }

    fn field(&mut self, mut rest: Members, namespace: &str) -> Result<Field, String> {
        let name: String = read(&mut rest, "name", "a string")?;
        check_name_length(name.len())?;
        let type_index = self.add(required(&mut rest, "type")?, namespace)?;
        let (aliases, default) = (self.aliases(&mut rest)?, rest.get("default").and_then(|it| part(it).ok()));
        rest.retain(|key, value| (key.as_str(), value.get()) != ("order", "\"ascending\""));
        Ok(Field { name, type_index, aliases, default, attributes: attributes(rest)? })
    }

    fn aliases(&self, rest: &mut Members) -> Result<BTreeSet<String>, String> {
        match rest.remove("aliases").map(part::<Option<_>>).transpose() {
            Err(_) if self.origin == Origin::New => Err("`aliases` must be an array of strings".to_owned()),
            aliases => Ok(aliases.unwrap_or_default().flatten().unwrap_or_default()),
        }
    }

    fn indexed<T>(&self, list: Vec<T>, name: fn(&T) -> String, owner: &str) -> Result<Indexed<T>, String> {
        let mut positions = BTreeMap::new();
        for (position, item) in list.iter().enumerate() {
            if positions.insert(name(item), position).is_some() && self.origin == Origin::New {
                return Err(format!("{owner} has the duplicate name {}", name(item)));
            }
        }
        Ok(Indexed { list, positions })
    }
}

/// The rules that decoding does not need. Namespaces are exempt: connectors derive them from host names.
fn validate(new: &Type, types: &[Type]) -> Result<(), String> {
    let mut names = vec![split(&new.name, "").1];
    match &new.kind {
        Kind::Record(Indexed { positions, .. }) | Kind::Enum(Indexed { positions, .. }, _) => {
            names.extend(positions.keys().map(String::as_str));
        }
        Kind::Union(branches) => {
            let mut seen = BTreeSet::new();
            for branch in branches.iter().map(|index| &types[*index]) {
                if matches!(branch.kind, Kind::Union(_)) || !seen.insert(&branch.name) {
                    return Err(format!("a union has a nested union or a duplicate branch: {}", branch.name));
                }
            }
        }
        _ => {}
    }
    let is_valid = |name: &str| {
        name.starts_with(|it: char| !it.is_numeric())
            && name.chars().all(|it| it.is_alphanumeric() || it == '_')
    };
    names.into_iter().find(|name| !is_valid(name)).map_or(Ok(()), |name| {
        Err(format!("invalid name {name:?} in {}: use letters, digits and `_`, and no digit first", new.name))
    })
}

/// The specification says to ignore a logical type that is unknown or invalid.
fn logical(kind: &Kind, attributes: &Members) -> Option<Logical> {
    let number = |key: &str| part::<u64>(attributes.get(key)?).ok();
    Some(match (part::<String>(attributes.get("logicalType")?).ok()?.as_str(), kind) {
        ("decimal", Kind::Bytes | Kind::Fixed(_)) => {
            let (precision, scale) = (number("precision")?, number("scale").unwrap_or(0));
            (precision >= scale.max(1)).then_some(Logical::Decimal { precision, scale })?
        }
        ("big-decimal", Kind::Bytes) => Logical::BigDecimal,
        ("uuid", Kind::String | Kind::Fixed(16)) => Logical::Uuid,
        ("duration", Kind::Fixed(12)) => Logical::Duration,
        ("date", Kind::Int) => Logical::Date,
        ("time-millis", Kind::Int) => Logical::Time(MILLIS),
        ("time-micros", Kind::Long) => Logical::Time(MICROS),
        ("timestamp-millis", Kind::Long) => Logical::Timestamp(MILLIS),
        ("timestamp-micros", Kind::Long) => Logical::Timestamp(MICROS),
        ("timestamp-nanos", Kind::Long) => Logical::Timestamp(NANOS),
        ("local-timestamp-millis", Kind::Long) => Logical::LocalTimestamp(MILLIS),
        ("local-timestamp-micros", Kind::Long) => Logical::LocalTimestamp(MICROS),
        ("local-timestamp-nanos", Kind::Long) => Logical::LocalTimestamp(NANOS),
        _ => return None,
    })
}

fn attributes(rest: Members) -> Result<Attributes, String> {
    let kept = rest.into_iter().filter(|(key, value)| (key.as_str(), value.get()) != ("doc", "null"));
    kept.map(|(key, value)| Ok((key, sorted(value)?))).collect()
}

fn required<'a>(members: &mut Members<'a>, key: &str) -> Result<&'a RawValue, String> {
    members.remove(key).ok_or_else(|| format!("`{key}` is missing"))
}

fn read<'a, T: Deserialize<'a>>(members: &mut Members<'a>, key: &str, expected: &str) -> Result<T, String> {
    members.remove(key).and_then(|it| part(it).ok()).ok_or_else(|| format!("`{key}` must be {expected}"))
}

/// Replaces `//` and `/* */` comments with white space, and keeps the line numbers.
fn without_comments(mut text: &str) -> String {
    let (mut out, mut in_string, mut is_escaped) = (String::with_capacity(text.len()), false, false);
    while let Some(character) = text.chars().next() {
        let comment_bytes = match text.as_bytes() {
            [b'/', b'/', ..] if !in_string => text.find('\n').or(Some(text.len())),
            // The JSON parser reports a comment that is not closed.
            [b'/', b'*', ..] if !in_string => match text[2..].find("*/") {
                None => return out + text,
                Some(at) => Some(at + 4),
            },
            _ => None,
        };
        let piece;
        (piece, text) = text.split_at(comment_bytes.unwrap_or(character.len_utf8()));
        in_string ^= character == '"' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        out.extend(piece.chars().map(|it| if comment_bytes.is_none() || it == '\n' { it } else { ' ' }));
    }
    out
}
