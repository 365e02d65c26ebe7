//! Waits until the machine is quiet, by loading the bare path.
//!
//! A virtual machine returns freed memory to its host, and its disk can stall for seconds meanwhile. No counter of the
//! device shows that.

use super::Outcome;
use super::generator::Topic;
use super::peers::Peer;
use super::run::Setup;
use super::server::{Layout, Server};
use super::timeline::{Recording, merge, quantile_ms};

/// Linux begins to return memory 2 s after it was freed.
const QUIET_SECONDS: usize = 3;
/// A second is quiet if its p99 is within this multiple of its p50.
const QUIET_RATIO: f64 = 6.0;

/// A bare server. Keep it until the measurement is over, because deleting its log disturbs the disk.
pub struct Probe<'a> {
    setup: &'a Setup,
    server: Server,
}

impl<'a> Probe<'a> {
    pub fn start(setup: &'a Setup) -> Outcome<Probe<'a>> {
        Ok(Probe { setup, server: Server::start(setup, Peer::Bare, Layout::Default)? })
    }

    /// Returns the bare path's p99 over the last seconds, in milliseconds.
    pub fn await_quiet(&self) -> Outcome<f64> {
        let (topic, scale) = (Topic::existing(&self.server, "probe"), &self.setup.scale);
        let (mut seconds, mut quiet) = (Vec::new(), 0);
        while quiet < QUIET_SECONDS && seconds.len() < scale.probe_seconds_max {
            let load = Recording::start(&topic, &scale.foreground(), 0.05, scale.brief(1.0))?;
            let intervals = load.finish()?.1;
            let all = merge(&intervals)?;
            quiet =
                if quantile_ms(&all, 0.99) <= QUIET_RATIO * quantile_ms(&all, 0.5) { quiet + 1 } else { 0 };
            seconds.push(intervals);
        }
        if quiet < QUIET_SECONDS && scale.is_full {
            println!("  WARNING: the bare path is not quiet after {} s", seconds.len());
        }
        Ok(quantile_ms(&merge(seconds.iter().rev().take(QUIET_SECONDS).flatten())?, 0.99))
    }
}
