//! Timeouts and sleeps of a shard's tasks. Housekeeping fires them; none has an executor timer of its own, because the thread
//! may stall for seconds when its executor first holds 257 timers (see `runtime::timer::create_wheel`).

use crate::clock::monotonic_ms;
use crate::runtime::signal::Signal;
use futures_lite::FutureExt;
use ringlog_machine::base::deadlines::Deadlines;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::data_plane::replica::TICK_INTERVAL_MS_MAX;
use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};

#[derive(Default)]
pub(super) struct Timers {
    deadlines: RefCell<Deadlines<Weak<Signal>>>,
    /// Ends the long sleep of an idle shard's housekeeping.
    pub wake_up: Signal,
    is_active: Cell<bool>,
}

fn is_dropped(signal: &Weak<Signal>) -> bool {
    signal.strong_count() == 0
}

impl Timers {
    /// Sets a signal at a time of the monotonic clock. Dropping the signal cancels that.
    pub fn set_at(&self, deadline_ms: u64, signal: &Rc<Signal>) {
        let is_earliest = self.next_deadline().is_none_or(|first_ms| deadline_ms < first_ms);
        self.deadlines.borrow_mut().add(deadline_ms, Rc::downgrade(signal), is_dropped);
        if is_earliest && deadline_ms < monotonic_ms() + TICK_INTERVAL_MS_MAX {
            self.wake_up.set();
        }
    }

    pub async fn sleep(&self, ms: u64) {
        let signal = Rc::new(Signal::default());
        self.set_at(monotonic_ms() + ms, &signal);
        signal.wait().await;
    }

    /// Waits until a condition holds that nothing signals. It is checked about once per tick.
    pub async fn until(&self, condition: impl Fn() -> bool) {
        while !condition() {
            self.sleep(TICK_INTERVAL_MS_MAX).await;
        }
    }

    /// Waits for `work` for at most `timeout_ms`. What it has started may still take effect afterwards.
    ///
    /// # Errors
    /// REQUEST_TIMED_OUT.
    pub async fn within<T>(&self, timeout_ms: i32, work: impl Future<Output = T>) -> Result<T, ErrorCode> {
        let timeout = async {
            self.sleep(u64::try_from(timeout_ms).unwrap_or(0)).await;
            Err(ErrorCode::REQUEST_TIMED_OUT)
        };
        async { Ok(work.await) }.or(timeout).await
    }

    pub fn next_deadline(&self) -> Option<u64> {
        self.deadlines.borrow().next_deadline()
    }

    #[inline]
    pub fn fire(&self, now_ms: u64) {
        let due = self.deadlines.borrow_mut().due(now_ms, is_dropped);
        due.iter().filter_map(Weak::upgrade).for_each(|signal| signal.set());
    }

    /// Makes the shard tick soon.
    pub fn note_activity(&self) {
        if !self.is_active.replace(true) {
            self.wake_up.set();
        }
    }

    pub fn is_active(&self) -> bool {
        self.is_active.get()
    }

    /// Whether there was activity since the last call.
    pub fn take_activity(&self) -> bool {
        self.is_active.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::perturb::Perturbation;
    use crate::shard::tests::lab::{Lab, wait};
    use futures_lite::future::{block_on, poll_once};
    use kafka_protocol::messages::FetchRequest;
    use ringlog_tests::client::Client;
    use ringlog_tests::requests::{FETCH, LONG_MS, fetch, record};

    #[test]
    fn long_polls_end_by_the_shards_ticks() {
        const POLLS: usize = 5;
        let lab = Lab::start(1, &[], Perturbation::default());
        let mut client = lab.client();
        client.create_topic("t", 1, &[]);
        let poll = |wait_ms| fetch(wait_ms, 1, &[("t", 0, 0)]);
        let mut patient: Vec<Client> = (0..POLLS).map(|_| lab.client()).collect();
        let ids: Vec<i32> = patient.iter_mut().map(|client| client.send(&poll(LONG_MS), FETCH)).collect();
        let waiting = || lab.on(0, |shard| shard.requests.fetches.polls.borrow().len());
        wait("all of them wait", || waiting() == POLLS);
        client.call(&poll(1), FETCH);
        assert_eq!(waiting(), POLLS, "one that waits less ends before them");
        let timed = lab.on(0, |shard| shard.timers.deadlines.borrow_mut().due(u64::MAX, is_dropped).len());
        assert_eq!(timed, POLLS, "none has a timer of its own");
        assert_eq!(client.produce("t", 0, record(b"x")), (0, 0));
        for (client, id) in patient.iter_mut().zip(ids) {
            assert_eq!(client.receive::<FetchRequest>(FETCH, id).error_code, 0);
        }
    }

    #[test]
    fn a_shard_is_woken_for_what_ends_before_it_would_look() {
        let lab = Lab::start(1, &[], Perturbation::default());
        let is_woken_for = |left_ms: u64| {
            lab.on(0, move |shard| {
                let is_woken = || block_on(poll_once(shard.timers.wake_up.wait())).is_some();
                // Whatever was there before is forgotten.
                is_woken();
                let signal = Rc::new(Signal::default());
                shard.timers.set_at(monotonic_ms() + left_ms, &signal);
                is_woken()
            })
        };
        assert!(!is_woken_for(1000 * TICK_INTERVAL_MS_MAX));
        assert!(is_woken_for(TICK_INTERVAL_MS_MAX / 2));
    }
}
