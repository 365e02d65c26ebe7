//! Avro, as a graph of types. It accepts what Java's parser accepts, because that is what registries hold.
//!
//! | file | what it does |
//! |---|---|
//! | `read` | builds and validates the graph |
//! | `print` | the normalized and the resolved text |
//! | `defaults` | whether a default fits its type |
//! | `compatibility` | schema resolution |
//! | `decode`, `encode`, `union` | convert between payloads and JSON |

mod compatibility;
mod decode;
mod defaults;
mod encode;
mod print;
mod read;
#[cfg(test)]
mod tests;
mod union;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::Value;

pub(crate) use compatibility::compare;
pub(crate) use decode::decode;
pub(crate) use encode::encode;
pub(crate) use read::{identity, parse};

const PRIMITIVES: [(&str, Kind); 8] = [
    ("null", Kind::Null),
    ("boolean", Kind::Boolean),
    ("int", Kind::Int),
    ("long", Kind::Long),
    ("float", Kind::Float),
    ("double", Kind::Double),
    ("bytes", Kind::Bytes),
    ("string", Kind::String),
];

/// Units of time per second.
const MILLIS: i64 = 1_000;
const MICROS: i64 = 1_000_000;
const NANOS: i64 = 1_000_000_000;

/// Types refer to each other by their index in `types`, which starts with the primitives.
#[derive(Debug, Default)]
pub(crate) struct Avro {
    types: Vec<Type>,
    /// The named types, by their full names.
    names: HashMap<String, usize>,
    /// The types before this index come from references.
    first_own: usize,
    root: usize,
    pub(crate) invalid_default: Option<String>,
}

/// The attributes that the graph does not model, or only in part, as normalized JSON text.
type Attributes = BTreeMap<String, String>;

#[derive(Debug, Default)]
struct Type {
    /// The full name, or the kind of a type without one. Avro's JSON encoding names a union's branch by it.
    name: String,
    /// As written: full names, or names in the type's namespace.
    aliases: BTreeSet<String>,
    kind: Kind,
    logical: Option<Logical>,
    attributes: Attributes,
}

#[derive(Debug, Default)]
enum Kind {
    /// A name that has been used, but not defined yet. A parsed schema has none.
    #[default]
    Undefined,
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(usize),
    Map(usize),
    Union(Vec<usize>),
    Record(Indexed<Field>),
    /// The symbols, and whether one is the default.
    Enum(Indexed<String>, bool),
    Fixed(usize),
}

/// A logical type that is valid for its underlying type. Times have their units per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Logical {
    Decimal { precision: u64, scale: u64 },
    BigDecimal,
    Uuid,
    Duration,
    Date,
    Time(i64),
    Timestamp(i64),
    LocalTimestamp(i64),
}

#[derive(Debug)]
struct Field {
    name: String,
    type_index: usize,
    aliases: BTreeSet<String>,
    default: Option<Value>,
    attributes: Attributes,
}

/// Fields or symbols in the order of the encoding, and their positions by name.
#[derive(Debug)]
struct Indexed<T> {
    list: Vec<T>,
    positions: BTreeMap<String, usize>,
}

impl<T> Indexed<T> {
    fn get(&self, name: &str) -> Option<&T> {
        self.positions.get(name).map(|position| &self.list[*position])
    }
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

fn primitive(name: &str) -> Option<(usize, Kind)> {
    PRIMITIVES.into_iter().enumerate().find(|(_, it)| it.0 == name).map(|(index, it)| (index, it.1))
}
