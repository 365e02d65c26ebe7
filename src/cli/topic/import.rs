//! The state of an import in `topic describe`.

use ringlog_api::import::DescribeImportsRequest;
use ringlog_client::kafka::{Client, caps};
use ringlog_machine::data_plane::import::request::{DescribeImports, ImportState, Kind, Phase};
use serde_json::{Value, json};

/// The topic's unfinished import. It is also `None` if the broker fails, denies the request or does not serve it.
pub(crate) fn fetch(client: &mut Client, topic: &str, broker: i32) -> Option<ImportState> {
    let request = DescribeImports { topics: Some(vec![topic.to_owned()]), ..DescribeImports::default() };
    let mut described = client.call_node(broker, &DescribeImportsRequest(request), caps::ANY).ok()?.0.ok()?;
    Some(described.topics.pop()?.state).filter(|state| state.phase != Phase::Open)
}

pub(super) fn to_json(ImportState { source, phase, halted, .. }: &ImportState) -> Value {
    json!({ "kind": source.kind, "source_cluster_id": source.cluster_id, "phase": phase, "halted": halted })
}

pub(super) fn to_text(state: &ImportState) -> String {
    let (origin, effect) = match state.source.kind {
        Kind::Mirror => ("mirroring", "read-only until `ringlog migrate cutover`"),
        Kind::Restore => ("restoring a backup of", "unavailable until `ringlog restore` has finished"),
    };
    let status =
        state.halted.as_ref().map_or(state.phase.name().to_owned(), |cause| format!("halted: {cause}"));
    format!("{origin} cluster {} ({status}); {effect}", state.source.cluster_id)
}
