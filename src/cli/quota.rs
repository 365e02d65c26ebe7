//! `ringlog quota`: client quotas (KIP-546).

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};
use serde::Serialize;
use serde_json::json;

use super::user::user_name;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::Result as ClientResult;
use ringlog_client::kafka::{Client, caps, check, wire_text};
use ringlog_client::output::{Table, print_json, print_line};
use ringlog_client::{ConnectArgs, units};
use ringlog_machine::cluster::security::acl::WILDCARD;
use ringlog_machine::cluster::security::quota::{CLIENT_ID, IP, QuotaKey, USER, canonical_ip};

/// Names by entity type. `None` is the type's default.
pub(super) type Entity = BTreeMap<String, Option<String>>;

/// Options of `ringlog quota`.
#[derive(Args, Debug)]
pub(super) struct QuotaArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Subcommand, Debug)]
enum QuotaCommand {
    /// Set quotas, which each broker applies on its own
    Set {
        #[command(flatten)]
        entity: EntityArgs,
        /// producer_byte_rate or consumer_byte_rate (such as 10MB, per second), request_percentage,
        /// controller_mutation_rate (partitions per second), or connection_creation_rate (per second, for IP addresses)
        #[arg(required = true, value_name = "QUOTA=VALUE", value_parser = key_value)]
        quotas: Vec<(&'static str, f64)>,
    },
    /// Remove quotas
    Unset {
        #[command(flatten)]
        entity: EntityArgs,
        /// Quotas to remove [default: all]
        #[arg(value_name = "QUOTA", value_parser = key)]
        keys: Vec<&'static str>,
    },
    /// List all quotas, or those of a user, client id or IP address
    List(EntityArgs),
}

#[derive(Args, Debug)]
struct EntityArgs {
    /// The quota of this user
    #[arg(long, value_name = "NAME", value_parser = user_name)]
    user: Option<String>,
    /// The quota of each user who has none
    #[arg(long, conflicts_with = "user")]
    default_user: bool,
    /// The quota of this client id
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// The quota of each client id that has none
    #[arg(long, conflicts_with = "client_id")]
    default_client_id: bool,
    /// The quota of this IP address
    #[arg(long, value_name = "ADDRESS", value_parser = address, conflicts_with_all = CLIENT_FLAGS)]
    ip: Option<String>,
    /// The quota of each IP address that has none
    #[arg(long, conflicts_with = "ip", conflicts_with_all = CLIENT_FLAGS)]
    default_ip: bool,
}

const CLIENT_FLAGS: [&str; 4] = ["user", "default_user", "client_id", "default_client_id"];

pub(super) fn address(text: &str) -> Result<String, String> {
    canonical_ip(text).ok_or_else(|| format!("`{text}` is not an IP address"))
}

/// Refuses a quota that would limit only a user whose name is the wildcard of ACLs.
pub(super) fn check_user(entity: &Entity) -> Result<(), String> {
    match entity.get(USER).and_then(Option::as_deref) {
        Some(WILDCARD) => {
            Err("quotas have no wildcard; to limit each user, set the default user's quota".to_owned())
        }
        _ => Ok(()),
    }
}

impl EntityArgs {
    fn entity(&self) -> Entity {
        let parts = [
            (USER, &self.user, self.default_user),
            (CLIENT_ID, &self.client_id, self.default_client_id),
            (IP, &self.ip, self.default_ip),
        ];
        let given = parts.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        given.map(|(kind, name, _)| (kind.to_owned(), name.clone())).collect()
    }
}

#[derive(Serialize)]
pub(super) struct Entry {
    pub entity: Entity,
    pub values: BTreeMap<String, f64>,
}

fn key(text: &str) -> Result<&'static str, String> {
    let key = QuotaKey::from_name(&text.replace(['-', '.'], "_")).map(QuotaKey::name);
    key.ok_or_else(|| {
        format!("`{text}` is not a quota; use {}", QuotaKey::ALL.map(QuotaKey::name).join(", "))
    })
}

pub(super) fn key_value(text: &str) -> Result<(&'static str, f64), String> {
    let (name, value) = units::name_value(text)?;
    let (key, number) = (key(&name)?, value.trim().trim_end_matches("/s"));
    let number = match key.ends_with("_byte_rate") {
        true => Some(ringlog_platform::units::bytes(number)? as f64),
        false => number.trim_end_matches('%').parse().ok(),
    };
    match number {
        Some(number) if number > 0.0 && number.is_finite() => Ok((key, number)),
        _ => Err(format!("`{value}` is not a positive number; to remove a quota use `ringlog quota unset`")),
    }
}

