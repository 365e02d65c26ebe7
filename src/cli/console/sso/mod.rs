//! Single sign-on: OpenID Connect's authorization code flow with PKCE.
//!
//! 1. The front end calls `login/sso`, keeps the returned key in the tab's storage, and opens the provider's page.
//! 2. The provider returns the browser to the start page, with a code and the state.
//! 3. The front end sends both and the key to `login`, like a password. That request passes the usual Origin check.
//!
//! The key binds the state to the browser without a cookie. It is never part of a URL, so a copied URL cannot complete a login.
//!
//! | file | what it does |
//! |---|---|
//! | `args` | the flags |
//! | `provider` | discovery, and the requests for tokens |
//! | `id_token` | checks an ID token's claims |
//! | `grant` | keeps and renews a session's tokens |

mod args;
mod grant;
mod id_token;
mod provider;

use std::net::IpAddr;
use std::sync::{Arc, Mutex};

use axum::http::StatusCode;
use oauth2::PkceCodeVerifier;
use serde_json::{Value, json};

use super::error::{ApiError, Result};
use super::lock;
use super::params::Params;
use super::tokens::{Entry, Tokens};
use crate::serving::attempts::{self, Attempts};
use crate::serving::logins::LIMITED;
pub(super) use args::SsoArgs;
pub(super) use grant::Grant;
use provider::{Issued, Provider, TokenError, describe, quoted};
use ringlog_client::failure::Failure;
use ringlog_client::kafka::token::{RenewedToken, unverified_claims};
use ringlog_client::secret;
use ringlog_platform::clock::{monotonic_ms, wall_ms};
use ringlog_platform::logging;

/// The time that a user has at the provider.
const PENDING_MS_MAX: u64 = 10 * 60 * 1_000;
const PENDING_MAX: usize = 10_000;
/// A further login replaces the oldest of its address.
const ADDRESS_PENDING_MAX: usize = 100;

pub(super) struct Sso {
    provider: Arc<Provider>,
    /// The start page, to which the provider returns browsers.
    pub url: String,
    user_claim: String,
    /// By [`pending_token`].
    pending: Mutex<Tokens<Pending>>,
    /// Keeps anonymous visitors from flooding the provider and the log.
    attempts: Mutex<Attempts>,
}

/// A login whose browser is at the provider.
struct Pending {
    nonce: String,
    verifier: PkceCodeVerifier,
    /// Whether it requests the scope `groups` beyond `--oidc-scopes`.
    adds_groups: bool,
}

fn pending_token(state: &str, key: &str) -> String {
    format!("{state} {key}")
}

/// The token of the login that the provider's redirect belongs to.
fn returned_token(params: &Params) -> String {
    let [state, key] = ["state", "key"].map(|name| params.0[name].as_str().unwrap_or_default());
    pending_token(state, key)
}

impl Sso {
    pub fn new(args: &SsoArgs, url: &str) -> std::result::Result<Option<Sso>, Failure> {
        let (Some(issuer), Some(id)) = (&args.oidc_issuer, &args.oidc_client_id) else { return Ok(None) };
        Ok(Some(Sso {
            provider: Arc::new(Provider::discover(args, issuer, id, url).map_err(Failure::failed)?),
            url: url.to_owned(),
            user_claim: args.oidc_sub_claim.as_deref().unwrap_or("sub").to_owned(),
            pending: Mutex::new(Tokens::with_limits(PENDING_MAX, ADDRESS_PENDING_MAX)),
            attempts: Mutex::default(),
        }))
    }

    /// Returns the URL of the provider's login page, and the browser's key.
    pub fn start(&self, address: IpAddr) -> Result<Value> {
        self.start_with(self.provider.offers_groups, address)
    }

    /// Starts a login again without the scope `groups`, if the provider may have refused that. Keycloak lists the scopes of
    /// all its clients.
    pub fn restart(&self, params: &Params, address: IpAddr) -> Option<Result<Value>> {
        let (token, now_ms, mut pending) = (returned_token(params), monotonic_ms(), lock(&self.pending));
        if params.0["error"] != "invalid_scope" || !pending.get(now_ms, &token)?.adds_groups {
            return None;
        }
        pending.take(now_ms, &token);
        drop(pending);
        Some(self.start_with(false, address))
    }

