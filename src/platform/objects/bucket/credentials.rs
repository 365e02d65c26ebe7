//! The credentials of a bucket: their sources, their files, and S3's keys and roles.
//!
//! Without a provider, `object_store` contacts the cloud's metadata service. Only [`Credentials::Role`] permits that.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use async_trait::async_trait;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential};
use object_store::{CredentialProvider, StaticCredentialProvider};

use crate::text;

/// The variables of each way to assume a role without the instance metadata service.
const ROLE_SOURCES: [&[(&str, Key)]; 3] = [
    &[("AWS_WEB_IDENTITY_TOKEN_FILE", Key::WebIdentityTokenFile), ("AWS_ROLE_ARN", Key::RoleArn)],
    &[("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", Key::ContainerCredentialsRelativeUri)],
    &[
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", Key::ContainerCredentialsFullUri),
        ("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", Key::ContainerAuthorizationTokenFile),
    ],
];
const ROLE_OPTIONS: &[(&str, Key)] = &[
    ("AWS_ROLE_SESSION_NAME", Key::RoleSessionName),
    ("AWS_ENDPOINT_URL_STS", Key::StsEndpoint),
    ("AWS_EC2_METADATA_SERVICE_ENDPOINT", Key::MetadataEndpoint),
];

type Provider<C> = Arc<dyn CredentialProvider<Credential = C>>;
pub(super) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Where the credentials come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    Env,
    File(PathBuf),
    /// The role of the instance, task or pod.
    Role,
}

impl Credentials {
    /// The error does not quote the text, which may be a key.
    pub fn parse(text: &str) -> Result<Credentials, String> {
        match (text, text.strip_prefix("file:")) {
            ("env", _) => Ok(Credentials::Env),
            ("role", _) => Ok(Credentials::Role),
            (_, Some(path)) if !path.is_empty() => Ok(Credentials::File(path.into())),
            _ => Err("the credentials must be `env`, `file:PATH` or `role`".into()),
        }
    }

    pub(super) fn apply(&self, builder: AmazonS3Builder) -> Result<AmazonS3Builder, String> {
        match self {
            Credentials::Env => {
                let key = access_key(&variable).map_err(|cause| missing("S3", &cause))?;
                Ok(builder.with_credentials(fixed(key)))
            }
            Credentials::File(path) => {
                let key = KeyFile::open(path, |text| {
                    parse_file(text, variable("AWS_PROFILE").as_deref()).map(fixed)
                });
                Ok(builder.with_credentials(key.map_err(|cause| unusable(path, &cause))?))
            }
            Credentials::Role => with_role(builder, &variable),
        }
    }
}

pub(super) fn missing(cloud: &str, cause: &str) -> String {
    format!("no {cloud} credentials: {cause} (set it, or use --credentials file:PATH or --credentials role)")
}

pub(super) fn unusable(path: &Path, cause: &str) -> String {
    format!("cannot use the credentials in {}: {cause}", path.display())
}

pub(super) fn fixed<C: fmt::Debug + Send + Sync + 'static>(key: C) -> Provider<C> {
    Arc::new(StaticCredentialProvider::new(key))
}

pub(super) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|value| !value.is_empty())
}

fn with_role(mut builder: AmazonS3Builder, variable: Lookup) -> Result<AmazonS3Builder, String> {
    let source =
        ROLE_SOURCES.into_iter().find(|source| source.iter().all(|(name, _)| variable(name).is_some()));
    if source.is_none()
        && variable("AWS_EC2_METADATA_DISABLED").is_some_and(|it| it.eq_ignore_ascii_case("true"))
    {
        return Err(
            "AWS_EC2_METADATA_DISABLED forbids looking up the role (unset it, or use other --credentials)"
                .into(),
        );
    }
    for (name, key) in source.unwrap_or_default().iter().chain(ROLE_OPTIONS) {
        if let Some(value) = variable(name) {
            builder = builder.with_config(*key, value);
        }
    }
    Ok(builder)
}

fn access_key(value_of: Lookup) -> Result<AwsCredential, String> {
    let optional = |name: &str| match value_of(name) {
        Some(value) if !value.bytes().all(|byte| matches!(byte, b' '..=b'~')) => {
            Err(format!("{name} has a character that is not printable ASCII"))
        }
        value => Ok(value.filter(|value| !value.is_empty())),
    };
    let required = |name: &str| optional(name)?.ok_or_else(|| format!("{name} is not set"));
    Ok(AwsCredential {
        key_id: required("AWS_ACCESS_KEY_ID")?,
        secret_key: required("AWS_SECRET_ACCESS_KEY")?,
        token: optional("AWS_SESSION_TOKEN")?,
    })
}

/// The region of a profile in a credentials or config file.
pub(super) fn region_in(path: &Path, profile: Option<&str>) -> Option<String> {
    let mut values = parse_profile(&text::read_settings(path).ok()?, profile).ok()?;
    ["REGION", "AWS_REGION", "AWS_DEFAULT_REGION"].into_iter().find_map(|name| values.remove(name))
}

/// Parses AWS's shared credentials file, or a file of environment variables. Errors quote no line.
pub(super) fn parse_file(text: &str, profile: Option<&str>) -> Result<AwsCredential, String> {
    let values = parse_profile(text, profile)?;
    access_key(&|name| values.get(name).cloned())
}

