//! The console's HTTP handlers. An API request passes the browser checks and the token check before its body is read.

use std::io;
use std::net::{IpAddr, TcpListener};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_TYPE, LOCATION, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use axum::{Extension, Router};
use serde_json::{Map, Value, json};
use tokio::sync::Semaphore;

use super::access::Access;
use super::api::{self, Route};
use super::browser::{self, Site};
use super::error::{ApiError, Result};
use super::params::{Params, quote_large_integers};
use super::prefix;
use super::session::Session;
use crate::serving::bodies::{Bodies, LARGE_BYTES_MAX, SMALL_BYTES_MAX};
use crate::serving::headers::header;
use ringlog_machine::cluster::config::security::is_sensitive;
use ringlog_platform::logging;
use ringlog_server::http::{Config, Context, Server, acquire};
use ringlog_server::tls::ServerTls;

/// The path, media type and content of each file in `web/`.
static ASSETS: &[(&str, &str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/console_assets.rs"));

const CONFIG: Config = Config {
    name: "console",
    connections_max: 1_024,
    workers_max: 64,
    keep_alive: true,
    head_ms_max: 10_000,
    request_ms_max: 120_000,
    // Browsers send the cookies of all other applications on the same host.
    head_bytes_max: 64 << 10,
    headers_max: 100,
};

/// Concurrent requests of one session, and concurrent logins. More wait, so that workers remain for other users.
const TURNS_MAX: usize = 12;
/// The logged parameters of a change are truncated to this size.
const LOGGED_BYTES_MAX: usize = 4 << 10;

pub(super) struct Console {
    pub site: Site,
    /// The path of `--url`.
    pub prefix: String,
    pub access: Access,
    pub bodies: Bodies,
    pub is_read_only: bool,
}

#[derive(Clone)]
struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Turns {
        Turns(Arc::new(Semaphore::new(TURNS_MAX)))
    }
}

impl Console {
    /// Serves `listener` until the process ends.
    pub fn serve(self, listener: TcpListener, tls: Option<Arc<ServerTls>>) -> io::Result<Arc<Console>> {
        let console = Arc::new(self);
        let router = Router::new().fallback(handle).with_state((Arc::clone(&console), Turns::default()));
        Server::start(CONFIG, listener, tls, router).map(|_| console)
    }

    /// Only a login has no session.
    fn call(
        &self,
        name: &str,
        session: Option<&Arc<Session>>,
        body: &[u8],
        address: IpAddr,
    ) -> Result<Value> {
        let params = serde_json::from_slice(body).ok().filter(Value::is_object).map(Params);
        let params = params.ok_or_else(|| ApiError::invalid("the body must be a JSON object"))?;
        let Some(session) = session else {
            return match name {
                "login/sso" => self.access.sso()?.start(address),
                _ => self.access.log_in(&params, address),
            };
        };
        match name {
            "session" => Ok(json!({
                "user": session.user,
                "login": self.access.has_logins(),
                "read_only": self.is_read_only,
                "schema_registry": session.decoder.is_some(),
                "schema_changes": session.registry.as_ref().is_some_and(|access| access.allows_changes()),
                "version": ringlog_platform::version::get(),
            })),
            "logout" => {
                self.access.log_out(session, address);
                Ok(json!({}))
            }
            _ => match session.renew().and_then(|()| self.run(api::find(name)?, session, &params, address)) {
                Err(_) if self.access.is_revoked(session) => Err(self.access.no_session()),
                result => result,
            },
        }
    }

    /// Logs each change, because brokers see only the console's address and do not audit offset commits.
    fn run(&self, route: &Route, session: &Session, params: &Params, address: IpAddr) -> Result<Value> {
        let handle = || (route.handler)(session, params).map_err(|error| session.explain(error));
        let Some(logged) = route.logged else { return handle() };
        let result = match self.is_read_only {
            true => Err(ApiError::forbidden("the console is read-only")),
            false => handle(),
        };
        let parameters = loggable(params, logged);
        let (user, change, parameters) = (session.user.as_deref(), route.name, truncated(&parameters));
        match &result {
            Ok(_) => logging::info!(user, %address, change, %parameters, "change applied"),
            Err(error) => {
                let reason = truncated(&error.message);
                logging::warn!(user, %address, change, %parameters, reason, "change failed");
            }
        }
        result
    }

    fn json(&self, result: Result<Value>) -> Response {
        let (status, mut body) = match result {
            Ok(body) => (StatusCode::OK, body),
            Err(error) => (error.status, json!({"error": error.message})),
        };
        if status == StatusCode::UNAUTHORIZED {
            body["login"] = self.access.has_logins().into();
            body["mechanisms"] = self.access.mechanisms().into();
            body["sso"] = self.access.sso_url().into();
        }
        quote_large_integers(&mut body);
        response(status, "application/json", body.to_string().into())
    }
}

/// The named parameters as JSON, without the value of a secret setting.
fn loggable(params: &Params, names: &[&str]) -> String {
    let given = |name: &&str| Some(((*name).to_owned(), params.0.get(*name)?.clone()));
    let mut fields: Map<_, _> = names.iter().filter_map(given).collect();
    if params.text("name").is_ok_and(is_sensitive) {
        fields.remove("value");
    }
    Value::Object(fields).to_string()
}

fn truncated(text: &str) -> &str {
    &text[..text.floor_char_boundary(LOGGED_BYTES_MAX)]
}

async fn handle(
    State((console, logins)): State<(Arc<Console>, Turns)>,
    Extension(context): Extension<Context>,
    request: Request,
) -> Response {
    let routed = route(Arc::clone(&console), logins, context, request).await;
    routed.unwrap_or_else(|error| console.json(Err(error)))
}

async fn route(console: Arc<Console>, logins: Turns, context: Context, request: Request) -> Result<Response> {
    let (head, body) = request.into_parts();
    let path = prefix::strip(head.uri.path(), &console.prefix);
    // A probe sends the pod's address as its Host. The cluster is not checked: an outage is when the console is needed.
    if path == "/health" && matches!(head.method, Method::GET | Method::HEAD) {
        return Ok(response(StatusCode::OK, "text/plain; charset=utf-8", "ok\n".into()));
    }
    console.site.check_host(&head.headers)?;
    let name = match (&head.method, path.strip_prefix("/api/")) {
        (&Method::GET | &Method::HEAD, None) if path == console.prefix => return Ok(add_slash(path)),
        (&Method::GET | &Method::HEAD, None) => return asset(path),
        (&Method::POST, Some(name)) => name.to_owned(),
        _ => {
            return Err(ApiError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "use POST for /api/, and GET for files",
            ));
        }
    };
    console.site.check_api_request(&head.headers)?;
    let address = console.site.browser_address(&head.headers, context.peer.ip());
    let (session, body, turn) = if matches!(name.as_str(), "login" | "login/sso") {
        // The body comes first, so that a slow sender does not hold up other logins.
        let body = console.bodies.read(body, SMALL_BYTES_MAX).await.map_err(ApiError::too_large)?;
        (None, body, acquire(&logins.0).await)
    } else {
        let token = header(&head.headers, "authorization").strip_prefix("Bearer ").unwrap_or_default();
        let turns = console.access.session(token)?.state::<Turns>();
        let turn = acquire(&turns.0).await;
        let body = console.bodies.read(body, LARGE_BYTES_MAX).await.map_err(ApiError::too_large)?;
        // The session may have ended during the wait.
        (Some(console.access.session(token)?), body, turn)
    };
    let job = move || {
        let _turn = turn;
        console.json(console.call(&name, session.as_ref(), body.bytes(), address))
    };
    Ok(context.run_blocking(Box::new(job)).await)
}

/// The front end's URLs are relative, so the start page must end in a slash.
fn add_slash(prefix: &str) -> Response {
    let mut redirect = response(StatusCode::TEMPORARY_REDIRECT, "text/plain", Body::empty());
    redirect.headers_mut().insert(LOCATION, format!("{prefix}/").parse().expect("a prefix is plain ASCII"));
    redirect
}

fn asset(path: &str) -> Result<Response> {
    let path = if path == "/" { "/index.html" } else { path };
    let found = ASSETS.iter().find(|(name, ..)| *name == path);
    let (_, media_type, content) = *found.ok_or_else(|| ApiError::not_found("not found"))?;
    Ok(response(StatusCode::OK, media_type, content.into()))
}

fn response(status: StatusCode, media_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    if status == StatusCode::UNAUTHORIZED {
        headers.insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
    }
    for (name, value) in browser::HEADERS {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_front_end_is_embedded_and_under_272_kib() {
        assert_eq!(asset("/").unwrap().headers()[CONTENT_TYPE], "text/html; charset=utf-8");
        let bytes: usize = ASSETS.iter().map(|(.., content)| content.len()).sum();
        assert!(bytes < 272 << 10, "{bytes} bytes");
    }
}
