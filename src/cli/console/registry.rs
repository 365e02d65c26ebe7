//! Whose credentials a session sends to the schema registry.
//!
//! | flags | records | the Schemas pages |
//! |---|---|---|
//! | no `--login` | the command line's | the command line's |
//! | `--login` | the command line's | none, and no changes |
//! | `--login --schema-registry-login` | the user's | the user's |

use std::sync::Arc;

use super::args::ConsoleArgs;
use ringlog_client::failure::Failure;
use ringlog_client::kafka::profile::Login;
use ringlog_client::schema::Decoder;
use ringlog_client::schema::registry::{Credentials, Registry};
use ringlog_machine::cluster::security::Secret;

#[derive(Clone)]
pub(super) struct RegistryAccess {
    pub decoder: Arc<Decoder>,
    pages: Pages,
}

#[derive(Clone)]
enum Pages {
    CommandLine,
    Anonymous(Arc<Registry>),
    User,
}

impl RegistryAccess {
    pub fn new(args: &ConsoleArgs) -> Result<Option<RegistryAccess>, Failure> {
        let Some(decoder) = args.registry.decoder()? else { return Ok(None) };
        let pages = match (args.login, args.schema_registry_login) {
            (false, _) => Pages::CommandLine,
            (true, false) => {
                let advice =
                    "; the console sends your credentials only if it runs with --schema-registry-login";
                Pages::Anonymous(Arc::new(decoder.registry().with_credentials(None, advice)))
            }
            (true, true) if decoder.registry().is_confidential() => Pages::User,
            (true, true) => {
                return Err(Failure::usage(
                    "--schema-registry-login sends passwords; give --schema-registry an https or loopback URL",
                ));
            }
        };
        Ok(Some(RegistryAccess { decoder, pages }))
    }

    /// A user's decoder has its own cache, since a shared one would bypass the registry's ACLs.
    pub fn for_session(&self, login: Option<&Login>) -> RegistryAccess {
        let Pages::User = self.pages else { return self.clone() };
        let registry = self.decoder.registry().with_credentials(login.and_then(credentials), "");
        RegistryAccess { decoder: Arc::new(Decoder::for_session(registry)), pages: Pages::User }
    }

    /// The client of the Schemas pages.
    pub fn client(&self) -> &Registry {
        match &self.pages {
            Pages::Anonymous(registry) => registry,
            Pages::CommandLine | Pages::User => self.decoder.registry(),
        }
    }

    /// A registry without logins may rely on a firewall, which the console must not open to all its users.
    pub fn allows_changes(&self) -> bool {
        !matches!(self.pages, Pages::Anonymous(_))
    }
}

fn credentials(login: &Login) -> Option<Credentials> {
    match login {
        // HTTP Basic ends the user name at the first colon.
        Login::Plain { user, password } | Login::Scram { user, password, .. } if !user.contains(':') => {
            Some(Credentials::Basic(Secret::new(format!("{user}:{}", password.expose()))))
        }
        Login::OAuthBearer(source) => Some(Credentials::Token(source.clone())),
        _ => None,
    }
}
