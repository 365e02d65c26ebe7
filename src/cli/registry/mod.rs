//! `ringlog registry serve`: the process around the crate `ringlog-registry`.
//!
//! | file | what it does |
//! |---|---|
//! | `server` | checks, runs and logs each HTTP request |
//! | `users` | HTTP Basic and bearer logins, and each user's cached permissions |
//! | `connections` | the few connections that all users share |

mod connections;
mod server;
mod users;

use std::net::SocketAddr;
use std::sync::Arc;

use clap::Subcommand;
use clap::builder::BoolishValueParser;

use crate::serving::logins::Logins;
use crate::serving::{ServeArgs, listen_address};
use ringlog_client::ConnectArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::Client;
use ringlog_client::kafka::profile::{CLIENT_ID, Login, Profile};
use ringlog_machine::cluster::config::security::Mechanism;
use ringlog_registry::store::Store;
use ringlog_registry::topic::DEFAULT_TOPIC;
use server::Registry;
use users::Users;

pub(crate) const DEFAULT_ADDRESS: &str = "127.0.0.1:8081";

/// How often an idle registry reads its topic, so that it knows the latest ids when the brokers fail.
const REFRESH_MS: u64 = 1_000;

const EXAMPLES: &str = "\
Examples:
  ringlog registry serve --bootstrap broker-1
  ringlog registry serve --command-config registry.properties --listen :8081 \\
    --login --cert registry.pem --key registry.key";

#[derive(clap::Args, Debug)]
pub(crate) struct Args {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Serve Confluent's REST API beside a Ringlog or Kafka cluster
    #[command(after_help = EXAMPLES)]
    Serve(Options),
}

#[derive(clap::Args, Debug)]
struct Options {
    /// Address to listen on; any but a loopback address needs --login or --allow-anonymous
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_ADDRESS, value_parser = listen_address)]
    listen: SocketAddr,
    /// The compacted topic that holds the schemas
    #[arg(long, value_name = "NAME", default_value = DEFAULT_TOPIC)]
    topic: String,
    /// Require the password or token of a user of the brokers, and apply the ACLs of subjects
    #[arg(long)]
    login: bool,
    /// Let everyone who can connect read and change all schemas
    #[arg(long, conflicts_with = "login")]
    allow_anonymous: bool,
    /// A reverse proxy serves HTTPS and sets X-Forwarded-For
    #[arg(long)]
    behind_proxy: bool,
    /// Leave out the response fields on which Java clients up to 6.0 fail; schema ids in record headers need them
    #[arg(long, env = "RINGLOG_REGISTRY_LEGACY_RESPONSES", value_parser = BoolishValueParser::new())]
    legacy_responses: bool,
    #[command(flatten)]
    serve: ServeArgs,
}

impl Options {
    /// Refuses to share the registry's access by accident, or to receive passwords unencrypted.
    fn check(&self, has_credentials: bool) -> Result<(), &'static str> {
        let is_exposed = !self.listen.ip().is_loopback();
        if (is_exposed || has_credentials || self.behind_proxy) && !self.login && !self.allow_anonymous {
            Err("anyone could change schemas; run `ringlog registry serve` with --login or --allow-anonymous")
        } else if is_exposed && self.login && !self.serve.has_tls() && !self.behind_proxy {
            Err("passwords need HTTPS; add --cert and --key, or --behind-proxy")
        } else {
            Ok(())
        }
    }
}

/// Serves the registry until the process receives a signal to stop.
pub(super) fn run(Args { connect, command: Command::Serve(options) }: &Args) -> Result<(), Failure> {
    let (serve, mut settings) = (&options.serve, connect.security.resolve()?);
    let Profile { client_id, tls, login, .. } = &*settings.profile;
    let has_certificate = tls.as_ref().is_some_and(|tls| tls.client_auth_cert_resolver.has_certs());
    options.check(login.is_some() || has_certificate).map_err(Failure::usage)?;
    let client_id = if client_id == CLIENT_ID { "ringlog-registry" } else { client_id };
    settings.profile = Profile::new(client_id.to_owned(), tls.clone(), login.clone()).interactive();
    let (process, listener, tls) = serve.start("registry", options.listen)?;
    let client =
        Client::connect_with(&connect.addresses(&settings), connect.timeout, Arc::clone(&settings.profile))
            .map_err(|error| serve.cannot_connect(error))?;
    let logins = options.login.then(|| Logins::new(connect, serve, &settings, mechanisms(&settings.profile)));
    let users = logins.transpose()?.map(Users::new);
    let opened = Store::open(client, &options.topic, &|| process.stops_within(0));
    let Some(store) = opened.map_err(|error| Failure::failed(error.message))? else { return Ok(()) };
    let url = format!("{}://{}", if tls.is_some() { "https" } else { "http" }, process.address);
    let registry =
        Registry::new(store, users, options).serve(listener, tls).map_err(|it| process.cannot_start(&it))?;
    registry.report_inherited().map_err(|it| process.cannot_start(&it))?;
    process.announce(&url, connect.json)?;
    while !process.stops_within(REFRESH_MS) {
        registry.housekeeping();
    }
    Ok(())
}

/// The mechanisms for users. One that sends the secret itself needs TLS, unless the registry's own login does without.
fn mechanisms(profile: &Profile) -> Vec<Mechanism> {
    let mut mechanisms = vec![Mechanism::ScramSha256, Mechanism::ScramSha512];
    if profile.tls.is_some() || !matches!(profile.login, Some(Login::Scram { .. } | Login::Gssapi(_))) {
        mechanisms.extend([Mechanism::Plain, Mechanism::OAuthBearer]);
    }
    // Users probably have the same mechanism as the registry.
    mechanisms.sort_by_key(|it| Some(*it) != profile.login.as_ref().map(Login::mechanism));
    mechanisms
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[test]
    fn anonymous_access_beyond_that_of_the_broker_is_explicit() {
        for (flags, has_credentials, is_accepted) in [
            ("", false, true),
            ("", true, false),
            ("--login", true, true),
            ("--listen :1", false, false),
            ("--listen :1 --allow-anonymous", true, true),
            ("--listen :1 --login", true, false),
            ("--listen :1 --login --cert c", true, true),
            ("--listen :1 --login --behind-proxy", true, true),
        ] {
            let cli = crate::Cli::parse_from(format!("ringlog registry serve {flags}").split_whitespace());
            let crate::Command::Registry(Args { command: Command::Serve(options), .. }) = cli.command else {
                panic!("registry")
            };
            assert_eq!(options.check(has_credentials).is_ok(), is_accepted, "{flags}");
        }
    }
}
