//! Whether the default of a field fits its type. A default of a union may fit any branch.

use serde_json::Value;

use super::{Kind, Type};
use crate::format::check::{Check, STEPS_MAX};

/// Validates the records from the index `first` on.
pub(super) fn validate(types: &[Type], first: usize) -> Result<(), String> {
    // Unions of records can take exponential time.
    let mut check = Check::default();
    for record in types.iter().skip(first) {
        let Kind::Record(fields) = &record.kind else { continue };
        for (name, field) in fields {
            let Some(default) = &field.default else { continue };
            if !fits(&mut check, types, field.type_index, default) {
                let fault = if check.finish().is_empty() {
                    format!("does not fit its type {}: {default}", types[field.type_index].name)
                } else {
                    format!("needs more than {STEPS_MAX} steps to validate")
                };
                return Err(format!("the default of the field {}.{name} {fault}", record.name));
            }
        }
    }
    Ok(())
}

fn fits(check: &mut Check, types: &[Type], index: usize, value: &Value) -> bool {
    match (&types[index].kind, value) {
        (Kind::Primitive, _) => match types[index].name.as_str() {
            "null" => value.is_null(),
            "boolean" => value.is_boolean(),
            "int" => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
            "long" => value.is_i64(),
            // Java reads strings such as "NaN", which JSON has no number for.
            "float" | "double" => {
                value.is_number()
                    || value.as_str().is_some_and(|it| check.spend_on(it) && it.parse::<f64>().is_ok())
            }
            _ => value.is_string(),
        },
        (Kind::Fixed(_), Value::String(_)) => true,
        (Kind::Enum { symbols, .. }, Value::String(symbol)) => symbols.contains(symbol),
        (Kind::Union(branches), _) => check.any(branches, |check, branch| fits(check, types, *branch, value)),
        (Kind::Array(item), Value::Array(items)) => {
            check.all(items, |check, it| fits(check, types, *item, it))
        }
        (Kind::Map(item), Value::Object(map)) => {
            check.all(map.values(), |check, it| fits(check, types, *item, it))
        }
        (Kind::Record(fields), Value::Object(members)) => check.all(fields, |check, (name, field)| {
            members.get(name).map_or(field.default.is_some(), |it| fits(check, types, field.type_index, it))
        }),
        _ => false,
    }
}
