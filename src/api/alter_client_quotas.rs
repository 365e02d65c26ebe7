//! AlterClientQuotas (49): sets and removes the quotas of users, client ids and IP addresses.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::{Audit, Listed};
use crate::create_acls::invalid;
use crate::definition::error_codes;
use crate::wire::{outcome, owned};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::alter_client_quotas_response as response;
use kafka_protocol::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::quota::{
    CLIENT_ID, Entity, IP, QuotaKey, Selector, USER, canonical_ip,
};
use ringlog_machine::cluster::security::request::{ItemResult, NAME_BYTES_MAX, QuotaChange};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The change of each entry, or why it is invalid. An entity that appears twice is not changed.
pub fn plan(request: &AlterClientQuotasRequest) -> Vec<Result<QuotaChange, ApiError>> {
    let entities: Vec<_> = request.entries.iter().map(|entry| parse_entity(&entry.entity)).collect();
    let mut counts = BTreeMap::new();
    entities.iter().flatten().for_each(|entity| *counts.entry(entity).or_insert(0) += 1);
    let change = |(entry, entity): (&EntryData, &Result<Entity, String>)| {
        let entity = entity.clone()?;
        if counts[&entity] > 1 {
            return Err("The entity appears more than once in the request.".to_owned());
        }
        Ok(QuotaChange { values: parse_values(&entry.ops, QuotaKey::of_entity(entity.is_ip()))?, entity })
    };
    request.entries.iter().zip(&entities).map(change).map(|change| change.map_err(invalid)).collect()
}

/// The response with the result of each entry.
pub fn respond(request: &AlterClientQuotasRequest, results: &[ItemResult]) -> AlterClientQuotasResponse {
    let part = |part: &EntityData| {
        response::EntityData::default()
            .with_entity_type(part.entity_type.clone())
            .with_entity_name(part.entity_name.clone())
    };
    let entries = request.entries.iter().zip(results.iter().map(outcome)).map(|(entry, (code, message))| {
        response::EntryData::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_entity(entry.entity.iter().map(part).collect())
    });
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

fn parse_entity(parts: &[EntityData]) -> Result<Entity, String> {
    let mut entity = Entity::default();
    for part in parts {
        let kind = part.entity_type.as_str();
        let selector = match kind {
            USER => &mut entity.user,
            CLIENT_ID => &mut entity.client_id,
            IP if parts.len() > 1 => {
                return Err(format!("An {IP} cannot be combined with other entity types."));
            }
            IP => &mut entity.ip,
            _ => return Err(format!("Unknown entity type `{kind}`. Use {USER}, {CLIENT_ID} or {IP}.")),
        };
        if *selector != Selector::Absent {
            return Err(format!("The entity has more than one {kind}."));
        }
        *selector = match part.entity_name.as_deref() {
            None => Selector::Default,
            Some(name) if kind == IP => {
                Selector::Named(canonical_ip(name).ok_or("The name of an ip must be an IP address.")?)
            }
            Some(name) if (1..=NAME_BYTES_MAX).contains(&name.len()) => Selector::Named(name.to_owned()),
            Some(_) => return Err(format!("The name of a {kind} must have 1 to {NAME_BYTES_MAX} bytes.")),
        };
    }
    if parts.is_empty() {
        Err(format!("The entity must have a {USER}, a {CLIENT_ID} or an {IP}."))
    } else {
        Ok(entity)
    }
}

fn parse_values(ops: &[OpData], keys: &[QuotaKey]) -> Result<Vec<(QuotaKey, Option<f64>)>, String> {
    let mut values = Vec::new();
    for (at, op) in ops.iter().enumerate() {
        let name = op.key.as_str();
        if ops[..at].iter().any(|earlier| earlier.key == op.key) {
            return Err(format!("Quota {name} appears more than once for the entity."));
        }
        match QuotaKey::from_name(name).filter(|key| keys.contains(key)) {
            Some(key) if op.remove => values.push((key, None)),
            Some(key) => values.push((key, Some(check_value(key, op.value)?))),
            // Kafka, too, accepts the removal of what cannot be set.
            None if op.remove => {}
            None => {
                let known = keys.iter().map(|key| key.name()).collect::<Vec<_>>().join(", ");
                return Err(format!("Unknown quota `{name}` for this entity. Use one of {known}."));
            }
        }
    }
    Ok(values)
}

fn check_value(key: QuotaKey, value: f64) -> Result<f64, String> {
    let whole_max = match key {
        QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => Some(i64::MAX),
        QuotaKey::ConnectionCreationRate => Some(i32::MAX.into()),
        QuotaKey::RequestPercentage | QuotaKey::ControllerMutationRate => None,
    };
    if !value.is_finite() || value <= 0.0 {
        Err(format!("Quota {} must be a finite number above 0.", key.name()))
    } else if let Some(max) = whole_max.filter(|max| value.fract() != 0.0 || value > *max as f64) {
        Err(format!("Quota {} must be a whole number of at most {max}.", key.name()))
    } else {
        Ok(value)
    }
}

impl Api for AlterClientQuotasRequest {
    const PERMISSIONS: &[Permission] = &[permission!(AlterConfigs on Cluster)];
    const AUDIT: Audit<Self> = Some(audit_items);

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<AlterClientQuotasResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            let result = response::EntryData::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error));
            let entries = self.entries.iter().map(|entry| {
                let entity = entry.entity.iter().map(|part| {
                    response::EntityData::default()
                        .with_entity_type(part.entity_type.clone())
                        .with_entity_name(part.entity_name.clone())
                });
                result.clone().with_entity(entity.collect())
            });
            AlterClientQuotasResponse::default().with_entries(entries.collect())
        })
    }

    fn is_validate_only(&self) -> bool {
        self.validate_only
    }

    fn set_throttle_ms(response: &mut AlterClientQuotasResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &AlterClientQuotasResponse, visit: &mut dyn FnMut(ErrorCode)) {
        error_codes!(visit, response: entries [code]);
    }
}

