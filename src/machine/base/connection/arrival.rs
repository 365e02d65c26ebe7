//! A request of which a part has come: whether its client goes on sending it.
//!
//! Its memory is held for the client's sake, so the client has to keep up. Sending nothing for a stated time ends the
//! connection whatever else is in flight on it. Where others wait for the memory, that time is short, and a client that
//! sends also has to get done in a time that does not depend on the size: a large frame, which takes much from the
//! others, must come fast. Nobody is asked to hurry while nobody waits.

use crate::base::budget::Class;

/// How long a whole frame may take while others wait for its memory.
pub const PACE_MS: u64 = 10_000;
/// How long a client may send nothing of it while others wait for its memory.
pub const SILENT_MS: u64 = 2000;
/// How long nobody is asked whether they keep up.
pub const GRACE_MS: u64 = 1000;

const _: () = assert!(GRACE_MS < SILENT_MS && SILENT_MS < PACE_MS);

/// See the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// What its memory is of; `None` before that is known.
    pub class: Option<Class>,
    /// Bytes of the whole frame, as far as it is known.
    pub need: usize,
    /// Bytes of it that have come.
    pub received: usize,
    /// When it began; what was waited for memory does not count.
    begun_ms: u64,
    /// When bytes of it came last.
    progress_ms: u64,
}

impl Arrival {
    /// A frame of which `received` bytes have come.
    #[must_use]
    pub fn new(now_ms: u64, class: Option<Class>, need: usize, received: usize) -> Arrival {
        Arrival { class, need, received, begun_ms: now_ms, progress_ms: now_ms }
    }

    /// More of it has come.
    pub fn received(&mut self, now_ms: u64, bytes: usize) {
        self.received += bytes;
        self.progress_ms = now_ms;
    }

    /// It had to wait for memory: that was not its client's doing.
    pub fn waited(&mut self, now_ms: u64, waited_ms: u64) {
        self.begun_ms = self.begun_ms.saturating_add(waited_ms);
        self.progress_ms = now_ms;
    }

    /// When its client has sent nothing for so long.
    #[must_use]
    pub fn stalls_at(&self, stalled_ms: u64) -> u64 {
        self.progress_ms.saturating_add(stalled_ms)
    }

    /// How long it has been arriving.
    #[must_use]
    pub fn age_ms(&self, now_ms: u64) -> u64 {
        now_ms.saturating_sub(self.begun_ms)
    }

    /// Whether too little of it has come for the time it took, if others wait for its memory.
    #[must_use]
    pub fn is_behind(&self, now_ms: u64) -> bool {
        if now_ms >= self.stalls_at(SILENT_MS) {
            return true;
        }
        let timed = u128::from(self.age_ms(now_ms).saturating_sub(GRACE_MS));
        (self.received as u128) * u128::from(PACE_MS) < (self.need as u128) * timed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_frame_keeps_up_while_it_would_be_whole_in_time() {
        let mut arrival = Arrival::new(0, Some(Class::Produce), 3000, 6);
        assert!(!arrival.is_behind(GRACE_MS), "everybody has some time to begin");
        assert!(arrival.is_behind(GRACE_MS + PACE_MS / 100), "1 % of the time is over and less has come");
        arrival.received(5000, 1494);
        assert!(!arrival.is_behind(GRACE_MS + PACE_MS / 2));
        assert!(arrival.is_behind(GRACE_MS + PACE_MS / 2 + 100));
        arrival.waited(20_000, 14_000);
        assert!(!arrival.is_behind(20_000), "what it waited does not count");
        arrival.received(20_000, 1499);
        assert!(!arrival.is_behind(20_000 + SILENT_MS - 1));
        assert!(arrival.is_behind(20_000 + SILENT_MS), "the last byte does not come");
    }

    #[test]
    fn any_byte_puts_the_end_of_patience_off() {
        let mut arrival = Arrival::new(10, None, 6, 1);
        assert_eq!(arrival.stalls_at(30), 40);
        arrival.received(39, 1);
        assert_eq!(arrival.stalls_at(30), 69);
    }
}
