//! Configuration entries with their origin, and the problems found in them.

use std::collections::BTreeMap;
use std::fmt;

/// Most problems that are reported. A file with more is probably not a configuration file.
pub(super) const PROBLEMS_MAX: usize = 100;

/// Where a value was set. The variants are in order of precedence, lowest first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A file, and the line in it unless the whole file is meant.
    File { path: String, line: Option<usize> },
    /// A `KAFKA_*` variable. Kafka's image appends these to the file, so they have its precedence.
    KafkaVariable(String),
    /// An environment variable.
    Environment(String),
    /// A flag or `--set`.
    CommandLine,
}

impl Origin {
    pub(super) fn line(path: &str, line: usize) -> Origin {
        Origin::File { path: path.to_owned(), line: Some(line) }
    }

    /// A source with a higher number overrides one with a lower number.
    pub fn precedence(&self) -> u8 {
        match self {
            Origin::File { .. } | Origin::KafkaVariable(_) => 0,
            Origin::Environment(_) => 1,
            Origin::CommandLine => 2,
        }
    }

    pub fn problem(&self, message: impl Into<String>) -> Problem {
        Problem { origin: self.clone(), message: message.into() }
    }
}

/// One `name=value`, not yet validated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub name: String,
    pub value: String,
    pub origin: Origin,
}

impl Entry {
    /// Trims the name and the value, as Kafka does. A listener prefix becomes lower case, the only form that is read.
    pub fn new(name: &str, value: &str, origin: Origin) -> Entry {
        let name = name.trim();
        let name =
            if name.starts_with("listener.name.") { name.to_ascii_lowercase() } else { name.to_owned() };
        Entry { name, value: value.trim().to_owned(), origin }
    }

    /// A problem whose message starts with this entry's name.
    pub fn problem(&self, message: impl fmt::Display) -> Problem {
        self.origin.problem(format!("{}: {message}", self.name))
    }
}

/// The entries in effect, by name. An overridden entry is dropped without being validated.
#[derive(Debug, Default)]
pub struct Entries(BTreeMap<String, Entry>);

impl Entries {
    /// Adds entries, which override earlier ones of the same name.
    pub fn extend(&mut self, entries: impl IntoIterator<Item = Entry>) {
        self.0.extend(entries.into_iter().map(|entry| (entry.name.clone(), entry)));
    }

    /// An entry, unless its value is empty.
    pub fn get(&self, name: &str) -> Option<&Entry> {
        self.0.get(name).filter(|entry| !entry.value.is_empty())
    }

    /// Removes an entry, and returns it unless its value is empty.
    pub fn take(&mut self, name: &str) -> Option<Entry> {
        self.0.remove(name).filter(|entry| !entry.value.is_empty())
    }

    pub fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.0.values()
    }
}

/// A mistake in the configuration. The message names the cause and the fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub origin: Origin,
    message: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.origin {
            Origin::File { path, line: Some(line) } => write!(f, "{path}:{line}: ")?,
            Origin::File { path, line: None } => write!(f, "{path}: ")?,
            Origin::KafkaVariable(variable) | Origin::Environment(variable) => write!(f, "{variable}: ")?,
            Origin::CommandLine => {}
        }
        // The message quotes the input, and has to stay on one line.
        self.message.chars().try_for_each(|c| {
            if c.is_control() { write!(f, "{}", c.escape_default()) } else { write!(f, "{c}") }
        })
    }
}

/// One line for each problem, in the order of the sources and of the file's lines.
pub fn report(mut problems: Vec<Problem>) -> Vec<String> {
    problems.sort_by(|a, b| a.origin.cmp(&b.origin));
    problems.dedup();
    let mut lines: Vec<String> = problems.iter().take(PROBLEMS_MAX).map(Problem::to_string).collect();
    if problems.len() > PROBLEMS_MAX {
        lines.push(format!("{} more errors are not shown", problems.len() - PROBLEMS_MAX));
    }
    lines
}
