//! `ringlog user`: SCRAM credentials. The password is salted and hashed here, and never sent.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::{AlterUserScramCredentialsRequest, DescribeUserScramCredentialsRequest};
use serde::Serialize;
use serde_json::{Value, json};

use ringlog_client::failure::Failure;
use ringlog_client::kafka::error::Result as ClientResult;
use ringlog_client::kafka::{Client, caps, check, wire_text};
use ringlog_client::output::confirm;
use ringlog_client::output::{Table, print_json, print_line, warn};
use ringlog_client::settings;
use ringlog_client::{ConnectArgs, secret};
use ringlog_machine::base::error::ErrorCode;
use ringlog_machine::cluster::security::Secret;
use ringlog_machine::cluster::security::credential::ScramHash;
use ringlog_machine::cluster::security::scram::salted_password;

/// The default and lowest number of hash iterations.
pub(super) const ITERATIONS: u16 = 4096;

/// Options of `ringlog user`.
#[derive(Args, Debug)]
pub(super) struct UserArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    #[command(subcommand)]
    command: UserCommand,
}

#[derive(Subcommand, Debug)]
enum UserCommand {
    /// Create a user
    Create {
        #[command(flatten)]
        credential: CredentialArgs,
        /// Create a credential only for SCRAM-SHA-256 or SCRAM-SHA-512 [default: both]
        #[arg(long, value_name = "NAME", value_parser = mechanism)]
        mechanism: Option<ScramHash>,
        /// Succeed without a change if the user exists
        #[arg(long)]
        if_not_exists: bool,
    },
    /// Change a user's password, for all mechanisms that the user has
    SetPassword(CredentialArgs),
    /// List users and their mechanisms
    List,
    /// Delete users; their ACLs and quotas remain
    Delete {
        /// Users to delete
        #[arg(required = true, value_name = "USER", value_parser = user_name)]
        users: Vec<String>,
        /// Succeed if a user does not exist
        #[arg(long)]
        if_exists: bool,
        /// Do not ask before deleting the last super user
        #[arg(short, long)]
        yes: bool,
    },
}

#[derive(Args, Debug)]
struct CredentialArgs {
    /// User name
    #[arg(value_name = "USER", value_parser = user_name)]
    user: String,
    /// File with the new password [default: a prompt, or standard input if that is not a terminal]
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    /// Generate a random password, and print it
    #[arg(long, conflicts_with = "password_file")]
    generate: bool,
    /// Number of hash iterations
    #[arg(long, value_name = "N", default_value_t = ITERATIONS, value_parser = clap::value_parser!(u16).range(4096..=16384))]
    iterations: u16,
}

#[derive(Serialize)]
pub(super) struct Credential {
    #[serde(skip)]
    pub hash: ScramHash,
    mechanism: &'static str,
    pub iterations: i32,
}

fn mechanism(text: &str) -> Result<ScramHash, String> {
    ScramHash::from_name(text).ok_or_else(|| "use SCRAM-SHA-256 or SCRAM-SHA-512".to_owned())
}

/// Whether a text starts with something like `User:` or `Group:`. Names such as `spiffe://a` and `CN=a:b` do not.
pub(super) fn has_principal_type(text: &str) -> bool {
    text.split_once(':').is_some_and(|(kind, _)| {
        let is_capitalized = kind.starts_with(|it: char| it.is_ascii_uppercase());
        (is_capitalized && kind.bytes().all(|it| it.is_ascii_alphabetic()))
            || ["user", "group", "role"].contains(&kind)
    })
}

/// Parses a user name, with or without the prefix of a principal.
pub(super) fn user_name(text: &str) -> Result<String, String> {
    match text.strip_prefix("User:") {
        None if has_principal_type(text) => Err(format!(
            "`{text}` is not a user, and only a user is accepted here; for a user of that name, write User:{text}"
        )),
        name => match name.unwrap_or(text) {
            "" => Err("the user name is empty".to_owned()),
            name => Ok(name.to_owned()),
        },
    }
}

