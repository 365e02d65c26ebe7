//! Tests of resolving the security settings.

use super::*;
use crate::cluster::config::security::{ClientAuth, Mechanism, PemSource};

const FILES: &str = "ringlog.tls.cert.file=c\nringlog.tls.key.file=k\n";
const PEER_FILES: &str =
    "ringlog.peer.tls.cert.file=c\nringlog.peer.tls.key.file=k\nringlog.peer.tls.ca.file=a\n";

fn settings(text: &str) -> Settings {
    text.lines()
        .filter_map(|line| line.split_once('='))
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}

fn resolve(text: &str) -> SecurityConfig {
    SecurityConfig::resolve(&settings(text), false).unwrap()
}

fn file(setting: &str, path: &str) -> PemSource {
    PemSource::File { setting: setting.into(), path: path.into(), passwords: Default::default() }
}

#[test]
fn a_listeners_settings_override_the_brokers() {
    let config = resolve(
        "listeners=ssl://h:1,OUT://h:2\nadvertised.listeners=out://x:3\nlistener.security.protocol.map=OUT:sasl_ssl\n\
         ssl.keystore.location=all\nssl.truststore.location=ca\nssl.client.auth=required\n\
         ssl.enabled.protocols=TLSv1.2,TLSv1.1\nlistener.name.out.ringlog.tls.cert.file=c\n\
         listener.name.out.ssl.keystore.key=hunter2\nlistener.name.out.sasl.enabled.mechanisms=plain,SCRAM-SHA-512\n\
         connections.max.reauth.ms=9\nlistener.name.out.scram-sha-512.connections.max.reauth.ms=5\n\
         listener.name.out.plain.sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required \
         username=a password=b user_alice=\"hunter2\";",
    );
    let [inside, outside] = &config.listeners[..] else { panic!("{config:?}") };
    assert_eq!((&*inside.name, inside.advertised.as_deref(), &inside.sasl), ("SSL", None, &None));
    let tls = inside.tls.as_ref().unwrap();
    assert_eq!((&tls.key, tls.client_auth), (&file("ssl.keystore.location", "all"), ClientAuth::Required));
    assert_eq!(tls.protocols, ["TLSv1.2"]);
    assert_eq!((outside.protocol, outside.advertised.as_deref()), (Protocol::SaslSsl, Some("x:3")));
    let (tls, sasl) = (outside.tls.as_ref().unwrap(), outside.sasl.as_ref().unwrap());
    assert_eq!(tls.certificate, file("listener.name.out.ringlog.tls.cert.file", "c"));
    assert!(matches!(tls.key, PemSource::Inline { .. }) && tls.client_auth == ClientAuth::None);
    assert_eq!(
        (&sasl.mechanisms[..], sasl.reauth_ms_max),
        (&[Mechanism::Plain, Mechanism::ScramSha512][..], Some(5))
    );
    assert_eq!(sasl.plain_users.keys().collect::<Vec<_>>(), ["alice"]);
    assert!(!format!("{config:?}").contains("hunter2"));
}

#[test]
fn kafkas_controller_listener_and_authorizer_are_translated() {
    let config = resolve(&format!(
        "controller.listener.names=RAFT\nlistener.security.protocol.map=RAFT:SSL\n{AUTHORIZER}={}\n\
         listener.name.raft.ssl.keystore.location=node\nlistener.name.raft.ssl.truststore.location=ca\n\
         super.users=User:admin; User:CN=a,O=b c;",
        AUTHORIZERS[0]
    ));
    let peer = config.peer_tls.unwrap();
    assert_eq!(
        (peer.mode, peer.trust),
        (PeerTlsMode::Require, file("listener.name.raft.ssl.truststore.location", "ca"))
    );
    assert_eq!(config.acl.mode, AclMode::Enforce);
    assert_eq!(config.acl.super_users, ["admin", "CN=a,O=b c"]);
    assert_eq!(resolve(&format!("{AUTHORIZER}={}\n{ACL_MODE}=log", AUTHORIZERS[1])).acl.mode, AclMode::Log);
}

#[test]
fn enforcing_needs_secured_peers() {
    let is_valid = |more: &str, is_open| {
        SecurityConfig::resolve(&settings(&format!("{ACL_MODE}=enforce\n{PEER_FILES}{more}")), is_open)
            .is_ok()
    };
    assert!(is_valid("", false) && is_valid("ringlog.peer.tls=require", true));
    assert!(is_valid("ringlog.acl.allow.plaintext.peers=true", true));
    assert!(!is_valid("", true) && !is_valid("ringlog.peer.tls=dial", true));
}

