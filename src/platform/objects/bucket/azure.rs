//! The client of Azure Blob Storage. A container is its bucket.

use hyper::header::AUTHORIZATION;
use object_store::azure::{
    AzureAccessKey, AzureAuthorizer, AzureConfigKey as Key, AzureCredential, AzureCredentialProvider,
    MicrosoftAzure, MicrosoftAzureBuilder, split_sas,
};
use object_store::client::HttpRequest;

use super::credentials::{Credentials, KeyFile, Lookup, fixed, missing, parse_profile, unusable};
use super::errors::root_cause;
use super::options::{BucketOptions, no_retries};

/// The first three together select workload identity. Otherwise the library uses a managed identity.
const ROLE_OPTIONS: [(&str, Key); 5] = [
    ("AZURE_CLIENT_ID", Key::ClientId),
    ("AZURE_TENANT_ID", Key::AuthorityId),
    ("AZURE_FEDERATED_TOKEN_FILE", Key::FederatedTokenFile),
    ("AZURE_AUTHORITY_HOST", Key::AuthorityHost),
    ("IDENTITY_ENDPOINT", Key::MsiEndpoint),
];

enum Source {
    Key(AzureCredentialProvider),
    Role,
}

/// Builds a client without sending a request.
pub(super) fn client(
    options: &BucketOptions,
    container: &str,
    variable: Lookup,
) -> Result<MicrosoftAzure, String> {
    let (account, source) = account_and_source(&options.credentials, variable)?;
    let (endpoint, http, mut connector) = options.transport(None)?;
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(&account)
        .with_container_name(container)
        .with_retry(no_retries())
        .with_client_options(http);
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    builder = match source {
        Source::Key(key) => {
            connector.signer = Some(Signer { account, key: key.clone() });
            builder.with_credentials(key)
        }
        Source::Role => (ROLE_OPTIONS.into_iter())
            .filter_map(|(name, key)| Some((key, variable(name)?)))
            .fold(builder, |builder, (key, value)| builder.with_config(key, value)),
    };
    builder.with_http_connector(connector).build().map_err(|error| root_cause(&error))
}

/// The signature of an account key covers `Content-MD5`, which is added after the library has signed.
#[derive(Clone, Debug)]
pub(super) struct Signer {
    account: String,
    key: AzureCredentialProvider,
}

impl Signer {
    pub(super) async fn sign_again(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        // A request with a SAS token has no such header.
        if request.headers_mut().remove(AUTHORIZATION).is_some() {
            let key = self.key.get_credential().await?;
            AzureAuthorizer::new(&key, &self.account).try_authorize(request)?;
        }
        Ok(())
    }
}

fn account_and_source(credentials: &Credentials, variable: Lookup) -> Result<(String, Source), String> {
    match credentials {
        Credentials::Env => {
            let key = key(variable).map_err(|cause| missing("Azure", &cause))?;
            Ok((account(variable)?, Source::Key(key)))
        }
        Credentials::File(path) => crate::text::read_settings(path)
            .and_then(|text| {
                let account = parse_file(&text, account)?;
                Ok((account, Source::Key(KeyFile::open(path, |text| parse_file(text, key))?)))
            })
            .map_err(|cause| unusable(path, &cause)),
        Credentials::Role => Ok((account(variable)?, Source::Role)),
    }
}

/// Whether `text` is a valid credentials file.
pub(super) fn is_credentials_file(text: &str) -> bool {
    parse_file(text, account).is_ok() & parse_file(text, key).is_ok()
}

fn parse_file<T>(text: &str, parse: fn(Lookup) -> Result<T, String>) -> Result<T, String> {
    let values = parse_profile(text, None)?;
    parse(&|name| values.get(name).filter(|value| !value.is_empty()).cloned())
}

/// The account becomes part of a host name.
fn account(value_of: Lookup) -> Result<String, String> {
    value_of("AZURE_STORAGE_ACCOUNT")
        .filter(|name| name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit()))
        .ok_or_else(|| {
            "AZURE_STORAGE_ACCOUNT must name the storage account, in lower-case letters and digits".into()
        })
}

fn key(value_of: Lookup) -> Result<AzureCredentialProvider, String> {
    Ok(fixed(match (value_of("AZURE_STORAGE_KEY"), value_of("AZURE_STORAGE_SAS_TOKEN")) {
        (Some(key), _) => AzureCredential::AccessKey(
            AzureAccessKey::try_new(&key).map_err(|_| "AZURE_STORAGE_KEY is not Base64")?,
        ),
        (None, Some(token)) => {
            let pairs = split_sas(&token).ok().filter(|pairs| pairs.iter().any(|(name, _)| name == "sig"));
            AzureCredential::SASToken(pairs.ok_or("AZURE_STORAGE_SAS_TOKEN is not a query with a signature")?)
        }
        (None, None) => return Err("AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN is not set".into()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_is_selected_only_by_name_and_errors_quote_no_value() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for (line, error) in [
            ("AZURE_STORAGE_KEY=YQ==", None),
            ("AZURE_STORAGE_SAS_TOKEN='?sv=1&sig=a'", None),
            ("AZURE_CLIENT_ID=a", Some("is not set")),
            ("AZURE_STORAGE_KEY=secret!", Some("Base64")),
            ("AZURE_STORAGE_SAS_TOKEN=secret=", Some("signature")),
            ("AZURE_STORAGE_KEY=YQ==\nAZURE_STORAGE_ACCOUNT=secret.test/", Some("storage account")),
        ] {
            let text = format!("AZURE_STORAGE_ACCOUNT=a\n{line}");
            std::fs::write(&file, &text).unwrap();
            let values = parse_profile(&text, None).unwrap();
            for result in [
                account_and_source(&Credentials::Env, &|name| values.get(name).cloned()),
                account_and_source(&Credentials::File(file.path().into()), &|_| None),
            ] {
                match result {
                    Ok((_, source)) => assert!(error.is_none() && matches!(source, Source::Key(_)), "{line}"),
                    Err(found) => {
                        assert!(found.contains(error.unwrap()) && !found.contains("secret"), "{found}")
                    }
                }
            }
        }
        assert!(matches!(
            account_and_source(&Credentials::Role, &|_| Some("a".into())),
            Ok((_, Source::Role))
        ));
    }
}
