//! Worlds whose shards have memory for only a few idempotent producers.

use super::World;
use super::directed::{A, B, C, run_in};
use super::scenarios::NOTICED_US;
use ringlog_storage::PartitionKey;
use ringlog_storage::batch::BatchBuilder;
use ringlog_storage::compression::Codec;

pub(super) const BUDGET: &str = "ringlog.producer.state.max.bytes";
const PRODUCER_BYTES: u64 = 200;

impl World {
    /// Adds producers that write one batch each, and a budget that they exhaust.
    pub fn with_many_producers(mut self) -> World {
        let producers = self.rng.pick(&[5, 30, 100]);
        self.settings.insert(BUDGET.to_owned(), (producers * PRODUCER_BYTES).to_string());
        self
    }

    /// Sends a batch of one record, and returns whether the leader appends it.
    fn is_appended(&mut self, key: PartitionKey, timestamp: i64, producer_id: i64, sequence: i32) -> bool {
        let mut builder = BatchBuilder::new(Codec::None).producer(producer_id, 0, sequence);
        builder.push(timestamp, None, Some(b"value"), &[]);
        let (id, bytes) = (self.leader(&key).expect("the cluster has converged"), builder.build(0, -1));
        let (end, epoch) = (self.nodes[id.at].end(&key), self.record(&key).leader_epoch);
        assert!(self.produce_batch(id, key, &bytes), "an idle broker takes records");
        assert!(self.until(NOTICED_US, World::is_all_answered), "{key}: a batch gets no response");
        assert_eq!(
            (self.leader(&key), self.record(&key).leader_epoch),
            (Some(id), epoch),
            "the leader stays"
        );
        self.nodes[id.at].end(&key) > end
    }

    /// Waits for a checkpoint, and kills all brokers for a while.
    fn restart_after(&mut self, minutes: u64) {
        self.pause(7_000);
        (0..self.nodes.len()).for_each(|at| self.kill(at));
        self.pause(minutes * 60_000);
        self.start_and_settle();
    }

    /// Starts all brokers, and waits until leaderships have stopped moving.
    fn start_and_settle(&mut self) {
        self.form();
        self.pause(7_000);
        self.until_well();
    }
}

/// Runs a history with memory for three producers in each shard.
pub fn run(seed: u64, history: fn(&mut World, PartitionKey)) {
    let mut world = World::untroubled(seed);
    world.settings.insert(BUDGET.to_owned(), (3 * PRODUCER_BYTES).to_string());
    [A, B, C].into_iter().for_each(|at| world.kill(at));
    world.start_and_settle();
    run_in(world, history);
}

#[test]
fn every_history_converges() {
    (1..=3).for_each(|seed| run(seed, brokers_restart_with_a_full_budget));
}

/// The brokers restart six and twelve minutes after three producers have used up the budget.
pub fn brokers_restart_with_a_full_budget(world: &mut World, key: PartitionKey) {
    let timestamp = world.time(A).wall_ms;
    assert!(
        (1..=3).all(|id| world.is_appended(key, timestamp, id, 0)),
        "a producer within the budget is refused"
    );
    for minutes in [0, 6] {
        world.restart_after(minutes);
        assert!(!world.is_appended(key, timestamp, 4, 0), "a producer beyond the budget is accepted");
        assert!((1..=3).all(|id| !world.is_appended(key, timestamp, id, 0)), "a retry is appended");
    }
    assert!(world.is_appended(key, timestamp, 3, 1), "a known producer is refused");
    world.restart_after(6);
    assert!(world.is_appended(key, timestamp, 4, 0), "a new producer is refused for idle ones");
    let leader = world.leader(&key).expect("it has just appended");
    let replica = world.nodes[leader.at].replica(&key).expect("the leader has it");
    let known: Vec<_> = replica.store.producers(replica.ix).active().map(|it| it.producer_id).collect();
    assert_eq!(known, [3, 4], "a restart begins the ten minutes again");
}
