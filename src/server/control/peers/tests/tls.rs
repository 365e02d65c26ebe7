//! Brokers with TLS between them.

use super::lab::*;
use crate::tls::PeerTls;
use crate::tls::testing::file;
use ringlog_machine::cluster::config::security::{PeerTlsConfig, PeerTlsMode};
use ringlog_machine::control_plane::peer::action::Hint;
use ringlog_tests::tls::Ca;
use std::sync::Arc;

fn tls(ca: &Ca, node_id: i32) -> Option<Arc<PeerTls>> {
    let identity = ca.node(node_id);
    let (certificate, key) = (file(&identity.certificate), file(&identity.key));
    let config = PeerTlsConfig { mode: PeerTlsMode::Require, certificate, key, trust: file(ca.path()) };
    Some(PeerTls::load(&config, node_id).unwrap())
}

#[test]
fn a_tls_failure_never_proves_a_peer_dead() {
    let (ca, other) = (Ca::new(), Ca::new());
    let is_gone = |seen: &Seen| matches!(seen, Seen::Hint(2, Hint::Gone { .. }));
    // Another CA, the certificate of another node, and no TLS.
    let peers = [tls(&other, 2), tls(&ca, 3), None].map(|peer_tls| {
        let two = Node::start_with(identity(2, 1), listener(), &[], peer_tls);
        let one = Node::start_with(identity(1, 1), listener(), &[], tls(&ca, 1));
        one.set_situation(&[(one.identity, one.address, 5), (two.identity, two.address, 5)], &[1, 2]);
        (one, two)
    });
    for (one, _) in &peers {
        one.logs("WARN", "cannot reach peer");
        assert_eq!(one.seen(), [], "{}", one.log());
    }
    // A closed port still does.
    let [(one, two), ..] = peers;
    assert_eq!(one.lines("WARN", "UnknownIssuer"), 1, "{}", one.log());
    two.kill();
    one.skip(10_000);
    one.sees("that the peer is gone", is_gone);
}
