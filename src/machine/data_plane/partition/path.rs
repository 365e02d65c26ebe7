//! Estimates the bandwidth-delay product of a follower's connection from its acknowledgements.
//!
//! A *round* lasts from a message of the follower until it acknowledges a byte that was sent after that message. The
//! shortest round is the round trip without queueing. A window of `n` times the product therefore grows until
//! rounds take `n` round trips.

/// A round at most doubles the estimate and adds this. So the first rounds meet no queue, and measure the round trip.
const STEP_BYTES: u64 = 256 << 10;

#[derive(Clone, Copy, Debug)]
struct Round {
    began_ms: u64,
    sent: u64,
    taken: u64,
}

#[derive(Debug, Default)]
pub(super) struct Path {
    round: Option<Round>,
    round_trip_ms: Option<u64>,
    /// The rate times the round trip.
    pub product_bytes: u64,
}

impl Path {
    /// The follower has sent a fetch or an acknowledgement. `sent` and `taken` are the connection's totals.
    #[inline]
    pub fn on_message(&mut self, now_ms: u64, sent: u64, taken: u64) {
        if let Some(round) = self.round.filter(|round| sent > round.sent) {
            if taken <= round.sent {
                return;
            }
            let took_ms = now_ms.saturating_sub(round.began_ms).max(1);
            let round_trip_ms = self.round_trip_ms.map_or(took_ms, |ms| ms.min(took_ms));
            self.round_trip_ms = Some(round_trip_ms);
            // A difference of whole milliseconds can be almost one too long.
            let bytes = (taken - round.taken).saturating_mul(round_trip_ms - 1) / took_ms;
            self.product_bytes = bytes.clamp(self.product_bytes / 2, 2 * self.product_bytes + STEP_BYTES);
        }
        self.round = Some(Round { began_ms: now_ms, sent, taken });
    }
}
