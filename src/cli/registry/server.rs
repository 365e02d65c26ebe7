//! The registry's HTTP handler. A request passes the browser check and the login before its body is read.

use std::io;
use std::net::{IpAddr, TcpListener};
use std::sync::Arc;
use std::thread;

use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use axum::response::Response;
use axum::{Extension, Router};
use tokio::sync::{Semaphore, oneshot};

use super::Options;
use super::users::{User, Users};
use crate::serving::bodies::Bodies;
use crate::serving::headers::{client_address, header, is_loopback};
use ringlog_machine::cluster::security::sasl::TOKEN_BYTES_MAX;
use ringlog_platform::logging;
use ringlog_registry::acl::{Anonymous, Caller};
use ringlog_registry::api;
use ringlog_registry::error::{Code, Result};
use ringlog_registry::store::Store;
use ringlog_server::http::{Config, Context, Server, acquire};
use ringlog_server::tls::ServerTls;

const CONFIG: Config = Config {
    name: "registry",
    connections_max: 4_096,
    workers_max: 64,
    keep_alive: true,
    head_ms_max: 10_000,
    request_ms_max: 120_000,
    head_bytes_max: 32 << 10,
    headers_max: 100,
};

/// With bearer tokens. Fewer connections bound the memory that unfinished requests hold before a login.
const TOKEN_CONFIG: Config =
    Config { connections_max: 1_024, head_bytes_max: TOKEN_BYTES_MAX + CONFIG.head_bytes_max, ..CONFIG };

const BODY_BYTES_MAX: usize = 4 << 20;
/// The workers for each kind of request that waits for brokers. The others remain for lookups by id.
const TURNS_MAX: usize = 8;

pub(super) struct Registry {
    store: Store,
    users: Option<Users>,
    /// Whether the loopback address is the only protection.
    is_local: bool,
    is_behind_proxy: bool,
    /// Whether only the clients that ask for them get the newer response fields.
    is_legacy: bool,
    bodies: Bodies,
    logins: Arc<Semaphore>,
    reads: Arc<Semaphore>,
    writes: Arc<Semaphore>,
}

impl Registry {
    pub fn new(store: Store, users: Option<Users>, options: &Options) -> Registry {
        let [logins, reads, writes] = [TURNS_MAX; 3].map(Semaphore::new).map(Arc::new);
        let (is_local, is_behind_proxy) = (!options.login && !options.allow_anonymous, options.behind_proxy);
        let (is_legacy, bodies) = (options.legacy_responses, Bodies::new());
        Registry { store, users, is_local, is_behind_proxy, is_legacy, bodies, logins, reads, writes }
    }

    /// Serves `listener` until the process ends.
    pub fn serve(self, listener: TcpListener, tls: Option<Arc<ServerTls>>) -> io::Result<Arc<Registry>> {
        let config =
            if self.users.as_ref().is_some_and(Users::accepts_tokens) { TOKEN_CONFIG } else { CONFIG };
        let registry = Arc::new(self);
        let router = Router::new().fallback(handle).with_state(Arc::clone(&registry));
        Server::start(config, listener, tls, router).map(|_| registry)
    }

    /// Checks the topic on a thread of its own, because parsing a large one would delay the start.
    pub fn report_inherited(self: &Arc<Self>) -> io::Result<()> {
        let (registry, thread) = (Arc::clone(self), thread::Builder::new().name("inherited".to_owned()));
        thread.spawn(move || registry.store.report_inherited()).map(drop)
    }

    pub fn housekeeping(&self) {
        // The store logs a failure.
        let _ = self.store.refresh();
        self.users.iter().for_each(Users::drop_idle);
    }

    /// Browsers send `Origin` with every request that can change something. The Host check stops DNS rebinding.
    fn check_browser(&self, headers: &HeaderMap) -> Result<()> {
        if headers.contains_key("origin") {
            Err(Code::Forbidden.error("Requests from web pages are refused"))
        } else if self.is_local && !is_loopback(header(headers, "host")) {
            Err(Code::Forbidden.error("The Host header is not a loopback address; use localhost in the URL"))
        } else {
            Ok(())
        }
    }