    fn start_with(&self, adds_groups: bool, address: IpAddr) -> Result<Value> {
        let [state, key, nonce] = [(); 3].map(|()| secret::random_text());
        let ((url, verifier), now_ms) =
            (self.provider.authorize(&state, &nonce, adds_groups), monotonic_ms());
        let entry = Entry {
            session: Pending { nonce, verifier, adds_groups },
            user: Some(attempts::source(address).to_string()),
            used_ms: now_ms,
            ends_ms: now_ms + PENDING_MS_MAX,
        };
        match lock(&self.pending).insert(&pending_token(&state, &key), entry) {
            Ok(_) => Ok(json!({"url": url, "key": key})),
            Err(_) => Err(ApiError::busy("too many logins are in progress; try again in a few minutes")),
        }
    }

    /// Exchanges the code. `params` has the query of the provider's redirect, and the browser's key.
    pub fn finish(&self, params: &Params, address: IpAddr) -> Result<Arc<Grant>> {
        let began_ms = monotonic_ms();
        if !lock(&self.attempts).admit(began_ms, address) {
            return Err(ApiError::busy(LIMITED));
        }
        let grant = self.exchange(params).and_then(|(issued, nonce, adds_groups)| {
            lock(&self.attempts).succeed(began_ms, address);
            let user = self.check(&issued, &nonce)?;
            Ok(Arc::new(Grant::new(Arc::clone(&self.provider), adds_groups, user, issued, began_ms)))
        });
        grant.map_err(|reason| {
            logging::warn!(%address, reason, "login failed");
            ApiError::new(StatusCode::UNAUTHORIZED, reason)
        })
    }

    /// Returns the tokens, and the `nonce` and `adds_groups` of their login.
    fn exchange(&self, params: &Params) -> std::result::Result<(Issued, String, bool), String> {
        let text = |name: &str| params.0[name].as_str();
        let pending = lock(&self.pending).take(monotonic_ms(), &returned_token(params));
        let Pending { nonce, verifier, adds_groups } =
            pending.ok_or("this login has expired, or did not start in this browser tab; log in again")?;
        // RFC 9207.
        if text("iss").is_some_and(|named| named != self.provider.issuer) {
            return Err("the response's issuer is not --oidc-issuer".to_owned());
        }
        let refused = |reason: String| format!("the identity provider refused the login: {reason}");
        if let Some(code) = text("error") {
            return Err(refused(describe(code, text("error_description"))));
        }
        let code =
            text("code").filter(|code| !code.is_empty()).ok_or("the identity provider returned no code")?;
        let issued = self.provider.exchange(code, verifier).map_err(|error| match error {
            TokenError::Refused(reason) => refused(reason),
            TokenError::Failed(reason) => reason,
        })?;
        Ok((issued, nonce, adds_groups))
    }

    /// Checks the ID token, and returns the user name.
    fn check(&self, issued: &Issued, nonce: &str) -> std::result::Result<String, String> {
        let id =
            issued.id.as_ref().ok_or("the identity provider returned no ID token; allow the scope openid")?;
        let expected =
            id_token::Expected { issuer: &self.provider.issuer, client_id: self.provider.client_id(), nonce };
        id_token::check(&self.provider.signed_claims(id)?, &expected, wall_ms())?;
        // A broker verifies these claims before the session starts.
        let claims = unverified_claims(issued.access.expose()).ok_or(
            "the access token is not a JWT, which the brokers need; add --oidc-audience, or set its format at the identity provider",
        )?;
        let user = claims[&self.user_claim].as_str().ok_or_else(|| {
            format!(
                "the access token has no {} claim; check --oidc-sub-claim and --oidc-scopes",
                self.user_claim
            )
        })?;
        Ok(user.to_owned())
    }

    pub fn drop_expired_logins(&self) {
        lock(&self.pending).remove_ended(monotonic_ms(), |_| false);
    }
}

/// Why the brokers may have refused a new access token. They give a client no reason.
pub(super) fn explain_refusal(grant: &Grant) -> String {
    let claims = grant.current().ok().and_then(|token| unverified_claims(token.expose())).unwrap_or_default();
    // Cognito's access tokens name only their client.
    let audience_claim = if claims["aud"].is_null() { "client_id" } else { "aud" };
    let [issuer, audience] = ["iss", audience_claim].map(|name| match &claims[name] {
        Value::Null => "none".to_owned(),
        Value::String(text) => quoted(text),
        other => quoted(&other.to_string()),
    });
    format!(
        "the brokers refused the access token. Its audience ({audience}) must match sasl.oauthbearer.expected.audience, and \
         its issuer ({issuer}) sasl.oauthbearer.expected.issuer. The broker's log has the reason"
    )
}
