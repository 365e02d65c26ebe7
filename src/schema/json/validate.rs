//! Validates a document with the `jsonschema` crate, before it is produced. `format` is not checked.
//!
//! The library gets one schema of draft 2020-12, with a definition for each node of the graph. Its references are
//! resolved already, so it reads a schema as the compatibility check does, and has no URI to fetch. The schema has a
//! property for each node, so `{"7": value}` validates a value against node 7.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use jsonschema::ValidationError;
use jsonschema::error::ValidationErrorKind as Kind;
use serde_json::{Map, Value, json};

use super::build::{Extent, Known, bounds};
use super::references::{Index, reference};
use super::{JsonSchema, Node, pattern};
use crate::input::{Fit, Json, Mismatch};
use crate::json_text;

/// The longest chain of nodes for one value, times the nesting of the document. The library recurses for each.
const RECURSION_MAX: usize = 512;
/// The most nodes that apply to one value, times the values of the document.
const STEPS_MAX: usize = 64 << 20;
const PATTERNS_MAX: usize = 1000;
/// The alternatives that are tried to explain one failure.
const EXPLAINED_BRANCHES_MAX: usize = 64;

/// The keywords with one subschema that every draft spells alike.
const APPLICATORS: [&str; 9] = [
    "additionalProperties",
    "unevaluatedProperties",
    "unevaluatedItems",
    "propertyNames",
    "contains",
    "if",
    "then",
    "else",
    "not",
];

#[derive(Debug)]
pub(super) struct Validator {
    schema: Value,
    extent: Extent,
    compiled: OnceLock<Result<jsonschema::Validator, String>>,
}

impl Validator {
    pub(super) fn new(index: &Index, known: &Known, nodes: &[Node], extent: Extent) -> Validator {
        let mut definitions = Map::from_iter([("0".to_owned(), true.into()), ("1".to_owned(), false.into())]);
        for (node, schema) in known.values() {
            let is_unresolved = matches!(nodes[*node], Node::Unresolved(_));
            let definition = if is_unresolved { unresolved("#") } else { definition(index, known, schema) };
            definitions.insert(node.to_string(), definition);
        }
        let schema = json!({"properties": definitions});
        Validator { schema, extent, compiled: OnceLock::new() }
    }

    fn compile(&self) -> Result<jsonschema::Validator, String> {
        let mut schema = self.schema.clone();
        let definitions = schema["properties"].as_object_mut().expect("it was built as an object");
        let patterns: BTreeSet<String> = definitions.values().flat_map(patterns).collect();
        if patterns.len() > PATTERNS_MAX {
            return Err(format!("the schema has more than {PATTERNS_MAX} patterns"));
        }
        let options = pattern::options(patterns.len(), pattern::VALUE_BACKTRACKS_MAX);
        // A pattern that cannot be compiled matches everything, and constrains nothing.
        let usable = |pattern: &str| pattern::compile(&options, pattern).map(|it| it.1);
        for definition in definitions.values_mut() {
            if let Some(Value::String(pattern)) = definition.get_mut("pattern") {
                *pattern = usable(pattern).unwrap_or_default();
            }
            if let Some(Value::Object(members)) = definition.get_mut("patternProperties") {
                let member = |(key, schema): (String, _)| {
                    usable(&key).map_or((String::new(), true.into()), |it| (it, schema))
                };
                *members = std::mem::take(members).into_iter().map(member).collect();
            }
        }
        options.build(&schema).map_err(|error| format!("the schema is invalid: {error}"))
    }
}

impl JsonSchema {
    pub(crate) fn validate(&self, json: &Json) -> Fit {
        let validator = &self.validator;
        let (Extent { chain, width }, (depth, values)) = (validator.extent, json.depth_and_values());
        if chain * depth > RECURSION_MAX || width * values > STEPS_MAX {
            return Err("the schema is too complex for this document".to_owned().into());
        }
        let compiled =
            validator.compiled.get_or_init(|| validator.compile()).as_ref().map_err(String::clone)?;
        let document = json!({self.root.to_string(): json_text::parse::<Value>(json.text)?});
        if compiled.is_valid(&document) {
            return Ok(());
        }
        Explanation { compiled, branches_left: EXPLAINED_BRANCHES_MAX }.check(&document)
    }
}

/// A schema that no value fits. Its error carries `cause`.
fn failure(cause: Value) -> Value {
    json!({"not": {"cause": cause}})
}

fn unresolved(uri: &str) -> Value {
    failure(format!("the schema's $ref {uri} is circular or not among its references").into())
}

fn uri(node: usize) -> String {
    format!("#/properties/{node}")
}

fn patterns(definition: &Value) -> impl Iterator<Item = String> {
    let names = definition["patternProperties"].as_object().into_iter().flat_map(Map::keys).cloned();
    names.chain(definition["pattern"].as_str().map(str::to_owned))
}

