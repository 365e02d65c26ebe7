//! A coordinator with an in-memory log. After every input its invariants are checked, and replay must equal its state.

mod consumers;
mod downgrade;
mod failures;
mod migration;
mod offsets;
mod records;
mod streams;
mod topologies;

use super::*;
use crate::base::error::ErrorCode;
use crate::base::levels::{LEVEL_MAX, METADATA_LEVEL};
use crate::base::time::Time;
use crate::cluster::metadata::{Delta, Image, Partition, Record};
use crate::coordinators::coordinator::{Environment, Output, StateMachine, Work};
use crate::coordinators::group::{
    CommitPartition, CommitRequest, CommitTopic, NO_TOPIC_ID, Reply, Request, StateRecord,
};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use uuid::Uuid;

/// The id of the topic `t`, which has two partitions.
const TOPIC: Uuid = Uuid::from_u128(9);
const INTERVAL_MS: u64 = 1_000;
const SESSION_MS: u64 = 45_000;

struct Lab {
    machine: GroupCoordinator,
    env: Environment,
    now_ms: u64,
    /// Compacted: only the last record of each key.
    log: BTreeMap<bytes::Bytes, StateRecord>,
    appends: VecDeque<(u64, Vec<StateRecord>)>,
    jobs: VecDeque<Work>,
    holds_appends: bool,
    holds_jobs: bool,
    replies: BTreeMap<u64, GroupReply>,
    last_token: u64,
    limits: Vec<&'static str>,
    needs_reload: bool,
}

impl Lab {
    fn new() -> Lab {
        let env = Environment::fixture(Arc::default());
        let mut lab = Lab {
            machine: GroupCoordinator::new(&env.config),
            env,
            now_ms: 1_000_000,
            log: BTreeMap::new(),
            appends: VecDeque::new(),
            jobs: VecDeque::new(),
            holds_appends: false,
            holds_jobs: false,
            replies: BTreeMap::new(),
            last_token: 0,
            limits: Vec::new(),
            needs_reload: false,
        };
        lab.apply([Record::Feature { name: METADATA_LEVEL.to_owned(), level: LEVEL_MAX }]);
        lab.create_topic(TOPIC, "t", 2);
        lab.fail_over();
        lab
    }

    fn now(&self) -> Time {
        Time { monotonic_ns: self.now_ms * 1_000_000, wall_ms: self.now_ms as i64 }
    }

    fn configure(&mut self, name: &str, value: &str) {
        let settings = [(name.to_owned(), value.to_owned())].into();
        self.env.config = Rc::new(self.env.image.resolve_broker_config(1, &settings));
    }

    fn apply(&mut self, records: impl IntoIterator<Item = Record>) {
        let mut image = Image::clone(&self.env.image);
        records.into_iter().for_each(|record| image.apply_record(&record));
        let delta = Delta::between(&self.env.image, &image);
        self.env.image = Arc::new(image);
        self.machine.on_image(self.now(), &self.env, &delta);
        self.run();
    }

    fn create_topic(&mut self, id: Uuid, name: &str, partitions: i32) {
        self.apply([Record::Topic { id, name: name.to_owned() }]);
        self.extend_topic(id, 0..partitions);
    }

    fn extend_topic(&mut self, topic: Uuid, indexes: std::ops::Range<i32>) {
        self.apply(indexes.map(|index| Record::Partition { topic, index, partition: Partition::default() }));
    }

    /// Replays in descending key order, which puts members before their groups.
    fn replayed(&self) -> GroupCoordinator {
        let mut machine = GroupCoordinator::new(&self.env.config);
        for record in self.log.values().rev() {
            machine.replay(&record.key, record.value.as_deref(), record.timestamp_ms, None).unwrap();
        }
        machine
    }

    fn fail_over(&mut self) {
        (self.appends, self.jobs) = Default::default();
        self.machine = self.replayed();
        self.machine.activate(self.now(), &self.env);
        self.run();
    }

    fn run(&mut self) {
        loop {
            if let Some(output) = self.machine.poll() {
                self.carry_out(output);
            } else if !self.holds_appends
                && let Some((id, records)) = self.appends.pop_front()
            {
                self.log.extend(records.into_iter().map(|record| (record.key.clone(), record)));
                self.machine.on_appended(self.now(), &self.env, id, Ok(()));
            } else if !self.holds_jobs
                && let Some(work) = self.jobs.pop_front()
            {
                self.machine.on_job(self.now(), &self.env, work.run());
            } else {
                break;
            }
        }
        self.machine.check();
        if self.machine.is_settled() {
            assert_eq!(self.machine.membership_records(), self.replayed().membership_records());
        }
    }

    fn carry_out(&mut self, output: Output<GroupReply>) {
        match output {
            Output::Append(id, records) | Output::AppendApplied(id, records) => {
                self.appends.push_back((id, records))
            }
            Output::Reply(token, reply) => assert!(self.replies.insert(token, reply).is_none()),
            Output::Job(work) => self.jobs.push_back(work),
            Output::LimitReached(limit, _) => self.limits.push(limit),
            Output::Reload => self.needs_reload = true,
            _ => unreachable!("these tests use neither transactions nor calls"),
        }
    }

