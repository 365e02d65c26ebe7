//! Reads a configuration file, and decides whether it is TOML or Java properties.

use super::source::{Entry, Origin, Problem};
use super::{properties, toml_file};
use ringlog_platform::text::read_settings;
use std::path::Path;

/// The entries of a file. Mistakes in single lines are added to `problems`.
///
/// # Errors
/// The file cannot be read at all.
pub fn read(path: &Path, problems: &mut Vec<Problem>) -> Result<Vec<Entry>, Problem> {
    let name = path.display().to_string();
    let whole = Origin::File { path: name.clone(), line: None };
    let text = read_settings(path).map_err(|why| whole.problem(format!("cannot be read: {why}")))?;
    let read = if is_toml(path, &text) { toml_file::read } else { properties::read };
    Ok(read(&name, &text, problems))
}

/// Valid TOML is TOML under any name. Otherwise the extension decides, or else syntax that only TOML has.
fn is_toml(path: &Path, text: &str) -> bool {
    let has_extension =
        |wanted: &str| path.extension().is_some_and(|found| found.eq_ignore_ascii_case(wanted));
    let has_toml_syntax = |line: &str| {
        let value = line.split_once('=').map_or("", |(_, value)| value);
        [line, value].iter().any(|part| part.trim_start().starts_with(['[', '"', '\'']))
    };
    // The continued lines of a JAAS entry have quoted values.
    let joined = text.replace("\\\n", "");
    let mut lines = joined.lines().filter(|line| !line.trim_start().starts_with(['#', '!']));
    text.parse::<toml::Table>().is_ok()
        || has_extension("toml")
        || (!has_extension("properties") && lines.any(has_toml_syntax))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_follows_content_then_extension() {
        for (name, text, expected) in [
            ("server.properties", "compression.type = \"zstd\"", true),
            ("server.properties", "compression.type=zstd", false),
            ("server.properties", "a=\"b\"\nc=d", false),
            ("ringlog.TOML", "compression.type = zstd", true),
            ("broker.conf", "# a = \"b\"\ncompression.type = zstd", false),
            ("broker.conf", "[log]\ncleanup.policy = compact", true),
            ("server.properties.bak", "listeners=PLAINTEXT://[::1]:9092", false),
            ("config", "a = 'b'\nc = d", true),
        ] {
            assert_eq!(is_toml(Path::new(name), text), expected, "{name}: {text}");
        }
    }
}
