//! UpdateFeatures (57): levels of what the whole cluster agrees on (KIP-584). All of them change, or none.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::definition::error_codes;
use crate::wire::text;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::{ApiError, Command, FeatureUpdate, UpgradeType};
use serde_json::{Value, json};

/// The command.
#[must_use]
pub fn to_command(version: i16, request: &UpdateFeaturesRequest) -> Command {
    let update = |asked: &FeatureUpdateKey| {
        let upgrade = match (version, asked.upgrade_type) {
            (0, _) if asked.allow_downgrade => UpgradeType::SafeDowngrade,
            (0, _) | (_, 1) => UpgradeType::Upgrade,
            (_, 2) => UpgradeType::SafeDowngrade,
            (_, 3) => UpgradeType::UnsafeDowngrade,
            _ => UpgradeType::Unknown,
        };
        FeatureUpdate { name: asked.feature.to_string(), level: asked.max_version_level, upgrade }
    };
    let updates = request.feature_updates.iter().map(update).collect();
    Command::UpdateFeatures { updates, validate_only: request.validate_only }
}

/// The response.
#[must_use]
pub fn reply(
    version: i16,
    request: &UpdateFeaturesRequest,
    result: Result<(), ApiError>,
) -> UpdateFeaturesResponse {
    if let Err(error) = result {
        let message = match error.code {
            ErrorCode::INVALID_UPDATE_VERSION => format!(
                "The update failed for all features since the following feature had an error: {}",
                error.message
            ),
            _ => error.message,
        };
        return UpdateFeaturesResponse::default()
            .with_error_code(error.code.0)
            .with_error_message(Some(text(&message)));
    }
    let named = request.feature_updates.iter().filter(|_| version < 2);
    let results = named.map(|asked| {
        UpdatableFeatureResult::default().with_feature(asked.feature.clone()).with_error_message(None)
    });
    UpdateFeaturesResponse::default().with_error_message(None).with_results(results.collect())
}

impl Api for UpdateFeaturesRequest {
    const PERMISSIONS: &[Permission] = &[permission!(Alter on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<UpdateFeaturesResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            reply(scope.version, self, Err(access::api_error(error)))
        })
    }

    fn is_validate_only(&self) -> bool {
        self.validate_only
    }

    fn set_throttle_ms(response: &mut UpdateFeaturesResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &UpdateFeaturesResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: code results [code]);
    }
}

fn audit_items(request: &UpdateFeaturesRequest, visit: &mut dyn FnMut(Value)) {
    for update in &request.feature_updates {
        visit(json!({"feature": update.feature.as_str(), "level": update.max_version_level}));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(upgrade_type: i8, allow_downgrade: bool) -> UpdateFeaturesRequest {
        let key = FeatureUpdateKey::default().with_feature(text("f")).with_max_version_level(2);
        let key = key.with_upgrade_type(upgrade_type).with_allow_downgrade(allow_downgrade);
        UpdateFeaturesRequest::default().with_feature_updates(vec![key])
    }

    #[test]
    fn ways_to_another_level() {
        for (version, kind, down, right) in [
            (0, 1, false, UpgradeType::Upgrade),
            (0, 1, true, UpgradeType::SafeDowngrade),
            (1, 1, false, UpgradeType::Upgrade),
            (2, 2, false, UpgradeType::SafeDowngrade),
            (2, 3, false, UpgradeType::UnsafeDowngrade),
            (2, 0, false, UpgradeType::Unknown),
        ] {
            let update = FeatureUpdate { name: "f".into(), level: 2, upgrade: right };
            let command = Command::UpdateFeatures { updates: vec![update], validate_only: false };
            assert_eq!(to_command(version, &request(kind, down)), command, "version {version}, type {kind}");
        }
    }

    #[test]
    fn all_or_none() {
        let request = request(1, false);
        assert_eq!(reply(1, &request, Ok(())).results.len(), 1);
        assert!(reply(2, &request, Ok(())).results.is_empty());
        let error = ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, "why");
        let refused = reply(1, &request, Err(error));
        assert_eq!((refused.error_code, refused.results.len()), (95, 0));
        assert!(refused.error_message.unwrap().ends_with("had an error: why"));
    }
}
