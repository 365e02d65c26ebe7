//! Security and balance changes through one broker, which forwards them to a controller that may run another version.

use ringlog_machine::base::error::ErrorCode;
use ringlog_tests::broker::{Broker, eventually};
use ringlog_tests::client::Client;
use serde_json::{Value, json};

const DESCRIBE_BALANCE: i16 = 20_000;
const ALTER_BALANCE: i16 = 20_001;

/// Creates and deletes a user, an ACL and a quota. The broker must show each change as soon as it has acknowledged it.
pub fn change_security(broker: &Broker) {
    let cli = |line: &str| broker.cli(&line.split(' ').collect::<Vec<_>>()).done().out;
    for (kind, create, delete) in [
        ("user", "create bob --generate", "delete bob"),
        ("acl", "add --user bob --operation read --topic codecs", "remove --user bob --all"),
        ("quota", "set --user bob producer_byte_rate=1000", "unset --user bob"),
    ] {
        for (change, exists) in [(create, true), (delete, false)] {
            cli(&format!("{kind} {change}"));
            assert_eq!(
                cli(&format!("{kind} list --json")).contains("bob"),
                exists,
                "after `{kind} {change}`"
            );
        }
    }
}

/// Sends a balance change that is accepted, one that is refused, and a query. Returns the controller that responded.
pub fn change_balance(broker: &Broker) -> i32 {
    // This makes a record, but moves none of the replicas that the other checks compare.
    let same_factor = json!({ "set_replication_factor": { "topic": "codecs", "factor": 3 } });
    assert_eq!(call(broker, ALTER_BALANCE, &same_factor), json!({ "Ok": "done" }));
    let refused = call(broker, ALTER_BALANCE, &json!({ "recommission": { "node": 99 } }));
    assert_eq!(refused["Err"]["code"], ErrorCode::BROKER_ID_NOT_REGISTERED.0, "{refused}");
    let mut status = Value::Null;
    eventually("the balancer ends the change", || {
        status = call(broker, DESCRIBE_BALANCE, &json!({}))["Ok"]["status"].take();
        status["changing_factor"] == json!([])
    });
    status["controller"].as_i64().expect("the status names the controller") as i32
}

/// Calls a balancer API on this broker. The CLI would send the request straight to the controller.
fn call(broker: &Broker, key: i16, body: &Value) -> Value {
    // The version, the correlation id and the length of the client id are 0.
    let request = [&key.to_be_bytes()[..], &[0; 8], body.to_string().as_bytes()].concat();
    let frame = [&(request.len() as u32).to_be_bytes()[..], &request].concat();
    let (mut client, mut response) = (Client::connect(&broker.address), Value::Null);
    eventually("the controller responds", || {
        client.send_raw(&frame).expect("the broker is running");
        let frame = client.read_frame().expect("the broker responds");
        response = serde_json::from_slice(&frame[4..]).expect("the body is JSON");
        [ErrorCode::NOT_CONTROLLER, ErrorCode::REQUEST_TIMED_OUT]
            .iter()
            .all(|code| response["Err"]["code"] != code.0)
    });
    response
}
