//! Whether the default of a field fits its type. A default of a union may fit any branch.

use serde_json::Value;

use super::{Kind, Type};
use crate::check::{Check, STEPS_MAX};

/// Removes the defaults that a reader cannot use. Returns the first fault in the types from the index `first` on.
pub(super) fn remove_unfit(types: &mut [Type], first: usize) -> Option<String> {
    // Unions of records can take exponential time.
    let (mut check, mut unfit, mut fault) = (Check::default(), Vec::new(), None);
    for (index, record) in types.iter().enumerate() {
        let Kind::Record(fields) = &record.kind else { continue };
        for (position, field) in fields.list.iter().enumerate() {
            if field.default.as_ref().is_none_or(|it| fits(&mut check, types, field.type_index, it)) {
                continue;
            }
            unfit.push((index, position));
            if index >= first && fault.is_none() {
                let why = match check.steps > STEPS_MAX {
                    true => format!("needs more than {STEPS_MAX} steps to validate"),
                    false => format!("does not fit its type {}", types[field.type_index].name),
                };
                fault = Some(format!("the default of the field {}.{} {why}", record.name, field.name));
            }
        }
    }
    for (index, position) in unfit {
        if let Kind::Record(fields) = &mut types[index].kind {
            fields.list[position].default = None;
        }
    }
    fault
}

fn fits(check: &mut Check, types: &[Type], index: usize, value: &Value) -> bool {
    match (&types[index].kind, value) {
        (Kind::Null, Value::Null) | (Kind::Boolean, Value::Bool(_)) => true,
        (Kind::Int, _) => value.as_i64().is_some_and(|number| i32::try_from(number).is_ok()),
        (Kind::Long, _) => value.is_i64(),
        (Kind::Float | Kind::Double, Value::Number(_)) => true,
        // Java reads strings such as "NaN", which JSON has no number for.
        (Kind::Float | Kind::Double, Value::String(it)) => check.spend_on(it) && it.parse::<f64>().is_ok(),
        (Kind::Bytes | Kind::String | Kind::Fixed(_), Value::String(_)) => true,
        (Kind::Enum(symbols, _), Value::String(symbol)) => symbols.get(symbol).is_some(),
        (Kind::Union(branches), _) => check.any(branches, |check, branch| fits(check, types, *branch, value)),
        (Kind::Array(item), Value::Array(items)) => {
            check.all(items, |check, it| fits(check, types, *item, it))
        }
        (Kind::Map(item), Value::Object(map)) => {
            check.all(map.values(), |check, it| fits(check, types, *item, it))
        }
        (Kind::Record(fields), Value::Object(members)) => check.all(&fields.list, |check, field| {
            members
                .get(&field.name)
                .map_or(field.default.is_some(), |it| fits(check, types, field.type_index, it))
        }),
        _ => false,
    }
}