/// The values of a profile, by their names in upper case.
pub(super) fn parse_profile(text: &str, profile: Option<&str>) -> Result<BTreeMap<String, String>, String> {
    let mut profiles: BTreeMap<&str, BTreeMap<String, String>> = BTreeMap::new();
    let mut section = "";
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        let checked = |part| match text::is_malformed(part) {
            true => Err(format!("line {number}: {}", text::MALFORMED)),
            false => Ok(part),
        };
        if let Some((name, _)) = line.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            section = checked(name)?.trim().trim_start_matches("profile ");
        } else if !line.is_empty() && !line.starts_with(['#', ';']) {
            let (name, value) = (line.trim_start_matches("export ").split_once(['=', ':']))
                .ok_or_else(|| format!("line {number} is not NAME = VALUE"))?;
            profiles.entry(section).or_default().insert(
                checked(name)?.trim().to_ascii_uppercase(),
                checked(unquote(value.trim()))?.to_owned(),
            );
        }
    }
    let wanted = profile.unwrap_or("default");
    let only = profiles.values().next().filter(|_| profiles.len() == 1 && profile.is_none());
    let values = profiles.get(wanted).or(profiles.get("")).or(only);
    if values.is_none() && !profiles.is_empty() {
        return Err(format!("there is no profile [{wanted}] (select one with AWS_PROFILE)"));
    }
    Ok(values.cloned().unwrap_or_default())
}

/// Removes quotes and a trailing comment.
fn unquote(value: &str) -> &str {
    let quoted = ['"', '\''].into_iter().find_map(|quote| value.strip_prefix(quote)?.split_once(quote));
    let comment = value.match_indices(['#', ';']).find(|(at, _)| value[..*at].ends_with(char::is_whitespace));
    quoted.map_or(value[..comment.map_or(value.len(), |(at, _)| at)].trim_end(), |(inner, _)| inner)
}

/// Reads the file for every request, so that a long backup survives the rotation of its key.
pub(super) struct KeyFile<C, P> {
    path: PathBuf,
    parse: P,
    /// The last valid text and its key, which serves while the file is being replaced.
    last: Mutex<(String, Provider<C>)>,
}

impl<C: 'static, P: Fn(&str) -> Result<Provider<C>, String> + Send + Sync + 'static> KeyFile<C, P> {
    pub(super) fn open(path: &Path, parse: P) -> Result<Provider<C>, String> {
        let text = text::read_settings(path)?;
        let key = parse(&text)?;
        Ok(Arc::new(KeyFile { path: path.to_owned(), parse, last: Mutex::new((text, key)) }))
    }
}

impl<C, P> fmt::Debug for KeyFile<C, P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyFile").field("path", &self.path).finish_non_exhaustive()
    }
}

#[async_trait]
impl<C, P: Fn(&str) -> Result<Provider<C>, String> + Send + Sync> CredentialProvider for KeyFile<C, P> {
    type Credential = C;

    async fn get_credential(&self) -> object_store::Result<Arc<C>> {
        let key = {
            let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
            if let Ok(text) = text::read_settings(&self.path)
                && text != last.0
                && let Ok(key) = (self.parse)(&text)
            {
                *last = (text, key);
            }
            Arc::clone(&last.1)
        };
        key.get_credential().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: &str = "aws_access_key_id = id\naws_secret_access_key = a/b#c=\n";

    #[test]
    fn both_file_formats_give_the_same_key() {
        for (text, profile) in [
            (format!("[other]\naws_session_token=x\n; comment\n[default]\n{KEY}"), None),
            (format!("[only]\n{KEY}"), None),
            (format!("# \u{fffd}\nregion=x ; \u{fffd}\n{KEY}"), None),
            (format!("[default]\nregion=x\n[profile backup]\n{KEY}"), Some("backup")),
            (
                "export AWS_ACCESS_KEY_ID='id'\nAWS_SECRET_ACCESS_KEY=a/b#c= # new\nAWS_SESSION_TOKEN="
                    .into(),
                Some("x"),
            ),
        ] {
            let key = parse_file(&text, profile).unwrap();
            assert_eq!((&*key.key_id, &*key.secret_key, key.token), ("id", "a/b#c=", None), "{text}");
        }
    }

    #[test]
    fn an_incomplete_or_ambiguous_file_is_refused() {
        let error = |text: &str| parse_file(text, None).unwrap_err();
        assert_eq!(error(""), "AWS_ACCESS_KEY_ID is not set");
        assert_eq!(error("\nsecret"), "line 2 is not NAME = VALUE");
        assert_eq!(error("\nsecret=\u{fffd}"), format!("line 2: {}", text::MALFORMED));
        assert!(error(&format!("[a]\n{KEY}[b]\n{KEY}")).contains("AWS_PROFILE"));
        assert!(error("aws_access_key_id=\u{201c}id\u{201d}").contains("ASCII"));
    }

    #[test]
    fn a_disabled_metadata_service_is_an_error_before_a_client_exists() {
        let variable =
            |name: &str| matches!(name, "AWS_EC2_METADATA_DISABLED" | "AWS_ROLE_ARN").then(|| "true".into());
        assert!(with_role(AmazonS3Builder::new(), &variable).is_err());
    }
}
