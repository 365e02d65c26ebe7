//! The metadata log as clients see it, and what requests that change its voters have in common.

use kafka_protocol::protocol::StrBytes;
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Image, id_text};
use ringlog_machine::control_plane::consensus::Peer;
use uuid::Uuid;

/// Kafka's name of the metadata log.
pub(super) const METADATA_TOPIC: &str = "__cluster_metadata";

/// The offset behind an entry: an entry's index is its offset.
pub(super) fn log_end(index: u64) -> i64 {
    i64::try_from(index).unwrap_or(i64::MAX).saturating_add(1)
}

/// The voter that a request names.
pub(super) fn voter(
    image: &Image,
    cluster: Option<&StrBytes>,
    node: i32,
    directory: Uuid,
    verb: &str,
) -> Result<Peer, ApiError> {
    let own = image.cluster_id().map(id_text).unwrap_or_default();
    if let Some(asked) = cluster.filter(|asked| asked.as_str() != own) {
        let message = format!("The given id \"{asked}\" doesn't match the cluster id \"{own}\"");
        return Err(ApiError::new(ErrorCode::INCONSISTENT_CLUSTER_ID, message));
    }
    if node < 0 || directory.is_nil() {
        let message = format!("{verb} voter request didn't include a valid voter");
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }
    Ok(Peer { node, directory })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use crate::wire::text;

    #[test]
    fn who_is_named() {
        let image = Fixture::new().image;
        let directory = Uuid::from_u128(9);
        let named = |cluster: Option<&str>, node, directory| {
            voter(&image, cluster.map(text).as_ref(), node, directory, "Add")
        };
        let own = id_text(image.cluster_id().unwrap());
        for cluster in [None, Some(own.as_str())] {
            assert_eq!(named(cluster, 3, directory), Ok(Peer { node: 3, directory }));
        }
        for (cluster, node, directory, code) in [
            (Some("other"), 3, directory, ErrorCode::INCONSISTENT_CLUSTER_ID),
            (None, -1, directory, ErrorCode::INVALID_REQUEST),
            (None, 3, Uuid::nil(), ErrorCode::INVALID_REQUEST),
        ] {
            assert_eq!(named(cluster, node, directory).unwrap_err().code, code);
        }
    }
}
