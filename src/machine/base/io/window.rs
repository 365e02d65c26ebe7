//! The turns that all shards together may have in flight at one drive. Shards get them in the order of their requests.
//!
//! Contract of [`Window`]: after [`request`](Window::request), [`release`](Window::release) or
//! [`resize`](Window::resize), and on every tick while a request waits, call [`next_grant`](Window::next_grant) until it
//! returns `None`. Each grant is released once.

use super::IDLE_AFTER_NS;
use std::collections::VecDeque;

/// `T` identifies a request to the caller. Each caller has one request at a time, which bounds the queue.
pub struct Window<T> {
    size: usize,
    in_flight: usize,
    waiting: VecDeque<T>,
    /// When the first request began to be the first.
    since_ns: u64,
}

impl<T> Default for Window<T> {
    fn default() -> Window<T> {
        Window { size: usize::MAX, in_flight: 0, waiting: VecDeque::new(), since_ns: 0 }
    }
}

impl<T> Window<T> {
    pub fn resize(&mut self, size: usize) {
        assert!(size > 0, "a window lets a turn through");
        self.size = size;
    }

    pub fn request(&mut self, now_ns: u64, token: T) {
        if self.waiting.is_empty() {
            self.since_ns = now_ns;
        }
        self.waiting.push_back(token);
    }

    /// The writes of this many turns are durable.
    pub fn release(&mut self, turns: usize) {
        self.in_flight = self.in_flight.checked_sub(turns).expect("a turn is released once");
    }

    /// A full window grants a turn too once the drive counts as idle. A shard that stands still must not stop the others.
    pub fn next_grant(&mut self, now_ns: u64) -> Option<T> {
        if self.in_flight >= self.size && now_ns < self.since_ns + IDLE_AFTER_NS {
            return None;
        }
        let token = self.waiting.pop_front()?;
        (self.in_flight, self.since_ns) = (self.in_flight + 1, now_ns);
        Some(token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_granted_in_order_within_the_size_or_after_a_standstill() {
        let mut window = Window::default();
        window.resize(2);
        (0..5).for_each(|shard| window.request(0, shard));
        let grants =
            |window: &mut Window<i32>, ns| std::iter::from_fn(|| window.next_grant(ns)).collect::<Vec<_>>();
        assert_eq!(grants(&mut window, 0), [0, 1]);
        window.release(1);
        assert_eq!(grants(&mut window, 1), [2]);
        assert!(grants(&mut window, IDLE_AFTER_NS).is_empty());
        assert_eq!(grants(&mut window, IDLE_AFTER_NS + 1), [3]);
    }
}
