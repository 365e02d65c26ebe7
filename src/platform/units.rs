//! Parses sizes and durations with units, for the command line and the configuration file.

/// Bytes: `1000`, `64KiB`, `64k` (both 65,536), `1MB` (1,000,000), `1.5GiB`.
pub fn bytes(text: &str) -> Result<u64, String> {
    let wrong = || format!("`{text}` is not a size; use a value like 65536, 64KiB or 1MB");
    let (number, unit) = split_unit(text);
    let factor = match unit.to_ascii_lowercase().as_str() {
        "" | "b" => 1u64,
        "k" | "kib" => 1 << 10,
        "m" | "mib" => 1 << 20,
        "g" | "gib" => 1 << 30,
        "kb" => 1_000,
        "mb" => 1_000_000,
        "gb" => 1_000_000_000,
        "t" | "tib" => 1 << 40,
        "tb" => 1_000_000_000_000,
        _ => return Err(wrong()),
    };
    scaled(number, factor).ok_or_else(wrong)
}

/// Milliseconds: `500ms`, `10s`, `2m`, `1h`, `7d`; a bare number is seconds.
pub fn duration_ms(text: &str) -> Result<u64, String> {
    let wrong = || format!("`{text}` is not a duration; use a value like 500ms, 10s, 2m, 1h or 7d");
    let (number, unit) = split_unit(text);
    let factor = match unit {
        "ms" => 1u64,
        "" | "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        "d" => 86_400_000,
        _ => return Err(wrong()),
    };
    scaled(number, factor).ok_or_else(wrong)
}

/// Splits a number from the unit behind it.
pub fn split_unit(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    text.split_at(end)
}

fn scaled(number: &str, factor: u64) -> Option<u64> {
    if let Ok(whole) = number.parse::<u64>() {
        return whole.checked_mul(factor);
    }
    // Only a fraction takes the way through floating point, which is exact for every size that people type.
    let value = number.parse::<f64>().ok()? * factor as f64;
    (value >= 0.0 && value < 2f64.powi(53)).then_some(value as u64)
}
