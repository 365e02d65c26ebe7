//! Instances write to a model of a transactional, compacted partition. They are killed, their requests and responses are
//! lost or late, and they read from deposed leaders. Aliases and overriding metadata change meanwhile. `RINGLOG_SIM_SEEDS` sets the number of runs.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use uuid::Uuid;

use super::register;
use crate::command::Command;
use crate::follower::{End, Fault, Fetched, Follower};
use crate::record::{Key, Record, Setting};
use crate::settings;
use crate::state::{LATEST, State};
use crate::write::{Call, Write};
use ringlog_tests::rng::Rng;

const INSTANCES: usize = 3;
const STEPS: usize = 1_200;

/// A safeguard that a run goes without.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Removed {
    Nothing,
    Fence,
    AppendCheck,
    HighestId,
    Reload,
    AliasCheck,
}

#[derive(Default)]
struct Partition {
    /// The offsets below the last stable one. Markers and aborted records are `None`.
    stable: BTreeMap<i64, Option<Record>>,
    stable_end: i64,
    open: Vec<Record>,
    epoch: u32,
    /// The result of all committed records, without compaction.
    truth: State,
    /// Every id that was ever committed, with its schema and metadata.
    ids: BTreeMap<i64, Value>,
    violation: Option<String>,
}

impl Partition {
    fn end_transaction(&mut self, commits: bool) {
        let records = std::mem::take(&mut self.open);
        let marker = (!records.is_empty()).then_some(None);
        for record in records.into_iter().map(|record| commits.then_some(record)).chain(marker) {
            if let Some(record) = &record {
                self.check(record);
                self.truth.apply(self.stable_end, 0, record);
            }
            self.stable.insert(self.stable_end, record);
            self.stable_end += 1;
        }
    }

    fn check(&mut self, (key, value): &Record) {
        let (Some(Key::Schema(subject, number)), Some(value)) = (Key::decode(key), value) else { return };
        let value: Value = serde_json::from_slice(value).unwrap();
        let id = value["id"].as_i64().unwrap();
        if *self.ids.entry(id).or_insert_with(|| content(&value)) != content(&value) {
            self.violation = Some(format!("id {id} was assigned twice"));
        }
        if self.truth.version(&subject, number, true).is_ok_and(|it| i64::from(it.id) != id) {
            self.violation = Some(format!("version {number} of {subject} has changed its id"));
        }
        if settings::resolve(&self.truth, &subject) != subject {
            self.violation = Some(format!("the alias {subject} was written instead of its target"));
        }
        let owner = &settings::effective(&self.truth, Setting::Config, &subject)["overrideMetadata"]["properties"]
            ["owner"];
        if value["deleted"] == false && !owner.is_null() && value["metadata"]["properties"]["owner"] != *owner
        {
            self.violation = Some(format!("version {number} of {subject} lacks the overriding metadata"));
        }
    }

    /// Keeps the last record of each key. Tombstones expire at once.
    fn compact(&mut self, removed: Removed) {
        let last: BTreeMap<_, _> =
            self.stable.iter().filter_map(|(at, it)| Some((it.clone()?.0, *at))).collect();
        let is_dropped =
            |key: &[u8]| removed == Removed::HighestId && matches!(Key::decode(key), Some(Key::HighestId(_)));
        self.stable
            .retain(|at, it| matches!(it, Some((key, Some(_))) if last[key] == *at && !is_dropped(key)));
    }

    fn fetch(&self, from: i64, count: i64, removed: Removed) -> Fetched {
        let next_offset = self.stable_end.min(from + count);
        let range = self.stable.range(from..next_offset);
        let has_gap = (range.clone().count() as i64) < next_offset - from && removed != Removed::Reload;
        let records = range.filter_map(|(at, it)| Some((*at, 0, it.clone()?))).collect();
        Fetched { records, from, next_offset, superseded_below: has_gap.then_some(self.stable_end) }
    }

    fn call(&mut self, call: Call, epoch: &mut u32, removed: Removed) -> Result<i64, Fault> {
        let offset = self.stable_end + self.open.len() as i64;
        match call {
            Call::Begin => {
                self.end_transaction(false);
                self.epoch += 1;
                *epoch = self.epoch;
            }
            _ if *epoch != self.epoch && removed != Removed::Fence => return Err(lost()),
            Call::Append(records) => self.open.extend(records),
            _ => self.end_transaction(true),
        }
        Ok(offset)
    }
}

fn content(version: &Value) -> Value {
    json!([version["schema"], version["metadata"]])
}

fn lost() -> Fault {
    Fault::Transient(String::new())
}

#[derive(Default)]
struct Instance {
    follower: Follower,
    epoch: u32,
    /// Whether it reads from a deposed leader, which has no new records.
    is_stale: bool,
    write: Option<(Write, Call)>,
}

struct World {
    rng: Rng,
    removed: Removed,
    partition: Partition,
    /// Requests that have timed out and are still on their way.
    late: Vec<(Call, u32)>,
    acknowledged: usize,
}

