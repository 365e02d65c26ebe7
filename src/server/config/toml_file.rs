//! TOML whose keys are setting names: dotted, quoted or in tables.

use super::source::{Entry, Origin, PROBLEMS_MAX, Problem};
use ringlog_platform::text::{MALFORMED, is_malformed};
use std::collections::BTreeMap;
use toml::de::{DeTable, DeValue};

/// Parts of the names whose values an error must not repeat.
const SECRETS: [&str; 4] = ["password", "secret", "jaas", "key"];

/// The entries of a file. Each invalid line is reported, then corrected or removed, so that the rest is still checked.
pub fn read(path: &str, text: &str, problems: &mut Vec<Problem>) -> Vec<Entry> {
    let mut lines: Vec<String> = text.split('\n').map(str::to_owned).collect();
    for _ in 0..PROBLEMS_MAX {
        let text = lines.join("\n");
        let error = match DeTable::parse(&text) {
            Ok(table) => return entries(path, &text, table.get_ref(), problems),
            Err(error) => error,
        };
        let number = line_at(&text, error.span().map_or(0, |span| span.start));
        let line = std::mem::take(&mut lines[number - 1]);
        let origin = Origin::line(path, number);
        if line.split('#').next().is_some_and(is_malformed) {
            problems.push(origin.problem(MALFORMED));
            continue;
        }
        if let Some((name, corrected)) = quoted(&line) {
            let is_secret = SECRETS.iter().any(|part| name.contains(part));
            let shown = if is_secret { format!("{name} = \"...\"") } else { corrected.clone() };
            problems.push(origin.problem(format!(
                "invalid TOML: text needs quotes: write {shown} (or name the file *.properties if it is in that format)"
            )));
            lines[number - 1] = corrected;
            continue;
        }
        problems.push(origin.problem(explain(error.message())));
        if line.is_empty() {
            break;
        }
    }
    Vec::new()
}

fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

/// The key and the corrected line, if the line only lacks quotes around its value.
fn quoted(line: &str) -> Option<(&str, String)> {
    let (name, value) = line.split_once('=')?;
    let (name, value) = (name.trim(), value.split_once(" #").map_or(value, |(value, _)| value).trim());
    let is_bare = !value.is_empty() && !value.starts_with(['"', '\'', '[', '{']);
    let corrected = format!("{name} = {value:?}");
    (is_bare && DeTable::parse(line).is_err() && DeTable::parse(&corrected).is_ok())
        .then_some((name, corrected))
}

/// Adds a hint where Kafka's names and TOML's tables disagree: `max.connections = 1` makes a number of what
/// `max.connections.per.ip = 1` needs as a table.
fn explain(message: &str) -> String {
    let hint = if message.contains("dotted key") || message.contains("duplicate key") {
        " (set each name once; if one name is a prefix of another, put both in quotes: \"max.connections.per.ip\" = 10)"
    } else {
        ""
    };
    format!("invalid TOML: {message}{hint}")
}

fn entries(path: &str, text: &str, table: &DeTable<'_>, problems: &mut Vec<Problem>) -> Vec<Entry> {
    let mut values = Vec::new();
    flatten("", table, &mut values);
    values.sort();
    // Otherwise a replacement character was written as an escape.
    let has_malformed = is_malformed(text);
    let (mut entries, mut seen) = (Vec::new(), BTreeMap::new());
    for (offset, name, value) in values {
        let line = line_at(text, offset);
        let origin = Origin::line(path, line);
        if let Some(first) = seen.insert(name.clone(), line) {
            problems
                .push(origin.problem(format!("{name} is already set in line {first}: remove one of them")));
        }
        match value {
            Some(value) if has_malformed && (is_malformed(&name) || is_malformed(&value)) => {
                problems.push(origin.problem(MALFORMED));
            }
            Some(value) => entries.push(Entry::new(&name, &value, origin)),
            None => problems.push(origin.problem(format!(
                "{name}: write the value as text, a number, true, false or a list of those"
            ))),
        }
    }
    entries
}

/// Collects the offset, the full name and the text of every value.
fn flatten(prefix: &str, table: &DeTable<'_>, values: &mut Vec<(usize, String, Option<String>)>) {
    for (key, value) in table {
        let name = format!("{prefix}{}", key.get_ref());
        match value.get_ref() {
            DeValue::Table(inner) => flatten(&format!("{name}."), inner, values),
            other => values.push((value.span().start, name, as_text(other))),
        }
    }
}

