//! The timer of busy shards.

use super::reactor;
use glommio::io::PollableFd;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create, timerfd_settime,
};
use std::os::fd::OwnedFd;
use std::time::Duration;

/// The timer of a shard's housekeeping. It is a descriptor, so it can end a sleep in the shard's own ring, which a timer of
/// glommio's cannot.
pub(crate) struct BusyTimer(PollableFd<OwnedFd>);

impl BusyTimer {
    pub(crate) fn new() -> BusyTimer {
        let flags = TimerfdFlags::CLOEXEC | TimerfdFlags::NONBLOCK;
        let timer = timerfd_create(TimerfdClockId::Monotonic, flags).expect("there are descriptors left");
        BusyTimer(PollableFd::new(timer).expect("an executor runs this"))
    }

    /// Sleeps for this long.
    ///
    /// # Panics
    /// For no time at all: that switches the timer off, and the sleep would never end.
    pub(crate) async fn sleep(&self, time: Duration) {
        assert!(!time.is_zero(), "0 switches the timer off");
        let it_value = Timespec::try_from(time).expect("a time that a clock can show");
        let once = Itimerspec { it_interval: Timespec::default(), it_value };
        // That it has fired before is forgotten by this: nothing needs to be read.
        timerfd_settime(self.0.get_ref(), TimerfdTimerFlags::empty(), &once).expect("it is a timer");
        reactor::readable(&self.0).await.expect("it can be polled");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::FutureExt;
    use glommio::LocalExecutorBuilder;

    #[test]
    fn a_timer_that_fired_or_was_given_up_is_set_anew() {
        let run = || async {
            let (timer, soon) = (BusyTimer::new(), Duration::from_millis(1));
            timer.sleep(soon).await;
            let fires = async {
                timer.sleep(Duration::from_secs(3600)).await;
                true
            };
            let is_given_up = async {
                crate::runtime::timer::sleep(20 * soon).await;
                false
            };
            assert!(!fires.or(is_given_up).await, "that it fired before is forgotten");
            timer.sleep(soon).await;
        };
        LocalExecutorBuilder::default().spawn(run).unwrap().join().unwrap();
    }
}
