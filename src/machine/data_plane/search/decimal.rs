//! Exact comparison of numbers in JSON's notation. Floating point would confuse ids above 2^53.

use std::cmp::Ordering;

/// A number in a form that all its spellings share: `sign × 0.digits × 10^exponent`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Decimal {
    /// -1, 0 or 1.
    pub sign: i8,
    /// Without leading and trailing zeros.
    pub digits: String,
    pub exponent: i64,
}

impl Decimal {
    /// Also accepts `+1`, `01`, `1.` and `.5`.
    pub fn parse(text: &str) -> Option<Decimal> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        if matches!(mantissa, "" | ".")
            || !whole.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit())
        {
            return None;
        }
        let (all, exponent) = ([whole, fraction].concat(), exponent.parse::<i64>().ok()?);
        let significant = all.trim_start_matches('0');
        if significant.is_empty() {
            return Some(Decimal::default());
        }
        Some(Decimal {
            sign: if text.starts_with('-') { -1 } else { 1 },
            digits: significant.trim_end_matches('0').to_owned(),
            exponent: exponent.checked_add(significant.len() as i64 - fraction.len() as i64)?,
        })
    }

    pub fn compare(&self, other: &Decimal) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        self.sign.cmp(&other.sign).then(if self.sign < 0 { magnitude.reverse() } else { magnitude })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_ordered_by_value() {
        let ascending =
            "-1e3 -90.5 -90 -0.01 -0 1e-400 0.09 .1 9 89.999 +90 100 9007199254740992 9007199254740993";
        let numbers = || ascending.split(' ').map(|text| Decimal::parse(text).unwrap()).enumerate();
        for (i, a) in numbers() {
            numbers().for_each(|(j, b)| assert_eq!(a.compare(&b), i.cmp(&j), "{a:?} {b:?}"));
        }
        assert!(
            ["", ".", "-", "0e", "1x", "1.2.3", "2026-01-02"].iter().all(|it| Decimal::parse(it).is_none())
        );
    }
}
