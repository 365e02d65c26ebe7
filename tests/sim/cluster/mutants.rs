//! Deliberate bugs in replication, sharding, the coordinators and the balancer, each with the check that the simulator catches it by.

use super::world::directories::histories;
use super::world::members::histories as group_histories;
use super::world::stalls::histories as stall_histories;
use super::world::{World, a_leader_is_emptied_before_a_log_begins_anew, directed, producer_budget};
use super::{
    Compacted, Elastic, ManyProducers, OnlyLosses, OnlyUnclean, Rebalancing, Transactional, WithGroups,
    WithShardMoves, WithStalls, WithStreams,
};
use crate::counts::Counts;
use crate::seeds::{Simulated, must_be_caught};
use ringlog_machine::cluster::metadata::directories::mutant as assignment;
use ringlog_machine::cluster::metadata::durability_mutant as durability;
use ringlog_machine::cluster::metadata::mutant as metadata;
use ringlog_machine::cluster::metadata::sharding::mutant as sharding;
use ringlog_machine::cluster::security::mutant as security;
use ringlog_machine::control_plane::balance::mutant as balance;
use ringlog_machine::coordinators::coordinator::mutant as coordinator;
use ringlog_machine::coordinators::membership::mutant as membership;
use ringlog_machine::coordinators::share::mutant as share;
use ringlog_machine::coordinators::share::state::mutant as share_state;
use ringlog_machine::data_plane::partition::directory_mutant as directory;
use ringlog_machine::data_plane::partition::mutant as partition;
use ringlog_storage::compaction::mutant as compaction;
use ringlog_storage::disk::mutant as disk;
use ringlog_storage::mutant as storage;
use ringlog_storage::transactions::mutant as transactions;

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
    ends_before_durable: partition EndsBeforeDurable, "is acknowledged and durable on", from 2;
    joins_too_early: partition JoinsTooEarly, "is in sync without what was acknowledged", from 3;
    cuts_at_watermark: partition CutsAtWatermark, "is in sync without what was acknowledged", from 2;
    asked_ignored: partition AskedIgnored, "is in sync without what was acknowledged", from 13;
    acts_on_what_it_asks: partition ActsOnWhatItAsks, "is in sync without what was acknowledged", from 2;
    ends_told_early: partition EndsToldEarly, "the end went back for a client", from 58;
    new_disk_trusted: metadata NewDiskTrusted, "is in sync without what was acknowledged", from 16;
    eligible_for_ever: metadata EligibleForEver, "is in sync without what was acknowledged";
    restarts_at_end: partition RestartsAtEnd, "leads without what was acknowledged", from 9;
    deleted_alone: partition DeletedAlone, "may lead with deleted records";
    follower_believed: partition FollowerBelieved, "gives up records that only a follower got damaged", from 3;
    late_stays: partition LateStays, "does nothing, 5 s after", from 5;
    stopping_leads: metadata StoppingLeads, "does nothing, 5 s after", from 14;
    state_goes_too: coordinator StateGoesToo, "is committed where", from 8;
    truncation_forgotten: storage TruncationForgotten, "batches follow one another", from 8;
    recovery_ignores_keys: sharding RecoveryIgnoresKeys, "without what was acknowledged", from 6;
    keys_not_in_snapshot: sharding KeysNotInSnapshot, "its shard key has changed", from 47;
    key_modulo_shards: sharding KeyModuloShards, "do not overlap", from 6;
}

bugs! { OnlyLosses:
    cuts_what_counts: partition CutsWhatCounts, "without what was acknowledged", from 61;
    copies_given_up: metadata CopiesGivenUp, "are left with", from 32;
    reads_for_gone: partition ReadsForGone, "the cluster is not well", from 131;
}

bugs! { Elastic:
    completes_before_catch_up: balance CompletesBeforeCatchUp, "before it is in the ISR";
    completes_under_min_isr: balance CompletesUnderMinIsr, "a move leaves it under its min ISR", from 3;
    moves_leaderless: balance MovesLeaderless, "moves a partition without a leader", from 10;
    moves_manual: balance MovesManual, "changes a manual assignment";
    ignores_racks: balance IgnoresRacks, "onto fewer racks", from 3;
    moves_without_gain: balance MovesWithoutGain, "partitions keep moving", from 17;
    skips_empty_brokers: balance SkipsEmptyBrokers, "replica counts are uneven", from 23;
    dead_too_soon: balance DeadTooSoon, "before its timeout", from 5;
}

