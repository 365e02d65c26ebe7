//! The lines of the audit log, and the aggregation of logins and denials.

use ringlog_machine::cluster::security::authorizer::Match;
use serde::Serialize;
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use std::collections::HashMap;
use std::net::IpAddr;

/// The most bytes of a text that a client chooses. A topic's name has at most 249.
const TEXT_BYTES_MAX: usize = 256;
/// The items of an admin request beyond this size are only counted. It has room for 10,000 ACLs.
pub(super) const ITEMS_BYTES_MAX: usize = 6 << 20;
/// The most distinct events per interval, for each of successful logins, failed logins, denials and producer ids. So a flood
/// of one kind does not displace the others.
pub(super) const DISTINCT_MAX: usize = 1_024;

/// A text of a client, shortened to the limit.
pub(crate) fn clip(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

fn clip_strings(value: &mut Value) {
    match value {
        Value::String(text) => text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX)),
        Value::Array(values) => values.iter_mut().for_each(clip_strings),
        Value::Object(fields) => fields.values_mut().for_each(clip_strings),
        _ => {}
    }
}

/// The sender of a request.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub(crate) struct Client {
    pub principal: String,
    pub address: IpAddr,
    pub listener: String,
    pub client_id: Option<String>,
}

/// The ACL that has allowed or denied an action. Its keys are those of the items of CreateAcls.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub(crate) struct DecidingAcl {
    principal: String,
    /// If the principal is a role: the member through which the client has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    through: Option<String>,
    host: String,
    permission: &'static str,
    operation: &'static str,
    resource_type: &'static str,
    pattern_type: &'static str,
    resource: String,
}

impl From<Match<'_>> for DecidingAcl {
    fn from(Match { acl, member }: Match<'_>) -> DecidingAcl {
        DecidingAcl {
            principal: clip(&acl.principal),
            through: member.map(|member| clip(&member.to_string())),
            host: clip(&acl.host),
            permission: acl.permission.name(),
            operation: acl.operation.name(),
            resource_type: acl.resource_type.name(),
            pattern_type: acl.pattern_type.name(),
            resource: clip(&acl.name),
        }
    }
}

/// A request that changes the cluster.
#[derive(Debug, Serialize)]
pub(crate) struct AdminEvent {
    event: &'static str,
    #[serde(flatten)]
    client: Client,
    api: &'static str,
    /// The ACLs that allow it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub acls: Vec<DecidingAcl>,
    items: Vec<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    omitted_items: Option<u64>,
    #[serde(skip)]
    items_bytes: usize,
}

impl AdminEvent {
    pub fn new(client: Client, api: &'static str) -> AdminEvent {
        AdminEvent {
            event: "admin",
            client,
            api,
            acls: Vec::new(),
            items: Vec::new(),
            omitted_items: None,
            items_bytes: 0,
        }
    }

    /// Adds a topic, an ACL or whatever else the request lists. It is kept as text, which is much smaller.
    pub fn add_item(&mut self, mut item: Value) {
        if self.items_bytes >= ITEMS_BYTES_MAX {
            *self.omitted_items.get_or_insert(0) += 1;
            return;
        }
        clip_strings(&mut item);
        let item = to_raw_value(&item).expect("a JSON value can be serialized");
        self.items_bytes += item.get().len();
        self.items.push(item);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Success,
    Failure,
}

/// An event of which equal ones are counted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum AccessEvent {
    Login {
        result: Outcome,
        user: String,
        mechanism: String,
        address: IpAddr,
        listener: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    Denial {
        enforced: bool,
        #[serde(flatten)]
        client: Client,
        api: &'static str,
        operation: &'static str,
        resource_type: &'static str,
        resource: String,
        /// `None` if no ACL denies it, but none allows it either.
        #[serde(skip_serializing_if = "Option::is_none")]
        acl: Option<Box<DecidingAcl>>,
        /// Why that ACL applies, if it names none of the client's principals.
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<&'static str>,
    },
    /// It ties the batches of an idempotent producer to a user.
    ProducerId {
        #[serde(flatten)]
        client: Client,
        producer_id: i64,
        #[serde(skip_serializing_if = "Option::is_none")]
        transactional_id: Option<String>,
    },
}

/// The time of the first occurrence and the count of each event in an interval, by kind.
#[derive(Debug, Default)]
pub(super) struct Aggregates([HashMap<AccessEvent, (i64, u64)>; 4]);

impl Aggregates {
    /// Returns false if there is no room for the event.
    pub fn add(&mut self, time_ms: i64, event: AccessEvent) -> bool {
        let events = &mut self.0[match event {
            AccessEvent::Login { result, .. } => result as usize,
            AccessEvent::Denial { .. } => 2,
            AccessEvent::ProducerId { .. } => 3,
        }];
        let has_room = events.len() < DISTINCT_MAX || events.contains_key(&event);
        if has_room {
            events.entry(event).or_insert((time_ms, 0)).1 += 1;
        }
        has_room
    }

    /// The lines, oldest first.
    pub fn into_lines(self, node_id: i32) -> Vec<Vec<u8>> {
        let mut events: Vec<_> = self.0.into_iter().flatten().collect();
        events.sort_by_key(|(_, (time_ms, _))| *time_ms);
        events.iter().map(|(event, (time_ms, count))| line(*time_ms, node_id, event, Some(*count))).collect()
    }
}

/// An event as JSON, with its line end.
pub(super) fn line(time_ms: i64, node_id: i32, event: &impl Serialize, count: Option<u64>) -> Vec<u8> {
    #[derive(Serialize)]
    struct Line<E> {
        time_ms: i64,
        node_id: i32,
        #[serde(flatten)]
        event: E,
        #[serde(skip_serializing_if = "Option::is_none")]
        count: Option<u64>,
    }
    let mut line =
        serde_json::to_vec(&Line { time_ms, node_id, event, count }).expect("events are JSON objects");
    line.push(b'\n');
    line
}
