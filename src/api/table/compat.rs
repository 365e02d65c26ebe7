//! Legacy: the released view of the API table. [`Kind`] is exhaustive and cannot gain variants, so this view does not grow
//! with the table, and the broker does not use it.

use super::ApiId;
use ringlog_machine::base::connection::Access;

macro_rules! kinds {
    ($($name:ident)*) => {
        /// Names an API.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Kind {
            $($name,)*
        }

        /// Every API that has a [`Kind`], by ascending key.
        pub const APIS: &[Api] = &[$(Api::new(Kind::$name, ApiId::$name),)*];
    };
}

kinds! {
    Produce Fetch ListOffsets Metadata OffsetCommit OffsetFetch FindCoordinator JoinGroup Heartbeat LeaveGroup
    SyncGroup DescribeGroups ListGroups ApiVersions CreateTopics DeleteTopics DeleteRecords InitProducerId
    OffsetForLeaderEpoch DescribeAcls CreateAcls DeleteAcls DescribeConfigs AlterConfigs AlterReplicaLogDirs
    DescribeLogDirs CreatePartitions DeleteGroups ElectLeaders IncrementalAlterConfigs
    AlterPartitionReassignments ListPartitionReassignments OffsetDelete DescribeQuorum UpdateFeatures
    DescribeCluster DescribeProducers UnregisterBroker ListConfigResources DescribeTopicPartitions
    AddRaftVoter RemoveRaftVoter
}

/// One API.
#[derive(Clone, Copy, Debug)]
pub struct Api {
    /// Kafka's API key.
    pub key: i16,
    /// Kafka's name of the API.
    pub name: &'static str,
    /// Which API it is.
    pub kind: Kind,
    /// The lowest served version.
    pub min: i16,
    /// The highest served version.
    pub max: i16,
    /// The highest version of Kafka 4.4.
    pub kafka_max: i16,
    /// The first version in the flexible format (KIP-482), if there is one.
    pub flexible_since: Option<i16>,
    /// Whether a request runs alone on its connection.
    pub access: Access,
    /// What the API is for.
    pub purpose: &'static str,
}

impl Api {
    const fn new(kind: Kind, id: ApiId) -> Api {
        assert!(kind as usize == id as usize, "new rows go at the end of the table");
        let super::ApiSpec { key, name, min, max, kafka_max, flexible_since, ordering, purpose, .. } =
            *id.spec();
        Api { key, name, kind, min, max, kafka_max, flexible_since, access: ordering, purpose }
    }

    /// The lowest version that ApiVersions lists. It is below `min` for Produce.
    #[must_use]
    pub fn advertised_min(&self) -> i16 {
        if self.kind == Kind::Produce { ApiId::Produce.spec().advertised_min } else { self.min }
    }

    /// Whether `version` is served.
    #[must_use]
    pub fn serves(&self, version: i16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

impl From<Kind> for ApiId {
    fn from(kind: Kind) -> ApiId {
        ApiId::from_key(APIS[kind as usize].key).expect("every kind has a row")
    }
}

/// The API with this key, if it is in [`APIS`].
#[must_use]
pub fn find(key: i16) -> Option<&'static Api> {
    APIS.get(super::slot_of(key)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_ascend_and_kinds_are_names() {
        assert!(APIS.windows(2).all(|pair| pair[0].key < pair[1].key));
        for api in APIS {
            assert_eq!(format!("{:?}", api.kind), api.name);
            assert_eq!(ApiId::from(api.kind).spec().name, api.name);
        }
        assert_eq!(find(18).unwrap().kind, Kind::ApiVersions);
        assert!(find(4).is_none() && find(17).is_none() && find(-1).is_none());
    }
}
