//! The log's filter and formats. They run on the thread that logs, which can be a shard's.

use super::{levels, stderr};
use crate::escape::LogFields;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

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
    let filter = EnvFilter::try_new(directives).map_err(|e| e.to_string())?;
    if directives.contains("glommio") {
        return Ok(filter);
    }
    // The only warning of this module is that locked memory has no room for registered buffers. That is the normal case
    // under the usual limit, and the executor works without them.
    Ok(filter.add_directive("glommio_ng::sys::uring=off".parse().expect("the directive is valid")))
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
            let builder = builder.json().with_filter_reloading();
            let handle = builder.reload_handle();
            levels::begin(levels, move |directives| {
                handle.reload(filter_of(directives)?).map_err(|e| e.to_string())
            });
            builder.init();
        }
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
