//! The client of any registry with Confluent's REST API.
//!
//! | file | what it does |
//! |---|---|
//! | `args` | the flags |
//! | `source` | fetches a schema with its references |

mod args;
mod source;

use std::fmt;
use std::net::IpAddr;
use std::sync::Mutex;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;
use url::Url;

use crate::failure::Failure;
use crate::kafka::token::TokenSource;
pub use args::RegistryArgs;
use ringlog_machine::cluster::security::Secret;
use ringlog_platform::http::{HttpClient, HttpError};
pub use source::Lookup;

/// Enough for the names of several hundred thousand subjects.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The longest message of a registry that an error quotes.
const MESSAGE_CHARS_MAX: usize = 4_000;

#[derive(Debug)]
pub struct Registry {
    url: String,
    credentials: Option<Credentials>,
    http: HttpClient,
    /// Ends the message of HTTP 401 and 403.
    access_advice: &'static str,
    /// The last connection failure of a lookup, and its time. Without it, every new schema id would wait for a timeout.
    outage: Mutex<Option<(RegistryError, u64)>>,
}

#[derive(Debug)]
pub enum Credentials {
    /// `USER:PASSWORD`.
    Basic(Secret),
    Token(TokenSource),
}

/// A schema as a registry returns it.
#[derive(Debug, Deserialize)]
pub struct Document {
    pub subject: Option<String>,
    pub id: Option<u32>,
    pub version: Option<i32>,
    #[serde(rename = "schemaType", default = "avro", deserialize_with = "or_avro")]
    pub schema_type: String,
    pub schema: String,
    #[serde(default, deserialize_with = "or_empty")]
    pub references: Vec<Reference>,
}

#[derive(Debug, Clone, PartialEq, Eq, Deserialize, Serialize)]
pub struct Reference {
    pub name: String,
    pub subject: String,
    pub version: i32,
}

#[derive(Debug, Clone)]
pub struct RegistryError {
    /// The HTTP status, if the registry refused the request.
    pub status: Option<u16>,
    /// Confluent's error code, such as 40401.
    pub code: Option<u32>,
    pub message: String,
}

impl Registry {
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, RegistryError> {
        self.request(Method::GET, path, None)
    }

    /// `path` has no leading slash, and its names are [`percent_encoded`].
    pub fn request<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, RegistryError> {
        self.send(&method, path, body, RESPONSE_BYTES_MAX)?
    }

    /// The same registry for another user. `access_advice` ends the message when that user is refused.
    pub fn with_credentials(
        &self,
        credentials: Option<Credentials>,
        access_advice: &'static str,
    ) -> Registry {
        let (url, http) = (self.url.clone(), self.http.clone());
        Registry { url, credentials, http, access_advice, outage: Mutex::default() }
    }

    /// Whether requests are encrypted or stay on this host.
    pub fn is_confidential(&self) -> bool {
        let url = Url::parse(&self.url).expect("the URL was checked");
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        url.scheme() == "https"
            || host == "localhost"
            || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }

    /// The outer error means that the registry did not respond.
    fn send<T: DeserializeOwned>(
        &self,
        method: &Method,
        path: &str,
        body: Option<&Value>,
        bytes_max: usize,
    ) -> Result<Result<T, RegistryError>, RegistryError> {
        let (authorization, url) =
            (self.credentials.as_ref().map(Credentials::header).transpose()?, &self.url);
        let call = || {
            let mut request = self.http.request(method.clone(), &format!("{url}/{path}"));
            request = request.header("Confluent-Accept-Unknown-Properties", "true");
            if let Some(value) = &authorization {
                request = request.header("Authorization", value);
            }
            if let Some(body) = body {
                request = request
                    .header("Content-Type", "application/vnd.schemaregistry.v1+json")
                    .body(body.to_string());
            }
            self.http.send(request, bytes_max)
        };
        let response = match call() {
            // The registry may have closed a pooled connection. Only a deletion is not idempotent.
            Err(HttpError::Failed(_)) if method != Method::DELETE => call(),
            other => other,
        };
        match response {
            Ok(response) => Ok(self.read(response.status(), response.body())),
            Err(error @ HttpError::TooLarge(_)) => Ok(Err(error.to_string().into())),
            Err(error) => Err(format!("{url}: {error}; check that the schema registry runs there").into()),
        }
    }

    fn read<T: DeserializeOwned>(&self, status: StatusCode, body: &[u8]) -> Result<T, RegistryError> {
        if !status.is_success() {
            return Err(self.refusal(status, body));
        }
        serde_json::from_slice(body).map_err(|_| {
            format!("{} did not respond like a schema registry; check --schema-registry", self.url).into()
        })
    }

    fn refusal(&self, status: StatusCode, body: &[u8]) -> RegistryError {
        let body: Value = serde_json::from_slice(body).unwrap_or_default();
        let code = body["error_code"].as_u64().and_then(|code| code.try_into().ok());
        let reason = body["message"].as_str().unwrap_or_default().trim_end_matches('.');
        let reason = format!("{reason:.MESSAGE_CHARS_MAX$}");
        let returned = format!("{} returned HTTP {status}", self.url);
        let advice = if matches!(status.as_u16(), 401 | 403) { self.access_advice } else { "" };
        let message = match (status.as_u16(), code) {
            (300..=399, _) => format!("{returned}; redirects are not followed"),
            (404, None | Some(404)) => format!("{returned}; check --schema-registry"),
            _ if reason.is_empty() => format!("{returned}{advice}"),
            (404 | 409 | 422, Some(code)) => format!("{reason} (error {code})"),
            _ => format!("{returned}: {reason}{advice}"),
        };
        RegistryError { status: Some(status.as_u16()), code, message }
    }
}

impl Credentials {
    fn header(&self) -> Result<String, String> {
        Ok(match self {
            Credentials::Basic(pair) => format!("Basic {}", STANDARD.encode(pair.expose())),
            Credentials::Token(token) => format!("Bearer {}", token.token()?.expose()),
        })
    }
}

impl RegistryError {
    /// Whether a subject, version, schema or subject setting does not exist. A wrong URL also returns status 404, but
    /// none of these error codes.
    pub fn is_missing(&self) -> bool {
        matches!(self.code, Some(40401..=40403 | 40408))
    }
}

impl fmt::Display for RegistryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl From<String> for RegistryError {
    fn from(message: String) -> RegistryError {
        RegistryError { status: None, code: None, message }
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Failure {
        Failure::failed(error.message)
    }
}

/// Turns what [is missing](RegistryError::is_missing) into `None`.
pub fn optional<T>(result: Result<T, RegistryError>) -> Result<Option<T>, RegistryError> {
    match result {
        Err(error) if error.is_missing() => Ok(None),
        other => other.map(Some),
    }
}

pub fn percent_encoded(segment: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(segment, ESCAPED).to_string()
}

fn avro() -> String {
    "AVRO".to_owned()
}

fn or_avro<'de, D: Deserializer<'de>>(input: D) -> Result<String, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_else(avro))
}

fn or_empty<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Reference>, D::Error> {
    Ok(Option::deserialize(input)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_is_one_path_segment() {
        assert_eq!(percent_encoded("../a b?é.proto"), "..%2Fa%20b%3F%C3%A9.proto");
    }
}
