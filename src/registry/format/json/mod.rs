//! JSON Schema, drafts 4 to 2020-12, as a graph of the constraints that apply to the root.
//!
//! | file | what it does |
//! |---|---|
//! | `build` | validates keywords, and builds the graph |
//! | `references` | resolves `$ref` within the given documents |
//! | `compatibility` | compares combinations, types and scalar constraints |
//! | `content` | compares the contents of objects and arrays |

mod build;
mod compatibility;
mod content;
mod references;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Number;

pub(super) use build::parse;
pub(super) use compatibility::compare;

/// The indexes of the schemas `true` and `false`.
const ANYTHING: usize = 0;
const NOTHING: usize = 1;

const TYPES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];

/// Keywords that set a bound, and the type that they apply to.
const BOUNDS: [(&str, &str); 12] = [
    ("minimum", "number"),
    ("maximum", "number"),
    ("exclusiveMinimum", "number"),
    ("exclusiveMaximum", "number"),
    ("minLength", "string"),
    ("maxLength", "string"),
    ("minItems", "array"),
    ("maxItems", "array"),
    ("minContains", "array"),
    ("maxContains", "array"),
    ("minProperties", "object"),
    ("maxProperties", "object"),
];

/// Nodes refer to each other by their index.
#[derive(Debug)]
pub(super) struct JsonSchema {
    nodes: Vec<Node>,
    root: usize,
}

#[derive(Debug)]
enum Node {
    /// Values of one type, or of any type.
    Plain(Option<&'static str>, Arc<Constraints>),
    AllOf(Vec<usize>),
    /// `anyOf` or a list of types, or `oneOf` if it is exclusive.
    Union {
        branches: Vec<usize>,
        is_exclusive: bool,
    },
    Not(usize),
    /// A `$ref` in a stored schema that another registry has fetched. It is equal only to itself.
    Unresolved(String),
}

/// The default constrains nothing.
#[derive(Debug, Default, PartialEq)]
struct Constraints {
    /// `enum` or `const`, as JSON texts.
    values: Option<BTreeSet<String>>,
    bounds: BTreeMap<&'static str, Number>,
    multiple_of: Option<f64>,
    pattern: Option<String>,
    properties: BTreeMap<String, usize>,
    pattern_properties: BTreeMap<String, usize>,
    additional_properties: usize,
    /// The required properties, and whether each has a default.
    required: BTreeMap<String, bool>,
    dependent_required: BTreeMap<String, BTreeSet<String>>,
    dependent_schemas: BTreeMap<String, usize>,
    prefix_items: Vec<usize>,
    items: usize,
    has_unique_items: bool,
    /// Other keywords whose value is a schema, such as `contains` and `if`.
    applicators: BTreeMap<&'static str, usize>,
}