/// The keywords of one schema in draft 2020-12, with references in place of its subschemas.
fn definition(index: &Index, known: &Known, schema: &Value) -> Value {
    let link = |schema: &Value| match (known.get(&std::ptr::from_ref(schema)), schema) {
        (Some((node, _)), _) => json!({"$ref": uri(*node)}),
        (None, Value::Array(names)) => unique(names),
        (None, other) => (*other != false).into(),
    };
    let target =
        |uri: &Value| index.target(schema).map_or_else(|| unresolved(uri.as_str().unwrap_or_default()), link);
    let (mut out, mut all_of) = (json!({}), Vec::from_iter(reference(schema).map(target)));
    let is_tuple = schema["items"].is_array();
    for (keyword, value) in
        schema.as_object().filter(|_| index.applies_siblings(schema)).into_iter().flatten()
    {
        match (keyword.as_str(), value) {
            ("anyOf" | "oneOf" | "type", Value::Array(items)) if items.is_empty() => return false.into(),
            ("type" | "required", Value::Array(items)) => out[keyword] = unique(items),
            ("const", _) => out[keyword] = value.clone(),
            (_, Value::Null) => {}
            ("type" | "enum" | "multipleOf" | "pattern" | "uniqueItems", _) => out[keyword] = value.clone(),
            (_, Value::Array(items)) if items.is_empty() => {}
            ("allOf", Value::Array(items)) => all_of.extend(items.iter().map(link)),
            // The library's own error has those of all branches, which takes exponential time and memory.
            ("anyOf" | "oneOf", Value::Array(items)) => {
                let nodes = items.iter().filter_map(|it| Some(known.get(&std::ptr::from_ref(it))?.0));
                let (branches, nodes) = (Value::from_iter(items.iter().map(link)), Value::from_iter(nodes));
                all_of.push(json!({"if": {keyword: branches}, "else": failure(json!([keyword, nodes]))}));
            }
            ("items" | "prefixItems", Value::Array(items)) if is_tuple == (keyword == "items") => {
                out["prefixItems"] = items.iter().map(link).collect();
            }
            ("items" | "additionalItems", _) if is_tuple != (keyword == "items") => {
                out["items"] = link(value)
            }
            ("properties" | "patternProperties", Value::Object(members)) => {
                out[keyword] = members.iter().map(|(name, member)| (name.clone(), link(member))).collect();
            }
            ("dependencies" | "dependentRequired" | "dependentSchemas", Value::Object(members)) => {
                for (name, member) in members {
                    out[if member.is_array() { "dependentRequired" } else { "dependentSchemas" }][name] =
                        link(member);
                }
            }
            _ if APPLICATORS.contains(&keyword.as_str()) => out[keyword] = link(value),
            _ => {}
        }
    }
    for (keyword, bound) in
        bounds(schema).ok().filter(|_| index.applies_siblings(schema)).into_iter().flatten()
    {
        // The library refuses a count that is negative or a fraction.
        if keyword.ends_with("imum") || bound.as_f64().is_some_and(|it| it >= 0.0 && it.fract() == 0.0) {
            out[keyword] = bound.into();
        }
    }
    if !all_of.is_empty() {
        out["allOf"] = all_of.into();
    }
    out
}

fn unique(names: &[Value]) -> Value {
    json!(names.iter().filter_map(Value::as_str).collect::<BTreeSet<_>>())
}

/// Finds the part of a document that does not fit.
struct Explanation<'a> {
    compiled: &'a jsonschema::Validator,
    branches_left: usize,
}

impl Explanation<'_> {
    fn check(&mut self, document: &Value) -> Fit {
        self.compiled.validate(document).map_err(|error| {
            let steps: Vec<_> = error.instance_path().segments().skip(1).collect();
            steps.into_iter().rev().fold(self.cause(&error), Mismatch::at)
        })
    }

    fn cause(&mut self, error: &ValidationError) -> Mismatch {
        match error.kind() {
            Kind::Required { property } => Mismatch::missing(property.as_str().unwrap_or_default()),
            Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected } => {
                Mismatch::unknown(unexpected.first().map_or("", String::as_str))
            }
            Kind::PropertyNames { error } => {
                self.cause(error).at(error.instance().as_str().unwrap_or_default())
            }
            Kind::Not { schema } => match &schema["cause"] {
                Value::String(cause) => cause.clone().into(),
                Value::Array(parts) => self.alternatives(&parts[0], &parts[1], error.instance()),
                _ => "`not` excludes the value".to_owned().into(),
            },
            _ => error.masked_with("the value").to_string().into(),
        }
    }

    fn alternatives(&mut self, keyword: &Value, nodes: &Value, value: &Value) -> Mismatch {
        let mut closest = Mismatch::from(format!("the value fits none of the alternatives in {keyword}"));
        for node in nodes.as_array().into_iter().flatten() {
            let Some(left) = self.branches_left.checked_sub(1) else { break };
            self.branches_left = left;
            match self.check(&json!({node.to_string(): value})) {
                Ok(()) => {
                    return format!("the value fits more than one of the alternatives in {keyword}").into();
                }
                Err(mismatch) => closest = closest.deeper(mismatch),
            }
        }
        closest
    }
}
