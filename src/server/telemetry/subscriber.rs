//! The log's filter and formats. They run on the thread that logs, which can be a shard's.

use super::levels;
use ringlog_machine::base::escape;
use ringlog_platform::stderr;
use std::{fmt, io};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

pub fn filter_of(directives: &str) -> Result<EnvFilter, String> {
    // The filter takes any other word for a target, and all else would be silent.
    let is_known = |word: &&str| {
        word.contains(['=', '[']) || word.starts_with("ringlog") || word.parse::<LevelFilter>().is_ok()
    };
    if let Some(word) = directives.split(',').find(|word| !is_known(word)) {
        return Err(format!(
            "`{word}` is not a log level; write error, warn, info, debug, trace or TARGET=LEVEL"
        ));
    }
    // A level without a target is Ringlog's, and lets only the errors of libraries pass. Their warnings lack the context
    // to act on, and a client can cause any number of them.
    let (mut level, mut targets) = (None, Vec::new());
    for word in directives.split(',').filter(|word| !word.is_empty()) {
        match word.parse::<LevelFilter>() {
            Ok(parsed) => level = Some(parsed),
            Err(_) => targets.push(word.to_owned()),
        }
    }
    // The last directive for a target wins.
    let defaults = level.map(|level| format!("{},ringlog={level}", level.min(LevelFilter::ERROR)));
    let all: Vec<String> = defaults.into_iter().chain(targets).collect();
    EnvFilter::try_new(all.join(",")).map_err(|e| e.to_string())
}

/// Installs the process's subscriber. `filter` is the [`filter_of`] the directives in `levels`.
pub fn install(levels: &str, filter: EnvFilter, is_json: bool) {
    let color =
        std::env::var_os("NO_COLOR").is_none() && std::io::IsTerminal::is_terminal(&std::io::stderr());
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| stderr::Log)
        .with_ansi(color)
        .log_internal_errors(false);
    match is_json {
        false => {
            let builder = builder.fmt_fields(LogFields).with_filter_reloading();
            let handle = builder.reload_handle();
            levels::begin(levels, move |directives| {
                handle.reload(filter_of(directives)?).map_err(|e| e.to_string())
            });
            builder.init();
        }
        true => {
            let builder = builder.json().with_writer(|| JsonLog).with_filter_reloading();
            let handle = builder.reload_handle();
            levels::begin(levels, move |directives| {
                handle.reload(filter_of(directives)?).map_err(|e| e.to_string())
            });
            builder.init();
        }
    }
}

/// Takes the lines of the JSON log, each in one write.
struct JsonLog;

impl io::Write for JsonLog {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        stderr::Log.write_all(escape::json(&String::from_utf8_lossy(line)).as_bytes()).map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Formats the message and fields of a text log event with [`escape::terminal`], so that an event is always one line.
struct LogFields;

impl<'writer> FormatFields<'writer> for LogFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&escape::terminal(&text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_that_is_no_level_does_not_silence_the_log() {
        for known in
            ["", "info", "WARN", "off", "info,ringlog::shard=debug", "warn,ringlog::raft", "hyper=info"]
        {
            assert!(filter_of(known).is_ok(), "{known}");
        }
        for unknown in ["warning", "inof", "info,inof", "info, debug"] {
            let why = filter_of(unknown).unwrap_err();
            assert!(why.contains("is not a log level"), "{unknown}: {why}");
        }
    }
}
