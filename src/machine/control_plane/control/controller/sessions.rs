//! Who is alive, as the leader sees it. Heartbeats are not in the log: a new leader gives every registered broker a
//! whole session, or what is left of it where it was heard of before, and what it concludes becomes commands like any
//! others, fenced by the broker's epoch. No safety rule rests on this: a session that ends too early costs a broker its
//! place for a while, one that ends too late costs time.

use crate::cluster::metadata::balancing::StoredMode;
use crate::cluster::metadata::mutant::{self, Mutant};
use crate::cluster::metadata::{Broker, BrokerState, Command, Image, Partition, Reports};
use crate::control_plane::balance::BrokerLoad;
use crate::control_plane::control::broker::heartbeat::{HeartbeatRequest, HeartbeatResponse, Wants};
use crate::control_plane::control::broker::lifecycle::REST_MS;
use ringlog_storage::PartitionKey;
use std::collections::{BTreeMap, BTreeSet};

/// A broker that is further behind than this (entries of the metadata log) does not go into service yet; one that is in
/// service is not made a leader where another can be.
pub const BEHIND_MAX: i64 = 1_000;
/// For so long no proof that a broker is gone counts, only the end of its session, after one that was wrong.
const MISTAKEN_MS: u64 = 60_000;
/// Of a session, the part in which a heartbeat may arrive that was sent before its process went.
const LATE_PART: u64 = 4;
/// Of a session, the part that a new leader gives everybody: who is there hears of it and answers in less.
const LEAST_PART: u64 = 2;
/// Of a session, the part after which it is looked again at the latest, whether one ends or not.
const LOOK_PART: u64 = 4;
/// Of a session, the part without a look by which this process knows that it stood still.
const STILL_PART: u64 = 2;

const _: () = assert!(STILL_PART < LOOK_PART, "who looks in time did not stand still");

/// What was asked of the log on a broker's behalf and has not shown there yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Asked {
    Fence,
    Unfence,
    Stop,
}

struct Session {
    epoch: i64,
    heard_ms: u64,
    ends_ms: u64,
    /// The offset that the broker must hold to be unfenced: that of its registration or its last fencing, or a later one.
    required: i64,
    /// What the broker holds, as it said last; -1 before it did.
    offset: i64,
    /// Whether its disk hangs, as it said last...
    disk_hangs: bool,
    /// ... and what it carries.
    load: Option<BrokerLoad>,
    /// When it last wanted to rest because its disk hangs.
    stalled_ms: Option<u64>,
    /// What was asked for it, and until when it is not asked again.
    asked: Option<(Asked, u64)>,
    /// The image's offset when it was first seen on its way out.
    left: Option<i64>,
    /// When there was proof that its process is gone.
    gone_ms: Option<u64>,
}

/// A broker was taken out of service because it was not heard of. Times are the monotone clock's, ms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// When it was heard of last.
    pub heard_ms: u64,
    /// When it began to count as gone.
    pub gone_ms: u64,
    /// When that was decided, and who leads its partitions.
    pub decided_ms: u64,
}

/// What is known of a node while another one leads.
#[derive(Default)]
struct Known {
    /// When Raft last heard of it.
    heard_ms: Option<u64>,
    /// The registration whose process was proven to be gone, and when.
    gone: Option<(i64, u64)>,
}

/// The sessions of all registered brokers, where this node leads.
///
/// Contract: [`heard`](Sessions::heard) and [`gone`](Sessions::gone) whoever leads, [`lead`](Sessions::lead) when the
/// controller becomes active, [`resign`](Sessions::resign) when it does not lead any more; between them
/// [`observe`](Sessions::observe) after every change of the image and [`tick`](Sessions::tick) no later than
/// [`next_deadline`](Sessions::next_deadline), always with the newest image. Commands in the caller's queue are to be
/// submitted as the controller's own.
pub(super) struct Sessions {
    session_ms: u64,
    is_leading: bool,
    /// When it was looked last whose session has ended.
    looked_ms: u64,
    sessions: BTreeMap<i32, Session>,
    /// Of whom this node heard since it last led.
    known: BTreeMap<i32, Known>,
    /// When a broker was heard of again although there had been proof that its process is gone.
    mistaken_ms: BTreeMap<i32, u64>,
    /// See [`take_failovers`](Sessions::take_failovers).
    failovers: Vec<Failover>,
}