impl World {
    /// `known` is the instance's state, which may be outdated.
    fn command(&mut self, known: &State) -> Command {
        let (name, is_heads) = (format!("s{}", self.rng.below(2)), self.rng.below(2) == 0);
        let (subject, is_permanent) = (settings::resolve(known, &name), is_heads);
        let metadata = json!({"properties": {"owner": self.rng.below(2).to_string()}});
        let configure = |scope: &str, request| Command::SetConfig { scope: scope.to_owned(), request };
        let command = match self.rng.below(18) {
            0 => return configure("s0", json!({"alias": is_heads.then_some("s1")})),
            1 => return configure("", json!({"overrideMetadata": is_heads.then_some(metadata)})),
            2 => register(&subject, &json!({"metadata": metadata})),
            3..6 => Command::DeleteVersion { subject: subject.clone(), number: LATEST, is_permanent },
            6..12 => Command::DeleteSubject { subject: subject.clone(), is_permanent },
            _ => register(
                &subject,
                &json!({"schema": format!(r#"{{"type":"int","doc":"{}"}}"#, self.rng.below(12))}),
            ),
        };
        match self.removed {
            Removed::AliasCheck => command,
            _ => Command::Resolved { name, subject, command: Box::new(command) },
        }
    }

    fn read(&mut self, Instance { follower, is_stale, .. }: &mut Instance) -> Result<i64, Fault> {
        let offset = if *is_stale { follower.position() } else { self.partition.stable_end };
        let end = Some(End { topic_id: Uuid::max(), offset });
        if follower.is_at(end)? {
            return Ok(0);
        }
        while let Some(from) = follower.next_fetch(end)? {
            if self.rng.below(40) == 0 {
                follower.interrupted();
                return Err(lost());
            }
            follower.fetched(&self.partition.fetch(from, 1 + self.rng.below(60) as i64, self.removed));
        }
        let listed = |state: &State| {
            state.with_prefix("").map(|it| (it.key(), it.id, it.is_deleted)).collect::<Vec<_>>()
        };
        if !*is_stale && listed(follower.state()) != listed(&self.partition.truth) {
            self.partition.violation = Some("a state has diverged".to_owned());
        }
        Ok(0)
    }

    fn step(&mut self, instance: &mut Instance) {
        let (mut write, call) = instance
            .write
            .take()
            .unwrap_or_else(|| (Write::new(self.command(instance.follower.state())), Call::Read));
        let result = match (call, self.rng.below(20)) {
            (Call::Respond(reply), _) => return self.check_reply(&reply.unwrap_or_default()),
            (Call::Read, _) => self.read(instance),
            (Call::BackOff(_) | Call::Wait, _) => Ok(0),
            (call, 0) => {
                self.late.push((call, instance.epoch));
                Err(lost())
            }
            (call, 1) => {
                self.partition.call(call, &mut instance.epoch.clone(), self.removed).and(Err(lost()))
            }
            (call, _) => self.partition.call(call, &mut instance.epoch, self.removed),
        };
        let result = result
            .map(|it| if self.removed == Removed::AppendCheck { instance.follower.position() } else { it });
        let call = write.advance(&instance.follower, result);
        instance.write = Some((write, call));
    }

    fn check_reply(&mut self, reply: &Value) {
        let Some(id) = reply["id"].as_i64() else { return };
        self.acknowledged += 1;
        if self.partition.ids.get(&id) != Some(&content(reply)) {
            self.partition.violation = Some(format!("id {id} was acknowledged but not committed"));
        }
    }
}

/// Returns the number of acknowledged registrations.
fn run(seed: u64, removed: Removed) -> Result<usize, String> {
    let mut world = World {
        rng: Rng::new(seed),
        removed,
        partition: Partition::default(),
        late: Vec::new(),
        acknowledged: 0,
    };
    let (mut instances, mut running) = (<[Instance; INSTANCES]>::default(), 0);
    for step in 0..STEPS {
        let instance = &mut instances[running];
        match world.rng.below(100) {
            0 => *instance = Instance::default(),
            1..3 => world.partition.compact(removed),
            3..6 => {
                if let Some((call, mut epoch)) = world.late.pop() {
                    let _ = world.partition.call(call, &mut epoch, removed);
                }
            }
            6..16 => {
                instance.is_stale = world.rng.below(5) == 0;
                running = world.rng.below(INSTANCES);
            }
            _ => world.step(instance),
        }
        if let Some(violation) = world.partition.violation {
            return Err(format!("seed {seed}, step {step}: {violation}"));
        }
    }
    Ok(world.acknowledged)
}

#[test]
fn no_id_is_assigned_twice_changed_or_lost() {
    let seeds = std::env::var("RINGLOG_SIM_SEEDS").map_or(40, |text| text.parse().unwrap());
    let acknowledged: usize = (0..seeds).map(|seed| run(seed, Removed::Nothing).unwrap()).sum();
    assert!(acknowledged as u64 > 10 * seeds, "only {acknowledged} registrations");
}

#[test]
fn each_removed_safeguard_is_caught() {
    for removed in
        [Removed::Fence, Removed::AppendCheck, Removed::HighestId, Removed::Reload, Removed::AliasCheck]
    {
        assert!((0..100).any(|seed| run(seed, removed).is_err()), "{removed:?}");
    }
}

#[test]
fn a_deletion_whose_commit_response_is_lost_happens_once() {
    let (mut partition, mut follower, mut epoch) = (Partition::default(), Follower::default(), 0);
    let mut run = |command| {
        let (mut write, mut call) = (Write::new(command), Call::Read);
        loop {
            let result = match call {
                Call::Respond(reply) => return reply.unwrap(),
                Call::Commit => partition.call(call, &mut epoch, Removed::Nothing).and(Err(lost())),
                Call::Begin | Call::Append(_) => partition.call(call, &mut epoch, Removed::Nothing),
                _ => Ok(0),
            };
            follower.fetched(&partition.fetch(follower.position(), 100, Removed::Nothing));
            call = write.advance(&follower, result);
        }
    };
    for text in ["\"int\"", "\"long\""] {
        run(register("s", &json!({"schema": text})));
    }
    assert_eq!(
        run(Command::DeleteVersion { subject: "s".to_owned(), number: LATEST, is_permanent: false }),
        2
    );
    assert_eq!(partition.truth.versions("s", false).count(), 1);
}
