//! Kafka parses values with Java's rules, so one value has many spellings: `FALSE`, `+07`, `0.5f`. A value is rewritten to
//! its canonical spelling where it enters. Stored settings then need one parser.

use super::option::{Kind, OptionDef, parse_bool, split_list};
use std::collections::BTreeSet;

/// The canonical spelling of a value. An unknown option or an invalid value is left for validation to refuse.
pub fn canonical(def: Option<&OptionDef>, value: &str) -> String {
    let Some(def) = def else { return value.to_owned() };
    // Java trims control characters too.
    let value = value.trim_matches(|c: char| c <= ' ' || c.is_whitespace());
    let parsed = match def.kind {
        Kind::Boolean => parse_bool(value).map(|flag| flag.to_string()),
        Kind::Int | Kind::Long => value.parse::<i64>().ok().map(|number| number.to_string()),
        Kind::Double => double(value),
        Kind::String => def.ignores_case.then(|| value.to_ascii_lowercase()),
        Kind::List => {
            let mut seen = BTreeSet::new();
            Some(split_list(value).filter(|word| seen.insert(*word)).collect::<Vec<_>>().join(","))
        }
    };
    parsed.unwrap_or_else(|| value.to_owned())
}

/// Rewrites what Java reads and Rust does not: a type suffix, and hexadecimal notation.
fn double(value: &str) -> Option<String> {
    let value = value.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(value);
    if value.parse::<f64>().is_ok_and(f64::is_finite) {
        return Some(value.to_owned());
    }
    let sign = if value.starts_with('-') { -1.0 } else { 1.0 };
    let unsigned = value.strip_prefix(['+', '-']).unwrap_or(value).to_ascii_lowercase();
    let (mantissa, exponent) = unsigned.strip_prefix("0x")?.split_once('p')?;
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let digits = u128::from_str_radix(&format!("{whole}{fraction}"), 16).ok()?;
    let exponent = f64::from(exponent.parse::<i32>().ok()?) - 4.0 * fraction.len() as f64;
    Some(format!("{:?}", sign * digits as f64 * exponent.exp2()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings() {
        for (kind, given, stored) in [
            (Kind::Boolean, " FALSE\n", "false"),
            (Kind::Boolean, "no", "no"),
            (Kind::Long, "\u{1}+007", "7"),
            (Kind::Long, "5L", "5L"),
            (Kind::Double, "5e-1", "5e-1"),
            (Kind::Double, "0.5f", "0.5"),
            (Kind::Double, "-0X1.8p-1D", "-0.75"),
            (Kind::Double, "0xp1", "0xp1"),
            (Kind::Double, "NaN", "NaN"),
            (Kind::Double, "half", "half"),
            (Kind::List, " compact , delete,compact", "compact,delete"),
            (Kind::String, " lz4 ", "lz4"),
        ] {
            assert_eq!(canonical(Some(&OptionDef::new("a", kind, "", "")), given), stored, "{given:?}");
        }
    }
}
