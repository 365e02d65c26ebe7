//! The one place that reads a clock. Everything else takes time as an argument.
#![allow(clippy::disallowed_methods)]

use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Milliseconds since 1970 by the wall clock. May jump; used for record timestamps and retention only.
#[inline]
pub fn wall_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as i64)
}

/// Nanoseconds since 1970 by the wall clock, for comparison with the kernel's receive timestamps.
#[inline]
pub fn wall_ns() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_nanos() as u64)
}

/// Microseconds since the process started, monotone.
#[inline]
pub fn monotonic_us() -> u64 {
    START.elapsed().as_micros() as u64
}

/// Milliseconds since the process started, monotone. Deadlines are in this clock.
#[inline]
pub fn monotonic_ms() -> u64 {
    START.elapsed().as_millis() as u64
}

/// Nanoseconds since the process started, monotone. For the load generator and histograms.
#[inline]
pub fn monotonic_ns() -> u64 {
    START.elapsed().as_nanos() as u64
}

/// The CPU time of the calling thread.
pub fn thread_cpu_ns() -> u64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    (time.tv_sec * 1_000_000_000 + time.tv_nsec) as u64
}

/// The same in milliseconds.
pub fn thread_cpu_ms() -> u64 {
    thread_cpu_ns() / 1_000_000
}

/// Blocks the thread until [`monotonic_ns`] reaches `deadline_ns`; returns at once when it has.
pub fn sleep_until_ns(deadline_ns: u64) {
    let now = monotonic_ns();
    if deadline_ns > now {
        thread::sleep(Duration::from_nanos(deadline_ns - now));
    }
}
