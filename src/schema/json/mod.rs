//! JSON Schema, drafts 4 to 2020-12, as a graph of the constraints that apply to the root.
//!
//! | file | what it does |
//! |---|---|
//! | `build` | validates keywords, and builds the graph |
//! | `references` | resolves `$ref` within the given documents |
//! | `compatibility` | compares combinations, types and scalar constraints |
//! | `content` | compares the contents of objects and arrays |
//! | `validate`, `pattern` | validate a document, and match a name, with the `jsonschema` crate |

mod build;
mod compatibility;
mod content;
mod pattern;
mod references;
#[cfg(test)]
mod tests;
mod validate;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::Number;

use crate::json_text;
pub(crate) use build::parse;
pub(crate) use compatibility::compare;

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
pub(crate) struct JsonSchema {
    nodes: Vec<Node>,
    root: usize,
    /// The name and text of the schema itself, and of each reference.
    documents: BTreeMap<String, String>,
    validator: validate::Validator,
}

impl JsonSchema {
    /// The normalized texts of the schema and its references.
    pub(crate) fn resolved(&self) -> Result<String, String> {
        self.documents
            .iter()
            .map(|(name, text)| Ok(format!("{name:?}{}", json_text::normalize(text)?)))
            .collect()
    }

    pub(crate) fn is_string(&self) -> bool {
        let is_string = |index: &usize| matches!(self.nodes[*index], Node::Plain(Some("string"), _));
        is_string(&self.root) || self.nodes[self.root].parts().any(|it| is_string(&it))
    }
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

impl Node {
    /// The nodes that apply to the same value.
    fn parts(&self) -> impl Iterator<Item = usize> {
        let (parts, constraints) = match self {
            Node::AllOf(parts) | Node::Union { branches: parts, .. } => (&parts[..], None),
            Node::Not(part) => (std::slice::from_ref(part), None),
            Node::Plain(_, constraints) => (&[][..], Some(constraints)),
            Node::Unresolved(_) => (&[][..], None),
        };
        let conditional = constraints.into_iter().flat_map(|it| {
            let branches =
                ["if", "then", "else"].into_iter().filter_map(|keyword| it.applicators.get(keyword));
            branches.chain(it.dependent_schemas.values())
        });
        parts.iter().chain(conditional).copied()
    }
}

/// The default constrains nothing.
#[derive(Debug, Default, PartialEq)]
struct Constraints {
    /// `enum` or `const`, as JSON texts.
    values: Option<BTreeSet<String>>,
    bounds: BTreeMap<&'static str, Number>,
    multiple_of: Option<f64>,
    pattern: Option<String>,
    /// Only a warning depends on it, and only beside `type`.
    format: Option<String>,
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
