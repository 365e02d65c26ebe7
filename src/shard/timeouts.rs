//! What clients wait for at most for as long as they said. No request has a timer of its own: the shard's ticks look.

use crate::clock::monotonic_ms;
use crate::machine::error::ErrorCode;
use crate::runtime::signal::Signal;
use crate::shard::Shard;
use crate::shard::partitions::Partition;
use crate::shard::produce::awaits_followers;
use crate::shard::upkeep::IDLE_TICK_MS;
use futures_lite::FutureExt;
use std::future::Future;
use std::rc::{Rc, Weak};
use std::time::Duration;

/// What has a deadline.
pub enum Timed {
    /// An `acks=all` append with this end offset, until the followers have it.
    Append(Weak<Partition>, i64),
    /// A wait, until whoever waits lets go of the signal.
    Wait(Weak<Signal>),
}

impl Timed {
    fn is_over(&self) -> bool {
        match self {
            Timed::Append(partition, end) => {
                partition.upgrade().is_none_or(|partition| !awaits_followers(&partition, *end))
            }
            Timed::Wait(signal) => signal.strong_count() == 0,
        }
    }
}

impl Shard {
    /// Something must be over at this time.
    pub(super) fn time_until(&self, deadline_ms: u64, what: Timed) {
        let mut deadlines = self.deadlines.borrow_mut();
        let is_first = deadlines.next_deadline().is_none_or(|first_ms| deadline_ms < first_ms);
        deadlines.add(deadline_ms, what, Timed::is_over);
        if is_first && deadline_ms < monotonic_ms() + IDLE_TICK_MS {
            // An idle shard may have gone to sleep for longer.
            self.activity.set();
        }
    }

    /// Sleeps for so long. glommio's timers are for what a shard has few of: the first time that there are 257, its thread
    /// may stand still for seconds (see `settle_timers` in `broker::executors`).
    pub(super) async fn sleep(&self, time: Duration) {
        let signal = Rc::new(Signal::default());
        self.time_until(monotonic_ms() + time.as_millis() as u64, Timed::Wait(Rc::downgrade(&signal)));
        signal.wait().await;
    }

    /// Ends the waits whose time is up.
    pub(super) fn end_late(self: &Rc<Self>, now: u64) {
        let late = self.deadlines.borrow_mut().due(now, Timed::is_over);
        for what in late {
            match what {
                Timed::Append(partition, end) => {
                    if let Some(partition) = partition.upgrade() {
                        self.time_out_append(&partition, end, now);
                    }
                }
                Timed::Wait(signal) => {
                    if let Some(signal) = signal.upgrade() {
                        signal.set();
                    }
                }
            }
        }
    }

    /// Waits for something at most as long as a request says. What it waits for may happen all the same.
    ///
    /// # Errors
    /// REQUEST_TIMED_OUT.
    pub async fn within<T>(&self, timeout_ms: i32, work: impl Future<Output = T>) -> Result<T, ErrorCode> {
        let late = async {
            self.sleep(Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))).await;
            Err(ErrorCode::REQUEST_TIMED_OUT)
        };
        async { Ok(work.await) }.or(late).await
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
        let waiting = || lab.on(0, |shard| shard.fetches.borrow().len());
        wait("all of them wait", || waiting() == POLLS);
        client.call(&poll(1), FETCH);
        assert_eq!(waiting(), POLLS, "one that waits less ends before them");
        let timed = lab.on(0, |shard| shard.deadlines.borrow_mut().due(u64::MAX, Timed::is_over).len());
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
                let is_woken = || block_on(poll_once(shard.activity.wait())).is_some();
                // Whatever was there before is forgotten.
                is_woken();
                let signal = Rc::new(Signal::default());
                shard.time_until(monotonic_ms() + left_ms, Timed::Wait(Rc::downgrade(&signal)));
                is_woken()
            })
        };
        assert!(!is_woken_for(1000 * IDLE_TICK_MS));
        assert!(is_woken_for(IDLE_TICK_MS / 2));
    }
}
