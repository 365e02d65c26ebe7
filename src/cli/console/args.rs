//! The flags of `ringlog console`.

use std::net::SocketAddr;

use clap::Args;

use super::prefix::{PublicUrl, public_url};
use super::sso::SsoArgs;
use crate::serving::{ServeArgs, listen_address};
use ringlog_client::ConnectArgs;
use ringlog_client::schema::RegistryArgs;

pub(crate) const DEFAULT_ADDRESS: &str = "127.0.0.1:9680";

const EXAMPLES: &str = "\
Examples:
  ringlog console --bootstrap broker-1 --read-only
  ringlog console --bootstrap broker-1:9093 --tls --login --listen :9680 \\
    --url https://console.example.com:9680 --cert console.pem --key console.key";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub(crate) struct ConsoleArgs {
    /// Address to listen on; any but a loopback address needs --login
    #[arg(long, value_name = "HOST:PORT", default_value = DEFAULT_ADDRESS, value_parser = listen_address)]
    pub(super) listen: SocketAddr,
    /// Let each user log in with their own SASL password or token
    #[arg(long, conflicts_with_all = ["sasl_user", "sasl_password_file", "sasl_token_file"])]
    pub(super) login: bool,
    /// The URL that users open, such as `https://console.example.com` or `https://example.com/ringlog`
    #[arg(long, requires = "login", value_parser = public_url)]
    pub(super) url: Option<PublicUrl>,
    /// A reverse proxy serves HTTPS and sets X-Forwarded-For
    #[arg(long, requires = "url")]
    pub(super) behind_proxy: bool,
    /// Refuse all changes, whatever the ACLs allow
    #[arg(long)]
    pub(super) read_only: bool,
    #[command(flatten)]
    pub(super) serve: ServeArgs,
    #[command(flatten)]
    pub(super) sso: SsoArgs,
    #[command(flatten)]
    pub(super) registry: RegistryArgs,
    /// Send each user's password or token to the registry, so that it applies that user's ACLs
    #[arg(long, help_heading = "Schema registry options", requires_all = ["login", "schema_registry"],
        conflicts_with_all = ["schema_registry_auth_file", "schema_registry_token_file"])]
    pub(super) schema_registry_login: bool,
    #[command(flatten)]
    pub(super) connect: ConnectArgs,
}

impl ConsoleArgs {
    /// Refuses to expose the command line's credentials, or to receive passwords unencrypted.
    pub(super) fn check(&self) -> Result<(), &'static str> {
        let is_exposed = !self.listen.ip().is_loopback();
        if is_exposed && !self.login {
            Err(
                "without --login the console listens only on a loopback address; add --login, or use an SSH tunnel",
            )
        } else if is_exposed && self.url.is_none() {
            Err("add --url with the URL that users open, such as https://console.example.com")
        } else if self.url.is_some() && !self.serve.has_tls() && !self.behind_proxy {
            Err("passwords need HTTPS; add --cert and --key, or --behind-proxy")
        } else {
            self.sso.check(self.login)
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{Cli, Command};
    use clap::Parser;

    #[test]
    fn other_hosts_need_a_login_a_url_and_https() {
        for (flags, is_accepted) in [
            ("", true),
            ("--listen [::1]:1 --login", true),
            ("--listen :1 --login --url https://a --cert c --key k", true),
            ("--listen :1 --login --url https://a --behind-proxy", true),
            ("--listen :1 --cert c", false),
            ("--listen :1 --login --cert c", false),
            ("--listen :1 --login --url https://a", false),
            ("--url https://a --behind-proxy", false),
            ("--login --sasl-user admin", false),
            ("--login --oidc-issuer https://i --oidc-client-id c", true),
            ("--oidc-issuer https://i --oidc-client-id c", false),
            ("--login --oidc-issuer https://i", false),
            ("--login --oidc-client-id c", false),
        ] {
            let parsed = Cli::try_parse_from(format!("ringlog console {flags}").split_whitespace());
            let is_valid =
                matches!(parsed, Ok(Cli { command: Command::Console(args) }) if args.check().is_ok());
            assert_eq!(is_valid, is_accepted, "{flags}");
        }
    }
}
