//! Mirrors a cluster during the faults of both sides, and cuts over during those of one.

use super::{Host, TURN_MS};
use crate::cluster::world::transactions::OUTPUT_TOPIC;
use crate::cluster::world::{Event, World};
use crate::counts::Counts;
use ringlog_machine::base::topics::is_internal;
use ringlog_machine::cluster::metadata::{Command, TopicRef};
use ringlog_machine::data_plane::import::request::Phase;
use ringlog_transfer::migrate::{Cutover, CutoverReport, Mirror, Options, Verify};

/// What a run of these worlds meets.
pub const EXPECTED: &[&str] = &[
    "records migrated",
    "mirrors halted",
    "cutovers resumed",
    "calls that failed",
    "commands killed",
    "commands paused",
    "imports that failed",
    "imports of fenced runs",
    "imported logs compacted",
];

pub fn run(seed: u64, counts: &mut Counts) -> u64 {
    let mut host = Host::with_source(seed, World::new(seed).transactional());
    // A mirror measures `delete.retention.ms` with its own clock.
    host.source.nodes.iter_mut().for_each(|node| node.pace = 1_000);
    let retention_ms = host.rng.pick(&["1500", "1000000"]);
    host.source.settings.insert("log.cleaner.delete.retention.ms".to_owned(), retention_ms.to_owned());
    host.source.set_up();
    host.source.create_input_topic();
    host.destination.set_up_destination();
    host.mirror_during_faults();
    host.cut_over_during_faults();
    host.finish_migration();
    host.finish(counts)
}

impl Host {
    fn migrate_options(&mut self) -> Options {
        let fetch_bytes = self.rng.pick(&[4 << 10, 32 << 10]);
        let memory_bytes = fetch_bytes * self.rng.pick(&[4, 16]);
        Options {
            fetch_bytes,
            memory_bytes,
            refresh_ms: 200,
            quiet_ms: 200,
            wait_ms: 2_000,
            ..Options::default()
        }
    }

    pub(super) fn start_mirror(&mut self, recopy: bool) -> u64 {
        let options = Options { recopy, ..self.migrate_options() };
        self.start(Mirror::new(options))
    }

    pub(super) fn start_cutover(&mut self) -> u64 {
        self.counts.add("cutovers resumed", u64::from(self.has_phase(|phase| phase != Phase::Copying)));
        let options = self.migrate_options();
        self.start(Cutover::new(options))
    }

    fn has_phase(&self, is_it: fn(Phase) -> bool) -> bool {
        let image = &self.destination.image;
        image.topics().filter_map(|topic| image.import(topic.id)).any(|state| is_it(state.phase))
    }

    fn is_halted(&self) -> bool {
        let image = &self.destination.image;
        image.topics().filter_map(|topic| image.import(topic.id)).any(|state| state.halted.is_some())
    }

    pub(super) fn is_caught_up(&self) -> bool {
        let (source, destination) = (&self.source, &self.destination);
        source.keys.iter().filter(|key| !is_internal(&source.topic_name(key))).all(|key| {
            let topic = destination.image.topic_id(&source.topic_name(key));
            let copy =
                destination.keys.iter().find(|it| Some(it.topic) == topic && it.partition == key.partition);
            copy.is_some_and(|copy| {
                destination.nodes.iter().any(|node| node.end(copy) == source.led(key).end())
            })
        })
    }

    fn mirror_during_faults(&mut self) {
        self.source.start_clients_and_faults();
        self.start_destination_faults();
        self.start_call_faults();
        let (mut id, first_turn) = (0, self.rng.pick(&[0, 60]));
        for turn in 0..self.rng.between(2_000, 4_000) / TURN_MS {
            if turn >= first_turn && self.disturb(id, 50) {
                let recopy = self.rng.percent(50);
                id = self.start_mirror(recopy);
            }
            self.commit_end_of(OUTPUT_TOPIC);
            self.move_an_importing_partition();
            self.wait(TURN_MS);
        }
        self.source.transactions.workers.clear();
        self.source.calm();
        self.destination.mend();
        self.until(|host| host.source.is_well());
        self.source.check_transactions();
    }

    fn cut_over_during_faults(&mut self) {
        self.delete_orphans();
        if self.rng.percent(50) {
            self.end_destination_faults();
            self.source.queue.retain(|_, event| !matches!(event, Event::Client));
            self.source.is_calm = false;
            self.source.after(self.rng.below(500_000), Event::Fault);
        }
        self.start_mirror(true);
        let mut id = 0;
        for _ in 0..2_000 / TURN_MS {
            if self.has_phase(|phase| phase == Phase::Open) {
                break;
            }
            if self.disturb(id, if self.has_phase(|phase| phase != Phase::Copying) { 3 } else { 100 }) {
                id = self.start_cutover();
            }
            self.wait(TURN_MS);
        }
        self.kill_all();
        self.end_call_faults();
        self.end_destination_faults();
        self.source.is_calm = true;
        self.source.end_faults();
        self.until(|host| {
            !host.is_in_transit(|_| true) && host.destination.is_idle() && host.source.is_idle()
        });
        self.delete_orphans();
    }

    /// A cutover refuses the copies of deleted topics.
    fn delete_orphans(&mut self) {
        let copies = self.destination.image.topics_by_name().into_iter();
        let orphans = copies.filter(|topic| self.source.image.topic_id(&topic.name).is_none());
        let topics = orphans.map(|topic| TopicRef { id: Some(topic.id), name: None }).collect();
        self.destination.command(Command::DeleteTopics { topics });
    }

    fn check_cutover(&mut self, report: &CutoverReport) {
        assert_eq!(report.problems, [], "no records were left behind");
        self.until(|host| host.source.is_well());
        let has_late_markers = self.destination.check_migrated(&self.source);
        let options = self.migrate_options();
        let problem = self
            .run(Verify::new(options))
            .into_iter()
            .filter_map(|topic| topic.problem)
            .find(|problem| !(has_late_markers && problem.0.starts_with("records were left behind")));
        assert_eq!(problem, None, "an exact copy fails its check");
    }

    /// Without faults, the operator needs at most one attempt to find the halted topics, and one to copy them again.
    pub(super) fn finish_migration(&mut self) {
        let mut failures = Vec::new();
        while failures.len() < 2 {
            self.counts.add("mirrors halted", u64::from(self.is_halted()));
            self.kill_all();
            if !self.has_phase(|phase| phase >= Phase::Sealed) {
                self.start_mirror(true);
                self.wait(500);
            }
            let id = self.start_cutover();
            match self.join::<CutoverReport>(id) {
                Ok(report) => return self.check_cutover(&report),
                Err(failure) => failures.push(failure),
            }
        }
        panic!("the cutover fails without faults: {failures:?}");
    }
}
