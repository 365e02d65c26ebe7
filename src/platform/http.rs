//! The HTTP client for everything except object stores. It follows no redirect, and limits the time and size of a response.

use std::error::Error;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use std::{env, fmt, io};

use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::Response;
use reqwest::{Client, Method, NoProxy, Proxy, RequestBuilder, Url, redirect};
use ringlog_machine::cluster::config::security::PemSource;
use rustls::ClientConfig;
use tokio::runtime::{self, Runtime};

use crate::tls::trust::{Trust, explain};

/// The longest that a request may take, from the name lookup to the last byte.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long an idle connection is reused.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// Runs the requests of all clients. Unlike reqwest's blocking client, it needs no thread for each of them.
static RUNTIME: LazyLock<io::Result<Runtime>> = LazyLock::new(|| {
    runtime::Builder::new_multi_thread().worker_threads(1).thread_name("http-client").enable_all().build()
});

#[derive(Clone, Debug)]
pub struct HttpClient {
    client: Client,
    proxy: HttpsProxy,
}

/// What the client found in `HTTPS_PROXY`.
#[derive(Clone, Copy, Debug)]
enum HttpsProxy {
    Unset,
    Set,
    /// It matters only to a request for an `https:` URL.
    Invalid,
}

/// Why there is no response. An error status is a response.
#[derive(Debug, PartialEq, Eq)]
pub enum HttpError {
    TimedOut,
    /// The body exceeds this many bytes.
    TooLarge(usize),
    Failed(String),
}

impl HttpClient {
    /// A client for an identity provider. It reaches `https:` URLs through `HTTPS_PROXY`, except the hosts in `NO_PROXY`.
    /// Without `trust` it uses the system's CAs.
    pub fn proxied(trust: Option<&PemSource>) -> Result<HttpClient, String> {
        let Some(url) = variable("HTTPS_PROXY") else { return HttpClient::direct(trust) };
        let tls = trusting(Trust::load(trust)?);
        let proxy = proxy(&url, &variable("NO_PROXY").unwrap_or_default());
        match proxy.and_then(|proxy| builder(tls.clone(), TIMEOUT).proxy(proxy).build()) {
            Ok(client) => Ok(HttpClient { client, proxy: HttpsProxy::Set }),
            Err(_) => Ok(HttpClient { proxy: HttpsProxy::Invalid, ..HttpClient::new(Some(tls), TIMEOUT)? }),
        }
    }

    /// A client without a proxy, for a service of the cluster. Without `trust` it uses the system's CAs.
    pub fn direct(trust: Option<&PemSource>) -> Result<HttpClient, String> {
        HttpClient::new(Some(trusting(Trust::load(trust)?)), TIMEOUT)
    }

    /// A client without a proxy. Without `tls` it trusts no server.
    pub fn new(tls: Option<ClientConfig>, timeout: Duration) -> Result<HttpClient, String> {
        let tls = tls.map_or_else(|| Trust::new(None, &[]).map(trusting), Ok)?;
        let client = builder(tls, timeout).build().map_err(|error| cause(&error))?;
        Ok(HttpClient { client, proxy: HttpsProxy::Unset })
    }

    pub fn get(&self, url: &str) -> RequestBuilder {
        self.request(Method::GET, url)
    }

    pub fn request(&self, method: Method, url: &str) -> RequestBuilder {
        self.client.request(method, url)
    }

    /// Sends a request, and blocks until the whole response has arrived. Never call it on an executor's thread.
    pub fn send(&self, request: RequestBuilder, bytes_max: usize) -> Result<Response<Vec<u8>>, HttpError> {
        let request = request.build().map_err(|error| HttpError::Failed(cause(&error.without_url())))?;
        let advice = self.proxy_advice(request.url())?;
        let client = self.client.clone();
        let exchange = async move {
            let response = client.execute(request).await.map_err(reqwest::Error::without_url)?;
            let (head, body) = Response::from(response).into_parts();
            let body = Limited::new(body, bytes_max).collect().await?.to_bytes();
            Ok::<_, Box<dyn Error + Send + Sync>>(Response::from_parts(head, body.into()))
        };
        let runtime = RUNTIME.as_ref().map_err(|error| HttpError::Failed(error.to_string()))?;
        let result =
            futures_lite::future::block_on(runtime.spawn(exchange)).expect("a request does not panic");
        result.map_err(|error| match error.downcast_ref::<reqwest::Error>() {
            Some(error) if error.is_timeout() && advice.is_empty() => HttpError::TimedOut,
            None if error.is::<LengthLimitError>() => HttpError::TooLarge(bytes_max),
            _ => HttpError::Failed(cause(&*error) + advice),
        })
    }

    /// What ends the message of a failed request. The proxy's URL is never quoted, because it may contain a password.
    fn proxy_advice(&self, url: &Url) -> Result<&'static str, HttpError> {
        match (url.scheme(), self.proxy) {
            ("https", HttpsProxy::Set) => Ok(" (HTTPS_PROXY is set; NO_PROXY exempts a host)"),
            ("https", HttpsProxy::Invalid) => Err(HttpError::Failed(
                "HTTPS_PROXY is not a URL like http://proxy.example.com:3128".to_owned(),
            )),
            _ => Ok(""),
        }
    }
}

