//! Levels of the log, by target, changeable while the process runs.
//!
//! What `--log` says is where they start; a level that is set later stands above it until it is taken back. A target
//! is a module (`ringlog::control`) or a name of its own (`ringlog::raft`), and its level holds for what lies below
//! it too; `root` is everything that no other level is for. The process has one log, so there is one of these.
//!
//! Admin clients see each target as a logger with dots in its name (`ringlog.control`): Kafka's tools take no colons.

use crate::logging;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{AlterOp, ApiError, SettingChange};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, OnceLock, PoisonError};

/// Kafka's name for what no other logger is for.
pub const ROOT: &str = "root";
/// Kafka's levels. Ours has none above ERROR.
const LEVELS: [&str; 6] = ["FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE"];
/// Most levels that are set at a time.
const SET_MAX: usize = 100;
/// The targets that are always shown, and below which levels can be set.
const TARGETS: [&str; 10] = [
    "ringlog",
    "ringlog::broker",
    "ringlog::control",
    "ringlog::control::peers",
    "ringlog::machine",
    "ringlog::node",
    "ringlog::raft",
    "ringlog::shard",
    "ringlog::telemetry",
    ROOT,
];

/// The levels as they are.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Levels {
    /// As `--log` has it.
    start: String,
    /// Set since.
    set: BTreeMap<String, &'static str>,
}

impl Levels {
    /// As `--log` has it.
    #[must_use]
    pub fn new(start: &str) -> Levels {
        Levels { start: start.to_owned(), set: BTreeMap::new() }
    }

    /// As the filter of the log wants them: what comes later wins.
    #[must_use]
    pub fn directives(&self) -> String {
        let set = self.set.iter().map(|(target, level)| {
            let level = if *level == "FATAL" { "ERROR" } else { level };
            if target == ROOT { level.to_owned() } else { format!("{target}={level}") }
        });
        let start = Some(self.start.clone()).filter(|start| !start.is_empty());
        start.into_iter().chain(set).collect::<Vec<_>>().join(",")
    }

    /// Changes some, or none where one of the changes is refused.
    ///
    /// # Errors
    /// As Kafka refuses it.
    pub fn alter(&mut self, changes: &[SettingChange]) -> Result<(), ApiError> {
        let mut after = self.set.clone();
        for SettingChange { name, op, value } in changes {
            let invalid = |message| Err(ApiError::new(ErrorCode::INVALID_CONFIG, message));
            let refuse = |message| Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
            let target = target_of(name);
            let is_known = self.known().contains(target.as_str())
                || TARGETS.iter().any(|known| *known != ROOT && is_below(&target, known));
            match op {
                AlterOp::Append | AlterOp::Subtract => {
                    let op = if *op == AlterOp::Append { "APPEND" } else { "SUBTRACT" };
                    return refuse(format!("{op} operation is not allowed for the BROKER_LOGGER resource"));
                }
                AlterOp::Set | AlterOp::Delete if !is_known => {
                    return invalid(format!("Logger {name} does not exist!"));
                }
                AlterOp::Set => {
                    let value = value.as_deref().unwrap_or("null");
                    let Some(level) = LEVELS.into_iter().find(|level| *level == value) else {
                        return invalid(format!(
                            "Cannot set the log level of {name} to {value} as it is not a supported log level. Valid \
                             log levels are {}",
                            LEVELS.join(", ")
                        ));
                    };
                    after.insert(target, level);
                }
                AlterOp::Delete if name == ROOT => {
                    return refuse("Removing the log level of the root logger is not allowed".to_owned());
                }
                AlterOp::Delete => drop(after.remove(&target)),
            }
            if after.len() > SET_MAX {
                return invalid(format!("No more than {SET_MAX} log levels can be set at a time."));
            }
        }
        self.set = after;
        Ok(())
    }

    /// The logger of every known target, with the level that holds for it.
    #[must_use]
    pub fn all(&self) -> Vec<(String, &'static str)> {
        self.known().into_iter().map(|target| (target.replace("::", "."), self.level_of(target))).collect()
    }

    fn known(&self) -> BTreeSet<&str> {
        let started = self.started().map(|(target, _)| target);
        TARGETS.into_iter().chain(started).chain(self.set.keys().map(String::as_str)).collect()
    }

