//! Provokes each cause of a stall but steal. Other tests compete for the cores, so each is repeated until it is named.

use super::lab::{Lab, wait};
use crate::clock::thread_cpu_ms;
use crate::runtime::perturb::Perturbation;
use ringlog_machine::base::latency::StallCause;
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
use std::hint::black_box;
use std::io::Read;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const STALL_MS: u64 = 60;

/// Repeats `step` until the thread has used the CPU time of a stall.
fn repeat(mut step: impl FnMut()) {
    let until_ms = thread_cpu_ms() + STALL_MS;
    while thread_cpu_ms() < until_ms {
        step();
    }
}

fn compute() {
    repeat(|| _ = black_box((0..100_000_u64).map(black_box).sum::<u64>()));
}

/// `rivals` are causes that a busy machine adds, and that are left out.
fn assert_named(expected: StallCause, rivals: &[StallCause], provoke: fn()) {
    let lab = Lab::start(1, &[], Perturbation::default());
    wait("the stall has the right cause", || {
        lab.on(0, move |_| provoke());
        let stall = lab.on(0, |shard| shard.timing.stalls().into_iter().rfind(|it| it.us >= STALL_MS * 900));
        let causes =
            stall.iter().flat_map(|it| &it.causes_us).filter_map(|(name, _)| StallCause::named(name));
        causes.into_iter().find(|cause| !rivals.contains(cause)) == Some(expected)
    });
}

const BUSY_MACHINE: &[StallCause] = &[StallCause::WaitingForCore];

#[test]
fn a_computation_is_own_code() {
    assert_named(StallCause::OwnCode, BUSY_MACHINE, compute);
}

#[test]
fn new_memory_is_page_faults() {
    // A broker's allocator lets a shard fault only small pages. The tests' allocator follows the host's setting.
    rustix::thread::disable_transparent_huge_pages(true).unwrap();
    assert_named(StallCause::PageFaults, BUSY_MACHINE, || {
        repeat(|| {
            // The system's allocator maps a block of this size again each time.
            let mut memory = vec![0_u8; 64 << 20];
            (0..memory.len()).step_by(4096).for_each(|at| memory[at] = 1);
            black_box(memory);
        });
    });
}

#[test]
fn system_calls_are_kernel_time() {
    assert_named(StallCause::Kernel, BUSY_MACHINE, || {
        let (mut random, mut buffer) = (std::fs::File::open("/dev/urandom").unwrap(), vec![1; 64 << 10]);
        repeat(|| random.read_exact(&mut buffer).unwrap());
    });
}

#[test]
fn blocking_is_kernel_time() {
    assert_named(StallCause::Kernel, BUSY_MACHINE, || std::thread::sleep(Duration::from_millis(STALL_MS)));
}

#[test]
fn other_threads_on_the_core_are_a_wait_for_it() {
    assert_named(StallCause::WaitingForCore, &[], || {
        // The other threads inherit the affinity.
        let mut core = CpuSet::new();
        core.set(sched_getcpu());
        sched_setaffinity(None, &core).unwrap();
        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            for _ in 0..3 {
                scope.spawn(|| {
                    while !is_done.load(Ordering::Relaxed) {
                        std::hint::spin_loop()
                    }
                });
            }
            compute();
            is_done.store(true, Ordering::Relaxed);
        });
    });
}
