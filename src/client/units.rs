//! Parsers of what people type: sizes, durations, rates, addresses, positions in a log, separators.
//! Each answers a wrong value with a sentence that shows a right one.

use chrono::{DateTime, Datelike, FixedOffset, NaiveDate, NaiveTime};

use ringlog_platform::units::{bytes, duration_ms, split_unit};

/// A size that fits the signed 32-bit lengths of the protocol and is not zero.
pub fn bytes_i32(text: &str) -> Result<i32, String> {
    let size = bytes(text)?;
    i32::try_from(size)
        .ok()
        .filter(|size| *size > 0)
        .ok_or_else(|| format!("`{text}` is out of range; use 1 to {} bytes", i32::MAX))
}

/// What the load generator offers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Rate {
    /// Closed loop: the next request leaves when an answer comes.
    Max,
    /// Open loop, bytes of record batches each second, over all connections.
    Bytes(f64),
    /// Open loop, records each second, over all connections.
    Records(f64),
}

/// `max`, `200MB/s`, `64KiB/s`, `50000/s` or `50000` (records).
pub fn rate(text: &str) -> Result<Rate, String> {
    let wrong = || format!("`{text}` is not a rate; use max or a value like 200MB/s or 50000/s (records)");
    if text == "max" {
        return Ok(Rate::Max);
    }
    let amount = text.strip_suffix("/s").unwrap_or(text);
    let (_, unit) = split_unit(amount);
    if unit.is_empty() {
        let records: f64 = amount.parse().map_err(|_| wrong())?;
        return if records > 0.0 { Ok(Rate::Records(records)) } else { Err(wrong()) };
    }
    match bytes(amount) {
        Ok(size) if size > 0 && text.ends_with("/s") => Ok(Rate::Bytes(size as f64)),
        _ => Err(wrong()),
    }
}

impl std::fmt::Display for Rate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Rate::Max => f.write_str("max"),
            Rate::Bytes(bytes) => write!(f, "{}MB/s", (bytes / 1e4).round() / 100.0),
            Rate::Records(records) => write!(f, "{}/s", (records * 100.0).round() / 100.0),
        }
    }
}

/// Rates to try one after the other.
#[derive(Debug, Clone, PartialEq)]
pub struct Rates(pub Vec<Rate>);

/// Rates at most: more are a slip of the pen.
const RATES_MAX: usize = 100;

/// One rate, or from one to another in steps: `50..400MB/sx1.5` is 50 MB/s, 75 MB/s and so on up to 400 MB/s.
pub fn rates(text: &str) -> Result<Rates, String> {
    let Some((from, rest)) = text.split_once("..") else { return rate(text).map(|rate| Rates(vec![rate])) };
    let wrong = || {
        format!(
            "`{text}` is not a range of 2 to {RATES_MAX} rates; use a value like 50..400MB/sx1.5 or 1000..64000/sx2"
        )
    };
    let (to, factor) = rest.rsplit_once('x').ok_or_else(wrong)?;
    let factor: f64 = factor.parse().ok().filter(|factor| *factor > 1.0).ok_or_else(wrong)?;
    let unit = to.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let from = if from.ends_with("/s") { from.to_owned() } else { format!("{from}{unit}") };
    let (first, last, kind): (f64, f64, fn(f64) -> Rate) = match (rate(&from)?, rate(to)?) {
        (Rate::Bytes(first), Rate::Bytes(last)) => (first, last, Rate::Bytes),
        (Rate::Records(first), Rate::Records(last)) => (first, last, Rate::Records),
        _ => return Err(wrong()),
    };
    let steps = std::iter::successors(Some(first), |rate| Some(rate * factor));
    let all: Vec<Rate> =
        steps.take_while(|rate| *rate <= last * 1.000_001).take(RATES_MAX + 1).map(kind).collect();
    if (2..=RATES_MAX).contains(&all.len()) { Ok(Rates(all)) } else { Err(wrong()) }
}

/// The longest month, so that an age in months keeps at least that many.
const MONTH_DAYS: u64 = 31;

