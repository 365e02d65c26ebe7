//! Validates a document against a JSON Schema of drafts 4 to 2020-12, before it is produced.
//!
//! `format`, `unevaluated*`, dynamic references and patterns with lookaround are not checked. A `$ref` is resolved only
//! among the registered references.

use std::cell::RefCell;
use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};

use regex::{Regex, RegexBuilder};
use serde_json::Value;

use super::Source;
use super::input::{self, Effort, Fit, Json, Members, Mismatch, Node};
use ringlog_machine::search::Decimal;

const PATTERNS_MAX: usize = 64;
const PATTERN_BYTES_MAX: usize = 2 << 20;
/// The cost of compiling a pattern, in steps of [`Effort`].
const PATTERN_STEPS: usize = 2_000;

pub(super) struct JsonSchema {
    root: Value,
    references: Vec<(String, Value)>,
    /// `None` for a pattern that cannot be compiled.
    patterns: RefCell<HashMap<String, Option<Regex>>>,
}

impl JsonSchema {
    pub fn compile(source: &Source) -> Result<JsonSchema, String> {
        let parse = |text: &str| serde_json::from_str(text).map_err(|error| error.to_string());
        let references = source.references.iter().map(|(name, text)| Ok((name.clone(), parse(text)?)));
        let references = references.collect::<Result<_, String>>()?;
        Ok(JsonSchema { root: parse(&source.text)?, references, patterns: RefCell::default() })
    }

    pub fn is_string(&self) -> bool {
        list(&self.root["type"]).iter().any(|name| name == "string")
    }

    pub fn validate(&self, json: &Json) -> Fit {
        let mut validator = Validator { all: self, document: &self.root, effort: Effort::default() };
        let result = validator.check(&self.root, json);
        validator.effort.spend(0).and(result)
    }
}

struct Validator<'a> {
    all: &'a JsonSchema,
    /// What `#` refers to.
    document: &'a Value,
    effort: Effort,
}

impl<'a> Validator<'a> {
    /// An absent schema is null, and accepts everything.
    fn check(&mut self, schema: &'a Value, json: &Json) -> Fit {
        if !schema.is_object() {
            self.effort.spend(usize::from(!schema.is_null()))?;
            return require(*schema != false, json, "nothing");
        }
        self.effort.enter(json)?;
        let result = self.keywords(schema, json);
        self.effort.leave();
        result
    }

    fn keywords(&mut self, schema: &'a Value, json: &Json) -> Fit {
        if let Some(reference) = schema["$ref"].as_str() {
            self.follow(reference, json)?;
            // Up to draft 7, which is the default, the keywords beside `$ref` are ignored.
            if !self.document["$schema"].as_str().is_some_and(|url| url.contains("/draft/20")) {
                return Ok(());
            }
        }
        self.effort.spend(["type", "enum", "required"].iter().map(|it| list(&schema[it]).len() / 8).sum())?;
        type_and_value(schema, json)?;
        match &json.node {
            Node::Number => number(schema, json)?,
            Node::String(text) => self.string(schema, json, text)?,
            Node::Array(items) => self.array(schema, json, items)?,
            Node::Object(members) => self.object(schema, json, members)?,
            Node::Null | Node::Bool(_) => {}
        }
        self.combinations(schema, json)
    }

    fn follow(&mut self, reference: &str, json: &Json) -> Fit {
        let unknown = || format!("the schema's $ref {reference} is not among its references");
        let (document, target) = self.resolve(reference).ok_or_else(unknown)?;
        let outer = std::mem::replace(&mut self.document, document);
        let result = self.check(target, json);
        self.document = outer;
        result
    }

