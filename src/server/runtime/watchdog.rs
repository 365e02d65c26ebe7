//! The watchdog against glommio's lost wake-up.
//!
//! glommio-ng 0.12 can fall asleep with work to do: when its latency ring shows an event after it polled and before
//! it ran its first task, it takes "preempted before running anything" for "nothing to run" and parks until some
//! later event. Nothing inside the executor helps, for its own wake-up gets lost the same way. So one thread looks
//! every millisecond whether each executor's progress counter moved, and where it did not, interrupts that thread's
//! sleep with a signal whose handler does nothing: `io_uring_enter` returns EINTR and the loop looks again.
//!
//! Each interruption costs an idle machine some 200 us, and an executor can lose a wake-up only while it is awake. So
//! one is interrupted at the first look without progress, and then only if its thread has run since the last look, or
//! has mail. That look cannot tell a thread that our own interruption woke from one that had work meanwhile: every
//! [`LONGEST`] an executor is interrupted whatever its thread did, and every [`LONGEST_QUIET`] once it counts as quiet.
//!
//! An executor with a reactor runs glommio's only once per preemption period, so it hardly ever loses a wake-up. It is checked
//! only every 10 ms, and never interrupted while it sleeps in its own ring.
//!
//! This file can go when glommio holds the fix (glommio/glommio pull request 53) in a release.

use super::stalls::PAUSES;
use crate::clock::monotonic_ms;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::{JoinHandle, Thread};
use std::time::Duration;

/// How often a busy executor is looked at.
pub const PERIOD: Duration = Duration::from_millis(1);
/// Periods without progress after which an executor counts as quiet.
pub const QUIET_PERIODS: u32 = 25;
/// The longest time that an executor sleeps uninterrupted, in periods, ...
pub const LONGEST: u32 = 5;
/// ... and a quiet one. While all are quiet, it is also the time between two checks.
pub const LONGEST_QUIET: u32 = 100;

/// The periods between two checks of a busy executor that sleeps in its own ring.
const OWN_RING_PERIODS: u32 = 10;
/// If the watchdog itself wakes this late, the process was paused.
const PAUSE_MS_MIN: u64 = 20;
/// Thread number of an executor that has left.
const LEFT: i32 = -1;

/// What an executor shows the watchdog.
#[derive(Debug, Default)]
pub struct Pulse {
    /// Moves with every piece of work. Only the executor writes it.
    progress: AtomicU64,
    /// Moves with every turn of the executor, whether there was work or not. Only the executor writes it.
    turns: AtomicU64,
    /// How long the watchdog has seen no turn, ms. Only the watchdog writes it.
    still_ms: AtomicU64,
    /// The executor's thread; 0 before it registered, [`LEFT`] after it left.
    thread: AtomicI32,
    /// The clock of the time for which that thread has run.
    clock: AtomicI32,
    /// Interruptions after which the executor found work. Only the watchdog writes it.
    useful: AtomicU64,
    /// The watchdog looks rarely, until somebody works.
    is_quiet: AtomicBool,
    /// Whether its latest sleep was in its own ring. Only the executor writes it.
    sleeps_in_own_ring: AtomicBool,
    /// Whether it sleeps there now. Only the executor writes it.
    is_parked: AtomicBool,
    watchdog: OnceLock<Thread>,
}

