//! One ACL, as the commands sort and print it.

use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use serde_json::{Map, Value};

use ringlog_client::kafka::acls;
use ringlog_machine::cluster::security::acl::{Acl, Operation, PatternType, Permission, ResourceType};

/// The table's header. In lower case, these are the JSON keys.
pub(super) const COLUMNS: [&str; 7] =
    ["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"];

/// The fields are in the order by which listings are sorted.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Entry {
    pub principal: String,
    pub resource_type: ResourceType,
    pub name: String,
    pub pattern_type: PatternType,
    pub operation: Operation,
    pub permission: Permission,
    pub host: String,
}

/// One of Kafka's names, as the options spell it.
pub fn spelled(name: &str) -> String {
    name.to_ascii_lowercase().replace('_', "-")
}

impl From<Acl> for Entry {
    fn from(acl: Acl) -> Entry {
        let Acl { principal, resource_type, name, pattern_type, operation, permission, host } = acl;
        Entry { principal, resource_type, name, pattern_type, operation, permission, host }
    }
}

impl Entry {
    /// `None` if a code is unknown.
    pub(super) fn decode(resource: &DescribeAclsResource, acl: &AclDescription) -> Option<Entry> {
        acls::decode(resource, acl).map(Entry::from)
    }

    /// The inverse of [`Entry::document`].
    pub fn from_document(document: &Value) -> Option<Entry> {
        let text = |key: &str| document[key].as_str();
        Some(Entry {
            principal: text("principal")?.to_owned(),
            resource_type: ResourceType::from_name(text("resource")?)?,
            name: text("name")?.to_owned(),
            pattern_type: PatternType::from_name(text("pattern")?)?,
            operation: Operation::from_name(text("operation")?)?,
            permission: Permission::from_name(text("permission")?)?,
            host: text("host")?.to_owned(),
        })
    }

    /// Whether it applies to a topic: by name, by prefix or by the wildcard.
    pub fn covers_topic(&self, topic: &str) -> bool {
        self.resource_type == ResourceType::Topic && self.acl().covers(topic)
    }

    pub fn acl(&self) -> Acl {
        let Entry { principal, resource_type, name, pattern_type, operation, permission, host } =
            self.clone();
        Acl { principal, resource_type, name, pattern_type, operation, permission, host }
    }

    /// One cell for each of [`COLUMNS`], with Kafka's names spelled as in the options.
    pub fn cells(&self) -> Vec<String> {
        vec![
            self.principal.clone(),
            spelled(self.permission.name()),
            spelled(self.operation.name()),
            spelled(self.resource_type.name()),
            self.name.clone(),
            spelled(self.pattern_type.name()),
            self.host.clone(),
        ]
    }

    pub fn document(&self) -> Map<String, Value> {
        COLUMNS
            .iter()
            .map(|column| column.to_ascii_lowercase())
            .zip(self.cells().into_iter().map(Value::from))
            .collect()
    }
}