bugs! {
    Compacted:
    tombstones_removed_early: compaction TombstonesRemovedEarly, "a deleted key is back", from 3;
    producer_headers_removed: compaction ProducerHeadersRemoved, "has lost a producer's sequence number", from 4;
    output_not_synced: compaction OutputNotSynced, "a segment is unreadable", from 39;
    inputs_removed_early: compaction InputsRemovedEarly, "a segment is unreadable", from 15;
}

bugs! {
    Transactional:
    aborted_ranges_not_in_checkpoint: transactions AbortedRangesNotInCheckpoint, "is not atomic", from 15;
    cleaner_keeps_aborted: transactions CleanerKeepsAborted, "a deleted key is back";
    ended_batch_is_duplicate: transactions EndedBatchIsDuplicate, "does not emit each input";
    late_marker_accepted: transactions LateMarkerAccepted, "is not atomic", from 16;
    late_verification_accepted: transactions LateVerificationAccepted, "a transaction hangs", from 16;
    markers_not_resent: transactions MarkersNotResent, "a transaction hangs", from 3;
    pending_offsets_ignored: transactions PendingOffsetsIgnored, "does not emit each input";
}

bugs! {
    WithShardMoves:
    moved_log_not_synced: disk MovedLogNotSynced, "a segment is unreadable", from 6;
    source_deletes_moved_log: disk SourceDeletesMovedLog, "a segment is unreadable";
    opens_before_release: sharding OpensBeforeRelease, "two shards have different logs", from 5;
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
    copies_from_own_start: partition CopiesFromOwnStart, "leads without what was acknowledged", from 21;
    old_start_stays: partition OldStartStays, "leads without what was acknowledged";
}

/// Bugs that need one of the histories in [`directed`] or [`histories`]. Each history becomes a module of tests.
macro_rules! directed {
    ($source:ident: $($history:ident { $($bugs:tt)* })*) => {
        $(
            mod $history {
                use super::*;

                struct History;

                impl Simulated for History {
                    const EXPECTED: &'static [&'static str] = World::EXPECTED;
                    const REPEAT: &'static str = World::REPEAT;

                    fn run(seed: u64, _: &mut Counts) -> u64 {
                        $source::run(seed, $source::$history);
                        0
                    }
                }

                bugs! { History: $($bugs)* }
            }
        )*
    };
}

bugs! { ManyProducers:
    recent_producers_evicted: storage RecentProducersEvicted, "where its producer is at";
}

directed! { producer_budget:
    brokers_restart_with_a_full_budget {
        producer_times_not_stored: storage ProducerTimesNotStored, "a restart begins the ten minutes again";
    }
}

directed! { directed:
    an_acl_deletion_is_retried {
        security_not_deduplicated: security NotDeduplicated, "does not return its first result";
    }
    an_acl_is_recreated_before_a_retry {
        security_not_deduplicated: security NotDeduplicated, "a retry overtakes a later change";
    }
    a_replica_misses_tombstones {
        missed_tombstones_ignored: compaction MissedTombstonesIgnored, "a deleted key is back";
        purge_offset_not_adopted: compaction PurgeOffsetNotAdopted, "the cluster is not well";
    }
    a_copy_alternates_between_leaders {
        purge_offset_not_lowered: compaction PurgeOffsetNotLowered, "a deleted key is back";
    }
    uncommitted_values_are_truncated {
        cleans_uncommitted: compaction CleansUncommitted, "an uncommitted record has superseded";
    }
    a_follower_misses_two_elections {
        any_epoch_follows: partition AnyEpochFollows, "leaders send what followers take";
    }
    the_isr_dies_one_by_one {
        any_replica_leads: metadata AnyReplicaLeads, "is in sync without what was acknowledged";
        same_epoch_again: metadata SameEpochAgain, "two processes lead in epoch";
        min_isr_ignored: partition MinIsrIgnored, "is acknowledged and durable on";
    }
    an_uncommitted_tail_is_lost {
        disk_trusted: partition DiskTrusted, "leads without what was seen";
        follower_shows_all: partition FollowerShowsAll, "leads without what was seen";
        serves_early: coordinator ServesEarly, "is committed where";
    }
    a_former_leader_returns_with_a_tail {
        never_parts: partition NeverParts, "is in sync without what was acknowledged";
    }
    a_follower_has_an_epoch_that_its_leader_lacks {
        own_epochs_ignored: partition OwnEpochsIgnored, "the cluster is not well";
    }
    followers_lose_power_during_a_deletion {
        deleted_before_durable: partition DeletedBeforeDurable, "deleted records are back", from 2;
    }
    a_fetch_arrives_after_its_successor {
        late_words_count: partition LateWordsCount, "the cluster is not well", from 5;
    }
    an_eligible_replica_loses_its_memory {
        memory_forgotten: partition MemoryForgotten, "is in sync without what was acknowledged";
    }
    a_joining_replica_loses_its_memory {
        stale_replica_joins: metadata StaleReplicaJoins, "is in sync without what was acknowledged";
    }
}

