//! UpdateFeatures, and whether a broker can join at the levels in use.

use std::collections::BTreeMap;

use super::{Context, repeated};
use crate::base::error::ErrorCode;
use crate::base::levels::{LEVEL_FLOOR, METADATA_LEVEL};
use crate::cluster::metadata::command::{ApiError, FeatureUpdate, Registration, UpgradeType};
use crate::cluster::metadata::features::{IMPLIED_FEATURES, supported_features};
use crate::cluster::metadata::image::Image;
use crate::cluster::metadata::record::Record;

/// Changes the levels of features, all or none.
pub(super) fn update(
    image: &Image,
    context: &Context<'_>,
    updates: &[FeatureUpdate],
    records: &mut Vec<Record>,
) -> Result<(), ApiError> {
    if let Some(name) = repeated(updates.iter().map(|update| update.name.as_str())).first() {
        let message = format!("Feature {name} is in the request more than once.");
        return Err(ApiError::new(ErrorCode::INVALID_REQUEST, message));
    }
    for update in updates {
        check(image, context.node_id, update, level_in_force(image, &update.name))?;
    }
    let changes = updates.iter().filter(|update| level_in_force(image, &update.name) != update.level);
    records.extend(changes.map(|update| Record::Feature { name: update.name.clone(), level: update.level }));
    Ok(())
}

/// The level that clients see.
fn level_in_force(image: &Image, name: &str) -> i16 {
    match IMPLIED_FEATURES.iter().find(|(feature, ..)| *feature == name) {
        Some((_, implied)) => *implied,
        None => image.features().get(name).copied().unwrap_or(0),
    }
}

/// In Kafka's order: whoever asks for a level that nobody supports is told so, whichever way it is.
fn check(image: &Image, controller: i32, update: &FeatureUpdate, before: i16) -> Result<(), ApiError> {
    let FeatureUpdate { name, level, upgrade } = update;
    let refuse = |message| Err(ApiError::new(ErrorCode::INVALID_UPDATE_VERSION, message));
    let invalid = |why: &str| refuse(format!("Invalid update version {level} for feature {name}. {why}"));
    if *upgrade == UpgradeType::Unknown {
        return invalid("The controller does not support the given upgrade type.");
    }
    if *level < 0 {
        return invalid("A feature version cannot be less than 0.");
    }
    if let Some((_, implied)) = IMPLIED_FEATURES.iter().find(|(feature, ..)| feature == name) {
        if *level == before {
            return Ok(());
        }
        return invalid(&format!("It cannot be set: it is always {implied}."));
    }
    if let Some(why) = who_lacks(image, controller, name, *level) {
        return invalid(&why);
    }
    if *level < before && *upgrade == UpgradeType::Upgrade {
        return invalid(
            "Can't downgrade the version of this feature without setting the upgrade type to either safe or unsafe \
             downgrade.",
        );
    }
    if *level > before && *upgrade != UpgradeType::Upgrade {
        return invalid("Can't downgrade to a newer version.");
    }
    if name == METADATA_LEVEL && *level < before {
        // Every level adds what the ones below it cannot say.
        let why = match upgrade {
            UpgradeType::UnsafeDowngrade => "Unsafe metadata downgrade is not supported in this version.",
            _ => "Refusing to perform the requested downgrade because it might delete metadata information.",
        };
        return refuse(format!("Unsupported {name} downgrade from {before} to {level}. {why}"));
    }
    Ok(())
}

/// Who does not support a level of a feature. Every broker can do without a feature, but for the metadata's level.
fn who_lacks(image: &Image, controller: i32, name: &str, level: i16) -> Option<String> {
    let own = supported_features();
    let is_registered = image.brokers().any(|broker| broker.feature_levels().any(|(known, _)| known == name));
    if !own.contains_key(name) && !is_registered {
        let unknown = format!("Local controller {controller} does not support this feature.");
        return Some(if level == 0 { format!("Feature {name} not found.") } else { unknown });
    }
    if name == METADATA_LEVEL
        && let Some(why) = unsupported(&own, name, level)
    {
        return Some(format!("Local controller {controller} {why}"));
    }
    let mut brokers = image.brokers().filter(|_| level > 0);
    brokers.find_map(|broker| {
        Some(format!("Broker {} {}", broker.id, unsupported(&broker.features, name, level)?))
    })
}

