//! The formats and their errors.

use super::model::{Declared, Kind};
use super::read::Reader;
use super::write;

fn read(files: &[&str], pruned: &[Kind]) -> Reader {
    let mut reader = Reader::default();
    files.iter().zip(["a", "b"]).for_each(|(text, name)| reader.file(name, text));
    reader.finish(pruned);
    reader
}

#[track_caller]
pub(super) fn declared(text: &str) -> Declared {
    let reader = read(&[text], &[]);
    assert_eq!(reader.errors, [], "{text}");
    reader.declared
}

fn manual_example() -> &'static str {
    let page = include_str!("../../../docs/operating/declared.md");
    page.split_once("```yaml\n").unwrap().1.split_once("```").unwrap().0
}

#[test]
fn an_export_reads_back_as_the_same_state() {
    let odd = r#"
topics: [{name: "null", settings: {a: "", b: "~", c: " x: #y", d: "\"\\\n\u00a0\ufffd\u007f\U0001f600é"}}, {name: 1e3}]
acls:
  - {principal: "User:CN=a, O=b", resource: subject, name: "*", operations: [all, read], permission: deny}
  - {principal: "User:*", resource: topic, name: ":subject:*", operations: [read], host: "::1"}
  - {principal: User:a, resource: cluster, operations: [describe-configs]}
quotas:
  - {default_user: true, client_id: <default>, request_percentage: 12.5}
  - {user: "User:User:a", consumer_byte_rate: 1}
  - {ip: "::1", connection_creation_rate: 3}
  - {user: "*", producer_byte_rate: 1e30, request_percentage: 0.30000000000000004, controller_mutation_rate: 1e-9}
"#;
    let long_key = format!("topics: [{{name: t, settings: {{{}: 1}}}}]", "k".repeat(1024));
    for text in [manual_example(), odd, "topics: []", &long_key] {
        assert!(super::parse_declared(text));
        let state = declared(text).state;
        let (yaml, json) = (write::yaml(&state, &Kind::SECTIONS), write::json(&state, &Kind::SECTIONS));
        for written in [
            &yaml,
            &yaml.replace('\n', "\r\n"),
            &ringlog_machine::base::escape::json(&json.to_string()).into_owned(),
        ] {
            assert_eq!(declared(written).state, state, "{written}");
        }
        yaml_serde::from_str::<yaml_serde::Value>(&yaml).unwrap();
    }
}

#[test]
fn scalars_stay_as_written() {
    let state = declared("settings: {a: no, b: 1e3, c: 010, d: 1.10, e: [x, y], f: !!str null}").state;
    assert_eq!(Vec::from_iter(state.settings.values()), ["no", "1e3", "010", "1.10", "x,y", "null"]);
    assert!(
        write::yaml(&state, &[Kind::Settings])
            .contains("a: \"no\"\n  b: \"1e3\"\n  c: \"010\"\n  d: \"1.10\"")
    );
}

#[test]
fn anchors_merge_keys_and_documents_work() {
    let text = "topics:\n- &t {name: a, partitions: 2}\n- {name: b, <<: *t}\n---\n---\ntopics: [{name: c}]";
    let topics = declared(text).state.topics;
    assert_eq!(Vec::from_iter(topics.values().map(|it| it.partitions)), [Some(2), Some(2), None]);
}