mod groups {
    use super::*;

    bugs! { Rebalancing:
        assigns_before_revocation: membership AssignsBeforeRevocation, "has two owners";
        migration_drops_owners: membership MigrationDropsOwners, "has two owners", from 5;
        removal_not_logged: membership RemovalNotLogged, "replay differs from the live state";
        stale_commit_accepted: membership StaleCommitAccepted, "a former owner commits";
    }

    bugs! { WithStreams:
        streams_assign_before_revocation: membership AssignsBeforeRevocation, "has two owners";
        streams_ignore_processes: membership ProcessIgnored, "has two copies";
        streams_accept_stale_commits: membership StaleCommitAccepted, "a former owner commits";
        streams_do_not_resend_tasks: membership TasksNotResent, "has two copies", from 75;
    }

    bugs! { WithGroups:
        releases_others_locks: share ReleasesOthersLocks, "a record has two locks";
        forgets_accepted: share ForgetsAccepted, "a finished record is delivered again", from 2;
        start_passes_released: share StartPassesReleased, "the start offset passes an unfinished record";
        delivers_aborted: share DeliversAborted, "is not atomic", from 6;
        archives_early: share ArchivesEarly, "a failed record has no dead letter", from 34;
        ignores_leader_epoch: share_state IgnoresLeaderEpoch, "the start offset goes back", from 51;
        ignores_sequence: share_state IgnoresSequence, "the start offset goes back", from 4;
    }

    directed! { group_histories:
        a_partition_is_added {
            topic_change_ignored: membership TopicChangeIgnored, "does not converge";
        }
        a_member_stalls_until_the_window_is_full {
            ignores_holder: share IgnoresHolder, "records that it does not hold", from 4;
            locks_never_expire: share LocksNeverExpire, "a record stays locked";
        }
        an_idle_leader_misses_a_reset {
            skips_revalidation: share SkipsRevalidation, "does not finish its records";
            reset_keeps_version: share_state ResetKeepsVersion, "does not finish its records";
        }
        a_coordinator_loses_its_tail {
            replies_before_commit: membership RepliesBeforeCommit, "has lost a confirmed member epoch";
            leader_confirms_early: share ConfirmsEarly, "a finished record is delivered again";
            coordinator_confirms_early: share_state ConfirmsEarly, "a finished record is delivered again";
        }
    }
}

directed! { histories:
    a_broker_crashes_before_its_move_commits {
        discards_assigned_copy: directory DiscardsAssignedCopy, "without what was acknowledged";
    }
    a_move_commits_during_recovery {
        ready_before_durable: disk ReadyBeforeDurable, "a segment is unreadable";
    }
    the_target_goes_missing_after_a_move {
        opens_offline_empty: directory OpensOfflineEmpty, "is open outside its assigned directory";
        discards_while_offline: directory DiscardsWhileOffline, "while the assigned one is offline";
        offline_replica_leads: assignment OfflineReplicaLeads, "an offline replica leads";
    }
    the_commit_of_a_move_is_late {
        resumes_on_timeout: directory ResumesOnTimeout, "before the outcome of its move is known";
        paused_log_changes: disk PausedLogChanges, "before the outcome of its move is known";
        end_move_not_fenced: assignment EndMoveNotFenced, "commits before its copy is ready";
    }
    an_eligible_replica_is_dropped {
        dropped_stays_eligible: assignment DroppedStaysEligible, "is in sync without what was acknowledged";
    }
    the_last_leader_returns_from_a_snapshot {
        counters_ignored: assignment CountersIgnored, "which is OldCopy";
    }
    a_deletion_follows_a_move {
        lsn_of_wrong_volume: directory LsnOfWrongVolume, "deleted records are back", from 2;
    }
}

mod transfers {
    use super::*;
    use crate::cluster::WithBackups;
    use crate::cluster::world::transfers::histories as transfer_histories;
    use ringlog_machine::data_plane::export::mutant as export;
    use ringlog_machine::data_plane::import::mutant as import;
    use ringlog_transfer::backup::mutant as backup;
    use ringlog_transfer::migrate::mutant as migrate;

    bugs! { WithBackups:
        skips_holds: backup SkipsHolds, "a point splits a transaction";
        prepared_not_awaited: export PreparedNotAwaited, "a point splits a transaction", from 5;
    }

