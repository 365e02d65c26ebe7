//! Reads Strimzi's `KafkaTopic`, and the ACLs and quotas of its `KafkaUser`.

use std::collections::BTreeMap;
use std::slice;

use super::model::Kind;
use super::read::{Reader, one_of, permission, resource_name, resource_type};
use super::yaml::{Node, Place, Remark, Result};
use crate::{acl, quota};
use ringlog_machine::cluster::security::acl::{
    CLUSTER_NAME, Operation, PatternType, Permission, ResourceType, WILDCARD,
};
use ringlog_machine::cluster::security::quota::USER;

const GROUP: &str = "kafka.strimzi.io/";
/// Strimzi's other kinds. An unknown one may be a misspelled topic, which `--prune` would delete.
const OTHER_KINDS: [&str; 8] = [
    "Kafka",
    "KafkaBridge",
    "KafkaConnect",
    "KafkaConnector",
    "KafkaMirrorMaker",
    "KafkaMirrorMaker2",
    "KafkaNodePool",
    "KafkaRebalance",
];
/// The annotations with which Strimzi leaves a resource alone.
const PAUSES: [(&str, &str); 2] =
    [("strimzi.io/managed", "false"), ("strimzi.io/pause-reconciliation", "true")];
const QUOTAS: [(&str, &str); 4] = [
    ("producerByteRate", "producer_byte_rate"),
    ("consumerByteRate", "consumer_byte_rate"),
    ("requestPercentage", "request_percentage"),
    ("controllerMutationRate", "controller_mutation_rate"),
];

/// What the resources that were read so far have in common.
#[derive(Default)]
pub(super) struct Strimzi {
    /// The first label `strimzi.io/cluster`.
    cluster: Option<(String, Place)>,
    /// For each warning, its first place and its count.
    ignored: BTreeMap<String, (Place, usize)>,
}

impl Strimzi {
    fn ignore(&mut self, node: &Node, warning: impl Into<String>) {
        self.ignored.entry(warning.into()).or_insert_with(|| (node.place.clone(), 0)).1 += 1;
    }

    pub fn warnings(&self) -> impl Iterator<Item = Remark> {
        self.ignored.iter().map(|(text, (place, count))| match count {
            1 => place.remark(text),
            _ => place.remark(format!("{text} ({count} times)")),
        })
    }

    fn check_metadata(&mut self, metadata: &Node) -> Result<()> {
        for (name, value) in PAUSES {
            let annotation = metadata.get("annotations").and_then(|it| it.get(name));
            if let Some(node) =
                annotation.filter(|it| it.text().is_ok_and(|it| it.eq_ignore_ascii_case(value)))
            {
                let text = format!("{name} stops Strimzi from applying this; remove it, or the resource");
                return Err(node.remark(text));
            }
        }
        let label = metadata.get("labels").and_then(|it| it.get("strimzi.io/cluster"));
        let Some(label) = label.filter(|it| !it.is_null()) else { return Ok(()) };
        let name = label.text()?;
        match self.cluster.get_or_insert_with(|| (name.to_owned(), label.place.clone())) {
            (first, _) if first == name => Ok(()),
            (first, place) => Err(label.remark(format!(
                "this is for the cluster `{name}`, but {place} is for `{first}`; apply them separately"
            ))),
        }
    }
}

/// Reads a Kubernetes resource of any kind.
pub(super) fn resource(reader: &mut Reader, document: &Node) -> Result<()> {
    let (kind_node, version) = (document.require("kind")?, document.require("apiVersion")?);
    let (kind, is_strimzi) = (kind_node.text()?, version.text()?.starts_with(GROUP));
    let read = match kind {
        "List" | "KafkaTopicList" | "KafkaUserList" => {
            document.check_keys(&["apiVersion", "kind", "metadata", "items"])?;
            let items = document.require("items")?;
            reader.each(if items.is_null() { &[] } else { items.list()? }, resource);
            return Ok(());
        }
        "KafkaTopic" | "KafkaUser" if !is_strimzi => {
            return Err(version.remark(format!("the apiVersion of a {kind} must start with {GROUP}")));
        }
        "KafkaTopic" => topic,
        "KafkaUser" => user,
        _ if (is_strimzi && !OTHER_KINDS.contains(&kind)) || document.get("items").is_some() => {
            return Err(kind_node.remark(format!("unknown kind `{kind}`; use KafkaTopic, KafkaUser or List")));
        }
        _ => {
            reader.strimzi.ignore(kind_node, format!("the kind {kind} is ignored"));
            return Ok(());
        }
    };
    let document = document.fields(&["apiVersion", "kind", "metadata", "spec", "status"])?;
    let metadata = document.require("metadata")?;
    reader.strimzi.check_metadata(metadata)?;
    // A key that was indented by mistake would otherwise vanish among the metadata.
    if let Some(spec) = metadata.get("spec") {
        return Err(spec.remark("`spec` is inside `metadata`; check the indentation"));
    }
    if let Some(status) = document.get("status") {
        reader.strimzi.ignore(status, "`status` is ignored");
    }
    read(reader, metadata.require("name")?, document.get("spec"))
}

