//! A command's side of a Kerberos login.

use super::gssapi::{self, Context, Credential, Name, Usage};
use ringlog_machine::cluster::config::security::kerberos::ModuleOptions;
use ringlog_machine::cluster::security::sasl::{NO_SECURITY_LAYER, allows_no_security_layer};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

const DEFAULT_SERVICE: &str = "kafka";
/// The library's `KRB5_KDC_UNREACH`.
const KDC_UNREACHABLE: i32 = -1_765_328_228;

/// One identity, for all connections to a cluster.
#[derive(Debug)]
pub struct Initiator {
    options: ModuleOptions,
    /// Holds the tickets that the keytab obtains, apart from the user's cache and from other initiators.
    private_cache: String,
    /// Locked while a ticket is obtained, so that concurrent connections send one request to the KDC.
    has_had_ticket: Mutex<bool>,
}

/// Why there is no ticket for a broker.
#[derive(Debug)]
pub struct NoTicket {
    pub reason: String,
    pub is_retriable: bool,
}

/// A login in progress.
pub struct Exchange {
    context: Context,
    credential: Credential,
    broker: Name,
}

impl Initiator {
    /// Fails if the library or a required keytab is missing.
    pub fn new(options: ModuleOptions) -> Result<Initiator, String> {
        static CACHES: AtomicU64 = AtomicU64::new(0);
        gssapi::load()?;
        if let Some(keytab) = options.keytab.as_ref().filter(|_| !options.uses_ticket_cache) {
            super::check_readable(keytab)?;
        }
        let private_cache = format!("MEMORY:ringlog-{}", CACHES.fetch_add(1, Ordering::Relaxed));
        Ok(Initiator { options, private_cache, has_had_ticket: Mutex::new(false) })
    }

    /// The configured principal, if any.
    pub fn principal(&self) -> Option<&str> {
        self.options.principal.as_deref()
    }

    /// Begins a login, and returns its first message. It may wait for the KDC.
    pub fn begin(&self, host: &str) -> Result<(Exchange, Vec<u8>), NoTicket> {
        let service = self.options.service_name.as_deref().unwrap_or(DEFAULT_SERVICE);
        let begin_with = |store: &[_]| {
            let credential = Credential::acquire(Usage::Initiate, self.principal(), store)?;
            let (broker, mut context) = (Name::service(service, host)?, Context::default());
            let token = context.initiate(&credential, &broker, None)?;
            gssapi::Result::Ok((Exchange { context, credential, broker }, token))
        };
        let keytab = self.options.keytab.as_ref().map(|path| format!("FILE:{path}"));
        let from_cache =
            || begin_with(self.options.ticket_cache.as_deref().map(|it| (c"ccache", it)).as_slice());
        // The library gets a new ticket with the keytab when half of the old one's lifetime has passed.
        let from_keytab =
            |keytab| begin_with(&[(c"client_keytab", keytab), (c"ccache", &self.private_cache)]);
        let mut has_had_ticket = self.has_had_ticket.lock().unwrap_or_else(PoisonError::into_inner);
        let result = match keytab.as_deref() {
            None => from_cache(),
            Some(keytab) if self.options.uses_ticket_cache => from_cache().or_else(|_| from_keytab(keytab)),
            Some(keytab) => from_keytab(keytab),
        };
        *has_had_ticket |= result.is_ok();
        let source =
            self.options.keytab.as_ref().map(|path| format!(" with the keytab {path}")).unwrap_or_default();
        result.map_err(|error| NoTicket {
            reason: format!("cannot get a Kerberos ticket for {service}/{host}{source}: {}", error.text),
            // Settings that have worked will work again when the ticket cache or the keytab is renewed.
            is_retriable: *has_had_ticket || error.code == KDC_UNREACHABLE,
        })
    }
}

impl Exchange {
    /// Checks that the broker has the service's key, and returns the next message.
    pub fn check_broker(&mut self, reply: &[u8]) -> Result<Vec<u8>, String> {
        self.context.initiate(&self.credential, &self.broker, Some(reply)).map_err(|error| error.text)
    }

    /// Returns the last message.
    pub fn finish(mut self, offer: &[u8]) -> Result<Vec<u8>, String> {
        if !allows_no_security_layer(&self.context.verify(offer).map_err(|error| error.text)?) {
            return Err("the broker requires a SASL security layer".to_owned());
        }
        self.context.sign(&NO_SECURITY_LAYER).map_err(|error| error.text)
    }
}
