//! Watches a running benchmark: CPU time at the edges of the window, latencies every second into the HDR
//! log, a progress line.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use hdrhistogram::Histogram;
use hdrhistogram::serialization::V2DeflateSerializer;
use indicatif::ProgressBar;

use super::cpu;
use super::stats::{Counts, Stats, Window};
use crate::failure::Failure;
use crate::hdr::{self, new_histogram};
use crate::stop::Stop;
use ringlog_platform::clock::{monotonic_ns, sleep_until_ns};

/// How often the threads are looked at.
const LOOK_NS: u64 = 20_000_000;
/// Length of an interval of the HDR log.
const INTERVAL_NS: u64 = 1_000_000_000;

/// What the watch found.
pub struct Measured {
    /// Latencies of all threads, in nanoseconds.
    pub latency: Histogram<u64>,
    /// CPU time of the broker's processes within the window, in milliseconds; none if none were named.
    pub broker_cpu_ms: Option<u64>,
    /// The same of this process.
    pub client_cpu_ms: u64,
    /// Length of the window, shorter than planned only after Ctrl-C.
    pub window_ns: u64,
}

/// What is measured, and where to.
pub struct Watch<'a> {
    /// The counters, one a thread.
    pub stats: &'a [Stats],
    /// The time that counts.
    pub window: Window,
    /// The broker's processes.
    pub broker_pids: &'a [u32],
    /// File of the HDR log.
    pub hdr: Option<&'a Path>,
    /// Describes the workload in that log.
    pub workload: &'a str,
    /// Asks for an early end.
    pub stop: &'a Stop,
    /// Moved along with the counts.
    pub bar: &'a ProgressBar,
}

impl Watch<'_> {
    /// Blocks until all threads have ended.
    pub fn run<T>(&self, threads: &[ScopedJoinHandle<'_, T>]) -> Result<Measured, Failure> {
        let (mut out, mut serializer) = (hdr::create(self.hdr)?, V2DeflateSerializer::new());
        let mut log =
            hdr::begin(&mut out, &mut serializer, "ringlog bench: latency from scheduled send to response")?;
        hdr::write_workload(&mut log, self.workload)?;
        sleep_until_ns(self.window.from_ns);
        let before = self.cpu()?;
        let mut after = None;
        let (mut all, mut interval) = (new_histogram(), new_histogram());
        let mut interval_from = self.window.from_ns;
        loop {
            let now = monotonic_ns();
            // An open loop is done a little before its window: the rate is that of the whole window.
            let may_end = now >= self.window.to_ns || self.window.to_ns == u64::MAX || self.stop.asked();
            let ended = may_end && threads.iter().all(ScopedJoinHandle::is_finished);
            if after.is_none() && (ended || now >= self.window.to_ns) {
                after = Some((self.cpu()?, now.min(self.window.to_ns)));
            }
            if ended || now >= interval_from + INTERVAL_NS {
                self.stats.iter().for_each(|stats| stats.drain_latency(&mut interval));
                let start = Duration::from_nanos(interval_from - self.window.from_ns);
                let length = Duration::from_nanos(now.saturating_sub(interval_from));
                log.write_histogram(&interval, start, length, None).map_err(hdr::failed)?;
                all.add(&interval).expect("both grow as needed");
                interval.reset();
                interval_from = now;
                self.show(now);
            }
            if ended {
                break;
            }
            let edge = if now < self.window.to_ns { self.window.to_ns } else { u64::MAX };
            sleep_until_ns(edge.min(now + LOOK_NS));
        }
        drop(log);
        out.flush().map_err(hdr::failed)?;
        let (after, to_ns) = after.expect("the loop ends behind the window");
        Ok(Measured {
            latency: all,
            broker_cpu_ms: after.0.zip(before.0).map(|(after, before)| after.saturating_sub(before)),
            client_cpu_ms: after.1.saturating_sub(before.1),
            window_ns: to_ns.saturating_sub(self.window.from_ns),
        })
    }

    /// CPU time of the broker and of this process.
    fn cpu(&self) -> Result<(Option<u64>, u64), Failure> {
        let broker = match self.broker_pids {
            [] => None,
            pids => Some(cpu::of_processes(pids)?),
        };
        Ok((broker, cpu::of_self()?))
    }

    fn show(&self, now_ns: u64) {
        let counts = Counts::sum(self.stats.iter().map(Stats::counts));
        let seconds = now_ns.min(self.window.to_ns).saturating_sub(self.window.from_ns) as f64 / 1e9;
        self.bar.set_position(seconds as u64);
        let mb_per_s = counts.bytes as f64 / 1e6 / seconds.max(1e-9);
        self.bar.set_message(format!("{mb_per_s:.1} MB/s, {} errors", counts.errors));
    }
}

/// Lets sleeps end within a microsecond of their time, not within the default 50: otherwise the generator's
/// own lateness would be in every open-loop latency. Threads started later inherit it.
pub fn sharpen_sleep() {
    // Where it is not permitted the latencies are up to 50 us longer, which is no reason to fail.
    let _ = fs::write("/proc/self/timerslack_ns", "1000");
}