    directed! { transfer_histories:
        a_prune_precedes_a_late_commit {
            collects_current_version: backup CollectsCurrentVersion, "the newest commit lacks an object";
        }
        a_paused_writer_loses_its_commit {
            ignores_lost_commit: backup IgnoresLostCommit, "a backup succeeds without a point";
        }
        clients_commit_during_a_slow_cut {
            commits_during_hold: export CommitsDuringHold, "a point splits a transaction", from 2;
            ignores_broken_hold: backup IgnoresBrokenHold, "a point splits a transaction";
            cuts_offsets_last: backup CutsOffsetsLast, "is beyond the end of output", from 3;
            producer_ids_kept: import ProducerIdsKept, "an id that this cluster can issue";
            transactions_left_open: import TransactionsLeftOpen, "an imported transaction hangs";
        }
        compaction_passes_the_cut {
            ignores_compaction: backup IgnoresCompactionPastCut, "the copy lacks the last value of a key";
        }
        records_are_deleted_after_the_cut {
            ignores_log_start: backup IgnoresLogStartPastCopy, "lacks records that the log had at the cut";
            gaps_closed: import GapsClosed, "alters or moves records";
        }
        a_backup_misses_tombstones {
            ignores_purge_offset: backup IgnoresPurgeOffset, "the copy revives a deleted key";
        }
        an_unclean_election_replaces_backed_up_records {
            ignores_divergence: backup IgnoresDivergence, "records that the source has replaced";
        }
        a_replaced_mirror_wakes_up {
            stale_run_accepted: import StaleRunAccepted, "a fenced run appends";
        }
        import_responses_are_lost {
            retry_appended_again: import RetryAppendedAgain, "alters or moves records";
        }
        a_mirror_misses_tombstones {
            ignores_missed_tombstones: migrate IgnoresMissedTombstones, "the copy revives a deleted key";
        }
        an_unclean_election_replaces_mirrored_records {
            ignores_truncation: migrate IgnoresTruncation, "alters or moves records";
        }
    }
}

mod tiering {
    use super::*;
    use crate::cluster::tiered::Tiered;
    use crate::cluster::world::tiering::histories as tiering_histories;
    use ringlog_machine::data_plane::partition::seed_mutant as seed;
    use ringlog_machine::tiered::archive::mutant as archive;

    bugs! { Tiered:
        collects_uncommitted: archive CollectsUncommitted, "a referenced object is deleted";
        uploads_unstable: archive UploadsUnstable, "unstable records are archived", from 2;
        omits_later_aborts: archive OmitsLaterAborts, "is not atomic", from 2;
        commits_failed_put: archive CommitsFailedPut, "the archive has a gap", from 3;
    }

    directed! { tiering_histories:
        the_cluster_restarts_during_an_outage {
            failed_read_is_out_of_range: archive FailedReadIsOutOfRange, "resets a consumer";
            mark_has_local_start: seed MarkHasLocalStart, "a local start as the log start";
        }
        the_store_is_unmounted {
            drops_unarchived: archive DropsUnarchived, "deletes unarchived records";
        }
        the_store_loses_files {
            trusts_the_pointer: archive TrustsThePointer, "the archive has a gap";
        }
        another_copy_takes_over {
            ignores_the_owner: archive IgnoresTheOwner, "the store of another owner is changed";
        }
        a_follower_falls_behind_the_archive {
            drops_unmatched: archive DropsUnmatched, "deletes from a log that does not match";
        }
        both_tiers_hold_the_same_records {
            counts_both_tiers: archive CountsBothTiers, "retention leaves";
        }
        a_short_log_is_elected {
            log_beats_archive: seed LogBeatsArchive, "does not continue the archive";
        }
        a_seeded_leader_gets_a_retry {
            seed_without_producers: seed SeedWithoutProducers, "a retry of an archived batch is appended";
        }
    }
}

bugs! {
    WithStalls:
    settles_unsynced: durability SettlesUnsynced, "beyond its durable end", from 2;
}

directed! {
    stall_histories:
    the_lagging_replica_returns_first {
        unverified_leads: durability UnverifiedLeads, "without what was acknowledged";
    }
    a_disk_is_destroyed_too {
        emptied_witness: durability EmptiedWitness, "without what was acknowledged";
    }
    the_witness_has_diverged {
        longest_log_wins: durability LongestLogWins, "without what was acknowledged";
    }
    only_the_lagging_replica_stays {
        shrinks_unsynced: durability ShrinksUnsynced, "without what was acknowledged";
    }
    quorum_begins_during_a_stall {
        memory_counts_early: durability MemoryCountsEarly, "without what was acknowledged";
    }
    a_leader_stalls_under_load {
        unsynced_unbounded: durability UnsyncedUnbounded, "exceed their budget";
    }
    a_distant_replica_takes_over {
        hands_over_at_once: durability HandsOverAtOnce, "a planned handover loses records";
    }
}
