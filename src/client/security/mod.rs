//! The TLS and SASL options of client commands. A flag overrides `-X`, which overrides `--command-config`.
//!
//! | file | what it does |
//! |---|---|
//! | `properties` | Kafka's client properties |
//! | `tls` | the TLS flags and the `ssl.*` properties |
//! | `sasl` | the SASL flags and the `sasl.*` properties |

pub mod properties;
mod sasl;
#[cfg(test)]
mod tests;
mod tls;

use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;

use super::failure::Failure;
use super::output::warn;
use super::units;
use crate::kafka::profile::{CLIENT_ID, Profile};
use properties::Properties;
use ringlog_machine::cluster::config::security::{Mechanism, Protocol};
use ringlog_platform::text::read_settings;

/// The heading of these options in `--help`.
const HEADING: &str = "Security options";

/// Requests carry the client id with a 16-bit length.
const CLIENT_ID_BYTES_MAX: usize = i16::MAX as usize;

/// The options for a connection to a client listener.
#[derive(Args, Debug, Clone)]
pub struct SecurityArgs {
    #[command(flatten)]
    pub http: HttpSecurityArgs,
    #[command(flatten)]
    sasl: sasl::SaslArgs,
}

/// The options that also apply to the HTTP port, which has no SASL.
#[derive(Args, Debug, Clone)]
pub struct HttpSecurityArgs {
    /// Kafka client properties file, with Java's or librdkafka's names
    #[arg(short = 'F', long, aliases = ["producer.config", "consumer.config"], env = "RINGLOG_COMMAND_CONFIG",
        global = true, help_heading = HEADING, value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// Client property, such as client.id=loader; repeatable
    #[arg(short = 'X', long = "command-property", global = true, help_heading = HEADING,
        value_name = "NAME=VALUE", value_parser = units::name_value)]
    command_properties: Vec<(String, String)>,
    #[command(flatten)]
    tls: tls::TlsFlags,
}

/// What the options and the properties amount to.
#[derive(Debug, Clone)]
pub struct ClientSettings {
    /// `bootstrap.servers`, or empty.
    pub bootstrap: Vec<String>,
    pub profile: Arc<Profile>,
}

impl SecurityArgs {
    /// The options for the source of a migration, which come only from this file.
    pub fn for_source(command_config: Option<PathBuf>) -> SecurityArgs {
        let http = HttpSecurityArgs {
            command_config,
            command_properties: Vec::new(),
            tls: tls::TlsFlags::default(),
        };
        SecurityArgs { http, sasl: sasl::SaslArgs::for_source() }
    }

    /// Reads the files, and prompts for the password if no other source has it.
    pub fn resolve(&self) -> Result<ClientSettings, Failure> {
        self.resolve_with(self.http.properties()?)
    }

    /// The same for a consumer, and whether it reads only committed records. `isolation` overrides `isolation.level`.
    pub(super) fn resolve_consumer(
        &self,
        isolation: Option<&str>,
    ) -> Result<(ClientSettings, bool), Failure> {
        let mut properties = self.http.properties()?;
        let property = properties.take_unless_misspelled("isolation.level");
        let level = isolation.map_or(property, |flag| Ok(Some(flag.to_owned()))).map_err(Failure::failed)?;
        let read_committed = match level.map(|level| level.to_ascii_lowercase()).as_deref() {
            Some("read_committed") => true,
            Some("read_uncommitted") | None => false,
            Some(other) => {
                return Err(Failure::failed(format!(
                    "isolation.level is `{other}`; use read_committed or read_uncommitted"
                )));
            }
        };
        Ok((self.resolve_with(properties)?, read_committed))
    }

    /// The settings without credentials, and the mechanisms with which other users may log in, by preference.
    pub fn resolve_without_login(&self) -> Result<(ClientSettings, Vec<Mechanism>), Failure> {
        use Mechanism::{OAuthBearer, Plain, ScramSha256, ScramSha512};
        let mut properties = self.http.properties()?;
        let transport = self.transport(&mut properties)?;
        let mut mechanisms = match self.sasl.mechanism(&mut properties)? {
            Some(chosen) => vec![chosen],
            None => vec![ScramSha256, ScramSha512, Plain, OAuthBearer],
        };
        mechanisms.retain(|mechanism| transport.allows(*mechanism));
        Ok((transport.finish(&properties), mechanisms))
    }