    /// What `--log` says, as far as it is plain levels and targets.
    fn started(&self) -> impl Iterator<Item = (&str, &'static str)> {
        self.start.split(',').filter_map(|directive| {
            let (target, level) = directive.split_once('=').unwrap_or((ROOT, directive));
            let level = level.trim().to_uppercase();
            // Of a log that says nothing Kafka knows no name.
            let level =
                LEVELS.into_iter().find(|known| *known == level || (level == "OFF" && *known == "FATAL"));
            Some((target.trim(), level?))
        })
    }

    fn level_of(&self, target: &str) -> &'static str {
        let set = self.set.iter().map(|(target, level)| (target.as_str(), *level));
        let mut best: Option<(usize, &'static str)> = None;
        for (known, level) in self.started().chain(set) {
            let depth = if known == ROOT { 0 } else { known.len() };
            let applies = known == ROOT || known == target || is_below(target, known);
            if applies && best.is_none_or(|(deepest, _)| depth >= deepest) {
                best = Some((depth, level));
            }
        }
        // The filter's own default.
        best.map_or("ERROR", |(_, level)| level)
    }
}

/// The target of a logger, which may be named with dots or as the target itself.
fn target_of(logger: &str) -> String {
    logger.replace('.', "::")
}

/// Whether a target lies below another.
fn is_below(target: &str, other: &str) -> bool {
    let rest = target.strip_prefix(other).and_then(|rest| rest.strip_prefix("::"));
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == ':';
    rest.is_some_and(|rest| !rest.is_empty() && rest.chars().all(is_name))
}

/// What makes the log follow its levels.
type Apply = Box<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

struct Log {
    levels: Mutex<Levels>,
    apply: Apply,
}

static LOG: OnceLock<Log> = OnceLock::new();

/// The process' log has begun; `apply` makes it follow other directives.
pub fn begin(start: &str, apply: impl Fn(&str) -> Result<(), String> + Send + Sync + 'static) {
    let log = Log { levels: Mutex::new(Levels::new(start)), apply: Box::new(apply) };
    // A second log of a process (of its tests) is not changeable.
    let _ = LOG.set(log);
}

/// The logger of every known target, with its level; none where there is no log.
#[must_use]
pub fn all() -> Vec<(String, &'static str)> {
    LOG.get().map(|log| log.levels.lock().unwrap_or_else(PoisonError::into_inner).all()).unwrap_or_default()
}

