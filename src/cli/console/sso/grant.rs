//! One session's tokens. They are renewed when they are used, so an idle session can expire at the provider.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use super::provider::{Issued, Provider, TokenError};
use crate::serving::lock;
use ringlog_client::kafka::token::RenewedToken;
use ringlog_machine::cluster::security::Secret;
use ringlog_platform::clock::monotonic_ms;
use ringlog_platform::logging;

/// The pause after a renewal has failed without a refusal.
const RETRY_MS: u64 = 2_000;

#[derive(Debug)]
pub(in crate::console) struct Grant {
    pub user: String,
    provider: Arc<Provider>,
    /// As at the login.
    adds_groups: bool,
    /// Locked during a renewal, because a provider may end the session if a refresh token is used twice.
    tokens: Mutex<Tokens>,
    /// Readable during a renewal.
    has_ended: AtomicBool,
}

impl Grant {
    /// `requested_ms` is when the tokens were requested.
    pub(super) fn new(
        provider: Arc<Provider>,
        adds_groups: bool,
        user: String,
        issued: Issued,
        requested_ms: u64,
    ) -> Grant {
        let tokens = Mutex::new(Tokens::new(issued, requested_ms));
        Grant { user, provider, adds_groups, tokens, has_ended: AtomicBool::new(false) }
    }

    pub fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::Relaxed)
    }
}

impl RenewedToken for Grant {
    fn current(&self) -> Result<Secret, String> {
        let (mut tokens, user) = (lock(&self.tokens), self.user.as_str());
        let requested_ms = monotonic_ms();
        if let Some(refresh) = tokens.due(requested_ms) {
            let result = self.provider.renew(refresh, self.adds_groups);
            if let Err(TokenError::Failed(reason)) = &result {
                logging::warn!(user, reason, "cannot renew the access token; retrying");
            }
            tokens.record(result, requested_ms, monotonic_ms());
        }
        tokens.access(monotonic_ms()).map_err(|error| match error {
            TokenError::Failed(reason) => format!("the access token has expired: {reason}"),
            TokenError::Refused(reason) => {
                if !self.has_ended.swap(true, Ordering::Relaxed) {
                    logging::info!(user, reason, "session ended: the access token was not renewed");
                }
                format!("the access token was not renewed: {reason}")
            }
        })
    }
}

#[derive(Debug)]
struct Tokens {
    access: Secret,
    refresh: Option<Secret>,
    renew_ms: u64,
    expires_ms: u64,
    /// Of the last renewal.
    error: Option<TokenError>,
}

impl Tokens {
    fn new(issued: Issued, requested_ms: u64) -> Tokens {
        Tokens {
            access: issued.access,
            refresh: issued.refresh,
            // At half of the lifetime, so that a connection's re-authentication, which is due later, gets a new token.
            renew_ms: requested_ms.saturating_add(issued.lifetime_ms / 2),
            expires_ms: requested_ms.saturating_add(issued.lifetime_ms),
            error: None,
        }
    }

    /// The refresh token, if a renewal is due.
    fn due(&self, now_ms: u64) -> Option<&Secret> {
        self.refresh.as_ref().filter(|_| now_ms >= self.renew_ms)
    }

    fn record(&mut self, result: Result<Issued, TokenError>, requested_ms: u64, now_ms: u64) {
        match result {
            Ok(issued) => {
                let refresh = issued.refresh.or(self.refresh.take());
                *self = Tokens::new(Issued { refresh, ..issued }, requested_ms);
            }
            Err(error @ TokenError::Refused(_)) => (self.refresh, self.error) = (None, Some(error)),
            Err(error) => (self.renew_ms, self.error) = (now_ms + RETRY_MS, Some(error)),
        }
    }

    fn access(&self, now_ms: u64) -> Result<Secret, TokenError> {
        match &self.error {
            Some(error @ TokenError::Refused(_)) => Err(error.clone()),
            _ if now_ms < self.expires_ms => Ok(self.access.clone()),
            Some(error) => Err(error.clone()),
            None if self.refresh.is_some() => {
                Err(TokenError::Failed("its lifetime is too short; raise it at the provider".to_owned()))
            }
            None => Err(TokenError::Refused(
                "the provider issued no refresh token; it may need --oidc-scopes offline_access".to_owned(),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn issued(access: &str, refresh: Option<&str>) -> Issued {
        Issued {
            access: Secret::new(access),
            refresh: refresh.map(Secret::new),
            id: None,
            lifetime_ms: 10_000,
        }
    }

    #[test]
    fn a_refresh_token_is_kept_until_the_provider_replaces_it() {
        let mut tokens = Tokens::new(issued("a1", Some("r1")), 0);
        assert_eq!(tokens.due(4_999), None);
        tokens.record(Ok(issued("a2", None)), 5_000, 5_100);
        assert_eq!(tokens.due(10_000), Some(&Secret::new("r1")));
        tokens.record(Ok(issued("a3", Some("r2"))), 10_000, 10_100);
        assert_eq!(
            (tokens.due(15_000), tokens.access(15_000)),
            (Some(&Secret::new("r2")), Ok(Secret::new("a3")))
        );
    }

    #[test]
    fn an_outage_is_retried_and_a_refusal_is_final() {
        let (outage, refusal) = (TokenError::Failed(String::new()), TokenError::Refused(String::new()));
        let mut tokens = Tokens::new(issued("a1", Some("r1")), 0);
        tokens.record(Err(outage.clone()), 5_000, 6_000);
        assert!(tokens.due(5_999 + RETRY_MS).is_none() && tokens.due(6_000 + RETRY_MS).is_some());
        assert_eq!((tokens.access(9_999), tokens.access(10_000)), (Ok(Secret::new("a1")), Err(outage)));
        tokens.record(Err(refusal.clone()), 9_000, 9_000);
        assert_eq!((tokens.due(u64::MAX), tokens.access(9_000)), (None, Err(refusal)));
    }

    #[test]
    fn without_a_refresh_token_the_session_ends_with_the_access_token() {
        let tokens = Tokens::new(issued("a1", None), 0);
        assert!(tokens.due(9_999).is_none() && tokens.access(9_999).is_ok());
        assert!(matches!(tokens.access(10_000), Err(TokenError::Refused(_))));
    }
}
