//! `tracing`'s macros with Ringlog's logger names.
//!
//! A logger's name is its module's path below `ringlog`, whichever crate has the module: `ringlog::shard`, and not
//! `ringlog_server::shard`. The names are released: `--log`, Kafka's tools and log pipelines use them.

pub use crate::{log_debug as debug, log_error as error, log_info as info, log_warn as warn};

/// The name of each crate's top logger, and of a module whose logger differs from its path. The first match applies.
const ROOTS: [(&str, &str); 6] = [
    ("ringlog_platform::stderr", "ringlog::telemetry::stderr"),
    ("ringlog_platform", "ringlog"),
    ("ringlog_server", "ringlog"),
    ("ringlog_client", "ringlog::cli"),
    ("ringlog_cli", "ringlog::cli"),
    ("ringlog_registry", "ringlog::registry"),
];

/// A longer name fails to compile.
const NAME_BYTES_MAX: usize = 64;

/// A logger's name, computed at compile time because `tracing` needs a constant.
pub struct LoggerName {
    bytes: [u8; NAME_BYTES_MAX],
    len: usize,
}

impl LoggerName {
    /// The logger of the module with this path.
    pub const fn of(module: &str) -> LoggerName {
        let empty = LoggerName { bytes: [0; NAME_BYTES_MAX], len: 0 };
        let mut row = 0;
        while row < ROOTS.len() {
            let (library, root) = ROOTS[row];
            if let Some((head, tail)) = module.split_at_checked(library.len())
                && head.eq_ignore_ascii_case(library)
            {
                return empty.append(root).append(tail);
            }
            row += 1;
        }
        empty.append(module)
    }

    const fn append(mut self, text: &str) -> LoggerName {
        self.bytes.split_at_mut(self.len).1.split_at_mut(text.len()).0.copy_from_slice(text.as_bytes());
        self.len += text.len();
        self
    }

    /// The name.
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.len).0) {
            Ok(name) => name,
            Err(_) => panic!("only whole strings were appended"),
        }
    }
}

#[macro_export]
macro_rules! log_event {
    ($level:ident, $($fields:tt)+) => {{
        const LOGGER: &str = $crate::logging::LoggerName::of(module_path!()).as_str();
        tracing::event!(target: LOGGER, tracing::Level::$level, { $($fields)+ })
    }};
}

#[macro_export]
macro_rules! log_debug {
    ($($fields:tt)+) => { $crate::log_event!(DEBUG, $($fields)+) };
}

#[macro_export]
macro_rules! log_info {
    ($($fields:tt)+) => { $crate::log_event!(INFO, $($fields)+) };
}

#[macro_export]
macro_rules! log_warn {
    ($($fields:tt)+) => { $crate::log_event!(WARN, $($fields)+) };
}

#[macro_export]
macro_rules! log_error {
    ($($fields:tt)+) => { $crate::log_event!(ERROR, $($fields)+) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_do_not_depend_on_the_crate() {
        for (module, logger) in [
            (module_path!(), "ringlog::logging::tests"),
            ("ringlog_platform::stderr", "ringlog::telemetry::stderr"),
            ("ringlog_platform::tls::trust", "ringlog::tls::trust"),
            ("ringlog_server", "ringlog"),
            ("ringlog_server::control::peers", "ringlog::control::peers"),
            ("ringlog_client::search", "ringlog::cli::search"),
            ("ringlog_cli::console::access", "ringlog::cli::console::access"),
        ] {
            assert_eq!(LoggerName::of(module).as_str(), logger);
        }
    }
}
