//! Records as settings with reserved names. A setting without a value removes the state.
//!
//! | name after `ringlog.` | setting of | value |
//! |---|---|---|
//! | `shard.keys` | a topic | `<index of the first partition>:<key>,<key>,...` |
//! | `replaced.directory.<directory id>` | a broker | `<topic id>=<claim>,<claim>;<topic id>=...` |
//! | `balancer.founded`, `balancer.rebalance` | the cluster | empty |
//! | `balancer.mode` | a broker | `maintenance`, `draining:<voters>` or `removed:<directory id>` |
//! | `balancer.move` | a topic | `<partition>:<reason>:<original replicas>` |
//! | `balancer.manual` | a topic | `<partition>,<partition>,...` |
//! | `balancer.factor` | a topic | the replication factor |
//! | `security.acl:<ACL>` | the cluster | empty |
//! | `security.scram:<user and hash>` | the cluster | `<iterations>:<salt>:<stored key>:<server key>`, in base64 |
//! | `security.quota:<entity and key>` | the cluster | a decimal number |
//! | `security.secret` | the cluster | the login secret, in base64 |
//!
//! The keys in security names are JSON arrays. A claim is `<partition>:<leader epoch>:<e if eligible><l if it led last>`.

use crate::cluster::metadata::balancing::{Reason, StoredMode};
use crate::cluster::metadata::codec::DecodeError;
use crate::cluster::metadata::record::Record;
use crate::cluster::metadata::replaced::{Claim, Claims};
use crate::cluster::metadata::security::QuotaValue;
use crate::cluster::security::acl::Acl;
use crate::cluster::security::credential::{Credential, LoginSecret};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde::Serialize;
use std::fmt::{Display, Write};
use std::str::FromStr;
use uuid::Uuid;

const SHARD_KEYS: &str = "ringlog.shard.keys";
const REPLACED: &str = "ringlog.replaced.directory.";
const BALANCER: &str = "ringlog.balancer.";
const SECURITY: &str = "ringlog.security.";

/// The pattern of the records that [`to_setting`] converts. It keeps matches over the other records exhaustive.
macro_rules! stored_as_setting {
    () => {
        Record::ShardKeys { .. }
            | Record::ReplacedDirectory { .. }
            | Record::FoundedWithBalancer(_)
            | Record::Rebalancing(_)
            | Record::BrokerMode { .. }
            | Record::Move { .. }
            | Record::ManualPartitions { .. }
            | Record::TargetFactor { .. }
            | Record::Acl { .. }
            | Record::Credential { .. }
            | Record::Quota { .. }
            | Record::LoginSecret(_)
    };
}
pub(crate) use stored_as_setting;

/// The setting record that stores `record`. `None` if it has a kind of its own.
pub(crate) fn to_setting(record: &Record) -> Option<Record> {
    let of_topic = |topic: &Uuid, name, value| Record::TopicSetting { topic: *topic, name, value };
    let of_broker = |node: &i32, name, value| Record::BrokerSetting { broker: Some(*node), name, value };
    let of_cluster = |name, value| Record::BrokerSetting { broker: None, name, value };
    let balancer = |name: &str| format!("{BALANCER}{name}");
    Some(match record {
        Record::ShardKeys { topic, first, keys } => {
            of_topic(topic, SHARD_KEYS.to_owned(), Some(format!("{first}:{}", join(keys))))
        }
        Record::ReplacedDirectory { node, directory, claims } => of_broker(
            node,
            format!("{REPLACED}{directory}"),
            (!claims.is_empty()).then(|| format_claims(claims)),
        ),
        Record::FoundedWithBalancer(is_set) => of_cluster(balancer("founded"), is_set.then(String::new)),
        Record::Rebalancing(is_set) => of_cluster(balancer("rebalance"), is_set.then(String::new)),
        Record::BrokerMode { node, mode } => of_broker(node, balancer("mode"), mode.map(format_mode)),
        Record::Move { topic, index, reason, original } => {
            of_topic(topic, balancer("move"), Some(format!("{index}:{}:{}", reason.name(), join(original))))
        }
        Record::ManualPartitions { topic, added } => {
            of_topic(topic, balancer("manual"), added.as_deref().map(join))
        }
        Record::TargetFactor { topic, factor } => {
            of_topic(topic, balancer("factor"), factor.map(|factor| factor.to_string()))
        }
        Record::Acl { acl, exists } => {
            let Acl { resource_type, pattern_type, name, principal, host, operation, permission } = acl;
            let key = (resource_type, pattern_type, name, principal, host, operation, permission);
            of_cluster(security_name("acl", &key), exists.then(String::new))
        }
        Record::Credential { user, hash, credential } => {
            of_cluster(security_name("scram", &(user, hash)), credential.as_ref().map(format_credential))
        }
        Record::Quota { entity, key, value } => {
            of_cluster(security_name("quota", &(entity, key)), value.map(|value| value.get().to_string()))
        }
        Record::LoginSecret(secret) => of_cluster(format!("{SECURITY}secret"), Some(BASE64.encode(secret.0))),
        _ => return None,
    })
}