/// An age in milliseconds: `30s`, `5min`, `12h`, `7d` or `6mo`. People write a bare number for days and `m` for months,
/// so both are refused: as seconds or minutes they would delete nearly everything.
pub fn age_ms(text: &str) -> Result<u64, String> {
    let (number, unit) = split_unit(text);
    let ms = match unit {
        "min" => duration_ms(&format!("{number}m")),
        "mo" => duration_ms(&format!("{number}d")).map(|ms| ms.saturating_mul(MONTH_DAYS)),
        _ => duration_ms(text),
    };
    match (ms, unit) {
        (Err(_), _) => Err(format!("`{text}` is not an age; use a value like 30s, 5min, 12h, 7d or 6mo")),
        (_, "" | "m") => Err(format!(
            "the age `{text}` is ambiguous; add a unit: {number}s, {number}min, {number}h, {number}d or {number}mo (months)"
        )),
        (ms, _) => ms,
    }
}

/// Where in a partition to start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    /// The log start offset.
    Earliest,
    /// The log end: only what comes from now on.
    Latest,
    /// This offset.
    Offset(i64),
    /// So many records before the end.
    BeforeEnd(i64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
    /// So many milliseconds before now.
    Ago(i64),
}

/// `beginning`/`earliest`, `end`/`latest`, `42`, `-10` (ten before the end), `@1700000000000` (milliseconds),
/// `@-1h` (an hour ago), or an RFC 3339 time with or without the `@`.
pub fn position(text: &str) -> Result<Position, String> {
    let wrong = || {
        format!(
            "`{text}` is not a position; use beginning, end, an offset, -N (N records before the end), \
             @MILLISECONDS, @-1h, or a time with its zone like 2026-01-31T12:00:00Z or 2026-01-31T13:00:00+01:00"
        )
    };
    if let Some(time) = text.strip_prefix('@') {
        if let Some(ago) = time.strip_prefix('-') {
            return i64::try_from(age_ms(ago)?).map(Position::Ago).map_err(|_| wrong());
        }
        let ms = digits(time).or_else(|| rfc3339_ms(time));
        return ms.map(Position::Time).ok_or_else(wrong);
    }
    match text {
        "beginning" | "earliest" => Ok(Position::Earliest),
        "end" | "latest" => Ok(Position::Latest),
        _ => match (digits(text), text.strip_prefix('-').and_then(digits)) {
            (Some(offset), _) => Ok(Position::Offset(offset)),
            (_, Some(back @ 1..)) => Ok(Position::BeforeEnd(back)),
            _ => rfc3339_ms(text).map(Position::Time).ok_or_else(wrong),
        },
    }
}

/// Milliseconds since 1970 of an RFC 3339 time, or of midnight UTC for `YYYY-MM-DD`. A time without a zone is ambiguous
/// and is refused.
fn rfc3339_ms(text: &str) -> Option<i64> {
    let time: DateTime<FixedOffset> = match text.parse::<NaiveDate>() {
        Ok(date) => date.and_time(NaiveTime::MIN).and_utc().into(),
        // Unlike `parse_from_rfc3339`, this accepts the `+0100` of `date +%z`.
        Err(_) => text.parse().ok()?,
    };
    // Negative timestamps have special meanings in ListOffsets.
    (1970..=9999).contains(&time.year()).then(|| time.timestamp_millis().max(0))
}

/// A number of ASCII digits only (`parse` alone would take a sign).
fn digits(text: &str) -> Option<i64> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    text.parse().ok()
}

/// `NAME=VALUE`; the value may be empty and may hold further `=`.
pub fn name_value(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.trim().is_empty() => Ok((name.trim().to_owned(), value.to_owned())),
        _ => Err(format!("`{text}` is not NAME=VALUE")),
    }
}

/// `HOST:PORT`, with IPv6 hosts in brackets.
pub fn address(text: &str) -> Result<String, String> {
    let wrong = || format!("`{text}` is not HOST:PORT; put an IPv6 host in brackets, as in [::1]:9092");
    let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
    let bracketed = host.starts_with('[') && host.ends_with(']') && host.len() > 2;
    if host.is_empty() || (host.contains([':', '[', ']']) && !bracketed) || port.parse::<u16>().is_err() {
        return Err(wrong());
    }
    Ok(text.to_owned())
}

