//! The names and values here are on disks, and released brokers read them.

use crate::base::levels::METADATA_LEVEL;
use crate::cluster::metadata::balancing::{Reason, StoredMode, factor_record, manual_record, mode_record};
use crate::cluster::metadata::copies::FileId;
use crate::cluster::metadata::fixture::{Cluster, registration};
use crate::cluster::metadata::record::tests::encoded;
use crate::cluster::metadata::replaced::{Claim, Claims};
use crate::cluster::metadata::security::{acl_record, credential_record, quota_record};
use crate::cluster::metadata::{BrokerFeatures, Command, DecodeError, Record, Registration};
use crate::cluster::security::acl::{Acl, Operation, PatternType, Permission, ResourceType};
use crate::cluster::security::credential::{Credential, LoginSecret, ScramHash};
use crate::cluster::security::quota::{Entity, QuotaKey, Selector};
use std::collections::BTreeMap;
use uuid::Uuid;

const ID: Uuid = Uuid::from_u128(7);
const ID_TEXT: &str = "00000000-0000-0000-0000-000000000007";

fn of_topic(name: &str, value: Option<&str>) -> Record {
    Record::TopicSetting { topic: ID, name: format!("ringlog.{name}"), value: value.map(str::to_owned) }
}

fn of_broker(broker: Option<i32>, name: &str, value: Option<&str>) -> Record {
    Record::BrokerSetting { broker, name: format!("ringlog.{name}"), value: value.map(str::to_owned) }
}

/// Every form of every record that is stored as a setting, each with that setting.
pub(crate) fn examples() -> Vec<(Record, Record)> {
    let claim = |is_eligible, led_last| Claim { leader_epoch: 5, is_eligible, led_last };
    let claims =
        [((ID, 0), claim(true, true)), ((ID, 2), claim(true, false)), ((Uuid::max(), 1), claim(false, true))];
    let claims_text = format!("{ID_TEXT}=0:5:el,2:5:e;ffffffff-ffff-ffff-ffff-ffffffffffff=1:5:l");
    let replaced = |claims: Claims, value: Option<&str>| {
        let setting = of_broker(Some(2), &format!("replaced.directory.{ID_TEXT}"), value);
        (Record::ReplacedDirectory { node: 2, directory: ID, claims }, setting)
    };
    let mode = |mode, value: Option<&str>| (mode_record(2, mode), of_broker(Some(2), "balancer.mode", value));
    let mut examples = vec![
        (
            Record::ShardKeys { topic: ID, first: 3, keys: vec![65_535, 0] },
            of_topic("shard.keys", Some("3:65535,0")),
        ),
        replaced(claims.into(), Some(&claims_text)),
        replaced(Claims::new(), None),
        (Record::FoundedWithBalancer(true), of_broker(None, "balancer.founded", Some(""))),
        (Record::Rebalancing(true), of_broker(None, "balancer.rebalance", Some(""))),
        (Record::Rebalancing(false), of_broker(None, "balancer.rebalance", None)),
        mode(Some(StoredMode::Maintenance), Some("maintenance")),
        mode(Some(StoredMode::Draining { voters: 3 }), Some("draining:3")),
        mode(Some(StoredMode::Removed { directory: ID }), Some(&format!("removed:{ID_TEXT}"))),
        mode(None, None),
        (
            Record::Move { topic: ID, index: 4, reason: Reason::Drain, original: vec![3, 1] },
            of_topic("balancer.move", Some("4:drain:3,1")),
        ),
        (manual_record(ID, [2, 0].into_iter()), of_topic("balancer.manual", Some("2,0"))),
        (Record::ManualPartitions { topic: ID, added: None }, of_topic("balancer.manual", None)),
        (factor_record(ID, Some(3)), of_topic("balancer.factor", Some("3"))),
        (factor_record(ID, None), of_topic("balancer.factor", None)),
    ];
    examples.extend(security_examples());
    examples
}

fn security_examples() -> [(Record, Record); 8] {
    const ACL: &str = r#"security.acl:[2,4,"a:\"b","User:ann","*",3,2]"#;
    const SCRAM: &str = r#"security.scram:["ann","Sha512"]"#;
    const QUOTA: &str =
        r#"security.quota:[{"user":{"Named":"ann"},"client_id":"Default"},"RequestPercentage"]"#;
    let acl = Acl {
        resource_type: ResourceType::Topic,
        pattern_type: PatternType::Prefixed,
        name: "a:\"b".to_owned(),
        principal: "User:ann".to_owned(),
        host: "*".to_owned(),
        operation: Operation::Read,
        permission: Permission::Deny,
    };
    let credential =
        Credential { salt: vec![1], iterations: 4096, stored_key: vec![2], server_key: vec![255] };
    let entity = Entity {
        user: Selector::Named("ann".to_owned()),
        client_id: Selector::Default,
        ip: Selector::Absent,
    };
    let quota = |value| quota_record(&entity, QuotaKey::RequestPercentage, value);
    let secret = "A".repeat(43) + "=";
    [
        (acl_record(&acl, true), ACL, Some("")),
        (acl_record(&acl, false), ACL, None),
        (credential_record("ann", ScramHash::Sha512, Some(&credential)), SCRAM, Some("4096:AQ==:Ag==:/w==")),
        (credential_record("ann", ScramHash::Sha512, None), SCRAM, None),
        (quota(Some(0.1)), QUOTA, Some("0.1")),
        (quota(Some(1e6)), QUOTA, Some("1000000")),
        (quota(None), QUOTA, None),
        (Record::LoginSecret(LoginSecret([0; 32])), "security.secret", Some(secret.as_str())),
    ]
    .map(|(record, name, value)| (record, of_broker(None, name, value)))
}

