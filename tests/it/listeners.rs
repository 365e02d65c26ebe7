//! Named listeners, and the security settings of a running broker.

use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use kafka_protocol::messages::{DescribeConfigsRequest, IncrementalAlterConfigsRequest, MetadataRequest};
use ringlog_tests::broker::{Start, eventually, folder};
use ringlog_tests::client::Client;
use ringlog_tests::cluster::Cluster;
use ringlog_tests::requests::{Resource, record};

const MAP: &str = "listener.security.protocol.map";

/// The brokers that a Metadata response names, as `ID@HOST:PORT`.
fn brokers(address: &str) -> Vec<String> {
    let response = Client::connect(address).call(&MetadataRequest::default(), 12);
    let mut brokers: Vec<_> =
        response.brokers.iter().map(|b| format!("{}@{}:{}", b.node_id.0, b.host.as_str(), b.port)).collect();
    brokers.sort();
    brokers
}

/// Sets a setting of broker 1, and returns the error message if there is one.
fn set(client: &mut Client, name: &'static str, value: &'static str) -> Result<(), String> {
    let config = AlterableConfig::default().with_name(name.into()).with_value(Some(value.into()));
    let resource = AlterConfigsResource::default()
        .with_resource_type(Resource::Broker as i8)
        .with_resource_name("1".into())
        .with_configs(vec![config]);
    let result = client.call(&IncrementalAlterConfigsRequest::default().with_resources(vec![resource]), 1);
    let result = &result.responses[0];
    if result.error_code == 0 { Ok(()) } else { Err(result.error_message.as_deref().unwrap().to_owned()) }
}

#[test]
fn each_listener_has_its_own_address_and_connection_limit() {
    let data = folder();
    let broker = Start::new(data.path())
        .args(&["--listen", "inside://127.0.0.1:0", "--listen", "OUTSIDE://127.0.0.1:0"])
        .args(&["--advertise", "OUTSIDE://localhost:0"])
        .set(MAP, "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT")
        .ready();
    let (inside, outside) = (broker.listener("INSIDE"), broker.listener("OUTSIDE"));
    assert_eq!(inside, broker.address);
    let mut client = Client::connect(&outside);
    client.create_topic("t", 1, &[]);
    assert_eq!(client.produce("t", 0, record(b"one")), (0, 0));
    assert_eq!(brokers(&outside), [format!("1@{}", outside.replace("127.0.0.1", "localhost"))]);

    set(&mut client, "listener.name.outside.max.connections", "1").unwrap();
    assert!(Client::connect(&outside).is_closed());
    assert_eq!(brokers(&inside), [format!("1@{inside}")]);
    assert_eq!(broker.client().read_all("t", 0, 0).len(), 1);
    broker.stop();
}

#[test]
fn a_listener_is_added_by_a_rolling_restart() {
    let mut cluster = Cluster::start(2);
    let plaintext = [1, 2].map(|id| format!("{id}@{}", cluster.broker(id).address));
    cluster.configure(&["listeners=PLAINTEXT://{listen},NEW://127.0.0.1:0", &format!("{MAP}=NEW:PLAINTEXT")]);
    cluster.take(1).stop();
    cluster.start_again(&[1]);
    let new = cluster.broker(1).listener("NEW");
    eventually("both brokers serve", || brokers(&cluster.broker(1).address) == plaintext);
    eventually("only broker 1 has the new listener", || brokers(&new) == [format!("1@{new}")]);

    cluster.configure(&[]);
    cluster.take(2).stop();
    cluster.start_again(&[2]);
    cluster.broker(2).wait_stderr("a listener that this broker lacks", 1);
}

#[test]
fn clients_neither_read_secrets_nor_change_security_settings() {
    let data = folder();
    let jaas = "listener.name.sasl_plaintext.plain.sasl.jaas.config";
    let broker = Start::new(data.path())
        .args(&["--log", "debug"])
        .set("listeners", "PLAINTEXT://127.0.0.1:0,SASL_PLAINTEXT://127.0.0.1:0")
        .set("sasl.enabled.mechanisms", "PLAIN")
        .set("ringlog.sasl.allow.plaintext", true)
        .set(jaas, "org.apache.kafka.common.security.plain.PlainLoginModule required user_a=\"hunter2\";")
        .set("ssl.key.password", "hunter2")
        .ready();
    let mut client = broker.client();
    let resource = DescribeConfigsResource::default()
        .with_resource_type(Resource::Broker as i8)
        .with_resource_name("1".into())
        .with_configuration_keys(None);
    let request =
        DescribeConfigsRequest::default().with_resources(vec![resource]).with_include_synonyms(true);
    let configs = client.call(&request, 4).results.remove(0).configs;
    for name in [jaas, "ssl.key.password"] {
        let entry = configs.iter().find(|entry| &*entry.name == name).unwrap();
        assert!(entry.is_sensitive && entry.read_only && entry.value.is_none(), "{entry:?}");
        assert_eq!(entry.synonyms[0].value, None);
    }
    for name in [
        jaas,
        MAP,
        "listeners",
        "super.users",
        "ssl.client.auth",
        "listener.name.ssl.ssl.keystore.password",
        "sasl.oauthbearer.jwks.endpoint.url",
        "ringlog.bootstrap.user.file",
    ] {
        assert_eq!(
            set(&mut client, name, "hunter2"),
            Err(format!("Cannot update these configs dynamically: {name}"))
        );
    }
    assert!(set(&mut client, "ringlog.acl.mode", "log").unwrap_err().contains("cluster-wide"));
    assert!(!format!("{configs:?}{}", broker.stderr()).contains("hunter2"));
    broker.stop();
}

#[test]
fn acls_are_not_enforced_beside_an_open_peer_port() {
    let data = folder();
    let open =
        || Start::new(data.path()).args(&["--peer-listen", "0.0.0.0:0", "--peer-advertise", "localhost:0"]);
    // The settings are refused before any port is bound.
    let (_, errors) = open().set("ringlog.acl.mode", "enforce").refused();
    assert!(errors.contains("ringlog.peer.tls=require"), "{errors}");
    Start::new(data.path())
        .args(&["--peer-listen", "127.0.0.1:0"])
        .set("ringlog.acl.mode", "enforce")
        .ready()
        .stop();

    // The metadata now hold the mode. `127.1` is loopback too, but not in a form that counts as such.
    let (code, errors) = Start::new(data.path()).args(&["--peer-listen", "127.1:0"]).refused();
    assert!(code == Some(1) && errors.contains("ringlog.peer.tls=require"), "{errors}");
}

#[test]
fn logins_need_a_choice_for_an_open_peer_port() {
    let data = folder();
    // `127.1` is loopback, but not in a form that counts as such.
    let start =
        |listeners| Start::new(data.path()).args(&["--peer-listen", "127.1:0", "--listen", listeners]);
    for listeners in ["SASL_PLAINTEXT://127.1:0", "SASL_PLAINTEXT://127.1:0,PLAINTEXT://127.0.0.1:0"] {
        let (_, errors) = start(listeners).refused();
        assert!(errors.contains("set ringlog.peer.tls=require, or ringlog.peer.tls=off"), "{errors}");
    }
    start("SASL_PLAINTEXT://127.1:0").set("ringlog.peer.tls", "off").ready().stop();
    start("SASL_PLAINTEXT://127.1:0,PLAINTEXT://127.1:0").ready().stop();
}