pub(super) fn run(args: &UserArgs) -> Result<(), Failure> {
    let (mut client, json) = (args.connect.client()?, args.connect.json);
    let users = describe(&mut client)?;
    match &args.command {
        UserCommand::Create { credential, mechanism, if_not_exists } => {
            let user = &credential.user;
            match (users.contains_key(user), *if_not_exists) {
                (false, _) => {
                    let mechanisms = mechanism.map_or(ScramHash::ALL.to_vec(), |only| vec![only]);
                    store(&mut client, credential, &mechanisms, "created user", json)
                }
                (true, true) if json => print_json(&json!({ "user": user, "unchanged": true })),
                (true, true) => print_line(&format!("{user} already exists")),
                (true, false) => Err(Failure::failed(format!(
                    "user `{user}` already exists; use `ringlog user set-password`, or --if-not-exists"
                ))),
            }
        }
        UserCommand::SetPassword(credential) => {
            let existing = users.get(&credential.user).ok_or_else(|| unknown(&credential.user))?;
            let mechanisms: Vec<ScramHash> = existing.iter().map(|it| it.hash).collect();
            store(&mut client, credential, &mechanisms, "changed the password of", json)
        }
        UserCommand::List => list(&users, json),
        UserCommand::Delete { users: names, if_exists, yes } => {
            if let Some(name) = names.iter().find(|name| !if_exists && !users.contains_key(*name)) {
                return Err(unknown(name));
            }
            confirm_lockout(&mut client, &users, names, *yes)?;
            let mut deleted = Vec::new();
            for (user, credentials) in users.iter().filter(|(user, _)| names.contains(user)) {
                credentials.iter().try_for_each(|credential| delete(&mut client, user, credential.hash))?;
                deleted.push(user);
            }
            match json {
                true => print_json(&json!({ "deleted": deleted })),
                false => deleted.iter().try_for_each(|user| print_line(&format!("deleted user {user}"))),
            }
        }
    }
}

/// Warns if the deletion leaves no super user with a credential, and asks for consent on a terminal.
fn confirm_lockout(
    client: &mut Client,
    users: &BTreeMap<String, Vec<Credential>>,
    deleted: &[String],
    has_consent: bool,
) -> Result<(), Failure> {
    let mut super_users = match super_users(client) {
        Ok(names) => names,
        // Deleting a user does not require the right to read settings.
        Err(error) => {
            warn(format_args!("warning: cannot check whether a super user remains: {error}"));
            return Ok(());
        }
    };
    super_users.retain(|name| users.contains_key(name));
    if super_users.is_empty() || !super_users.iter().all(|name| deleted.contains(name)) {
        return Ok(());
    }
    warn(format_args!(
        "warning: deleting {} leaves no super user with a SCRAM credential. Regaining access can take a broker \
         restart: see docs/operating/runbooks.md#the-admin-password-is-lost",
        super_users.join(", ")
    ));
    if !has_consent && confirm("delete anyway?") == Some(false) {
        return Err(Failure::failed("no user was deleted; answer `y`, or use --yes"));
    }
    Ok(())
}

/// The names in the first broker's `super.users`.
pub(super) fn super_users(client: &mut Client) -> ClientResult<Vec<String>> {
    let (_, settings) = settings::of_broker(client, None)?;
    let listed = settings.into_iter().find(|it| it.name == "super.users").and_then(|it| it.value);
    let names =
        listed.iter().flat_map(|list| list.split(';')).filter_map(|it| it.trim().strip_prefix("User:"));
    Ok(names.map(str::to_owned).collect())
}

/// One user of `user list`.
pub(super) fn document(user: &str, credentials: &[Credential]) -> Value {
    json!({ "user": user, "credentials": credentials })
}

pub(super) fn unknown(user: &str) -> Failure {
    Failure::failed(format!("user `{user}` does not exist; see `ringlog user list`"))
}

