//! Sleeping. A shard's requests use `shard::timers` instead, because many of them can wait at once.

use super::{portable, reactor};
use std::pin::Pin;
use std::task::{Context, Waker};
use std::time::Duration;

/// The number of pending timers at which glommio creates its timer wheel.
const WHEEL_TIMERS: usize = 257;
/// Longer than it takes to create that many.
const FAR_OFF: Duration = Duration::from_secs(3600);

/// Sleeps for at least `time`.
pub(crate) async fn sleep(time: Duration) {
    if portable::is_current() {
        return Box::pin(tokio::time::sleep(time)).await;
    }
    reactor::sleep(time).await;
}

/// Makes a new executor create its timer wheel now. glommio-ng 0.12 creates it on demand, and then advances it through every
/// millisecond since the executor started, which stalls the thread for 1.1 s per day of uptime. Only a control executor without a
/// reactor has so many. It can go once glommio's wheel starts at the time of its creation.
#[expect(clippy::disallowed_types, reason = "these timers are never awaited")]
pub(crate) fn create_wheel() {
    if portable::is_current() {
        return;
    }
    let mut timers: Vec<_> = (0..WHEEL_TIMERS).map(|_| glommio::timer::Timer::new(FAR_OFF)).collect();
    let mut context = Context::from_waker(Waker::noop());
    for timer in &mut timers {
        assert!(Pin::new(timer).poll(&mut context).is_pending(), "the timer waits until it is dropped");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    use glommio::timer::staged_wheel::StagedWheel;

    #[test]
    fn so_many_timers_make_a_wheel_that_stays() {
        let mut timers = StagedWheel::new();
        let far_off = timers.current_time() + FAR_OFF;
        let ids = [(); WHEEL_TIMERS].map(|()| timers.insert(far_off, Waker::noop().clone()));
        assert!(ids.into_iter().all(|id| timers.remove(id)));
        assert_eq!((timers.len(), timers.storage_mode()), (0, "wheel"));
        // Also on an executor, whose timers go on.
        let run = || async {
            create_wheel();
            sleep(Duration::from_millis(1)).await;
        };
        crate::runtime::executor::run(run());
    }
}
