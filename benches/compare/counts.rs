//! What a request takes besides time: calls of the kernel, allocations, copies, switches of threads. These figures are the same on a
//! busy machine as on a quiet one, so a regression shows.
//!
//! The broker that is counted is this program: it runs Ringlog in itself, with an allocator, a `memcpy` and a `memmove` that count.

use std::alloc::{GlobalAlloc, Layout};
use std::ffi::c_void;
use std::fs;
use std::hint::black_box;
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use ringlog_platform::clock::monotonic_ns;

use super::generator::{Topic, number};
use super::run::Turn;
use super::server::{self, Server};
use super::{Outcome, warm};

/// Names the file that a counted broker writes its counts to, and by that makes this program one.
pub const COUNTS_FILE: &str = "RINGLOG_BENCH_COUNTS";
/// So often it does.
const WRITE_EACH: Duration = Duration::from_millis(20);

/// Rows, with the generator's options.
type Shapes = &'static [(&'static str, &'static str)];

const ONE_IN_FLIGHT: Shapes = &[(
    "request-one-in-flight",
    "produce --partitions 1 --connections 1 --records-per-request 1 --in-flight 1",
)];
const PIPELINED: Shapes = &[
    ("request-one-record", "produce --records-per-request 1 --in-flight 64"),
    ("request-64k", "produce --batch-bytes 64KiB --in-flight 4"),
    ("request-fetch", "consume --max-bytes 1MiB --partition-max-bytes 256KiB"),
];

static ALLOCATIONS: AtomicU64 = AtomicU64::new(0);
static ALLOCATED_BYTES: AtomicU64 = AtomicU64::new(0);
static FREED_BYTES: AtomicU64 = AtomicU64::new(0);
static COPIED_BYTES: AtomicU64 = AtomicU64::new(0);

/// Shorter copies move values, not records: these are of 1 KiB.
const COPIED_FROM: usize = 1024;

// SAFETY: this is how glibc declares it. It is its own `memmove` under another name.
unsafe extern "C" {
    fn __memmove_chk(to: *mut c_void, from: *const c_void, len: usize, room: usize) -> *mut c_void;
}

/// Takes the place of the C library's in this program.
///
/// # Safety
/// As for that one.
#[unsafe(no_mangle)]
unsafe extern "C" fn memmove(to: *mut c_void, from: *const c_void, len: usize) -> *mut c_void {
    // SAFETY: the caller keeps the contract.
    unsafe { counted_copy(to, from, len) }
}

/// `memmove`, counted.
///
/// # Safety
/// As for that.
unsafe fn counted_copy(to: *mut c_void, from: *const c_void, len: usize) -> *mut c_void {
    if len >= COPIED_FROM {
        COPIED_BYTES.fetch_add(len as u64, Ordering::Relaxed);
    }
    // SAFETY: the caller keeps the contract of `memmove`. Room that the compiler does not know keeps it from calling that instead.
    unsafe { __memmove_chk(to, from, len, black_box(usize::MAX)) }
}

/// Takes the place of the C library's in this program.
///
/// # Safety
/// As for that one.
#[unsafe(no_mangle)]
unsafe extern "C" fn memcpy(to: *mut c_void, from: *const c_void, len: usize) -> *mut c_void {
    // SAFETY: `memmove` asks for less.
    unsafe { counted_copy(to, from, len) }
}

/// mimalloc, counted.
pub struct Counting;

fn count(bytes: usize) {
    ALLOCATIONS.fetch_add(1, Ordering::Relaxed);
    ALLOCATED_BYTES.fetch_add(bytes as u64, Ordering::Relaxed);
}

// SAFETY: everything is passed on to an allocator that keeps the contract.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: the caller keeps the contract of `alloc`.
        unsafe { mimalloc::MiMalloc.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count(layout.size());
        // SAFETY: the same.
        unsafe { mimalloc::MiMalloc.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, memory: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count(size);
        FREED_BYTES.fetch_add(layout.size() as u64, Ordering::Relaxed);
        // SAFETY: the memory came from there, and the caller keeps the contract of `realloc`.
        unsafe { mimalloc::MiMalloc.realloc(memory, layout, size) }
    }

    unsafe fn dealloc(&self, memory: *mut u8, layout: Layout) {
        FREED_BYTES.fetch_add(layout.size() as u64, Ordering::Relaxed);
        // SAFETY: the memory came from there.
        unsafe { mimalloc::MiMalloc.dealloc(memory, layout) }
    }
}

/// Is the counted broker, with the command line of `ringlog`.
pub fn serve(file: PathBuf) -> ExitCode {
    thread::spawn(move || {
        loop {
            let counts = [&ALLOCATIONS, &ALLOCATED_BYTES, &COPIED_BYTES, &FREED_BYTES]
                .map(|count| count.load(Ordering::Relaxed).to_string());
            // Renamed, so that nobody reads half of it.
            let next = file.with_extension("next");
            if fs::write(&next, counts.join(" ")).and_then(|()| fs::rename(&next, &file)).is_err() {
                return;
            }
            thread::sleep(WRITE_EACH);
        }
    });
    ringlog_cli::run()
}

