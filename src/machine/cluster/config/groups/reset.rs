//! `share.auto.offset.reset`.

/// Where a share group starts in a partition for which it has no state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Latest,
    Earliest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    pub(super) fn parse(text: &str) -> Option<OffsetReset> {
        match text {
            "latest" => Some(OffsetReset::Latest),
            "earliest" => Some(OffsetReset::Earliest),
            _ => duration_ms(text.strip_prefix("by_duration:")?).map(OffsetReset::ByDuration),
        }
    }
}

/// Parses the ISO 8601 durations of Java's `Duration`, `PnDTnHnMn.nS`, except those with a minus sign.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.strip_prefix('+').unwrap_or(text).to_ascii_uppercase();
    let parts = text.strip_prefix('P').filter(|parts| !parts.is_empty() && !parts.ends_with('T'))?;
    let (date, time) = parts.split_once('T').unwrap_or((parts, ""));
    let date_ms = sum_ms(date, &[('D', 86_400_000)])?;
    let time_ms = sum_ms(time, &[('H', 3_600_000), ('M', 60_000), ('S', 1000)])?;
    i64::try_from(date_ms + time_ms).ok()
}

/// Adds up numbers with these units, each of which is optional.
fn sum_ms(mut text: &str, units: &[(char, u128)]) -> Option<u128> {
    let mut sum = 0;
    for &(unit, unit_ms) in units {
        let Some((number, rest)) = text.split_once(unit) else { continue };
        let (whole, fraction) = number.split_once(['.', ',']).filter(|_| unit == 'S').unwrap_or((number, ""));
        if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        sum += u128::from(whole.parse::<u64>().ok()?) * unit_ms
            + format!("{fraction:0<3.3}").parse::<u128>().ok()?;
        text = rest;
    }
    text.is_empty().then_some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (text, ms) in [
            ("PT0S", 0),
            ("p2d", 172_800_000),
            ("P1DT1H1M1.5S", 90_061_500),
            ("+PT+90M", 5_400_000),
            ("PT1,0129S", 1012),
        ] {
            assert_eq!(duration_ms(text), Some(ms), "{text}");
        }
        for text in [
            "",
            "P",
            "PT",
            "P1DT",
            "1H",
            "P1M",
            "PT1S1M",
            "PT1.5H",
            "-PT1S",
            "PT-1S",
            "PT1.äS",
            "P999999999999D",
        ] {
            assert_eq!(duration_ms(text), None, "{text}");
        }
    }
}