fn topic(reader: &mut Reader, name: &Node, spec: Option<&Node>) -> Result<()> {
    reader.declared.sections.insert(Kind::Topics);
    let spec = spec.map(|it| it.fields(&["topicName", "partitions", "replicas", "config"])).transpose()?;
    let spec = spec.as_ref();
    reader.add_topic(spec.and_then(|it| it.get("topicName")).unwrap_or(name), spec, ["replicas", "config"])
}

fn user(reader: &mut Reader, name: &Node, spec: Option<&Node>) -> Result<()> {
    reader.declared.sections.extend([Kind::Acls, Kind::Quotas]);
    let mut name = name.text()?.to_owned();
    // As in Strimzi, a user that changes its authentication loses the ACLs of its former principal.
    reader.declared.users.extend([format!("User:{name}"), format!("User:CN={name}")]);
    let Some(spec) = spec else { return Ok(()) };
    let spec = spec.fields(&["authentication", "authorization", "quotas", "template"])?;
    if let Some(authentication) = spec.get("authentication") {
        let is_tls = authentication.require("type")?.parsed(|text| match text {
            "tls" | "tls-external" => Ok(true),
            "scram-sha-512" => Ok(false),
            _ => one_of(None, text, "tls, tls-external or scram-sha-512"),
        })?;
        authentication.check_keys(&["type", "password", "validityDays", "renewalDays"])?;
        if is_tls {
            name.insert_str(0, "CN=");
        }
        let warning = "credentials are not created: use `ringlog user create`, or issue a certificate";
        reader.strimzi.ignore(authentication, warning);
    }
    if let Some(template) = spec.get("template") {
        reader.strimzi.ignore(template, "`template` is ignored");
    }
    if let Some(authorization) = spec.get("authorization") {
        authorization.check_keys(&["type", "acls"])?;
        authorization
            .require("type")?
            .parsed(|text| one_of((text == "simple").then_some(()), text, "simple"))?;
        reader.each(authorization.require("acls")?.list()?, |reader, item| rule(reader, &name, item));
    }
    let Some(quotas) = spec.get("quotas") else { return Ok(()) };
    let quotas = quotas.fields(&QUOTAS.map(|(key, _)| key))?;
    reader.add_quotas(&quotas, quota::Entity::from([(USER.to_owned(), Some(name))]), &QUOTAS)
}

fn rule(reader: &mut Reader, user: &str, item: &Node) -> Result<()> {
    let item = &item.fields(&["resource", "type", "operation", "operations", "host"])?;
    let resource = &item.require("resource")?.fields(&["type", "name", "patternType"])?;
    let resource_type = resource.require("type")?.parsed(resource_type)?;
    let pattern_type = resource.optional("patternType", |text| match text {
        "literal" => Ok(PatternType::Literal),
        "prefix" => Ok(PatternType::Prefixed),
        _ => one_of(None, text, "literal or prefix"),
    })?;
    // Strimzi ignores the name and the pattern of the cluster.
    let (name, pattern_type) = match resource_type {
        ResourceType::Cluster => (CLUSTER_NAME.to_owned(), None),
        _ => (resource_name(resource, resource_type)?, pattern_type),
    };
    let entry = acl::Entry {
        principal: format!("User:{user}"),
        resource_type,
        name,
        pattern_type: pattern_type.unwrap_or(PatternType::Literal),
        operation: Operation::All,
        permission: item.optional("type", permission)?.unwrap_or(Permission::Allow),
        host: item.get("host").map_or(Ok(WILDCARD), Node::text)?.to_owned(),
    };
    let operations = match (item.get("operation"), item.get("operations")) {
        (Some(one), Some(_)) => return Err(one.remark("give either operation or operations")),
        (Some(one), None) => slice::from_ref(one),
        (None, _) => item.require("operations")?.list()?,
    };
    reader.add_acls(item, &entry, operations)
}
