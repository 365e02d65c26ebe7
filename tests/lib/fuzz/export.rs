//! The requests and responses of Export, ExportMetadata and AlterBackup.

use bytes::Bytes;
use ringlog_machine::data_plane::export::wire::ExportHead;
use ringlog_machine::data_plane::export::{Action, Alter, Export, LogState, Metadata, Position, Request};
use serde_json::{from_slice, json};

fn requests() -> [Request; 3] {
    let position =
        Position { topic: uuid::Uuid::nil(), partition: 0, leader_epoch: 1, offset: 2, last_epoch: 1 };
    [
        Request::Export(Export { action: Action::Cut, partitions: vec![position] }),
        Request::Alter(Alter::Hold { id: 1, coordinators: vec![0] }),
        Request::Metadata,
    ]
}

fn decode_request(body: &[u8]) -> Option<Request> {
    from_slice(body).map(Request::Export).or_else(|_| from_slice(body).map(Request::Alter)).ok()
}

pub(super) fn run(input: &[u8]) -> bool {
    if let Some(request) = decode_request(input) {
        assert_eq!(decode_request(&request.encode().1), Some(request));
        return true;
    }
    requests().iter().any(|request| request.decode_response(Bytes::copy_from_slice(input)).is_ok())
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let [export, hold, _] = requests();
    vec![
        export.encode().1,
        hold.encode().1,
        super::seed(&ExportHead(Ok(vec![Ok((LogState::default().into(), 7))])).encode(), b"batches"),
        json!({"Ok": [{"Ok": {"leader_epoch": 1, "number": 2}}]}).to_string().into_bytes(),
        json!({"Ok": Metadata::default()}).to_string().into_bytes(),
    ]
}
