//! DescribeClientQuotas (48): lists the quotas of the entities that a filter selects.

use crate::Api;
use crate::access::{self, Permission, Restricted, Scope, permission};
use crate::audit::Audit;
use crate::create_acls::invalid;
use crate::wire::{outcome, some_text, text};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::describe_client_quotas_response::{EntityData, EntryData, ValueData};
use kafka_protocol::messages::{DescribeClientQuotasRequest, DescribeClientQuotasResponse};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::metadata::ApiError;
use ringlog_machine::cluster::security::quota::{
    CLIENT_ID, Entity, IP, QuotaKey, Quotas, USER, canonical_ip,
};

/// The match type that selects one name.
const EXACT: i8 = 0;
/// The match type that selects the default entity.
const DEFAULT: i8 = 1;
/// The match type that selects every name and the default.
const ANY: i8 = 2;

/// The response. A strict filter selects only entities that have no other parts than its components.
pub fn respond(request: &DescribeClientQuotasRequest, quotas: &Quotas) -> DescribeClientQuotasResponse {
    let components = &request.components;
    // An ip component is the only one of its filter.
    let ip = components.first().filter(|it| it.entity_type.as_str() == IP);
    let address = ip.and_then(|it| canonical_ip(it._match.as_deref()?));
    let is_selected = |entity: &Entity| {
        let has = |it: &ComponentData| {
            let is_name = |name| it.match_type == ANY || name == address.as_deref().or(it._match.as_deref());
            entity.parts().any(|(kind, name)| kind == it.entity_type.as_str() && is_name(name))
        };
        components.iter().all(has) && (!request.strict || entity.parts().count() == components.len())
    };
    let entries = check(components)
        .map(|()| quotas.iter().filter(|(entity, _)| is_selected(entity)).map(entry).collect());
    let (code, message) = outcome(&entries);
    DescribeClientQuotasResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_entries(entries.ok())
}

fn check(components: &[ComponentData]) -> Result<(), ApiError> {
    for (at, component) in components.iter().enumerate() {
        let kind = component.entity_type.as_str();
        if kind.is_empty() || components[..at].iter().any(|other| other.entity_type.as_str() == kind) {
            return Err(invalid("Each component of the filter needs an entity type of its own."));
        }
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            let message = format!("Unknown entity type `{kind}`. Use {USER}, {CLIENT_ID} or {IP}.");
            return Err(ApiError::new(ErrorCode::UNSUPPORTED_VERSION, message));
        }
        if kind == IP && components.len() > 1 {
            return Err(invalid("An ip component cannot be combined with others."));
        }
        if !matches!((component.match_type, &component._match), (EXACT, Some(_)) | (DEFAULT | ANY, None)) {
            return Err(invalid("A component needs match type 0 with a name, or 1 or 2 without one."));
        }
    }
    Ok(())
}

fn entry((entity, values): (Entity, Vec<(QuotaKey, f64)>)) -> EntryData {
    let part =
        |(kind, name)| EntityData::default().with_entity_type(text(kind)).with_entity_name(some_text(name));
    let value =
        |(key, value): (QuotaKey, f64)| ValueData::default().with_key(text(key.name())).with_value(value);
    let parts = entity.parts().map(part).collect();
    EntryData::default().with_entity(parts).with_values(values.into_iter().map(value).collect())
}

impl Api for DescribeClientQuotasRequest {
    const PERMISSIONS: &[Permission] = &[permission!(DescribeConfigs on Cluster)];
    const AUDIT: Audit<Self> = None;

    fn restrict(&mut self, scope: Scope<'_>) -> Restricted<DescribeClientQuotasResponse> {
        access::whole(scope.access.check_cluster(), |error| {
            DescribeClientQuotasResponse::default()
                .with_error_code(error.0)
                .with_error_message(access::message(error))
                .with_entries(None)
        })
    }

    fn set_throttle_ms(response: &mut DescribeClientQuotasResponse, ms: i32) {
        response.throttle_time_ms = ms;
    }

    fn visit_error_codes(response: &DescribeClientQuotasResponse, visit: &mut dyn FnMut(ErrorCode)) {
        visit(ErrorCode(response.error_code));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringlog_machine::cluster::security::quota::Selector;

    #[test]
    fn filters_select_as_in_kafka() {
        let mut quotas = Quotas::default();
        let alice = || Selector::Named("alice".to_owned());
        for (user, client_id) in [
            (alice(), Selector::Absent),
            (alice(), Selector::Default),
            (Selector::Default, Selector::Absent),
            (Selector::Absent, Selector::Default),
        ] {
            quotas.set(
                &Entity { user, client_id, ip: Selector::Absent },
                QuotaKey::ProducerByteRate,
                Some(1.0),
            );
        }
        let count = |parts: &[(&str, i8, Option<&str>)], strict| {
            let components = parts.iter().map(|(kind, how, name)| {
                ComponentData::default()
                    .with_entity_type(text(kind))
                    .with_match_type(*how)
                    .with_match(some_text(*name))
            });
            let request = DescribeClientQuotasRequest::default().with_components(components.collect());
            let response = respond(&request.with_strict(strict), &quotas);
            response.entries.map(|entries| entries.len()).ok_or(ErrorCode(response.error_code))
        };
        assert_eq!([count(&[], false), count(&[], true)], [Ok(4), Ok(0)]);
        let named = [(USER, EXACT, Some("alice"))];
        assert_eq!([count(&named, false), count(&named, true)], [Ok(2), Ok(1)]);
        assert_eq!(count(&[(USER, DEFAULT, None)], false), Ok(1));
        assert_eq!(count(&[(USER, ANY, None)], true), Ok(2));
        assert_eq!(count(&[(USER, ANY, None), (CLIENT_ID, DEFAULT, None)], true), Ok(1));
        assert_eq!(count(&[(IP, ANY, None)], true), Ok(0));
        assert_eq!(count(&[(USER, EXACT, None)], true), Err(ErrorCode::INVALID_REQUEST));
        assert_eq!(count(&[("group", ANY, None)], true), Err(ErrorCode::UNSUPPORTED_VERSION));
    }
}
