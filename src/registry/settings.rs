//! Configs and modes. A subject inherits each field but its alias from its context, and then from the registry.

use serde_json::{Map, Value, json};

use crate::command::Decision;
use crate::error::{Code, Result};
use crate::record::{Key, Setting};
use crate::state::{State, no_subject};
use crate::{contract, subject};

pub(crate) const LEVEL: &str = "compatibilityLevel";
const LEVELS: [&str; 7] =
    ["NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"];
const MODES: [&str; 4] = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"];
/// Confluent's additional checks of a new version. They can only be turned off.
const MISSING_CHECKS: [&str; 2] = ["validateFields", "validateRules"];
/// Confluent's registry keeps the defaults of all contexts in the first. The second overrides it.
const GLOBAL_SCOPES: [&str; 2] = [":.__GLOBAL:", ""];

/// Whether all subjects inherit the settings of this scope.
pub(crate) fn is_global(scope: &str) -> bool {
    GLOBAL_SCOPES.contains(&scope)
}

/// The fields in effect.
pub(crate) fn effective(state: &State, setting: Setting, scope: &str) -> Value {
    let mut fields = match setting {
        Setting::Config => json!({LEVEL: "BACKWARD"}),
        Setting::Mode => json!({"mode": "READWRITE"}),
    };
    for scope in GLOBAL_SCOPES.into_iter().chain([subject::context(scope), scope]) {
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

/// The subject that a request for `name` means. An alias of an alias is not followed.
pub(crate) fn resolve(state: &State, name: &str) -> String {
    let alias = state.setting(Setting::Config, name).and_then(|config| alias(name, config));
    alias.unwrap_or_else(|| name.to_owned())
}

/// The subject that a config makes `name` an alias of.
pub(crate) fn alias(name: &str, config: &Value) -> Option<String> {
    let (context, own) = subject::split(name);
    let target = config["alias"].as_str().filter(|it| !it.is_empty() && !own.is_empty())?;
    Some(subject::qualify(context, target))
}

/// Clients send `null`, `false` or an empty value for a field that they do not use.
pub(crate) fn is_set(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => false,
        Value::String(text) => !text.is_empty(),
        Value::Array(items) => !items.is_empty(),
        _ => true,
    }
}

/// Fails if the config demands a check of new versions that this registry lacks.
pub(crate) fn check_supported(config: &Value) -> Result<()> {
    let Some(name) = MISSING_CHECKS.iter().find(|name| config[**name] == true) else { return Ok(()) };
    Err(Code::NotPermitted
        .error(format!("The setting {name} is not supported; set it to false in the config")))
}

/// Describes each field of a stored config that a request could not set.
pub(crate) fn unsupported(config: &Value) -> Vec<String> {
    let fields = config.as_object().into_iter().flatten();
    let refused = fields.filter(|(name, value)| parse_field(name, value).is_err());
    refused
        .map(|(name, _)| match MISSING_CHECKS.contains(&name.as_str()) {
            true => format!("the unsupported setting {name}, which blocks new versions until it is false"),
            false => format!("the unsupported setting {name}, which is ignored"),
        })
        .collect()
}

/// Returns the value to store.
fn parse_field(name: &str, value: &Value) -> Result<Value> {
    let (is_valid, expected) = match name {
        _ if value.is_null() => return Ok(Value::Null),
        LEVEL => return Ok(one_of(&LEVELS, value, Code::InvalidConfig, "compatibility")?.into()),
        "normalize" => (value.is_boolean(), "true or false"),
        "alias" | "compatibilityGroup" => {
            (value.as_str().is_some_and(|it| subject::check(it).is_ok()), "a short string")
        }
        _ if contract::SETTINGS.contains(&name) => {
            contract::check_size(&[value])?;
            (value.is_object(), "an object")
        }
        _ if MISSING_CHECKS.contains(&name) && *value == false => return Ok(false.into()),
        _ => {
            let message = format!("The setting {name:.100} is not supported; remove it from the request");
            return Err(Code::NotPermitted.error(message));
        }
    };
    is_valid
        .then(|| value.clone())
        .ok_or_else(|| Code::InvalidConfig.error(format!("`{name}` must be {expected}")))
}

fn one_of(names: &[&'static str], value: &Value, code: Code, field: &str) -> Result<&'static str> {
    let found = names.iter().find(|name| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(name)));
    found.copied().ok_or_else(|| code.error(format!("`{field}` must be one of {}", names.join(", "))))
}

pub(crate) fn parse_mode(value: &Value) -> Result<&'static str> {
    one_of(&MODES, value, Code::InvalidMode, "mode")
}

/// Fields that the request leaves out keep their values, and `null` removes one.
pub(crate) fn set_config(state: &State, scope: &str, request: &Value) -> Result<Decision> {
    check_writable(state, scope)?;
    let mut fields = request.as_object().cloned().unwrap_or_default();
    // A request has another name for the level than the topic and the response to GET.
    if let Some(level) = fields.remove("compatibility") {
        fields.insert(LEVEL.to_owned(), level);
    }
    if fields.is_empty() {
        return Err(Code::InvalidConfig.error("The request needs a setting, such as `compatibility`"));
    }
    if is_set(&request["alias"]) && subject::split(scope).1.is_empty() {
        return Err(Code::InvalidConfig.error("Only a subject can be an alias; use PUT /config/SUBJECT"));
    }
    let mut stored =
        state.setting(Setting::Config, scope).and_then(Value::as_object).cloned().unwrap_or_default();
    let mut reply = Map::new();
    for (name, value) in fields {
        match parse_field(&name, &value)? {
            Value::Null => _ = stored.remove(&name),
            value => {
                reply.insert(if name == LEVEL { "compatibility" } else { &name }.to_owned(), value.clone());
                stored.insert(name, value);
            }
        }
    }
    Ok(store(Setting::Config, scope, (!stored.is_empty()).then(|| stored.into()), reply.into()))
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
