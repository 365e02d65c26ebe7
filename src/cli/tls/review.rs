//! Finds what a run cannot complete: existing files that disagree with the options, and missing files that no option names.

use super::Node;
use super::files::{Files, read};
use super::properties::parse_voters;
use rustls::client::verify_server_name;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use std::collections::BTreeSet;
use std::fs;

const NODE_FILES: [&str; 8] = [
    "server.key",
    "server.pem",
    "peer.key",
    "peer.pem",
    "ca.pem",
    "peer-ca.pem",
    "users",
    "server.properties",
];

/// An error if the node has a certificate that lacks one of its names.
pub(super) fn check_names(files: &Files, node: &Node) -> Result<(), String> {
    let path = files.path(&format!("node-{}/server.pem", node.id));
    if !path.exists() {
        return Ok(());
    }
    let der = CertificateDer::from_pem_file(&path).ok();
    let certificate = der.as_ref().and_then(|der| ParsedCertificate::try_from(der).ok());
    let is_named = |name: &str| match (&certificate, ServerName::try_from(name.replace('*', "any-host"))) {
        (Some(certificate), Ok(name)) => verify_server_name(certificate, &name).is_ok(),
        _ => false,
    };
    // The loopback names are implicit, and a certificate from another CA need not have them.
    let is_requested = |name: &str| name == node.host || !super::LOOPBACK_NAMES.contains(&name);
    match node.names.iter().find(|name| is_requested(name) && !is_named(name)) {
        Some(name) => {
            Err(format!("{} is not valid for {name}; delete it and run this again", path.display()))
        }
        None => Ok(()),
    }
}

/// The files that do not have a node's address. They may have been edited on purpose.
pub(super) fn stale_addresses(files: &Files, node: &Node, voters: &str) -> Vec<String> {
    let (Node { id, host, port, .. }, mut found) = (node, Vec::new());
    let path = files.path(&format!("node-{id}/server.properties"));
    if read(&path).is_ok_and(|text| !text.contains(&format!("://{host}:{port}"))) {
        let path = path.display();
        found.push(format!(
            "{path} does not advertise {host}:{port}; edit it, or delete it and run this again"
        ));
    }
    let new = node.peer_address();
    if let Some((_, old)) = parse_voters(voters).find(|(voter, old)| *voter == id.to_string() && *old != new)
    {
        found.push(format!(
            "{} has node {id} at {old}, not {new}; correct it there and in the .properties files",
            files.path("voters").display()
        ));
    }
    found
}

/// The missing files of the nodes and clients of earlier runs, each with the option that creates them.
pub(super) fn missing_files(files: &Files, voters: &str) -> Vec<String> {
    let entries = fs::read_dir(files.path("")).into_iter().flatten().flatten();
    let names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    let ids = names
        .iter()
        .filter_map(|name| name.strip_prefix("node-"))
        .chain(parse_voters(voters).map(|(id, _)| id));
    let ids: BTreeSet<i32> = ids.filter_map(|id| id.parse().ok()).collect();
    let clients = names.iter().filter_map(|name| {
        name.strip_suffix(".pem").or(name.strip_suffix(".properties"))?.strip_prefix("client-")
    });
    let mut found = Vec::new();
    let mut expect = |names: &[String], option: String| {
        if let Some(path) = names.iter().map(|name| files.path(name)).find(|path| !path.exists()) {
            found.push(format!("{} is missing; to create it, run this with {option}", path.display()));
        }
    };
    for id in ids {
        expect(
            &NODE_FILES.map(|file| format!("node-{id}/{file}")),
            format!("--node {id}=HOST[:PORT][,NAME...]"),
        );
    }
    for client in clients {
        expect(
            &["pem", "properties"].map(|kind| format!("client-{client}.{kind}")),
            format!("--client {client}"),
        );
    }
    found
}
