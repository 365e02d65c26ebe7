//! Who uses the cluster: clients that create, change and delete topics, and read. Of each topic name one thing is asked
//! at a time, so that what the cluster must answer is known; a name of which it is not is not used any more.

use super::check::acknowledged::Acknowledged;
use super::world::{World, running};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{
    AlterOp, ApiError, Command, ConfigResource, MorePartitions, NewTopic, Reply, SettingChange, TopicRef,
};
use ringlog_machine::control_plane::control::Token;
use ringlog_machine::control_plane::control::{QuorumRequest, QuorumResponse};

const NAMES: usize = 16;
const IN_FLIGHT_MAX: usize = 40;

/// What clients know of a topic name.
#[derive(Clone, Debug)]
pub struct Name {
    pub name: String,
    /// How many partitions the topic has; none where there is no such topic.
    pub partitions: Option<i32>,
    /// Something is under way.
    pub is_busy: bool,
}

/// What is asked of a topic name.
#[derive(Clone, Copy, Debug)]
pub enum Wish {
    Create {
        partitions: i32,
    },
    /// As if, changing nothing.
    Probe,
    Delete,
    Grow {
        to: i32,
    },
    Set,
}

/// Why an operation was started on a node.
#[derive(Clone, Debug)]
pub enum Purpose {
    Client {
        name: String,
        wish: Wish,
    },
    Ids,
    /// A read, or a description of the quorum, that must include this entry.
    Read {
        before: u64,
    },
    AddVoter,
}

impl World {
    pub fn serving(&self) -> Vec<usize> {
        (0..self.nodes.len())
            .filter(|at| self.nodes[*at].process.as_ref().is_some_and(|process| self.serves(process)))
            .collect()
    }

    pub fn client(&mut self) {
        let up = self.serving();
        if up.is_empty() || (!self.is_calm && self.rng.percent(self.style.idle_percent)) {
            return;
        }
        if self.rng.percent(15) {
            let at = self.rng.pick(&up);
            if self.rng.percent(85) {
                return self.read(at);
            }
            let before = self.acknowledged.newest();
            return self.request_quorum(at, QuorumRequest::Describe, Purpose::Read { before });
        }
        // Commands come in anywhere, many of them where they are decided.
        let leaders: Vec<usize> = up.iter().copied().filter(|at| self.leads(*at)).collect();
        let at = if leaders.is_empty() || self.rng.percent(60) {
            self.rng.pick(&up)
        } else {
            self.rng.pick(&leaders)
        };
        for _ in 0..self.rng.between(1, 3) {
            self.ask_something(at);
        }
        self.act(at);
    }

    /// Begins a read that must see all that is acknowledged by now.
    pub fn read(&mut self, at: usize) {
        let token = self.open(at, Purpose::Read { before: self.acknowledged.newest() });
        let (node, now_ms) = running(&mut self.nodes[at]).input(self.now_us);
        node.read(now_ms, token);
        self.act(at);
    }

    pub fn request_quorum(&mut self, at: usize, request: QuorumRequest, purpose: Purpose) {
        let token = self.open(at, purpose);
        let (node, now_ms) = running(&mut self.nodes[at]).input(self.now_us);
        node.request_quorum(now_ms, token, request, now_ms + 1_000);
        self.act(at);
    }

    fn submit(&mut self, at: usize, command: Command, purpose: Purpose) {
        let (token, timeout_ms) = (self.open(at, purpose), self.rng.pick(&[100, 1_000, 8_000]));
        let process = running(&mut self.nodes[at]);
        let deadline_ms = process.latest_ms + timeout_ms;
        let (node, now_ms) = process.input(self.now_us);
        node.submit(now_ms, token, command, deadline_ms);
    }

    fn open(&mut self, at: usize, purpose: Purpose) -> Token {
        self.last_token += 1;
        running(&mut self.nodes[at]).pending.insert(Token(self.last_token), purpose);
        Token(self.last_token)
    }

    fn close(&mut self, at: usize, token: Token) -> Purpose {
        running(&mut self.nodes[at]).pending.remove(&token).expect("a token comes back once")
    }

    pub fn read_completed(&mut self, at: usize, token: Token, is_current: bool) {
        let Purpose::Read { before } = self.close(at, token) else { panic!("{token:?} is not a read") };
        if is_current {
            Acknowledged::read(before, running(&mut self.nodes[at]).control().applied_index());
        }
        self.counts.note(if is_current { "reads answered" } else { "reads lost" });
    }

    pub fn quorum_completed(&mut self, at: usize, token: Token, result: Result<QuorumResponse, ErrorCode>) {
        match (self.close(at, token), result) {
            (Purpose::Read { before }, Ok(QuorumResponse::Described(state))) => {
                Acknowledged::read(before, state.commit);
                self.counts.note("quorums described");
            }
            (Purpose::AddVoter, Ok(QuorumResponse::Changed(result))) => {
                self.counts.add("voters added by request", u64::from(result.is_ok()));
            }
            (_, Err(ErrorCode::REQUEST_TIMED_OUT)) => {}
            (purpose, result) => panic!("{purpose:?} ends in {result:?}"),
        }
    }

    pub fn command_completed(&mut self, at: usize, token: Token, result: Result<Reply, ErrorCode>) {
        let purpose = self.close(at, token);
        let process = running(&mut self.nodes[at]);
        let (sequence, had_shards) = process.resolved.remove(&token).expect("it was resolved first");
        match &result {
            Ok(_) if matches!(purpose, Purpose::Client { wish: Wish::Probe, .. }) => {}
            Ok(reply) => {
                let incarnation = process.endpoint.config.incarnation;
                let index = self.acknowledged.command(process.me.node, incarnation, sequence, reply);
                let is_visible = process.shards.iter().all(|image| image.offset() >= Some(index as i64));
                assert!(is_visible || !had_shards, "entry {index} is acknowledged before every shard has it");
                self.counts.note("commands acknowledged");
            }
            Err(code) => assert_eq!(*code, ErrorCode::REQUEST_TIMED_OUT, "{purpose:?} fails"),
        }
        if let Purpose::Client { name, wish } = purpose {
            self.client_hears(&name, wish, result.as_ref().ok());
        }
    }

