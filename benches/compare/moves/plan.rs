//! Times the planner on the image of a large cluster, before and after a broker joins.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_machine::base::capacity::Capacity;
use ringlog_machine::cluster::config::Settings;
use ringlog_machine::cluster::metadata::{
    Batch, Command, Context, Endpoint, Image, NewTopic, Registration, Reports, decide, supported_features,
};
use ringlog_machine::control_plane::balance::{PlanSummary, Situation, plan};
use ringlog_platform::clock::monotonic_ns;
use uuid::Uuid;

use crate::Outcome;
use crate::process::seconds_since;
use crate::run::Turn;
use crate::scale::Scale;

pub const ROW: &str = "plan";
pub const RACKS: i32 = 10;
pub const PARTITIONS_PER_TOPIC: i32 = 50;

/// The numbers of brokers and partitions.
pub fn size(scale: &Scale) -> (i32, i32) {
    if scale.is_full { (100, 100_000) } else { (20, 1_000) }
}

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    if cfg!(debug_assertions) && turn.setup.scale.is_full {
        turn.skip(ROW, "this build is not optimized");
        return Ok(());
    }
    let (brokers, partitions) = size(&turn.setup.scale);
    let mut cluster = Cluster::default();
    (1..=brokers).for_each(|id| cluster.register(id));
    for number in 0..partitions / PARTITIONS_PER_TOPIC {
        let (name, partitions) = (format!("topic{number}"), PARTITIONS_PER_TOPIC);
        let topic = NewTopic { name, partitions, replication_factor: 3, ..NewTopic::default() };
        cluster.run(&Command::CreateTopics { topics: vec![topic], validate_only: false });
    }
    if cluster.image.partition_count() != partitions as usize {
        return Err(format!("only {} partitions were created", cluster.image.partition_count()).into());
    }
    let (ms, planned) = cluster.plan();
    turn.record(ROW, "balanced_ms", ms);
    turn.record(ROW, "balanced_steps", planned.step_count as f64);
    cluster.register(brokers + 1);
    let (ms, planned) = cluster.plan();
    turn.record(ROW, "joined_ms", ms);
    turn.record(ROW, "joined_moved", planned.replicas_moved as f64);
    turn.record(ROW, "joined_least", f64::from(3 * partitions / (brokers + 1)));
    Ok(())
}

#[derive(Default)]
struct Cluster {
    image: Image,
    last_id: u128,
}

impl Cluster {
    fn run(&mut self, command: &Command) {
        let mut new_id = || {
            self.last_id += 1;
            Uuid::from_u128(self.last_id << 32)
        };
        let (settings, reports, voters) = (Settings::new(), Reports::default(), BTreeSet::new());
        let mut context = Context {
            node_id: 1,
            settings: &settings,
            reports: &reports,
            voters: &voters,
            new_id: &mut new_id,
        };
        let records = decide(&self.image, &mut context, command).records;
        let base = self.image.offset();
        self.image.replay(&Batch { offset: base.map_or(0, |base| base + 1), base, timestamp_ms: 0, records });
    }

    fn register(&mut self, id: i32) {
        self.run(&Command::RegisterBroker(Registration {
            id,
            cluster_id: None,
            directory: Uuid::from_u128(1_000 + id as u128),
            incarnation: Uuid::from_u128(2_000 + id as u128),
            start: 1,
            endpoints: vec![Endpoint { listener: "PLAINTEXT".into(), host: "127.0.0.1".into(), port: 9092 }],
            rack: Some(format!("rack{}", id % RACKS)),
            features: supported_features().into(),
            capacity: Capacity::default(),
            lost: Vec::new(),
            unsynced: Vec::new(),
            clean: true,
            unfenced: true,
            directories: Vec::new(),
            unverified: Vec::new(),
        }));
    }

    /// Returns the milliseconds that a plan took, and the plan.
    fn plan(&self) -> (f64, PlanSummary) {
        let (situation, began_ns) = (Situation::of(Arc::new(self.image.clone())), monotonic_ns());
        let planned = plan(&situation);
        (seconds_since(began_ns) * 1e3, planned.summary())
    }
}
