//! A token that does not state its groups cannot escape their denials.

use super::*;
use ringlog_tests::registry::Registry;
use serde_json::{Value, json};

const CLAIM: &str = "ringlog.oauth.groups.claim.name";
const REASON: &str = "the token does not state its groups";
const TOPICS: [&str; 5] = ["open", "direct", "by-role", "by-role-of-users", "granted"];

/// Alice may do everything, except what the group `guests` is denied. Only that group may use `granted`.
fn start(configure: impl FnOnce(Start) -> Start) -> Secured {
    let secured = Secured::start_with(&TOPICS, configure);
    for line in [
        "role create guests Group:guests",
        "role create people bob",
        "acl add --user alice --operation all --topic open --topic direct --topic by-role --topic by-role-of-users",
        "acl add --user alice --operation read,write --subject orders",
        "acl add --principal Group:guests --principal Role:guests --operation all --topic granted",
        "acl add --principal Group:guests --deny --operation all --topic direct",
        "acl add --principal Role:guests --deny --operation write --topic by-role --subject orders",
        "acl add --principal Role:people --deny --operation write --topic by-role-of-users",
    ] {
        secured.run(line);
    }
    secured
}

/// A token of Alice. `Value::Null` omits the claim.
fn token(secured: &Secured, groups: Value) -> String {
    let mut claims = Issuer::claims("alice", 600);
    if !groups.is_null() {
        claims["groups"] = groups;
    }
    secured.issuer.sign(&claims)
}

fn logged_in(secured: &Secured, groups: Value) -> Client {
    let mut client = Client::connect(&secured.broker.listener("USERS"));
    sasl::login(&mut client, "OAUTHBEARER", "", &token(secured, groups)).unwrap();
    client
}

fn denied(client: &mut Client) -> Vec<&'static str> {
    TOPICS.into_iter().filter(|name| client.produce(name, 0, record(b"x")).0 == TOPIC_DENIED).collect()
}

#[test]
fn a_token_without_the_claim_gets_the_denials_of_all_groups() {
    let secured = start(|start| start.set(CLAIM, "groups"));
    assert_eq!(denied(&mut secured.login("alice")), ["granted"]);
    // A re-authentication also revokes what the connection has been allowed before.
    let mut client = logged_in(&secured, json!([]));
    assert_eq!(denied(&mut client), ["granted"]);
    sasl::login(&mut client, "OAUTHBEARER", "", &token(&secured, Value::Null)).unwrap();
    assert_eq!(denied(&mut client), ["direct", "by-role", "granted"]);
    // The controller would carry this out.
    assert_eq!(client.delete_topic("direct"), TOPIC_DENIED);
}

#[test]
fn the_command_the_log_and_the_audit_log_say_why() {
    let (secured, files) = (start(|start| start.set(CLAIM, "groups")), folder());
    let (file, address) = (files.path().join("token"), secured.broker.listener("USERS"));
    let consume = |groups| {
        std::fs::write(&file, token(&secured, groups)).unwrap();
        let line =
            format!("consume direct -e -b {address} -X security.protocol=SASL_PLAINTEXT --sasl-token-file");
        let ran = ringlog_tests::cli::run(&Vec::from_iter(line.split(' ').chain(file.to_str())));
        assert!(ran.status == Some(1) && ran.err.contains("TOPIC_AUTHORIZATION_FAILED"), "{ran:?}");
        ran.err.matches(REASON).count()
    };
    assert_eq!(consume(json!(["guests"])), 0);
    assert!(!secured.broker.stderr().contains(REASON));
    assert_eq!(consume(Value::Null), 1);
    secured.broker.wait_stderr(REASON, 1);
    eventually("the denial is audited", || {
        crate::audit::lines(secured.data.path(), "access").iter().any(|line| {
            line["acl"]["principal"] == "Group:guests"
                && line["reason"].as_str().is_some_and(|it| it.contains(REASON))
        })
    });
}

#[test]
fn the_registry_applies_the_denials_and_says_why() {
    let secured = start(|start| start.set(CLAIM, "groups"));
    secured.run("acl add --user bob --operation all --topic _schemas --transactional-id _schemas --group *");
    let files = folder();
    let file = files.path().join("token");
    let mut claims = Issuer::claims("bob", 600);
    claims["groups"] = json!([]);
    std::fs::write(&file, secured.issuer.sign(&claims)).unwrap();
    let flags =
        ["--login", "-X", "security.protocol=SASL_PLAINTEXT", "--sasl-token-file", file.to_str().unwrap()];
    let registry = Registry::start(&secured.broker.listener("USERS"), &flags);
    let register = |groups| {
        let header = format!("authorization: Bearer {}", token(&secured, groups));
        registry.call_with("POST /subjects/orders/versions", &[&header], &json!({ "schema": "\"int\"" }))
    };
    let refusal = register(Value::Null);
    assert!(
        refusal["error_code"] == 40301 && refusal["message"].as_str().unwrap().contains(REASON),
        "{refusal}"
    );
    assert_eq!(register(json!([]))["id"], 1);
}

#[test]
fn no_token_states_its_groups_to_a_broker_that_reads_no_claim() {
    let secured = start(|start| start);
    assert_eq!(denied(&mut logged_in(&secured, json!(["guests"]))), ["direct", "by-role", "granted"]);
    assert_eq!(denied(&mut secured.login("alice")), ["granted"]);
    for topic in ["direct", "granted"] {
        let line = format!(
            "acl list --effective --json --user alice --member-of eng --member-of guests --operation write --topic {topic}"
        );
        assert_eq!(secured.run(&line).json()["decisions"][0]["allowed"], false, "{topic}");
    }
}

#[test]
fn an_operator_can_state_that_the_provider_omits_empty_lists() {
    let secured = start(|start| start.set(CLAIM, "groups").set("ringlog.oauth.groups.claim.optional", true));
    assert_eq!(denied(&mut logged_in(&secured, Value::Null)), ["granted"]);
    assert_eq!(denied(&mut logged_in(&secured, json!(["guests"]))), ["direct", "by-role"]);
}

#[test]
fn a_string_is_split_at_commas_unless_it_is_an_ldap_name() {
    let mut secured = start(|start| start.set(CLAIM, "groups"));
    assert_eq!(secured.create(Permission::Deny, "Group:CN=ops,O=a", Write, on_topic("open")), 0);
    assert_eq!(denied(&mut logged_in(&secured, json!("eng, guests"))), ["direct", "by-role"]);
    assert_eq!(denied(&mut logged_in(&secured, json!("CN=ops,O=a"))), ["open", "granted"]);
    assert_eq!(denied(&mut logged_in(&secured, json!(["eng,guests"]))), ["granted"]);
}
