//! How a bucket is reached.

use std::path::PathBuf;

use hyper::Uri;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{ClientOptions, RetryConfig};
use ringlog_machine::cluster::config::security::PemSource;

use super::credentials::{Credentials, Lookup, region_in, variable};
use super::http::Connector;
use super::{Client, azure, google};

use crate::objects::Cloud;
use crate::tls;

/// Where a request names its bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Addressing {
    /// `https://HOST/BUCKET`
    Path,
    /// `https://BUCKET.HOST`
    Virtual,
}

/// The checksum with which the server verifies an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checksum {
    /// CRC-64/NVME costs almost no CPU time, but older servers ignore or refuse it.
    Crc64,
    Md5,
}

/// The options of a bucket. `None` selects the default. Only S3 has a region, an addressing and a choice of checksums.
#[derive(Clone, Debug)]
pub struct BucketOptions {
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub credentials: Credentials,
    pub ca_file: Option<PathBuf>,
    pub addressing: Option<Addressing>,
    pub checksum: Option<Checksum>,
}

impl BucketOptions {
    /// Fills the missing options as AWS's own tools do: from variables, and then from the profile.
    pub(super) fn or_from(mut self, variable: Lookup) -> BucketOptions {
        let first = |names: [&str; 2]| names.into_iter().find_map(variable);
        let file = |name, default| {
            variable(name)
                .or_else(|| Some(format!("{}/.aws/{default}", variable("HOME")?)))
                .map(PathBuf::from)
        };
        if self.credentials == Credentials::Env
            && variable("AWS_ACCESS_KEY_ID").is_none()
            && first(["AWS_PROFILE", "AWS_SHARED_CREDENTIALS_FILE"]).is_some()
            && let Some(path) = file("AWS_SHARED_CREDENTIALS_FILE", "credentials")
        {
            self.credentials = Credentials::File(path);
        }
        let profile = variable("AWS_PROFILE");
        let region = self
            .region
            .or_else(|| first(["AWS_REGION", "AWS_DEFAULT_REGION"]))
            .or_else(|| match &self.credentials {
                Credentials::File(path) => region_in(path, profile.as_deref()),
                _ => None,
            })
            .or_else(|| {
                region_in(&file("AWS_CONFIG_FILE", "config")?, profile.as_deref().or(Some("default")))
            });
        BucketOptions {
            region,
            endpoint: self.endpoint.or_else(|| first(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"])),
            ca_file: self.ca_file.or_else(|| variable("AWS_CA_BUNDLE").map(PathBuf::from)),
            ..self
        }
    }

    /// Builds a client without sending a request.
    pub(super) fn client(
        &self,
        cloud: Cloud,
        bucket: &str,
        checksum: Checksum,
    ) -> Result<Box<dyn Client>, String> {
        Ok(match cloud {
            Cloud::S3 => Box::new(self.clone().or_from(&variable).s3_client(bucket, checksum)?),
            Cloud::Google => Box::new(google::client(self, bucket, &variable)?),
            Cloud::Azure => Box::new(azure::client(self, bucket, &variable)?),
        })
    }

    fn s3_client(&self, bucket: &str, checksum: Checksum) -> Result<AmazonS3, String> {
        // A wildcard certificate does not cover a bucket name with dots.
        let is_virtual = (self.addressing)
            .map_or(self.endpoint.is_none() && !bucket.contains('.'), |it| it == Addressing::Virtual);
        let mut builder = (self.credentials.apply(AmazonS3Builder::new())?)
            .with_bucket_name(bucket)
            .with_virtual_hosted_style_request(is_virtual)
            .with_unsigned_payload(true)
            .with_retry(no_retries());
        let (endpoint, http, connector) = self.transport(is_virtual.then_some(bucket))?;
        if let Some(endpoint) = endpoint {
            builder = builder.with_endpoint(endpoint);
        }
        if let Some(region) = &self.region {
            if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
                return Err(format!("`{region}` is not a region (use a name such as eu-west-1)"));
            }
            builder = builder.with_region(region);
        }
        if checksum == Checksum::Crc64 {
            builder = builder.with_checksum_algorithm(object_store::aws::Checksum::CRC64NVME);
        }
        let builder = builder.with_client_options(http).with_http_connector(connector);
        builder.build().map_err(|error| super::errors::root_cause(&error))
    }

    /// The endpoint's URL, and how to connect to it.
    pub(super) fn transport(
        &self,
        subdomain: Option<&str>,
    ) -> Result<(Option<String>, ClientOptions, Connector), String> {
        let endpoint = self.endpoint.as_ref().map(|it| endpoint_url(it, subdomain)).transpose()?;
        let is_plaintext = endpoint.as_ref().is_some_and(|it| it.starts_with("http:"));
        let source = |path| PemSource::File {
            setting: "the store's CA file".into(),
            path,
            passwords: Default::default(),
        };
        let uses_system = !is_plaintext || self.credentials == Credentials::Role;
        let tls = tls::store_config(self.ca_file.clone().map(source).as_ref(), uses_system)?;
        Ok((endpoint, ClientOptions::new().with_allow_http(is_plaintext), Connector { tls, signer: None }))
    }
}

pub(super) fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// The error does not quote the endpoint, which may contain a password or a signature.
fn endpoint_url(endpoint: &str, subdomain: Option<&str>) -> Result<String, String> {
    let (scheme, rest) = endpoint.split_once("://").unwrap_or(("https", endpoint));
    let subdomain = subdomain.map_or(String::new(), |bucket| format!("{bucket}."));
    let url = format!("{scheme}://{subdomain}{}", rest.trim_end_matches('/'));
    if matches!(scheme, "http" | "https") && !rest.contains(['@', '?', '#']) && url.parse::<Uri>().is_ok() {
        return Ok(url);
    }
    Err("the endpoint is invalid (use https://HOST[:PORT], without a user or a query)".into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_defaults_to_https_and_holds_no_secret() {
        assert_eq!(endpoint_url("s3.test/", None).unwrap(), "https://s3.test");
        assert_eq!(endpoint_url("http://s3.test:90", Some("b")).unwrap(), "http://b.s3.test:90");
        for wrong in
            ["https://key:secret@s3.test", "https://s3.test/?secret", "s3://bucket", "https://", "a b"]
        {
            assert!(!endpoint_url(wrong, None).unwrap_err().contains("secret"));
        }
    }
}
