//! The time, as the machines receive it.

/// A reading of both clocks. Deadlines use the monotonic clock; timestamps and retention use the wall clock.
#[derive(Clone, Copy, Debug)]
pub struct Time {
    /// Nanoseconds of a clock that never goes back.
    pub monotonic_ns: u64,
    /// Milliseconds since 1970.
    pub wall_ms: i64,
}

impl Time {
    /// The monotonic clock in ms.
    #[must_use]
    pub fn ms(self) -> u64 {
        self.monotonic_ns / 1_000_000
    }
}
