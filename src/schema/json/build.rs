//! Validates the keywords of a JSON Schema and builds its graph. Subschemas wait in a queue, so a long chain of
//! references needs no stack. Unknown keywords and unused definitions are not read.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use serde::Deserialize;
use serde_json::{Number, Value};

use super::references::{Index, reference};
use super::validate::Validator;
use super::{ANYTHING, BOUNDS, Constraints, JsonSchema, NOTHING, Node, TYPES, pattern};
use crate::{Origin, References, json_text};

/// The end of a path that an error shows.
const PATH_BYTES_MAX: usize = 200;

/// Also returns the text to store.
pub(crate) fn parse(
    text: &str,
    references: &References,
    origin: Origin,
) -> Result<(JsonSchema, String), String> {
    let compact = json_text::compact(text, origin.depth_max())?;
    let mut documents: Vec<(&str, Value)> = vec![("", json_text::parse(text)?)];
    for (name, text) in references {
        documents.push((name, json_text::parse(text).map_err(|error| format!("reference {name}: {error}"))?));
    }
    let mut index = Index::default();
    documents.iter().try_for_each(|(name, document)| index.add(name, document))?;
    let nodes =
        vec![Node::Plain(None, Arc::default()), Node::Union { branches: Vec::new(), is_exclusive: true }];
    let mut builder =
        Builder { index, origin, nodes, known: HashMap::new(), queue: Vec::new(), path: String::new() };
    let root = builder.enqueue(&documents[0].1, "#");
    while let Some((index, schema, path)) = builder.queue.pop() {
        builder.path = path;
        builder.nodes[index] = builder.node(schema).map_err(|error| format!("{}: {error}", builder.path))?;
    }
    let Builder { mut nodes, index, known, .. } = builder;
    let (endless, extent) = measure(&nodes);
    for index in endless {
        if origin == Origin::New {
            return Err("a `$ref` leads back to itself without passing a property or an item".to_owned());
        }
        nodes[index] = Node::Unresolved("#".to_owned());
    }
    let validator = Validator::new(&index, &known, &nodes, extent);
    let documents = references.iter().cloned().chain([(String::new(), compact.clone())]).collect();
    Ok((JsonSchema { nodes, root, documents, validator }, compact))
}

/// The nodes that can apply to one value: their longest chain, and their number.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    pub chain: usize,
    pub width: usize,
}

/// Also returns the nodes that reach a cycle of references and combinations. Such a cycle would be compatible with everything.
fn measure(nodes: &[Node]) -> (Vec<usize>, Extent) {
    let (mut parents, mut open) = (vec![Vec::new(); nodes.len()], Vec::new());
    for (index, node) in nodes.iter().enumerate() {
        open.push(node.parts().inspect(|part| parents[*part].push(index)).count());
    }
    let (mut chains, mut widths) = (vec![1; nodes.len()], vec![1; nodes.len()]);
    let mut finite: Vec<_> = (0..nodes.len()).filter(|index| open[*index] == 0).collect();
    while let Some(index) = finite.pop() {
        for &parent in &parents[index] {
            chains[parent] = chains[parent].max(chains[index] + 1);
            // The library applies a shared node once.
            widths[parent] = nodes.len().min(widths[parent] + widths[index]);
            open[parent] -= 1;
            finite.extend((open[parent] == 0).then_some(parent));
        }
    }
    let [chain, width] = [chains, widths].map(|it| it.into_iter().max().unwrap_or(1));
    ((0..nodes.len()).filter(|index| open[*index] > 0).collect(), Extent { chain, width })
}

/// The schemas that the root reaches, by address, each with the index of its node.
pub(super) type Known<'a> = HashMap<*const Value, (usize, &'a Value)>;

struct Builder<'a> {
    index: Index<'a>,
    origin: Origin,
    nodes: Vec<Node>,
    known: Known<'a>,
    queue: Vec<(usize, &'a Value, String)>,
    /// The location of the current schema.
    path: String,
}

impl<'a> Builder<'a> {
    /// Returns the index that the node of `schema` will have.
    fn enqueue(&mut self, schema: &'a Value, path: &str) -> usize {
        match schema {
            Value::Bool(true) => ANYTHING,
            Value::Bool(false) => NOTHING,
            _ => {
                self.known
                    .entry(schema)
                    .or_insert_with(|| {
                        let start = path.floor_char_boundary(path.len().saturating_sub(PATH_BYTES_MAX));
                        self.queue.push((self.nodes.len(), schema, path[start..].to_owned()));
                        self.nodes.push(Node::AllOf(Vec::new()));
                        (self.nodes.len() - 1, schema)
                    })
                    .0
            }
        }
    }