#[test]
fn an_error_names_its_file_and_line() {
    let levels = (1..12).map(|n| format!("l{n}: &l{n} [{}]\n", format!("*l{},", n - 1).repeat(9)));
    let aliases = format!("l0: &l0 x\n{}", levels.collect::<String>());
    let acl = "acls:\n- principal: User:a\n  resource: topic\n";
    let strimzi = "apiVersion: kafka.strimzi.io/v1\nkind: KafkaTopic\nmetadata:\n  name: a\n";
    for (text, expected) in [
        ("topics:\n- name: a\n  name: b", "a:3: the key `name` appears twice"),
        ("topics:\n- name: a\n  partition: 1", "a:3: unknown key `partition`"),
        ("topics:\n- name: a\n  partitions: 1.5", "a:3: expected a whole number"),
        ("topics:\n- name: a\n  partitions:\n\n- name: b", "a:3: the value is missing"),
        ("topics:\n- name: a b", "a:2: "),
        ("topics:\n\t- name: a", "a:2: invalid YAML"),
        ("topics: []\n\0acls: []", "a:2: the line has a control character"),
        ("topics:\nacls: []", "a:1: expected a list"),
        ("topic: []", "a:1: unknown key `topic`"),
        ("topics: [{name: !env A}]", "a:1: the tag !env"),
        ("topics: &a [*a]", "a:1: an alias is inside"),
        ("roles:\n- name: r\n  members:\n  - User:a\n    User:b", "a:4: the value continues"),
        ("quotas:\n- producer_byte_rate: 1", "a:2: add user"),
        ("quotas:\n- {user: , client_id: c}", "a:2: the value is missing"),
        ("# nothing", "the input declares nothing"),
        (&format!("{acl}  name: *\n"), "a:4: invalid YAML"),
        (&format!("{acl}  name: “a”\n"), "a:4: the text has a typographic quote"),
        (&format!("# \u{fffd}\n{acl}  name: a\u{fffd}\n"), "a:5: invalid UTF-8"),
        (&format!("{acl}  name: a\n  operations: []"), "a:2: the ACL has no operation"),
        (&format!("{acl}  operations: [read]"), "a:2: the key `name` is missing"),
        (&format!("{strimzi}spec:\n  replica: 1"), "a:6: unknown key `replica`"),
        (&format!("{strimzi}  annotations: {{strimzi.io/managed: 'false'}}"), "a:5: strimzi.io/managed"),
        (&format!("{strimzi}spec:\n  config:\n    retention.ms:"), "a:7: the value is missing"),
        (&format!("{strimzi}apiVersion: v1\nkind: Secret"), "a:5: the key `apiVersion` appears twice"),
        (&strimzi.replace("KafkaTopic", "KafkaTopics"), "a:2: unknown kind"),
        (&aliases, "a:8: the aliases expand"),
        (&"[".repeat(100), "a:1: "),
    ] {
        let errors = read(&[text], &[]).errors;
        assert!(errors.len() == 1 && errors[0].to_string().starts_with(expected), "{text}: {errors:?}");
    }
    let errors = read(&["topics: [{name: t}]", "topics:\n- name: t"], &[]).errors;
    assert_eq!(errors[0].to_string(), "b:2: topic `t` is already declared at a:1; remove one");
}

#[test]
fn pruning_needs_the_section_and_no_empty_file() {
    let error = |files: &[&str]| read(files, &[Kind::Topics]).errors.first().map(|it| it.text.clone());
    assert!(error(&["topics: []", ""]).unwrap().starts_with("b is empty"));
    assert!(error(&["acls: []"]).unwrap().contains("`topics: []`"));
    assert_eq!(error(&["topics: []"]), None);
}

#[test]
fn strimzi_resources_mean_the_same_as_ours() {
    let strimzi = "
apiVersion: v1
kind: List
items:
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaTopic
    metadata: {name: a, labels: {strimzi.io/cluster: c}}
    spec: {topicName: A_1, partitions: 2, replicas: 3, config: {retention.ms: 7}}
  - apiVersion: kafka.strimzi.io/v1beta2
    kind: KafkaUser
    metadata: {name: u}
    spec:
      authentication: {type: tls}
      quotas: {producerByteRate: 1024}
      authorization:
        type: simple
        acls:
          - {resource: {type: transactionalId, name: t, patternType: prefix}, operations: [Write, Describe]}
          - {resource: {type: cluster}, operation: AlterConfigs, type: deny, host: 10.0.0.1}
  - {apiVersion: v1, kind: Secret}
";
    let ours = "
topics: [{name: A_1, partitions: 2, replication_factor: 3, settings: {retention.ms: 7}}]
quotas: [{user: CN=u, producer_byte_rate: 1KiB}]
acls:
  - {principal: User:CN=u, resource: transactional-id, name: t, pattern: prefixed, operations: [write, describe]}
  - {principal: User:CN=u, resource: cluster, operations: [alter-configs], permission: deny, host: 10.0.0.1}
";
    assert_eq!(declared(strimzi).state, declared(ours).state);
    let lines = read(&[strimzi], &[]).warnings.into_iter().map(|it| it.place.unwrap().line);
    assert_eq!(Vec::from_iter(lines), [13, 20]);
}
