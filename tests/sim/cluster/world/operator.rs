//! The operator of an elastic cluster, and the faults that are aimed at moves in progress.

use super::elastic::{MANUAL_TOPIC, RESIZED_TOPIC};
use super::wires::pair;
use super::{Event, Proposer, World};
use crate::disk::Survives;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::balancing::BrokerMode;
use ringlog_machine::cluster::metadata::{Command, TopicRef};
use ringlog_machine::control_plane::balance::{Change, Query, Response};
use ringlog_machine::control_plane::control::Token;
use ringlog_storage::PartitionKey;

const TIMEOUT_MS: u64 = 1_000;
const ATTEMPTS: usize = 3;

#[derive(Clone, Debug)]
pub(super) enum Request {
    Query(Query),
    Change(Change),
}

impl World {
    /// Sends a request through any broker. Returns `None` if it is refused or gets no response.
    pub(super) fn request(&mut self, request: &Request) -> Option<Response> {
        for _ in 0..ATTEMPTS {
            let mut brokers = self.present();
            brokers.retain(|at| self.is_awake(*at) && !self.nodes[*at].shards().is_empty());
            let at = *self.some_of(&brokers, 1).first()? as usize;
            (self.elastic.request, self.elastic.response) = (Some(self.submit_request(at, request)), None);
            self.pump_control(at);
            self.until_every(0, TIMEOUT_MS * 1_000, |world| world.elastic.response.is_some());
            let response = self.elastic.response.take();
            self.log(|| format!("the operator sends {request:?} to broker {at}, and gets {response:?}"));
            let retriable = [
                ErrorCode::NOT_CONTROLLER,
                ErrorCode::REQUEST_TIMED_OUT,
                ErrorCode::THROTTLING_QUOTA_EXCEEDED,
            ];
            match response {
                Some(Ok(response)) => return Some(response),
                Some(Err(error)) if !retriable.contains(&error.code) => {
                    self.elastic.counts.note("requests refused");
                    return None;
                }
                _ => _ = self.until(200_000, |_| false),
            }
        }
        None
    }

    fn submit_request(&mut self, at: usize, request: &Request) -> Token {
        let query = match request.clone() {
            Request::Change(change) => {
                return self.propose(at, Proposer::Operator, Command::AlterBalance(change), TIMEOUT_MS);
            }
            Request::Query(query) => query,
        };
        let (token, now_ms) = (Token(self.next_id()), self.time(at).ms());
        self.nodes[at].control.node().query_balance(now_ms, token, query, now_ms + TIMEOUT_MS);
        token
    }

    pub(super) fn change(&mut self, change: Change) {
        self.request(&Request::Change(change));
    }

    /// Does one thing: to several brokers in a large cluster. A fault may hit one of the moves that follow.
    pub(super) fn operate(&mut self) {
        let (action, brokers) = (self.rng.below(100), self.rng.between(1, 1 + self.nodes.len() as u64 / 20));
        match action {
            0..70 => (0..brokers).for_each(|_| self.operate_on_broker(action)),
            70..78 => {
                let factor = self.rng.between(1, 3) as usize;
                self.change(Change::SetReplicationFactor { topic: RESIZED_TOPIC.to_owned(), factor });
            }
            78..86 => self.assign_by_hand(),
            86..92 => {
                let include_manual = self.rng.percent(20);
                self.elastic.checker.is_manual_released |= include_manual;
                self.change(Change::Rebalance { include_manual });
            }
            92..94 => {
                for at in self.present() {
                    let percent = self.rng.between(76, 88);
                    self.fill_disk(at, percent);
                }
            }
            _ => self.replace_topic(),
        }
        if self.rng.percent(60) {
            self.disturb_a_move();
        }
    }

    fn operate_on_broker(&mut self, action: u64) {
        let (mut registered, mut absent): (Vec<usize>, Vec<usize>) = (Vec::new(), Vec::new());
        for at in 0..self.nodes.len() {
            registered.extend(self.image.broker(at as i32).map(|_| at));
            absent.extend(self.nodes[at].is_absent.then_some(at));
        }
        let at = self.rng.pick(&registered);
        let (node, force) = (at as i32, self.rng.percent(70));
        match action {
            _ if !absent.is_empty() && (action < 20 || self.present().len() < 3) => {
                let at = self.rng.pick(&absent);
                self.bring_in(at);
            }
            0..36 => self.change(Change::Decommission { node, force }),
            36..46 => self.kill_for_good(at),
            46..54 => self.change(Change::Maintenance { node, force }),
            54..60 => {
                let is_inactive = |at: &&usize| self.image.broker_mode(**at as i32) != BrokerMode::Active;
                let node = registered.iter().find(is_inactive).map_or(node, |at| *at as i32);
                self.change(Change::Recommission { node });
            }
            _ => {
                self.elastic.counts.note("disks filled");
                let percent = self.rng.pick(&[82, 90, 100]);
                self.fill_disk(at, percent);
            }
        }
    }

