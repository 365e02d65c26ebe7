//! The body of SearchRecords, and after a zero byte a value that its conditions are applied to.

use ringlog_machine::search::{Conditions, FieldCondition, Matcher, Operator, Outcome, Request};
use serde_json::{Value, json};

pub(super) fn run(input: &[u8]) -> bool {
    let mut parts = input.splitn(2, |byte| *byte == 0);
    let (body, value) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let Ok(request) = serde_json::from_slice::<Request>(body) else { return false };
    let encoded = serde_json::to_vec(&request).expect("a request is valid JSON");
    assert_eq!(serde_json::from_slice::<Request>(&encoded).ok().as_ref(), Some(&request));
    if outcome(&request.conditions, value).is_none() {
        return false;
    }
    // A field must be found where a parser of whole documents finds it.
    let document = serde_json::from_slice::<Value>(value).unwrap_or_default();
    for FieldCondition { pointer, .. } in request.conditions.fields {
        if let Some(found) = document.pointer(&pointer).filter(|it| it.is_string() || it.is_i64()) {
            let fields =
                vec![FieldCondition { pointer, operator: Operator::Equal, value: found.to_string() }];
            assert_eq!(outcome(&Conditions { fields, ..Conditions::default() }, value), Some(Outcome::Match));
        }
    }
    true
}

fn outcome(conditions: &Conditions, value: &[u8]) -> Option<Outcome> {
    let headers = std::iter::once((&b"h"[..], Some(value)));
    Matcher::new(conditions).ok().map(|matcher| matcher.test(1, Some(b"42"), Some(value), headers))
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let seed = |conditions: Value| {
        let request = json!({
            "topic": uuid::Uuid::from_u128(2), "partition": 0, "offsets": {"start": 0, "end": 9},
            "last_epoch": -1, "read_committed": true, "conditions": conditions, "matches_max": 1,
        });
        format!("{request}\0{}", r#"{"a":[1.50e1,{"b/":"r\u0065fund"}],"id":9007199254740993}"#).into_bytes()
    };
    vec![
        seed(
            json!({"key": "NDI=", "headers": [{"name": "h"}], "contains": ["id"], "since_ms": 0, "until_ms": 2}),
        ),
        seed(json!({"regexes": ["fund(ed)?|[0-9]{3}$"], "contains": ["ID"], "ignore_case": true})),
        seed(
            json!({"fields": [{"pointer": "/a/0", "value": "15"}, {"pointer": "/a/1/b~1", "value": "refund"}]}),
        ),
    ]
}
