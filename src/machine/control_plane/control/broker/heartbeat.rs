//! A broker's heartbeat, the controller's response, and when the next heartbeat is due.

use super::health::Health;
use crate::control_plane::balance::BrokerLoad;
use serde::{Deserialize, Serialize};

/// A broker that waits to be unfenced, or to be allowed to stop, sends this many heartbeats in an interval.
const WAITING_HEARTBEATS: u64 = 10;
/// After this many sessions without a response there is probably no controller: an election takes less than one.
const SILENT_SESSIONS: u64 = 5;

/// The state that a broker requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Wants {
    /// To be unfenced.
    Serve,
    /// A controlled shutdown: to give up its leaderships and leave its ISRs.
    Stop,
    /// The same for a while, where another replica can lead, because its disk is full or stalled.
    Rest,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct HeartbeatRequest {
    pub id: i32,
    /// The broker epoch.
    pub epoch: i64,
    /// The offset of the broker's image, or -1.
    pub metadata_offset: i64,
    pub wants: Wants,
    /// It is set before the broker wants to [rest](Wants::Rest), so that the controller knows by then which other brokers
    /// are affected too.
    pub disk_hangs: bool,
    pub load: BrokerLoad,
    pub health: Health,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HeartbeatResponse {
    /// False if the epoch is stale, so that the broker must register again.
    pub epoch_is_known: bool,
    pub fenced: bool,
    /// The broker leads nothing that another could lead, and every unfenced broker has that metadata.
    pub may_stop: bool,
}

/// Times and numbers the heartbeats. Responses may be lost, duplicated or late, and only the newest counts.
#[derive(Debug)]
pub(super) struct HeartbeatSchedule {
    interval_ms: u64,
    session_ms: u64,
    leader: Option<i32>,
    next_ms: u64,
    /// The number of the last heartbeat.
    sent: u64,
    /// Responses to the heartbeats up to this number are out of date.
    answered: u64,
    answered_ms: Option<u64>,
}

impl HeartbeatSchedule {
    pub(super) fn new(interval_ms: u64, session_ms: u64) -> HeartbeatSchedule {
        assert!(interval_ms > 0 && session_ms >= 3 * interval_ms, "a session outlives a lost heartbeat");
        HeartbeatSchedule {
            interval_ms,
            session_ms,
            leader: None,
            next_ms: 0,
            sent: 0,
            answered: 0,
            answered_ms: None,
        }
    }

    /// A new leader gets a heartbeat at once.
    pub(super) fn on_leader(&mut self, now_ms: u64, leader: Option<i32>) {
        if std::mem::replace(&mut self.leader, leader) != leader && leader.is_some() {
            self.send_now(now_ms);
        }
    }

    pub(super) fn leader(&self) -> Option<i32> {
        self.leader
    }

    pub(super) fn send_now(&mut self, now_ms: u64) {
        self.next_ms = now_ms;
    }

    /// The broker waits for the controller to change its state.
    pub(super) fn send_soon(&mut self, now_ms: u64) {
        self.next_ms = self.next_ms.min(now_ms + self.interval_ms / WAITING_HEARTBEATS);
    }

    /// Returns the receiver and the number of the next heartbeat, if it is due.
    pub(super) fn take_due(&mut self, now_ms: u64) -> Option<(i32, u64)> {
        let to = self.leader.filter(|_| now_ms >= self.next_ms)?;
        self.next_ms = now_ms + self.interval_ms;
        self.sent += 1;
        Some((to, self.sent))
    }

    /// Records an active controller's response, and returns whether it is the newest.
    pub(super) fn on_response(&mut self, now_ms: u64, number: u64) -> bool {
        assert!(number <= self.sent, "only a heartbeat that was sent has a response");
        let is_newest = number > self.answered;
        if is_newest {
            (self.answered, self.answered_ms) = (number, Some(now_ms));
        }
        is_newest
    }

    /// The registration is gone. Responses to its heartbeats do not apply to the next one.
    pub(super) fn reset(&mut self) {
        (self.answered, self.answered_ms) = (self.sent, None);
    }

    pub(super) fn is_in_touch(&self, now_ms: u64) -> bool {
        self.answered_ms.is_some_and(|answered_ms| now_ms < answered_ms + self.session_ms)
    }

    /// Whether the controller has been silent for so long that there probably is none.
    pub(super) fn is_controller_gone(&self, now_ms: u64) -> bool {
        self.answered_ms.is_some_and(|answered_ms| now_ms >= answered_ms + SILENT_SESSIONS * self.session_ms)
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.leader.map(|_| self.next_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::control_plane::control::rpc;
    use serde_json::{Value, json};

    fn led_by_1() -> HeartbeatSchedule {
        let mut schedule = HeartbeatSchedule::new(200, 1_000);
        schedule.on_leader(10, Some(1));
        schedule
    }

    #[test]
    fn heartbeats_are_due_at_the_interval_and_at_once_for_a_new_leader() {
        let mut schedule = led_by_1();
        assert_eq!(schedule.take_due(10), Some((1, 1)));
        assert_eq!((schedule.take_due(209), schedule.next_deadline()), (None, Some(210)));
        assert_eq!(schedule.take_due(210), Some((1, 2)));
        schedule.on_leader(220, Some(2));
        assert_eq!(schedule.take_due(220), Some((2, 3)));
        schedule.on_leader(230, None);
        assert_eq!((schedule.take_due(900), schedule.next_deadline()), (None, None));
        schedule.on_leader(910, Some(2));
        assert_eq!(schedule.take_due(910), Some((2, 4)));
    }

    #[test]
    fn only_the_newest_response_counts() {
        let mut schedule = led_by_1();
        let [first, second, third] = [10, 210, 410].map(|now_ms| schedule.take_due(now_ms).unwrap().1);
        assert!(schedule.on_response(420, second));
        assert!(!schedule.on_response(430, first), "it is older");
        assert!(!schedule.on_response(430, second), "it is a duplicate");
        assert!(schedule.is_in_touch(1_419) && !schedule.is_in_touch(1_420));
        schedule.reset();
        assert!(!schedule.on_response(440, third), "it belongs to the old registration");
        assert!(!schedule.is_in_touch(440));
    }

    #[test]
    fn heartbeats_have_the_field_names_of_the_last_release() {
        let wire = json!({
            "id": 1, "epoch": 2, "metadata_offset": 3, "wants": "Rest", "disk_hangs": true,
            "load": {"disk_bytes": 4, "disk_free_bytes": 5, "received_bytes_per_s": 6, "sent_bytes_per_s": 7},
            "health": {
                "paused_ms": 8, "paused_ms_mean": 9, "traffic_bytes": 10, "drives": [], "links": {"count": 0, "losses": {}},
            },
        });
        let request: HeartbeatRequest = rpc::decode(&rpc::encode(&wire)).unwrap();
        assert_eq!(rpc::decode::<Value>(&rpc::encode(&request)), Some(wire));
        let response = HeartbeatResponse { epoch_is_known: true, fenced: false, may_stop: true };
        let wire = json!({"epoch_is_known": true, "fenced": false, "may_stop": true});
        assert_eq!(rpc::decode::<Value>(&rpc::encode(&response)), Some(wire));
    }
}
