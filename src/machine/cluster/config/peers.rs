//! The settings that brokers need to reach each other and to run Raft.

/// The listener under which brokers reach each other.
pub const LISTENER: &str = "PEER";

/// Milliseconds between two calls of `tick`.
pub const TICK_MS: u64 = 10;

/// An election timeout is at least so many heartbeats, so that a few lost ones do not cost the term.
pub const ELECTION_HEARTBEATS_MIN: u64 = 10;

/// Bytes of one chunk of a snapshot, where no other limits are given.
pub const CHUNK_BYTES: usize = 256 << 10;

/// Intervals, all in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// Between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// Without word from a leader for so long, and up to so long again, a voter campaigns. A leader that does not
    /// hear from a majority for so long steps down.
    pub election_ms: u64,
    /// Longest random wait of a voter that has proof that the leader's process is gone.
    pub proof_delay_ms_max: u64,
    /// A leader whose oldest write takes longer hands over.
    pub stall_ms: u64,
    /// Between two counts in the folder, by which peers know an older copy of it.
    pub count_ms: u64,
    /// How long a start waits for the answers of all peers before those of some are enough.
    pub grace_ms: u64,
    /// A snapshot stream without progress for so long has failed.
    pub stream_ms: u64,
}

/// A named set of intervals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Profile {
    /// Machines of one data centre.
    Lan,
    /// Laptops and shared test machines, which stall for long.
    Dev,
    /// Voters in several regions.
    Wan,
}

impl Profile {
    /// The profile's intervals.
    #[must_use]
    pub const fn timing(self) -> Timing {
        let (heartbeat_ms, election_ms, stall_ms) = match self {
            Profile::Lan => (30, 300, 2_000),
            Profile::Dev => (100, 1_500, 10_000),
            Profile::Wan => (250, 2_500, 10_000),
        };
        Timing {
            heartbeat_ms,
            election_ms,
            proof_delay_ms_max: 100,
            stall_ms,
            count_ms: 60_000,
            grace_ms: election_ms,
            stream_ms: 10 * election_ms,
        }
    }

    /// The profile of a name.
    #[must_use]
    pub fn named(name: &str) -> Option<Profile> {
        [("lan", Profile::Lan), ("dev", Profile::Dev), ("wan", Profile::Wan)]
            .into_iter()
            .find_map(|(known, profile)| (known == name).then_some(profile))
    }
}

/// What is wrong with some settings, as a sentence for who wrote them.
pub type Wrong = String;

impl Timing {
    /// Checks every value against its bounds and the others.
    ///
    /// # Errors
    /// All that is wrong.
    pub fn check(&self) -> Result<(), Vec<Wrong>> {
        const ELECTION: &str = "controller.quorum.election.timeout.ms";
        let mut wrong = Vec::new();
        let mut rule = |holds: bool, text: String| {
            if !holds {
                wrong.push(text);
            }
        };
        let (heartbeat, election) = (self.heartbeat_ms, self.election_ms);
        rule(
            heartbeat >= TICK_MS && heartbeat.is_multiple_of(TICK_MS),
            format!("ringlog.raft.heartbeat.ms ({heartbeat}) must be a positive multiple of {TICK_MS} ms"),
        );
        rule(
            election >= ELECTION_HEARTBEATS_MIN.saturating_mul(heartbeat),
            format!(
                "{ELECTION} ({election}) must be at least {ELECTION_HEARTBEATS_MIN} heartbeats of {heartbeat} ms"
            ),
        );
        rule(
            election.is_multiple_of(TICK_MS) && election <= 600_000,
            format!("{ELECTION} ({election}) must be a multiple of {TICK_MS} ms and at most 10 minutes"),
        );
        rule(
            self.proof_delay_ms_max <= election,
            format!(
                "ringlog.raft.proof.delay.ms ({}) must not exceed the election timeout of {election} ms",
                self.proof_delay_ms_max
            ),
        );
        rule(
            self.stall_ms > election,
            format!(
                "ringlog.raft.stall.ms ({}) must exceed the election timeout of {election} ms",
                self.stall_ms
            ),
        );
        rule(
            self.grace_ms >= 2 * heartbeat,
            format!(
                "ringlog.raft.grace.ms ({}) must be at least two heartbeats of {heartbeat} ms",
                self.grace_ms
            ),
        );
        rule(
            self.count_ms >= 100,
            format!("ringlog.raft.count.ms ({}) must be at least 100 ms", self.count_ms),
        );
        rule(
            self.stream_ms >= election,
            format!(
                "ringlog.raft.stream.ms ({}) must be at least the election timeout of {election} ms",
                self.stream_ms
            ),
        );
        if wrong.is_empty() { Ok(()) } else { Err(wrong) }
    }

    pub(crate) fn ticks(ms: u64) -> usize {
        usize::try_from(ms / TICK_MS).expect("intervals are bounded")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_are_sound() {
        for name in ["lan", "dev", "wan"] {
            let timing = Profile::named(name).unwrap().timing();
            assert_eq!(timing.check(), Ok(()), "{name}");
        }
        assert_eq!(Profile::named("moon"), None);
        let lan = Profile::Lan.timing();
        assert_eq!((lan.heartbeat_ms, lan.election_ms), (30, 300));
    }

    #[test]
    fn values_are_checked_against_each_other() {
        let lan = Profile::Lan.timing();
        for (wrong, part) in [
            (Timing { heartbeat_ms: 0, ..lan }, "multiple of 10 ms"),
            (Timing { heartbeat_ms: 35, ..lan }, "multiple of 10 ms"),
            (Timing { election_ms: 290, ..lan }, "10 heartbeats"),
            (Timing { proof_delay_ms_max: 301, ..lan }, "proof.delay.ms"),
            (Timing { stall_ms: 300, ..lan }, "stall.ms"),
            (Timing { grace_ms: 59, ..lan }, "grace"),
            (Timing { count_ms: 0, ..lan }, "count.ms"),
            (Timing { stream_ms: 299, ..lan }, "stream"),
        ] {
            let said = wrong.check().unwrap_err();
            assert!(said.iter().any(|line| line.contains(part)), "{part}: {said:?}");
        }
    }
}
