//! `ringlog tls init`: creates the certificates and settings of a secured cluster. It never overwrites a file, so a later
//! run adds nodes and clients to the same CAs.
//!
//! | file | what it does |
//! |---|---|
//! | `files` | writes the files that do not exist yet |
//! | `authority` | a CA, and the certificates that it signs |
//! | `properties` | the settings of brokers and clients |
//! | `review` | finds files that are missing or disagree with the options |

mod authority;
mod files;
mod properties;
mod review;

use authority::{Authority, Purpose};
use clap::Subcommand;
use files::{Files, PRIVATE, PUBLIC};
use ringlog_client::failure::Failure;
use ringlog_client::{output, units};
use ringlog_machine::base::escape::CommandLine;
use rustls::pki_types::ServerName;
use std::path::{Path, PathBuf};
use uuid::Uuid;

const DEFAULT_PORT: u16 = 9092;
/// In every server certificate, because commands connect to the loopback address by default.
const LOOPBACK_NAMES: [&str; 2] = ["localhost", "127.0.0.1"];
/// The first user, who is a super user.
const ADMIN: &str = "admin";

/// Options of `ringlog tls`.
#[derive(clap::Args, Debug)]
pub(super) struct Args {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand, Debug)]
enum Command {
    /// Create CAs, certificates, a first admin and ready settings; run it again to add nodes or clients
    Init(InitArgs),
}

#[derive(clap::Args, Debug)]
struct InitArgs {
    /// Directory for the files; the settings refer to it by its absolute path
    #[arg(long, value_name = "DIR", default_value = "tls")]
    dir: PathBuf,
    /// A broker: its id, its address, and other names for its certificate; repeatable [default: 1=localhost]
    #[arg(long = "node", value_name = "ID=HOST[:PORT][,NAME...]", value_parser = parse_node)]
    nodes: Vec<Node>,
    /// Create a client certificate with the subject CN=NAME; repeatable
    #[arg(long = "client", value_name = "NAME", value_parser = parse_client)]
    clients: Vec<String>,
    /// Lifetime of new certificates; the CAs last ten years
    #[arg(long, value_name = "N", default_value_t = 730, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Node {
    id: i32,
    /// The advertised host. An IPv6 address is in brackets.
    host: String,
    /// For clients. The next port is for other brokers.
    port: u16,
    /// The names and addresses in its certificate.
    names: Vec<String>,
}

impl Node {
    fn peer_address(&self) -> String {
        format!("{}:{}", self.host, self.port + 1)
    }
}

fn parse_node(text: &str) -> Result<Node, String> {
    let malformed = || format!("`{text}` is not ID=HOST[:PORT][,NAME...], such as 1=broker1.example.com");
    let (id, rest) = text.split_once('=').ok_or_else(malformed)?;
    let id = id.parse().ok().filter(|id| *id >= 0).ok_or_else(malformed)?;
    let mut parts = rest.split(',');
    let address = units::broker_address(parts.next().unwrap_or_default())?;
    let (host, port) = address.rsplit_once(':').ok_or_else(malformed)?;
    let port = port.parse().ok().filter(|port| (1..u16::MAX - 1).contains(port)).ok_or_else(malformed)?;
    let mut names: Vec<String> = Vec::new();
    for name in [host].into_iter().chain(parts).chain(LOOPBACK_NAMES) {
        let name = name.trim().trim_matches(['[', ']']);
        if ServerName::try_from(name.strip_prefix("*.").unwrap_or(name)).is_err() {
            return Err(format!("`{name}` is neither a host name nor an IP address"));
        }
        if !names.iter().any(|other| other == name) {
            names.push(name.to_owned());
        }
    }
    Ok(Node { id, host: host.to_owned(), port, names })
}

fn parse_client(name: &str) -> Result<String, String> {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-@".contains(character);
    if (1..=64).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(name.to_owned());
    }
    Err("use 1 to 64 letters, digits and the characters . _ - @".to_owned())
}