impl Sessions {
    /// Nobody leads yet. A session without a heartbeat ends after `session_ms` (`broker.session.timeout.ms`).
    #[must_use]
    pub fn new(session_ms: u64) -> Sessions {
        assert!(session_ms > 0, "a session lasts");
        Sessions {
            session_ms,
            is_leading: false,
            looked_ms: 0,
            sessions: BTreeMap::new(),
            known: BTreeMap::new(),
            mistaken_ms: BTreeMap::new(),
            failovers: Vec::new(),
        }
    }

    /// Raft heard of a registered broker: most often of the one that leads. Where that is silent from now on, its session
    /// began here.
    pub fn heard(&mut self, now_ms: u64, id: i32) {
        if self.is_leading {
            return;
        }
        let known = self.known.entry(id).or_default();
        known.heard_ms = Some(now_ms);
        known.gone.take_if(|(_, gone_ms)| now_ms >= *gone_ms + self.session_ms / LATE_PART);
    }

    /// This node's controller is active: every registered broker gets a session.
    pub fn lead(&mut self, now_ms: u64, image: &Image) {
        let known = std::mem::take(&mut self.known);
        self.resign();
        (self.is_leading, self.looked_ms) = (true, now_ms);
        self.observe(now_ms, image);
        for (id, known) in known {
            let Some(session) = self.sessions.get_mut(&id) else { continue };
            if let Some(heard_ms) = known.heard_ms {
                session.heard_ms = heard_ms;
                session.ends_ms = (heard_ms + self.session_ms).max(now_ms + self.session_ms / LEAST_PART);
            }
            // After a session the leader of then has fenced it, or it was not gone.
            let is_news =
                |(epoch, at_ms): &(i64, u64)| *epoch == session.epoch && now_ms < at_ms + self.session_ms;
            if let Some((_, gone_ms)) = known.gone.filter(is_news) {
                (session.ends_ms, session.gone_ms) = (now_ms, Some(gone_ms));
            }
        }
    }

    /// This node does not lead any more.
    pub fn resign(&mut self) {
        self.is_leading = false;
        self.sessions.clear();
        self.mistaken_ms.clear();
    }

    /// The image has changed: who registered has a whole session, who is gone has none.
    pub fn observe(&mut self, now_ms: u64, image: &Image) {
        if !self.is_leading {
            return;
        }
        self.sessions.retain(|id, _| image.broker(*id).is_some());
        self.mistaken_ms.retain(|id, _| image.broker(*id).is_some());
        let offset = image.offset().unwrap_or(-1);
        for broker in image.brokers() {
            let known = self.sessions.get_mut(&broker.id).filter(|session| session.epoch == broker.epoch);
            if let Some(session) = known {
                if session.observe(broker, image) {
                    let (heard_ms, gone_ms) = (session.heard_ms, session.ends_ms.min(now_ms));
                    self.failovers.push(Failover { heard_ms, gone_ms, decided_ms: now_ms });
                }
                continue;
            }
            let session = Session {
                epoch: broker.epoch,
                heard_ms: now_ms,
                ends_ms: now_ms + self.session_ms,
                required: offset,
                offset: -1,
                disk_hangs: false,
                load: None,
                stalled_ms: None,
                asked: None,
                left: None,
                gone_ms: None,
            };
            self.sessions.insert(broker.id, session);
        }
    }

    /// Brokers that were taken out of service since the last call because they were not heard of: others lead what they can
    /// of their partitions.
    pub fn take_failovers(&mut self) -> Vec<Failover> {
        std::mem::take(&mut self.failovers)
    }