fn audit_items(request: &AlterClientQuotasRequest, visit: &mut dyn FnMut(Value)) {
    for entry in &request.entries {
        visit(json!({
            "entity": entry.entity.iter().map(|part| {
                json!({"type": part.entity_type.as_str(), "name": owned(part.entity_name.as_ref())})
            }).listed(),
            "quotas": entry.ops.iter().map(|change| {
                json!({"name": change.key.as_str(), "value": (!change.remove).then_some(change.value)})
            }).listed(),
        }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{some_text, text};

    fn entry(parts: &[(&str, Option<&str>)], ops: &[(&str, f64)]) -> EntryData {
        let part = |(kind, name): &(&str, Option<&str>)| {
            EntityData::default().with_entity_type(text(kind)).with_entity_name(some_text(*name))
        };
        let op = |(key, value): &(&str, f64)| OpData::default().with_key(text(key)).with_value(*value);
        EntryData::default()
            .with_entity(parts.iter().map(part).collect())
            .with_ops(ops.iter().map(op).collect())
    }

    fn are_valid(entries: Vec<EntryData>) -> Vec<bool> {
        plan(&AlterClientQuotasRequest::default().with_entries(entries)).iter().map(Result::is_ok).collect()
    }

    #[test]
    fn only_an_ip_address_has_a_connection_rate() {
        let rate = [("connection_creation_rate", 1.0)];
        let mut removal = entry(&[(USER, None)], &rate);
        removal.ops[0].remove = true;
        let request =
            AlterClientQuotasRequest::default().with_entries(vec![entry(&[(IP, None)], &rate), removal]);
        let counts: Vec<_> = plan(&request).into_iter().map(|it| it.unwrap().values.len()).collect();
        assert_eq!(counts, [1, 0]);
    }

    #[test]
    fn invalid_entities_and_values_are_refused() {
        let (user, rate) = ((USER, Some("alice")), ("producer_byte_rate", 1.0));
        let refused = [
            entry(&[], &[rate]),
            entry(&[(USER, Some(""))], &[rate]),
            entry(&[user, (USER, None)], &[rate]),
            entry(&[(IP, None)], &[rate]),
            entry(&[(IP, None)], &[("connection_creation_rate", 1.5)]),
            entry(&[(IP, Some("proxy"))], &[("connection_creation_rate", 1.0)]),
            entry(&[(IP, None), user], &[("connection_creation_rate", 1.0)]),
            entry(&[user], &[("connection_creation_rate", 1.0)]),
            entry(&[("group", None)], &[rate]),
            entry(&[user], &[rate, rate]),
            entry(&[user], &[("other", 1.0)]),
            entry(&[user], &[("producer_byte_rate", 1.5)]),
            entry(&[user], &[("request_percentage", 0.0)]),
            entry(&[user], &[("request_percentage", f64::NAN)]),
        ];
        for entry in refused {
            assert_eq!(are_valid(vec![entry.clone()]), [false], "{entry:?}");
        }
        let twice = entry(&[user], &[rate]);
        let valid = entry(&[(CLIENT_ID, None), user], &[rate, ("request_percentage", 0.5)]);
        assert_eq!(are_valid(vec![twice.clone(), valid, twice]), [false, true, false]);
    }
}
