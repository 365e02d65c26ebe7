//! Applied appends, reloads and jobs, with a state machine that emits whatever a request lists.

use super::*;
use crate::base::topics::OFFSETS_TOPIC;
use crate::data_plane::replica::fixture::{Broker, TestHost};
use bytes::Bytes;
use ringlog_storage::store::VolumeIx;
use std::collections::VecDeque;

#[derive(Default)]
struct Scripted {
    outputs: VecDeque<Output<()>>,
    inputs: Vec<String>,
}

impl StateMachine for Scripted {
    const TOPIC: &'static str = OFFSETS_TOPIC;
    type Request = Vec<Output<()>>;
    type Reply = ();

    fn new(_: &BrokerConfig) -> Scripted {
        Scripted::default()
    }
    fn replay(&mut self, key: &[u8], _: Option<&[u8]>, _: i64, _: Option<i64>) -> Result<(), String> {
        self.inputs.push(format!("replay {}", key.escape_ascii()));
        Ok(())
    }
    fn activate(&mut self, _: Time, env: &Environment) {
        self.inputs.push(format!("active at {}", env.end_offset));
    }
    fn handle(&mut self, _: Time, _: &Environment, id: u64, outputs: Vec<Output<()>>) {
        self.outputs.extend(outputs.into_iter().chain([Output::Reply(id, ())]));
    }
    fn on_job(&mut self, _: Time, _: &Environment, output: JobOutput) {
        self.inputs.push(format!("job {}", output.downcast::<u8>().unwrap()));
    }
    fn on_appended(&mut self, _: Time, _: &Environment, id: u64, result: Result<(), ErrorCode>) {
        self.inputs.push(format!("{} {id}", result.map_or("failed", |()| "committed")));
    }
    fn on_image(&mut self, _: Time, _: &Environment, _: &Delta) {}
    fn tick(&mut self, _: Time, _: &Environment) {}
    fn next_deadline(&self) -> Option<u64> {
        None
    }
    fn poll(&mut self) -> Option<Output<()>> {
        self.outputs.pop_front()
    }
    fn snapshot(&self, _: Time) -> Option<Vec<StateRecord>> {
        None
    }
    fn resign(&mut self, _: ErrorCode) {}
    fn reject(_: &Vec<Output<()>>, _: ErrorCode) {}
    fn bypasses_snapshot(_: &Vec<Output<()>>) -> bool {
        true
    }
    fn check(&self) {}
}

struct Harness {
    broker: Broker,
    runtime: CoordinatorRuntime<Scripted, TestHost>,
    jobs: Vec<Job>,
}

impl Harness {
    fn new() -> Harness {
        let mut broker = Broker::new();
        broker.create(OFFSETS_TOPIC, &[1]);
        let mut harness =
            Harness { broker, runtime: CoordinatorRuntime::new(SnapshotPolicy::DEFAULT), jobs: Vec::new() };
        assert_eq!(harness.settle(), ["active at 0"]);
        harness
    }

    fn emit(&mut self, outputs: Vec<Output<()>>) {
        self.runtime.handle(self.broker.now, &mut self.broker.manager, 0, (), outputs);
    }

    /// Does everything except jobs, and returns the inputs of the current state machine.
    fn settle(&mut self) -> &[String] {
        loop {
            self.broker.settle();
            let Broker { now, manager, .. } = &mut self.broker;
            if let Some((ix, event)) = manager.next_coordinator_event() {
                self.runtime.on_event(*now, manager, ix, event);
                continue;
            }
            match (self.runtime.poll(), self.runtime.next_deadline()) {
                (Some(CoordinatorEffect::Load(id)), _) => {
                    while let LoadStep::Continue = self.runtime.load_step(*now, manager, id) {}
                }
                (Some(CoordinatorEffect::Job(job)), _) => self.jobs.push(job),
                (Some(_), _) => {}
                (None, Some(due_ms)) => {
                    now.monotonic_ns = due_ms * 1_000_000;
                    self.runtime.tick(*now, manager);
                }
                (None, None) => break,
            }
        }
        self.runtime.check(self.broker.manager.table());
        &self.runtime.machine_of(self.broker.manager.table(), 0).unwrap().inputs
    }

    fn finish_job(&mut self) {
        self.settle();
        assert_eq!(self.jobs.len(), 1, "one job runs at a time");
        self.runtime.on_job(self.broker.now, &mut self.broker.manager, self.jobs.remove(0).run());
    }
}

fn records(key: &'static str) -> Vec<StateRecord> {
    vec![StateRecord { key: Bytes::from(key), value: None, timestamp_ms: 1 }]
}

fn job(number: u8) -> Output<()> {
    Output::Job(Work::new(move || number))
}

#[test]
fn only_an_applied_append_may_use_the_reserve_of_a_full_disk() {
    let mut harness = Harness::new();
    harness.broker.manager.host().full.set(Some(VolumeIx::FIRST));
    harness.emit(vec![Output::Append(1, records("a")), Output::AppendApplied(2, records("b"))]);
    assert_eq!(harness.settle(), ["active at 0", "failed 1", "committed 2"]);
}

#[test]
fn a_reload_waits_for_earlier_appends_and_drops_later_ones() {
    let mut harness = Harness::new();
    let (earlier, later) = (Output::AppendApplied(1, records("a")), Output::AppendApplied(2, records("b")));
    harness.emit(vec![earlier, Output::Reload, later, Output::Reload]);
    assert_eq!(harness.runtime.next_deadline(), None);
    assert_eq!(harness.settle(), ["replay a", "active at 1"]);
}

#[test]
fn jobs_run_in_order_and_report_only_to_their_own_state_machine() {
    let mut harness = Harness::new();
    harness.emit(vec![job(1), Output::Reload]);
    harness.settle();
    harness.emit(vec![job(2), job(3)]);
    (0..3).for_each(|_| harness.finish_job());
    assert_eq!(harness.settle(), ["active at 0", "job 2", "job 3"]);
}
