//! A registered broker, and its encoding in a record.

use super::{BROKER_WITH_START, index};
use crate::base::capacity::Capacity;
use crate::cluster::metadata::codec::{DecodeError, Reader, Writer};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use uuid::Uuid;

/// Where a broker can be reached under a listener's name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Name of the listener: `PLAINTEXT` for clients, `PEER` for brokers.
    pub listener: String,
    /// Host name or address.
    pub host: String,
    /// Port.
    pub port: u16,
}

/// Whether a broker may lead and be in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// Registered, but not heard of or not caught up: leads nothing.
    Fenced,
    /// In service.
    Unfenced,
    /// Leaving in order: gets no new leadership or replica.
    Stopping,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// Node id.
    pub id: i32,
    /// The node's identity. Without a directory table, another one means that what this broker held is gone.
    pub directory: Uuid,
    /// Names the process: drawn at each start.
    pub incarnation: Uuid,
    /// How often its data folder was started when it registered; 0 where that was not counted.
    pub start: u64,
    /// Grows with every registration of any broker; requests with an older one are refused (KIP-903).
    pub epoch: i64,
    /// Where it can be reached.
    pub endpoints: Vec<Endpoint>,
    /// Its rack.
    pub rack: Option<String>,
    /// Feature levels that its version supports, lowest and highest, and entries with reserved names that describe the broker.
    pub features: BTreeMap<String, (i16, i16)>,
    /// What its host offers.
    pub capacity: Capacity,
    /// Whether it is in service.
    pub state: BrokerState,
    /// Partitions (topic id, index) of which it had lost acknowledged records when it registered, and has not been in
    /// sync since. It leads none of them, also where unclean elections are allowed.
    pub lost: BTreeSet<(Uuid, i32)>,
}

impl Broker {
    /// Whether acknowledged records of this partition were gone from its disk when it registered, and it has yet to copy them.
    #[must_use]
    pub fn has_lost(&self, topic: Uuid, index: i32) -> bool {
        self.lost.contains(&(topic, index))
    }
}

pub(super) fn write_broker(w: &mut Writer<'_>, broker: &Broker) {
    w.signed(i64::from(broker.id));
    w.id(broker.directory);
    w.id(broker.incarnation);
    w.signed(broker.epoch);
    w.list(broker.endpoints.iter(), |w, endpoint| {
        w.text(&endpoint.listener);
        w.text(&endpoint.host);
        w.unsigned(u64::from(endpoint.port));
    });
    w.option(broker.rack.as_deref(), Writer::text);
    w.list(broker.features.iter(), |w, (name, (low, high))| {
        w.text(name);
        w.signed(i64::from(*low));
        w.signed(i64::from(*high));
    });
    w.unsigned(u64::from(broker.capacity.cores));
    w.unsigned(broker.capacity.disk_bytes);
    w.unsigned(broker.capacity.network_bytes_per_s);
    w.u8(match broker.state {
        BrokerState::Fenced => 0,
        BrokerState::Unfenced => 1,
        BrokerState::Stopping => 2,
    });
    if has_start(broker) {
        w.unsigned(broker.start);
        w.list(broker.lost.iter(), |w, (topic, index)| {
            w.id(*topic);
            w.signed(i64::from(*index));
        });
    }
}

pub(super) fn has_start(broker: &Broker) -> bool {
    broker.start > 0 || !broker.lost.is_empty()
}

pub(super) fn read_broker(r: &mut Reader<'_>, version: u8) -> Result<Broker, DecodeError> {
    let mut broker = Broker {
        id: r.small()?,
        directory: r.id()?,
        incarnation: r.id()?,
        start: 0,
        epoch: r.signed()?,
        endpoints: r.list(|r| {
            let (listener, host) = (r.text()?, r.text()?);
            let port = u16::try_from(r.unsigned()?).map_err(|_| DecodeError::Invalid("port"))?;
            Ok(Endpoint { listener, host, port })
        })?,
        rack: r.option(Reader::text)?,
        features: r.list(|r| Ok((r.text()?, (r.small()?, r.small()?))))?,
        capacity: Capacity {
            cores: u32::try_from(r.unsigned()?).map_err(|_| DecodeError::Invalid("cores"))?,
            disk_bytes: r.unsigned()?,
            network_bytes_per_s: r.unsigned()?,
        },
        state: match r.u8()? {
            0 => BrokerState::Fenced,
            1 => BrokerState::Unfenced,
            2 => BrokerState::Stopping,
            _ => return Err(DecodeError::Invalid("broker state")),
        },
        lost: BTreeSet::new(),
    };
    if version >= BROKER_WITH_START {
        broker.start = r.unsigned()?;
        broker.lost = r.list(|r| Ok((r.id()?, index(r)?)))?;
    }
    Ok(broker)
}

pub(super) fn broker_json(broker: &Broker) -> Value {
    let state = match broker.state {
        BrokerState::Fenced => "fenced",
        BrokerState::Unfenced => "unfenced",
        BrokerState::Stopping => "stopping",
    };
    let endpoints: Vec<Value> = broker
        .endpoints
        .iter()
        .map(|e| json!({ "listener": e.listener, "host": e.host, "port": e.port }))
        .collect();
    json!({ "kind": "broker", "node_id": broker.id, "epoch": broker.epoch, "state": state,
        "directory_id": broker.directory, "incarnation": broker.incarnation, "start": broker.start, "rack": broker.rack,
        "endpoints": endpoints, "lost_partitions": broker.lost.len() })
}
