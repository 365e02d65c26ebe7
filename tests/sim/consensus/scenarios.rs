//! What seeds have found, told step by step: a seed changes its meaning with every change of the simulator, a story does
//! not. Each goes well, and goes wrong with the bug that it was found by.

use super::node::Node;
use super::world::{CALM_US, Style, World, running};
use crate::disk::Survives;
use crate::rng::Rng;
use ringlog_machine::cluster::metadata::{Partition, mutant as above};
use ringlog_machine::control_plane::consensus::mutant::{self, Mutant};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Three voters without faults, all well.
fn quiet(seed: u64, grows: bool) -> World {
    let style = Style {
        voters: 3,
        learners: 0,
        grows,
        faults_us: 0,
        fault_every_us: 1_000,
        loss_percent: 0,
        double_percent: 0,
        late_percent: 0,
        delay_us: 2_000,
        idle_percent: 0,
        loses_disks: false,
        operator_us: 50_000,
    };
    let mut world = World::of(Rng::new(seed), style);
    world.is_calm = true;
    world
}

fn become_well(world: &mut World) -> bool {
    let before = world.acknowledged.number();
    let deadline = world.now_us + CALM_US;
    world.until(deadline, |world| world.is_well(before))
}

/// What a story fails with under a bug, if it does.
fn told(bug: Option<Mutant>, story: fn()) -> Option<String> {
    mutant::set(bug);
    let outcome = catch_unwind(AssertUnwindSafe(story));
    mutant::set(None);
    let panic = outcome.err()?;
    let text = panic.downcast_ref::<String>().cloned();
    text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
}

fn goes_wrong_only_with(bug: Mutant, story: fn(), how: &str) {
    assert_eq!(told(None, story), None);
    let says = told(Some(bug), story).unwrap_or_default();
    assert!(says.contains(how), "with {bug:?}: {says:?}");
}

/// Found by seed 1963: one of three voters loses its disk, and another is demoted before the first is replaced. The
/// majority of the two that would stay could never be met.
fn a_disk_is_lost_and_another_voter_to_go() {
    let mut world = quiet(1, false);
    assert!(become_well(&mut world), "the cluster forms");
    let leader = world.leader().expect("it is well");
    let [lost, other] = [1, 2].map(|after| (leader + after) % 3);
    world.remove_and_add(other);
    world.wipe(lost);
    // The operator acts before the empty disk can ask to replace the lost one.
    world.nodes[lost].start_at_us = Some(world.now_us + 200_000);
    assert!(become_well(&mut world), "the cluster stands still");
    assert!(world.counts.get("changes that waited for voters") > 0, "the operator is told");
    assert!(world.counts.get("voters removed") > 0);
}

#[test]
fn a_voter_is_not_demoted_while_another_is_lost() {
    goes_wrong_only_with(
        Mutant::VotersNotCalled,
        a_disk_is_lost_and_another_voter_to_go,
        "the cluster stands still",
    );
}

/// Found by seed 2272: a voter comes back on a copy of its folder from before it joined. Such a copy knows no members,
/// is told them by a snapshot, and has forgotten what the folder promised since.
fn a_copy_of_before_it_joined_comes_back() {
    let mut world = quiet(8, true);
    let is_outside = |node: &Node| {
        let process = node.process.as_ref();
        process.is_some_and(|process| process.consensus().members().directories.is_empty())
    };
    let deadline = world.now_us + CALM_US;
    assert!(world.until(deadline, |world| is_outside(&world.nodes[2])), "it starts outside");
    world.copy_disk(2);
    assert!(become_well(&mut world), "the cluster grows to three");
    // Its peers hear it count on; and a leader that knows nothing of what it held cannot tell by that.
    let deadline = world.now_us + 1_000_000;
    world.until(deadline, |_| false);
    world.restore_disk(2);
    assert!(world.counts.get("folders restored") > 0);
    world.prove_gone();
    // Nobody objects before its disk has done what it was asked for first.
    world.nodes[..2].iter_mut().for_each(|node| node.write_us = 200_000);
    // Its operator gives it another disk at once, so that it is refused for a moment only.
    let is_refused = |world: &World| world.counts.get("older copies refused") > 0;
    assert!(world.until(world.now_us + CALM_US, is_refused), "the copy is not refused");
    world.nodes.iter_mut().for_each(|node| node.write_us = 2_000);
    assert!(become_well(&mut world), "the cluster stands still");
}