    fn push(&mut self, node: Node) -> usize {
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn node(&mut self, schema: &'a Value) -> Result<Node, String> {
        if !schema.is_object() {
            return Err("a schema must be an object or a boolean".to_owned());
        }
        let mut all_of = Vec::from_iter(self.referenced(schema)?);
        if !self.index.applies_siblings(schema) {
            return Ok(Node::AllOf(all_of));
        }
        all_of.extend(self.list(schema, "allOf")?.into_iter().flatten());
        let mut parts = Vec::from_iter(self.typed(schema)?);
        for (keyword, is_exclusive) in [("anyOf", false), ("oneOf", true)] {
            parts.extend(self.list(schema, keyword)?.map(|branches| Node::Union { branches, is_exclusive }));
        }
        parts.extend(self.child(schema, "not").map(Node::Not));
        Ok(match (parts.len(), all_of.len()) {
            (0, 0) => Node::AllOf(vec![ANYTHING]),
            (1, 0) => parts.remove(0),
            _ => Node::AllOf(parts.into_iter().map(|part| self.push(part)).chain(all_of).collect()),
        })
    }

    fn referenced(&mut self, schema: &'a Value) -> Result<Option<usize>, String> {
        let Some(uri) = reference(schema) else { return Ok(None) };
        let uri = uri.as_str().ok_or("`$ref` must be a string")?;
        match (self.index.target(schema), self.origin) {
            (Some(target), _) => Ok(Some(self.enqueue(target, uri))),
            (None, Origin::Stored) => Ok(Some(self.push(Node::Unresolved(uri.to_owned())))),
            (None, Origin::New) => Err(format!(
                "the `$ref` {uri} is not in the schema or its references; register its target, and add it as a reference"
            )),
        }
    }

    /// The node for `type` and the constraints, if there are any.
    fn typed(&mut self, schema: &'a Value) -> Result<Option<Node>, String> {
        let mut constraints = scalar_constraints(schema)?;
        self.object_constraints(schema, &mut constraints)?;
        self.other_constraints(schema, &mut constraints)?;
        if self.origin == Origin::New {
            constraints
                .pattern
                .iter()
                .chain(constraints.pattern_properties.keys())
                .try_for_each(|it| pattern::check(it))?;
        }
        let constraints = Arc::new(constraints);
        let plain = |name: &Value| match TYPES.into_iter().find(|known| name == known) {
            None => Err(format!("the type {name} is not one of {}", TYPES.join(", "))),
            known => Ok(Node::Plain(known, constraints.clone())),
        };
        match schema.get("type") {
            None => Ok((*constraints != Constraints::default()).then_some(Node::Plain(None, constraints))),
            Some(Value::Array(names)) => {
                let branches = names.iter().map(|name| plain(name).map(|node| self.push(node)));
                Ok(Some(Node::Union { branches: branches.collect::<Result<_, _>>()?, is_exclusive: false }))
            }
            Some(name) => plain(name).map(Some),
        }
    }

    fn object_constraints(&mut self, schema: &'a Value, out: &mut Constraints) -> Result<(), String> {
        for (keyword, map) in
            [("properties", &mut out.properties), ("patternProperties", &mut out.pattern_properties)]
        {
            for (name, member) in members(schema, keyword)? {
                map.insert(name.clone(), self.enqueue(member, &format!("{}/{keyword}/{name}", self.path)));
            }
        }
        // Generators still write draft 3's `"required": true` on scalar properties, where validators ignore it.
        if !schema["required"].is_boolean() || schema["type"] == "object" {
            for name in
                read::<BTreeSet<String>>(schema, "required", "an array of strings")?.unwrap_or_default()
            {
                let property = &schema["properties"][&name];
                let default = property.get("default").or_else(|| self.index.target(property)?.get("default"));
                out.required.insert(name, default.is_some());
            }
        }
        for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
            for (name, member) in members(schema, keyword)? {
                if let Ok(names) = BTreeSet::deserialize(member) {
                    out.dependent_required.insert(name.clone(), names);
                } else {
                    let index = self.enqueue(member, &format!("{}/{keyword}/{name}", self.path));
                    out.dependent_schemas.insert(name.clone(), index);
                }
            }
        }
        out.additional_properties = self.rest(schema, ["additionalProperties", "unevaluatedProperties"], out);
        Ok(())
    }

