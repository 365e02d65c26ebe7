//! The properties files that `ringlog tls init` writes. Those for clients also work with Kafka's tools.

use super::{ADMIN, DEFAULT_PORT, Node};
use std::net::IpAddr;
use std::path::Path;

/// A path as the value of a property. Java reads the file as Latin-1, so other characters are escaped.
fn value(path: &Path) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') if byte != b'\\' => char::from(byte).to_string(),
        _ => format!("\\u{unit:04x}"),
    };
    path.to_string_lossy().encode_utf16().map(escape).collect()
}

/// The ids and peer addresses of a list of voters.
pub(super) fn parse_voters(voters: &str) -> impl Iterator<Item = (&str, &str)> {
    voters.split(',').filter_map(|voter| voter.split_once('@'))
}

/// The settings of a broker whose files are in `directory`. It founds the cluster if it is one of `voters`, and else joins it.
pub(super) fn broker(node: &Node, voters: &str, directory: &Path) -> String {
    let Node { id, host, port, names } = node;
    let is_local = host == "localhost" || names[0].parse().is_ok_and(|address: IpAddr| address.is_loopback());
    let bind = match host.as_str() {
        "localhost" => "127.0.0.1",
        _ if is_local => host,
        _ if host.starts_with('[') => "[::]",
        _ => "0.0.0.0",
    };
    let is_founder = parse_voters(voters).any(|(voter, _)| voter == id.to_string());
    let membership = match is_founder {
        true => format!("ringlog.voters={voters}"),
        false => {
            let addresses: Vec<&str> = parse_voters(voters).map(|(_, address)| address).collect();
            format!("ringlog.join={}", addresses.join(","))
        }
    };
    let file = |name: &str| value(&directory.join(name));
    let mut peers = format!(
        "ringlog.peer.listen={bind}:{}\nringlog.peer.advertise={}\n{membership}\nringlog.peer.tls=require\n\
         ringlog.peer.tls.cert.file={}\nringlog.peer.tls.key.file={}\nringlog.peer.tls.ca.file={}\n",
        port + 1,
        node.peer_address(),
        file("peer.pem"),
        file("peer.key"),
        file("peer-ca.pem"),
    );
    if is_local && is_founder && parse_voters(voters).count() == 1 {
        let lines: String = peers.lines().map(|line| format!("#{line}\n")).collect();
        peers = format!("# Enable these before another broker joins.\n{lines}");
    }
    // Several brokers on one host cannot share the default.
    let http =
        if *port == DEFAULT_PORT { String::new() } else { format!("ringlog.http=127.0.0.1:{}\n", port + 2) };
    format!(
        "node.id={id}\nlisteners=SASL_SSL://{bind}:{port}\nadvertised.listeners=SASL_SSL://{host}:{port}\n{http}\n\
         ringlog.tls.cert.file={}\nringlog.tls.key.file={}\n\n\
         # For client certificates: enable these, and add an SSL:// listener.\n\
         #ssl.client.auth=required\n#ringlog.tls.ca.file={}\n#ssl.principal.mapping.rules=RULE:^CN=([^,]+)$/$1/\n\n\
         sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512\nringlog.acl.mode=enforce\nsuper.users=User:{ADMIN}\n\
         ringlog.bootstrap.user.file={}\n\n{peers}",
        file("server.pem"),
        file("server.key"),
        file("ca.pem"),
        file("users"),
    )
}

/// The settings with which the first admin logs in to the voters.
pub(super) fn admin(voters: &str, ca: &Path, password: &str) -> String {
    let client_address = |(_, peer_address): (&str, &str)| {
        let (host, port) = peer_address.rsplit_once(':')?;
        Some(format!("{host}:{}", port.parse::<u16>().ok()?.checked_sub(1)?))
    };
    let servers: Vec<String> = parse_voters(voters).filter_map(client_address).collect();
    format!(
        "bootstrap.servers={}\nsecurity.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-256\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
         username=\"{ADMIN}\" password=\"{password}\";\nssl.truststore.type=PEM\nssl.truststore.location={}\n",
        servers.join(","),
        value(ca),
    )
}

/// The settings of a client with a certificate.
pub(super) fn client(ca: &Path, key_store: &Path) -> String {
    format!(
        "security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n\
         ssl.keystore.type=PEM\nssl.keystore.location={}\n",
        value(ca),
        value(key_store),
    )
}
