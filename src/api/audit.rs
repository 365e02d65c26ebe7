//! Helpers for the items that the audit log records of a request that changes the cluster.
//!
//! Each API lists its fields one by one, so a secret reaches the log only if the API names it.

use crate::resource::{BROKER, BROKER_LOGGER, GROUP, TOPIC};
use kafka_protocol::messages::BrokerId;
use kafka_protocol::protocol::StrBytes;
use ringlog_machine::cluster::config::groups::group_option;
use ringlog_machine::cluster::config::{Update, broker_setting, topic_option};
use serde_json::{Value, json};
use std::fmt::Display;

const HIDDEN: &str = "[hidden]";
/// The most elements of a list within an item, such as the partitions of a topic.
const LIST_MAX: usize = 100;

/// A function that visits a JSON object for each topic, ACL or other item that a request changes. `None` for an API that is
/// not audited.
pub(crate) type Audit<R> = Option<fn(&R, &mut dyn FnMut(Value))>;

/// The name of a wire code, or the number if it has none.
pub(super) fn name(names: &[&str], code: i8) -> Value {
    usize::try_from(code).ok().and_then(|index| names.get(index)).map_or(json!(code), |name| json!(name))
}

/// The same for a part of an ACL or of a filter.
pub(super) fn acl_name<T: TryFrom<i8> + Display>(code: i8) -> Value {
    // Only pattern types leave code 2 to filters.
    T::try_from(code)
        .map_or_else(|_| name(&["UNKNOWN", "ANY", "MATCH"], code), |value| json!(value.to_string()))
}

pub(super) trait Listed: ExactSizeIterator<Item: Into<Value>> + Sized {
    /// A JSON array of the first elements. If there are more, it ends with their number.
    fn listed(self) -> Value {
        let omitted = self.len().saturating_sub(LIST_MAX);
        let rest = (omitted > 0).then(|| json!({"omitted": omitted}));
        Value::Array(self.take(LIST_MAX).map(Into::into).chain(rest).collect())
    }
}

impl<I: ExactSizeIterator<Item: Into<Value>>> Listed for I {}

pub(super) fn ids(brokers: &[BrokerId]) -> Value {
    brokers.iter().map(|id| id.0).listed()
}

/// The value of a setting, if it is known to be no secret. Secrets are static settings, and an unknown name may be a
/// misspelled one of them.
pub fn shown(resource_type: i8, setting: &str, value: Option<&StrBytes>) -> Value {
    let is_public = match resource_type {
        TOPIC => topic_option(setting).is_some(),
        GROUP => group_option(setting).is_some(),
        BROKER => broker_setting(setting).is_some_and(|option| option.update != Update::ReadOnly),
        other => other == BROKER_LOGGER,
    };
    json!(value.map(|value| if is_public { value.as_str() } else { HIDDEN }))
}

pub(super) fn config_resource(
    resource_type: i8,
    name: &str,
    settings: impl ExactSizeIterator<Item = Value>,
) -> Value {
    let resource_type = match resource_type {
        TOPIC => json!("TOPIC"),
        BROKER => json!("BROKER"),
        BROKER_LOGGER => json!("BROKER_LOGGER"),
        GROUP => json!("GROUP"),
        other => json!(other),
    };
    json!({"resource_type": resource_type, "resource": name, "settings": settings.listed()})
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Api;
    use crate::wire::text;
    use kafka_protocol::messages::alter_user_scram_credentials_request::ScramCredentialUpsertion;
    use kafka_protocol::messages::{
        AlterUserScramCredentialsRequest, DeleteRecordsRequest, delete_records_request,
    };

    fn items<R: Api>(request: &R) -> Vec<Value> {
        let mut items = Vec::new();
        R::AUDIT.expect("the API is audited")(request, &mut |item| items.push(item));
        items
    }

    #[test]
    fn only_values_of_known_dynamic_settings_are_shown() {
        let value = |resource_type, setting| shown(resource_type, setting, Some(&text("v")));
        assert_eq!([value(TOPIC, "retention.ms"), value(BROKER, "log.retention.ms")], ["v", "v"]);
        for setting in [
            "sasl.jaas.config",
            "ssl.key.password",
            "ssl.keystore.key",
            "ssl.keystore.password",
            "ssl.truststore.password",
            "listener.name.outside.plain.sasl.jaas.config",
            "listener.name.outside.ssl.keystore.key",
            "ssl.keystore.pasword",
        ] {
            assert_eq!([TOPIC, BROKER, GROUP, 99].map(|kind| value(kind, setting)), [HIDDEN; 4], "{setting}");
        }
    }

    #[test]
    fn a_credential_is_reduced_to_its_user_and_mechanism() {
        let credential = ScramCredentialUpsertion::default()
            .with_name(text("alice"))
            .with_mechanism(2)
            .with_salt("salt".into())
            .with_salted_password("salted".into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![credential]);
        let items = items(&request);
        assert_eq!(items, [json!({"operation": "set", "user": "alice", "mechanism": "SCRAM-SHA-512"})]);
    }

    #[test]
    fn a_long_list_ends_with_the_number_of_omitted_elements() {
        let topic = delete_records_request::DeleteRecordsTopic::default();
        let topic = topic.with_partitions(vec![Default::default(); LIST_MAX + 7]);
        let items = items(&DeleteRecordsRequest::default().with_topics(vec![topic]));
        assert_eq!(items[0]["partitions"].as_array().unwrap()[LIST_MAX..], [json!({"omitted": 7})]);
    }
}
