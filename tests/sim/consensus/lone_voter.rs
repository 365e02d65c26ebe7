//! The only voter has addresses to join. It founds a cluster with fresh learners, and later starts on an empty disk while each
//! of them is down or unreachable. It must not found another one.

use super::world::{Style, World};
use super::wrong_directory::become_well;
use crate::counts::Counts;
use crate::disk::{SimDisk, Survives};
use crate::rng::Rng;
use crate::seeds::{self, Simulated};
use ringlog_machine::control_plane::consensus::formation::{LOOK_AROUND_MS, LookAround};

pub(super) struct LoneVoter;

impl Simulated for LoneVoter {
    const SEEDS: u64 = 10;
    const SHORT: u64 = 4;
    const EXPECTED: &'static [&'static str] = &["commands acknowledged"];
    const REPEAT: &'static str =
        "RINGLOG_SIM_TRACE=1 cargo test --profile sim -p ringlog-sim consensus::lone_voter";

    fn run(seed: u64, counts: &mut Counts) -> u64 {
        let mut rng = Rng::new(seed);
        let learners = rng.pick(&[1, 2]);
        let style =
            Style { voters: 1, learners, faults_us: 0, operator_us: 20_000, ..Style::large(&mut rng) };
        let mut world = World::of(rng, style);
        world.is_calm = true;
        world.nodes[0].look_around = Some(LookAround::default());
        become_well(&mut world);

        for at in 1..world.nodes.len() {
            match world.rng.percent(50) {
                true => world.kill(at, Survives::Percent(50)),
                false => world.net.cut_link(0, at as i32),
            }
        }
        let original = restart_on(&mut world, None);
        let outage_us = world.rng.between(LOOK_AROUND_MS + 500, 2 * LOOK_AROUND_MS) * 1_000;
        world.until(world.now_us + outage_us, |_| false);

        // No other disk has the only vote.
        restart_on(&mut world, Some(original));
        world.net.mend();
        world.run(counts)
    }
}

/// Restarts the voter on another disk, by default an empty one. Returns the disk that it had.
fn restart_on(world: &mut World, disk: Option<SimDisk>) -> SimDisk {
    world.kill(0, Survives::Written);
    let disk = disk.unwrap_or_else(|| SimDisk::new(world.rng.fork()));
    let node = &mut world.nodes[0];
    (node.look_around, node.start_at_us) = (Some(LookAround::default()), Some(world.now_us + 20_000));
    std::mem::replace(&mut node.disk, disk)
}

#[test]
fn a_lone_voter_founds_only_once() {
    seeds::run_all::<LoneVoter>();
}
