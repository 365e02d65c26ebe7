//! Sizes and durations with units, such as `512MiB` and `7d`. Only the static configuration takes them: the admin API keeps
//! Kafka's plain numbers.

use ringlog_machine::cluster::config::{Kind, OptionDef, Unit};
use ringlog_platform::units::{bytes, duration_ms};

/// The value as a plain number in the setting's own unit. A value without a unit is returned unchanged.
///
/// # Errors
/// The unit does not fit the setting, or the result is not a whole number of its type.
pub(super) fn to_number(def: &OptionDef, value: &str) -> Result<String, String> {
    if !value.starts_with(|c: char| c.is_ascii_digit()) || !value.ends_with(|c: char| c.is_ascii_alphabetic())
    {
        return Ok(value.to_owned());
    }
    let compact: String = value.split_whitespace().collect();
    let duration = |unit_ms: u64, unit: &str| match duration_ms(&compact) {
        Ok(ms) if ms.is_multiple_of(unit_ms) => Ok(ms / unit_ms),
        Ok(_) => Err(format!("Value must be a whole number of {unit}")),
        Err(_) => {
            Err(format!("Expected a number of {unit}, or a duration such as 500ms, 30s, 5m, 12h or 7d"))
        }
    };
    let number = match def.unit {
        Unit::Bytes => bytes(&compact)
            .map_err(|_| "Expected a number of bytes, or a size such as 64KiB, 512MiB or 1GB".to_owned()),
        Unit::Milliseconds => duration(1, "milliseconds"),
        Unit::None if def.name.ends_with(".seconds") => duration(1_000, "seconds"),
        Unit::Minutes => duration(60_000, "minutes"),
        Unit::Hours => duration(3_600_000, "hours"),
        Unit::None => return Ok(value.to_owned()),
    };
    let max = if def.kind == Kind::Int { i32::MAX as u64 } else { i64::MAX as u64 };
    match number {
        Ok(number) if number <= max => Ok(number.to_string()),
        Ok(number) => Err(format!("It equals {number}, and must be no more than {max}")),
        Err(why) => Err(why),
    }
    .map_err(|why| format!("Invalid value {value} for configuration {}: {why}", def.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::cluster::config::broker_option;

    fn convert(name: &str, value: &str) -> Result<String, String> {
        to_number(broker_option(name).unwrap(), value)
    }

    #[test]
    fn converts_to_the_unit_of_the_setting() {
        for (name, value, number) in [
            ("log.segment.bytes", "512MiB", "536870912"),
            ("log.retention.bytes", "1.5 GB", "1500000000"),
            ("log.retention.bytes", "2TiB", "2199023255552"),
            ("log.retention.bytes", "-1", "-1"),
            ("log.retention.ms", "7d", "604800000"),
            ("log.retention.ms", "7", "7"),
            ("log.retention.hours", "7d", "168"),
            ("offsets.retention.minutes", "1.5h", "90"),
            ("leader.imbalance.check.interval.seconds", "5m", "300"),
            ("log.cleaner.min.cleanable.ratio", "0.5d", "0.5d"),
        ] {
            assert_eq!(convert(name, value).as_deref(), Ok(number), "{name}={value}");
        }
    }

    #[test]
    fn refuses_what_does_not_fit() {
        for (name, value, why) in [
            ("log.segment.bytes", "7d", "a size such as"),
            ("log.retention.ms", "1GiB", "a duration such as"),
            ("log.retention.hours", "90m", "a whole number of hours"),
            ("log.segment.bytes", "2GiB", "no more than 2147483647"),
        ] {
            let error = convert(name, value).unwrap_err();
            assert!(error.starts_with(&format!("Invalid value {value} ")) && error.contains(why), "{error}");
        }
    }
}
