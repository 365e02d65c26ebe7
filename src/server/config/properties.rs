//! Java properties, the format of Kafka's `server.properties`.

use super::settings::is_used;
use super::source::{Entry, Origin, Problem};
use ringlog_machine::cluster::config::security::is_sensitive;
use ringlog_platform::properties::{self, Invalid, Pair};
use ringlog_platform::text::MALFORMED;

/// The entries in the order of the file. As in Java, the last entry of a name counts.
pub(super) fn read(path: &str, text: &str, problems: &mut Vec<Problem>) -> Vec<Entry> {
    let mut entries = Vec::new();
    // Set in PEM text whose lines lack the backslash. They are parts of a key, and must not be reported as unknown names.
    let mut is_in_pem = false;
    for (number, pair) in properties::parse(text) {
        let origin = Origin::line(path, number);
        let Some(entry) = entry(pair, origin, problems) else { continue };
        let text = format!("{} {}", entry.name, entry.value);
        let opens = text.rfind("-----BEGIN") > text.rfind("-----END");
        if is_in_pem || entry.name.starts_with("-----BEGIN") {
            is_in_pem = !text.contains("-----END");
        } else if opens {
            is_in_pem = true;
        } else {
            entries.push(without_toml_syntax(entry, problems));
            continue;
        }
        if opens {
            let message = "PEM text is cut off: end every line but its last with a backslash";
            problems.push(entry.origin.problem(message));
        }
    }
    entries
}

/// The entry for a value that has the escapes of a properties file, but may span lines without them.
pub(super) fn unescape(
    name: &str,
    value: &str,
    origin: Origin,
    problems: &mut Vec<Problem>,
) -> Option<Entry> {
    let text = format!("key={}", value.replace('\r', "\\r").replace('\n', "\\n"));
    let (_, pair) = properties::parse(&text).pop()?;
    let entry = entry(pair.map(|(_, value)| (name.to_owned(), value)), origin, problems)?;
    Some(without_toml_syntax(entry, problems))
}

fn entry(pair: Result<Pair, Invalid>, origin: Origin, problems: &mut Vec<Problem>) -> Option<Entry> {
    problems.push(match pair {
        Ok((name, value)) => return Some(Entry::new(&name, &value, origin)),
        Err(Invalid::Escape) => origin.problem(r"invalid \uXXXX escape: write a backslash as \\"),
        Err(Invalid::Malformed) => origin.problem(MALFORMED),
    });
    None
}

/// Reports quotes and trailing comments, which Java would make part of the value, and removes them.
fn without_toml_syntax(mut entry: Entry, problems: &mut Vec<Problem>) -> Entry {
    // A password or an ignored value may contain anything.
    if is_sensitive(&entry.name) || !is_used(&entry.name) {
        return entry;
    }
    let source = if matches!(entry.origin, Origin::File { .. }) { "a properties file" } else { "a variable" };
    if let Some((value, _)) = entry.value.split_once(" #").or_else(|| entry.value.split_once("\t#")) {
        problems
            .push(entry.problem(format!("{source} has no trailing comments: move it to a line of its own")));
        entry.value = value.trim().to_owned();
    }
    let unquoted = |quote: char| entry.value.strip_prefix(quote)?.strip_suffix(quote).map(str::to_owned);
    if let Some(value) = unquoted('"').or_else(|| unquoted('\'')) {
        problems.push(entry.problem(format!("values in {source} are not quoted: remove the quotes")));
        entry.value = value;
    }
    entry
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::source::report;

    fn parse(text: &str) -> (Vec<Entry>, Vec<String>) {
        let mut problems = Vec::new();
        (read("f", text, &mut problems), report(problems))
    }

    #[test]
    fn reads_java_syntax() {
        let (entries, problems) =
            parse("# C:\\users\n! b\n a = 1 \nb:2\nc 3,\\\n   4\nd=h\\:1\\u00fc\ne=5\\");
        assert_eq!(problems, [""; 0]);
        let expected = [("a", "1", 3), ("b", "2", 4), ("c", "3,4", 5), ("d", "h:1ü", 7), ("e", "5", 8)];
        assert_eq!(
            entries,
            expected.map(|(name, value, line)| Entry::new(name, value, Origin::line("f", line)))
        );
    }

    #[test]
    fn a_pasted_key_is_not_shown_and_a_password_is_taken_as_it_is() {
        let pem = "-----BEGIN PRIVATE KEY-----\nhunter2\n-----END PRIVATE KEY-----";
        for text in [format!("ssl.keystore.key={pem}"), format!("ssl.keystore.key=\n{pem}")] {
            let (entries, problems) = parse(&format!("{text}\nssl.key.password=a #b"));
            assert!(matches!(&problems[..], [only] if only.ends_with("with a backslash")), "{problems:?}");
            assert!(!format!("{entries:?}").contains("hunter2"));
            assert_eq!(entries.last().unwrap().value, "a #b");
        }
        assert_eq!(parse(&format!("ssl.keystore.key={}", pem.replace('\n', " \\\n"))).1, [""; 0]);
    }

    #[test]
    fn reports_quotes_comments_and_escapes() {
        let (_, problems) = parse("log.dirs=\"/data\"\nbroker.rack=a # east\nc=C:\\users");
        let [quotes, comment, escape] = &problems[..] else { panic!("{problems:?}") };
        assert!(quotes.starts_with("f:1: log.dirs: ") && quotes.ends_with("remove the quotes"), "{quotes}");
        assert!(comment.starts_with("f:2: broker.rack: ") && comment.contains("comments"), "{comment}");
        assert!(escape.starts_with("f:3: invalid \\uXXXX"), "{escape}");
    }
}
