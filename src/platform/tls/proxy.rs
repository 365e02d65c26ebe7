//! Sends requests for `https:` URLs through `HTTPS_PROXY`, except those for the domains in `NO_PROXY`.
//!
//! ureq's own reading of the variables would also tunnel `http:` URLs, and would not exempt a domain's subdomains.

use std::io;
use ureq::http::{Request, Response, Uri};
use ureq::middleware::{Middleware, MiddlewareNext};
use ureq::{Body, Error, Proxy, ProxyProtocol, RequestExt, SendBody};

pub(super) struct HttpsProxy {
    /// `None` if the URL is not usable, which matters only to a request that needs the proxy.
    proxy: Option<Proxy>,
    no_proxy: String,
}

impl HttpsProxy {
    pub(super) fn new(url: &str, no_proxy: String) -> HttpsProxy {
        let is_supported = |it: &Proxy| matches!(it.protocol(), ProxyProtocol::Http | ProxyProtocol::Https);
        HttpsProxy {
            proxy: Proxy::new(url).ok().filter(is_supported),
            no_proxy: no_proxy.to_ascii_lowercase(),
        }
    }

    fn applies_to(&self, uri: &Uri) -> bool {
        let host =
            format!(".{}", uri.host().unwrap_or_default().trim_matches(['[', ']']).to_ascii_lowercase());
        let exempts = |entry: &str| {
            entry == "*" || host.ends_with(&format!(".{}", entry.trim_start_matches(['*', '.'])))
        };
        let mut entries = self.no_proxy.split([',', ' ']).filter(|entry| !entry.is_empty());
        uri.scheme_str() == Some("https") && !entries.any(exempts)
    }
}

impl Middleware for HttpsProxy {
    fn handle(
        &self,
        request: Request<SendBody<'_>>,
        next: MiddlewareNext<'_>,
    ) -> Result<Response<Body>, Error> {
        if !self.applies_to(request.uri()) {
            return next.handle(request);
        }
        // The URL is never quoted, because it may contain a password.
        let invalid = || io::Error::other("HTTPS_PROXY is not a URL like http://proxy.example.com:3128");
        let proxy = self.proxy.clone().ok_or_else(invalid)?;
        let request = request.middleware_config().expect("this is a middleware").proxy(Some(proxy)).build();
        next.handle(request).map_err(|error| match error {
            Error::StatusCode(_) => error,
            _ => io::Error::other(format!(
                "{} (through HTTPS_PROXY; NO_PROXY exempts a host)",
                error.into_io()
            ))
            .into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_exempts_a_domain_with_its_subdomains() {
        let applies = |no_proxy: &str, url: &str| {
            HttpsProxy::new("proxy.test:3128", no_proxy.to_owned()).applies_to(&url.parse().unwrap())
        };
        for no_proxy in ["*", "login.a.test", "A.test", ".a.test", "*.a.test", "b.test, a.test,"] {
            assert!(!applies(no_proxy, "https://Login.a.test:8443/keys"), "{no_proxy}");
        }
        for no_proxy in ["", ",", "in.a.test", "login", "b.test"] {
            assert!(applies(no_proxy, "https://login.a.test/keys"), "{no_proxy}");
        }
        assert!(!applies("::1", "https://[::1]/") && !applies("", "http://login.a.test/"));
    }
}