    /// What was heard of brokers, for those who decide.
    #[must_use]
    pub fn reports(&self, now_ms: u64, image: &Image) -> Reports {
        let those = |are: &dyn Fn(&Session) -> bool| {
            self.sessions.iter().filter(|(_, session)| are(session)).map(|(id, _)| *id).collect()
        };
        let hangs = |session: &Session| self.hangs(session, now_ms);
        let mut behind: BTreeSet<i32> =
            those(&|session| (session.offset >= 0 && session.lags(image)) || hangs(session));
        // A broker that is in maintenance or demoted also leads only as a last resort.
        let in_maintenance =
            image.stored_modes().iter().filter(|(_, mode)| **mode == StoredMode::Maintenance);
        behind.extend(in_maintenance.map(|(id, _)| *id).chain(image.health().demoted_brokers()));
        // A new process reports its disk late. Among nearly full brokers it would get every new replica until then.
        let is_crowded =
            |session: &Session| session.load.filter(|it| it.disk_bytes > 0).map(|it| it.is_crowded());
        let are_all_crowded = self.sessions.values().filter_map(is_crowded).min() == Some(true);
        Reports {
            alive: those(&|session| session.ends_ms > now_ms),
            behind,
            crowded: those(&|session| is_crowded(session).unwrap_or(are_all_crowded)),
            hanging: those(&hangs),
        }
    }

    /// Whether a broker's disk counts as hanging. After a stall it does so for one more session: brokers that stalled together
    /// do not report their recovery at the same moment, and the first to report is no better than the others.
    fn hangs(&self, session: &Session, now_ms: u64) -> bool {
        session.disk_hangs || session.stalled_ms.is_some_and(|at_ms| now_ms < at_ms + self.session_ms)
    }

    /// Whether another broker is in service with a disk that does not hang.
    fn has_healthy_but(&self, now_ms: u64, id: i32, image: &Image) -> bool {
        let mut others = self.sessions.iter().filter(|(other, _)| **other != id);
        others.any(|(other, session)| image.is_unfenced(*other) && !self.hangs(session, now_ms))
    }

    /// The load in each broker's last heartbeat, while its session lasts.
    #[must_use]
    pub fn loads(&self, now_ms: u64) -> BTreeMap<i32, BrokerLoad> {
        let live = self.sessions.iter().filter(|(_, session)| session.ends_ms > now_ms);
        live.filter_map(|(id, session)| Some((*id, session.load?))).collect()
    }

    /// Whether a broker's registered process runs. `None` until it has sent a heartbeat or its session has ended.
    pub(crate) fn is_alive(&self, now_ms: u64, id: i32) -> Option<bool> {
        let session = self.sessions.get(&id).filter(|session| session.ends_ms > now_ms);
        session.map_or(Some(false), |session| session.load.map(|_| true))
    }

    /// A broker's heartbeat; none where this node does not lead.
    pub fn heartbeat(
        &mut self,
        now_ms: u64,
        heartbeat: &HeartbeatRequest,
        image: &Image,
        out: &mut Vec<Command>,
    ) -> Option<HeartbeatResponse> {
        if !self.is_leading {
            return None;
        }
        let unknown = HeartbeatResponse { epoch_is_known: false, fenced: true, may_stop: false };
        let Some(broker) = image.broker(heartbeat.id).filter(|broker| broker.epoch == heartbeat.epoch) else {
            return Some(unknown);
        };
        let (ends_ms, again_ms) = (now_ms + self.session_ms, now_ms + self.session_ms);
        let may_leave = heartbeat.wants == Wants::Stop || self.has_healthy_but(now_ms, heartbeat.id, image);
        let session = self.sessions.get_mut(&heartbeat.id).expect("every broker of the image has a session");
        if let Some(gone_ms) = session.gone_ms {
            if now_ms < gone_ms + self.session_ms / LATE_PART {
                return Some(HeartbeatResponse { epoch_is_known: true, fenced: true, may_stop: false });
            }
            session.gone_ms = None;
            self.mistaken_ms.insert(heartbeat.id, now_ms);
        }
        (session.heard_ms, session.ends_ms) = (now_ms, ends_ms.max(session.ends_ms));
        // What was asked because it was silent is refused from now on: its next silence asks anew.
        session.asked.take_if(|(asked, _)| *asked == Asked::Fence);
        session.offset = heartbeat.metadata_offset.max(session.offset);
        (session.disk_hangs, session.load) = (heartbeat.disk_hangs, Some(heartbeat.load));
        if heartbeat.disk_hangs && heartbeat.wants == Wants::Rest {
            session.stalled_ms = Some(now_ms);
        }
        let (id, epoch) = (broker.id, broker.epoch);
        let holds_enough = session.holds_enough(image) || mutant::on(Mutant::UnfencedBlind);
        let rests = (heartbeat.wants, broker.state) == (Wants::Rest, BrokerState::Stopping);
        let has_stalled = session.stalled_ms.is_some_and(|at_ms| now_ms < at_ms + REST_MS);
        match (heartbeat.wants, broker.state) {
            // A disk that stalls again and again must not move leaderships back and forth.
            (Wants::Serve, BrokerState::Stopping) if has_stalled && !is_needed(image, id) => {}
            // Who rests is back for what nobody else can lead. It keeps that when it rests again.
            (Wants::Serve | Wants::Rest, BrokerState::Fenced | BrokerState::Stopping)
                if holds_enough && (!rests || is_awaited(image, id)) =>
            {
                session.ask(Asked::Unfence, now_ms, again_ms, Command::UnfenceBroker { id, epoch }, out);
            }
            // What nobody else could lead when it was asked first, somebody may lead by now.
            (Wants::Stop | Wants::Rest, BrokerState::Unfenced | BrokerState::Stopping)
                if (broker.state == BrokerState::Unfenced || image.load(id).leaders > 0) && may_leave =>
            {
                let comes_back = heartbeat.wants == Wants::Rest;
                let command = Command::StopBroker { id, epoch, comes_back };
                session.ask(Asked::Stop, now_ms, again_ms, command, out);
            }
            _ => {}
        }
        let left = session.left;
        let may_stop = heartbeat.wants == Wants::Stop
            && match broker.state {
                BrokerState::Unfenced => false,
                BrokerState::Fenced => true,
                BrokerState::Stopping => left.is_some_and(|left| self.all_know(now_ms, id, left, image)),
            };
        Some(HeartbeatResponse {
            epoch_is_known: true,
            fenced: broker.state == BrokerState::Fenced,
            may_stop,
        })
    }

