//! The stages of a request, and the time that it spent in each.

/// Times are kept in steps of so many nanoseconds: 32 bits of them are 275 s.
pub const TICK_NS: u64 = 64;

macro_rules! stages {
    ($($stage:ident = $index:literal, $name:literal: $what:literal,)*) => {
        /// What a request waits for. The discriminant is its index in the arrays of `/latency`, so a new stage takes the next
        /// unused one.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Stage {
            $(#[doc = $what] $stage = $index,)*
        }

        impl Stage {
            /// All stages, in the order in which a request usually passes them.
            pub const ALL: &[Stage] = &[$(Stage::$stage,)*];
            /// The number of stages.
            pub const COUNT: usize = Stage::ALL.len();

            /// Iterates over [`ALL`](Self::ALL).
            pub fn all() -> impl Iterator<Item = Stage> {
                Stage::ALL.iter().copied()
            }

            /// As metrics, tables and pictures call it.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Stage::$stage => $name,)* }
            }

            /// What is waited for, in words.
            #[must_use]
            pub const fn what(self) -> &'static str {
                match self { $(Stage::$stage => $what,)* }
            }
        }
    };
}

stages! {
    Throttle = 15, "throttle": "Waiting for the end of a quota's delay.",
    Socket = 13, "socket": "Waiting in the socket until the shard reads it.",
    Receive = 0, "receive": "Receiving the request, from the read of its first byte.",
    Queue = 1, "queue": "Waiting for memory, and for earlier requests of the connection.",
    Forward = 2, "forward": "Waiting for the partition's shard.",
    Append = 3, "append": "Validating the records and appending them in memory.",
    Drive = 14, "drive": "Waiting for a turn at a drive that is short of time.",
    Log = 4, "log": "Waiting for the WAL write to start.",
    Sync = 5, "sync": "Waiting for the WAL write to become durable.",
    Replicate = 6, "replicate": "Waiting for the in-sync followers.",
    Wait = 7, "wait": "Waiting as the client asked: for new records, other group members or a search.",
    Read = 8, "read": "Finding and reading records.",
    Work = 9, "work": "Any other processing.",
    Answer = 10, "answer": "Waiting for the response to be complete and next in order.",
    Send = 11, "send": "Writing the response to the socket.",
    Notice = 12, "notice": "Detecting that a broker has failed.",
}

impl Stage {
    /// Whether the stage is part of the broker's latency. The client has asked for a wait, and has caused a throttle.
    #[must_use]
    pub const fn is_latency(self) -> bool {
        !matches!(self, Stage::Wait | Stage::Throttle)
    }
}

/// Where the time of one request went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trace {
    began: u64,
    last: u64,
    spent: [u32; Stage::COUNT],
}

impl Trace {
    /// A request whose first byte came at this time of any clock, ns.
    #[must_use]
    pub fn new(began_ns: u64) -> Trace {
        let began = began_ns / TICK_NS;
        Trace { began, last: began, spent: [0; Stage::COUNT] }
    }

    /// A request that reached the socket at `arrived_ns`, and whose first byte was read at `read_ns`. The last throttle of its
    /// connection ended at `throttled_until_ns`.
    #[inline]
    pub fn from_socket(arrived_ns: u64, throttled_until_ns: u64, read_ns: u64) -> Trace {
        let mut trace = Trace::new(arrived_ns.min(read_ns));
        trace.mark(Stage::Throttle, throttled_until_ns);
        trace.mark(Stage::Socket, read_ns);
        trace
    }

    /// Everything since the last mark was this stage. What ended before that mark took no time of its own.
    #[inline]
    pub fn mark(&mut self, stage: impl Into<Stage>, now_ns: u64) {
        let now = (now_ns / TICK_NS).max(self.last);
        let ticks = u32::try_from(now - self.last).unwrap_or(u32::MAX);
        let spent = &mut self.spent[stage.into() as usize];
        *spent = spent.saturating_add(ticks);
        self.last = now;
    }

    /// What a stage took, in ticks.
    #[must_use]
    pub fn spent(&self, stage: impl Into<Stage>) -> u32 {
        self.spent[stage.into() as usize]
    }

    /// The ticks of every stage, by discriminant.
    pub fn all_spent(&self) -> &[u32; Stage::COUNT] {
        &self.spent
    }

    /// The ticks of the stages that are [latency](Stage::is_latency).
    #[must_use]
    #[inline]
    pub fn total(&self) -> u32 {
        let whole = self.last
            - self.began
            - u64::from(self.spent(Stage::Wait))
            - u64::from(self.spent(Stage::Throttle));
        u32::try_from(whole).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn each_stage_has_a_name_of_its_own() {
        let mut names: Vec<&str> = Stage::all().map(Stage::name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Stage::COUNT);
        assert!(Stage::all().all(|stage| (stage as usize) < Stage::COUNT));
    }

    #[test]
    fn the_wait_in_the_socket_is_part_of_the_total() {
        let mut trace = Trace::from_socket(640, 0, 7_040);
        trace.mark(Stage::Send, 7_680);
        assert_eq!((trace.spent(Stage::Socket), trace.total()), (100, 110));
    }

    #[test]
    fn a_throttle_is_not_part_of_the_total() {
        // Read after the throttle, and before it with an earlier request.
        for (read_ns, socket) in [(64_001_280, 10), (1_280, 0)] {
            let mut trace = Trace::from_socket(640, 64_000_640, read_ns);
            trace.mark(Stage::Queue, 64_001_920);
            let spent = [Stage::Throttle, Stage::Socket].map(|stage| trace.spent(stage));
            assert_eq!((spent, trace.total()), ([1_000_000, socket], 20));
        }
    }

    #[test]
    fn what_the_client_asked_to_wait_for_counts_apart() {
        let mut trace = Trace::new(0);
        trace.mark(Stage::Receive, 640);
        trace.mark(Stage::Wait, 64_000_640);
        trace.mark(Stage::Send, 64_001_280);
        assert_eq!((trace.spent(Stage::Wait), trace.total()), (1_000_000, 20));
    }

    #[test]
    fn what_lasts_longer_than_the_count_is_cut_and_nothing_else() {
        let mut trace = Trace::new(0);
        trace.mark(Stage::Sync, 400_000_000_000);
        trace.mark(Stage::Sync, 800_000_000_000);
        trace.mark(Stage::Send, 800_000_000_640);
        assert_eq!((trace.spent(Stage::Sync), trace.spent(Stage::Send)), (u32::MAX, 10));
    }

    proptest! {
        /// Marks may come late, twice, and of things that ended before others.
        #[test]
        fn stages_add_up_to_the_whole_time(
            began in 0u64..1 << 40,
            marks in prop::collection::vec((0..Stage::ALL.len(), 0u64..1 << 36), 1..40),
        ) {
            let mut trace = Trace::new(began);
            let mut end = began;
            for (stage, after) in marks {
                let now = began - began % TICK_NS + after;
                trace.mark(Stage::ALL[stage], now);
                end = end.max(now);
            }
            let sum: u64 = Stage::ALL.iter().map(|stage| u64::from(trace.spent(*stage))).sum();
            prop_assert_eq!(sum, end / TICK_NS - began / TICK_NS);
            let apart = Stage::all().filter(|stage| !stage.is_latency()).map(|stage| u64::from(trace.spent(stage)));
            prop_assert_eq!(sum, u64::from(trace.total()) + apart.sum::<u64>());
        }
    }
}
