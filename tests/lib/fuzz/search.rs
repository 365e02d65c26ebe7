//! The body of SearchRecords or the text of `--field`, and after a zero byte a value that its conditions are applied to.

use ringlog_client::search::field;
use ringlog_machine::data_plane::search::{
    Conditions, Decimal, FieldCondition, Matcher, Operator, Outcome, Request,
};
use serde_json::{Value, json};

pub(super) fn run(input: &[u8]) -> bool {
    let mut parts = input.splitn(2, |byte| *byte == 0);
    let (body, value) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    let Ok(request) = serde_json::from_slice::<Request>(body) else {
        return str::from_utf8(body).is_ok_and(|text| run_field(text, value));
    };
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

fn run_field(text: &str, value: &[u8]) -> bool {
    let Ok(condition) = field::parse(text) else { return false };
    std::hint::black_box(field::doubt(&condition));
    compare_numbers(&condition.value, &String::from_utf8_lossy(value));
    // A JSON string contains its own text, however it is escaped.
    if let Ok(text) = serde_json::from_slice::<String>(value) {
        let conditions = Conditions { contains: vec![text], ..Conditions::default() };
        assert!(outcome(&conditions, value).is_none_or(|it| it == Outcome::Match));
    }
    outcome(&Conditions { fields: vec![condition], ..Conditions::default() }, value).is_some()
}

/// Rounding can make two numbers equal, but it cannot reverse their order.
fn compare_numbers(left: &str, right: &str) {
    let Some((a, b)) = Decimal::parse(left).zip(Decimal::parse(right)) else { return };
    let [x, y] = [left, right].map(|text| text.parse::<f64>().expect("a decimal is a number"));
    assert!(x == y || x.partial_cmp(&y) == Some(a.compare(&b)));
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
    let field = |text: &str, value: &str| format!("{text}\0{value}").into_bytes();
    vec![
        field(">=-1.50e3", "-01499.9"),
        field("!=a", r#""\u00fc\ud83d\ude00\/\\\n""#),
        field(r#"/"a=b"/* < 7"#, r#"{"a=b":["8",{"@type":"int","value":6}]}"#),
        field("/t>2026-01-31T12:00:00Z", r#"{"t":"2026-01-31T13:00:00.5+01:00"}"#),
        field("/t=2026-01-31T12:00:00", r#"{"t":"2026-01-31T12:00:00.000"}"#),
        field("/t>12:00:00.5", r#"{"t":"12:00:01"}"#),
        field("/a == 1", "\0\0\0\0\x01a"),
        seed(json!({"fields": [{"pointer": "/*/0", "operator": "less_or_equal", "value": "15"}]})),
        seed(
            json!({"key": "NDI=", "headers": [{"name": "h"}], "contains": ["id"], "since_ms": 0, "until_ms": 2}),
        ),
        seed(json!({"regexes": ["fund(ed)?|[0-9]{3}$"], "contains": ["ID"], "ignore_case": true})),
        seed(
            json!({"fields": [{"pointer": "/a/0", "value": "15"}, {"pointer": "/a/1/b~1", "value": "refund"}]}),
        ),
    ]
}
