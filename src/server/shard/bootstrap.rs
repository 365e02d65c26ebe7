//! Moves a broker's static security settings into the metadata, once per cluster: the first users, and the mode `enforce`.
//!
//! Every broker with such settings tries, and the controller applies the first request. A new cluster accepts no client
//! before that.

use super::{Message, NodeState, Shard, controller};
use crate::clock::monotonic_ms;
use crate::logging;
use crate::runtime::oneshot;
use crate::runtime::task::begin_later;
use crate::runtime::timer;
use ringlog_machine::cluster::config::security::SecurityConfig;
use ringlog_machine::cluster::metadata::Image;
use ringlog_machine::cluster::security::acl::AclMode;
use ringlog_machine::cluster::security::credential::{Credential, ITERATIONS_MIN, LoginSecret, ScramHash};
use ringlog_machine::cluster::security::request::{CredentialChange, NAME_BYTES_MAX, Request};
use ringlog_machine::cluster::security::{Secret, scram};
use ringlog_platform::{input, text};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

/// The most users in the file. Every start hashes their passwords.
const USERS_MAX: usize = 100;
/// How often the bootstrap is retried while clients wait for it.
const RETRY_BLOCKING: Duration = Duration::from_millis(20);
/// How often it is retried after the broker has begun to serve.
const RETRY_SERVING: Duration = Duration::from_millis(500);
/// How long the bootstrap fails for a transient reason before that is logged.
const QUIET_MS: u64 = 2_000;

/// What a broker's static settings add to the metadata.
pub(crate) struct Bootstrap {
    users: Vec<CredentialChange>,
    enforces: bool,
}

impl Bootstrap {
    /// Reads the user file, and blocks. Returns `None` if the settings need no bootstrap.
    pub(crate) fn load(config: &SecurityConfig) -> Result<Option<Bootstrap>, String> {
        let mut users = Vec::new();
        if let Some(path) = &config.bootstrap_user_file {
            let passwords =
                read(path).map_err(|why| format!("bootstrap user file {}: {why}", path.display()))?;
            for (user, password) in &passwords {
                users.extend(ScramHash::ALL.map(|hash| credential(user, password, hash)));
            }
        }
        let enforces = config.acl.mode == AclMode::Enforce;
        Ok((enforces || !users.is_empty()).then_some(Bootstrap { users, enforces }))
    }

    fn is_done(&self, image: &Image) -> bool {
        (self.users.is_empty() || image.has_had_users())
            && (!self.enforces || image.stored_acl_mode().is_some())
    }
}

/// Bytes from the system's secure generator.
pub(super) fn random_bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    aws_lc_rs::rand::fill(&mut bytes).expect("the system's random generator works");
    bytes
}

fn credential(user: &str, password: &Secret, hash: ScramHash) -> CredentialChange {
    let salt = random_bytes::<24>();
    let salted = scram::salted_password(hash, password.expose().as_bytes(), &salt, ITERATIONS_MIN);
    let credential = Some(Credential::from_salted_password(hash, &salted, &salt, ITERATIONS_MIN));
    CredentialChange { user: user.to_owned(), hash, credential }
}

/// The users of a bootstrap user file, with their passwords.
pub(crate) fn read(path: &Path) -> Result<BTreeMap<String, Secret>, String> {
    let bytes = input::read_file(path, input::SMALL_FILE_MIB).map_err(|error| {
        format!("{error}; correct the path, or remove the setting if the cluster has its users")
    })?;
    parse(&text::decode_settings(&bytes)?)
}