    /// The document and the schema within it.
    fn resolve(&mut self, reference: &str) -> Option<(&'a Value, &'a Value)> {
        let (url, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let (all, relative) = (self.all, url.trim_start_matches(['.', '/']));
        let is_meant = |name: &str| {
            name.trim_end_matches('#')
                .strip_suffix(relative)
                .is_some_and(|base| base.is_empty() || base.ends_with('/'))
        };
        let named = |is_meant: &dyn Fn(&str) -> bool| {
            all.references.iter().find(|it| is_meant(&it.0)).map(|it| &it.1)
        };
        let mut documents = std::iter::once(&all.root).chain(all.references.iter().map(|it| &it.1));
        let document = (url.is_empty().then_some(self.document))
            .or_else(|| named(&|name| name == url || name == reference))
            .or_else(|| named(&is_meant))
            .or_else(|| documents.find_map(|it| self.identified(it, &is_meant)))?;
        let target = document.pointer(&percent_decoded(fragment));
        Some((
            document,
            target.or_else(|| self.identified(document, &|id| id.trim_start_matches('#') == fragment))?,
        ))
    }

    /// Finds a subschema by its id or anchor.
    fn identified(&mut self, schema: &'a Value, is_meant: &dyn Fn(&str) -> bool) -> Option<&'a Value> {
        self.effort.spend(1).ok()?;
        if ["$id", "id", "$anchor"].iter().any(|keyword| schema[keyword].as_str().is_some_and(is_meant)) {
            return Some(schema);
        }
        let mut children =
            entries(schema).map(|(_, child)| child).chain(schema.as_array().into_iter().flatten());
        children.find_map(|child| self.identified(child, is_meant))
    }

    fn combinations(&mut self, schema: &'a Value, json: &Json) -> Fit {
        list(&schema["allOf"]).iter().try_for_each(|part| self.check(part, json))?;
        for (keyword, enough) in [("anyOf", 1), ("oneOf", 2)] {
            let Some(alternatives) = schema[keyword].as_array() else { continue };
            let mut mismatches = Vec::new();
            let fits =
                |it: &&'a Value| self.check(it, json).map_err(|mismatch| mismatches.push(mismatch)).is_ok();
            match alternatives.iter().filter(fits).take(enough).count() {
                0 => {
                    let general = json.expected(format_args!("one of the alternatives in {keyword}"));
                    return Err(mismatches.into_iter().fold(general, Mismatch::deeper));
                }
                count => require(count == 1, json, "a value that fits only one alternative in oneOf")?,
            }
        }
        if let Some(excluded) = schema.get("not") {
            require(self.check(excluded, json).is_err(), json, "a value that `not` does not exclude")?;
        }
        let Some(condition) = schema.get("if") else { return Ok(()) };
        let branch = if self.check(condition, json).is_ok() { "then" } else { "else" };
        self.check(&schema[branch], json)
    }

    fn string(&mut self, schema: &Value, json: &Json, text: &str) -> Fit {
        size(schema, ["minLength", "maxLength"], text.chars().count())?;
        let Some(pattern) = schema["pattern"].as_str() else { return Ok(()) };
        require(self.matches(pattern, text)? != Some(false), json, format_args!("a match of {pattern}"))
    }

    fn array(&mut self, schema: &'a Value, json: &Json, items: &[Json]) -> Fit {
        size(schema, ["minItems", "maxItems"], items.len())?;
        let (first, rest) = match &schema["items"] {
            Value::Array(first) => (&first[..], &schema["additionalItems"]),
            rest => (list(&schema["prefixItems"]), rest),
        };
        for (index, item) in items.iter().enumerate() {
            self.check(first.get(index).unwrap_or(rest), item).map_err(|it| it.at(index))?;
        }
        if let Some(wanted) = schema.get("contains") {
            let count = items.iter().filter(|item| self.check(wanted, item).is_ok()).count();
            require(count > 0 || schema["minContains"] == 0, json, "an element that fits `contains`")?;
            size(schema, ["minContains", "maxContains"], count)?;
        }
        if schema["uniqueItems"] == true {
            self.effort.spend(json.text.len() / 8)?;
            let mut seen = HashSet::new();
            if let Some(index) = items.iter().position(|item| !seen.insert(canonical(item))) {
                return Err(items[index].expected("a unique element").at(index));
            }
        }
        Ok(())
    }

    fn object(&mut self, schema: &'a Value, json: &Json, members: &Members) -> Fit {
        size(schema, ["minProperties", "maxProperties"], members.len())?;
        for (name, value) in members {
            self.property(schema, name, value)?;
            for keyword in ["dependencies", "dependentRequired", "dependentSchemas"] {
                match &schema[keyword][name] {
                    names @ Value::Array(_) => required(names, members)?,
                    dependent => self.check(dependent, json)?,
                }
            }
        }
        required(&schema["required"], members)
    }

    fn property(&mut self, schema: &'a Value, name: &str, value: &Json) -> Fit {
        if let Some(names) = schema.get("propertyNames") {
            self.check(names, &Json { text: name, node: Node::String(name.to_owned()) })
                .map_err(|it| it.at(name))?;
        }
        let mut schemas = Vec::from_iter(schema["properties"].get(name));
        for (pattern, schema) in entries(&schema["patternProperties"]) {
            schemas
                .extend(self.matches(pattern, name)?.map_or(Some(&Value::Null), |it| it.then_some(schema)));
        }
        match &schema["additionalProperties"] {
            _ if !schemas.is_empty() => {}
            Value::Bool(false) => return Err(Mismatch::unknown(name)),
            additional => schemas.push(additional),
        }
        schemas.into_iter().try_for_each(|schema| self.check(schema, value)).map_err(|it| it.at(name))
    }

    /// `None` if the pattern is not supported.
    fn matches(&mut self, pattern: &str, text: &str) -> Fit<Option<bool>> {
        self.effort.spend(1 + (pattern.len() + text.len()) / 64)?;
        let mut patterns = self.all.patterns.borrow_mut();
        if !patterns.contains_key(pattern) {
            self.effort.spend(PATTERN_STEPS)?;
            if patterns.len() == PATTERNS_MAX {
                patterns.clear();
            }
            // In JSON Schema, these classes are ASCII.
            let ascii =
                pattern.replace(r"\\", r"\x5c").replace(r"\d", "[0-9]").replace(r"\w", "[0-9A-Za-z_]");
            let compile = || RegexBuilder::new(&ascii).size_limit(PATTERN_BYTES_MAX).build().ok();
            let is_short = pattern.len() <= ringlog_machine::search::PATTERN_BYTES_MAX;
            patterns.insert(pattern.to_owned(), is_short.then(compile).flatten());
        }
        Ok(patterns[pattern].as_ref().map(|regex| regex.is_match(text)))
    }
}

fn type_and_value(schema: &Value, json: &Json) -> Fit {
    let has_type = |name: &Value| match json.node {
        Node::Null => name == "null",
        Node::Bool(_) => name == "boolean",
        Node::Number if name == "integer" => {
            Decimal::parse(json.text).is_some_and(|it| it.exponent >= it.digits.len() as i64)
        }
        Node::Number => name == "number",
        Node::String(_) => name == "string",
        Node::Array(_) => name == "array",
        Node::Object(_) => name == "object",
    };
    if let Some(types) = schema.get("type") {
        require(list(types).iter().any(has_type), json, format_args!("the type {types}"))?;
    }
    if let Some(values) = schema.get("enum") {
        require(list(values).iter().any(|it| equals(json, it)), json, format_args!("one of {values}"))?;
    }
    schema.get("const").map_or(Ok(()), |value| require(equals(json, value), json, value))
}

fn number(schema: &Value, json: &Json) -> Fit {
    for (inclusive, exclusive, side, words) in [
        ("minimum", "exclusiveMinimum", Ordering::Greater, ["at least", "more than"]),
        ("maximum", "exclusiveMaximum", Ordering::Less, ["at most", "less than"]),
    ] {
        // In draft 4, the exclusive keyword is a flag.
        for (limit, is_exclusive) in
            [(&schema[inclusive], schema[exclusive] == true), (&schema[exclusive], true)]
        {
            let holds =
                compare(json, limit).is_none_or(|order| order == side || (order.is_eq() && !is_exclusive));
            require(holds, json, format_args!("{} {limit}", words[usize::from(is_exclusive)]))?;
        }
    }
    let factor = schema["multipleOf"].as_number().and_then(|it| input::decimal(&it.to_string()));
    let Some(factor) = factor.filter(|it| *it != 0) else { return Ok(()) };
    require(json.decimal()? % &factor == 0, json, format_args!("a multiple of {factor}"))
}

fn compare(json: &Json, number: &Value) -> Option<Ordering> {
    let number = Decimal::parse(&number.as_number()?.to_string())?;
    Some(Decimal::parse(json.text)?.compare(&number))
}

fn equals(json: &Json, value: &Value) -> bool {
    match (&json.node, value) {
        (Node::Null, Value::Null) => true,
        (Node::Bool(a), Value::Bool(b)) => a == b,
        (Node::Number, _) => compare(json, value) == Some(Ordering::Equal),
        (Node::String(a), Value::String(b)) => a == b,
        (Node::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| equals(a, b)),
        (Node::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(name, a)| b.get(name).is_some_and(|b| equals(a, b)))
        }
        _ => false,
    }
}

/// A text that equal values share.
fn canonical(json: &Json) -> String {
    match (&json.node, Decimal::parse(json.text)) {
        (_, Some(Decimal { sign, digits, exponent })) => format!("{sign}*{digits}e{exponent},"),
        (Node::String(text), _) => format!("{text:?}"),
        (Node::Array(items), _) => format!("[{}]", items.iter().map(canonical).collect::<String>()),
        (Node::Object(members), _) => {
            let members: Vec<_> =
                members.iter().map(|(name, it)| format!("{name:?}{}", canonical(it))).collect();
            format!("{{{}}}", members.concat())
        }
        _ => json.text.to_owned(),
    }
}

fn size(schema: &Value, [min, max]: [&str; 2], count: usize) -> Fit {
    for (keyword, wrong) in [(min, Ordering::Less), (max, Ordering::Greater)] {
        if let Some(limit) = schema[keyword].as_u64().filter(|limit| (count as u64).cmp(limit) == wrong) {
            return Err(format!("{keyword} is {limit}, found {count}").into());
        }
    }
    Ok(())
}

fn required(names: &Value, members: &Members) -> Fit {
    let missing = list(names).iter().filter_map(Value::as_str).find(|name| !members.contains_key(*name));
    missing.map_or(Ok(()), |name| Err(Mismatch::missing(name)))
}

fn require(holds: bool, json: &Json, expected: impl std::fmt::Display) -> Fit {
    if holds { Ok(()) } else { Err(json.expected(expected)) }
}

/// The values of a keyword that can be absent, one value, or an array.
fn list(value: &Value) -> &[Value] {
    match value {
        Value::Null => &[],
        Value::Array(items) => items,
        one => std::slice::from_ref(one),
    }
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn percent_decoded(text: &str) -> String {
    let mut pieces = text.split('%');
    let mut bytes = Vec::from(pieces.next().unwrap_or_default());
    for piece in pieces {
        let escape =
            piece.split_at_checked(2).and_then(|(hex, rest)| Some((u8::from_str_radix(hex, 16).ok()?, rest)));
        let (byte, rest) = escape.unwrap_or((b'%', piece));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