/// Features with every field of release 0.3.0 set.
pub(crate) fn all_features() -> BrokerFeatures {
    BrokerFeatures {
        levels: [(METADATA_LEVEL.to_owned(), (1, 9))].into(),
        founder_level: Some(8),
        hash_base: Some(4),
        has_secured_peers: true,
        serves_peer_offsets: true,
        has_remote_store: false,
        has_portable_io: false,
        version: Some("0.3.0".to_owned()),
        ..BrokerFeatures::default()
    }
}

#[test]
fn typed_records_have_the_bytes_of_their_settings() {
    for (record, setting) in examples() {
        assert_eq!(encoded(&record), encoded(&setting), "{record:?}");
        assert_eq!(Record::decode(&encoded(&setting)), Ok(record));
    }
    assert_eq!(encoded(&Record::Rebalancing(true)), b"\x08\0\0\x1aringlog.balancer.rebalance\x01\0");
}

#[test]
fn typed_records_are_dumped_as_their_settings_without_secrets() {
    for (record, setting) in examples() {
        let mut expected = setting.to_json();
        let name = expected["name"].as_str().unwrap();
        if (name.contains(".scram:") || name.ends_with(".secret")) && !expected["value"].is_null() {
            expected["value"] = "[hidden]".into();
        }
        assert_eq!(record.to_json(), expected);
    }
}

#[test]
fn an_invalid_reserved_setting_is_a_decode_error() {
    for setting in [
        of_topic("shard.keys", None),
        of_topic("shard.keys", Some("0:65536")),
        of_topic("balancer.move", Some("0:whim:1")),
        of_topic("balancer.manual", Some("")),
        of_broker(None, "balancer.mode", Some("maintenance")),
        of_broker(None, "security.acl:[2]", Some("")),
        of_broker(None, "security.secret", Some("AQ==")),
        of_broker(None, "security.unknown", None),
    ] {
        let error = DecodeError::Invalid("reserved setting");
        assert_eq!(Record::decode(&encoded(&setting)), Err(error), "{setting:?}");
    }
}

#[test]
fn broker_features_are_sent_as_one_map_of_ranges() {
    let bytes = b"\x86\
        \xb5ringlog.founder.level\x92\x08\x08\
        \xb6ringlog.metadata.level\x92\x01\x09\
        \xb5ringlog.peers.offsets\x92\0\0\
        \xb5ringlog.peers.secured\x92\x01\x01\
        \xb7ringlog.shard.hash.base\x92\x04\x04\
        \xb5ringlog.version=0.3.0\x92\0\0";
    assert_eq!(rmp_serde::to_vec_named(&all_features()).unwrap(), bytes);
    assert_eq!(rmp_serde::from_slice::<BrokerFeatures>(bytes).unwrap(), all_features());
}

#[test]
fn lock_files_and_the_mark_of_a_copy_are_entries_that_cannot_be_finalized() {
    let lock_files = [FileId { inode: 12, born_ns: Some(34) }, FileId { inode: 56, born_ns: None }].into();
    let features = BrokerFeatures { lock_files, copied_at: Some(7), ..BrokerFeatures::default() };
    let names = ["ringlog.copy=7", "ringlog.lock=12@34", "ringlog.lock=56"];
    let entries = BTreeMap::from(names.map(|name| (name.to_owned(), (0, 0))));
    assert_eq!(BTreeMap::from(features.clone()), entries);
    assert_eq!(BrokerFeatures::from(entries), features);
}

#[test]
fn unknown_feature_names_and_ranges_are_kept() {
    let entries =
        [("ringlog.later", (0, 0)), ("ringlog.peers.offsets", (0, 1)), ("ringlog.founder.level", (2, 3))];
    let entries = BTreeMap::from(entries.map(|(name, range)| (name.to_owned(), range)));
    assert_eq!(BTreeMap::from(BrokerFeatures::from(entries.clone())), entries);
}

#[test]
fn a_broker_has_the_features_of_its_registration() {
    let mut cluster = Cluster::unformed();
    cluster.run(&Command::RegisterBroker(registration(1)));
    cluster.run(&Command::RegisterBroker(Registration { features: all_features(), ..registration(2) }));
    let fields = |id| {
        let it = cluster.image.broker(id).unwrap();
        (it.founder_level(), it.hash_base(), it.has_secured_peers(), it.version())
    };
    assert_eq!(fields(1), (None, None, false, None));
    assert_eq!(fields(2), (Some(8), Some(4), true, Some("0.3.0")));
    assert!(cluster.image.broker(2).unwrap().feature_levels().eq([(METADATA_LEVEL, (1, 9))]));
}
