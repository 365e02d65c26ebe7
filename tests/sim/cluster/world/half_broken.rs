//! One broker or link is half alive for good. A majority with a complete replica can talk, so it must serve.
//!
//! Within [`DEADLINE_MS`] the cause is named and every partition acknowledges again. From then on no leader changes.

use super::wires::LinkFault;
use super::{Promise, ShardEvent, ShardId, World};
use crate::counts::Counts;
use crate::rng::Rng;
use ringlog_machine::base::io::RunningReads;
use ringlog_machine::cluster::metadata::Command;
use ringlog_machine::cluster::metadata::degraded::Symptom;

const DEADLINE_MS: u64 = 10_000;
/// Longer than a first probation.
const WATCHED_MS: u64 = 13_000;
const WRITE_INTERVAL_MS: u64 = 100;
const LOSS: LinkFault = LinkFault::Loses(15);

/// The kinds of fault, and then what they must cause.
pub const EXPECTED: &[&str] = &[
    "brokers that lose large packets",
    "brokers that lose some packets",
    "single lossy links",
    "brokers without the controller",
    "brokers without any peer",
    "leaders whose reads hang",
    "two slow brokers in turn",
    "reads that hung",
];
const KINDS: u64 = 7;

/// The reads that wait for a hung drive.
#[derive(Default)]
pub struct HungReads {
    running: RunningReads,
    waiting: Vec<(ShardId, ShardEvent)>,
}

impl HungReads {
    pub(super) fn is_hung(&self, now_us: u64) -> bool {
        self.running.hung_from_ms().is_some_and(|ms| now_us >= 1_000 * ms)
    }
}

pub fn run(seed: u64, counts: &mut Counts) -> u64 {
    let mut rng = Rng::new(seed);
    let (brokers, sick) = (rng.pick(&[3, 3, 5]), rng.index(3));
    let mut world = World::with_nodes(rng, brokers, brokers - 3..brokers).promising(Promise::Copies);
    world.form();
    world.create_on_first_three("topic", 3);
    world.run_load(1_000, |_| {});
    world.until_well();
    let kind = (seed % KINDS) as usize;
    world.counts.note(EXPECTED[kind]);
    world.log(|| format!("{}: broker {sick}", EXPECTED[kind]));
    match kind {
        0 => world.break_links(sick, LinkFault::DropsLarge),
        1 => world.break_links(sick, LOSS),
        2 => world.break_one_link(sick),
        3 => world.cut_from_controller(sick),
        4 => world.cut_from_all(sick),
        5 => world.hang_reads(sick),
        _ => world.slow_down_in_turn(sick),
    }
    world.is_calm = true;
    world.mend();
    world.until_well();
    world.compare();
    world.finish(counts)
}

impl World {
    fn run_load(&mut self, ms: u64, each_second: impl Fn(&mut World)) {
        for elapsed_ms in (0..ms).step_by(WRITE_INTERVAL_MS as usize) {
            if elapsed_ms.is_multiple_of(1_000) {
                each_second(self);
            }
            self.write_everywhere();
            self.pause(WRITE_INTERVAL_MS);
        }
    }

    /// Each degraded broker, and whether it is demoted.
    fn degraded(&self) -> Vec<(usize, Symptom, bool)> {
        let degraded = self.image.health().degraded().iter();
        degraded.map(|(subject, it)| (subject.node as usize, it.symptom, it.is_demoted)).collect()
    }

    /// Every partition acknowledges records in each of these seconds, and keeps its leader.
    fn check_steady(&mut self, ms: u64, each_second: impl Fn(&mut World) + Copy) {
        let state = |world: &World| -> Vec<_> {
            let of = |key| (world.record(key).leader_epoch, world.history.acknowledged(key).len());
            world.keys.iter().map(of).collect()
        };
        for _ in 0..ms / 2_000 {
            let before = state(self);
            self.run_load(2_000, each_second);
            for (before, after) in before.into_iter().zip(state(self)) {
                assert_eq!(before.0, after.0, "a leader changes: {:?}", self.degraded());
                assert!(after.1 > before.1, "a partition does not serve: {}", self.ails());
            }
        }
    }

