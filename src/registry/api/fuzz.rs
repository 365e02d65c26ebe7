//! Parses records and requests for the fuzzer. The real routes need brokers.

use serde_json::Value;

use super::no_route;
use super::request::{Request, version_number};
use crate::command::Command;
use crate::error::Result;
use crate::record::Key;
use crate::register::Candidate;
use crate::settings::parse_mode;
use crate::state::State;

/// Each line is a record's key and value, or a request's target and body, with a tab between them. Returns whether all are
/// valid. Panics if a request writes a record that the registry cannot read.
pub fn exercise_history(lines: &str) -> bool {
    let (mut state, mut is_valid) = (State::default(), true);
    for line in lines.lines() {
        let (head, body) = line.split_once('\t').unwrap_or((line, ""));
        if let Some(key) = Key::decode(head.as_bytes()) {
            assert_eq!(Key::decode(&key.encode()), Some(key));
            let value = (!body.is_empty()).then(|| body.to_owned().into());
            state.apply(state.revision, 0, &(head.to_owned().into(), value));
        } else if let Ok(decision) = command(head, body).and_then(|command| command.decide(&state)) {
            for record in state.encode(&decision.changes) {
                state.apply(state.revision, 0, &record);
                assert!(Key::decode(&record.0).is_some() && state.check_complete().is_ok(), "{record:?}");
            }
        } else {
            is_valid = false;
        }
    }
    is_valid && state.check_complete().is_ok()
}

fn command(target: &str, body: &str) -> Result<Command> {
    let request = Request::parse(target, body.as_bytes())?;
    request.page([()]).map(drop)?;
    let [route, name, rest @ ..] = &request.path[..] else { return Err(no_route()) };
    let (subject, is_permanent) = (request.subject(name)?, request.flag("permanent"));
    Ok(match (route.as_str(), rest) {
        ("subjects", []) => Command::DeleteSubject { subject, is_permanent },
        ("subjects", [_]) => {
            Command::Register(Candidate::new(&subject, request.fields()?, request.flag("normalize"))?)
        }
        ("subjects", [_, number]) => {
            Command::DeleteVersion { subject, number: version_number(number)?, is_permanent }
        }
        ("config", []) => Command::SetConfig { scope: subject, request: request.fields()?.into() },
        ("mode", []) => {
            let mode = parse_mode(&Value::from(request.fields()?)["mode"])?;
            Command::SetMode { scope: subject, mode, is_forced: request.flag("force") }
        }
        _ => return Err(no_route()),
    })
}
