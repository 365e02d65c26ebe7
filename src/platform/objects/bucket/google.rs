//! The client of Google Cloud Storage, whose XML API has S3's listings and error codes.

use std::path::PathBuf;

use object_store::gcp::{
    GcpCredentialProvider, GcpSigningCredential, GoogleCloudStorage, GoogleCloudStorageBuilder,
};

use super::credentials::{Credentials, KeyFile, Lookup, fixed, missing, unusable};
use super::errors::root_cause;
use super::options::{BucketOptions, no_retries};

const KEY_VARIABLE: &str = "GOOGLE_APPLICATION_CREDENTIALS";

#[derive(Debug, PartialEq)]
enum Source {
    KeyFile(PathBuf),
    Role,
}

/// Builds a client without sending a request.
pub(super) fn client(
    options: &BucketOptions,
    bucket: &str,
    variable: Lookup,
) -> Result<GoogleCloudStorage, String> {
    let source = source(&options.credentials, variable)?;
    let (endpoint, http, connector) = options.transport(None)?;
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(bucket)
        .with_retry(no_retries())
        .with_client_options(http)
        .with_http_connector(connector)
        // A batch uses the JSON API, whose errors have no codes.
        .with_disable_bulk_delete(true)
        // Ringlog signs no URL. The default for this is the metadata service.
        .with_signing_credentials(fixed(GcpSigningCredential { email: String::new(), private_key: None }));
    if let Some(endpoint) = endpoint {
        builder = builder.with_base_url(&endpoint);
    }
    if let Source::KeyFile(path) = source {
        let template = builder.clone();
        let key = KeyFile::open(&path, move |text| parse_key(template.clone(), text));
        builder = builder.with_credentials(key.map_err(|cause| match options.credentials {
            // The variable may hold the key instead of its path.
            Credentials::Env => format!("cannot use the file that {KEY_VARIABLE} names: {cause}"),
            _ => unusable(&path, &cause),
        })?);
    }
    builder.build().map_err(|error| root_cause(&error))
}

fn source(credentials: &Credentials, variable: Lookup) -> Result<Source, String> {
    match credentials {
        Credentials::Env => variable(KEY_VARIABLE)
            .map(|path| Source::KeyFile(path.into()))
            .ok_or_else(|| missing("Google Cloud", &format!("{KEY_VARIABLE} is not set"))),
        Credentials::File(path) => Ok(Source::KeyFile(path.clone())),
        Credentials::Role => Ok(Source::Role),
    }
}

/// The provider signs its own tokens, without a request. The library exposes it only through a client, and its errors
/// can quote the key.
fn parse_key(builder: GoogleCloudStorageBuilder, text: &str) -> Result<GcpCredentialProvider, String> {
    if crate::text::is_malformed(text) {
        return Err("it has bytes that are not UTF-8".to_owned());
    }
    let client = builder.with_service_account_key(text).build();
    Ok(client.map_err(|_| "it is not the JSON key of a service account")?.credentials().clone())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_is_selected_only_by_name() {
        let (unset, set): (Lookup, Lookup) = (&|_| None, &|_| Some("/a".into()));
        assert!(source(&Credentials::Env, unset).unwrap_err().contains(KEY_VARIABLE));
        assert_eq!(source(&Credentials::Env, set), Ok(Source::KeyFile("/a".into())));
        assert_eq!(source(&Credentials::File("/b".into()), set), Ok(Source::KeyFile("/b".into())));
        assert_eq!(source(&Credentials::Role, set), Ok(Source::Role));
    }
}
