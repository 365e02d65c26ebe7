//! Compatibility levels and modes. A subject inherits each field from its context, and then from the registry.

use serde_json::{Map, Value, json};

use crate::command::Decision;
use crate::error::{Code, Result};
use crate::record::{Key, Setting};
use crate::state::{State, no_subject};
use crate::subject;

pub(crate) const LEVEL: &str = "compatibilityLevel";
const LEVELS: [&str; 7] =
    ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"];
const MODES: [&str; 4] = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];
/// Confluent's settings that change what a registration stores. Ignoring one could drop an encryption rule.
const UNSUPPORTED: [&str; 6] = [
    "alias",
    "compatibilityGroup",
    "defaultMetadata",
    "overrideMetadata",
    "defaultRuleSet",
    "overrideRuleSet",
];
/// Where Confluent's registry keeps the defaults of all contexts.
const GLOBAL_CONTEXT: &str = ":.__GLOBAL:";

/// The fields in effect.
pub(crate) fn effective(state: &State, setting: Setting, scope: &str) -> Value {
    let mut fields = match setting {
        Setting::Config => json!({LEVEL: "BACKWARD"}),
        Setting::Mode => json!({"mode": "READWRITE"}),
    };
    for scope in [GLOBAL_CONTEXT, "", subject::context(scope), scope] {
        for (name, value) in state.setting(setting, scope).and_then(Value::as_object).into_iter().flatten() {
            fields[name] = value.clone();
        }
        if fields["mode"] == "READONLY_OVERRIDE" {
            break;
        }
    }
    fields
}

pub(crate) fn is_importing(state: &State, scope: &str) -> bool {
    effective(state, Setting::Mode, scope)["mode"] == "IMPORT"
}

pub(crate) fn check_writable(state: &State, scope: &str) -> Result<()> {
    match effective(state, Setting::Mode, scope)["mode"].as_str().unwrap_or_default() {
        "READWRITE" | "IMPORT" => Ok(()),
        mode => Err(Code::NotPermitted.error(format!("The mode is {mode}; change it with PUT /mode"))),
    }
}

pub(crate) fn check_supported(config: &Value) -> Result<()> {
    let Some(name) = UNSUPPORTED.iter().find(|name| !config[**name].is_null()) else { return Ok(()) };
    Err(Code::NotPermitted.error(format!("The setting {name} is not supported; remove it from the config")))
}

fn one_of(names: &[&'static str], value: &Value, code: Code, field: &str) -> Result<&'static str> {
    let found = names.iter().find(|name| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(name)));
    found.copied().ok_or_else(|| code.error(format!("`{field}` must be one of {}", names.join(", "))))
}

pub(crate) fn parse_mode(value: &Value) -> Result<&'static str> {
    one_of(&MODES, value, Code::InvalidMode, "mode")
}

/// Fields that the request leaves out keep their values.
pub(crate) fn set_config(state: &State, scope: &str, request: &Value) -> Result<Decision> {
    check_writable(state, scope)?;
    check_supported(request)?;
    let mut stored = state.setting(Setting::Config, scope).cloned().unwrap_or_default();
    let mut reply = Map::new();
    if let Some(normalize) = request["normalize"].as_bool() {
        stored["normalize"] = normalize.into();
        reply.insert("normalize".to_owned(), normalize.into());
    }
    if reply.is_empty() || !request["compatibility"].is_null() {
        let level = one_of(&LEVELS, &request["compatibility"], Code::InvalidConfig, "compatibility")?;
        stored[LEVEL] = level.into();
        reply.insert("compatibility".to_owned(), level.into());
    }
    Ok(store(Setting::Config, scope, Some(stored), reply.into()))
}

pub(crate) fn set_mode(state: &State, scope: &str, mode: &str, is_forced: bool) -> Result<Decision> {
    let starts_import = mode == "IMPORT" && !is_importing(state, scope);
    if starts_import && !is_forced && state.in_scope(scope).any(|it| !it.is_deleted) {
        return Err(Code::NotPermitted.error("Schemas exist already; add force=true to import beside them"));
    }
    Ok(store(Setting::Mode, scope, Some(json!({"mode": mode})), json!({"mode": mode})))
}

/// The reply has the previous value.
pub(crate) fn reset(state: &State, setting: Setting, scope: &str) -> Result<Decision> {
    if setting == Setting::Config {
        check_writable(state, scope)?;
    }
    let reply = effective(state, setting, scope);
    match state.setting(setting, scope) {
        Some(_) => Ok(store(setting, scope, None, reply)),
        None if scope.is_empty() => Ok(Decision { changes: Vec::new(), reply }),
        None => Err(no_subject(scope)),
    }
}

fn store(setting: Setting, scope: &str, value: Option<Value>, reply: Value) -> Decision {
    Decision { changes: vec![(Key::Setting(setting, scope.to_owned()), value)], reply }
}