#[test]
fn a_copy_of_before_it_joined_is_refused() {
    let how = "restored from an older copy takes part";
    goes_wrong_only_with(Mutant::JoinsUnasked, a_copy_of_before_it_joined_comes_back, how);
    goes_wrong_only_with(Mutant::OutsideCounts, a_copy_of_before_it_joined_comes_back, how);
}

/// A voter is cut off, and comes back. It has heard nobody, and stands for election again and again; the others have a
/// leader that they hear, and go on with it.
fn a_voter_that_was_cut_off_comes_back() {
    let mut world = quiet(3, false);
    assert!(become_well(&mut world), "the cluster forms");
    let leader = world.leader().expect("it is well");
    let term = |world: &World| world.nodes[leader].process.as_ref().map(|p| p.consensus().role().term);
    let before = term(&world);
    let alone = (leader + 1) % 3;
    for other in (0..3).filter(|other| *other != alone) {
        world.net.cut_link(alone as i32, other as i32);
        world.net.cut_link(other as i32, alone as i32);
    }
    let deadline = world.now_us + 3_000_000;
    world.until(deadline, |_| false);
    world.net.mend();
    assert!(become_well(&mut world), "the cluster stands still");
    assert_eq!((world.leader(), term(&world)), (Some(leader), before), "who came back has ended a term");
}

#[test]
fn a_voter_that_comes_back_does_not_end_the_term() {
    let how = "who came back has ended a term";
    goes_wrong_only_with(Mutant::StandsUnasked, a_voter_that_was_cut_off_comes_back, how);
}

/// A broker vanishes, as a machine does whose power fails. How long it takes until all others name another leader for
/// everything that it led, in microseconds.
fn led_anew_after_its_end(seed: u64, is_controller: bool) -> u64 {
    let mut world = quiet(seed, false);
    assert!(become_well(&mut world), "the cluster forms");
    let leader = world.leader().expect("it is well");
    let gone = if is_controller { leader } else { (leader + 1) % 3 };
    let names = |world: &World| {
        let images = world.nodes.iter().filter_map(|node| node.process.as_ref()).map(|p| p.image());
        images.map(|image| image.load(gone as i32).leaders).sum::<u64>() > 0
    };
    // Where it alone was in sync nobody else can lead.
    let can_be_led = |partition: &Partition| {
        let eligible = partition.isr.iter().chain(&partition.elr);
        partition.leader.is_none() && eligible.into_iter().any(|id| *id != gone as i32)
    };
    let is_leaderless = |world: &World| {
        let images = world.nodes.iter().filter_map(|node| node.process.as_ref()).map(|p| p.image());
        let mut partitions = images.flat_map(|image| image.topics()).flat_map(|topic| &topic.partitions);
        partitions.any(|partition| can_be_led(partition))
    };
    assert!(world.until(world.now_us + CALM_US, names), "it leads something");
    let ended_us = world.now_us;
    world.kill(gone, Survives::Written);
    let is_led = |world: &World| !names(world) && !is_leaderless(world);
    assert!(world.until(ended_us + CALM_US, is_led), "what it led is never led again");
    world.now_us - ended_us
}

#[test]
fn what_a_broker_led_that_is_gone_is_led_by_others_as_soon_as_stated() {
    // What docs/internals/replication.md states for the settings of a local network, which these are.
    for (is_controller, stated_us) in [(false, 1_500_000), (true, 2_500_000)] {
        let longest = (1..=40).map(|seed| led_anew_after_its_end(seed, is_controller)).max();
        println!("controller: {is_controller}, longest: {longest:?} us");
        assert!(longest <= Some(stated_us), "controller: {is_controller}: {longest:?} us");
    }
}

/// A leader's process is stopped, another leads, and the first goes on and is asked at once: what changes nothing needs no
/// entry, but its image is old.
fn a_leader_is_stopped_and_goes_on() {
    // Whether it is asked before it hears of the other is a matter of a few milliseconds.
    for seed in 1..=10 {
        let mut world = quiet(seed, false);
        assert!(become_well(&mut world), "the cluster forms");
        let leader = world.leader().expect("it is well");
        let until_us = world.now_us + 3_000_000;
        running(&mut world.nodes[leader]).stopped_until_us = until_us;
        world.until(until_us + 100_000, |_| false);
        assert!(become_well(&mut world), "the cluster stands still");
    }
}

#[test]
fn a_leader_that_is_none_any_more_gives_no_answers() {
    assert_eq!(told(None, a_leader_is_stopped_and_goes_on), None);
    above::set(Some(above::Mutant::AnswersUnconfirmed));
    let says = told(None, a_leader_is_stopped_and_goes_on).unwrap_or_default();
    above::set(None);
    assert!(says.contains("is answered by"), "{says:?}");
}
