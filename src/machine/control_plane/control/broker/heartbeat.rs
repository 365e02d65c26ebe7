//! What a broker and the controller tell each other at every interval.

use crate::control_plane::balance::BrokerLoad;
use serde::{Deserialize, Serialize};

/// What a broker wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wants {
    /// To be in service.
    Serve,
    /// To stop in order: to lead nothing and be in sync nowhere.
    Stop,
    /// To lead nothing and be in sync nowhere for now, where another replica can lead: its disk is full, or hangs.
    Rest,
}

/// What a broker tells the controller at every interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Node id.
    pub id: i32,
    /// The epoch of its registration.
    pub epoch: i64,
    /// Its image holds the log up to here; -1 for nothing.
    pub metadata_offset: i64,
    /// What it wants.
    pub wants: Wants,
    /// Whether its disk hangs now. This is reported before the broker wants to [rest](Wants::Rest), so that the controller
    /// knows by then which other brokers are affected too.
    #[serde(default)]
    pub disk_hangs: bool,
    /// What it carries.
    #[serde(default)]
    pub load: BrokerLoad,
}

/// What the controller answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beaten {
    /// Whether the epoch is that of the broker's registration. Otherwise it is to register again.
    pub epoch_is_known: bool,
    /// Whether it is out of service.
    pub fenced: bool,
    /// Whether it may stop: it leads nothing that another could lead, and everybody in service knows.
    pub may_stop: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// While a cluster is upgraded its brokers have different versions.
    #[test]
    fn what_an_older_broker_does_not_say_takes_its_default() {
        #[derive(Serialize)]
        struct Older {
            id: i32,
            epoch: i64,
            metadata_offset: i64,
            wants: Wants,
        }
        let older = Older { id: 1, epoch: 2, metadata_offset: 3, wants: Wants::Rest };
        let bytes = rmp_serde::to_vec_named(&older).unwrap();
        let heartbeat: Heartbeat = rmp_serde::from_slice(&bytes).unwrap();
        assert_eq!((heartbeat.wants, heartbeat.disk_hangs), (Wants::Rest, false));
    }
}
