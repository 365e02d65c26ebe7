//! Produce on one broker that holds 10,000 ACLs, with the mode switched between `enforce` and `off`.

use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;
use ringlog_tests::client::Client;

use super::{Load, WRITTEN, alternate, prepare};
use crate::Outcome;
use crate::peers::Peer;
use crate::run::Turn;
use crate::server::{Layout, Server};

pub const ENFORCED: &str = "ACLs enforced";
pub const OFF: &str = "ACLs off";
pub const COUNT: usize = 10_000;
const PER_REQUEST: usize = 1_000;

/// Kafka's wire codes.
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const WRITE: i8 = 4;
const ALLOW: i8 = 3;

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let setup = turn.setup;
    let server = Server::start(setup, Peer::Ringlog, Layout::Default)?;
    prepare(&server, &setup.scale)?;
    server.cli("acl mode log")?;
    server.cli("acl add --user ANONYMOUS --operation all --cluster")?;
    server.cli(&format!("acl add --user ANONYMOUS --producer --topic {WRITTEN}"))?;
    // A tenth of the ACLs are on the topic that is written.
    create(&server, |index| {
        let name = if index.is_multiple_of(10) { WRITTEN.to_owned() } else { format!("bench-{index}") };
        (format!("User:user-{index}"), name)
    })?;
    alternate(turn, setup.args.rounds, &[Load::Large, Load::Small], &[ENFORCED, OFF], |load, subject| {
        server.cli(if subject == ENFORCED { "acl mode enforce" } else { "acl mode off" })?;
        load.cost(&server, false)
    })
}

/// Creates the ACLs. `subject` returns the principal and the topic of each. Half of them are prefixes.
pub fn create(server: &Server, subject: fn(usize) -> (String, String)) -> Outcome<()> {
    let mut client = Client::connect(&server.bootstrap);
    for first in (0..COUNT).step_by(PER_REQUEST) {
        let acls = (first..first + PER_REQUEST).map(|index| acl(index, subject(index)));
        let request = CreateAclsRequest::default().with_creations(acls.collect());
        if let Some(refused) = client.call(&request, 3).results.iter().find(|result| result.error_code != 0) {
            return Err(format!("an ACL was refused: {refused:?}").into());
        }
    }
    server.await_idle()
}

fn acl(index: usize, (principal, name): (String, String)) -> AclCreation {
    AclCreation::default()
        .with_resource_type(TOPIC)
        .with_resource_name(name.into())
        .with_resource_pattern_type(if index.is_multiple_of(2) { LITERAL } else { PREFIXED })
        .with_principal(principal.into())
        .with_host("*".into())
        .with_operation(WRITE)
        .with_permission_type(ALLOW)
}