    /// Logs changes and denials, because the brokers see only the registry's user and address.
    fn call(&self, head: &Parts, body: &[u8], user: Option<&User>, address: IpAddr) -> Result<String> {
        let method = if head.method == Method::HEAD { "GET" } else { head.method.as_str() };
        let path = head.uri.path_and_query().map_or("/", |it| it.as_str());
        let logged_in = self.users.as_ref().zip(user).map(|(users, user)| users.caller(user, &self.store));
        let caller = logged_in.as_ref().map_or(&Anonymous as &dyn Caller, |it| it);
        let has_new_fields =
            !self.is_legacy || header(&head.headers, api::NEW_FIELDS_HEADER).eq_ignore_ascii_case("true");
        let result = api::handle(&self.store, caller, method, path, body, has_new_fields);
        let result = match user {
            Some(user) => result.map_err(|error| user.explain(error)),
            None => result,
        };
        let user = user.and_then(|user| user.name.as_deref());
        match &result {
            Ok(reply) if reply.is_change => logging::info!(user, %address, method, path, "change applied"),
            Err(error) if matches!(error.code, Code::Forbidden | Code::Timeout) => {
                logging::warn!(user, %address, method, path, reason = error.message, "request failed");
            }
            _ => {}
        }
        Ok(result?.body)
    }
}

async fn handle(
    State(registry): State<Arc<Registry>>,
    Extension(context): Extension<Context>,
    request: Request,
) -> Response {
    route(registry, context, request).await.unwrap_or_else(|error| response(Err(error)))
}

async fn route(registry: Arc<Registry>, context: Context, request: Request) -> Result<Response> {
    let (head, body) = request.into_parts();
    // The brokers are not checked: known ids are served without them.
    if head.uri.path() == "/health" {
        return Ok(response(Ok("{}".to_owned())));
    }
    registry.check_browser(&head.headers)?;
    let address = client_address(&head.headers, context.peer.ip(), registry.is_behind_proxy);
    let user = authenticate(&registry, &context, header(&head.headers, "authorization"), address).await?;
    let body =
        registry.bodies.read(body, BODY_BYTES_MAX).await.map_err(|why| Code::BodyTooLarge.error(why))?;
    let turn = match head.method {
        Method::GET if head.uri.path().starts_with("/schemas/") => None,
        Method::GET => Some(acquire(&registry.reads).await),
        _ => Some(acquire(&registry.writes).await),
    };
    let job = move || {
        let _turn = turn;
        response(registry.call(&head, body.bytes(), user.as_deref(), address))
    };
    Ok(context.run_blocking(Box::new(job)).await)
}

async fn authenticate(
    registry: &Arc<Registry>,
    context: &Context,
    header: &str,
    address: IpAddr,
) -> Result<Option<Arc<User>>> {
    let Some(users) = &registry.users else { return Ok(None) };
    if let Some(known) = users.cached(header) {
        return known.map(Some);
    }
    let turn = acquire(&registry.logins).await;
    let (registry, header, (sender, receiver)) =
        (Arc::clone(registry), header.to_owned(), oneshot::channel());
    let job = move || {
        let _turn = turn;
        let user = registry.users.as_ref().map(|users| users.log_in(&header, address, &registry.store));
        let _ = sender.send(user.transpose());
        Response::default()
    };
    context.run_blocking(Box::new(job)).await;
    receiver.await.expect("the job has run")
}

fn response(result: Result<String>) -> Response {
    let (status, body) =
        result.map_or_else(|error| (error.code.status(), error.to_json()), |body| (200, body));
    let mut response = Response::builder()
        .status(status)
        .header("content-type", "application/vnd.schemaregistry.v1+json")
        .header("x-content-type-options", "nosniff");
    if status == Code::Unauthenticated.status() {
        response = response.header("www-authenticate", r#"Basic realm="ringlog", charset="UTF-8""#);
    }
    response.body(body.into()).expect("the status and the headers are valid")
}
