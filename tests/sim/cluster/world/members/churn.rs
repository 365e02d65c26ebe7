//! Members start, change their subscriptions, leave and crash. A consumer application changes its protocol now and then, so
//! that restarts migrate its group and roll it back.

use super::classic::{self, Classic};
use super::heartbeat::{self, Heartbeats};
use super::member::{Client, Member, Protocol, Subscription};
use super::network::Caller;
use super::{DEAD_LETTER_TOPIC, GROUPS, MemberEvent, World};
use ringlog_machine::cluster::config::groups::DEAD_LETTERS_ENABLE;
use ringlog_machine::coordinators::membership::{GroupRequest, GroupType};
use ringlog_storage::PartitionKey;

/// The most running members of a group.
pub(super) const SLOTS: u64 = 4;
/// A consumer in this slot is a static member.
const STATIC_SLOT: u64 = 3;

impl World {
    pub(super) fn churn(&mut self) {
        if self.is_calm {
            return;
        }
        let pause_us = self.rng.between(1_000, self.members.churn_every_us);
        self.schedule(pause_us, MemberEvent::Churn);
        let (group, slot) = (self.rng.pick(&self.members.active), self.rng.below(SLOTS));
        if self.rng.percent(20) {
            self.check_replay(group);
        }
        if self.members.groups[group].reset.is_some() {
            return;
        }
        let is_share = GROUPS[group].1 == GroupType::Share;
        if is_share {
            self.check_start_offsets(group);
        }
        match (self.rng.below(100), self.members.in_slot(group, slot)) {
            (0..40, _) if GROUPS[group].1 == GroupType::Streams => self.change_application(),
            (0..10, _) => self.change_topics(),
            (10..14, _) if is_share => self.reset_at_random(group),
            (14..17, _) if is_share && self.commands.is_empty() => {
                let value = self.rng.pick(&["true", "true", "false"]);
                self.set_option(DEAD_LETTER_TOPIC, DEAD_LETTERS_ENABLE, value);
            }
            (choice, _) if choice < 13 => self.restart_as_classic(group),
            (choice, _) if choice < 24 => self.members.groups[group].is_classic ^= true,
            (_, None) => self.start_member(group, slot),
            (24..40, Some(number)) => {
                let topics = self.some_topics();
                self.subscribe(number, topics);
            }
            (40..50, Some(number)) => self.stop_member(number),
            (50..80, Some(number)) => {
                self.stop_member(number);
                self.start_member(group, slot);
            }
            _ => {}
        }
    }

    /// If all members leave, the group becomes a classic one, and the next restart migrates it again.
    fn restart_as_classic(&mut self, group: usize) {
        self.stop_members(group);
        self.members.groups[group].is_classic = true;
        (0..STATIC_SLOT).for_each(|slot| self.start_member(group, slot));
    }

    fn change_topics(&mut self) {
        let key = self.rng.pick(&self.keys);
        if !self.is_internal(&key) {
            self.administer(key);
        }
    }

    pub(super) fn consumable_keys(&self) -> Vec<PartitionKey> {
        self.keys.iter().copied().filter(|key| !self.is_internal(key)).collect()
    }

    pub(super) fn consumable_topics(&self) -> Vec<String> {
        self.consumable_keys()
            .iter()
            .filter(|key| key.partition == 0)
            .map(|key| self.topic_name(key))
            .collect()
    }

    /// Most topics, and one that does not exist yet.
    fn some_topics(&mut self) -> Vec<String> {
        let mut topics = self.consumable_topics();
        topics.retain(|_| self.rng.percent(80));
        topics.push(format!("topic-{}", self.topics + 1));
        topics
    }

    pub(super) fn subscribe(&mut self, number: u64, topics: Vec<String>) {
        let client = self.members.clients.get_mut(&number).expect("the member is running");
        client.member.subscription = Subscription { topics, has_pattern: false };
        match &mut client.protocol {
            Protocol::Classic(classic) => classic.on_subscribed(),
            Protocol::Heartbeats(heartbeats) => heartbeats.on_subscribed(),
        }
    }

    pub(super) fn start_member(&mut self, group: usize, slot: u64) {
        // The protocol cannot tell a stopped instance's late join from a new one, which fences the successor.
        if slot == STATIC_SLOT && self.has_static_request(group) {
            return;
        }
        let (number, is_consumer) = (self.next_id(), GROUPS[group].1 == GroupType::Consumer);
        let is_share = GROUPS[group].1 == GroupType::Share;
        let is_classic = is_consumer && self.members.groups[group].is_classic;
        let has_pattern = is_consumer && !is_classic && self.rng.percent(25);
        let topics = if has_pattern && self.rng.percent(70) { Vec::new() } else { self.some_topics() };
        // A process has several threads, and the static member moves between processes.
        let process = (GROUPS[group].1 == GroupType::Streams).then(|| self.rng.below(3));
        let member = Member {
            group,
            slot,
            id: if is_classic { String::new() } else { number.to_string() },
            process,
            instance_id: (!is_share && slot == STATIC_SLOT).then(|| "static".to_owned()),
            subscription: Subscription { topics, has_pattern },
            ..Member::default()
        };
        let protocol = match is_classic {
            true => Protocol::Classic(Classic::new(self.rng.percent(50))),
            false => {
                Protocol::Heartbeats(Heartbeats::new(self.rng.pick(&[None, Some("uniform"), Some("range")])))
            }
        };
        if is_classic && slot == STATIC_SLOT {
            // A classic instance replaces its predecessor at once.
            self.members.crashed.retain(|other| (other.group, other.slot) != (group, slot));
        }
        self.log(|| format!("client {number} starts: {member:?}, {protocol:?}"));
        self.park_client(number, Client { member, protocol, ticket: number }, 1_000);
        if is_share {
            self.start_sessions(number, group);
        }
    }

    fn stop_member(&mut self, number: u64) {
        let Client { mut member, protocol, .. } =
            self.members.clients.remove(&number).expect("the member is running");
        let (group, is_crash) = (member.group, self.rng.percent(12));
        self.log(|| format!("client {number} stops; crash: {is_crash}"));
        if GROUPS[group].1 == GroupType::Share {
            self.stop_sessions(number, group, is_crash);
        }
        let leave: Option<GroupRequest> = match protocol {
            Protocol::Classic(_) => classic::leave(&member).map(Into::into),
            Protocol::Heartbeats(_) => Some(heartbeat::leave(&member, self.rng.percent(60)).into()),
        };
        let Some(leave) = leave else { return };
        if is_crash {
            self.members.crashed.push(member);
        } else if let Some(id) = self.find_coordinator(&mut member) {
            self.send_to_group(id, group, Caller::Detached, leave);
        }
    }

    pub(super) fn stop_members(&mut self, group: usize) {
        for slot in 0..SLOTS {
            self.members.in_slot(group, slot).into_iter().for_each(|number| self.stop_member(number));
        }
    }
}