pub(super) fn run(Args { command: Command::Init(args) }: &Args) -> Result<(), Failure> {
    let files = Files::new(&args.dir)?;
    let is_new = !files.path("voters").exists();
    let nodes = match &args.nodes[..] {
        [] if is_new => vec![parse_node("1=localhost").expect("the default is valid")],
        nodes => nodes.to_vec(),
    };
    for (at, node) in nodes.iter().enumerate() {
        let overlaps = |other: &Node| other.host == node.host && other.port.abs_diff(node.port) < 3;
        if let Some(other) = nodes[..at].iter().find(|other| other.id == node.id || overlaps(other)) {
            let (first, second) = (other.id, node.id);
            return Err(Failure::usage(format!(
                "nodes {first} and {second} need different ids, and on one host ports at least 3 apart"
            )));
        }
        review::check_names(&files, node).map_err(Failure::failed)?;
    }
    let authority = Authority::open(&files, "ca", "Ringlog CA")?;
    // A separate CA, so that no client certificate can pass for a broker's.
    let peer_authority = Authority::open(&files, "peer-ca", "Ringlog peer CA")?;
    let users =
        files.keep_or_create("users", PRIVATE, || Ok(format!("{ADMIN}={}\n", Uuid::new_v4().simple())))?;
    let listed: Vec<String> =
        nodes.iter().map(|node| format!("{}@{}", node.id, node.peer_address())).collect();
    let voters = files.keep_or_create("voters", PUBLIC, || Ok(listed.join(",") + "\n"))?;
    for node in &nodes {
        let name = |file: &str| format!("node-{}/{file}", node.id);
        authority.issue(&files, &name("server"), Purpose::Server(&node.names), args.days)?;
        peer_authority.issue(&files, &name("peer"), Purpose::Peer(node.id), args.days)?;
        files.copy(&name("ca.pem"), PUBLIC, authority.pem())?;
        files.copy(&name("peer-ca.pem"), PUBLIC, peer_authority.pem())?;
        files.copy(&name("users"), PRIVATE, &users)?;
        let settings = properties::broker(node, voters.trim(), &files.path(&name("")));
        files.copy(&name("server.properties"), PUBLIC, &settings)?;
    }
    if let Some(password) = users.lines().find_map(|line| line.strip_prefix(ADMIN)?.strip_prefix('=')) {
        let settings = properties::admin(voters.trim(), &files.path("ca.pem"), password);
        files.copy("admin.properties", PRIVATE, &settings)?;
    }
    for client in &args.clients {
        let store = format!("client-{client}.pem");
        files.keep_or_create(&store, PRIVATE, || authority.key_store(client, args.days))?;
        let settings = properties::client(&files.path("ca.pem"), &files.path(&store));
        files.copy(&format!("client-{client}.properties"), PUBLIC, &settings)?;
    }
    let mut problems = review::missing_files(&files, voters.trim());
    problems.extend(nodes.iter().flat_map(|node| review::stale_addresses(&files, node, voters.trim())));
    // A run for some nodes or clients succeeds although the files of others have moved to their hosts.
    let is_for_all = nodes.is_empty() && args.clients.is_empty();
    let failure = problems.pop_if(|_| is_for_all);
    if !files.created().is_empty() || (problems.is_empty() && failure.is_none()) {
        report(&files, &args.dir, nodes.first().filter(|_| is_new))?;
    }
    problems.iter().for_each(output::warn);
    failure.map_or(Ok(()), |problem| Err(Failure::failed(problem)))
}

/// Lists the new files, and after the first run the next steps.
fn report(files: &Files, directory: &Path, first: Option<&Node>) -> Result<(), Failure> {
    let created = files.created();
    if created.is_empty() {
        return output::print_line(
            "All files exist already. To renew a certificate, delete it and run this with its --node or --client.",
        );
    }
    for name in created {
        output::print_line(&format!("Created {}", directory.join(name).display()))?;
    }
    let Some(Node { id, .. }) = first else { return Ok(()) };
    let [server, admin] =
        [&format!("node-{id}/server.properties"), "admin.properties"].map(|it| directory.join(it));
    let start = CommandLine::new("ringlog start").option("--config", server.display());
    let create = CommandLine::new("ringlog user create alice").option("--command-config", admin.display());
    output::print_lines(&format!(
        "\nCopy each node-* directory to the same path on its host. Then start each broker, and create users and ACLs:\n  \
         {start}\n  {create}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_an_id_an_address_and_names() {
        let node = parse_node("2=[::1]:9192,*.example.com,localhost").unwrap();
        assert_eq!((node.id, node.peer_address().as_str()), (2, "[::1]:9193"));
        assert_eq!(node.names, ["::1", "*.example.com", "localhost", "127.0.0.1"]);
        assert_eq!(parse_node("1=broker").unwrap().port, DEFAULT_PORT);
        for text in ["broker", "-1=broker", "1=", "1=broker:0", "1=broker:65535", "1=broker,a b", "1=broker,"]
        {
            assert!(parse_node(text).is_err(), "{text}");
        }
        assert!(parse_client("../x").is_err() && parse_client("").is_err());
    }
}
