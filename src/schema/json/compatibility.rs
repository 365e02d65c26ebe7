//! Whether the reader accepts every document that the writer accepts. Each constraint of the reader must follow from
//! the same keyword of the writer. `docs/reference/schemas.md` lists the exceptions.

use std::cmp::Ordering;

use serde_json::Number;

use super::{ANYTHING, BOUNDS, Constraints, JsonSchema, NOTHING, Node, content};
use crate::DEPTH_MAX;
use crate::check::Check;

pub(crate) fn compare(check: &mut Check, reader: &JsonSchema, writer: &JsonSchema) {
    Graphs { reader: &reader.nodes, writer: &writer.nodes }.accepts(check, reader.root, writer.root);
}

#[derive(Clone, Copy)]
pub(super) struct Graphs<'a> {
    reader: &'a [Node],
    writer: &'a [Node],
}

impl Graphs<'_> {
    pub(super) fn accepts(self, check: &mut Check, reader: usize, writer: usize) -> bool {
        match (unwrap(self.reader, reader), unwrap(self.writer, writer)) {
            (ANYTHING, _) | (_, NOTHING) => true,
            (NOTHING, ANYTHING) => {
                check.refuse(format_args!("the writer's content model is open, and the reader's is closed"))
            }
            (reader, writer) => check
                .pair(&self.reader[reader], &self.writer[writer], |check| self.nodes(check, reader, writer)),
        }
    }

    fn nodes(self, check: &mut Check, reader: usize, writer: usize) -> bool {
        match (&self.reader[reader], &self.writer[writer]) {
            (Node::Union { branches, is_exclusive: true }, Node::Union { is_exclusive: false, .. })
                if reader != NOTHING =>
            {
                check.any(branches, |check, branch| self.accepts(check, *branch, writer))
                    || check.refuse(format_args!(
                        "the reader has `oneOf`, and the writer has `anyOf` or a list of types"
                    ))
            }
            (_, Node::Union { branches, .. }) => {
                check.all(branches, |check, it| self.accepts(check, reader, *it))
            }
            (Node::AllOf(parts), _) => check.all(parts, |check, part| self.accepts(check, *part, writer)),
            (Node::Union { .. }, _) | (_, Node::AllOf(_)) => self.alternatives(check, reader, writer),
            (Node::Not(reader), Node::Not(writer)) => {
                self.is_within(check, *reader, *writer)
                    || check.refuse(format_args!("the reader's `not` excludes more than the writer's"))
            }
            (Node::Plain(kind, reader), Node::Plain(written, writer)) => {
                // Schemas with properties often omit the type, and Confluent's registry lets them add it.
                let written =
                    written.or(kind.filter(|kind| *kind == "object" && !writer.properties.is_empty()));
                if includes(*kind, written) {
                    return self.constraints(check, written, reader, writer);
                }
                let [kind, written] = [*kind, written].map(|kind| kind.unwrap_or("unrestricted"));
                check.refuse(format_args!("the type is {kind} in the reader and {written} in the writer"))
            }
            (Node::Unresolved(uri), Node::Unresolved(written)) if check.spend_on(uri) && uri == written => {
                true
            }
            (Node::Unresolved(uri), _) | (_, Node::Unresolved(uri)) => {
                check.refuse(format_args!("the target of the `$ref` {uri} is not registered"))
            }
            _ => check.refuse(format_args!("only one of the schemas has `not`")),
        }
    }

    /// One branch of the reader's union suffices, and so does one part of the writer's `allOf`.
    fn alternatives(self, check: &mut Check, reader: usize, writer: usize) -> bool {
        let branches =
            if let Node::Union { branches, .. } = &self.reader[reader] { &branches[..] } else { &[] };
        let parts = if let Node::AllOf(parts) = &self.writer[writer] { &parts[..] } else { &[] };
        let pairs =
            branches.iter().map(|branch| (*branch, writer)).chain(parts.iter().map(|part| (reader, *part)));
        if check.any(pairs.clone(), |check, (reader, writer)| self.accepts(check, reader, writer)) {
            return true;
        }
        // The closest alternative names the property.
        let closest = pairs.filter_map(|pair| Some((self.similarity(check, pair)?, pair))).max();
        if closest.is_some_and(|(_, (reader, writer))| !self.accepts(check, reader, writer)) {
            return false;
        }
        let written = if let Node::Plain(Some(kind), _) = self.writer[writer] { kind } else { "value" };
        check.refuse(format_args!("the reader does not accept the writer's {written}"))
    }

    /// The number of common properties, if the types fit.
    fn similarity(self, check: &mut Check, (reader, writer): (usize, usize)) -> Option<usize> {
        match (&self.reader[unwrap(self.reader, reader)], &self.writer[unwrap(self.writer, writer)]) {
            (Node::Plain(kind, reader), Node::Plain(written, writer)) => {
                let common = reader.properties.keys();
                (includes(*kind, *written) && check.spend(common.len())).then(|| {
                    common
                        .filter(|name| check.spend_on(name) && writer.properties.contains_key(*name))
                        .count()
                })
            }
            (Node::AllOf(_), Node::AllOf(_)) | (Node::Union { .. }, Node::Union { .. }) => Some(0),
            _ => None,
        }
    }

    /// The opposite direction: whether the writer's schema accepts all that the reader's does.
    fn is_within(self, check: &mut Check, reader: usize, writer: usize) -> bool {
        let swapped = Graphs { reader: self.writer, writer: self.reader };
        let warnings = check.warnings.len();
        let is_within = check.any([swapped], |check, graphs| graphs.accepts(check, writer, reader));
        check.warnings.truncate(warnings);
        is_within
    }

    fn constraints(
        self,
        check: &mut Check,
        written: Option<&str>,
        reader: &Constraints,
        writer: &Constraints,
    ) -> bool {
        let applies = |kind| written.is_none() || includes(Some(kind), written);
        let limits =
            BOUNDS.iter().filter(|(keyword, kind)| reader.bounds.contains_key(keyword) && applies(kind));
        if let Some((old, new)) =
            writer.format.as_ref().zip(reader.format.as_ref()).filter(|(old, new)| old != new)
        {
            check.warn(format_args!(
                "the format changes from {old} to {new}, which existing values may not have"
            ));
        }
        values(check, reader, writer)
            & check.all(limits, |check, (keyword, _)| bound(check, keyword, &reader.bounds[keyword], writer))
            & (!applies("number") || multiple_of(check, reader, writer))
            & (!applies("string") || pattern(check, reader, writer))
            & (!applies("object") || content::object(self, check, reader, writer))
            & (!applies("array") || content::array(self, check, reader, writer))
            & check.all(&reader.applicators, |check, (keyword, schema)| {
                let holds = check.any(writer.applicators.get(keyword), |check, written| {
                    self.accepts(check, *schema, *written)
                        && (*keyword != "if" || self.is_within(check, *schema, *written))
                });
                check.require(holds, format_args!("the reader's `{keyword}` is not implied by the writer"))
            })
    }
}