/// A broker to connect to: `HOST[:PORT]` or `:PORT`, optionally after `PLAINTEXT://` as Kafka's clients allow.
pub fn broker_address(text: &str) -> Result<String, String> {
    let text = text.trim();
    match text.split_once("://") {
        None => remote_address(text, 9092),
        Some((protocol, rest)) if protocol.eq_ignore_ascii_case("PLAINTEXT") => remote_address(rest, 9092),
        Some((protocol, _)) => Err(format!(
            "`{protocol}://` is not supported; use HOST:PORT, with --tls, --sasl-user or --command-config"
        )),
    }
}

/// `HOST[:PORT]`, or `:PORT` for this host, as `HOST:PORT`.
fn remote_address(text: &str, default_port: u16) -> Result<String, String> {
    // The resolver would take a bare number for an IPv4 address.
    if digits(text).is_some() {
        return Err(format!("`{text}` is not a host; for a port on this host use :{text}"));
    }
    let completed = if text.starts_with(':') {
        format!("127.0.0.1{text}")
    } else if !text.contains(':') || text.ends_with(']') {
        format!("{text}:{default_port}")
    } else {
        text.to_owned()
    };
    address(&completed).map_err(|_| {
        format!("`{text}` is not HOST[:PORT]; put an IPv6 host in brackets, as in [::1]:{default_port}")
    })
}

/// `HOST:PORT`, or `off` for none.
pub fn address_or_off(text: &str) -> Result<String, String> {
    if text == "off" { Ok(text.to_owned()) } else { address(text) }
}

/// One member of `--voters`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Voter {
    /// Node id.
    pub id: i32,
    /// Peer address, `host:port`.
    pub address: String,
}

/// The cores of `--cores`, ascending and without doubles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CoreList(pub Vec<u32>);

/// `ID@HOST:PORT`.
pub fn voter(text: &str) -> Result<Voter, String> {
    let wrong = || format!("`{text}` is not ID@HOST:PORT");
    let (id, at) = text.split_once('@').ok_or_else(wrong)?;
    let id: i32 = id.parse().ok().filter(|id| *id >= 0).ok_or_else(wrong)?;
    Ok(Voter { id, address: address(at).map_err(|_| wrong())? })
}

/// Largest core number accepted; no machine has more.
const CORE_MAX: u32 = 4095;

/// `0-3,6`.
pub fn core_list(text: &str) -> Result<CoreList, String> {
    let wrong = || format!("`{text}` is not a list of cores; use a value like 0-3,6");
    let mut cores = std::collections::BTreeSet::new();
    for part in text.split(',') {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        let (first, last): (u32, u32) =
            (first.parse().map_err(|_| wrong())?, last.parse().map_err(|_| wrong())?);
        if first > last || last > CORE_MAX {
            return Err(wrong());
        }
        cores.extend(first..=last);
    }
    Ok(CoreList(cores.into_iter().collect()))
}

/// A separator as typed in a shell: `\t`, `\n`, `\r`, `\0`, `\\` and `\xHH` stand for those bytes.
pub fn separator(text: &str) -> Result<Vec<u8>, String> {
    let bytes = unescape(text)?;
    if bytes.is_empty() { Err("a separator cannot be empty".to_owned()) } else { Ok(bytes) }
}

