//! Compares the contents of objects and arrays. Each side has a schema for every property or position, declared or
//! not: `true` in an open content model, and `false` in a closed one.

use jsonschema::error::ValidationErrorKind;

use super::compatibility::Graphs;
use super::{ANYTHING, Constraints, NOTHING, pattern};
use crate::check::Check;

/// The steps that compiling a pattern and matching one byte count as.
const REGEX_STEPS: usize = 20_000;
const REGEX_STEPS_PER_BYTE: usize = 20;

pub(super) fn object(graphs: Graphs, check: &mut Check, reader: &Constraints, writer: &Constraints) -> bool {
    let removed = writer.properties.keys().filter(|name| !reader.properties.contains_key(*name));
    check.all(reader.properties.keys().chain(removed), |check, name| {
        check.at(name, |check| property(graphs, check, name, reader, writer))
    }) & undeclared(graphs, check, reader, writer)
        & required(check, reader, writer)
        & check.all(&reader.dependent_schemas, |check, (name, schema)| {
            let written = writer.dependent_schemas.get(name).unwrap_or(&ANYTHING);
            check.spend_on(name) && graphs.accepts(check, *schema, *written)
        })
}

pub(super) fn array(graphs: Graphs, check: &mut Check, reader: &Constraints, writer: &Constraints) -> bool {
    check.all(0..reader.prefix_items.len().max(writer.prefix_items.len()), |check, position| {
        let [schema, written] =
            [reader, writer].map(|it| *it.prefix_items.get(position).unwrap_or(&it.items));
        check.at(&position.to_string(), |check| graphs.accepts(check, schema, written))
    }) & check.at("*", |check| graphs.accepts(check, reader.items, writer.items))
        & check.require(
            !reader.has_unique_items || writer.has_unique_items,
            format_args!("only the reader has `uniqueItems`"),
        )
}

fn property(
    graphs: Graphs,
    check: &mut Check,
    name: &str,
    reader: &Constraints,
    writer: &Constraints,
) -> bool {
    let (Some(schemas), Some(written)) = (schemas_of(check, reader, name), schemas_of(check, writer, name))
    else {
        return check.refuse(format_args!(
            "a pattern in `patternProperties` is too complex or has unsupported syntax"
        ));
    };
    check.all(schemas, |check, schema| {
        if check.any(&written, |check, written| graphs.accepts(check, schema, *written)) {
            return true;
        }
        match (schema, written[0]) {
            (NOTHING, _) => check.refuse(format_args!("the writer allows the property {name}, and the reader's closed content model does not")),
            (_, ANYTHING) => check.refuse(format_args!(
                "the reader restricts the property {name}, and the writer's open content model allows any value for it; \
                 only a schema with \"additionalProperties\": false can gain properties"
            )),
            (schema, written) => graphs.accepts(check, schema, written),
        }
    })
}

/// The schemas of a property, at least one. Returns `None` if a pattern cannot be evaluated.
fn schemas_of(check: &mut Check, object: &Constraints, name: &str) -> Option<Vec<usize>> {
    if let Some(schema) = object.properties.get(name) {
        return Some(vec![*schema]);
    }
    let mut schemas = Vec::new();
    for (pattern, schema) in &object.pattern_properties {
        if matches(check, pattern, name)? {
            schemas.push(*schema);
        }
    }
    Some(if schemas.is_empty() { vec![object.additional_properties] } else { schemas })
}

fn matches(check: &mut Check, pattern: &str, name: &str) -> Option<bool> {
    let compilation = if check.patterns.contains_key(pattern) { 0 } else { REGEX_STEPS };
    let steps = compilation + pattern::NAME_BACKTRACKS_MAX / 20 + name.len() * REGEX_STEPS_PER_BYTE;
    check.spend(steps + pattern.len()).then_some(())?;
    let compile = || Some(pattern::compile(&pattern::options(0, pattern::NAME_BACKTRACKS_MAX), pattern)?.0);
    match check.patterns.entry(pattern.to_owned()).or_insert_with(compile).as_ref()?.validate(&name.into()) {
        Ok(()) => Some(true),
        Err(error) => matches!(error.kind(), ValidationErrorKind::Pattern { .. }).then_some(false),
    }
}

/// Patterns are paired by their text.
fn undeclared(graphs: Graphs, check: &mut Check, reader: &Constraints, writer: &Constraints) -> bool {
    check.all(reader.pattern_properties.keys().chain(writer.pattern_properties.keys()), |check, pattern| {
        let [schema, written] = [reader, writer]
            .map(|it| *it.pattern_properties.get(pattern).unwrap_or(&it.additional_properties));
        check.at(pattern, |check| graphs.accepts(check, schema, written))
    }) & check.all(&reader.pattern_properties, |check, (pattern, schema)| {
        // A new pattern also applies to declared properties, and to those of other patterns.
        writer.pattern_properties.contains_key(pattern)
            || check.all(&writer.properties, |check, (name, written)| {
                matches(check, pattern, name) == Some(false)
                    || check.at(name, |check| graphs.accepts(check, *schema, *written))
            }) & check.all(&writer.pattern_properties, |check, (other, written)| {
                check.spend_on(pattern)
                    && (are_disjoint(pattern, other)
                        || check.at(pattern, |check| graphs.accepts(check, *schema, *written)))
            })
    }) & check
        .at("*", |check| graphs.accepts(check, reader.additional_properties, writer.additional_properties))
}

/// Whether the patterns demand different prefixes. All others count as overlapping.
fn are_disjoint(first: &str, second: &str) -> bool {
    let [first, second] = [first, second].map(|pattern| {
        let is_short = pattern.len() <= crate::NAME_BYTES_MAX;
        let rest = pattern.strip_prefix('^').filter(|it| is_short && !it.contains('|')).unwrap_or_default();
        let end = rest.bytes().take_while(|it| it.is_ascii_alphanumeric() || b"_-".contains(it)).count();
        // A quantifier can make the last character optional.
        &rest[..end.saturating_sub(rest[end..].starts_with(['?', '*', '{']).into())]
    });
    !first.starts_with(second) && !second.starts_with(first)
}

fn required(check: &mut Check, reader: &Constraints, writer: &Constraints) -> bool {
    check.all(&reader.required, |check, (name, has_default)| {
        let reason = format_args!("only the reader requires the property {name}, and it has no default");
        check.at(name, |check| check.require(*has_default || writer.required.contains_key(name), reason))
    }) & check.all(&reader.dependent_required, |check, (trigger, names)| {
        let written = writer.dependent_required.get(trigger);
        check.spend_on(trigger)
            && check.all(names, |check, name| {
                let reason =
                    format_args!("only the reader requires the property {name} together with {trigger}");
                check.at(name, |check| check.require(written.is_some_and(|it| it.contains(name)), reason))
            })
    })
}
