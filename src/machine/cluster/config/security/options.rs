//! The security settings. All but `ringlog.acl.mode` are static, so that no client can set a path, a URL, a listener or a
//! super user.

use crate::cluster::config::option::{Kind, OptionDef, Unit};
use Kind::{Boolean, Int, List, Long, String};
use Unit::{Bytes, Milliseconds};

/// The one security setting that the metadata can hold.
pub const ACL_MODE: &str = "ringlog.acl.mode";

/// The settings whose values are never shown.
const SENSITIVE: [&str; 7] = [
    "sasl.jaas.config",
    "ssl.key.password",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.password",
    "ssl.truststore.certificates",
    "ssl.truststore.password",
];

/// Whether the value of a setting is a secret. The name may have a listener prefix.
pub fn is_sensitive(name: &str) -> bool {
    SENSITIVE.iter().any(|sensitive| name.ends_with(sensitive))
}

/// Whether a setting may have the prefix `listener.name.<listener>.`.
pub(in crate::cluster::config) fn is_per_listener(option: &str) -> bool {
    ["ssl.", "sasl.", "ringlog.sasl.", "ringlog.oauth."].iter().any(|prefix| option.starts_with(prefix))
        || (option.starts_with("ringlog.tls.") && option.ends_with(".file"))
        || option == "connections.max.reauth.ms"
}

const fn new(name: &'static str, kind: Kind, default: &'static str, doc: &'static str) -> OptionDef {
    OptionDef::new(name, kind, default, doc)
}

/// Text without a default.
const fn text(name: &'static str, doc: &'static str) -> OptionDef {
    OptionDef::new(name, String, "", doc).null()
}

const STORE_TYPE: &str = "The store's content decides: PEM, PKCS12 and JKS are read.";
const CLIENT_AUTH: &[&str] = &["none", "requested", "required"];

