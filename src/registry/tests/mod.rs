//! The pure parts together. `tests/it/registry` has the routes.

mod foreign;
mod simulation;

use serde_json::Value;

use crate::command::Command;
use crate::register::Candidate;

fn register(subject: &str, request: &Value) -> Command {
    Command::Register(Candidate::new(subject, request.as_object().unwrap().clone(), false).unwrap())
}
