//! Deliberate bugs in replication, each with the check that the simulator catches it by.

use super::world::{Fault, Promise, World, a_leader_is_emptied_before_a_log_begins_anew, loading};
use super::{OnlyLinks, OnlyLosses, OnlyUnclean};
use crate::counts::Counts;
use crate::seeds::{Simulated, must_be_caught};
use ringlog::machine::metadata::mutant as metadata;
use ringlog::machine::partition::mutant as partition;
use ringlog_storage::mutant as storage;

macro_rules! bugs {
    ($world:ident: $($name:ident: $machine:ident $bug:ident, $check:literal $(, from $seed:literal)?;)*) => {
        $(
            #[test]
            fn $name() {
                let first = 1_u64 $(.max($seed))?;
                must_be_caught::<$world, $machine::Mutant>($machine::Mutant::$bug, $machine::set, $check, first);
            }
        )*
    };
}

bugs! { World:
    watermark_of_leader_alone: partition WatermarkOfLeaderAlone, "is acknowledged and durable on";
    ends_before_durable: partition EndsBeforeDurable, "is acknowledged and durable on";
    min_isr_ignored: partition MinIsrIgnored, "is acknowledged and durable on";
    joins_too_early: partition JoinsTooEarly, "is in sync without what was acknowledged";
    never_parts: partition NeverParts, "is in sync without what was acknowledged";
    cuts_at_watermark: partition CutsAtWatermark, "leads without what was";
    own_epochs_ignored: partition OwnEpochsIgnored, "the cluster is not well";
    asked_ignored: partition AskedIgnored, "is in sync without what was acknowledged";
    acts_on_what_it_asks: partition ActsOnWhatItAsks, "is in sync without what was acknowledged";
    disk_trusted: partition DiskTrusted, "leads without what was seen";
    ends_told_early: partition EndsToldEarly, "the end went back for a client";
    follower_shows_all: partition FollowerShowsAll, "leads without what was seen";
    new_disk_trusted: metadata NewDiskTrusted, "is in sync without what was acknowledged";
    eligible_for_ever: metadata EligibleForEver, "is in sync without what was acknowledged";
    any_replica_leads: metadata AnyReplicaLeads, "leads without what was";
    same_epoch_again: metadata SameEpochAgain, "two processes lead in epoch";
    restarts_at_end: partition RestartsAtEnd, "leads without what was acknowledged";
    any_epoch_follows: partition AnyEpochFollows, "leaders send what followers take";
    memory_forgotten: partition MemoryForgotten, "is in sync without what was acknowledged";
    deleted_alone: partition DeletedAlone, "may lead with deleted records";
    deleted_before_durable: partition DeletedBeforeDurable, "deleted records are back", from 957;
    follower_believed: partition FollowerBelieved, "gives up records that only a follower got damaged";
    late_stays: partition LateStays, "does nothing, 5 s after", from 476;
    stopping_leads: metadata StoppingLeads, "does nothing, 5 s after";
    serves_early: loading ServesEarly, "is committed where";
    state_goes_too: loading StateGoesToo, "is committed where";
    truncation_forgotten: storage TruncationForgotten, "batches follow one another";
}

/// Brokers lose what they have in memory, also on their way into sync.
struct OnlyMemory;

impl Simulated for OnlyMemory {
    const EXPECTED: &'static [&'static str] = World::EXPECTED;
    const REPEAT: &'static str = World::REPEAT;

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        World::with_only(seed, &[Fault::PowerLoss, Fault::Mend]).promising(Promise::Memory).run(counts)
    }
}

bugs! { OnlyMemory:
    stale_replica_joins: metadata StaleReplicaJoins, "is in sync without what was acknowledged";
}

bugs! { OnlyLosses:
    cuts_what_counts: partition CutsWhatCounts, "without what was acknowledged";
    copies_given_up: metadata CopiesGivenUp, "are left with";
    reads_for_gone: partition ReadsForGone, "the cluster is not well";
}

/// A log begins anew, and its leader's is empty.
struct OnlyAnew;

impl Simulated for OnlyAnew {
    const EXPECTED: &'static [&'static str] = World::EXPECTED;
    const REPEAT: &'static str = World::REPEAT;

    fn run(seed: u64, _: &mut Counts) -> u64 {
        a_leader_is_emptied_before_a_log_begins_anew(seed);
        0
    }
}

bugs! { OnlyAnew:
    anew_for_ever: partition AnewForEver, "the cluster is not well";
}

bugs! { OnlyUnclean:
    copies_from_own_start: partition CopiesFromOwnStart, "leads without what was acknowledged";
    old_start_stays: partition OldStartStays, "leads without what was acknowledged";
}

bugs! { OnlyLinks:
    late_words_count: partition LateWordsCount, "the cluster is not well", from 1022;
}
