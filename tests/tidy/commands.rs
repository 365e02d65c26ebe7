//! A message that suggests a command builds it with `escape::CommandLine`, unless it inserts only numbers and constants.

use super::files::{self, report};
use super::production::is_production;

/// The names of values that no user or client can choose as text.
const SAFE: [&str; 6] = ["level", "needed", "next", "node", "subcommand", "wanted"];

/// The commands in backticks that have another placeholder.
fn unquoted(source: &str) -> Vec<String> {
    let code = source.lines().map(str::trim).take_while(|line| *line != "mod tests {");
    let text = code.filter(|line| !line.starts_with("//")).collect::<Vec<_>>().join("\n").replace("\\\n", "");
    let commands = text.split("`ringlog ").skip(1).filter_map(|rest| rest.split(['`', '\n']).next());
    let is_safe = |name: &str| SAFE.contains(&name) || name.starts_with(|it: char| it.is_ascii_uppercase());
    let has_text = |command: &&str| {
        command.split('{').skip(1).filter_map(|it| it.split('}').next()).any(|it| !is_safe(it))
    };
    commands.filter(has_text).map(str::to_owned).collect()
}

#[test]
fn suggested_commands_quote_their_text() {
    let mut found = Vec::new();
    for file in files::rust().iter().filter(|file| is_production(file)) {
        found.extend(unquoted(&file.text).iter().map(|command| format!("{}: ringlog {command}", file.path)));
    }
    report("commands with unquoted text; build them with escape::CommandLine", &found);
}

#[test]
fn unquoted_text_is_found() {
    let source =
        "\"run `ringlog a {node} {LEVEL}` for {name}, or `ringlog b \\\n    {id}`\"\n// `ringlog c {}`";
    assert_eq!(unquoted(source), ["b {id}"]);
}
