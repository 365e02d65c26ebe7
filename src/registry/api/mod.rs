//! Confluent's REST API, without the HTTP server: the routes and the permission that each needs.
//!
//! | file | what it does |
//! |---|---|
//! | `request` | parses the path, the query and the body |
//! | `access` | checks permissions, and limits what a response shows |
//! | `schemas` | lookups by id, and listings, which span subjects |
//! | `subjects` | the routes of one subject |
//! | `fuzz` | records and requests without brokers, for the fuzzer |

mod access;
pub mod fuzz;
mod request;
mod schemas;
mod subjects;

use std::cell::Cell;

use serde_json::{Value, json};

use crate::acl::Caller;
use crate::command::Command;
use crate::error::{Code, Error, Result};
use crate::record::{Setting, Version};
use crate::state::State;
use crate::store::{self, Store};
use crate::topic::CONFLUENT_GROUP;
use crate::{references, settings};
use request::Request;
use ringlog_machine::cluster::security::acl::Operation;
use ringlog_schema::Format;

/// A response with status 200.
pub struct Reply {
    pub body: String,
    /// Whether the request has changed the state.
    pub is_change: bool,
}

/// With this header set to `true`, a client declares that it accepts the fields on which Java clients up to 6.0 fail.
pub const NEW_FIELDS_HEADER: &str = "confluent-accept-unknown-properties";

/// Handles a request, and blocks. `target` is the path with the query.
pub fn handle(
    store: &Store,
    caller: &dyn Caller,
    method: &str,
    target: &str,
    body: &[u8],
    has_new_fields: bool,
) -> Result<Reply> {
    let request = Request::parse(target, body)?;
    let handler = Handler { store, caller, method, request, has_new_fields, is_change: Cell::new(false) };
    let body = match handler.route()? {
        // A bare schema, or a list that is already encoded.
        Value::String(text) => text,
        document => handler.encode(document),
    };
    Ok(Reply { body, is_change: handler.is_change.get() })
}

struct Handler<'a> {
    store: &'a Store,
    caller: &'a dyn Caller,
    method: &'a str,
    request: Request<'a>,
    has_new_fields: bool,
    is_change: Cell<bool>,
}

