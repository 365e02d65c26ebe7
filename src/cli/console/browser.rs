//! Keeps other sites in the user's browser away from the console.
//!
//! The Host check stops DNS rebinding. Against cross-site requests there are no cookies and no CORS headers, and each API
//! request must be JSON from the console's own origin.

use std::net::{IpAddr, SocketAddr};

use axum::http::{HeaderMap, StatusCode};

use super::error::{ApiError, Result};
use crate::serving::headers::{client_address, header, host_and_port, is_loopback};

/// The headers of every response.
pub(super) const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    ("x-content-type-options", "nosniff"),
    ("cache-control", "no-store"),
    // With `no-referrer`, a browser may send `Origin: null`.
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
];

/// How browsers reach the console.
pub(super) struct Site {
    /// `--url`, as [`origin`] returns it.
    pub origin: Option<String>,
    pub has_tls: bool,
    pub is_behind_proxy: bool,
}

/// An HTTPS URL as browsers write it in `Origin`: in lower case, without the default port or a slash.
pub(super) fn origin(url: &str) -> std::result::Result<String, String> {
    let url = url.to_ascii_lowercase();
    match url.trim_end_matches('/').strip_prefix("https://").and_then(host_and_port) {
        Some((host, None | Some(443))) => Ok(format!("https://{host}")),
        Some((host, Some(port))) => Ok(format!("https://{host}:{port}")),
        None => Err("write https://NAME[:PORT][/PATH]".to_owned()),
    }
}

impl Site {
    /// The URL of the start page.
    pub fn url(&self, bound: SocketAddr, prefix: &str) -> String {
        self.origin.clone().unwrap_or_else(|| self.direct_origin(&bound.to_string())) + prefix + "/"
    }

    fn direct_origin(&self, authority: &str) -> String {
        format!("{}://{authority}", if self.has_tls { "https" } else { "http" })
    }

    pub fn check_host(&self, headers: &HeaderMap) -> Result<()> {
        let host = header(headers, "host");
        if is_loopback(host) || origin(&format!("https://{host}")).is_ok_and(|it| Some(it) == self.origin) {
            return Ok(());
        }
        Err(ApiError::forbidden("the Host header is neither a loopback address nor the host of --url"))
    }

    pub fn check_api_request(&self, headers: &HeaderMap) -> Result<()> {
        let (host, origin) = (header(headers, "host"), header(headers, "origin"));
        let is_direct = is_loopback(host) && origin == self.direct_origin(host);
        if !is_direct && self.origin.as_deref() != Some(origin) {
            return Err(ApiError::forbidden("the Origin header is not the console's own origin"));
        }
        match header(headers, "content-type").split(';').next() {
            Some("application/json") => Ok(()),
            _ => Err(ApiError::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "the body must be application/json")),
        }
    }

    pub fn browser_address(&self, headers: &HeaderMap, peer: IpAddr) -> IpAddr {
        client_address(headers, peer, self.is_behind_proxy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn site(is_behind_proxy: bool) -> Site {
        Site { origin: origin("HTTPS://Console.test:443/").ok(), has_tls: false, is_behind_proxy }
    }

    fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| (name.parse().unwrap(), value.as_bytes().try_into().unwrap()))
            .collect()
    }

    #[test]
    fn a_url_is_an_https_origin() {
        assert_eq!(origin("https://[::1]:8443").unwrap(), "https://[::1]:8443");
        for url in ["http://a", "a", "https://", "https://a/b", "https://u@a", "https://a:x", "https://a?b"] {
            assert!(origin(url).is_err(), "{url}");
        }
    }

    #[test]
    fn the_host_is_loopback_or_that_of_the_url() {
        let accepts = |host| site(true).check_host(&headers(&[("host", host)])).is_ok();
        for host in ["localhost", "LOCALHOST:1", "127.0.0.2:9", "[::1]:9", "console.test", "console.test:443"]
        {
            assert!(accepts(host), "{host}");
        }
        for host in
            ["", "localhost.a.test", "127.0.0.1.a.test", "0.0.0.0:9", "a@localhost:1", "console.test:1"]
        {
            assert!(!accepts(host), "{host}");
        }
    }

    #[test]
    fn the_origin_matches_in_scheme_host_and_port() {
        for (host, origin, is_accepted) in [
            ("localhost:1", "http://localhost:1", true),
            ("localhost:1", "https://console.test", true),
            ("localhost:1", "http://localhost:2", false),
            ("localhost:1", "null", false),
            ("localhost:1", "", false),
            ("console.test", "http://console.test", false),
        ] {
            let headers =
                headers(&[("host", host), ("origin", origin), ("content-type", "application/json")]);
            assert_eq!(site(true).check_api_request(&headers).is_ok(), is_accepted, "{origin}");
        }
    }

    #[test]
    fn only_a_proxy_can_set_the_browser_address() {
        let peer = IpAddr::from([127, 0, 0, 1]);
        let headers = headers(&[("x-forwarded-for", "192.0.2.1"), ("x-forwarded-for", "é, 192.0.2.3:80")]);
        assert_eq!(site(true).browser_address(&headers, peer).to_string(), "192.0.2.3");
        assert_eq!(site(false).browser_address(&headers, peer), peer);
    }
}