/// Counts so far, and when.
struct Counts {
    at_ns: u64,
    allocations: f64,
    bytes: f64,
    copied: f64,
    switches: f64,
}

impl Counts {
    fn read(server: &Server) -> Outcome<Counts> {
        let text = fs::read_to_string(server.counts_file())?;
        let mut numbers = text.split(' ').map(str::parse::<f64>);
        let mut next =
            || -> Outcome<f64> { Ok(numbers.next().ok_or("the counts file has too few values")??) };
        let (allocations, bytes, copied) = (next()?, next()?, next()?);
        let mut switches = 0.0;
        for thread in fs::read_dir(format!("/proc/{}/task", server.pids[0]))? {
            // A thread may end meanwhile.
            let status = fs::read_to_string(thread?.path().join("status")).unwrap_or_default();
            let counts = status.lines().filter(|line| line.contains("ctxt_switches"));
            switches += counts.filter_map(|line| line.rsplit('\t').next()?.parse::<f64>().ok()).sum::<f64>();
        }
        Ok(Counts { at_ns: monotonic_ns(), allocations, bytes, copied, switches })
    }
}

/// The bytes that a counted broker has allocated and not freed.
pub fn heap_bytes(server: &Server) -> Outcome<f64> {
    thread::sleep(5 * WRITE_EACH);
    let text = fs::read_to_string(server.counts_file())?;
    match text.split(' ').map(str::parse).collect::<Result<Vec<f64>, _>>()?[..] {
        [_, allocated, _, freed] => Ok(allocated - freed),
        _ => Err("the counts file does not have four values".into()),
    }
}

/// Counts the cost of one record at a time.
pub fn one_in_flight(turn: &mut Turn) -> Outcome<()> {
    count_shapes(turn, ONE_IN_FLIGHT)
}

/// Counts the cost of pipelined produce requests, and of fetches.
pub fn pipelined(turn: &mut Turn) -> Outcome<()> {
    count_shapes(turn, PIPELINED)
}

/// Counts during the middle half of each load.
fn count_shapes(turn: &mut Turn, shapes: Shapes) -> Outcome<()> {
    let scale = &turn.setup.scale;
    let server = Server::start(turn.setup, turn.peer, server::Layout::Default)?;
    warm::up(&server, scale)?;
    let counted_s = scale.seconds as f64 / 2.0;
    for (row, shape) in shapes {
        let topic = Topic::new(&server, "counted");
        let is_read = shape.starts_with("consume");
        let timing = if is_read {
            topic.run(&format!("produce --rate {} --duration 1s --warmup 0s", scale.rate))?;
            // In the smoke test the reader ends by itself: on a busy host, a signal could precede its first fetch.
            format!("--passes {}", if scale.is_full { 1000 } else { 3 })
        } else {
            format!("--duration {}s --warmup 0s", scale.seconds)
        };
        let mut load = topic.spawn(&format!("{shape} {timing}"))?;
        thread::sleep(Duration::from_secs_f64(counted_s / 2.0));
        let before = Counts::read(&server)?;
        let syscalls = syscalls(server.pids[0], counted_s);
        let after = Counts::read(&server)?;
        if is_read && scale.is_full {
            load.interrupt()?;
        }
        let requests_per_s = number(&load.finish()?, "requests_per_s")?;
        let requests = requests_per_s * (after.at_ns - before.at_ns) as f64 / 1e9;
        turn.record(row, "allocations", (after.allocations - before.allocations) / requests);
        turn.record(row, "allocated_bytes", (after.bytes - before.bytes) / requests);
        turn.record(row, "copied_bytes", (after.copied - before.copied) / requests);
        turn.record(row, "thread_switches", (after.switches - before.switches) / requests);
        match syscalls {
            Some(per_s) => turn.record(row, "syscalls", per_s / requests_per_s),
            None => turn.skip(row, "`perf` is missing, or may not count system calls"),
        }
    }
    Ok(())
}

/// Calls of the kernel in a second. `None` where `perf` is missing or may not count them; the time passes anyway.
fn syscalls(pid: u32, seconds: f64) -> Option<f64> {
    let began = monotonic_ns();
    let output = Command::new("perf")
        .args(["stat", "-x", ",", "-e", "raw_syscalls:sys_enter", "-p", &pid.to_string()])
        .args(["--", "sleep", &seconds.to_string()])
        .output();
    let left = seconds - (monotonic_ns() - began) as f64 / 1e9;
    thread::sleep(Duration::from_secs_f64(left.max(0.0)));
    let text = String::from_utf8(output.ok()?.stderr).ok()?;
    let line = text.lines().find(|line| line.contains("sys_enter"))?;
    Some(line.split(',').next()?.parse::<f64>().ok()? / seconds)
}
