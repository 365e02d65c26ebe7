//! Whole numbers in the spellings that Helm writes and Kubernetes takes.

use ringlog_machine::cluster::config::{Kind, OptionDef};

/// The digits of `8.64e+07`, `86400000.0` or `86_400_000`. Other text is unchanged, also `60.000`, which could mean 60,000.
pub(super) fn whole(text: &str) -> String {
    let starts_as_number = text.trim_start_matches('-').starts_with(|it: char| it.is_ascii_digit());
    let digits = text.strip_suffix(".0").unwrap_or(text).replace('_', "");
    let from_exponent = || {
        let number = text.parse::<f64>().ok().filter(|_| text.contains(['e', 'E']))?;
        // Helm rounds the largest long up to 2^63, and the cast turns that back.
        (number.fract() == 0.0 && number.abs() <= i64::MAX as f64).then_some(number as i64)
    };
    match digits.parse::<i64>() {
        _ if !starts_as_number => text.to_owned(),
        Ok(_) => digits,
        Err(_) => from_exponent().map_or_else(|| text.to_owned(), |number| number.to_string()),
    }
}

/// Only a setting that takes a whole number is respelled: `3.0` can also be a version.
pub(super) fn of_setting(option: Option<&OptionDef>, text: String) -> String {
    if option.is_some_and(|it| matches!(it.kind, Kind::Int | Kind::Long)) { whole(&text) } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_numbers_are_respelled() {
        for text in ["8.64e+07", "864E5", "86400000.0", "86_400_000", "86400000"] {
            assert_eq!(whole(text), "86400000");
        }
        assert_eq!(whole("-1.0"), "-1");
        assert_eq!(whole("9.223372036854776e+18"), i64::MAX.to_string());
        for text in ["60.000", "1.5", "1.55e1", "1e19", "1e999", "inf", "010", "_1", "1e", ""] {
            assert_eq!(whole(text), text);
        }
    }

    #[test]
    fn every_number_that_a_float_holds_survives_its_exponent() {
        let mut seed = 1u64;
        for _ in 0..1_000 {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let number = seed.cast_signed() >> (11 + seed % 53);
            assert_eq!(whole(&format!("{:e}", number as f64)), number.to_string());
        }
    }
}