/// Skips references and combinations of a single schema. They can form a cycle.
fn unwrap(nodes: &[Node], mut index: usize) -> usize {
    for _ in 0..DEPTH_MAX {
        match &nodes[index] {
            Node::AllOf(inner) | Node::Union { branches: inner, .. } if inner.len() == 1 => index = inner[0],
            _ => break,
        }
    }
    index
}

fn includes(kind: Option<&str>, written: Option<&str>) -> bool {
    kind.is_none() || kind == written || (kind, written) == (Some("number"), Some("integer"))
}

fn values(check: &mut Check, reader: &Constraints, writer: &Constraints) -> bool {
    match (&reader.values, &writer.values) {
        (None, _) => true,
        (Some(_), None) => check.refuse(format_args!("only the reader has `enum` or `const`")),
        (Some(values), Some(written)) => check.all(written, |check, value| {
            check.spend_on(value)
                && check.require(
                    values.contains(value),
                    format_args!("the reader does not allow the value {value}"),
                )
        }),
    }
}

fn bound(check: &mut Check, keyword: &str, limit: &Number, writer: &Constraints) -> bool {
    let Some(written) = writer.bounds.get(keyword) else {
        return check.refuse(format_args!("only the reader has `{keyword}`"));
    };
    let order = match (limit.as_i128(), written.as_i128()) {
        (Some(limit), Some(written)) => Some(limit.cmp(&written)),
        _ => limit.as_f64().partial_cmp(&written.as_f64()),
    };
    let is_lower = keyword.starts_with("min") || keyword == "exclusiveMinimum";
    let holds = order != Some(if is_lower { Ordering::Greater } else { Ordering::Less });
    check.require(holds, format_args!("`{keyword}` is {limit} in the reader and {written} in the writer"))
}

fn multiple_of(check: &mut Check, reader: &Constraints, writer: &Constraints) -> bool {
    let Some(factor) = reader.multiple_of else { return true };
    // Decimal fractions are inexact: 0.3 / 0.1 is slightly below 3.
    let is_whole = |ratio: f64| (ratio - ratio.round()).abs() < ratio * 4.0 * f64::EPSILON;
    let holds = writer.multiple_of.is_some_and(|written| is_whole(written / factor));
    check.require(holds, format_args!("the reader's `multipleOf` is not implied by the writer"))
}

fn pattern(check: &mut Check, reader: &Constraints, writer: &Constraints) -> bool {
    let Some(pattern) = &reader.pattern else { return true };
    check.spend_on(pattern)
        && check.require(
            reader.pattern == writer.pattern,
            format_args!("only the reader has the `pattern` {pattern}"),
        )
}
