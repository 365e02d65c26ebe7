//! Waiting for several things that were asked for at once.

use atomic_waker::AtomicWaker;
use crossbeam_queue::SegQueue;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};

/// Which of them can go on, by their places.
struct Woken {
    places: SegQueue<usize>,
    task: AtomicWaker,
}

/// Wakes one of them.
struct One {
    place: usize,
    woken: Arc<Woken>,
}

impl Wake for One {
    fn wake(self: Arc<Self>) {
        self.woken.places.push(self.place);
        self.woken.task.wake();
    }
}

/// Waits for all of them. They start at once and in their order, in the task of the request and not in ones of their
/// own: what comes later over the connection stays behind them. Only those that can go on are polled: a request may ask for
/// as many as there are partitions, and each is ready at another time.
pub(crate) async fn all<T>(futures: Vec<impl Future<Output = T>>) -> Vec<T> {
    let woken = Arc::new(Woken { places: SegQueue::new(), task: AtomicWaker::new() });
    let mut left = futures.len();
    let wait = |(place, future)| {
        woken.places.push(place);
        let waker = Waker::from(Arc::new(One { place, woken: Arc::clone(&woken) }));
        (Box::pin(future), waker, None)
    };
    let mut waiting: Vec<_> = futures.into_iter().enumerate().map(wait).collect();
    poll_fn(|context| {
        woken.task.register(context.waker());
        // Who is woken from now on has its turn when the task has.
        for place in (0..woken.places.len()).map_while(|_| woken.places.pop()) {
            let (future, waker, result) = &mut waiting[place];
            if result.is_none()
                && let Poll::Ready(value) = future.as_mut().poll(&mut Context::from_waker(waker))
            {
                *result = Some(value);
                left -= 1;
            }
        }
        if left == 0 { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    waiting.into_iter().map(|(.., result)| result.expect("all are done")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::signal::Signal;
    use std::cell::{Cell, RefCell};
    use std::pin::pin;

    #[test]
    fn all_start_in_order_and_are_answered_in_order() {
        let started = RefCell::new(Vec::new());
        let one = |at: usize| {
            let started = &started;
            async move {
                started.borrow_mut().push(at);
                // The earlier ones are ready later.
                for _ in 0..3 - at {
                    futures_lite::future::yield_now().await;
                }
                at * 10
            }
        };
        let answers = futures_lite::future::block_on(all((0..3).map(one).collect()));
        assert_eq!(answers, [0, 10, 20]);
        assert_eq!(*started.borrow(), [0, 1, 2]);
        assert!(futures_lite::future::block_on(all(Vec::<std::future::Ready<()>>::new())).is_empty());
    }

    #[test]
    fn who_cannot_go_on_is_not_polled() {
        const MANY: usize = 100;
        let signals: Vec<Signal> = (0..MANY).map(|_| Signal::default()).collect();
        let polls = Cell::new(0);
        let one = |at: usize| {
            let (signals, polls) = (&signals, &polls);
            async move {
                let mut is_set = pin!(signals[at].wait());
                poll_fn(|context| {
                    polls.set(polls.get() + 1);
                    is_set.as_mut().poll(context)
                })
                .await;
                // From the last one to the first.
                if let Some(before) = at.checked_sub(1) {
                    signals[before].set();
                }
            }
        };
        signals[MANY - 1].set();
        futures_lite::future::block_on(all((0..MANY).map(one).collect()));
        assert_eq!(polls.get(), 2 * MANY - 1, "once as it starts, and once as it ends");
    }
}
