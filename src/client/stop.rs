//! Ctrl-C as a clean stop: the first one asks, the second one ends the process at once.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use super::failure::Failure;
use ringlog_platform::clock::monotonic_ms;

/// The signals that ask for a graceful stop. SIGHUP is not among them if the process was started to ignore it, as by
/// `nohup`.
pub fn signals() -> Vec<i32> {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask =
        status.lines().find_map(|line| u128::from_str_radix(line.strip_prefix("SigIgn:")?.trim(), 16).ok());
    let ignores_hangup = mask.is_some_and(|ignored| ignored & (1 << (SIGHUP - 1)) != 0);
    [SIGINT, SIGTERM].into_iter().chain((!ignores_hangup).then_some(SIGHUP)).collect()
}

/// Set once one of the [`signals`] arrived.
#[derive(Clone)]
pub struct Stop(Arc<AtomicBool>);

impl Stop {
    /// Takes over the [`signals`] for the rest of the process.
    pub fn install() -> Result<Stop, Failure> {
        let flag = Arc::new(AtomicBool::new(false));
        let register = |signal| -> io::Result<()> {
            // The order matters: a signal that finds the flag set takes the default action, then sets it.
            // A closed terminal sends SIGHUP twice, by the kernel and by the shell.
            if signal != SIGHUP {
                signal_hook::flag::register_conditional_default(signal, flag.clone())?;
            }
            signal_hook::flag::register(signal, flag.clone())?;
            Ok(())
        };
        signals()
            .into_iter()
            .try_for_each(register)
            .map_err(|error| Failure::failed(format!("cannot handle signals: {error}")))?;
        Ok(Stop(flag))
    }

    /// Sleeps for at least one check of the flag. Returns false if a stop has ended the sleep.
    pub fn sleep(&self, ms: u64) -> bool {
        const CHECK_MS: u64 = 50;
        let due_ms = monotonic_ms().saturating_add(ms.max(CHECK_MS));
        while !self.asked()
            && let left_ms @ 1.. = due_ms.saturating_sub(monotonic_ms())
        {
            std::thread::sleep(Duration::from_millis(left_ms.min(CHECK_MS)));
        }
        !self.asked()
    }

    /// Whether a stop was asked for.
    pub fn asked(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}
