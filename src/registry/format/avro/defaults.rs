//! Whether the default of a field fits its type. A default of a union may fit any branch.

use serde_json::Value;

use super::{Kind, Type};
use crate::format::check::{Check, STEPS_MAX};

/// Removes the defaults that a reader cannot use. Returns the first fault in the types from the index `first` on.
pub(super) fn remove_unfit(types: &mut [Type], first: usize) -> Option<String> {
    // Unions of records can take exponential time.
    let (mut check, mut unfit, mut fault) = (Check::default(), Vec::new(), None);
    for (index, record) in types.iter().enumerate() {
        let Kind::Record(fields) = &record.kind else { continue };
        for (name, field) in fields {
            if field.default.as_ref().is_none_or(|it| fits(&mut check, types, field.type_index, it)) {
                continue;
            }
            unfit.push((index, name.clone()));
            if index >= first && fault.is_none() {
                let why = match check.steps > STEPS_MAX {
                    true => format!("needs more than {STEPS_MAX} steps to validate"),
                    false => format!("does not fit its type {}", types[field.type_index].name),
                };
                fault = Some(format!("the default of the field {}.{name} {why}", record.name));
            }
        }
    }
    for (index, name) in unfit {
        if let Kind::Record(fields) = &mut types[index].kind {
            fields.entry(name).and_modify(|field| field.default = None);
        }
    }
    fault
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