#[test]
fn logins_need_a_choice_for_an_open_peer_port() {
    for (listeners, more, is_valid) in [
        ("SASL_SSL://h:1", "", false),
        ("SASL_PLAINTEXT://127.0.0.1:1", "", false),
        ("SASL_SSL://h:1,PLAINTEXT://[::1]:2", "", false),
        ("SASL_SSL://h:1", "ringlog.acl.allow.plaintext.peers=true", false),
        ("SSL://h:1", "ssl.client.auth=required", false),
        ("SSL://h:1", "ssl.client.auth=requested", true),
        ("SASL_SSL://h:1,PLAINTEXT://h:2", "", true),
        ("PLAINTEXT://localhost:1", "", true),
        ("SASL_SSL://h:1", "ringlog.peer.tls=off", true),
        ("SASL_SSL://h:1", "ringlog.peer.tls=accept", true),
    ] {
        let text = format!("listeners={listeners}\n{FILES}{PEER_FILES}ringlog.tls.ca.file=a\n{more}");
        assert_eq!(SecurityConfig::resolve(&settings(&text), true).is_ok(), is_valid, "{text}");
        assert!(SecurityConfig::resolve(&settings(&text), false).is_ok(), "{text}");
    }
}

#[test]
fn what_would_weaken_security_is_refused_with_the_fix() {
    let (ssl, sasl) = (format!("listeners=SSL://h:1\n{FILES}"), format!("listeners=SASL_SSL://h:1\n{FILES}"));
    let (map, plain) = ("listener.security.protocol.map", "listener.name.sasl_ssl.plain.sasl.jaas.config");
    for (base, line, fix) in [
        ("", "listeners=SSL://h:1", "has no certificate"),
        ("", "listeners=INSIDE://h:1", "add INSIDE:PLAINTEXT"),
        ("", "listeners=PLAINTEXT://h:1,plaintext://h:2", "its own name"),
        (FILES, "listeners=PLAINTEXT://h:1,SSL://h:1", "its own port"),
        ("listener.security.protocol.map=PEER:PLAINTEXT", "listeners=PEER://h:1", "reserved"),
        ("", &format!("{map}=A:TLS"), "is not NAME:PROTOCOL"),
        ("", &format!("{map}=A:SSL,a:PLAINTEXT"), "two protocols"),
        ("", &format!("{map}=CONTROLLER:SASL_PLAINTEXT"), "ringlog.peer.tls=require"),
        (
            "ssl.keystore.location=k\nssl.truststore.location=a",
            &format!("{map}=CONTROLLER:SSL"),
            "its own certificates",
        ),
        ("", "security.inter.broker.protocol=SASL_SSL", "replication uses the peer listener"),
        (&ssl, "inter.broker.listener.name=SSL", "ringlog.peer.tls=off to accept"),
        ("", "security.protocol=SSL", "listeners=SSL://"),
        (&ssl, "ssl.client.auth=required", "need a CA"),
        (&ssl, "ssl.client.auth=yes", "one of: none"),
        (&ssl, "ssl.enabled.protocols=TLSv1.1", "write TLSv1.2"),
        (&ssl, "listener.name.sll.ssl.client.auth=required", "no listener named SLL"),
        ("listeners=SSL://h:1\nssl.keystore.location=k", "ringlog.tls.cert.file=c", "remove one"),
        (&sasl, "sasl.enabled.mechanisms=PLAIN,GSSAPI", "GSSAPI needs a keytab"),
        (&sasl, "sasl.enabled.mechanisms=PLAIN,NTLM", "NTLM is not supported"),
        (&sasl, "sasl.enabled.mechanisms=OAUTHBEARER", "and sasl.oauthbearer.expected.audience"),
        ("listeners=SASL_PLAINTEXT://h:1", "sasl.enabled.mechanisms=PLAIN", "ringlog.sasl.allow.plaintext"),
        (
            &format!("{sasl}sasl.enabled.mechanisms=PLAIN"),
            &format!("{plain}=my.Ldap required;"),
            "no Java classes",
        ),
        ("", "ringlog.http.tls.client.auth=required", "ringlog.http.tls.cert.file"),
        ("", "authorizer.class.name=my.Opa", "express them as ACLs"),
        ("", "super.users=Role:ops", "is not User:NAME"),
        ("", "super.users=User:a,Group:b", "is not User:NAME"),
        ("", "super.users=admin", "is not User:NAME"),
        ("", "super.users=User:a, User:b", "semicolons"),
    ] {
        let errors = SecurityConfig::resolve(&settings(&format!("{base}\n{line}")), true).unwrap_err();
        let is_expected =
            |only: &Invalid| line.starts_with(&format!("{}=", only.setting)) && only.reason.contains(fix);
        assert!(matches!(&errors[..], [only] if is_expected(only)), "{line}: {errors:?}");
    }
}

#[test]
fn settings_that_no_listener_uses_are_reported() {
    let unused =
        |text: &str| resolve(text).unused(&settings(text)).into_iter().map(|u| u.setting).collect::<Vec<_>>();
    assert_eq!(
        unused(&format!("{FILES}sasl.enabled.mechanisms=PLAIN")),
        ["ringlog.tls.cert.file", "sasl.enabled.mechanisms"]
    );
    assert_eq!(
        unused(&format!("listeners=SASL_SSL://h:1\n{FILES}ssl.client.auth=required")),
        ["ssl.client.auth"]
    );
    assert_eq!(unused(&format!("listeners=SSL://h:1\n{FILES}")), [""; 0]);
}