fn unsupported(supported: &BTreeMap<String, (i16, i16)>, name: &str, level: i16) -> Option<String> {
    match supported.get(name) {
        None => Some("does not support this feature.".to_owned()),
        Some((low, high)) if !(*low..=*high).contains(&level) => {
            Some(format!("only supports versions {low}-{high}"))
        }
        Some(_) => None,
    }
}

/// The record of `--upgrade`. Unlike the raise of a new cluster, it comes with no new defaults.
pub(super) fn raise_to_floor(image: &Image) -> Option<Record> {
    (image.metadata_level() < LEVEL_FLOOR)
        .then(|| Record::Feature { name: METADATA_LEVEL.to_owned(), level: LEVEL_FLOOR })
}

/// The record that raises the metadata level of a new cluster, if this registration is that of its last founder. All voters
/// must be founders that ask for the level, and all brokers must support it.
pub(super) fn raise_for_founders(
    image: &Image,
    context: &Context<'_>,
    registration: &Registration,
) -> Option<Record> {
    let features_of = |id: i32| match id == registration.id {
        true => Some(&registration.features.levels),
        false => image.broker(id).map(|broker| &broker.features),
    };
    let wanted_by = |id: &i32| match *id == registration.id {
        true => registration.features.founder_level,
        false => image.broker(*id)?.founder_level(),
    };
    // `None` sorts first: one voter that asks for nothing keeps the level as it is.
    let level = context.voters.iter().map(wanted_by).min()??;
    let supports = |id| features_of(id).is_some_and(|own| unsupported(own, METADATA_LEVEL, level).is_none());
    let mut brokers = image.brokers().map(|broker| broker.id).chain([registration.id]);
    (image.metadata_level() < LEVEL_FLOOR && level >= LEVEL_FLOOR && brokers.all(supports))
        .then(|| Record::Feature { name: METADATA_LEVEL.to_owned(), level })
}