impl fmt::Display for HttpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HttpError::TimedOut => f.write_str("the connection timed out"),
            HttpError::TooLarge(bytes) => write!(f, "the response is larger than {} MiB", bytes >> 20),
            HttpError::Failed(cause) => f.write_str(cause),
        }
    }
}

fn builder(tls: ClientConfig, timeout: Duration) -> reqwest::ClientBuilder {
    let builder = Client::builder().user_agent("ringlog").http1_only().tls_backend_preconfigured(tls);
    builder.no_proxy().redirect(redirect::Policy::none()).timeout(timeout).pool_idle_timeout(IDLE_TIMEOUT)
}

/// The system may have no CAs, which is no obstacle to an `http:` URL.
fn trusting(trust: Arc<Trust>) -> ClientConfig {
    crate::tls::client::builder(trust, true).with_no_client_auth()
}

fn variable(name: &str) -> Option<String> {
    [name, &name.to_ascii_lowercase()].into_iter().flat_map(env::var).find(|value| !value.is_empty())
}

/// `exempt` may also have spaces between its hosts, and `*.` before a domain.
fn proxy(url: &str, exempt: &str) -> reqwest::Result<Proxy> {
    Ok(Proxy::https(url)?.no_proxy(NoProxy::from_string(&exempt.replace(' ', ",").replace("*.", "."))))
}

/// The innermost error. The outer ones only say that a request failed.
fn cause(error: &(dyn Error + 'static)) -> String {
    // The `source` of an I/O error skips the error that it wraps.
    let wrapped = error.downcast_ref().and_then(io::Error::get_ref).map(|inner| inner as &dyn Error);
    match (error.downcast_ref(), wrapped.or(error.source())) {
        (Some(tls), _) => explain(tls),
        (None, Some(inner)) => cause(inner),
        (None, None) => error.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;
    use std::thread;

    /// The address of a server that responds to one request, and then waits for the client to close the connection.
    fn serve(response: &'static str) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        thread::spawn(move || {
            let (stream, _) = listener.accept().unwrap();
            let mut lines = BufReader::new(&stream).lines().map_while(Result::ok);
            lines.find(String::is_empty);
            (&stream).write_all(response.as_bytes()).unwrap();
            lines.count()
        });
        address
    }

    fn get(
        response: &'static str,
        timeout: Duration,
        bytes_max: usize,
    ) -> Result<Response<Vec<u8>>, HttpError> {
        let client = HttpClient::new(None, timeout).unwrap();
        client.send(client.get(&format!("http://{}/", serve(response))), bytes_max)
    }

    #[test]
    fn a_redirect_is_returned_and_a_body_is_limited() {
        let moved = "HTTP/1.1 302 Found\r\nLocation: /other\r\nContent-Length: 3\r\n\r\nabc";
        let response = get(moved, TIMEOUT, 3).unwrap();
        assert_eq!((response.status().as_u16(), &response.body()[..]), (302, &b"abc"[..]));
        assert_eq!(get(moved, TIMEOUT, 2).unwrap_err(), HttpError::TooLarge(2));
    }

    #[test]
    fn the_time_limit_covers_the_body() {
        for response in ["", "HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\na"] {
            assert_eq!(get(response, Duration::from_millis(200), 3).unwrap_err(), HttpError::TimedOut);
        }
    }

    #[test]
    fn a_client_can_be_used_and_dropped_inside_a_runtime() {
        let runtime = runtime::Builder::new_current_thread().build().unwrap();
        let response = runtime.block_on(async { get("HTTP/1.1 204 No Content\r\n\r\n", TIMEOUT, 0) });
        assert_eq!(response.unwrap().status(), 204);
    }

    #[test]
    fn no_proxy_exempts_a_domain_with_its_subdomains() {
        let is_proxied = |exempt: &str| {
            // It is the proxy, which refuses the tunnel, and also the server, which does not speak TLS.
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap();
            let server =
                thread::spawn(move || BufReader::new(listener.accept().unwrap().0).fill_buf().unwrap()[0]);
            let builder =
                builder(trusting(Trust::new(None, &[]).unwrap()), TIMEOUT).resolve("login.a.test", address);
            let client = builder.proxy(proxy(&address.to_string(), exempt).unwrap()).build().unwrap();
            let client = HttpClient { client, proxy: HttpsProxy::Set };
            let error = client.send(client.get(&format!("https://Login.a.test:{}/", address.port())), 0);
            assert!(error.unwrap_err().to_string().contains("NO_PROXY exempts"));
            server.join().unwrap() == b'C'
        };
        for exempt in
            ["*", "login.a.test", "A.test", ".a.test", "*.a.test", "b.test, a.test,", "b.test a.test"]
        {
            assert!(!is_proxied(exempt), "{exempt}");
        }
        for exempt in ["", ",", "in.a.test", "login", "b.test"] {
            assert!(is_proxied(exempt), "{exempt}");
        }
    }
}