    /// Whether everybody in service but this one holds the log up to there: nobody sends clients to it any more.
    fn all_know(&self, now_ms: u64, but: i32, offset: i64, image: &Image) -> bool {
        let mut others = self.sessions.iter().filter(|(id, _)| **id != but && image.is_unfenced(**id));
        others.all(|(_, session)| session.offset >= offset || session.ends_ms <= now_ms)
    }

    /// There is proof that a broker's process is gone: its registered address refuses, or another process answers there.
    /// Most often that is the one that led: who is elected then does not wait for it.
    pub fn gone(&mut self, now_ms: u64, id: i32, epoch: i64, image: &Image, out: &mut Vec<Command>) {
        if !self.is_leading {
            self.known.entry(id).or_default().gone = Some((epoch, now_ms));
            return;
        }
        self.allow_for_standstill(now_ms);
        if self.mistaken_ms.get(&id).is_some_and(|at_ms| now_ms < at_ms + MISTAKEN_MS) {
            return;
        }
        if let Some(session) = self.sessions.get_mut(&id).filter(|session| session.epoch == epoch) {
            session.ends_ms = session.ends_ms.min(now_ms);
            session.gone_ms = Some(now_ms);
            self.tick(now_ms, image, out);
        }
    }

    /// A process that was stopped, or whose machine was, has not taken yet what the others said meanwhile: that time counts
    /// against nobody.
    fn allow_for_standstill(&mut self, now_ms: u64) {
        let before_ms = std::mem::replace(&mut self.looked_ms, now_ms);
        let missed_ms = now_ms.saturating_sub(before_ms);
        if missed_ms < self.session_ms / STILL_PART {
            return;
        }
        for session in self.sessions.values_mut().filter(|session| session.ends_ms > before_ms) {
            session.ends_ms = (session.ends_ms + missed_ms).min(now_ms + self.session_ms);
        }
    }

    /// Time has passed: who is in service and was not heard of for a session is fenced.
    pub fn tick(&mut self, now_ms: u64, image: &Image, out: &mut Vec<Command>) {
        self.allow_for_standstill(now_ms);
        let again_ms = now_ms + self.session_ms;
        for (id, session) in self.sessions.iter_mut().filter(|(_, session)| session.ends_ms <= now_ms) {
            let is_in_service = image.broker(*id).is_some_and(|broker| broker.state != BrokerState::Fenced);
            let command = Command::FenceBroker { id: *id, epoch: session.epoch };
            if is_in_service {
                session.ask(Asked::Fence, now_ms, again_ms, command, out);
            }
        }
    }