impl Handler<'_> {
    fn route(&self) -> Result<Value> {
        let path: Vec<_> = self.request.path.iter().map(String::as_str).collect();
        let subject = |name| self.request.subject(name);
        match (self.method, &path[..]) {
            ("GET" | "POST", [""]) => Ok(json!({})),
            ("GET", ["schemas", "types"]) => Ok(json!(["JSON", "PROTOBUF", "AVRO"])),
            ("GET", ["schemas", "ids", id, rest @ ..]) => schemas::by_id(self, id, rest),
            ("GET", ["schemas", "guids", guid, rest @ ..]) => schemas::by_guid(self, guid, rest),
            ("GET", ["schemas"]) => schemas::list(self),
            ("GET", ["subjects"]) => schemas::subjects(self),
            ("GET", ["contexts"]) => schemas::contexts(self),
            ("GET", ["v1", "metadata", "id"]) => {
                let clusters = json!({"kafka-cluster": self.store.cluster_id()?, "schema-registry-cluster": CONFLUENT_GROUP});
                Ok(json!({"id": "", "scope": {"path": [], "clusters": clusters}}))
            }
            ("GET", ["v1", "metadata", "version"]) => {
                let (version, commit) = store::version();
                Ok(json!({"version": version, "commitId": commit}))
            }
            (_, ["subjects", name, rest @ ..]) => subjects::route(self, &subject(name)?, rest),
            ("POST", ["compatibility", "subjects", name, "versions", rest @ ..]) if rest.len() <= 1 => self
                .through_alias(Operation::Read, &subject(name)?, &|subject| {
                    subjects::check(self, subject, rest.first().copied())
                }),
            (_, ["config"]) => self.setting(Setting::Config, subject("")?),
            (_, ["config", name]) => self.setting(Setting::Config, subject(name)?),
            (_, ["mode"]) => self.setting(Setting::Mode, subject("")?),
            (_, ["mode", name]) => self.setting(Setting::Mode, subject(name)?),
            (_, ["" | "schemas" | "subjects" | "contexts" | "compatibility", ..]) if self.method != "GET" => {
                Err(self.wrong_method())
            }
            _ => Err(no_route()),
        }
    }

    fn setting(&self, setting: Setting, scope: String) -> Result<Value> {
        if self.method == "GET" {
            return self.get_setting(setting, &scope);
        }
        self.require(Operation::Alter, &[&scope])?;
        self.write(match (self.method, setting) {
            ("DELETE", _) => {
                let previous = self.write(Command::Reset { scope: scope.clone(), setting })?;
                return Ok(if settings::is_global(&scope) || self.may_show(&[scope]) {
                    previous
                } else {
                    json!({})
                });
            }
            ("PUT", Setting::Config) => {
                let request = self.request.fields()?.into();
                if let Some(target) = settings::alias(&scope, &request) {
                    // An alias sends the changes of other users to its target.
                    self.require(Operation::Alter, &[target])?;
                }
                Command::SetConfig { scope, request }
            }
            ("PUT", Setting::Mode) => {
                let mode = settings::parse_mode(&Value::from(self.request.fields()?)["mode"])?;
                if mode == "IMPORT" {
                    // An import chooses ids, which all subjects share.
                    self.require(Operation::Alter, &[""])?;
                }
                Command::SetMode { scope, mode, is_forced: self.request.flag("force") }
            }
            _ => return Err(self.wrong_method()),
        })
    }

    fn get_setting(&self, setting: Setting, scope: &str) -> Result<Value> {
        if !settings::is_global(scope) {
            self.require(Operation::Read, &[scope])?;
        }
        let inherits =
            scope == self.request.context || scope.is_empty() || self.request.flag("defaultToGlobal");
        self.read(&|state| {
            if inherits || state.setting(setting, scope).is_some() {
                return Ok(settings::effective(state, setting, scope));
            }
            let code = if setting == Setting::Config { Code::NoSubjectConfig } else { Code::NoSubjectMode };
            Err(code.error(format!("Subject '{scope}' has no setting of its own; add defaultToGlobal=true")))
        })
    }

    /// Runs a request on the subject that `name` resolves to. The caller needs the permission on both.
    ///
    /// The alias is read from the known state, which saves a request to the brokers. `run` refreshes that state, and runs
    /// again if the alias was outdated. It has changed nothing then, because [`Command::Resolved`] is refused.
    fn through_alias(
        &self,
        operation: Operation,
        name: &str,
        run: &dyn Fn(&str) -> Result<Value>,
    ) -> Result<Value> {
        self.require(operation, &[name])?;
        let resolve = || settings::resolve(self.store.follower().state(), name);
        let attempt = |subject: &str| {
            if subject != name && !self.may(operation, &[subject])? {
                let _ = self.store.refresh();
                return Err(access::denied(operation, &format!("the target of the alias '{name}'")));
            }
            run(subject)
        };
        let subject = resolve();
        let result = attempt(&subject);
        let may_have_changed =
            self.is_change.get() || result.as_ref().is_err_and(|it| it.code == Code::Timeout);
        match resolve() {
            current if current != subject && !may_have_changed => attempt(&current),
            _ => result,
        }
    }

    /// Runs a query on the latest state.
    fn read<T>(&self, query: &dyn Fn(&State) -> Result<T>) -> Result<T> {
        self.store.refresh()?;
        self.read_cached(query)
    }

    /// A request that parses schemas gets a snapshot. Any other query locks the state.
    fn read_cached<T>(&self, query: &dyn Fn(&State) -> Result<T>) -> Result<T> {
        match self.method == "POST" || !self.request.text("format").is_empty() {
            true => query(self.store.snapshot().state()),
            false => query(self.store.follower().state()),
        }
    }

    fn write(&self, command: Command) -> Result<Value> {
        let (reply, is_change) = self.store.write(command)?;
        self.is_change.set(is_change);
        Ok(reply)
    }

    /// A version, with its schema in the requested format.
    fn show(&self, state: &State, version: &Version) -> Result<Value> {
        let mut document = version.to_response();
        if self.request.text("format") == "resolved" && !version.content.references.is_empty() {
            let message = "`format=resolved` is not supported; remove it, and fetch the schema's references";
            return Err(Code::NotPermitted.error(message));
        }
        if self.request.text("format") == "serialized" && version.content.format == Format::Protobuf {
            self.require_references(state, &version.subject, &version.content)?;
            document["schema"] = references::parse_version(state, version)?.serialized().into();
        }
        Ok(document)
    }

    fn encode(&self, mut document: Value) -> String {
        if let Some(fields) = document.as_object_mut().filter(|_| !self.has_new_fields) {
            fields.retain(|name, _| !["guid", "ts", "deleted"].contains(&name.as_str()));
        }
        document.to_string()
    }

    /// Whether `deleted` and `deletedOnly` select an item of a list.
    fn lists(&self, is_deleted: bool) -> bool {
        match self.request.flag("deletedOnly") {
            true => is_deleted,
            false => !is_deleted || self.request.flag("deleted"),
        }
    }

    fn wrong_method(&self) -> Error {
        Code::MethodNotAllowed.error(format!("This route does not accept {}", self.method))
    }
}

fn no_route() -> Error {
    Code::NoRoute.error("The registry has no such route")
}

fn no_schema() -> Error {
    Code::SchemaNotFound.error("Schema not found")
}
