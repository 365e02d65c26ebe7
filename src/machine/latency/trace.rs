//! The stages of a request, and the time that it spent in each.

/// Times are kept in steps of so many nanoseconds: 32 bits of them are 275 s.
pub const TICK_NS: u64 = 64;

macro_rules! stages {
    ($($stage:ident = $name:literal: $what:literal,)*) => {
        /// What a request waits for, in the order in which it usually does.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Stage {
            $(#[doc = $what] $stage,)*
        }

        impl Stage {
            /// All of them.
            pub const ALL: &[Stage] = &[$(Stage::$stage,)*];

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
    Receive = "receive": "Receiving the request, from the read of its first byte.",
    Queue = "queue": "Waiting for memory, and for earlier requests of the connection.",
    Forward = "forward": "Waiting for the partition's shard.",
    Append = "append": "Validating the records and appending them in memory.",
    Log = "log": "Waiting for the WAL write to start.",
    Sync = "sync": "Waiting for the WAL write to become durable.",
    Replicate = "replicate": "Waiting for the in-sync followers.",
    Wait = "wait": "Waiting as the client asked: for new records, or for other group members.",
    Read = "read": "Finding and reading records.",
    Work = "work": "Any other processing.",
    Answer = "answer": "Waiting for the response to be complete and next in order.",
    Send = "send": "Writing the response to the socket.",
    Notice = "notice": "Detecting that a broker has failed.",
}

/// Every stage that is reported. [`Stage`] is a released enum and cannot gain variants, so later stages are added here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum AnyStage {
    /// Waiting in the socket until the shard reads it.
    Socket,
    Released(Stage),
}

impl AnyStage {
    #[doc(hidden)]
    pub const COUNT: usize = Stage::ALL.len() + 1;

    /// All stages, in the order in which a request usually passes them.
    #[doc(hidden)]
    pub fn all() -> impl Iterator<Item = AnyStage> {
        std::iter::once(AnyStage::Socket).chain(Stage::ALL.iter().copied().map(AnyStage::Released))
    }

    /// Its position in arrays of all stages. `/latency` has such arrays, so the released stages keep their positions.
    #[doc(hidden)]
    pub const fn index(self) -> usize {
        match self {
            AnyStage::Socket => Stage::ALL.len(),
            AnyStage::Released(stage) => stage as usize,
        }
    }

    #[doc(hidden)]
    pub const fn name(self) -> &'static str {
        match self {
            AnyStage::Socket => "socket",
            AnyStage::Released(stage) => stage.name(),
        }
    }
}

/// Where the time of one request went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Trace {
    began: u64,
    last: u64,
    spent: [u32; AnyStage::COUNT],
}

impl Trace {
    /// A request whose first byte came at this time of any clock, ns.
    #[must_use]
    pub fn new(began_ns: u64) -> Trace {
        let began = began_ns / TICK_NS;
        Trace { began, last: began, spent: [0; AnyStage::COUNT] }
    }

    /// A request that reached the socket at `arrived_ns`, and whose first byte was read at `read_ns`.
    #[doc(hidden)]
    pub fn from_socket(arrived_ns: u64, read_ns: u64) -> Trace {
        let mut trace = Trace::new(arrived_ns.min(read_ns));
        trace.mark_any(AnyStage::Socket, read_ns);
        trace
    }

    /// Everything since the last mark was this stage. What ended before that mark took no time of its own.
    pub fn mark(&mut self, stage: Stage, now_ns: u64) {
        self.mark_any(AnyStage::Released(stage), now_ns);
    }

    fn mark_any(&mut self, stage: AnyStage, now_ns: u64) {
        let now = (now_ns / TICK_NS).max(self.last);
        let ticks = u32::try_from(now - self.last).unwrap_or(u32::MAX);
        let spent = &mut self.spent[stage.index()];
        *spent = spent.saturating_add(ticks);
        self.last = now;
    }

    /// What a stage took, in ticks.
    #[must_use]
    pub fn spent(&self, stage: Stage) -> u32 {
        self.spent[stage as usize]
    }

    /// The ticks of every stage, by [`AnyStage::index`].
    #[doc(hidden)]
    pub fn all_spent(&self) -> &[u32; AnyStage::COUNT] {
        &self.spent
    }

    /// What all took but [`Stage::Wait`], which the client asked for, in ticks.
    #[must_use]
    pub fn total(&self) -> u32 {
        let whole = self.last - self.began - u64::from(self.spent(Stage::Wait));
        u32::try_from(whole).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn each_stage_has_a_name_of_its_own() {
        let mut names: Vec<&str> = AnyStage::all().map(AnyStage::name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), AnyStage::COUNT);
        assert!(Stage::ALL.iter().enumerate().all(|(at, stage)| *stage as usize == at));
    }

    #[test]
    fn the_wait_in_the_socket_is_part_of_the_total() {
        let mut trace = Trace::from_socket(640, 7_040);
        trace.mark(Stage::Send, 7_680);
        assert_eq!((trace.all_spent()[AnyStage::Socket.index()], trace.total()), (100, 110));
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
            prop_assert_eq!(sum, u64::from(trace.total()) + u64::from(trace.spent(Stage::Wait)));
        }
    }
}
