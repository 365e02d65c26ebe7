//! The SASL flags, and the `sasl.*` properties under Java's and librdkafka's names.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;

use super::HEADING;
use super::properties::Properties;
use super::tls::take_pem;
use crate::failure::Failure;
use crate::kafka::profile::Login;
use crate::kafka::token::{Endpoint, TokenSource};
use crate::secret;
use ringlog_machine::base::escape;
use ringlog_machine::cluster::config::security::kerberos::{self, ModuleOptions};
use ringlog_machine::cluster::config::security::{Mechanism, Passwords, PemSource, jaas};
use ringlog_machine::cluster::security::Secret;
use ringlog_machine::cluster::security::credential::ScramHash;
use ringlog_platform::kerberos::initiator::Initiator;

const PASSWORD_VARIABLE: &str = "RINGLOG_SASL_PASSWORD";
const TOKEN_VARIABLE: &str = "RINGLOG_SASL_TOKEN";

const CLIENT_ID: &[&str] = &["sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"];
const CLIENT_SECRET: &[&str] =
    &["sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"];

/// The options of `sasl.jaas.config`.
type JaasOptions = BTreeMap<String, Secret>;

#[derive(Args, Debug, Clone, Default)]
pub(super) struct SaslArgs {
    /// Log in as this user
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME")]
    sasl_user: Option<String>,
    /// File with the user's password [default: RINGLOG_SASL_PASSWORD, else a prompt]
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE")]
    sasl_password_file: Option<PathBuf>,
    /// Log in with the OAuth token in this file, which is read for each login
    #[arg(long, global = true, help_heading = HEADING, value_name = "FILE",
        conflicts_with_all = ["sasl_user", "sasl_password_file"])]
    sasl_token_file: Option<PathBuf>,
    /// SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER or GSSAPI [default: SCRAM-SHA-256]
    #[arg(long, global = true, help_heading = HEADING, value_name = "NAME", value_parser = mechanism)]
    sasl_mechanism: Option<Mechanism>,
    /// The secrets in the environment belong to the cluster of `--bootstrap`, and must not reach another one.
    #[arg(skip)]
    is_for_source: bool,
}

fn mechanism(name: &str) -> Result<Mechanism, String> {
    Mechanism::from_name(name).ok_or_else(|| {
        format!("`{name}` is not supported; use SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER or GSSAPI")
    })
}

impl SaslArgs {
    pub(super) fn for_source() -> SaslArgs {
        SaslArgs { is_for_source: true, ..SaslArgs::default() }
    }

    pub(super) fn is_given(&self) -> bool {
        self.sasl_user.is_some()
            || self.sasl_password_file.is_some()
            || self.sasl_token_file.is_some()
            || self.sasl_mechanism.is_some()
    }

    /// The mechanism that the flags or the properties choose.
    pub(super) fn mechanism(&self, properties: &mut Properties) -> Result<Option<Mechanism>, Failure> {
        let named = properties.take(&["sasl.mechanism", "sasl.mechanisms"]);
        let chosen = self.sasl_mechanism.or(self.sasl_token_file.as_ref().map(|_| Mechanism::OAuthBearer));
        match (chosen, named) {
            (None, Some(name)) => {
                mechanism(&name).map(Some).map_err(|why| Failure::failed(format!("sasl.mechanism: {why}")))
            }
            (chosen, _) => Ok(chosen),
        }
    }

    pub(super) fn resolve(&self, properties: &mut Properties) -> Result<Login, Failure> {
        let chosen = self.mechanism(properties)?;
        let jaas = properties.take(&["sasl.jaas.config"]).map(|text| jaas::parse(&text)).transpose();
        let jaas = jaas.map_err(|why| Failure::failed(format!("sasl.jaas.config: {why}")))?;
        let (module, mut options) = jaas.map(|jaas| (jaas.module, jaas.options)).unwrap_or_default();
        let chosen = chosen.unwrap_or_else(|| self.default_mechanism(&properties.names(), &module, &options));
        let login = self.login(chosen, properties, &mut options)?;
        // The options that are left, such as `tokenauth`, are reported with the unused properties.
        options.keys().for_each(|name| properties.add(&format!("{name} in sasl.jaas.config"), ""));
        Ok(login)
    }

    /// GSSAPI is the default of Kafka's clients, so their files for Kerberos often name no mechanism.
    fn default_mechanism(&self, properties: &[&str], module: &str, options: &JaasOptions) -> Mechanism {
        let has_user = self.sasl_user.is_some()
            || properties.contains(&"sasl.username")
            || options.contains_key("username");
        let has_kerberos = module == kerberos::LOGIN_MODULE
            || properties.iter().any(|name| name.starts_with("sasl.kerberos."));
        if has_kerberos && !has_user { Mechanism::Gssapi } else { Mechanism::ScramSha256 }
    }

    fn login(
        &self,
        chosen: Mechanism,
        properties: &mut Properties,
        options: &mut JaasOptions,
    ) -> Result<Login, Failure> {
        let hash = match chosen {
            Mechanism::OAuthBearer => return self.token_source(properties, options).map(Login::OAuthBearer),
            Mechanism::Gssapi => return self.initiator(properties, options).map(Arc::new).map(Login::Gssapi),
            Mechanism::Plain => None,
            Mechanism::ScramSha256 => Some(ScramHash::Sha256),
            Mechanism::ScramSha512 => Some(ScramHash::Sha512),
        };
        let (user, password) = self.user_and_password(properties, options)?;
        Ok(match hash {
            Some(hash) => Login::Scram { hash, user, password },
            None => Login::Plain { user, password },
        })
    }