    fn break_links(&mut self, sick: usize, fault: LinkFault) {
        let (outgoing, incoming) = self.rng.pick(&[(true, true), (true, false), (false, true)]);
        for peer in (0..3).filter(|peer| *peer != sick) {
            self.nodes[sick].link_faults.extend(outgoing.then_some((peer, fault)));
            self.nodes[peer].link_faults.extend(incoming.then_some((sick, fault)));
        }
        self.run_load(DEADLINE_MS, |_| {});
        assert!(self.degraded().contains(&(sick, Symptom::PacketLoss, true)), "{:?}", self.degraded());
        assert_eq!(self.image.load(sick as i32).leaders, 0);
        self.check_steady(WATCHED_MS, |_| {});
    }

    fn break_one_link(&mut self, from: usize) {
        let to = (from + 1) % 3;
        self.nodes[from].link_faults.insert(to, LOSS);
        self.check_steady(DEADLINE_MS, |_| {});
        assert_eq!(self.degraded(), [from.min(to), from.max(to)].map(|at| (at, Symptom::LossyLink, false)));
    }

    /// The broker learns its successors from its peers.
    fn cut_from_controller(&mut self, sick: usize) {
        let controller = *self.controllers.values().next_back().expect("the cluster has formed");
        let sick = if sick == controller { (sick + 1) % 3 } else { sick };
        self.cut_control.extend([(sick, controller), (controller, sick)]);
        self.run_load(3_000, |_| {});
        for image in self.nodes[sick].shards().iter().map(|shard| shard.manager().image()) {
            assert_eq!(image.load(sick as i32).leaders, 0, "a deposed leader does not learn it");
        }
        self.check_steady(6_000, |_| {});
    }

    /// The broker stops taking records by itself.
    fn cut_from_all(&mut self, sick: usize) {
        let led: Vec<_> =
            self.keys.iter().copied().filter(|it| self.record(it).leader == Some(sick as i32)).collect();
        self.nodes[sick].is_cut_off = true;
        (0..3).filter(|peer| *peer != sick).for_each(|peer| self.silence(sick, peer));
        self.cut.extend((0..3).map(|peer| super::wires::pair(sick, peer)));
        let ends = [4_000, 500].map(|ms| {
            for _ in 0..ms / WRITE_INTERVAL_MS {
                led.iter().for_each(|key| self.write_to(self.shard_with(sick, key).expect("it runs"), *key));
                self.pause(WRITE_INTERVAL_MS);
            }
            led.iter().map(|key| self.nodes[sick].end(key)).collect::<Vec<_>>()
        });
        assert_eq!(ends[0], ends[1], "a deposed leader takes records");
        self.check_steady(4_000, |_| {});
    }

    pub(super) fn hang_read(&mut self, id: ShardId, read: ShardEvent) {
        let reads = self.nodes[id.at].hung_reads.as_mut().expect("the drive hangs");
        reads.running.begin(self.now_us / 1_000);
        reads.waiting.push((id, read));
    }

    /// After a restart, an append first reads the last block of its log, unless that is still in the WAL.
    fn hang_reads(&mut self, sick: usize) {
        self.run_load(3_000, |_| {});
        self.until_well();
        self.shut_down(sick, 10_000);
        self.pause(2_000);
        self.until_well();
        self.command(Command::ElectLeaders { unclean: false, partitions: None });
        self.await_commands();
        self.nodes[sick].hung_reads = Some(HungReads::default());
        self.run_load(DEADLINE_MS, |_| {});
        self.check_steady(4_000, |_| {});
        for (id, read) in self.nodes[sick].hung_reads.take().expect("it was set above").waiting {
            self.counts.note("reads that hung");
            self.on_shard(id, 0, read);
        }
    }

    /// The second does not wait for the probation of the first, which has relapsed.
    fn slow_down_in_turn(&mut self, first: usize) {
        let second = (first + 1) % 3;
        let pause = |at: usize| {
            move |world: &mut World| {
                world.freeze(at, 200_000);
                world.nodes[at].control.paused_ms += 200;
            }
        };
        self.run_load(6_000, pause(first));
        self.run_load(15_000, |_| {});
        self.run_load(6_000, pause(first));
        assert_eq!(self.degraded(), [(first, Symptom::ProcessPauses, true)]);
        self.run_load(12_000, |_| {});
        self.run_load(5_000, pause(second));
        assert!(self.degraded().contains(&(second, Symptom::ProcessPauses, true)), "{:?}", self.degraded());
    }
}
