//! Deliberate bugs in the consensus machine and in those above it, each with the check that the simulator catches it by.

use super::counts;
use super::lone_voter::LoneVoter;
use super::world::World;
use crate::counts::Counts;
use crate::seeds::{Simulated, must_be_caught};
use ringlog_machine::cluster::metadata::mutant as above;
use ringlog_machine::control_plane::consensus::mutant::{self, Mutant};
use ringlog_machine::control_plane::peer::mutant as peer;

macro_rules! bugs {
    ($($name:ident: $bug:ident, $check:literal $(, from $seed:literal)?;)*) => {
        $(
            #[test]
            fn $name() {
                must_be_caught::<World, Mutant>(Mutant::$bug, mutant::set, $check, 1_u64 $(.max($seed))?);
            }
        )*
    };
}

bugs! {
    ready_sent_before_durable: SentBeforeDurable, "and its disk knows term";
    vote_before_durable: VoteBeforeDurable, "and its disk knows term";
    heartbeat_answered_before_term: HeartbeatBeforeTerm, "and its disk knows term";
    entries_acknowledged_before_durable: AnsweredBeforeDurable, "and its disk ends at", from 3;
    persisted_out_of_order: PersistedOutOfOrder, "and its disk ends at";
    conflicting_suffix_kept: SuffixKept, "terms do not go back in a log", from 912;
    commit_index_behind_snapshot: CommitBehind, "hs.commit", from 218;
    snapshot_without_hard_state: SnapshotWithoutHardState, "forgot a term", from 44;
    wiped_voter_votes: WipedVotes, "votes on a folder that is no member's", from 401;
    restored_folder_accepted: RestoredAccepted, "to_commit", from 21;
    read_without_quorum: ReadWithoutQuorum, "misses the acknowledged command", from 251;
    failed_stream_not_reported: StreamNeverReported, "the cluster is not well", from 6;
    voters_not_called: VotersNotCalled, "the cluster is not well", from 258;
    joins_unasked: JoinsUnasked, "restored from an older copy takes part", from 1591;
    replaced_voter_forgotten: VoterForgotten, "the cluster is not well", from 3;
    outside_counts: OutsideCounts, "restored from an older copy takes part", from 490;
}

#[test]
fn founds_without_response() {
    let bug = Mutant::FoundsWithoutResponse;
    must_be_caught::<LoneVoter, Mutant>(bug, mutant::set, "founds a second cluster", 1);
}

/// The same worlds, where nobody looks at the disk while a frame leaves: what was said too early shows only when it
/// is forgotten.
struct OnlyAfterCrashes;

impl Simulated for OnlyAfterCrashes {
    const EXPECTED: &'static [&'static str] = counts::EXPECTED;
    const REPEAT: &'static str = World::REPEAT;

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut world = World::new(seed);
        world.promises.only_after_crashes = true;
        world.run(counts)
    }
}

macro_rules! forgotten {
    ($($name:ident: $bug:ident, $check:literal $(, from $seed:literal)?;)*) => {
        $(
            #[test]
            fn $name() {
                must_be_caught::<OnlyAfterCrashes, Mutant>(Mutant::$bug, mutant::set, $check, 1_u64 $(.max($seed))?);
            }
        )*
    };
}

forgotten! {
    term_sent_and_forgotten: SentBeforeDurable, "forgot a term that it spoke in", from 226;
    vote_given_and_forgotten: VoteBeforeDurable, "forgot a", from 213;
    heartbeat_answered_and_forgotten: HeartbeatBeforeTerm, "forgot a term that it spoke in", from 237;
    entries_acknowledged_and_forgotten: AnsweredBeforeDurable, "forgot an entry that it acknowledged", from 55;
    persisted_out_of_order_and_forgotten: PersistedOutOfOrder, "forgot an entry that it acknowledged", from 919;
}

macro_rules! bugs_above {
    ($($name:ident: $bug:ident, $check:literal $(, from $seed:literal)?;)*) => {
        $(
            #[test]
            fn $name() {
                must_be_caught::<World, above::Mutant>(above::Mutant::$bug, above::set, $check, 1_u64 $(.max($seed))?);
            }
        )*
    };
}

bugs_above! {
    two_decisions_on_one_image: DecidesTwice, "the image that it was decided on";
    decided_before_the_first_entry_of_the_term: DecidesEarly, "the image that it was decided on", from 5;
    conclusions_that_outlive_the_office: OfficeOutlived, "for what another one concluded", from 101;
    answered_before_it_is_applied: AnswersEarly, "is in no entry that was applied";
    asked_twice_and_done_twice: NoWindow, "took effect twice";
    answers_forgotten_with_a_snapshot: WindowNotInSnapshot, "differ";
    fenced_broker_leads: FencedLeads, "who is in sync is not fenced", from 11;
    unfenced_before_it_knows: UnfencedBlind, "knows nothing of its registration";
}

#[test]
fn voters_not_sought() {
    must_be_caught::<World, peer::Mutant>(
        peer::Mutant::VotersNotSought,
        peer::set,
        "has no connection to",
        1,
    );
}
