//! A node moves back and forth between two data directories while brokers crash and links break. All checks of the control
//! plane hold throughout, and the node ends up in its old role.

use super::world::{CALM_US, Style, World};
use crate::counts::Counts;
use crate::disk::Survives;
use crate::rng::Rng;
use crate::seeds::{self, Simulated};
use ringlog_machine::control_plane::consensus::Peer;

struct WrongDirectory;

impl Simulated for WrongDirectory {
    const SEEDS: u64 = 20;
    const SHORT: u64 = 10;
    const ENOUGH: u64 = 100;
    const EXPECTED: &'static [&'static str] = &["voters removed", "voters promoted"];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim consensus::wrong_directory";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut rng = Rng::new(seed);
        let (voters, learners) = (rng.pick(&[3, 3, 5]), rng.pick(&[0, 1]));
        let style = Style { voters, learners, faults_us: 0, operator_us: 20_000, ..Style::large(&mut rng) };
        let mut world = World::of(rng, style);
        world.is_calm = true;
        become_well(&mut world);

        let at = world.rng.index(world.nodes.len());
        let mut spare = (world.nodes[at].disk.clone(), peer(&world, at).expect("all nodes run"));
        world.wipe(at);
        for _ in 0..world.rng.pick(&[1, 1, 2, 3]) {
            trouble(&mut world);
            let is_running = world.until(world.now_us + CALM_US, |world| peer(world, at).is_some());
            assert!(is_running, "node {at} does not start");
            let current = peer(&world, at).expect("it runs");
            world.kill(at, Survives::Written);
            let (disk, directory) = spare;
            spare = (std::mem::replace(&mut world.nodes[at].disk, disk), current);
            world.nodes[at].start_at_us = Some(world.now_us + 20_000);
            (world.replaced, world.newcomer) = (Some(at as i32), Some(at as i32));
            world.wish_for(directory);
        }
        trouble(&mut world);
        world.run(counts)
    }
}

fn peer(world: &World, at: usize) -> Option<Peer> {
    world.nodes[at].process.as_ref().map(|process| process.me)
}

pub(super) fn become_well(world: &mut World) {
    let before = world.acknowledged.number();
    assert!(world.until(world.now_us + CALM_US, |world| world.is_well(before)), "the cluster does not form");
}

/// Lets a random time pass, so that a replacement is interrupted at any step or completes.
fn trouble(world: &mut World) {
    for _ in 0..world.rng.between(1, 6) {
        let (one, other) = (world.rng.index(world.nodes.len()), world.rng.index(world.nodes.len()));
        match world.rng.below(5) {
            0 => world.crash(one, Survives::Percent(50)),
            1 => world.prove_gone(),
            2 => world.net.cut_link(one as i32, other as i32),
            _ => {}
        }
        let deadline = world.now_us + world.rng.between(20, 500) * 1_000;
        world.until(deadline, |_| false);
    }
    world.net.mend();
}

#[test]
fn a_replaced_directory_comes_back() {
    seeds::run_all::<WrongDirectory>();
}
