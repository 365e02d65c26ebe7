//! Topics that other registries have written.

use serde_json::{Value, json};

use super::register;
use crate::command::Command;
use crate::error::{Code, Result};
use crate::inherited::problems;
use crate::record::Record;
use crate::state::State;

/// Each line has a key and, after a space, its value.
fn load(lines: &str) -> State {
    let mut state = State::default();
    for (offset, line) in (0..).zip(lines.trim().lines().map(str::trim)) {
        let mut parts = line.splitn(2, ' ').map(|part| part.to_owned().into());
        state.apply(offset, 0, &(parts.next().unwrap(), parts.next()));
    }
    state
}

fn run(state: &mut State, command: &Command) -> Result<(Value, Vec<Record>)> {
    let decision = command.decide(state)?;
    let records = state.encode(&decision.changes);
    records.iter().for_each(|record| state.apply(state.revision, 0, record));
    Ok((decision.reply, records))
}

fn delete(subject: &str, is_permanent: bool) -> Command {
    Command::DeleteVersion { subject: subject.to_owned(), number: 1, is_permanent }
}

#[test]
fn old_keys_load_and_get_their_own_tombstones() {
    let mut state = load(
        r#"{"magic":0,"keytype":"NOOP"}
        {"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"} {"subject":"a","version":1,"id":21,"schema":"\"int\""}
        {"subject":null,"magic":0,"keytype":"CONFIG"} {"compatibilityLevel":"NONE"}
        not-json"#,
    );
    let (reply, _) = run(&mut state, &register("a", &json!({"schema": "\"string\""}))).unwrap();
    assert_eq!([&reply["id"], &reply["version"]], [22, 2]);
    run(&mut state, &delete("a", false)).unwrap();
    let (_, records) = run(&mut state, &delete("a", true)).unwrap();
    assert_eq!(
        records[1..],
        [
            (r#"{"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"}"#.into(), None),
            (r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#.into(), None),
        ]
    );
}

#[test]
fn contexts_guids_metadata_and_rules_stay_intact() {
    let mut value = json!({
        "subject": ":.eu:a", "version": 1, "id": 7, "guid": "00000000-0000-0000-0000-000000000009", "md5": "x",
        "metadata": {"properties": {"owner": "me"}}, "ruleSet": {"domainRules": [{"name": "encrypt"}]},
        "schema": "\"int\"", "deleted": false,
    });
    let mut state = load(&format!(
        r#"{{"keytype":"CONTEXT","tenant":"default","context":".eu","magic":0}} {{"context":".eu"}}
        {{"keytype":"SCHEMA","subject":":.eu:a","version":1,"magic":1}} {value}"#
    ));
    let mut post = |subject, text| run(&mut state, &register(subject, &json!({"schema": text}))).unwrap().0;
    assert_eq!(post(":.eu:a", "\"int\"")["guid"], value["guid"]);
    let next = post(":.eu:a", "\"long\"");
    assert_eq!(
        [&next["id"], &next["metadata"], &next["ruleSet"]],
        [&json!(8), &value["metadata"], &value["ruleSet"]]
    );
    assert_eq!(post(":.eu:b", "\"int\"")["id"], 9, "the rules belong to the id");
    assert_eq!(post("a", "\"int\"")["id"], 1);
    let (_, records) = run(&mut state, &delete(":.eu:a", false)).unwrap();
    value["deleted"] = true.into();
    assert_eq!(records[0].1, Some(value.to_string().into()));
}

#[test]
fn a_subject_is_deleted_up_to_a_version_and_then_cleared() {
    let deleted = r#"
        {"keytype":"SCHEMA","subject":"a","version":1,"magic":1} {"id":1,"schema":"\"int\""}
        {"keytype":"SCHEMA","subject":"a","version":2,"magic":1} {"id":2,"schema":"\"long\""}
        {"keytype":"DELETE_SUBJECT","subject":"a","magic":0} {"subject":"a","version":1}
    "#;
    let flags = |lines: &str| load(lines).versions("a", true).map(|it| it.is_deleted).collect::<Vec<_>>();
    assert_eq!(flags(deleted), [true, false]);
    assert_eq!(
        flags(&format!(r#"{deleted}{{"keytype":"CLEAR_SUBJECT","subject":null,"magic":0}} {{}}"#)),
        [false]
    );
}

#[test]
fn what_cannot_be_honoured_blocks_new_versions_until_it_is_removed() {
    let command = register("a", &json!({"schema": "\"int\""}));
    for (key, value, code, cause) in [
        (
            r#"{"keytype":"SCHEMA","subject":"x","version":1}"#,
            r#"{"id":1,"schemaType":"XML"}"#,
            Code::Store,
            "offset 0",
        ),
        (
            r#"{"keytype":"CONFIG","subject":"a"}"#,
            r#"{"validateFields":true}"#,
            Code::NotPermitted,
            "validateFields",
        ),
    ] {
        let error = run(&mut load(&format!("{key} {value}")), &command).unwrap_err();
        assert!(error.code == code && error.message.contains(cause), "{error:?}");
        run(&mut load(&format!("{key} {value}\n{key}")), &command).unwrap();
    }
}

#[test]
fn the_report_names_what_cannot_be_served() {
    let schema = |subject, rest| {
        format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1}} {{"id":1,{rest}}}"#)
    };
    let int = |rest| schema("a", format!(r#""schema":"\"int\""{rest}"#));
    let served = r#"{"keytype":"NOOP"}
        {"keytype":"CONTEXT","context":".eu"} {}
        {"keytype":"ASSOC","resourceName":"gone"} {}
        {"keytype":"ASSOC","resourceName":"gone"}
        {"keytype":"MODE"} {"mode":"READONLY"}
        {"keytype":"CONFIG","subject":"b"} {"subject":"b","alias":"a","validateFields":false,"defaultRuleSet":{}}"#;
    assert_eq!(problems(&load(&format!("{served}\n{}", int("")))), [""; 0]);
    for (lines, expected) in [
        (schema("a", r#""schemaType":"XML""#.to_owned()), "offset 0 is invalid"),
        (r#"{"keytype":"ASSOC"} {}"#.to_owned(), "type ASSOC are ignored: 1"),
        (r#"{"keytype":"CONFIG"} {"validateFields":true}"#.to_owned(), "validateFields, which blocks"),
        (r#"{"keytype":"CONFIG"} {"compatibilityPolicy":"LENIENT"}"#.to_owned(), "Policy, which is ignored"),
        (
            r#"{"keytype":"MODE","subject":"a"} {"mode":"FORWARD"}"#.to_owned(),
            r#"'a' has the mode "FORWARD""#,
        ),
        (int(r#","references":[{"name":"n","subject":"lost","version":1}]"#), "'lost' not found"),
        (int(r#","metadata":{"properties":{"__enc__":"true"}}"#), "encrypted metadata"),
        (int(r#","ruleSet":{"domainRules":[{"type":"ENCRYPT"}]}"#), "key registry"),
        (format!("{}\n{}", int(""), schema("b", r#""schema":"\"long\"""#.to_owned())), "a schema of 'b'"),
    ] {
        let found = problems(&load(&lines));
        assert!(found.len() == 1 && found[0].contains(expected), "{expected}: {found:?}");
    }
}

#[test]
fn a_guid_is_the_one_that_confluent_returns_and_is_unique() {
    let mut state = State::default();
    let mut guid = |subject, request| run(&mut state, &register(subject, &request)).unwrap().0["guid"].take();
    let text = concat!(
        r#"{"type":"record","name":"TestRecord","namespace":"com.example","#,
        r#""fields":[{"name":"message","type":"string"},{"name":"timestamp","type":"long"}]}"#
    );
    assert_eq!(guid("a", json!({"schema": text})), "5c6c5f26-e876-e5ab-02b0-8d9bebbc90d7");
    let text = r#"{"type":"string","title":"x"}"#;
    assert_ne!(guid("b", json!({"schema": text})), guid("c", json!({"schema": text, "schemaType": "JSON"})));
}

#[test]
fn a_long_history_shares_one_budget() {
    let mut state = load(r#"{"keytype":"CONFIG"} {"compatibilityLevel":"BACKWARD_TRANSITIVE"}"#);
    let results = ["int", "long", "float", "double"].map(|name| {
        let mut command = register("a", &json!({"schema": json!(name).to_string()}));
        if let Command::Register(candidate) = &mut command {
            candidate.steps_max = 12;
        }
        run(&mut state, &command).err().map(|error| error.message.contains("more than 12 steps"))
    });
    assert_eq!(results, [None, None, None, Some(true)]);
}