/// The record that a setting with a reserved name stores. `None` for every other record.
pub(crate) fn from_setting(record: &Record) -> Result<Option<Record>, DecodeError> {
    let parsed = match record {
        Record::TopicSetting { topic, name, value } if name == SHARD_KEYS => {
            parse_shard_keys(*topic, value.as_deref())
        }
        Record::TopicSetting { topic, name, value } if name.starts_with(BALANCER) => {
            parse_topic_balancing(*topic, &name[BALANCER.len()..], value.as_deref())
        }
        Record::BrokerSetting { broker, name, value } if name.starts_with(BALANCER) => {
            parse_broker_balancing(*broker, &name[BALANCER.len()..], value.as_deref())
        }
        Record::BrokerSetting { broker: None, name, value } if name.starts_with(SECURITY) => {
            parse_security(&name[SECURITY.len()..], value.as_deref())
        }
        Record::BrokerSetting { broker: Some(node), name, value } => {
            let Some(directory) = name.strip_prefix(REPLACED).and_then(parse) else { return Ok(None) };
            // Dropping a claim is always safe, so invalid ones are not an error.
            let claims = value.as_deref().and_then(parse_claims).unwrap_or_default();
            Some(Record::ReplacedDirectory { node: *node, directory, claims })
        }
        _ => return Ok(None),
    };
    parsed.map(Some).ok_or(DecodeError::Invalid("reserved setting"))
}

fn parse_shard_keys(topic: Uuid, value: Option<&str>) -> Option<Record> {
    let (first, keys) = value?.split_once(':')?;
    Some(Record::ShardKeys { topic, first: parse(first)?, keys: split(keys)? })
}

fn parse_topic_balancing(topic: Uuid, name: &str, value: Option<&str>) -> Option<Record> {
    Some(match name {
        "move" => {
            let (index, rest) = value?.split_once(':')?;
            let (reason, original) = rest.split_once(':')?;
            let reason = Reason::ALL.iter().find(|(_, name)| *name == reason)?.0;
            Record::Move { topic, index: parse(index)?, reason, original: split(original)? }
        }
        "manual" => Record::ManualPartitions { topic, added: optional(value, split)? },
        "factor" => Record::TargetFactor { topic, factor: optional(value, parse)? },
        _ => return None,
    })
}

fn parse_broker_balancing(broker: Option<i32>, name: &str, value: Option<&str>) -> Option<Record> {
    Some(match (name, broker) {
        ("founded", None) => Record::FoundedWithBalancer(value.is_some()),
        ("rebalance", None) => Record::Rebalancing(value.is_some()),
        ("mode", Some(node)) => Record::BrokerMode { node, mode: optional(value, parse_mode)? },
        _ => return None,
    })
}

fn format_mode(mode: StoredMode) -> String {
    match mode {
        StoredMode::Maintenance => "maintenance".to_owned(),
        StoredMode::Draining { voters } => format!("draining:{voters}"),
        StoredMode::Removed { directory } => format!("removed:{directory}"),
    }
}

