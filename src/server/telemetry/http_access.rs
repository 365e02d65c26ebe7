//! Which callers of the HTTP port see the names of topics, groups and clients. Enforced ACLs hide those from clients, so
//! the HTTP port must not show them to everyone.

use crate::logging;
use aws_lc_rs::constant_time::verify_slices_are_equal;
use ringlog_machine::cluster::config::security::{ClientAuth, SecurityConfig};
use ringlog_machine::cluster::security::Secret;
use ringlog_machine::cluster::security::acl::AclMode;
use ringlog_platform::text;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::sync::atomic::{AtomicBool, Ordering};

/// Nothing limits the rate of guesses, and the token must fit into the head of a request.
const TOKEN_BYTES: RangeInclusive<usize> = 16..=4_096;

/// The addresses that programs on this host connect from. A service mesh forwards other hosts' connections from other
/// loopback addresses, such as Istio's 127.0.0.6.
const LOCAL: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// What a caller sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum View {
    Full,
    WithoutNames,
    /// The caller's token is not the broker's.
    Refused,
}

pub(crate) struct HttpAccess {
    /// Whether the operator has opened the names, or TLS authenticates every caller.
    is_open: bool,
    token_file: Option<PathBuf>,
    enforces_acls: AtomicBool,
    has_warned: Once,
}

impl HttpAccess {
    /// Fails if the token file is unusable.
    pub(crate) fn load(config: &SecurityConfig) -> Result<HttpAccess, String> {
        config.http_token_file.as_deref().map(read_token).transpose()?;
        let needs_certificate =
            config.http_tls.as_ref().is_some_and(|tls| tls.client_auth == ClientAuth::Required);
        Ok(HttpAccess {
            is_open: config.http_allows_anonymous || needs_certificate,
            token_file: config.http_token_file.clone(),
            enforces_acls: AtomicBool::new(config.acl.mode == AclMode::Enforce),
            has_warned: Once::new(),
        })
    }

    /// Takes the mode of an image before the shards get that image.
    pub(crate) fn set_acl_mode(&self, mode: AclMode) {
        self.enforces_acls.store(mode == AclMode::Enforce, Ordering::Release);
    }

    /// Decides on a request with this `Authorization` header. It reads the token file, so that a new token needs no restart.
    pub(crate) fn view(&self, peer: IpAddr, authorization: Option<&str>) -> View {
        if self.is_open || LOCAL.contains(&peer) || !self.enforces_acls.load(Ordering::Acquire) {
            return View::Full;
        }
        let Some((path, header)) = self.token_file.as_ref().zip(authorization) else {
            return View::WithoutNames;
        };
        match read_token(path) {
            Ok(token) if is_bearer(header, &token) => View::Full,
            Ok(_) => View::Refused,
            Err(error) => {
                logging::debug!(error, "cannot check the token of an HTTP request");
                View::Refused
            }
        }
    }

    /// Logs once that a scrape lacks series, because the alerts on them would otherwise stop unnoticed.
    pub(crate) fn warn_of_hidden_series(&self, peer: IpAddr) {
        self.has_warned.call_once(|| {
            logging::warn!(
                %peer,
                fix = "set ringlog.http.token.file and send that bearer token, or set ringlog.http.allow.anonymous=true",
                "ACLs are enforced, so a scrape without a token lacks the series of topics and groups"
            );
        });
    }
}

fn is_bearer(header: &str, token: &Secret) -> bool {
    header.split_once(' ').is_some_and(|(scheme, given)| {
        scheme.eq_ignore_ascii_case("bearer")
            && verify_slices_are_equal(given.trim().as_bytes(), token.expose().as_bytes()).is_ok()
    })
}

fn read_token(path: &Path) -> Result<Secret, String> {
    let invalid = |why: String| format!("ringlog.http.token.file={}: {why}", path.display());
    let text = text::read(path).map_err(|why| invalid(format!("cannot read it: {why}")))?;
    let token = text.trim();
    if !TOKEN_BYTES.contains(&token.len()) || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(invalid(format!(
            "it must hold one token of {} to {} ASCII characters without spaces; `openssl rand -hex 16` prints one",
            TOKEN_BYTES.start(),
            TOKEN_BYTES.end()
        )));
    }
    Ok(Secret::new(token))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOKEN: &str = "0123456789abcdef";

    #[test]
    fn a_token_file_has_one_long_word() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str| {
            std::fs::write(&file, text).unwrap();
            read_token(file.path())
        };
        assert_eq!(read(&format!("\u{feff}{TOKEN}\r\n")), Ok(Secret::new(TOKEN)));
        for text in ["", "\n", "hunter2", &format!("{TOKEN}\nhunter2"), &format!("Bearer {TOKEN}")] {
            let error = read(text).unwrap_err();
            assert!(error.contains("one token") && !error.contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn required_client_certificates_replace_the_token() {
        for (client_auth, view) in [("required", View::Full), ("requested", View::WithoutNames)] {
            let files =
                ["cert", "key", "ca"].map(|it| (format!("ringlog.http.tls.{it}.file"), it.to_owned()));
            let others = [("ringlog.acl.mode", "enforce"), ("ringlog.http.tls.client.auth", client_auth)];
            let settings =
                files.into_iter().chain(others.map(|(name, value)| (name.into(), value.into()))).collect();
            let access = HttpAccess::load(&SecurityConfig::resolve(&settings, false).unwrap()).unwrap();
            assert_eq!(access.view([192, 0, 2, 1].into(), Some("Bearer other")), view);
        }
    }
}