impl Pulse {
    /// Says that the executor did something.
    pub fn beat(&self) {
        self.progress.store(self.progress.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
        if self.is_quiet.load(Ordering::Relaxed) {
            self.is_quiet.store(false, Ordering::Relaxed);
            self.watchdog.get().into_iter().for_each(Thread::unpark);
        }
    }

    /// Says that the executor is alive, though it may have had nothing to do: several times a second.
    pub fn turn(&self) {
        self.turns.store(self.turns.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
    }

    /// How long the executor has made no [`turn`](Self::turn), ms; 0 before it runs and once it has left. Counted in the watchdog's own
    /// periods: time in which the whole process stood still does not count.
    #[must_use]
    pub fn still_ms(&self) -> u64 {
        if self.thread.load(Ordering::Acquire) <= 0 { 0 } else { self.still_ms.load(Ordering::Relaxed) }
    }

    /// For an executor that loses no wake-ups. The watchdog still measures its stalls.
    pub(super) fn never_interrupt(&self) {
        self.set_parked(true);
        self.set_sleeps_in_own_ring(true);
    }

    pub(super) fn set_parked(&self, is_parked: bool) {
        self.is_parked.store(is_parked, Ordering::Relaxed);
    }

    pub(super) fn set_sleeps_in_own_ring(&self, sleeps_there: bool) {
        self.sleeps_in_own_ring.store(sleeps_there, Ordering::Relaxed);
    }

    /// Registers the calling thread as the executor's.
    pub fn register(&self) {
        // SAFETY: a system call without arguments that cannot fail.
        let thread = unsafe { libc::gettid() };
        let mut clock = 0;
        // SAFETY: the calling thread is alive, and `clock` is a place for the answer.
        if unsafe { libc::pthread_getcpuclockid(libc::pthread_self(), &raw mut clock) } == 0 {
            self.clock.store(clock, Ordering::Relaxed);
        }
        self.thread.store(thread, Ordering::Release);
    }

    /// The executor's thread is about to end.
    pub fn leave(&self) {
        self.thread.store(LEFT, Ordering::Release);
    }

    /// For how long its thread has run, ns; none where the system does not say.
    fn has_run(&self) -> Option<u64> {
        let clock = self.clock.load(Ordering::Relaxed);
        let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        // SAFETY: `time` is a place for the answer. The clock of a thread that has ended is an error.
        let is_known = clock != 0 && unsafe { libc::clock_gettime(clock, &raw mut time) } == 0;
        is_known.then(|| time.tv_sec.cast_unsigned() * 1_000_000_000 + time.tv_nsec.cast_unsigned())
    }

    /// Interruptions after which the executor found work to do.
    #[must_use]
    pub fn useful_interruptions(&self) -> u64 {
        self.useful.load(Ordering::Relaxed)
    }
}

extern "C" fn nothing(_signal: libc::c_int) {}

/// The running watchdog.
pub struct Watchdog {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

/// An executor that is watched.
pub struct Watched {
    pulse: Arc<Pulse>,
    has_mail: Box<dyn Fn() -> bool + Send>,
    last: u64,
    /// Periods since it made progress.
    still: u32,
    turns: u64,
    /// For how long its thread had run at the last look.
    had_run: Option<u64>,
    /// The period without progress in which it was interrupted last; 0 for none since it made some.
    woken: u32,
    interrupted: bool,
}

impl Watchdog {
    /// Starts watching.
    ///
    /// # Errors
    /// When the signal's handler or the thread cannot be set up.
    pub fn start(mut watched: Vec<Watched>) -> io::Result<Watchdog> {
        // SAFETY: the handler does nothing, so it is safe at any point of any thread; `action` is plain data. No
        // SA_RESTART: the point is that the system call returns.
        let installed = unsafe {
            let mut action: libc::sigaction = std::mem::zeroed();
            action.sa_sigaction = nothing as *const () as usize;
            libc::sigaction(libc::SIGURG, &raw const action, std::ptr::null_mut())
        };
        if installed != 0 {
            return Err(io::Error::last_os_error());
        }
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = Arc::clone(&stop);
        let thread = std::thread::Builder::new().name("watchdog".into()).spawn(move || {
            for watched in &watched {
                let _ = watched.pulse.watchdog.set(std::thread::current());
            }
            let mut woken_ms = monotonic_ms();
            while !stopped.load(Ordering::Acquire) {
                let periods = sleep(&watched);
                // A pause begins in the middle of a sleep, on average. With the longer sleep, short pauses would be missed.
                let unpaused = if periods == OWN_RING_PERIODS { periods / 2 } else { periods };
                let due_ms = woken_ms + (PERIOD * unpaused).as_millis() as u64;
                woken_ms = monotonic_ms();
                if woken_ms >= due_ms + PAUSE_MS_MIN {
                    PAUSES.add(due_ms, woken_ms);
                }
                watched.iter_mut().for_each(|w| w.look(periods));
            }
        })?;
        Ok(Watchdog { stop, thread: Some(thread) })
    }
}

/// Sleeps until the next look: where all are quiet, until one of them works. Returns how many periods that were.
fn sleep(watched: &[Watched]) -> u32 {
    if let Some(periods) = watched.iter().filter_map(Watched::periods_until_check).min() {
        std::thread::sleep(PERIOD * periods);
        return periods;
    }
    let note = |is_quiet| watched.iter().for_each(|w| w.pulse.is_quiet.store(is_quiet, Ordering::Relaxed));
    let began_ms = monotonic_ms();
    note(true);
    std::thread::park_timeout(PERIOD * LONGEST_QUIET);
    note(false);
    let slept_ms = u32::try_from(monotonic_ms() - began_ms).unwrap_or(LONGEST_QUIET);
    slept_ms.clamp(1, LONGEST_QUIET)
}

impl Watched {
    /// Watches the executor of a pulse. `has_mail` says whether another thread left something for it to do.
    pub fn new(pulse: Arc<Pulse>, has_mail: impl Fn() -> bool + Send + 'static) -> Watched {
        Watched {
            pulse,
            has_mail: Box::new(has_mail),
            last: 0,
            still: 0,
            turns: 0,
            had_run: None,
            woken: 0,
            interrupted: false,
        }
    }

    /// Looks at it after so many periods.
    fn look(&mut self, periods: u32) {
        self.look_at_turns(periods);
        let progress = self.pulse.progress.load(Ordering::Relaxed);
        if progress != self.last {
            if self.interrupted {
                let useful = &self.pulse.useful;
                useful.store(useful.load(Ordering::Relaxed) + 1, Ordering::Relaxed);
            }
            (self.last, self.still, self.woken, self.interrupted) = (progress, 0, 0, false);
            return;
        }
        let was_woken = self.interrupted && self.woken == self.still;
        self.still = self.still.saturating_add(periods);
        if self.pulse.is_parked.load(Ordering::Relaxed) || !self.may_miss_work(was_woken) {
            return;
        }
        self.woken = self.still;
        match self.pulse.thread.load(Ordering::Acquire) {
            LEFT => {}
            // Its first task, which registers it, may be what it sleeps through: any thread may be it.
            0 => threads().for_each(interrupt),
            thread => {
                interrupt(thread);
                self.interrupted = true;
            }
        }
    }
}

impl Watched {
    /// `None` if the executor is quiet.
    fn periods_until_check(&self) -> Option<u32> {
        let periods =
            if self.pulse.sleeps_in_own_ring.load(Ordering::Relaxed) { OWN_RING_PERIODS } else { 1 };
        (self.still <= QUIET_PERIODS).then_some(periods)
    }

    /// Whether it may be asleep with work to do.
    fn may_miss_work(&mut self, was_woken: bool) -> bool {
        let has_run = self.pulse.has_run();
        let ran = has_run.is_none() || has_run != self.had_run;
        self.had_run = has_run;
        let longest = if self.still <= QUIET_PERIODS { LONGEST } else { LONGEST_QUIET };
        self.woken == 0 || (ran && !was_woken) || self.still - self.woken >= longest || (self.has_mail)()
    }

    fn look_at_turns(&mut self, periods: u32) {
        let turns = self.pulse.turns.load(Ordering::Relaxed);
        let slept = u64::from(periods) * PERIOD.as_millis() as u64;
        let still = if turns == self.turns { self.pulse.still_ms.load(Ordering::Relaxed) + slept } else { 0 };
        self.turns = turns;
        self.pulse.still_ms.store(still, Ordering::Relaxed);
    }
}

fn interrupt(thread: i32) {
    // SAFETY: a system call with plain numbers. If the thread has just ended, the call fails and nothing happens;
    // the process id keeps it from reaching another process's thread.
    unsafe { libc::syscall(libc::SYS_tgkill, libc::getpid(), thread, libc::SIGURG) };
}

/// The threads of this process.
fn threads() -> impl Iterator<Item = i32> {
    let entries = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        if let Some(thread) = self.thread.take() {
            thread.thread().unpark();
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::{AsyncReadExt, AsyncWriteExt};
    use glommio::net::TcpListener;
    use glommio::{LocalExecutorBuilder, Placement};
    use std::io::{Read, Write};
    use std::net::TcpStream;
    use std::sync::mpsc;

    /// Far below what is sound: an event of this timer lies in nearly every first look at the rings.
    const PREEMPT: Duration = Duration::from_micros(20);
    /// What takes this long was lost, not slow: a round trip takes some 20 us.
    const LOST: Duration = Duration::from_secs(2);
    /// What takes this long was not bounded, however busy the machine is: nothing waits for it otherwise.
    const UNBOUNDED: Duration = Duration::from_secs(60);
    const ROUND_TRIPS: u32 = 2000;

    /// Round trips over loopback with an echoing executor. `None` when one, or its start or end, was lost; its
    /// thread then sleeps until the process ends.
    fn round_trips(pulse: &Arc<Pulse>, lost: Duration) -> Option<()> {
        let (tell, told) = mpsc::channel();
        let (end, ended) = mpsc::channel();
        let beats = Arc::clone(pulse);
        let executor = LocalExecutorBuilder::new(Placement::Unbound)
            .preempt_timer(PREEMPT)
            .spawn(move || async move {
                beats.register();
                let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                tell.send(listener.local_addr().unwrap()).unwrap();
                let mut stream = listener.accept().await.unwrap();
                stream.set_nodelay(true).unwrap();
                let mut bytes = [0; 64];
                while stream.read_exact(&mut bytes).await.is_ok() {
                    beats.beat();
                    if stream.write_all(&bytes).await.is_err() {
                        break;
                    }
                }
                beats.leave();
                let _ = end.send(());
            })
            .unwrap();
        std::mem::forget(executor);
        let mut stream = TcpStream::connect(told.recv_timeout(lost).ok()?).unwrap();
        stream.set_nodelay(true).unwrap();
        stream.set_read_timeout(Some(lost)).unwrap();
        for _ in 0..ROUND_TRIPS {
            stream.write_all(&[1; 64]).unwrap();
            stream.read_exact(&mut [0; 64]).ok()?;
        }
        drop(stream);
        ended.recv_timeout(lost).ok()
    }

    #[test]
    fn time_without_a_turn_is_counted_until_the_next_one() {
        let pulse = Arc::new(Pulse::default());
        // No executor is to be interrupted.
        pulse.leave();
        let mut watched = Watched::new(Arc::clone(&pulse), || false);
        let still = |watched: &Watched| watched.pulse.still_ms.load(Ordering::Relaxed);
        for _ in 0..400 {
            watched.look(QUIET_PERIODS);
        }
        assert_eq!((still(&watched), pulse.still_ms()), (10_000, 0), "who has left does not count");
        pulse.beat();
        watched.look(1);
        assert_eq!(still(&watched), 10_001, "work is no turn: it may be what does not end");
        pulse.turn();
        watched.look(1);
        assert_eq!(still(&watched), 0);
        watched.look(3);
        pulse.register();
        assert_eq!(pulse.still_ms(), 3);
    }

    #[test]
    fn an_executor_in_its_own_ring_is_checked_less_often() {
        let pulse = Arc::new(Pulse::default());
        pulse.leave();
        let mut watched = Watched::new(Arc::clone(&pulse), || false);
        assert_eq!(watched.periods_until_check(), Some(1));
        pulse.set_sleeps_in_own_ring(true);
        assert_eq!(watched.periods_until_check(), Some(OWN_RING_PERIODS));
        watched.look(QUIET_PERIODS + 1);
        assert_eq!(watched.periods_until_check(), None);
    }

    #[test]
    fn executors_that_lose_wake_ups_hang_without_the_watchdog_and_not_with_it() {
        if ringlog_tests::runner::skip_without_io_uring() {
            return;
        }
        const TRIES: usize = 50;
        let alone = (0..TRIES).find(|_| round_trips(&Arc::default(), LOST).is_none());
        assert!(alone.is_some(), "glommio loses no wake-up any more: this file can go");
        for _ in 0..5 {
            let pulse = Arc::new(Pulse::default());
            let watchdog = Watchdog::start(vec![Watched::new(Arc::clone(&pulse), || false)]).unwrap();
            assert!(round_trips(&pulse, UNBOUNDED).is_some(), "the watchdog bounds every sleep");
            drop(watchdog);
        }
    }
}
