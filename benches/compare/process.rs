//! Processes: their output, CPU time and memory, and waiting for a state.

use std::fs;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use ringlog_platform::clock::{monotonic_ms, monotonic_ns};

use super::Outcome;

/// The longest wait for a broker to reach a state.
pub const PATIENCE: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_millis(20);

/// Runs a command to its end and returns its standard output.
pub fn output(command: &mut Command) -> Outcome<String> {
    let output =
        command.stderr(Stdio::inherit()).output().map_err(|error| format!("{command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?} failed: {}", output.status).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Sends a signal, such as `STOP`.
pub fn signal(pids: &[u32], name: &str) -> Outcome<()> {
    output(Command::new("kill").args(["-s", name]).args(pids.iter().map(u32::to_string))).map(drop)
}

/// Polls a condition for up to [`PATIENCE`].
pub fn wait_until(what: &str, is_met: impl FnMut() -> Outcome<bool>) -> Outcome<()> {
    poll_until(what, POLL, is_met)
}

/// The same with a chosen interval, for waits that are measured.
pub fn poll_until(what: &str, interval: Duration, is_met: impl FnMut() -> Outcome<bool>) -> Outcome<()> {
    poll_within(what, interval, PATIENCE, is_met)
}

/// The same with a chosen time limit.
pub fn poll_within(
    what: &str,
    interval: Duration,
    limit: Duration,
    mut is_met: impl FnMut() -> Outcome<bool>,
) -> Outcome<()> {
    let deadline_ms = monotonic_ms() + limit.as_millis() as u64;
    while !is_met()? {
        if monotonic_ms() >= deadline_ms {
            return Err(format!("timed out waiting until {what}").into());
        }
        thread::sleep(interval);
    }
    Ok(())
}

/// Seconds since a reading of `monotonic_ns`.
pub fn seconds_since(began_ns: u64) -> f64 {
    (monotonic_ns() - began_ns) as f64 / 1e9
}

/// User and system time in seconds, including ended threads. The resolution is 10 ms.
pub fn cpu_seconds(pids: &[u32]) -> Outcome<f64> {
    let mut ticks = 0;
    for pid in pids {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        let fields = stat.rsplit_once(')').ok_or("/proc/PID/stat has no command field")?.1;
        for field in fields.split_ascii_whitespace().skip(11).take(2) {
            ticks += field.parse::<u64>()?;
        }
    }
    Ok(ticks as f64 / 100.0)
}

/// CPU use over a window that starts now, in percent of a core.
///
/// An idle broker uses only a few ticks of [`cpu_seconds`], so this reads the scheduler's nanoseconds per thread.
pub fn cpu_percent(pids: &[u32], window: Duration) -> Outcome<f64> {
    let began_ns = monotonic_ns();
    let sleep = || {
        thread::sleep(window);
        Ok(())
    };
    Ok(cpu_during(pids, sleep)?.0 / seconds_since(began_ns) * 100.0)
}

/// The CPU seconds that processes use while `work` runs, to the nanosecond, and its result.
pub fn cpu_during<T>(pids: &[u32], work: impl FnOnce() -> Outcome<T>) -> Outcome<(f64, T)> {
    let before = thread_times(pids)?;
    let result = work()?;
    let earlier = |thread: &String| before.iter().find(|(id, _)| id == thread).map_or(0, |(_, ns)| *ns);
    let used_ns: u64 = thread_times(pids)?.iter().map(|(id, ns)| ns.saturating_sub(earlier(id))).sum();
    Ok((used_ns as f64 / 1e9, result))
}

/// The CPU seconds of the JIT compilers of JVMs.
pub fn compiler_seconds(pids: &[u32]) -> Outcome<f64> {
    let is_compiler = |id: &str| {
        fs::read_to_string(format!("/proc/{id}/comm")).is_ok_and(|name| name.contains(" Compiler"))
    };
    Ok(thread_times(pids)?.iter().filter(|(id, _)| is_compiler(id)).map(|(_, ns)| *ns as f64 / 1e9).sum())
}

/// Each thread's id and CPU time in nanoseconds.
fn thread_times(pids: &[u32]) -> Outcome<Vec<(String, u64)>> {
    let mut times = Vec::new();
    for pid in pids {
        for thread in fs::read_dir(format!("/proc/{pid}/task"))? {
            let thread = thread?;
            // The thread may have ended since the listing.
            let Ok(text) = fs::read_to_string(thread.path().join("schedstat")) else { continue };
            let ns = text.split(' ').next().unwrap_or_default().parse()?;
            times.push((thread.file_name().to_string_lossy().into_owned(), ns));
        }
    }
    if times.is_empty() { Err("this kernel has no /proc/PID/schedstat".into()) } else { Ok(times) }
}

/// The sum of a memory field of `/proc/PID/status`, such as `VmRSS:`.
pub fn memory_mib(pids: &[u32], field: &str) -> Outcome<f64> {
    let mut kib = 0.0;
    for pid in pids {
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let value = status.lines().find_map(|line| line.strip_prefix(field));
        kib += value
            .ok_or("/proc/PID/status lacks a memory field")?
            .trim()
            .trim_end_matches(" kB")
            .parse::<f64>()?;
    }
    Ok(kib / 1024.0)
}

/// A field of `/proc/PID/io`: `read_bytes` counts reads from the device, and `rchar` all that `read` and `pread` return.
pub fn io_bytes(pid: u32, field: &str) -> Outcome<u64> {
    let io = fs::read_to_string(format!("/proc/{pid}/io"))?;
    let value = io.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(": "));
    Ok(value.ok_or_else(|| format!("/proc/PID/io lacks {field}"))?.parse()?)
}
