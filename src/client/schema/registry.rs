//! The client of a registry with Confluent's REST API.

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use serde::Deserialize;
use serde_json::Value;
use ureq::http::{Response, Uri};

use super::cache::{Cache, FAILURE_MS};
use super::{DecodeError, Decoder};
use crate::failure::Failure;
use crate::secret;
use ringlog_machine::config::security::{Passwords, PemSource};
use ringlog_machine::security::Secret;
use ringlog_server::clock::monotonic_ms;

const HEADING: &str = "Schema registry options";

/// The limits for one schema together with all that it references.
const SOURCE_BYTES_MAX: usize = 4 << 20;
const REFERENCES_MAX: usize = 500;
const FETCH_MS_MAX: u64 = 60_000;

/// The options of commands that decode records.
#[derive(Args, Debug, Clone, Default)]
pub struct RegistryArgs {
    /// Decode Avro, Protobuf and JSON Schema records with the schemas of this registry
    #[arg(long, help_heading = HEADING, value_name = "URL")]
    schema_registry: Option<String>,
    /// File with USER:PASSWORD for the registry
    #[arg(long, help_heading = HEADING, value_name = "FILE", requires = "schema_registry")]
    schema_registry_auth_file: Option<PathBuf>,
    /// File with a bearer token for the registry; read again for each request
    #[arg(long, help_heading = HEADING, value_name = "FILE", requires = "schema_registry",
        conflicts_with = "schema_registry_auth_file")]
    schema_registry_token_file: Option<PathBuf>,
    /// CAs to trust for the registry [default: the system's]
    #[arg(long, help_heading = HEADING, value_name = "FILE", requires = "schema_registry")]
    schema_registry_ca: Option<PathBuf>,
}

impl RegistryArgs {
    /// Checks the options without contacting the registry.
    pub fn decoder(&self) -> Result<Option<Arc<Decoder>>, Failure> {
        let Some(url) = &self.schema_registry else { return Ok(None) };
        let url =
            base_url(url).map_err(|advice| Failure::usage(format!("invalid --schema-registry; {advice}")))?;
        let trust = self.schema_registry_ca.clone().map(|path| PemSource::File {
            setting: "--schema-registry-ca".to_owned(),
            path,
            passwords: Passwords::default(),
        });
        let registry = Registry {
            url,
            credentials: self.credentials().map_err(Failure::failed)?,
            agent: ringlog_server::tls::http_agent(trust.as_ref()).map_err(Failure::failed)?,
            outage: Mutex::default(),
        };
        Ok(Some(Arc::new(Decoder { registry, cache: Cache::default() })))
    }

    fn credentials(&self) -> Result<Option<Credentials>, String> {
        if let Some(path) = &self.schema_registry_token_file {
            return secret::from_file(path).map(|_| Some(Credentials::TokenFile(path.clone())));
        }
        let Some(path) = &self.schema_registry_auth_file else { return Ok(None) };
        let pair = secret::from_file(path)?;
        if !pair.expose().contains(':') {
            return Err(format!("{} must hold USER:PASSWORD", path.display()));
        }
        Ok(Some(Credentials::Basic(pair)))
    }
}

/// An error does not quote the URL, which may contain a password.
fn base_url(text: &str) -> Result<String, &'static str> {
    if text.contains('@') {
        return Err("move the user and password to --schema-registry-auth-file");
    }
    let is_http = text.parse::<Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    if !is_http || text.contains(['?', '#', ',']) {
        return Err("write one URL like https://registry.example:8081");
    }
    Ok(text.trim_end_matches('/').to_owned())
}

#[derive(Debug)]
enum Credentials {
    Basic(Secret),
    TokenFile(PathBuf),
}

impl Credentials {
    fn header(&self) -> Result<String, String> {
        Ok(match self {
            Credentials::Basic(pair) => format!("Basic {}", STANDARD.encode(pair.expose())),
            Credentials::TokenFile(path) => format!("Bearer {}", secret::from_file(path)?.expose().trim()),
        })
    }
}

/// The text of a schema.
pub(super) struct Source {
    pub schema_type: String,
    pub text: String,
    /// The name and text of every direct or indirect reference, each after its own references.
    pub references: Vec<(String, String)>,
}

impl Source {
    pub(super) fn bytes(&self) -> usize {
        self.text.len() + self.references.iter().map(|(_, text)| text.len()).sum::<usize>()
    }
}

#[derive(Deserialize)]
struct Document {
    schema: String,
    /// Absent for Avro.
    #[serde(rename = "schemaType")]
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i32,
}

#[derive(Debug)]
pub(super) struct Registry {
    url: String,
    credentials: Option<Credentials>,
    agent: ureq::Agent,
    /// The last connection failure and its time. Without it, every new schema id would wait for a timeout.
    outage: Mutex<Option<(String, u64)>>,
}