    /// Asks questions whose answers are known, and changes nothing.
    pub fn probe(&mut self, at: usize) {
        for _ in 0..4 {
            if let Some(which) = self.idle_name() {
                self.ask_for(at, which, Wish::Probe);
            }
        }
        self.act(at);
    }

    fn ask_something(&mut self, at: usize) {
        let process = running(&mut self.nodes[at]);
        if process.pending.len() >= IN_FLIGHT_MAX {
            return;
        }
        if self.rng.percent(20) {
            return self.submit(at, Command::AllocateProducerIds, Purpose::Ids);
        }
        let Some(which) = self.idle_name() else { return };
        let partitions = self.names[which].partitions;
        let wish = match (self.rng.below(100), partitions) {
            (0..15, _) => Wish::Probe,
            (15..25, _) | (_, None) => Wish::Create { partitions: self.rng.between(1, 6) as i32 },
            (25..55, _) => Wish::Delete,
            (55..70, Some(partitions)) if partitions < 12 => Wish::Grow { to: partitions + 1 },
            _ => Wish::Set,
        };
        self.ask_for(at, which, wish);
    }

    fn idle_name(&mut self) -> Option<usize> {
        while self.names.len() < NAMES {
            self.next_id += 1;
            let name = format!("topic-{}", self.next_id);
            self.names.push(Name { name, partitions: None, is_busy: false });
        }
        let idle: Vec<usize> = (0..NAMES).filter(|which| !self.names[*which].is_busy).collect();
        (!idle.is_empty()).then(|| self.rng.pick(&idle))
    }

    fn ask_for(&mut self, at: usize, which: usize, wish: Wish) {
        let name = self.names[which].name.clone();
        let new = |partitions| NewTopic {
            name: name.clone(),
            partitions,
            replication_factor: 1.max(self.style.voters.min(3)) as i16,
            ..NewTopic::default()
        };
        let command = match wish {
            Wish::Create { partitions } => {
                Command::CreateTopics { topics: vec![new(partitions)], validate_only: false }
            }
            Wish::Probe => Command::CreateTopics { topics: vec![new(1)], validate_only: true },
            Wish::Delete => {
                Command::DeleteTopics { topics: vec![TopicRef { name: Some(name.clone()), id: None }] }
            }
            Wish::Grow { to } => Command::CreatePartitions {
                topics: vec![MorePartitions { name: name.clone(), count: to, assignments: None }],
                validate_only: false,
            },
            Wish::Set => {
                let value = Some(self.rng.between(1_000, 9_000_000).to_string());
                let change = SettingChange { name: "retention.ms".into(), op: AlterOp::Set, value };
                let resources = vec![(ConfigResource::Topic(name.clone()), vec![change])];
                Command::IncrementalAlterConfigs { resources, validate_only: false }
            }
        };
        self.names[which].is_busy = true;
        self.submit(at, command, Purpose::Client { name, wish });
    }

    /// What came of a client's command.
    fn client_hears(&mut self, name: &str, wish: Wish, reply: Option<&Reply>) {
        let Some(which) = self.names.iter().position(|known| known.name == name) else { return };
        self.names[which].is_busy = false;
        let Some(reply) = reply else {
            self.counts.note("commands given up");
            // Whether it took effect, or still will, is not known. A probe takes none.
            if !matches!(wish, Wish::Probe) {
                self.names.remove(which);
            }
            return;
        };
        let known = &mut self.names[which];
        let error = error_of(reply);
        let before = known.partitions;
        let is_as_known = match (wish, before) {
            (Wish::Create { .. } | Wish::Probe, Some(_)) => error == Some(ErrorCode::TOPIC_ALREADY_EXISTS),
            // There may be too few brokers, or none in service.
            (Wish::Create { .. } | Wish::Probe, None) => {
                error.is_none_or(|code| code == ErrorCode::INVALID_REPLICATION_FACTOR)
            }
            (_, None) => error == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
            (Wish::Grow { .. }, Some(_)) => {
                error.is_none_or(|code| code == ErrorCode::INVALID_REPLICATION_FACTOR)
            }
            (Wish::Delete | Wish::Set, Some(_)) => error.is_none(),
        };
        assert!(is_as_known, "of {name}, with {before:?} partitions, {wish:?} is answered by {reply:?}");
        if error.is_none() {
            known.partitions = match wish {
                Wish::Create { partitions } => Some(partitions),
                Wish::Delete => None,
                Wish::Grow { to } => Some(to),
                Wish::Probe | Wish::Set => before,
            };
        }
    }

    /// A process ended with commands under way: what came of them nobody knows.
    pub fn forget(&mut self, purposes: impl Iterator<Item = Purpose>) {
        for purpose in purposes {
            if let Purpose::Client { name, .. } = purpose {
                self.names.retain(|known| known.name != name);
            }
        }
    }
}

fn error_of(reply: &Reply) -> Option<ErrorCode> {
    let code = |result: Option<&ApiError>| result.map(|error| error.code);
    match reply {
        Reply::Created(results) => code(results[0].1.as_ref().err()),
        Reply::Deleted(results) => code(results[0].result.as_ref().err()),
        Reply::Partitions(results) => code(results[0].1.as_ref().err()),
        Reply::Altered(results) => code(results[0].1.as_ref().err()),
        other => panic!("no client asked for {other:?}"),
    }
}