    /// Starts a new broker, a dead one, or one that was retired.
    pub(super) fn bring_in(&mut self, at: usize) {
        if std::mem::take(&mut self.nodes[at].is_absent) {
            let is_retired = self.image.broker(at as i32).is_none() && self.nodes[at].run > 0;
            self.elastic.counts.add("brokers joined", u64::from(self.nodes[at].run == 0));
            self.elastic.counts.add("retired brokers started again", u64::from(is_retired));
            self.start(at);
        }
    }

    fn kill_for_good(&mut self, at: usize) {
        if !self.nodes[at].is_absent && self.present().len() > 2 {
            self.log(|| format!("broker {at} dies"));
            self.elastic.counts.note("brokers that died");
            self.nodes[at].is_absent = true;
            self.crash(at, Survives::Percent(50));
        }
    }

    /// Stops every draining broker that `cluster decommission` would report as done.
    pub(super) fn stop_drained(&mut self) {
        for at in self.present() {
            let id = at as i32;
            let is_done = self.image.broker_mode(id) == BrokerMode::Draining
                && self.image.load(id).replicas == 0
                && !self.elastic.members.is_voter(id);
            let is_serving = self.is_registered(at) && self.image.is_unfenced(id) && self.is_awake(at);
            if is_done && is_serving && !self.nodes[at].is_stopping() {
                self.nodes[at].is_absent = true;
                self.shut_down(at, 0);
            }
        }
    }

    fn assign_by_hand(&mut self) {
        let topic = self.rng.pick(&[MANUAL_TOPIC, "plain"]).to_owned();
        let partition = self.rng.below(4) as i32;
        let factor = self.image.topic_named(&topic).expect("it is never deleted").replication_factor();
        let replicas = self.some_of(&self.present(), factor);
        self.change(Change::Move { topic, partition, replicas, force: true });
    }

    /// Deletes the last additional topic, which may be moving, and creates the next.
    fn replace_topic(&mut self) {
        let name = Some(format!("topic-{}", self.topics));
        self.command(Command::DeleteTopics { topics: vec![TopicRef { id: None, name }] });
        self.create_topic();
    }

    /// Waits for a copy. Then fails its source, its target, their link or the controller, or cancels it.
    fn disturb_a_move(&mut self) {
        let copy = |world: &World, key: &PartitionKey| {
            let record = world.record(key);
            let target = record.adding.iter().find(|id| !record.isr.contains(id))?;
            Some((*key, record.leader? as usize, *target as usize))
        };
        self.until(2_000_000, |world| world.keys.iter().any(|key| copy(world, key).is_some()));
        let copies: Vec<_> = self.keys.iter().filter_map(|key| copy(self, key)).collect();
        if copies.is_empty() {
            return;
        }
        let (key, source, target) = self.rng.pick(&copies);
        let controller = *self.controllers.values().next_back().expect("the cluster has formed");
        let (at, count) = match self.rng.below(10) {
            0..2 => (source, "moves whose source failed"),
            2..5 => (target, "moves whose target failed"),
            5..7 => (controller, "moves whose controller failed"),
            7 => {
                self.cut.insert(pair(source, target));
                return self.elastic.counts.note("moves whose link was cut");
            }
            _ => {
                let topic = self.rng.percent(50).then(|| self.topic_name(&key));
                let partition = topic.as_ref().map(|_| key.partition);
                return self.change(Change::Cancel { topic, partition });
            }
        };
        self.elastic.counts.note(count);
        match self.rng.below(5) {
            0 => self.kill_for_good(at),
            1 => self.nodes[at].is_cut_off = true,
            _ => {
                let back_us = self.rng.pick(&[10_000, 1_000_000, 2_500_000]);
                self.crash(at, Survives::Percent(50));
                self.after(back_us, Event::Start(at));
            }
        }
    }
}
