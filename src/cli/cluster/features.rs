//! `cluster features`.

use std::collections::BTreeMap;

use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest};
use kafka_protocol::protocol::StrBytes;
use serde_json::{Value, json};

use super::FeaturesArgs;
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::Result;
use ringlog_client::kafka::{Client, caps, check};
use ringlog_client::output::{Table, print_json};
use ringlog_platform::stderr::say;

/// Kafka's numbers of what may happen to a level.
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

/// A feature: the levels that the broker which answered supports, and the one in use.
#[derive(Debug, Default)]
struct Feature {
    supported: Option<(i16, i16)>,
    level: i16,
}

/// The feature levels. After a change they come from the controller, because other brokers may not have applied it yet.
fn ask(client: &mut Client, is_changed: bool) -> Result<BTreeMap<String, Feature>> {
    let request = ApiVersionsRequest::default()
        .with_client_software_name(StrBytes::from_static_str("ringlog"))
        .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
    let response = if is_changed {
        client.call_controller(&request, caps::ANY)?
    } else {
        client.call_any(&request, caps::ANY)?
    };
    check(response.error_code, || "describing features".to_owned(), None)?;
    let mut features = BTreeMap::<String, Feature>::new();
    for feature in response.supported_features {
        let supported = Some((feature.min_version, feature.max_version));
        features.entry(feature.name.to_string()).or_default().supported = supported;
    }
    for feature in response.finalized_features {
        features.entry(feature.name.to_string()).or_default().level = feature.max_version_level;
    }
    Ok(features)
}

fn change(client: &mut Client, args: &FeaturesArgs) -> std::result::Result<(), Failure> {
    let mut updates = Vec::new();
    for (name, level) in &args.set {
        let level = level
            .parse::<i16>()
            .map_err(|_| Failure::usage(format!("--set {name}={level}: the level must be a number")))?;
        let key = FeatureUpdateKey::default().with_feature(StrBytes::from_string(name.clone()));
        let kind = if args.downgrade { SAFE_DOWNGRADE } else { UPGRADE };
        updates.push(key.with_max_version_level(level).with_upgrade_type(kind));
    }
    let request = UpdateFeaturesRequest::default()
        .with_timeout_ms(client.timeout_i32())
        .with_feature_updates(updates)
        .with_validate_only(args.validate_only);
    let updated = client.call_controller(&request, caps::ANY).and_then(|response| {
        check(response.error_code, || "updating features".to_owned(), response.error_message.as_ref())?;
        Ok(response)
    });
    let response = updated.map_err(|error| client.diagnose(error))?;
    for result in &response.results {
        let what = || format!("feature {}", result.feature.as_str());
        check(result.error_code, what, result.error_message.as_ref())?;
    }
    Ok(())
}

/// `cluster features`.
pub fn features(connect: &ConnectArgs, args: &FeaturesArgs) -> std::result::Result<(), Failure> {
    let mut client = connect.client()?;
    if !args.set.is_empty() {
        change(&mut client, args)?;
        if args.validate_only && !connect.json {
            say("the change is valid; nothing was changed (--validate-only)");
        }
    }
    let features = client.retry(|client| ask(client, !args.set.is_empty()))?;
    if connect.json {
        return print_json(&document(&features));
    }
    let mut table = Table::new(&["FEATURE", "LEVEL", "SUPPORTED"]);
    for (name, feature) in &features {
        let supported = feature.supported.map_or("-".to_owned(), |(low, high)| format!("{low} to {high}"));
        table.row(vec![name.clone(), feature.level.to_string(), supported]);
    }
    table.print()
}

/// The document of `cluster features`.
pub fn features_document(client: &mut Client) -> Result<Value> {
    Ok(document(&client.retry(|client| ask(client, false))?))
}

fn document(features: &BTreeMap<String, Feature>) -> Value {
    let list: Vec<Value> = features
        .iter()
        .map(|(name, feature)| {
            let (low, high) = feature.supported.unzip();
            json!({ "feature": name, "level": feature.level, "supported_min": low, "supported_max": high })
        })
        .collect();
    json!({ "features": list })
}
