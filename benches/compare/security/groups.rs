//! Produce by a client whose token has 200 groups, beside 10,000 ACLs, with the mode switched between `enforce` and `off`.

use std::collections::BTreeMap;
use std::fs;

use ringlog_tests::ports::free_address;
use ringlog_tests::sasl::Issuer;

use super::{Load, WRITTEN, acls, alternate, prepare};
use crate::Outcome;
use crate::peers::Peer;
use crate::run::Turn;
use crate::server::{Layout, Server};

pub const ENFORCED: &str = "200 groups, ACLs enforced";
pub const OFF: &str = "200 groups, ACLs off";
const GROUPS: usize = 200;
const ROLES: usize = 20;

pub fn measure(turn: &mut Turn) -> Outcome<()> {
    let (setup, address, issuer) = (turn.setup, free_address(), Issuer::new("bench"));
    let files = tempfile::tempdir_in(setup.data_dir())?;
    let (keys, token) = (files.path().join("jwks.json"), files.path().join("token"));
    let mut claims = Issuer::claims("alice", 86_400);
    claims["groups"] = (0..GROUPS).map(|index| format!("/own-{index}")).collect();
    fs::write(&keys, issuer.jwks())?;
    fs::write(&token, issuer.sign(&claims))?;
    let arguments = format!(
        "--listen SASL_PLAINTEXT://{address} --set sasl.enabled.mechanisms=OAUTHBEARER --set ringlog.sasl.allow.plaintext=true \
         --set sasl.oauthbearer.jwks.endpoint.url=file:{} --set sasl.oauthbearer.expected.issuer=https://issuer.test \
         --set sasl.oauthbearer.expected.audience=ringlog --set ringlog.oauth.groups.claim.name=groups \
         --set super.users=User:ANONYMOUS",
        keys.display()
    );
    let mut server = Server::start(setup, Peer::Ringlog, Layout::Default)?;
    server.restart_with(&Vec::from_iter(arguments.split(' ')), &BTreeMap::new())?;
    prepare(&server, &setup.scale)?;
    server.cli("acl mode log")?;
    for role in 0..ROLES {
        let members: String = (0..20).map(|index| format!(" Group:/other-{role}-{index}")).collect();
        server.cli(&format!("role create role-{role}{members}"))?;
    }
    server.cli(&format!("role create writers Group:/own-{}", GROUPS - 1))?;
    server.cli(&format!("acl add --principal Role:writers --producer --topic {WRITTEN}"))?;
    // A third of the ACLs are on the written topic, and name other groups. Another third name roles.
    acls::create(&server, |index| match index % 3 {
        0 => (format!("Group:/other-{index}"), WRITTEN.to_owned()),
        1 => (format!("Role:role-{}", index % ROLES), format!("bench-{index}")),
        _ => (format!("Group:/own-{}", index % GROUPS), format!("bench-{index}")),
    })?;
    let login =
        format!("{address} -X security.protocol=SASL_PLAINTEXT --sasl-token-file {}", token.display());
    alternate(turn, setup.args.rounds, &[Load::Large, Load::Small], &[ENFORCED, OFF], |load, subject| {
        server.cli(if subject == ENFORCED { "acl mode enforce" } else { "acl mode off" })?;
        load.cost_of(&server, |topic| topic.with_login(&login))
    })
}