/// The value as a properties file would have it; none for a type that no setting has.
fn as_text(value: &DeValue<'_>) -> Option<String> {
    match value {
        DeValue::String(text) => Some(text.to_string()),
        DeValue::Integer(number) => {
            Some(i128::from_str_radix(number.as_str(), number.radix()).ok()?.to_string())
        }
        DeValue::Float(number) => Some(number.as_str().parse::<f64>().ok()?.to_string()),
        DeValue::Boolean(flag) => Some(flag.to_string()),
        DeValue::Array(items) => {
            let item = |item: &DeValue<'_>| if item.is_array() { None } else { as_text(item) };
            Some(items.iter().map(|each| item(each.get_ref())).collect::<Option<Vec<_>>>()?.join(","))
        }
        DeValue::Datetime(_) | DeValue::Table(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::source::report;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use ringlog_platform::text::decode_settings;
    use ringlog_tests::saved::{damaged, forms};

    #[test]
    fn every_invalid_line_is_reported_and_the_rest_is_read() {
        let text = "a = zstd # fast\nb = 1_000\nc = \"open\n[d]\ne = PLAINTEXT://:1,B://:2\npassword = hunter2\nf = 7d";
        let mut problems = Vec::new();
        let entries = read("f", text, &mut problems);
        let values: Vec<_> = entries.iter().map(|entry| format!("{}={}", entry.name, entry.value)).collect();
        assert_eq!(values, ["a=zstd", "b=1000", "d.e=PLAINTEXT://:1,B://:2", "d.password=hunter2", "d.f=7d"]);
        let problems = report(problems);
        let expected = [
            ("f:1: ", "write a = \"zstd\""),
            ("f:3: ", "invalid TOML"),
            ("f:5: ", "write e = \"PLAINTEXT://:1,B://:2\""),
            ("f:6: ", "write password = \"...\""),
            ("f:7: ", "write f = \"7d\""),
        ];
        assert_eq!(problems.len(), expected.len(), "{problems:?}");
        for (problem, (place, part)) in problems.iter().zip(expected) {
            assert!(problem.starts_with(place) && problem.contains(part), "{problem}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn every_form_of_a_file_gives_the_same_entries(
            values in prop::collection::btree_map("[a-z]{1,4}", "[^\u{fffd}]{0,10}", 1..5),
            form in 0..3usize,
        ) {
            let lines = values.iter().map(|(key, value)| {
                let key = [format!("t.{key}"), format!("\"t.{key}\""), key.clone()][form].clone();
                let escaped: String = value.chars().map(|c| format!("\\U{:08x}", u32::from(c))).collect();
                format!("{key} = \"{escaped}\" # ¤\n")
            });
            let text = format!("{}# ¤\n{}", if form == 2 { "[t]" } else { "" }, lines.collect::<String>());
            let entry = |(line, (key, value)): (usize, (&String, &String))| {
                Entry::new(&format!("t.{key}"), value, Origin::line("f", line))
            };
            let expected: Vec<Entry> = (2..).zip(&values).map(entry).collect();
            for file in forms(&text).into_iter().chain([damaged(&text)]) {
                let mut problems = Vec::new();
                prop_assert_eq!(&read("f", &decode_settings(&file).unwrap(), &mut problems), &expected);
                prop_assert_eq!(problems, []);
            }
        }

        #[test]
        fn a_malformed_key_or_value_names_its_line(
            before in 0..4usize,
            line in "(\"a¤\" = 1|a¤ = 1|a = \"[a-z#]{0,3}¤\"|a = \\['¤'\\]|a = b¤)",
        ) {
            let (text, mut problems) = (format!("{}{line}\nz = 1", "# ¤\n".repeat(before)), Vec::new());
            let entries = read("f", &decode_settings(&damaged(&text)).unwrap(), &mut problems);
            prop_assert_eq!(entries, [Entry::new("z", "1", Origin::line("f", before + 2))]);
            prop_assert_eq!(report(problems), [format!("f:{}: {MALFORMED}", before + 1)]);
        }
    }
}