/// Refuses a broker that does not support a level in use.
pub(super) fn check_supported(
    image: &Image,
    supported: &BTreeMap<String, (i16, i16)>,
) -> Result<(), ApiError> {
    for (name, level) in image.features() {
        if let Some(why) = unsupported(supported, name, *level) {
            let message = format!(
                "Unable to register because the broker does not support finalized version {level} of {name}: it {why}"
            );
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::levels::LEVEL_MAX;
    use crate::cluster::metadata::decide::fixture::{Cluster, registration};
    use crate::cluster::metadata::{BrokerFeatures, Command, Reply};
    use uuid::Uuid;

    const F: &str = "example.version";

    fn cluster(ranges: &[(i16, i16)]) -> Cluster {
        let mut cluster = Cluster::unformed();
        for (id, range) in (1..).zip(ranges) {
            let mut features = supported_features();
            features.insert(F.into(), *range);
            let registration = Registration { features: features.into(), ..registration(id) };
            assert!(matches!(cluster.run(&Command::RegisterBroker(registration)), Reply::Registered(Ok(_))));
        }
        cluster
    }

    fn update(cluster: &mut Cluster, updates: &[(&str, i16, UpgradeType)]) -> Result<(), ErrorCode> {
        let updates = updates
            .iter()
            .map(|(name, level, upgrade)| FeatureUpdate {
                name: (*name).into(),
                level: *level,
                upgrade: *upgrade,
            })
            .collect();
        let Reply::FeaturesUpdated(result) =
            cluster.run(&Command::UpdateFeatures { updates, validate_only: false })
        else {
            panic!()
        };
        result.map_err(|error| error.code)
    }

    #[test]
    fn upgrades_and_downgrades() {
        use UpgradeType::{SafeDowngrade, Unknown, UnsafeDowngrade, Upgrade};
        const INVALID: Result<(), ErrorCode> = Err(ErrorCode::INVALID_UPDATE_VERSION);
        // (level before, name, level, upgrade type) -> result; broker 1 supports 0 to 3 of the feature, broker 2 0 to 2.
        let cases = [
            (0, F, 2, Upgrade, Ok(())),
            (2, F, 2, SafeDowngrade, Ok(())),
            (2, F, 1, SafeDowngrade, Ok(())),
            (2, F, 0, UnsafeDowngrade, Ok(())),
            (2, F, 1, Upgrade, INVALID),
            (1, F, 2, SafeDowngrade, INVALID),
            (0, F, -1, Upgrade, INVALID),
            (0, F, 3, Upgrade, INVALID),
            (0, "no.such", 1, Upgrade, INVALID),
            (0, "no.such", 0, SafeDowngrade, INVALID),
            (0, F, 1, Unknown, INVALID),
            (0, METADATA_LEVEL, 2, Upgrade, Ok(())),
            (0, METADATA_LEVEL, LEVEL_MAX + 1, Upgrade, INVALID),
            (2, METADATA_LEVEL, 1, SafeDowngrade, INVALID),
            (2, METADATA_LEVEL, 1, UnsafeDowngrade, INVALID),
        ];
        for (before, name, level, upgrade, expected) in cases {
            let mut cluster = cluster(&[(0, 3), (0, 2)]);
            if before > 0 {
                update(&mut cluster, &[(name, before, Upgrade)]).unwrap();
            }
            let result = update(&mut cluster, &[(name, level, upgrade)]);
            assert_eq!(result, expected, "{before} to {level} of {name}");
            let after = if expected.is_ok() { level } else { before };
            assert_eq!(cluster.image.features().get(name).copied().unwrap_or(0), after);
        }
    }

    #[test]
    fn an_implied_feature_accepts_only_the_level_in_force() {
        for (name, level) in IMPLIED_FEATURES {
            let mut cluster = cluster(&[(0, 2)]);
            assert_eq!(update(&mut cluster, &[(name, level, UpgradeType::Upgrade)]), Ok(()));
            assert!(update(&mut cluster, &[(name, level + 1, UpgradeType::Upgrade)]).is_err());
            assert!(update(&mut cluster, &[(name, 0, UpgradeType::SafeDowngrade)]).is_err());
            assert!(!cluster.image.features().contains_key(name));
        }
    }

    #[test]
    fn only_a_cluster_of_new_founders_raises_its_level_itself() {
        let upgraded = BrokerFeatures::from(supported_features());
        let founder = BrokerFeatures { founder_level: Some(LEVEL_MAX), ..upgraded.clone() };
        let released = BrokerFeatures::from(BTreeMap::from([(METADATA_LEVEL.to_owned(), (1, 2))]));
        // Brokers 1 and 2 vote. The levels after brokers 3, 1 and 2 have registered, in that order.
        let cases = [
            ([&upgraded, &founder, &founder], [1, 1, LEVEL_MAX]),
            ([&upgraded, &upgraded, &founder], [1, 1, 1]),
            ([&released, &founder, &founder], [1, 1, 1]),
        ];
        for (features, expected) in cases {
            let mut cluster = Cluster::unformed();
            cluster.voters = [1, 2].into();
            let register = |(id, features): (i32, &BrokerFeatures)| {
                let registration = Registration { features: features.clone(), ..registration(id) };
                cluster.run(&Command::RegisterBroker(registration));
                cluster.image.metadata_level()
            };
            let levels: Vec<i16> = [3, 1, 2].into_iter().zip(features).map(register).collect();
            assert_eq!(levels, expected);
        }
    }

    #[test]
    fn all_or_none_and_validation() {
        let mut cluster = cluster(&[(0, 2)]);
        let up = UpgradeType::Upgrade;
        assert!(update(&mut cluster, &[(METADATA_LEVEL, 1, up), (F, 3, up)]).is_err());
        assert_eq!(update(&mut cluster, &[(F, 1, up), (F, 2, up)]), Err(ErrorCode::INVALID_REQUEST));
        assert!(cluster.image.features().is_empty());
        let updates = vec![FeatureUpdate { name: F.into(), level: 1, upgrade: up }];
        let reply = cluster.run(&Command::UpdateFeatures { updates, validate_only: true });
        assert_eq!(reply, Reply::FeaturesUpdated(Ok(())));
        assert!(cluster.image.features().is_empty());
    }

    #[test]
    fn who_does_not_support_a_level_in_use_cannot_join() {
        let mut cluster = cluster(&[(0, 2)]);
        update(&mut cluster, &[(METADATA_LEVEL, 2, UpgradeType::Upgrade)]).unwrap();
        let old = BTreeMap::from([(METADATA_LEVEL.to_owned(), (1, 1))]);
        for features in [BTreeMap::new(), old] {
            let registration = Registration {
                features: features.into(),
                incarnation: Uuid::from_u128(71),
                ..registration(2)
            };
            let Reply::Registered(Err(error)) = cluster.run(&Command::RegisterBroker(registration)) else {
                panic!()
            };
            assert_eq!(error.code, ErrorCode::UNSUPPORTED_VERSION);
        }
        let fits = Registration { features: supported_features().into(), ..registration(2) };
        assert!(matches!(cluster.run(&Command::RegisterBroker(fits)), Reply::Registered(Ok(_))));
    }
}