/// Changes levels, or, to `validate_only`, says whether it could.
///
/// # Errors
/// [`Levels::alter`].
pub fn alter(changes: &[SettingChange], validate_only: bool) -> Result<(), ApiError> {
    let failed = |why| ApiError::new(ErrorCode::UNKNOWN_SERVER_ERROR, why);
    let log = LOG.get().ok_or_else(|| failed("Logging is not initialized in this process.".to_owned()))?;
    let mut levels = log.levels.lock().unwrap_or_else(PoisonError::into_inner);
    let mut after = levels.clone();
    after.alter(changes)?;
    if validate_only || after == *levels {
        return Ok(());
    }
    (log.apply)(&after.directives()).map_err(failed)?;
    for SettingChange { name, .. } in changes {
        let target = target_of(name);
        logging::info!("the log level of {target} is {} now", after.level_of(&target));
    }
    *levels = after;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(name: &str, op: AlterOp, value: Option<&str>) -> SettingChange {
        SettingChange { name: name.to_owned(), op, value: value.map(str::to_owned) }
    }

    fn set(levels: &mut Levels, name: &str, value: &str) -> Result<(), ErrorCode> {
        levels.alter(&[change(name, AlterOp::Set, Some(value))]).map_err(|error| error.code)
    }

    #[test]
    fn levels_are_set_and_taken_back() {
        let mut levels = Levels::new("info,ringlog::raft=warn");
        assert_eq!(levels.level_of("ringlog::control"), "INFO");
        assert_eq!(levels.level_of("ringlog::raft"), "WARN");
        set(&mut levels, "ringlog::control", "DEBUG").unwrap();
        set(&mut levels, "ringlog::control::peers::dial", "TRACE").unwrap();
        assert_eq!(levels.level_of("ringlog::control::desk"), "DEBUG");
        assert_eq!(levels.level_of("ringlog::control::peers::dial"), "TRACE");
        assert_eq!(levels.level_of("ringlog::shard"), "INFO");
        assert_eq!(
            levels.directives(),
            "info,ringlog::raft=warn,ringlog::control=DEBUG,ringlog::control::peers::dial=TRACE"
        );
        levels.alter(&[change("ringlog::control", AlterOp::Delete, None)]).unwrap();
        assert_eq!(levels.level_of("ringlog::control::desk"), "INFO");
        set(&mut levels, ROOT, "FATAL").unwrap();
        assert_eq!(levels.level_of("ringlog::shard"), "FATAL");
        assert!(levels.directives().ends_with(",ERROR"), "there is nothing above it");
        let shown = levels.all();
        assert!(shown.contains(&("ringlog.raft".to_owned(), "WARN")));
        assert!(shown.contains(&("ringlog.control.peers.dial".to_owned(), "TRACE")));
    }

    #[test]
    fn loggers_have_names_that_kafkas_tools_take() {
        let mut levels = Levels::new("info,ringlog::raft=warn");
        let is_taken = |c: char| c.is_ascii_alphanumeric() || "$._-".contains(c);
        for (name, _) in levels.all() {
            assert!(name.chars().all(is_taken), "{name}");
        }
        set(&mut levels, "ringlog.control", "DEBUG").unwrap();
        assert_eq!(levels.level_of("ringlog::control"), "DEBUG");
        levels.alter(&[change("ringlog.control", AlterOp::Delete, None)]).unwrap();
        assert_eq!(levels.level_of("ringlog::control"), "INFO");
    }

    #[test]
    fn refusals_are_kafkas() {
        let mut levels = Levels::new("info");
        for (name, op, value, code, message) in [
            (
                "kafka.log",
                AlterOp::Set,
                Some("INFO"),
                ErrorCode::INVALID_CONFIG,
                "Logger kafka.log does not exist!",
            ),
            ("ringlog::a=b", AlterOp::Set, Some("INFO"), ErrorCode::INVALID_CONFIG, "does not exist!"),
            (ROOT, AlterOp::Set, Some("loud"), ErrorCode::INVALID_CONFIG, "not a supported log level"),
            (ROOT, AlterOp::Set, None, ErrorCode::INVALID_CONFIG, "to null"),
            (ROOT, AlterOp::Delete, None, ErrorCode::INVALID_REQUEST, "Removing the log level of the root"),
            (ROOT, AlterOp::Append, Some("INFO"), ErrorCode::INVALID_REQUEST, "APPEND operation is not"),
            (ROOT, AlterOp::Subtract, Some("INFO"), ErrorCode::INVALID_REQUEST, "SUBTRACT operation is not"),
        ] {
            let changes = [change("ringlog", AlterOp::Set, Some("TRACE")), change(name, op, value)];
            let error = levels.alter(&changes).unwrap_err();
            assert_eq!(error.code, code, "{name} {op:?}");
            assert!(error.message.contains(message), "{}", error.message);
        }
        assert_eq!(levels, Levels::new("info"), "all or none");
    }

    #[test]
    fn no_more_levels_than_there_may_be() {
        let mut levels = Levels::new("info");
        for number in 0..SET_MAX {
            set(&mut levels, &format!("ringlog::shard::m{number}"), "INFO").unwrap();
        }
        assert_eq!(set(&mut levels, "ringlog::shard::more", "INFO"), Err(ErrorCode::INVALID_CONFIG));
    }

    #[test]
    fn the_filter_takes_what_is_made_for_it() {
        let mut levels = Levels::new("info,ringlog::raft=off");
        set(&mut levels, ROOT, "WARN").unwrap();
        set(&mut levels, "ringlog::shard", "TRACE").unwrap();
        let filter = tracing_subscriber::EnvFilter::try_new(levels.directives()).unwrap();
        let text = filter.to_string();
        assert!(text.contains("ringlog::shard=trace") && text.contains("warn"), "{text}");
        assert!(!text.contains("info"), "what is set later replaces what was there: {text}");
    }
}