    fn resolve_with(&self, mut properties: Properties) -> Result<ClientSettings, Failure> {
        let mut transport = self.transport(&mut properties)?;
        if self.sasl.is_given() || transport.protocol.is_some_and(Protocol::has_sasl) {
            let login = self.sasl.resolve(&mut properties)?;
            if !transport.allows(login.mechanism()) {
                return Err(Failure::usage(format!(
                    "{} would send the secret unencrypted; add --tls, or allow it with -X security.protocol=SASL_PLAINTEXT",
                    login.mechanism().name()
                )));
            }
            transport.profile.login = Some(login);
        }
        Ok(transport.finish(&properties))
    }

    fn transport(&self, properties: &mut Properties) -> Result<Transport, Failure> {
        let bootstrap = bootstrap(properties)?;
        let client_id = properties.take(&["client.id"]).unwrap_or_else(|| CLIENT_ID.to_owned());
        if client_id.len() > CLIENT_ID_BYTES_MAX {
            return Err(Failure::failed(format!("client.id is longer than {CLIENT_ID_BYTES_MAX} bytes")));
        }
        let protocol = protocol(properties)?;
        let has_tls = self.http.tls.is_given() || protocol.is_some_and(Protocol::has_tls);
        let tls = has_tls.then(|| self.http.tls.resolve(properties)).transpose()?;
        Ok(Transport { bootstrap, protocol, profile: Profile::new(client_id, tls, None) })
    }
}

/// The settings before the credentials are resolved.
struct Transport {
    bootstrap: Vec<String>,
    protocol: Option<Protocol>,
    profile: Profile,
}

impl Transport {
    /// A mechanism that sends the secret itself needs TLS, unless `security.protocol` waives that.
    fn allows(&self, mechanism: Mechanism) -> bool {
        !matches!(mechanism, Mechanism::Plain | Mechanism::OAuthBearer)
            || self.profile.tls.is_some()
            || self.protocol == Some(Protocol::SaslPlaintext)
    }

    fn finish(self, unused: &Properties) -> ClientSettings {
        if let names @ [_, ..] = &unused.names()[..] {
            warn(format_args!(
                "ignoring client properties that are unknown or not in effect: {}",
                names.join(", ")
            ));
        }
        ClientSettings { bootstrap: self.bootstrap, profile: Arc::new(self.profile) }
    }
}

impl HttpSecurityArgs {
    /// The TLS settings for the HTTP port. `security.protocol` describes a client listener, so it does not turn them on.
    pub fn resolve(&self, is_https: bool) -> Result<Option<Arc<rustls::ClientConfig>>, Failure> {
        (is_https || self.tls.is_given()).then(|| self.tls.resolve(&mut self.properties()?)).transpose()
    }

    fn properties(&self) -> Result<Properties, Failure> {
        let mut properties = match &self.command_config {
            Some(path) => {
                let text = read_settings(path)
                    .map_err(|why| Failure::failed(format!("cannot read {}: {why}", path.display())))?;
                Properties::parse(&text)
                    .map_err(|why| Failure::failed(format!("{}: {why}", path.display())))?
            }
            None => Properties::default(),
        };
        self.command_properties.iter().for_each(|(name, value)| properties.add(name, value));
        properties.expand().map_err(Failure::failed)?;
        Ok(properties)
    }
}

fn protocol(properties: &mut Properties) -> Result<Option<Protocol>, Failure> {
    let Some(name) = properties.take_unless_misspelled("security.protocol").map_err(Failure::failed)? else {
        return Ok(None);
    };
    let unknown = || format!("security.protocol is `{name}`; use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL");
    Protocol::from_name(&name).map(Some).ok_or_else(|| Failure::failed(unknown()))
}

fn bootstrap(properties: &mut Properties) -> Result<Vec<String>, Failure> {
    let list = properties.take(&["bootstrap.servers", "metadata.broker.list"]).unwrap_or_default();
    // As in Kafka, a prefix such as `SASL_SSL://` means nothing here.
    let address = |text: &str| units::broker_address(text.split_once("://").map_or(text, |(_, rest)| rest));
    let addresses: Result<_, _> =
        list.split([',', ' ']).filter(|text| !text.trim().is_empty()).map(address).collect();
    addresses.map_err(|why| Failure::failed(format!("bootstrap.servers: {why}")))
}
