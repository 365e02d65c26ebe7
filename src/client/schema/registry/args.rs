//! The flags that name a registry and its credentials.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use clap::Args;
use url::Url;

use super::{Credentials, Registry};
use crate::failure::Failure;
use crate::kafka::token::TokenSource;
use crate::schema::Decoder;
use crate::secret;
use ringlog_machine::cluster::config::security::{Passwords, PemSource};
use ringlog_platform::http::HttpClient;

const HEADING: &str = "Schema registry options";

/// The options of commands that use a registry.
#[derive(Args, Debug, Clone, Default)]
pub struct RegistryArgs {
    /// Convert Avro, Protobuf and JSON Schema records from or to JSON with the schemas of this registry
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
    pub fn decoder(&self) -> Result<Option<Arc<Decoder>>, Failure> {
        Ok(self.registry()?.map(|registry| Arc::new(Decoder::new(registry))))
    }

    /// Checks the options without contacting the registry.
    pub fn registry(&self) -> Result<Option<Registry>, Failure> {
        let Some(url) = &self.schema_registry else { return Ok(None) };
        let url =
            base_url(url).map_err(|advice| Failure::usage(format!("invalid --schema-registry; {advice}")))?;
        let trust = self.schema_registry_ca.clone().map(|path| PemSource::File {
            setting: "--schema-registry-ca".to_owned(),
            path,
            passwords: Passwords::default(),
        });
        Ok(Some(Registry {
            url,
            credentials: self.credentials().map_err(Failure::failed)?,
            http: HttpClient::direct(trust.as_ref()).map_err(Failure::failed)?,
            access_advice: "; check --schema-registry-auth-file or --schema-registry-token-file",
            outage: Mutex::default(),
        }))
    }

    fn credentials(&self) -> Result<Option<Credentials>, String> {
        if let Some(path) = &self.schema_registry_token_file {
            return secret::from_file(path)
                .map(|_| Some(Credentials::Token(TokenSource::File(path.clone()))));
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
    let is_http = Url::parse(text).is_ok_and(|url| matches!(url.scheme(), "http" | "https"));
    if !is_http || text.contains(['?', '#', ',', ' ']) {
        return Err("write one URL like https://registry.example:8081");
    }
    Ok(text.trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_https_and_loopback_are_confidential() {
        let is_confidential = |url: &str| {
            let args = RegistryArgs { schema_registry: Some(url.to_owned()), ..RegistryArgs::default() };
            args.registry().unwrap().unwrap().is_confidential()
        };
        assert!(
            ["https://r.invalid", "http://localhost:1", "http://[::1]:1"].into_iter().all(is_confidential)
        );
        assert!(!["http://r.invalid", "http://127.0.0.1.invalid"].into_iter().any(is_confidential));
    }

    #[test]
    fn a_url_may_have_a_path_but_no_credentials() {
        assert_eq!(base_url("https://r:1/apis/ccompat/v7/").unwrap(), "https://r:1/apis/ccompat/v7");
        for url in ["", "r:8081", "file:///x", "http://u:p@r", "http://a,http://b", "http://r/?x"] {
            assert!(base_url(url).is_err(), "{url}");
        }
    }
}