impl Registry {
    pub(super) fn fetch(&self, id: u32) -> Result<Source, DecodeError> {
        let failed = |cause: String| DecodeError::other("fetch", id, &cause);
        let mut fetch = Fetch {
            registry: self,
            deadline_ms: monotonic_ms() + FETCH_MS_MAX,
            bytes_left: SOURCE_BYTES_MAX,
            seen: HashSet::new(),
            references: Vec::new(),
        };
        let root = fetch.document(&format!("schemas/ids/{id}")).map_err(failed)?;
        let root = root.ok_or(DecodeError::UnknownSchema(id))?;
        let schema_type = root.schema_type.unwrap_or_else(|| "AVRO".to_owned());
        if schema_type != "JSON" {
            fetch.resolve(root.references.unwrap_or_default()).map_err(failed)?;
        }
        Ok(Source { schema_type, text: root.schema, references: fetch.references })
    }

    fn get(&self, path: &str) -> Result<Response<ureq::Body>, String> {
        let outage = || self.outage.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((cause, _)) = outage().as_ref().filter(|(_, ms)| monotonic_ms() < ms + FAILURE_MS) {
            return Err(cause.clone());
        }
        let authorization = self.credentials.as_ref().map(Credentials::header).transpose()?;
        let call = || {
            let mut request = self.agent.get(format!("{}/{path}", self.url));
            if let Some(value) = &authorization {
                request = request.header("Authorization", value);
            }
            request.config().http_status_as_error(false).build().call()
        };
        let response = match call() {
            // The registry may have closed a pooled connection.
            Err(ureq::Error::Io(_)) => call(),
            other => other,
        };
        response.map_err(|error| {
            let cause = format!("{}: {error}", self.url);
            *outage() = Some((cause.clone(), monotonic_ms()));
            cause
        })
    }
}

/// The requests for one schema.
struct Fetch<'a> {
    registry: &'a Registry,
    deadline_ms: u64,
    bytes_left: usize,
    seen: HashSet<String>,
    references: Vec<(String, String)>,
}

impl Fetch<'_> {
    fn resolve(&mut self, references: Vec<Reference>) -> Result<(), String> {
        for Reference { name, subject, version } in references {
            if !self.seen.insert(name.clone()) {
                continue;
            }
            if self.seen.len() > REFERENCES_MAX {
                return Err(format!("it has more than {REFERENCES_MAX} references"));
            }
            if monotonic_ms() > self.deadline_ms {
                return Err(format!("its references took more than {} s", FETCH_MS_MAX / 1000));
            }
            super::check_name_length(subject.len())?;
            // Records outlive the soft deletion of their schemas.
            let path = format!("subjects/{}/versions/{version}?deleted=true", percent_encoded(&subject));
            let missing = || format!("the registry has no version {version} of the subject {subject}");
            let document = self.document(&path)?.ok_or_else(missing)?;
            self.resolve(document.references.unwrap_or_default())?;
            self.references.push((name, document.schema));
        }
        Ok(())
    }

    /// Returns `None` if the registry has no such schema.
    fn document(&mut self, path: &str) -> Result<Option<Document>, String> {
        let (mut response, url) = (self.registry.get(path)?, &self.registry.url);
        let body = response.body_mut().with_config().limit(self.bytes_left as u64).read_to_vec();
        let body = body.map_err(|error| match error {
            ureq::Error::BodyExceedsLimit(_) => format!("it is larger than {} MiB", SOURCE_BYTES_MAX >> 20),
            other => format!("{url}: {other}"),
        })?;
        self.bytes_left = self.bytes_left.saturating_sub(body.len());
        let advice = match response.status().as_u16() {
            200 => {
                let invalid = |_| format!("{url} did not return a schema; check --schema-registry");
                return serde_json::from_slice(&body).map(Some).map_err(invalid);
            }
            404 if is_missing_schema(&body) => return Ok(None),
            404 => "; check --schema-registry",
            401 | 403 => "; check --schema-registry-auth-file or --schema-registry-token-file",
            300..=399 => "; redirects are not followed",
            _ => "",
        };
        Err(format!("{url} returned HTTP {}{advice}", response.status()))
    }
}

/// A wrong URL also returns status 404, but none of these error codes.
fn is_missing_schema(body: &[u8]) -> bool {
    serde_json::from_slice::<Value>(body)
        .is_ok_and(|error| matches!(error["error_code"].as_u64(), Some(40401..=40403)))
}

fn percent_encoded(segment: &str) -> String {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    segment.bytes().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_may_have_a_path_but_no_credentials() {
        assert_eq!(base_url("https://r:1/apis/ccompat/v7/").unwrap(), "https://r:1/apis/ccompat/v7");
        for url in ["", "r:8081", "file:///x", "http://u:p@r", "http://a,http://b", "http://r/?x"] {
            assert!(base_url(url).is_err(), "{url}");
        }
    }

    #[test]
    fn a_subject_is_one_path_segment() {
        assert_eq!(percent_encoded("../a b?é.proto"), "..%2Fa%20b%3F%C3%A9.proto");
    }
}