    fn release(&mut self) {
        (self.holds_appends, self.holds_jobs) = (false, false);
        self.run();
    }

    fn wait(&mut self, ms: u64) {
        self.now_ms += ms;
        if self.machine.next_deadline().is_some_and(|due_ms| due_ms <= self.now_ms) {
            self.machine.tick(self.now(), &self.env);
        }
        self.run();
    }

    fn submit(&mut self, request: impl Into<GroupRequest>) {
        self.last_token += 1;
        self.machine.handle(self.now(), &self.env, self.last_token, request.into());
    }

    fn send(&mut self, request: impl Into<GroupRequest>) -> u64 {
        self.submit(request);
        self.run();
        self.last_token
    }

    fn plain(&mut self, request: impl Into<GroupRequest>) -> Reply {
        let token = self.send(request);
        let Some(GroupReply::Plain(reply)) = self.replies.remove(&token) else { panic!("no classic reply") };
        reply
    }

    fn result(&mut self, token: u64) -> Result<HeartbeatReply, ErrorCode> {
        let Some(GroupReply::Heartbeat(result)) = self.replies.remove(&token) else { panic!("no reply") };
        result.map_err(|error| error.code)
    }

    fn heartbeat(&mut self, heartbeat: Heartbeat) -> Result<HeartbeatReply, ErrorCode> {
        let token = self.send(heartbeat);
        self.result(token)
    }

    fn group(&self) -> Description {
        self.machine.describe("g").unwrap()
    }

    fn member(&self, id: &str) -> MemberDescription {
        self.group().members.into_iter().find(|member| member.member_id == id).unwrap()
    }

    /// The heartbeat of a member that consumes exactly its assignment.
    fn report(&self, id: &str) -> Heartbeat {
        let (member, group_type) = (self.member(id), self.machine.summary("g").unwrap().group_type.unwrap());
        if let Some(fields) = member.streams {
            return streams::holding(id, member.member_epoch, fields.assignment);
        }
        Heartbeat { group_type, owned: Some(member.assignment), ..beat(id, member.member_epoch) }
    }

    /// Lets all members with the new protocols reconcile. Returns the number of partitions of every member.
    fn settle(&mut self) -> Vec<usize> {
        for _ in 0..5 {
            self.wait(INTERVAL_MS);
            for member in self.group().members.iter().filter(|member| !member.is_classic) {
                self.heartbeat(self.report(&member.member_id)).unwrap();
            }
        }
        self.group().members.iter().map(|member| member.assignment.len()).collect()
    }

    fn start(&mut self, join: Heartbeat) -> Vec<usize> {
        self.heartbeat(join).unwrap();
        self.settle()
    }

    fn commit(&mut self, member_id: &str, generation: i32, partition: i32) -> ErrorCode {
        let partitions = vec![CommitPartition { partition, offset: 7, leader_epoch: -1, metadata: None }];
        let commit = CommitRequest {
            group: "g".to_owned(),
            generation,
            member_id: member_id.to_owned(),
            instance_id: None,
            retention_ms: -1,
            supports_group_id_not_found: true,
            topics: vec![CommitTopic { name: "t".to_owned(), topic_id: NO_TOPIC_ID, partitions }],
        };
        let Reply::Commit(reply) = self.plain(Request::Commit(commit)) else { unreachable!() };
        reply.topics[0].partitions[0].1
    }

    fn has_offsets(&self) -> bool {
        self.machine.durable_offsets("g").next().is_some()
    }

    fn is_log_empty(&self) -> bool {
        self.log.values().all(|record| record.value.is_none())
    }
}

fn partitions(indexes: &[i32]) -> Partitions {
    indexes.iter().map(|index| (TOPIC, *index)).collect()
}

fn beat(id: &str, member_epoch: i32) -> Heartbeat {
    Heartbeat { group: "g".to_owned(), member_id: id.to_owned(), member_epoch, ..Heartbeat::default() }
}

fn join(id: &str) -> Heartbeat {
    let (topics, owned) = (Some(vec!["t".to_owned()]), Some(Partitions::default()));
    Heartbeat { topics, owned, rebalance_timeout_ms: Some(20_000), ..beat(id, JOIN_EPOCH) }
}

fn share_join(id: &str) -> Heartbeat {
    Heartbeat { group_type: GroupType::Share, topics: join(id).topics, ..beat(id, JOIN_EPOCH) }
}

fn pattern_join(id: &str, pattern: &str) -> Heartbeat {
    Heartbeat { topics: None, pattern: Some(pattern.to_owned()), ..join(id) }
}

fn as_static(heartbeat: Heartbeat) -> Heartbeat {
    Heartbeat { instance_id: Some("i".to_owned()), ..heartbeat }
}