/// Every security setting, by subject.
pub const SECURITY_OPTIONS: &[OptionDef] = &[
    // Listeners.
    new(
        "listener.security.protocol.map",
        List,
        "PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL",
        "The protocol of each listener, as NAME:PROTOCOL. A listener that is named after a protocol needs no entry.",
    ),
    new("controller.listener.names", List, "CONTROLLER", "The listener that becomes the peer listener. Mapped to SSL or SASL_SSL, it means ringlog.peer.tls=require."),
    text("inter.broker.listener.name", "Brokers always use the peer listener. If this listener has TLS or SASL, ringlog.peer.tls must be set."),
    text("security.inter.broker.protocol", "Brokers always use the peer listener. If this is not PLAINTEXT, ringlog.peer.tls must be set."),
    text("security.protocol", "A client's setting. It is accepted if a listener has this protocol."),
    // TLS for clients.
    text("ringlog.tls.cert.file", "PEM file with the certificate chain of the client listeners."),
    text("ringlog.tls.key.file", "PEM file with the private key of the client listeners."),
    text("ringlog.tls.ca.file", "PEM, PKCS#12 or JKS file with the trusted client certificates, or the CAs that sign them."),
    new("ringlog.tls.reload.interval.ms", Long, "10000", "Interval at which certificate and key files are checked for changes.")
        .unit(Milliseconds)
        .at_least(10),
    new("ssl.keystore.type", String, "PEM", STORE_TYPE),
    text("ssl.keystore.location", "PEM, PKCS#12 or JKS file with both the private key and the certificate chain."),
    text("ssl.keystore.certificate.chain", "The certificate chain as PEM text."),
    text("ssl.keystore.key", "The private key as PEM text."),
    text("ssl.keystore.password", "The password of a PKCS#12 or JKS keystore."),
    text("ssl.key.password", "The password of a key in a JKS store or in PEM; defaults to ssl.keystore.password."),
    new("ssl.truststore.type", String, "PEM", STORE_TYPE),
    text("ssl.truststore.location", "The same as ringlog.tls.ca.file."),
    text("ssl.truststore.certificates", "The CAs that sign client certificates, as PEM text."),
    text("ssl.truststore.password", "The password of a PKCS#12 or JKS truststore."),
    new("ssl.client.auth", String, "none", "Whether clients must show a certificate. As in Kafka, a SASL_SSL listener takes it only with its listener prefix.")
        .one_of(CLIENT_AUTH),
    new("ssl.principal.mapping.rules", String, "DEFAULT", "Rules that turn a client certificate's subject into a user name."),
    new("ssl.enabled.protocols", List, "TLSv1.2,TLSv1.3", "The TLS versions. Those before TLSv1.2 are never used."),
    new("ssl.cipher.suites", List, "", "The cipher suites, by their IANA names; empty for the defaults."),
    // TLS between brokers, and the HTTP port.
    new("ringlog.peer.tls", String, "off", "Mutual TLS between brokers. It must be set if other hosts reach the peer port and their clients must log in. A running cluster moves through accept, dial and require, with a rolling restart for each.")
        .one_of(&["off", "accept", "dial", "require"]),
    text("ringlog.peer.tls.cert.file", "PEM file with this broker's certificate for its peers. It must name the node id."),
    text("ringlog.peer.tls.key.file", "PEM file with the private key of that certificate."),
    text("ringlog.peer.tls.ca.file", "PEM file with the CAs that sign brokers' certificates. Do not use the clients' CA."),
    text("ringlog.http.tls.cert.file", "PEM file with the certificate chain of the HTTP port, which then serves only HTTPS."),
    text("ringlog.http.tls.key.file", "PEM file with the private key of the HTTP port."),
    text("ringlog.http.tls.ca.file", "PEM file with the CAs that sign the certificates of HTTP clients."),
    new("ringlog.http.tls.client.auth", String, "none", "Whether HTTP clients must show a certificate.").one_of(CLIENT_AUTH),
    text("ringlog.http.token.file", "File with the bearer token that other hosts need to see topic, group and client names on the HTTP port, while ACLs are enforced."),
    new("ringlog.http.allow.anonymous", Boolean, "false", "Shows those names without a token."),
    // Logins.
    new("sasl.enabled.mechanisms", List, "SCRAM-SHA-256,SCRAM-SHA-512", "Any of SCRAM-SHA-256, SCRAM-SHA-512, PLAIN, OAUTHBEARER and GSSAPI. Kafka's default is GSSAPI."),
    text("sasl.jaas.config", "The user_NAME options of PlainLoginModule define users for PLAIN. Krb5LoginModule names the keyTab and principal for GSSAPI."),
    new("ringlog.sasl.plain.jaas.only", Boolean, "", "Whether PLAIN refuses SCRAM users, as in Kafka. By default it does if sasl.jaas.config lists users.").null(),
    new("ringlog.sasl.allow.plaintext", Boolean, "false", "Allows PLAIN and OAUTHBEARER without TLS, which exposes passwords and tokens to the network."),
    text("sasl.oauthbearer.jwks.endpoint.url", "The https:, http: or file: URL of the keys that sign tokens. Required for OAUTHBEARER."),
    new("sasl.oauthbearer.jwks.endpoint.refresh.ms", Long, "3600000", "Interval at which those keys are fetched again.")
        .unit(Milliseconds)
        .at_least(1),
    text("ringlog.oauth.jwks.ca.file", "PEM file with the CAs of that URL's server; defaults to the system's CAs."),
    text("sasl.oauthbearer.expected.issuer", "The issuer that a token must name. Required for OAUTHBEARER."),
    new("sasl.oauthbearer.expected.audience", List, "", "A token must name one of these audiences. Required for OAUTHBEARER.").null(),
    new("sasl.oauthbearer.allow.unverified.issuer", Boolean, "false", "Whether sasl.oauthbearer.expected.issuer may be unset. Tokens of any issuer are then accepted."),
    new("sasl.oauthbearer.allow.unverified.audience", Boolean, "false", "Whether sasl.oauthbearer.expected.audience may be unset. Tokens for any audience are then accepted."),
    new("sasl.oauthbearer.sub.claim.name", String, "sub", "The claim that holds the user name."),
    text("ringlog.oauth.groups.claim.name", "The claim that lists the user's groups, such as groups or realm_access.roles. Without it, every denial for a group applies to every token."),
    new("ringlog.oauth.groups.claim.optional", Boolean, "false", "Whether a token without that claim is in no group, and escapes denials for groups. Only for a provider that omits empty lists, and lets no client leave the claim out."),
    new("sasl.oauthbearer.clock.skew.seconds", Int, "30", "Tolerated difference between the clocks of the issuer and the broker.").at_least(0),
    new("connections.max.reauth.ms", Long, "0", "A SASL client must authenticate again within this time; 0 for never. A session always ends with its token.")
        .unit(Milliseconds)
        .at_least(0),
    new("connection.failed.authentication.delay.ms", Int, "100", "Delay of the response to a failed login.")
        .unit(Milliseconds)
        .at_least(0),
    new("ringlog.login.timeout.ms", Int, "10000", "How long the broker waits for a client during its TLS handshake and login, in total. Then it closes the connection.")
        .unit(Milliseconds)
        .at_least(1),
    new("ringlog.login.connections.max", Int, "1024", "Maximum number of connections that have not authenticated yet. Further ones wait, or replace one that has stalled.").at_least(1),
    text("ringlog.bootstrap.user.file", "File of NAME=PASSWORD lines: SCRAM users that are created once per cluster. Also --bootstrap-user-file."),
    // ACLs.
    new(ACL_MODE, String, "off", "With log, what the ACLs deny is allowed and audited. At runtime it is set only for the whole cluster, and needs Alter on the cluster.")
        .one_of(&["off", "log", "enforce"])
        .dynamic(),
    text("authorizer.class.name", "Kafka's StandardAuthorizer or AclAuthorizer makes enforce the default of ringlog.acl.mode."),
    text("super.users", "Users that ACLs do not restrict, separated by semicolons: User:admin;User:ops."),
    new("allow.everyone.if.no.acl.found", Boolean, "false", "Whether a resource without any ACL is open to all users."),
    new("ringlog.acl.allow.plaintext.peers", Boolean, "false", "Allows enforcing ACLs although the peer port accepts plaintext from other hosts, which bypasses them."),
    // Quotas.
    new("quota.window.num", Int, "11", "Number of samples over which byte rates and request time are averaged for quotas.").at_least(1),
    new("quota.window.size.seconds", Int, "1", "Length of one sample for quotas of byte rates and request time.").at_least(1),
    new("controller.quota.window.num", Int, "11", "Number of samples of controller_mutation_rate that a client may use at once.").at_least(1),
    new("controller.quota.window.size.seconds", Int, "1", "Length of one sample for controller_mutation_rate.").at_least(1),
    // The audit log.
    new("ringlog.audit.enable", String, "auto", "With auto, the audit log is written while a listener has SASL or asks for client certificates, or ACLs are not off.")
        .one_of(&["auto", "true", "false"]),
    new("ringlog.audit.file.bytes", Long, "8388608", "Size of one audit file.").unit(Bytes).at_least(4096),
    new("ringlog.audit.files", Int, "16", "Number of files that are kept of each series.").at_least(2),
    new("ringlog.audit.topics", List, "", "Topics whose reads, writes and searches the audit log records: names, or prefixes followed by *."),
];
