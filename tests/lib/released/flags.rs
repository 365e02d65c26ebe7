//! The subcommands with their flags, defaults and choices, parsed from `-h`.

use super::contents::Lines;
use crate::cli::run;

/// The entries under a heading of the help text, each joined into one line.
fn entries(help: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<String> {
    let (mut found, mut heading) = (Vec::<String>::new(), "");
    for line in help.lines().filter(|line| !line.is_empty()) {
        let indent = line.len() - line.trim_start().len();
        match found.last_mut() {
            _ if indent == 0 => heading = line,
            _ if !is_wanted(heading) => {}
            // A long flag has its description on the next line.
            Some(entry) if indent > 6 => *entry += &format!("  {}", line.trim()),
            _ => found.push(line.trim().to_owned()),
        }
    }
    found
}

/// The text of `[name: text]` in an entry.
fn annotation<'a>(entry: &'a str, name: &str) -> Option<&'a str> {
    Some(entry.split_once(&format!("[{name}: "))?.1.split_once(']')?.0)
}

/// Adds the lines of a command and of all its subcommands.
pub(super) fn collect(command: &[&str], lines: &mut Lines) {
    let help = run(&[command, &["-h"]].concat()).done().out;
    let name = [&["ringlog"], command].concat().join(" ");
    lines.insert(format!("command {name}"));
    let has_flags =
        |heading: &str| !["Commands:", "Usage:", "Example"].iter().any(|it| heading.starts_with(it));
    for entry in entries(&help, has_flags) {
        let syntax = entry.split("  ").next().unwrap_or_default();
        let flags: Vec<&str> = syntax.split([' ', ',']).filter(|word| word.starts_with('-')).collect();
        let value = if syntax.contains('<') { " VALUE" } else { "" };
        lines.extend(flags.iter().map(|flag| format!("flag {name} {flag}{value}")));
        let subject = flags.last().copied().unwrap_or("ARGUMENT");
        // A default of several words is a description, which may be reworded.
        let default = annotation(&entry, "default").filter(|value| !value.contains(' '));
        lines.extend(default.map(|value| format!("default {name} {subject} {value}")));
        let choices = annotation(&entry, "possible values").into_iter().flat_map(|all| all.split(", "));
        lines.extend(choices.map(|choice| format!("choice {name} {subject} {choice}")));
    }
    for entry in entries(&help, |heading| heading == "Commands:") {
        let subcommand = entry.split(' ').next().unwrap_or_default();
        if subcommand != "help" {
            collect(&[command, &[subcommand]].concat(), lines);
        }
    }
}