/// Parses `NAME=PASSWORD` lines. An error never quotes a line, which may be a password.
fn parse(text: &str) -> Result<BTreeMap<String, Secret>, String> {
    let mut users = BTreeMap::new();
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        if text::is_malformed(line) {
            return Err(format!("line {number}: {}", text::MALFORMED));
        }
        let (user, password) = line.split_once('=').unwrap_or_default();
        let (user, password) = (user.trim_end(), password.trim_start());
        if !(1..=NAME_BYTES_MAX).contains(&user.len()) || password.is_empty() {
            return Err(format!("line {number}: write it as NAME=PASSWORD"));
        }
        if users.insert(user.to_owned(), Secret::new(password)).is_some() {
            return Err(format!("line {number}: the user is listed twice; remove one of the lines"));
        }
    }
    match users.len() {
        0 => Err("no users; add a line NAME=PASSWORD".to_owned()),
        1..=USERS_MAX => Ok(users),
        _ => Err(format!("more than {USERS_MAX} users; create the others with `ringlog user`")),
    }
}

/// Starts the bootstrap on the first shard. The receiver resolves when the broker may accept clients.
pub(crate) fn run(node: &NodeState, bootstrap: Bootstrap) -> oneshot::Receiver<()> {
    let (ready, receiver) = oneshot::channel();
    node.mailboxes[0].send(Message::Run(Box::new(move |shard| {
        begin_later(apply(Rc::clone(shard), bootstrap, ready));
    })));
    receiver
}

/// Why the bootstrap is not done yet.
struct Obstacle {
    reason: String,
    /// Whether it passes without the operator, so that clients wait for it.
    is_transient: bool,
}

async fn apply(shard: Rc<Shard>, bootstrap: Bootstrap, ready: oneshot::Sender<()>) {
    let (began_ms, mut ready, mut logged) = (monotonic_ms(), Some(ready), String::new());
    while let Err(Obstacle { reason, is_transient }) = attempt(&shard, &bootstrap).await {
        if reason != logged && (!is_transient || monotonic_ms() >= began_ms + QUIET_MS) {
            logging::warn!(reason, "waiting to store the bootstrap users and the ACL mode");
            logged = reason;
        }
        if let Some(ready) = ready.take_if(|_| !is_transient) {
            let _ = ready.send(());
        }
        timer::sleep(if ready.is_some() { RETRY_BLOCKING } else { RETRY_SERVING }).await;
    }
    if let Some(ready) = ready {
        let _ = ready.send(());
    }
}

async fn attempt(shard: &Shard, bootstrap: &Bootstrap) -> Result<(), Obstacle> {
    let transient = |reason: String| Obstacle { reason, is_transient: true };
    let lasting = |reason: String| Obstacle { reason, is_transient: false };
    if bootstrap.is_done(&shard.image()) {
        return Ok(());
    }
    let (users, enforces) = (bootstrap.users.clone(), bootstrap.enforces);
    let request = Request::Bootstrap { users, secret: LoginSecret(random_bytes()), enforces };
    let results =
        controller::alter_security(shard, request).await.map_err(|error| transient(error.message))?;
    results.into_iter().try_for_each(|result| result.map(drop)).map_err(|error| lasting(error.message))?;
    logging::info!(
        users = shard.image().credentials().users().len(),
        enforces,
        "security bootstrap is complete"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_hold_any_character_but_outer_whitespace() {
        let users = parse("# first users \u{fffd}\n\n admin = a=b #c\\ \nbob=x\n").unwrap();
        let users: Vec<_> = users.iter().map(|(user, password)| (user.as_str(), password.expose())).collect();
        assert_eq!(users, [("admin", "a=b #c\\"), ("bob", "x")]);
    }

    #[test]
    fn errors_name_the_line_but_not_its_text() {
        for text in [
            "a=1\nhunter2\n",
            "a=1\n=hunter2\n",
            "a=1\nhunter2=\n",
            "a=1\na=hunter2\n",
            "a=1\nb=hunter2\u{fffd}",
        ] {
            let error = parse(text).unwrap_err();
            assert!(error.starts_with("line 2: ") && !error.contains("hunter2"), "{error}");
        }
        assert!(parse("# none\n").unwrap_err().starts_with("no users"));
    }
}