pub(super) fn describe(client: &mut Client) -> ClientResult<BTreeMap<String, Vec<Credential>>> {
    let request = DescribeUserScramCredentialsRequest::default().with_users(None);
    client.retry(|client| {
        let response = client.call_any(&request, caps::ANY)?;
        check(response.error_code, || "listing users".to_owned(), response.error_message.as_ref())?;
        let mut users = BTreeMap::new();
        for result in response.results {
            check(result.error_code, || format!("user `{}`", result.user), result.error_message.as_ref())?;
            let credentials = ScramHash::ALL.into_iter().filter_map(|hash| {
                let info = result.credential_infos.iter().find(|info| info.mechanism == hash.code())?;
                Some(Credential { hash, mechanism: hash.name(), iterations: info.iterations })
            });
            users.insert(result.user.to_string(), credentials.collect());
        }
        Ok(users)
    })
}

fn list(users: &BTreeMap<String, Vec<Credential>>, json: bool) -> Result<(), Failure> {
    if json {
        let users: Vec<_> = users.iter().map(|(user, all)| document(user, all)).collect();
        return print_json(&json!({ "users": users }));
    }
    let mut table = Table::new(&["USER", "MECHANISM", "ITERATIONS"]);
    for (user, credentials) in users {
        for credential in credentials {
            table.row(vec![user.clone(), credential.mechanism.to_owned(), credential.iterations.to_string()]);
        }
    }
    table.print()
}

fn store(
    client: &mut Client,
    args: &CredentialArgs,
    mechanisms: &[ScramHash],
    done: &str,
    json: bool,
) -> Result<(), Failure> {
    let password = new_password(args).map_err(Failure::failed)?;
    for hash in mechanisms {
        set_password(client, &args.user, &password, *hash, args.iterations)?;
    }
    let generated = args.generate.then(|| password.expose());
    match (json, generated) {
        (true, _) => print_json(&json!({ "user": args.user, "password": generated })),
        (false, Some(password)) => print_line(&format!("{done} {}, password {password}", args.user)),
        (false, None) => print_line(&format!("{done} {}", args.user)),
    }
}

/// Kafka refuses two changes of a user in one request, so each mechanism has its own.
pub(super) fn set_password(
    client: &mut Client,
    user: &str,
    password: &Secret,
    hash: ScramHash,
    iterations: u16,
) -> ClientResult<()> {
    let salt = secret::random_text();
    let salted = salted_password(hash, password.expose().as_bytes(), salt.as_bytes(), iterations.into());
    let upsertion = ScramCredentialUpsertion::default()
        .with_name(wire_text(user))
        .with_mechanism(hash.code())
        .with_iterations(iterations.into())
        .with_salt(salt.into())
        .with_salted_password(salted.into());
    alter(client, &AlterUserScramCredentialsRequest::default().with_upsertions(vec![upsertion]))
}

pub(super) fn delete(client: &mut Client, user: &str, hash: ScramHash) -> ClientResult<()> {
    let deletion = ScramCredentialDeletion::default().with_name(wire_text(user)).with_mechanism(hash.code());
    match alter(client, &AlterUserScramCredentialsRequest::default().with_deletions(vec![deletion])) {
        // An earlier attempt deleted it, and the response was lost.
        Err(error) if error.code() == Some(ErrorCode::RESOURCE_NOT_FOUND) => Ok(()),
        result => result,
    }
}

fn alter(client: &mut Client, request: &AlterUserScramCredentialsRequest) -> ClientResult<()> {
    client.retry(|client| {
        let results = client.call_any(request, caps::ANY)?.results;
        results.iter().try_for_each(|it| {
            check(it.error_code, || format!("user `{}`", it.user), it.error_message.as_ref())
        })
    })
}

fn new_password(args: &CredentialArgs) -> Result<Secret, String> {
    if args.generate {
        return Ok(Secret::new(secret::random_text()));
    }
    match &args.password_file {
        Some(path) => secret::from_file(path),
        None if !std::io::stdin().is_terminal() => secret::from_stdin(),
        None => {
            let prompt = |text| {
                secret::from_terminal(text).map_err(|error| format!("cannot read the password: {error}"))
            };
            let password = prompt("New password: ")?;
            if password.expose().is_empty() {
                return Err("the password is empty; type one, or use --generate".to_owned());
            }
            if prompt("Repeat the new password: ")? != password {
                return Err("the two passwords differ; nothing was changed".to_owned());
            }
            Ok(password)
        }
    }
}
