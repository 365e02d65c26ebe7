//! The broker's side of a Kerberos login. It reads the keytab and writes the replay cache, and never contacts the KDC.

use super::rules::Rules;
use super::ticket::with_any_key_version;
use crate::security::admission::Problem;
use ringlog_machine::cluster::config::security::kerberos::{KerberosConfig, RULES};
use ringlog_machine::cluster::security::sasl::{
    Failure, KerberosStep, NO_SECURITY_LAYER, allows_no_security_layer,
};
use ringlog_platform::kerberos::check_readable;
use ringlog_platform::kerberos::gssapi::{self, Context, Credential, Name, Usage};

/// The library adds this to the error codes of RFC 4120, section 7.5.9, which follow.
const ERROR_BASE: i32 = -1_765_328_384;
const BAD_INTEGRITY: i32 = 31;
const TICKET_EXPIRED: i32 = 32;
const TICKET_NOT_YET_VALID: i32 = 33;
const REPEAT: i32 = 34;
const NOT_US: i32 = 35;
const SKEW: i32 = 37;
const BAD_KEY_VERSION: i32 = 44;
const NO_KEY: i32 = 45;

const WRONG_KEYTAB: &str = "wrong keytab: export the service's current keys to the broker's keytab";

/// A refused login, and the rate limit under which it is logged.
pub(crate) type Refusal = (Problem, Failure);

/// Checks the tickets of one listener.
pub(crate) struct Acceptor {
    config: KerberosConfig,
    rules: Rules,
}

/// A login whose ticket is valid.
pub(crate) struct Exchange {
    context: Context,
    user: String,
    has_offered: bool,
}

impl Acceptor {
    /// Loads the library, and checks the rules and the keytab.
    pub fn load(config: &KerberosConfig) -> Result<Acceptor, String> {
        gssapi::load()?;
        let rules = Rules::parse(&config.rules, default_realm()).map_err(|why| format!("{RULES}: {why}"))?;
        let KerberosConfig { principal, keytab, .. } = config;
        Name::principal(principal).map_err(|error| {
            format!("cannot use the principal {principal}: {}; check it and krb5.conf", error.text)
        })?;
        check_readable(keytab)?;
        let acceptor = Acceptor { config: config.clone(), rules };
        acceptor.keys().map_err(|error| {
            format!("wrong keytab for {principal}: {}; `klist -k {keytab}` lists its principals", error.text)
        })?;
        Ok(acceptor)
    }

    /// Opened for each login, so that a new keytab needs no restart.
    fn keys(&self) -> gssapi::Result<Credential> {
        let keytab = format!("FILE:{}", self.config.keytab);
        Credential::acquire(Usage::Accept, Some(&self.config.principal), &[(c"keytab", &keytab)])
    }

    /// Handles the client's next message. `pending` is `None` before and after a login.
    pub fn step(&self, pending: &mut Option<Exchange>, message: &[u8]) -> Result<KerberosStep, Refusal> {
        let (mut exchange, mut reply) = match pending.take() {
            None => self.check_ticket(message)?,
            Some(exchange) if exchange.has_offered => return exchange.finish(message),
            Some(exchange) => (exchange, Vec::new()),
        };
        if reply.is_empty() {
            reply =
                exchange.context.sign(&NO_SECURITY_LAYER).map_err(|error| explain(&exchange.user, &error))?;
            exchange.has_offered = true;
        }
        *pending = Some(exchange);
        Ok(KerberosStep::Challenge(reply))
    }

    fn check_ticket(&self, token: &[u8]) -> Result<(Exchange, Vec<u8>), Refusal> {
        let keys = self
            .keys()
            .map_err(|error| (Problem::Keytab, Failure::kerberos("", WRONG_KEYTAB, &error.text)))?;
        let (context, (principal, reply)) = accept(&keys, token).map_err(|error| explain("", &error))?;
        let user = self.rules.apply(&principal).map_err(|why| {
            let cause = format!("{RULES} gives the principal no user name");
            (Problem::Credentials, Failure::kerberos(&principal, &cause, &why))
        })?;
        Ok((Exchange { context, user, has_offered: false }, reply))
    }
}

impl Exchange {
    fn finish(mut self, token: &[u8]) -> Result<KerberosStep, Refusal> {
        let choice = self.context.verify(token).map_err(|error| explain(&self.user, &error))?;
        if !allows_no_security_layer(&choice) {
            let cause = "SASL security layers are not supported";
            return Err((Problem::Credentials, Failure::kerberos(&self.user, cause, "use SASL_SSL")));
        }
        Ok(KerberosStep::Done { user: self.user })
    }
}

/// Checks a client's first token. If the keytab lacks the ticket's key version, the newest key is tried, as in Java:
/// `ktutil` and `ktpass` write the version that the operator gives them, which often is not the KDC's.
fn accept(keys: &Credential, token: &[u8]) -> gssapi::Result<(Context, (String, Vec<u8>))> {
    let attempt = |token: &[u8]| {
        let mut context = Context::default();
        context.accept(keys, token).map(|accepted| (context, accepted))
    };
    let has_code = |error: &gssapi::Error, code| error.code.wrapping_sub(ERROR_BASE) == code;
    match attempt(token) {
        Err(first) if has_code(&first, BAD_KEY_VERSION) => {
            match with_any_key_version(token).map(|it| attempt(&it)) {
                // With a wrong key, the missing version is the better explanation.
                Some(Err(second)) if has_code(&second, BAD_INTEGRITY) => Err(first),
                second => second.unwrap_or(Err(first)),
            }
        }
        result => result,
    }
}

/// `default_realm` of krb5.conf.
fn default_realm() -> Option<String> {
    let principal = Name::principal("any").ok()?.text().ok()?;
    Some(principal.split_once('@')?.1.to_owned())
}

fn explain(user: &str, error: &gssapi::Error) -> Refusal {
    let (problem, cause) = match error.code.wrapping_sub(ERROR_BASE) {
        BAD_INTEGRITY | NO_KEY => (Problem::Keytab, WRONG_KEYTAB),
        BAD_KEY_VERSION => (
            Problem::KeyVersion,
            "the ticket's key version is not in the broker's keytab: update the keytab, or get a new ticket",
        ),
        SKEW | TICKET_NOT_YET_VALID => {
            (Problem::ClockSkew, "clock skew: synchronize the clocks of the client, the broker and the KDC")
        }
        TICKET_EXPIRED => (Problem::Credentials, "the ticket has expired"),
        REPEAT => (Problem::Credentials, "the login is a replay"),
        NOT_US => (
            Problem::Credentials,
            "the ticket is for another service: check the client's service name and the broker's host name",
        ),
        _ if error.text.contains("rcache") => {
            (Problem::Credentials, "the broker cannot write its replay cache: set KRB5RCACHEDIR")
        }
        _ => (Problem::Credentials, "Kerberos refused the login"),
    };
    (problem, Failure::kerberos(user, cause, &error.text))
}