/// Replaces the escapes that [`separator`] names.
pub fn unescape(text: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(c) = rest.next() {
        if c != '\\' {
            bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            continue;
        }
        match rest.next() {
            Some('t') => bytes.push(b'\t'),
            Some('n') => bytes.push(b'\n'),
            Some('r') => bytes.push(b'\r'),
            Some('0') => bytes.push(0),
            Some('\\') => bytes.push(b'\\'),
            Some('x') => {
                let hex: String = rest.by_ref().take(2).collect();
                let byte = u8::from_str_radix(&hex, 16).ok().filter(|_| hex.len() == 2);
                bytes.push(
                    byte.ok_or_else(|| {
                        format!("invalid escape `\\x{hex}`; use two hex digits, as in \\x1f")
                    })?,
                );
            }
            other => {
                let shown = other.map(String::from).unwrap_or_default();
                return Err(format!("unknown escape `\\{shown}`; use \\t \\n \\r \\0 \\\\ or \\xHH"));
            }
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn sizes() {
        for (text, expected) in [
            ("0", 0),
            ("1000", 1000),
            ("64KiB", 65_536),
            ("64k", 65_536),
            ("1MB", 1_000_000),
            ("1.5GiB", 1_610_612_736),
            ("7b", 7),
        ] {
            assert_eq!(bytes(text), Ok(expected), "{text}");
        }
        for text in ["", "k", "-1", "1 k", "1xb", "1.2.3", "99999999999g"] {
            assert!(bytes(text).is_err(), "{text}");
        }
        assert!(bytes_i32("2GiB").is_err() && bytes_i32("0").is_err());
        assert_eq!(bytes_i32("1MiB"), Ok(1 << 20));
    }

    #[test]
    fn durations() {
        for (text, expected) in
            [("10", 10_000), ("10s", 10_000), ("500ms", 500), ("2m", 120_000), ("0.5s", 500)]
        {
            assert_eq!(duration_ms(text), Ok(expected), "{text}");
        }
        assert!(duration_ms("5 s").is_err() && duration_ms("s").is_err() && duration_ms("5us").is_err());
    }

    #[test]
    fn a_sign_is_never_dropped() {
        assert!(position("+2").is_err() && position("-0").is_err());
    }

    #[test]
    fn steps() {
        let bytes = |list: &[f64]| Ok(Rates(list.iter().map(|mb| Rate::Bytes(mb * 1e6)).collect()));
        assert_eq!(rates("50..200MB/sx2"), bytes(&[50.0, 100.0, 200.0]));
        assert_eq!(rates("50MB/s..90MB/sx1.5"), bytes(&[50.0, 75.0]));
        assert_eq!(rates("7..20x2"), Ok(Rates(vec![Rate::Records(7.0), Rate::Records(14.0)])));
        assert_eq!(rates("max"), Ok(Rates(vec![Rate::Max])));
        for text in ["50..400MB/s", "50..400MB/sx1", "50/s..400MB/sx2", "9..5x2", "1..2x1.0001", "max..5x2"] {
            assert!(rates(text).is_err(), "{text}");
        }
        assert_eq!(Rate::Bytes(112.5e6).to_string(), "112.5MB/s");
    }

    #[test]
    fn single_rates() {
        assert_eq!(rate("max"), Ok(Rate::Max));
        assert_eq!(rate("200MB/s"), Ok(Rate::Bytes(200e6)));
        assert_eq!(rate("1MiB/s"), Ok(Rate::Bytes(1048576.0)));
        assert_eq!(rate("5000/s"), Ok(Rate::Records(5000.0)));
        assert_eq!(rate("0.5"), Ok(Rate::Records(0.5)));
        for text in ["", "0", "0/s", "-3/s", "200MB", "fast", "0MB/s", "/s"] {
            assert!(rate(text).is_err(), "{text}");
        }
    }

    #[test]
    fn positions() {
        assert_eq!(position("beginning"), Ok(Position::Earliest));
        assert_eq!(position("latest"), Ok(Position::Latest));
        assert_eq!(position("42"), Ok(Position::Offset(42)));
        assert_eq!(position("-10"), Ok(Position::BeforeEnd(10)));
        assert_eq!(position("@0"), Ok(Position::Time(0)));
        assert_eq!(position("@-1h"), Ok(Position::Ago(3_600_000)));
        assert_eq!(position("@2026-01-31T12:00:00Z"), Ok(Position::Time(1_769_860_800_000)));
        assert_eq!(position("@2024-02-29"), Ok(Position::Time(1_709_164_800_000)));
        assert_eq!(position("@1970-01-01T00:00:00.25Z"), Ok(Position::Time(250)));
        for text in [
            "",
            "x",
            "@",
            "@x",
            "@2025-02-29",
            "@2026-1-1T00:00Z",
            "@2026-01-01T24:00:00Z",
            "@+5",
            "26-01-31",
        ] {
            assert!(position(text).is_err(), "{text}");
        }
    }

    #[test]
    fn rfc_3339_times() {
        let noon = 1_769_860_800_000;
        for (text, expected) in [
            ("@2026-01-31T13:00:00+01:00", noon),
            ("2026-01-31T06:30:00-05:30", noon),
            ("2026-02-01 01:00:00+1300", noon),
            ("2026-01-31t12:00:00.123456789z", noon + 123),
            ("2026-01-31", noon - 12 * 3_600_000),
            ("1970-01-01T00:00:00+01:00", 0),
        ] {
            assert_eq!(position(text), Ok(Position::Time(expected)), "{text}");
        }
        for zone in ["", "+1", "+01", "+24:00", "+01:60", "+01:0", "Z+01:00", ".Z", ".éZ", "+é:00"] {
            assert!(position(&format!("2026-01-31T12:00:00{zone}")).is_err(), "{zone}");
        }
    }

    #[test]
    fn broker_addresses_are_completed() {
        for (text, expected) in [
            ("kafka1", "kafka1:9092"),
            (" 10.0.0.1:19092", "10.0.0.1:19092"),
            ("[::1]", "[::1]:9092"),
            (":19092", "127.0.0.1:19092"),
            ("PLAINTEXT://kafka1:1", "kafka1:1"),
        ] {
            assert_eq!(broker_address(text).as_deref(), Ok(expected), "{text}");
        }
        for text in ["", "9092", "h:", "h:port", "::1", "fe80::1", "SSL://h:9093"] {
            assert!(broker_address(text).is_err(), "{text}");
        }
    }

    #[test]
    fn addresses_and_voters() {
        assert!(address("127.0.0.1:9092").is_ok() && address("[::1]:0").is_ok() && address("h:1").is_ok());
        for text in ["", "h", "h:", ":1", "h:99999", "::1:9092", "[]:1"] {
            assert!(address(text).is_err(), "{text}");
        }
        assert_eq!(address_or_off("off"), Ok("off".to_owned()));
        assert_eq!(voter("2@b:9"), Ok(Voter { id: 2, address: "b:9".to_owned() }));
        assert!(voter("b:9").is_err() && voter("-1@b:9").is_err() && voter("1@b").is_err());
    }

    #[test]
    fn core_lists() {
        assert_eq!(core_list("0-3,6,2"), Ok(CoreList(vec![0, 1, 2, 3, 6])));
        assert!(core_list("3-1").is_err() && core_list("").is_err() && core_list("0-99999").is_err());
    }

    #[test]
    fn separators() {
        assert_eq!(separator(r"\t"), Ok(vec![b'\t']));
        assert_eq!(separator(r"::\x00\\"), Ok(b"::\0\\".to_vec()));
        assert_eq!(separator("é"), Ok("é".as_bytes().to_vec()));
        for text in ["", r"\", r"\q", r"\x1", r"\xzz"] {
            assert!(separator(text).is_err(), "{text}");
        }
    }

    #[test]
    fn settings() {
        assert_eq!(name_value("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
        assert_eq!(name_value("a="), Ok(("a".to_owned(), String::new())));
        assert!(name_value("=b").is_err() && name_value("a").is_err());
    }

    proptest! {
        #[test]
        fn text_without_backslashes_is_itself(text in "[^\\\\]{1,20}") {
            prop_assert_eq!(separator(&text), Ok(text.into_bytes()));
        }

        #[test]
        fn an_age_needs_a_clear_unit(n in 0u64..100_000) {
            for (unit, ms) in [("ms", 1), ("s", 1_000), ("min", 60_000), ("d", 86_400_000), ("mo", 31 * 86_400_000)] {
                prop_assert_eq!(age_ms(&format!("{n}{unit}")), Ok(n * ms));
            }
            for unit in ["", "m", "M", "mon"] {
                let age = format!("{n}{unit}");
                prop_assert!(age_ms(&age).is_err() && position(&["@-", &age].concat()).is_err());
            }
        }

        #[test]
        fn no_text_panics(text in ".{0,24}") {
            let _ = (bytes(&text), duration_ms(&text), rate(&text), position(&text), separator(&text));
            let _ = (address(&text), broker_address(&text), voter(&text), core_list(&text), name_value(&text));
            let _ = (position(&format!("@{text}")), age_ms(&text));
        }
    }
}
