//! Membership in a share group.

use std::collections::BTreeMap;

use kafka_protocol::messages::ShareGroupHeartbeatRequest;
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use crate::kafka::error::Result;
use crate::kafka::{Client, caps, check, shown_id, topic_name, wire_text};
use ringlog_machine::base::error::ErrorCode;
use ringlog_platform::clock::monotonic_ms;

const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;

pub(super) struct Member {
    pub group: StrBytes,
    pub id: StrBytes,
    /// Partition indexes by topic id.
    pub assignment: BTreeMap<Uuid, Vec<i32>>,
    epoch: i32,
    heartbeat_due_ms: u64,
}

impl Member {
    /// A member that joins with its first heartbeat.
    pub fn new(group: &str) -> Member {
        Member {
            group: wire_text(group),
            id: wire_text(&shown_id(&Uuid::new_v4())),
            assignment: BTreeMap::new(),
            epoch: JOIN_EPOCH,
            heartbeat_due_ms: 0,
        }
    }

    pub fn heartbeat_if_due(&mut self, client: &mut Client, topics: &[String]) -> Result<()> {
        if monotonic_ms() < self.heartbeat_due_ms {
            return Ok(());
        }
        // A request with the subscription gets the whole assignment, so a lost response needs no handling.
        let topics = topics.iter().map(|name| topic_name(name)).collect();
        let request = self.request(self.epoch).with_subscribed_topic_names(Some(topics));
        let response = client.call_coordinator(&self.group, &request, caps::ANY)?;
        if self.epoch != JOIN_EPOCH && is_removed(response.error_code) {
            self.epoch = JOIN_EPOCH;
            self.assignment.clear();
            return Ok(());
        }
        let what = || format!("share group `{}`", self.group.as_str());
        check(response.error_code, what, response.error_message.as_ref())?;
        self.epoch = response.member_epoch;
        self.heartbeat_due_ms = monotonic_ms() + u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
        if let Some(assignment) = response.assignment {
            self.assignment =
                assignment.topic_partitions.into_iter().map(|it| (it.topic_id, it.partitions)).collect();
        }
        Ok(())
    }

    pub fn leave(&self, client: &mut Client) -> Result<()> {
        let response = client.call_coordinator(&self.group, &self.request(LEAVE_EPOCH), caps::ANY)?;
        if is_removed(response.error_code) {
            return Ok(());
        }
        let what = || format!("leaving share group `{}`", self.group.as_str());
        check(response.error_code, what, response.error_message.as_ref())
    }

    fn request(&self, epoch: i32) -> ShareGroupHeartbeatRequest {
        ShareGroupHeartbeatRequest::default()
            .with_group_id(self.group.clone().into())
            .with_member_id(self.id.clone())
            .with_member_epoch(epoch)
    }
}

fn is_removed(code: i16) -> bool {
    matches!(
        ErrorCode(code),
        ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::GROUP_ID_NOT_FOUND
    )
}
