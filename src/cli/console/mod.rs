//! `ringlog console`: a web console. It is an ordinary client, so the brokers apply ACLs, quotas and the audit log.
//!
//! | file | what it does |
//! |---|---|
//! | `args` | the flags, and which combinations are safe |
//! | `prefix` | the path under which a proxy serves the console |
//! | `server` | serves the front end, and checks, runs and logs each API request |
//! | `browser` | the Host and Origin checks, and the security headers |
//! | `access` | maps a token to its session; login and logout |
//! | `sso/` | single sign-on with OpenID Connect |
//! | `registry` | whose credentials go to the schema registry |
//! | `tokens` | the table of sessions, and of logins in progress |
//! | `session`, `params`, `error` | what a route works with |
//! | `api/` | the routes of the front end, which the build script embeds from `web/` |

pub mod access;
mod api;
mod args;
mod browser;
mod error;
mod params;
mod prefix;
mod registry;
mod server;
mod session;
mod sso;
mod tokens;

pub(super) use args::{ConsoleArgs, DEFAULT_ADDRESS};

use crate::serving::bodies::Bodies;
use crate::serving::lock;
use access::Access;
use browser::Site;
use ringlog_client::failure::Failure;
use ringlog_client::secret;
use server::Console;

/// How often ended sessions are dropped.
const HOUSEKEEPING_MS: u64 = 10_000;

/// Serves the console until the process receives a signal to stop.
pub(super) fn run(args: &ConsoleArgs) -> Result<(), Failure> {
    args.check().map_err(Failure::usage)?;
    let (process, listener, tls) = args.serve.start("console", args.listen)?;
    let address = process.address;
    let (origin, prefix) = args.url.clone().map(|url| (Some(url.origin), url.prefix)).unwrap_or_default();
    let site = Site { origin, has_tls: tls.is_some(), is_behind_proxy: args.behind_proxy };
    let (mut url, registry) = (site.url(address, &prefix), registry::RegistryAccess::new(args)?);
    let access = if args.login {
        Access::with_logins(args, registry, &url)?
    } else {
        let token = secret::random_text();
        // Browsers send a fragment neither to the server nor in `Referer`.
        url = format!("{url}#token={token}");
        Access::with_token(args, registry, &token)?
    };
    let console = Console { site, prefix, access, bodies: Bodies::new(), is_read_only: args.read_only };
    let console = console.serve(listener, tls).map_err(|error| process.cannot_start(&error))?;
    process.announce(&url, args.connect.json)?;
    while !process.stops_within(HOUSEKEEPING_MS) {
        console.access.drop_ended_sessions();
    }
    Ok(())
}
