//! Chooses the I/O back end, from `ringlog.io` and what the host allows.

use crate::logging;
use ringlog_machine::cluster::config::Settings;

pub const SETTING: &str = "ringlog.io";

/// How executors wait for sockets and write commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backend {
    Uring,
    /// epoll, and writes on threads.
    Portable,
}

impl Backend {
    pub fn name(self) -> &'static str {
        match self {
            Backend::Uring => "uring",
            Backend::Portable => "portable",
        }
    }

    /// The back end that the settings demand. `None` for `auto`.
    pub fn required(settings: &Settings) -> Option<Backend> {
        let value = settings.get(SETTING)?.trim();
        [Backend::Uring, Backend::Portable].into_iter().find(|it| it.name().eq_ignore_ascii_case(value))
    }

    /// What `auto` chooses on this host, with the default shard count.
    pub fn of_host() -> Backend {
        if super::check_rings(2).is_ok() { Backend::Uring } else { Backend::Portable }
    }

    /// The back end of a broker whose settings have passed [`choose`].
    pub(crate) fn of(settings: &Settings) -> Backend {
        Backend::required(settings).unwrap_or(Backend::Uring)
    }
}

/// Sets `portable` in place of `auto` if so many executors cannot use io_uring.
///
/// # Errors
/// They cannot, and the settings demand it.
pub(crate) fn choose(settings: &mut Settings, executors: u64) -> Result<Option<Fallback>, String> {
    match Backend::required(settings) {
        Some(Backend::Portable) => Ok(None),
        Some(Backend::Uring) => {
            super::check_rings(executors)
                .map_err(|why| format!("{why}; or set {SETTING}=auto to run without io_uring"))?;
            Ok(None)
        }
        None => Ok(super::check_rings(executors).err().map(|reason| {
            settings.insert(SETTING.to_owned(), Backend::Portable.name().to_owned());
            Fallback { reason }
        })),
    }
}

/// `auto` has chosen the portable back end.
pub(crate) struct Fallback {
    /// The cause and the fix.
    reason: String,
}

impl Fallback {
    pub(crate) fn log(&self) {
        logging::warn!(
            reason = self.reason,
            "using the portable I/O back end, which is as durable but slower; ringlog.io=portable silences this"
        );
    }
}
