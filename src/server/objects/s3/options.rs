//! How an S3 store is reached.

use std::path::{Path, PathBuf};

use hyper::Uri;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::{Certificate, ClientOptions, RetryConfig};

use super::Credentials;
use super::http::Connector;
use super::paced::PacedClient;
use crate::text;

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

/// The options of an S3 store. `None` selects the default.
#[derive(Clone, Debug)]
pub struct S3Options {
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub credentials: Credentials,
    pub ca_file: Option<PathBuf>,
    pub addressing: Option<Addressing>,
    pub checksum: Option<Checksum>,
}

impl S3Options {
    /// Builds a client without sending a request.
    pub(super) fn client(&self, bucket: &str, checksum: Checksum) -> Result<AmazonS3, String> {
        // A wildcard certificate does not cover a bucket name with dots.
        let is_virtual = (self.addressing)
            .map_or(self.endpoint.is_none() && !bucket.contains('.'), |it| it == Addressing::Virtual);
        let mut builder = (self.credentials.apply(AmazonS3Builder::new())?)
            .with_bucket_name(bucket)
            .with_virtual_hosted_style_request(is_virtual)
            .with_unsigned_payload(true)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() });
        let mut paced = PacedClient::default();
        let mut http = ClientOptions::new().with_timeout_disabled();
        if let Some(endpoint) = &self.endpoint {
            let endpoint = endpoint_url(endpoint, is_virtual.then_some(bucket))?;
            if endpoint.starts_with("http:") {
                paced.is_plaintext = true;
                http = http
                    .with_allow_http(true)
                    .with_no_system_certificates(self.credentials != Credentials::Role);
            }
            builder = builder.with_endpoint(endpoint);
        }
        if let Some(region) = &self.region {
            if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
                return Err(format!("`{region}` is not a region (use a name such as eu-west-1)"));
            }
            builder = builder.with_region(region);
        }
        if let Some(path) = &self.ca_file {
            let (pem, certificates) =
                read_certificates(path).map_err(|cause| format!("cannot use {}: {cause}", path.display()))?;
            http = certificates.into_iter().fold(http, ClientOptions::with_root_certificate);
            paced.ca_pem = pem;
        }
        if checksum == Checksum::Crc64 {
            builder = builder.with_checksum_algorithm(object_store::aws::Checksum::CRC64NVME);
        }
        let builder = builder.with_client_options(http).with_http_connector(Connector(paced));
        builder.build().map_err(|error| super::errors::root_cause(&error))
    }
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

fn read_certificates(path: &Path) -> Result<(String, Vec<Certificate>), String> {
    let bytes = std::fs::read(path).map_err(|error| error.to_string())?;
    let pem = text::decode(&bytes).unwrap_or_default();
    let certificates = Certificate::from_pem_bundle(pem.as_bytes()).ok().filter(|it| !it.is_empty());
    Ok((pem, certificates.ok_or("it has no certificate in PEM format")?))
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