    fn user_and_password(
        &self,
        properties: &mut Properties,
        options: &mut JaasOptions,
    ) -> Result<(String, Secret), Failure> {
        let named = properties.take(&["sasl.username"]).or(take_option(options, "username"));
        let stored = properties.take(&["sasl.password"]).map(Secret::new).or(options.remove("password"));
        if self.is_for_source {
            let missing = "SASL needs sasl.jaas.config, or sasl.username and sasl.password";
            return named.zip(stored).ok_or_else(|| Failure::failed(missing));
        }
        let user = self.sasl_user.clone().or(named.clone()).ok_or_else(|| {
            Failure::failed("SASL needs a user name; add --sasl-user, sasl.jaas.config or sasl.username")
        })?;
        // The stored password is not that of another user, whom --sasl-user names.
        let stored = stored.filter(|_| named.is_none_or(|named| named == user));
        let password = match (&self.sasl_password_file, stored.or_else(|| variable(PASSWORD_VARIABLE))) {
            (Some(path), _) => secret::from_file(path).map_err(Failure::failed)?,
            (None, Some(password)) => password,
            (None, None) => {
                secret::from_terminal(&format!("Password of {}: ", escape::terminal(&user))).map_err(|_| {
                    Failure::failed(format!(
                        "no password for user `{user}`; use --sasl-password-file, {PASSWORD_VARIABLE} or a terminal"
                    ))
                })?
            }
        };
        Ok((user, password))
    }

    fn initiator(
        &self,
        properties: &mut Properties,
        options: &mut JaasOptions,
    ) -> Result<Initiator, Failure> {
        if self.sasl_password_file.is_some() || self.sasl_token_file.is_some() {
            return Err(Failure::usage(
                "GSSAPI takes no password or token; run kinit, or add -X sasl.kerberos.keytab=FILE",
            ));
        }
        let module = ModuleOptions::take(options);
        let keytab =
            properties.take(&["sasl.kerberos.keytab"]).map(|name| kerberos::keytab_path(&name).to_owned());
        let options = ModuleOptions {
            principal: self
                .sasl_user
                .clone()
                .or(properties.take(&["sasl.kerberos.principal"]))
                .or(module.principal),
            keytab: keytab.or(module.keytab),
            service_name: properties.take(&["sasl.kerberos.service.name"]).or(module.service_name),
            ..module
        };
        Initiator::new(options).map_err(Failure::failed)
    }

    fn token_source(
        &self,
        properties: &mut Properties,
        options: &mut JaasOptions,
    ) -> Result<TokenSource, Failure> {
        // These select the code with which other clients request a token.
        properties.take(&["sasl.login.callback.handler.class", "sasl.oauthbearer.method"]);
        match (&self.sasl_token_file, properties.take(&["sasl.oauthbearer.token.endpoint.url"])) {
            (Some(path), _) => Ok(TokenSource::File(path.clone())),
            (None, Some(url)) => match url.strip_prefix("file://").or(url.strip_prefix("file:")) {
                Some(path) => Ok(TokenSource::File(path.into())),
                None => Ok(TokenSource::Endpoint(Arc::new(endpoint(url, properties, options)?))),
            },
            (None, None) if self.is_for_source => {
                Err(Failure::failed("OAUTHBEARER needs sasl.oauthbearer.token.endpoint.url"))
            }
            (None, None) => variable(TOKEN_VARIABLE).map(TokenSource::Fixed).ok_or_else(|| {
                Failure::failed(format!(
                    "OAUTHBEARER needs a token; use --sasl-token-file, {TOKEN_VARIABLE} or \
                     sasl.oauthbearer.token.endpoint.url"
                ))
            }),
        }
    }
}

fn endpoint(
    url: String,
    properties: &mut Properties,
    options: &mut JaasOptions,
) -> Result<Endpoint, Failure> {
    let id = properties.take(CLIENT_ID).or(take_option(options, "clientId"));
    let secret = properties.take(CLIENT_SECRET).map(Secret::new).or(options.remove("clientSecret"));
    let (Some(client_id), Some(client_secret)) = (id, secret) else {
        return Err(Failure::failed(format!(
            "the token endpoint needs {} and {}",
            CLIENT_ID[0], CLIENT_SECRET[0]
        )));
    };
    let scope = properties.take(&["sasl.oauthbearer.scope"]).or(take_option(options, "scope"));
    let audience = properties.take(&["sasl.oauthbearer.audience"]).or(take_option(options, "audience"));
    let passwords = Passwords::of_truststore(|name| options.remove(name));
    let in_jaas = take_option(options, "ssl.truststore.location").map(|path| PemSource::File {
        setting: "sasl.jaas.config".to_owned(),
        path: path.into(),
        passwords,
    });
    let trust =
        take_pem(properties, &["https.ca.location", "https.ca.pem"], &Passwords::default()).or(in_jaas);
    let http = ringlog_platform::http::HttpClient::proxied(trust.as_ref()).map_err(Failure::failed)?;
    Ok(Endpoint { http, url, client_id, client_secret, scope, audience, cached: Default::default() })
}

fn take_option(options: &mut JaasOptions, name: &str) -> Option<String> {
    options.remove(name).map(|value| value.expose().to_owned())
}

/// Not read through clap, which would show the value in `--help`.
fn variable(name: &str) -> Option<Secret> {
    std::env::var(name).ok().filter(|value| !value.is_empty()).map(Secret::new)
}