    /// When [`tick`](Sessions::tick) is wanted next.
    #[must_use]
    pub fn next_deadline(&self, image: &Image) -> Option<u64> {
        let in_service = |id: i32| image.broker(id).is_some_and(|broker| broker.state != BrokerState::Fenced);
        let due = |session: &Session| match session.asked {
            Some((Asked::Fence, again_ms)) => again_ms.max(session.ends_ms),
            _ => session.ends_ms,
        };
        let first_ms =
            self.sessions.iter().filter(|(id, _)| in_service(**id)).map(|(_, session)| due(session)).min()?;
        Some(first_ms.min(self.looked_ms + self.session_ms / LOOK_PART))
    }

    /// Asserts every invariant.
    pub fn check(&self, image: &Image) {
        assert!(self.is_leading || self.sessions.is_empty(), "only a leader keeps sessions");
        assert!(!self.is_leading || self.known.is_empty(), "a leader hears by sessions");
        assert!(!self.is_leading || self.sessions.len() == image.brokers().count(), "every broker has one");
        for (id, session) in &self.sessions {
            let epoch = image.broker(*id).map(|broker| broker.epoch);
            assert_eq!(epoch, Some(session.epoch), "sessions are of registrations");
        }
    }
}

impl Session {
    /// Whether the broker's image holds its own registration and fencing, and about what the others' hold.
    fn holds_enough(&self, image: &Image) -> bool {
        self.offset >= self.required && !self.lags(image)
    }

    /// Whether it lacks much of the metadata.
    fn lags(&self, image: &Image) -> bool {
        self.offset + BEHIND_MAX < image.offset().unwrap_or(-1)
    }

    /// What the image says of the broker by now. Returns whether it was fenced since, as this session wanted.
    fn observe(&mut self, broker: &Broker, image: &Image) -> bool {
        let is_fenced = matches!(self.asked, Some((Asked::Fence, _))) && broker.state == BrokerState::Fenced;
        let has_shown = match self.asked {
            Some((Asked::Fence, _)) => broker.state == BrokerState::Fenced,
            Some((Asked::Unfence, _)) => broker.state == BrokerState::Unfenced,
            Some((Asked::Stop, _)) | None => false,
        };
        if has_shown {
            self.asked = None;
        }
        if is_fenced {
            // Otherwise a broker that gets heartbeats through, but no metadata, would return again and again.
            self.required = image.offset().unwrap_or(self.required);
        }
        // What another replica can lead has left it in the same entry; what none can, nobody can wait for.
        let is_leaving = broker.state == BrokerState::Stopping;
        self.left = if is_leaving { self.left.or(image.offset()) } else { None };
        is_fenced
    }

    /// Asks for a command unless it is under way.
    fn ask(&mut self, what: Asked, now_ms: u64, again_ms: u64, command: Command, out: &mut Vec<Command>) {
        if self.asked.is_none_or(|(asked, again_ms)| asked != what || now_ms >= again_ms) {
            self.asked = Some((what, again_ms));
            out.push(command);
        }
    }
}

/// Whether clients wait for a broker that is out of service: no other broker is in service, or a partition lacks it as its
/// leader or to reach `min.insync.replicas`.
fn is_needed(image: &Image, id: i32) -> bool {
    let is_eligible = || has_online_replica(image, id, |partition| partition.elr.contains(&id));
    !image.has_unfenced_but(id) || is_eligible() || is_awaited(image, id)
}

/// Whether nobody leads a partition that this broker will lead once it is in service: it has everything, or led last where
/// nobody has.
#[must_use]
pub(crate) fn is_awaited(image: &Image, id: i32) -> bool {
    let waits = |partition: &Partition| {
        let Partition { isr, elr, last_known_leader, .. } = partition;
        let led_last = isr.is_empty() && elr.is_empty() && *last_known_leader == Some(id);
        partition.leader.is_none() && (isr.contains(&id) || elr.contains(&id) || led_last)
    };
    image.leaderless_count() > 0 && has_online_replica(image, id, waits)
}

fn has_online_replica(image: &Image, id: i32, matches: impl Fn(&Partition) -> bool) -> bool {
    image.partitions().any(|(topic, partition, state)| {
        matches(state) && !image.is_replica_offline(id, &PartitionKey { topic: topic.id, partition })
    })
}

#[cfg(test)]
mod tests;
