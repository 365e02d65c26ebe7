//! ApiVersions (18): what this broker speaks (KIP-35, KIP-511) and which features it has (KIP-584).
//!
//! Features come from the image: finalized levels as they are, supported ranges from this broker's registration.
//! `group.version`, `share.version`, `streams.version` and `transaction.version` have fixed levels. `metadata.version`
//! and `kraft.version` speak of Kafka's own metadata log and are never there. Kafka UI takes the version of Kafka from the
//! first one: without it, it shows "Unknown"; with it, it would offer what is not served here, such as quotas.

use crate::access::{Permission, Restricted, Scope};
use crate::audit::Audit;
use crate::table::{ApiId, ApiSpec, kafka_specs};
use crate::wire::text;
use crate::{Api, View};
use kafka_protocol::messages::api_versions_response::{ApiVersion, FinalizedFeatureKey, SupportedFeatureKey};
use kafka_protocol::messages::{ApiVersionsRequest, ApiVersionsResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::features::IMPLIED_FEATURES;
use ringlog_machine::cluster::metadata::id_text;

/// The first version that may name features whose lowest level is 0 (KIP-1022): earlier clients fail on them.
const FEATURE_LEVEL_ZERO_SINCE: i16 = 4;

/// The response to an authenticated client. If the client meant to reach another cluster or broker, its metadata is stale and
/// it must bootstrap again (KIP-1242).
pub fn respond(version: i16, request: &ApiVersionsRequest, view: View<'_>) -> ApiVersionsResponse {
    let response = respond_before_login(version, request, view);
    let is_misrouted = request.cluster_id.as_deref().is_some_and(|cluster| {
        request.node_id != view.node_id || view.image.cluster_id().is_some_and(|id| id_text(id) != cluster)
    });
    if is_misrouted && response.error_code == ErrorCode::NONE.0 {
        return refuse(ErrorCode::REBOOTSTRAP_REQUIRED);
    }
    response
}

/// The response before a SASL login. As in Kafka, it does not reveal whether the cluster and node ids match.
pub fn respond_before_login(
    version: i16,
    request: &ApiVersionsRequest,
    view: View<'_>,
) -> ApiVersionsResponse {
    if request.cluster_id.is_some() != (request.node_id != -1) {
        return refuse(ErrorCode::INVALID_REQUEST);
    }
    reply(version, request, view)
}

/// The answer to a version that is served.
#[must_use]
pub fn reply(version: i16, request: &ApiVersionsRequest, view: View<'_>) -> ApiVersionsResponse {
    let named =
        is_software_name(&request.client_software_name) && is_software_name(&request.client_software_version);
    if version >= 3 && !named {
        return refuse(ErrorCode::INVALID_REQUEST);
    }
    let response = ApiVersionsResponse::default().with_api_keys(kafka_specs().map(range).collect());
    if version < 3 {
        return response;
    }
    let supported = view.image.broker(view.node_id).into_iter().flat_map(|broker| broker.feature_levels());
    let supported = supported.chain(IMPLIED_FEATURES.map(|(name, level)| (name, (0, level))));
    let supported = supported.filter(|(_, (min, _))| *min > 0 || version >= FEATURE_LEVEL_ZERO_SINCE).map(
        |(name, (min, max))| {
            SupportedFeatureKey::default().with_name(text(name)).with_min_version(min).with_max_version(max)
        },
    );
    let finalized = view.image.features().iter().map(|(name, level)| (name.as_str(), *level));
    let finalized = finalized.chain(IMPLIED_FEATURES).map(|(name, level)| {
        FinalizedFeatureKey::default()
            .with_name(text(name))
            .with_min_version_level(level)
            .with_max_version_level(level)
    });
    response
        .with_supported_features(supported.collect())
        .with_finalized_features(finalized.collect())
        .with_finalized_features_epoch(view.image.offset().unwrap_or(-1))
}

/// The answer to a version that is not served, to be encoded as version 0, which every client can read: the error
/// and the versions of ApiVersions alone (KIP-511).
#[must_use]
pub fn unsupported_version() -> ApiVersionsResponse {
    refuse(ErrorCode::UNSUPPORTED_VERSION).with_api_keys(vec![range(ApiId::ApiVersions.spec())])
}

fn refuse(error: ErrorCode) -> ApiVersionsResponse {
    ApiVersionsResponse::default().with_error_code(error.0)
}

fn range(api: &ApiSpec) -> ApiVersion {
    ApiVersion::default().with_api_key(api.key).with_min_version(api.advertised_min).with_max_version(api.max)
}

/// Kafka's rule for the name and version of a client's software: letters, digits, dots and dashes, beginning and
/// ending with a letter or digit.
fn is_software_name(name: &str) -> bool {
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    ends(bytes.first())
        && ends(bytes.last())
        && bytes.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-'))
}

impl Api for ApiVersionsRequest {
    /// Open to every client: it is needed to bootstrap.
    const PERMISSIONS: &[Permission] = &[];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, _: Scope<'_>) -> Restricted<ApiVersionsResponse> {
        Restricted::No
    }

    fn set_throttle_ms(response: &mut ApiVersionsResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &ApiVersionsResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use ringlog_machine::base::levels::{LEVEL_FLOOR, LEVEL_MAX, METADATA_LEVEL};

    fn request() -> ApiVersionsRequest {
        ApiVersionsRequest::default()
            .with_client_software_name(text("apache-kafka-java"))
            .with_client_software_version(text("4.1.0"))
    }

    #[test]
    fn every_api_of_the_table_with_produce_from_zero() {
        let fixture = Fixture::new();
        for version in 0..=5 {
            let response = reply(version, &request(), fixture.view());
            assert_eq!((response.error_code, response.api_keys.len()), (0, kafka_specs().count()));
            let produce = &response.api_keys[0];
            assert_eq!((produce.api_key, produce.min_version, produce.max_version), (0, 0, 13));
            let join = response.api_keys.iter().find(|api| api.api_key == 11).unwrap();
            assert_eq!(join.min_version, 0);
            assert!(response.api_keys.iter().all(|api| api.api_key != 4 && api.api_key != 38));
            assert_eq!(response.supported_features.is_empty(), version < 3);
            assert_eq!(response.finalized_features_epoch >= 0, version >= 3);
        }
    }

    #[test]
    fn features_are_those_of_the_image_and_those_that_follow_from_it() {
        let fixture = Fixture::new();
        let response = reply(4, &request(), fixture.view());
        let finalized: Vec<_> =
            response.finalized_features.iter().map(|it| (&*it.name, it.max_version_level)).collect();
        let supported: Vec<_> =
            response.supported_features.iter().map(|it| (&*it.name, it.max_version)).collect();
        let implied =
            [("group.version", 1), ("share.version", 2), ("transaction.version", 2), ("streams.version", 1)];
        assert_eq!(finalized, [&[(METADATA_LEVEL, LEVEL_FLOOR)][..], &implied].concat());
        assert_eq!(supported, [&[(METADATA_LEVEL, LEVEL_MAX)][..], &implied].concat());
        assert_eq!(Some(response.finalized_features_epoch), fixture.image.offset());
        assert_eq!(reply(3, &request(), fixture.view()).supported_features.len(), 1, "none has the level 0");
    }

    #[test]
    fn a_client_of_another_cluster_or_broker_must_bootstrap_again() {
        let fixture = Fixture::new();
        let (view, cluster) = (fixture.view(), id_text(fixture.image.cluster_id().unwrap()));
        let (cluster, node) = (Some(cluster.as_str()), view.node_id);
        let (none, invalid) = (ErrorCode::NONE, ErrorCode::INVALID_REQUEST);
        for (cluster_id, node_id, before_login, after_login) in [
            (None, -1, none, none),
            (cluster, node, none, none),
            (cluster, node + 1, none, ErrorCode::REBOOTSTRAP_REQUIRED),
            (Some("other"), node, none, ErrorCode::REBOOTSTRAP_REQUIRED),
            (cluster, -1, invalid, invalid),
            (None, node, invalid, invalid),
        ] {
            let request = request().with_cluster_id(cluster_id.map(text)).with_node_id(node_id);
            assert_eq!(respond_before_login(5, &request, view).error_code, before_login.0, "{request:?}");
            assert_eq!(respond(5, &request, view).error_code, after_login.0, "{request:?}");
        }
    }

    #[test]
    fn software_names() {
        let fixture = Fixture::new();
        for (name, ok) in [("librdkafka", true), ("a", true), ("", false), ("-a", false), ("a b", false)] {
            let request = request().with_client_software_name(text(name));
            let code = if ok { ErrorCode::NONE } else { ErrorCode::INVALID_REQUEST };
            assert_eq!(reply(3, &request, fixture.view()).error_code, code.0, "{name:?}");
            assert_eq!(reply(2, &request, fixture.view()).error_code, 0, "version 2 has no names");
        }
    }

    #[test]
    fn an_unknown_version_is_told_the_known_ones() {
        let response = unsupported_version();
        let keys: Vec<_> =
            response.api_keys.iter().map(|api| (api.api_key, api.min_version, api.max_version)).collect();
        assert_eq!((response.error_code, keys), (35, vec![(18, 0, 5)]));
    }
}
