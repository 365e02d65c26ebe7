//! The APIs of backups and imports need a permission on each topic besides Alter on the cluster.

use super::*;
use crate::export::{ACTIONS, call, call_raw, export, positions};
use ringlog_machine::cluster::security::credential::{Credential, ScramHash};
use ringlog_machine::cluster::security::request::CredentialChange;
use ringlog_machine::data_plane::export::{Request, Response};
use ringlog_machine::data_plane::import::codec;
use ringlog_machine::data_plane::import::request::{Action, ImportPartition, ImportRequest};
use ringlog_storage::PartitionKey;
use serde_json::{Value, json};
use uuid::Uuid;

/// The error of an Import for a topic that is not importing.
pub(super) fn probe(client: &mut Client, topic: Uuid) -> i16 {
    let partition =
        ImportPartition { key: PartitionKey { topic, partition: 0 }, run: 1, action: Action::Probe };
    let body =
        codec::encode_request(&ImportRequest { timeout_ms: 1_000, partitions: vec![partition] }).concat();
    codec::decode_response(&call_raw(client, 20_003, &body))
        .unwrap()
        .0
        .remove(0)
        .map_or_else(|error| error.code.0, |_| 0)
}

#[test]
fn exports_need_read_and_imports_need_write() {
    let mut secured = Secured::start(&["readable", "writable"]);
    for (operation, target) in [(Alter, CLUSTER), (Read, on_topic("readable")), (Write, on_topic("writable"))]
    {
        secured.allow("alice", operation, target);
    }
    let alice = &mut secured.login("alice");
    let both = ["readable", "writable"].map(|name| positions(alice, name)[0]);
    for action in ACTIONS {
        let codes =
            export(alice, action, &both).into_iter().map(|result| result.map_or_else(|error| error.0, |_| 0));
        assert_eq!(codes.collect::<Vec<_>>(), [0, TOPIC_DENIED], "{action:?}");
    }
    for (position, is_denied) in both.iter().zip([true, false]) {
        assert_eq!(probe(alice, position.topic) == TOPIC_DENIED, is_denied);
        let stop = json!({"Stop": [position.topic.to_string()]}).to_string();
        let response: Value = serde_json::from_slice(&call_raw(alice, 20_004, stop.as_bytes())).unwrap();
        assert_eq!(response["Err"]["code"] == TOPIC_DENIED, is_denied, "{response}");
    }
}

#[test]
fn scram_keys_are_restored_once_and_audited_without_their_bytes() {
    let mut secured = Secured::start(&[]);
    let keys = |password: &[u8]| {
        let change = |hash| {
            let credential = Some(Credential::from_salted_password(hash, password, b"salt", 4_096));
            CredentialChange { user: "carol".to_owned(), hash, credential }
        };
        ScramHash::ALL.map(change).to_vec()
    };
    for request in [b"one", b"two"].into_iter().flat_map(|password| Request::credentials(keys(password))) {
        assert_eq!(call(&mut secured.admin, &request), Ok(Response::Done));
    }
    let exported = call(&mut secured.admin, &Request::Metadata);
    assert!(
        matches!(&exported, Ok(Response::Metadata(it)) if it.credentials == keys(b"one")),
        "{exported:?}"
    );
    eventually("both requests are audited", || {
        let log = std::fs::read_to_string(secured.data.path().join("audit/admin-00000001.jsonl"))
            .unwrap_or_default();
        assert!(!log.contains("stored_key") && !log.contains("salt"), "{log}");
        log.contains("carol") && log.contains("ExportMetadata")
    });
}