pub(super) fn run(args: &QuotaArgs) -> Result<(), Failure> {
    match &args.command {
        QuotaCommand::Set { entity, quotas } => {
            let entity = entity.entity();
            check_user(&entity).map_err(Failure::usage)?;
            alter(&args.connect, &entity, &quotas.iter().map(|(key, value)| (*key, Some(*value))).collect())
        }
        QuotaCommand::Unset { entity, keys } => {
            let entity = entity.entity();
            let all = QuotaKey::of_entity(entity.contains_key(IP)).iter().map(|key| key.name());
            let keys = if keys.is_empty() { all.collect() } else { keys.clone() };
            alter(&args.connect, &entity, &keys.iter().map(|key| (*key, None)).collect())
        }
        QuotaCommand::List(entity) => list(&args.connect, &entity.entity()),
    }
}

fn alter(
    connect: &ConnectArgs,
    entity: &Entity,
    changes: &BTreeMap<&str, Option<f64>>,
) -> Result<(), Failure> {
    if entity.is_empty() {
        return Err(Failure::usage(
            "add --user, --default-user, --client-id, --default-client-id, --ip or --default-ip",
        ));
    }
    store(&mut connect.client()?, entity, changes)?;
    let name = shown(entity);
    if connect.json {
        return print_json(&json!({ "entity": entity, "values": changes }));
    }
    changes.iter().try_for_each(|(key, value)| match value {
        Some(value) => print_line(&format!("set {key}={value} for {name}")),
        None => print_line(&format!("unset {key} for {name}")),
    })
}

fn list(connect: &ConnectArgs, wanted: &Entity) -> Result<(), Failure> {
    let entries = describe(&mut connect.client()?, wanted)?;
    if connect.json {
        return print_json(&json!({ "quotas": entries }));
    }
    let mut table = Table::new(&["ENTITY", "QUOTA", "VALUE"]);
    for entry in entries {
        for (key, value) in entry.values {
            table.row(vec![shown(&entry.entity), key, value.to_string()]);
        }
    }
    table.print()
}

/// Sets quotas, and removes those without a value.
pub(super) fn store(
    client: &mut Client,
    entity: &Entity,
    changes: &BTreeMap<&str, Option<f64>>,
) -> ClientResult<()> {
    let request = AlterClientQuotasRequest::default().with_entries(vec![alteration(entity, changes)]);
    let name = shown(entity);
    client.retry(|client| {
        let results = client.call_any(&request, caps::ANY)?.entries;
        results.iter().try_for_each(|it| {
            check(it.error_code, || format!("quotas of {name}"), it.error_message.as_ref())
        })
    })
}

/// The changes as an item of AlterClientQuotas.
pub(super) fn alteration(entity: &Entity, changes: &BTreeMap<&str, Option<f64>>) -> EntryData {
    let parts = entity.iter().map(|(kind, name)| {
        EntityData::default()
            .with_entity_type(wire_text(kind))
            .with_entity_name(name.as_deref().map(wire_text))
    });
    let operations = changes.iter().map(|(key, value)| {
        OpData::default()
            .with_key(wire_text(key))
            .with_value(value.unwrap_or(0.0))
            .with_remove(value.is_none())
    });
    EntryData::default().with_entity(parts.collect()).with_ops(operations.collect())
}

/// The quotas of the entities that contain `wanted`, sorted.
pub(super) fn describe(client: &mut Client, wanted: &Entity) -> ClientResult<Vec<Entry>> {
    let found = client.retry(|client| {
        let response = client.call_any(&DescribeClientQuotasRequest::default(), caps::ANY)?;
        check(response.error_code, || "listing quotas".to_owned(), response.error_message.as_ref())?;
        Ok(response.entries.unwrap_or_default())
    })?;
    let entries = found.iter().map(|entry| {
        let names = entry
            .entity
            .iter()
            .map(|it| (it.entity_type.to_string(), it.entity_name.as_deref().map(str::to_owned)));
        Entry {
            entity: names.collect(),
            values: entry.values.iter().map(|it| (it.key.to_string(), it.value)).collect(),
        }
    });
    let mut entries: Vec<Entry> = entries
        .filter(|entry| wanted.iter().all(|(kind, name)| entry.entity.get(kind) == Some(name)))
        .collect();
    entries.sort_by_cached_key(|entry| shown(&entry.entity));
    Ok(entries)
}

/// Such as `user=alice, client-id=<default>`.
pub(super) fn shown(entity: &Entity) -> String {
    let parts =
        entity.iter().rev().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")));
    parts.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_a_positive_number_with_an_optional_unit() {
        assert_eq!(key_value("producer_byte_rate=10MB/s"), Ok(("producer_byte_rate", 1e7)));
        assert_eq!(key_value("consumer-byte-rate=1KiB"), Ok(("consumer_byte_rate", 1024.0)));
        assert_eq!(key_value("request_percentage=12.5%"), Ok(("request_percentage", 12.5)));
        for wrong in ["producer_byte_rate=0", "request_percentage=inf", "request_percentage=1MB", "rate=1"] {
            assert!(key_value(wrong).is_err(), "{wrong}");
        }
    }
}