    fn other_constraints(&mut self, schema: &'a Value, out: &mut Constraints) -> Result<(), String> {
        let (prefix, rest) =
            if schema["items"].is_array() { ("items", "additionalItems") } else { ("prefixItems", "items") };
        out.prefix_items = self.list(schema, prefix)?.unwrap_or_default();
        out.items = self.rest(schema, [rest, "unevaluatedItems"], out);
        for keyword in ["propertyNames", "contains", "if", "then", "else"] {
            out.applicators.extend(self.child(schema, keyword).map(|index| (keyword, index)));
        }
        Ok(())
    }

    /// The schema of the remaining properties or items. The two keywords mean the same unless schemas are combined.
    fn rest(
        &mut self,
        schema: &'a Value,
        [additional, unevaluated]: [&'static str; 2],
        out: &mut Constraints,
    ) -> usize {
        let is_combined = ["$ref", "allOf", "anyOf", "oneOf", "if"].iter().any(|it| schema.get(it).is_some());
        match (self.child(schema, additional), self.child(schema, unevaluated)) {
            (None, Some(index)) if is_combined => {
                out.applicators.insert(unevaluated, index);
                ANYTHING
            }
            (additional, unevaluated) => additional.or(unevaluated).unwrap_or(ANYTHING),
        }
    }

    fn child(&mut self, schema: &'a Value, keyword: &str) -> Option<usize> {
        Some(self.enqueue(schema.get(keyword)?, &format!("{}/{keyword}", self.path)))
    }

    fn list(&mut self, schema: &'a Value, keyword: &str) -> Result<Option<Vec<usize>>, String> {
        let Some(list) = schema.get(keyword) else { return Ok(None) };
        let items =
            list.as_array().ok_or_else(|| format!("`{keyword}` must be an array"))?.iter().enumerate();
        Ok(Some(
            items.map(|(at, item)| self.enqueue(item, &format!("{}/{keyword}/{at}", self.path))).collect(),
        ))
    }
}

fn scalar_constraints(schema: &Value) -> Result<Constraints, String> {
    let values: Option<Vec<Value>> = read(schema, "enum", "an array")?;
    let values = schema.get("const").map(std::slice::from_ref).or(values.as_deref());
    // 1.0 and 1 are the same value.
    let text = |value: &Value| value.to_string().trim_end_matches(".0").to_owned();
    let multiple_of = read(schema, "multipleOf", "a number")?;
    if multiple_of.is_some_and(|factor| factor <= 0.0) {
        return Err("`multipleOf` must be greater than 0".to_owned());
    }
    Ok(Constraints {
        values: values.map(|values| values.iter().map(text).collect()),
        bounds: bounds(schema)?,
        multiple_of,
        pattern: read(schema, "pattern", "a string")?,
        format: schema.get("type").and(schema["format"].as_str()).map(str::to_owned),
        has_unique_items: read(schema, "uniqueItems", "a boolean")?.unwrap_or_default(),
        ..Constraints::default()
    })
}

pub(super) fn bounds(schema: &Value) -> Result<BTreeMap<&'static str, Number>, String> {
    let mut bounds = BTreeMap::new();
    for (keyword, _) in BOUNDS {
        // In draft 4, `exclusiveMinimum` is a flag that modifies `minimum`.
        let source = match (keyword, schema[keyword].as_bool()) {
            ("exclusiveMinimum" | "exclusiveMaximum", Some(false)) => continue,
            ("exclusiveMinimum", Some(true)) => "minimum",
            ("exclusiveMaximum", Some(true)) => "maximum",
            _ => keyword,
        };
        bounds.extend(read(schema, source, "a number")?.map(|bound| (keyword, bound)));
    }
    Ok(bounds)
}

fn members<'a>(
    schema: &'a Value,
    keyword: &str,
) -> Result<impl Iterator<Item = (&'a String, &'a Value)> + use<'a>, String> {
    let object =
        schema.get(keyword).map(|it| it.as_object().ok_or_else(|| format!("`{keyword}` must be an object")));
    Ok(object.transpose()?.into_iter().flatten())
}

fn read<'a, T: Deserialize<'a>>(
    schema: &'a Value,
    keyword: &str,
    expected: &str,
) -> Result<Option<T>, String> {
    schema.get(keyword).map(T::deserialize).transpose().map_err(|_| format!("`{keyword}` must be {expected}"))
}