fn parse_mode(value: &str) -> Option<StoredMode> {
    Some(match value.split_once(':').unwrap_or((value, "")) {
        ("maintenance", _) => StoredMode::Maintenance,
        ("draining", voters) => StoredMode::Draining { voters: parse(voters)? },
        ("removed", id) => StoredMode::Removed { directory: parse(id)? },
        _ => return None,
    })
}

fn security_name(kind: &str, key: &impl Serialize) -> String {
    format!("{SECURITY}{kind}:{}", serde_json::to_string(key).expect("a key holds no map"))
}

fn parse_security(name: &str, value: Option<&str>) -> Option<Record> {
    Some(match name.split_once(':').unwrap_or((name, "")) {
        ("acl", key) => {
            let (resource_type, pattern_type, name, principal, host, operation, permission) =
                serde_json::from_str(key).ok()?;
            let acl = Acl { resource_type, pattern_type, name, principal, host, operation, permission };
            Record::Acl { acl, exists: value.is_some() }
        }
        ("scram", key) => {
            let (user, hash) = serde_json::from_str(key).ok()?;
            Record::Credential { user, hash, credential: optional(value, parse_credential)? }
        }
        ("quota", key) => {
            let (entity, key) = serde_json::from_str(key).ok()?;
            Record::Quota { entity, key, value: optional(value, parse)?.map(QuotaValue::new) }
        }
        ("secret", _) => Record::LoginSecret(LoginSecret(BASE64.decode(value?).ok()?.try_into().ok()?)),
        _ => return None,
    })
}

fn format_credential(Credential { salt, iterations, stored_key, server_key }: &Credential) -> String {
    format!("{iterations}:{}", [salt, stored_key, server_key].map(|part| BASE64.encode(part)).join(":"))
}

fn parse_credential(value: &str) -> Option<Credential> {
    let (iterations, rest) = value.split_once(':')?;
    let mut parts = rest.split(':').map(|part| BASE64.decode(part).ok());
    let (salt, stored_key, server_key) = (parts.next()??, parts.next()??, parts.next()??);
    Some(Credential { salt, iterations: parse(iterations)?, stored_key, server_key })
}

fn format_claims(claims: &Claims) -> String {
    let mut value = String::new();
    let mut current = None;
    for ((topic, index), claim) in claims {
        let before = match current.replace(topic) {
            None => format!("{topic}="),
            Some(last) if last == topic => ",".to_owned(),
            Some(_) => format!(";{topic}="),
        };
        let (eligible, led) =
            (if claim.is_eligible { "e" } else { "" }, if claim.led_last { "l" } else { "" });
        write!(value, "{before}{index}:{}:{eligible}{led}", claim.leader_epoch).expect("a string grows");
    }
    value
}

fn parse_claims(value: &str) -> Option<Claims> {
    let mut claims = Claims::new();
    for topic in value.split(';') {
        let (topic, partitions) = topic.split_once('=')?;
        let topic: Uuid = parse(topic)?;
        for partition in partitions.split(',') {
            let (index, rest) = partition.split_once(':')?;
            let (epoch, flags) = rest.split_once(':')?;
            let (is_eligible, led_last) = (flags.contains('e'), flags.contains('l'));
            claims
                .insert((topic, parse(index)?), Claim { leader_epoch: parse(epoch)?, is_eligible, led_last });
        }
    }
    Some(claims)
}

fn join<T: Display>(numbers: &[T]) -> String {
    let (first, rest) = numbers.split_first().expect("no record has an empty list: it could not be decoded");
    let mut text = first.to_string();
    rest.iter().for_each(|number| write!(text, ",{number}").expect("a string grows"));
    text
}

fn split<T: FromStr>(numbers: &str) -> Option<Vec<T>> {
    numbers.split(',').map(parse).collect()
}

fn parse<T: FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

/// Parses a value that may be absent. `None` if it is present and invalid.
fn optional<T>(value: Option<&str>, parse: fn(&str) -> Option<T>) -> Option<Option<T>> {
    value.map_or(Some(None), |value| parse(value).map(Some))
}
