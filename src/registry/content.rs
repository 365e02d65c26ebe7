//! What an id stands for: a schema's text and references, with the metadata and rules that clients attach.

use aws_lc_rs::digest::{SHA256, digest};
use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use uuid::Uuid;

use ringlog_schema::Format;

/// A hash of the format, the references and the text without its layout.
pub(crate) type Fingerprint = [u8; 32];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

#[derive(Clone)]
pub(crate) struct Content {
    pub format: Format,
    pub text: String,
    pub references: Vec<Reference>,
    /// An object or null, like `rules`. Only clients interpret them.
    pub metadata: Value,
    pub rules: Value,
}

impl Content {
    /// Removes the content's fields from a request or a record.
    pub fn take(fields: &mut Map<String, Value>) -> Result<Content, String> {
        let mut take = |name| fields.remove(name).unwrap_or_default();
        let format = match take("schemaType") {
            Value::Null => Some(Format::Avro),
            name => name.as_str().and_then(Format::from_name),
        };
        let format = format.ok_or("schemaType must be AVRO, PROTOBUF or JSON")?;
        let Value::String(text) = take("schema") else {
            return Err("the field `schema` must hold the schema as a string".to_owned());
        };
        let references: Option<_> = serde_json::from_value(take("references"))
            .map_err(|_| "each reference needs a name, a subject and a version number")?;
        let (metadata, rules) = (take("metadata"), take("ruleSet"));
        if [&metadata, &rules].iter().any(|it| !it.is_null() && !it.is_object()) {
            return Err("metadata and ruleSet must be objects".to_owned());
        }
        Ok(Content { format, text, references: references.unwrap_or_default(), metadata, rules })
    }

    /// The inverse of [`Content::take`]. Defaults are left out.
    pub fn to_json(&self) -> Value {
        let mut fields = json!({"schema": self.text});
        for (name, value) in [
            ("schemaType", json!((self.format != Format::Avro).then(|| self.format.name()))),
            ("references", json!((!self.references.is_empty()).then_some(&self.references))),
            ("metadata", self.metadata.clone()),
            ("ruleSet", self.rules.clone()),
        ] {
            if !value.is_null() {
                fields[name] = value;
            }
        }
        fields
    }

    pub fn fingerprint(&self) -> Fingerprint {
        let mut references: Vec<_> = self.references.iter().collect();
        references.sort();
        let identity = ringlog_schema::identity(self.format, &self.text);
        sha256(&format!("{}{}{identity}", self.format.name(), json!(references)))
    }

    /// Comments are the only information that the fingerprint leaves out.
    pub fn may_have_comments(&self) -> bool {
        self.format == Format::Protobuf && (self.text.contains("//") || self.text.contains("/*"))
    }

    pub fn has_same_contract(&self, other: &Content) -> bool {
        self.metadata == other.metadata && self.rules == other.rules
    }

    /// The id in record headers. As in Confluent's registry it is the MD5 hash of the values, without separators.
    pub fn guid(&self) -> Uuid {
        const RULE: [&str; 11] = [
            "name",
            "doc",
            "kind",
            "mode",
            "type",
            "tags",
            "params",
            "expr",
            "onSuccess",
            "onFailure",
            "disabled",
        ];
        let mut bytes = self.text.clone().into_bytes();
        for Reference { name, subject, version } in &self.references {
            bytes.extend([name.as_bytes(), subject.as_bytes(), &version.to_be_bytes()].concat());
        }
        let metadata = ["tags", "properties", "sensitive"].map(|name| &self.metadata[name]);
        let lists =
            ["migrationRules", "domainRules", "encodingRules"].map(|name| self.rules[name].as_array());
        let rules: Vec<_> =
            lists.into_iter().flatten().flatten().map(|rule| RULE.map(|name| &rule[name])).collect();
        flatten(&json!([self.metadata.is_object(), metadata, self.rules.is_object(), rules]), &mut bytes);
        Uuid::from_bytes(Md5::digest(bytes).into())
    }
}

pub(crate) fn sha256(text: &str) -> Fingerprint {
    digest(&SHA256, text.as_bytes()).as_ref().try_into().expect("SHA-256 has 32 bytes")
}

fn flatten(value: &Value, bytes: &mut Vec<u8>) {
    match value {
        Value::Null | Value::Bool(false) => {}
        Value::Bool(true) => bytes.push(1),
        Value::Number(number) => bytes.extend(number.to_string().bytes()),
        Value::String(text) => bytes.extend(text.bytes()),
        Value::Array(items) => items.iter().for_each(|item| flatten(item, bytes)),
        Value::Object(fields) => {
            for (name, value) in fields {
                bytes.extend(name.bytes());
                flatten(value, bytes);
            }
        }
    }
}
