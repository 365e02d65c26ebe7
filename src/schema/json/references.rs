//! Resolves `$ref` among a schema and its registered references. A URI is only a name here: nothing is fetched.

use std::collections::HashMap;
use std::rc::Rc;

use serde_json::Value;

use crate::{NAME_BYTES_MAX, check_size};

/// A document, or a part of one with its own `$id`.
#[derive(Clone)]
struct Resource<'a> {
    uri: Rc<str>,
    root: &'a Value,
    /// Drafts before 2019-09 ignore the keywords beside a `$ref`.
    applies_siblings: bool,
}

#[derive(Default)]
pub(super) struct Index<'a> {
    by_uri: HashMap<String, &'a Value>,
    /// By the root of their resource, and their name.
    anchors: HashMap<(*const Value, &'a str), &'a Value>,
    /// The resource around each schema that has a reference.
    owners: HashMap<*const Value, Resource<'a>>,
}

impl<'a> Index<'a> {
    pub(super) fn add(&mut self, name: &str, root: &'a Value) -> Result<(), String> {
        check_size("the name of a reference", name.len(), NAME_BYTES_MAX)?;
        let applies_siblings = root["$schema"].as_str().is_some_and(|draft| draft.contains("/draft/20"));
        let uri = join("", name);
        self.visit(root, &Resource { uri: uri.as_str().into(), root, applies_siblings })?;
        self.by_uri.insert(uri, root);
        Ok(())
    }

    pub(super) fn applies_siblings(&self, schema: &Value) -> bool {
        self.owners.get(&std::ptr::from_ref(schema)).is_none_or(|owner| owner.applies_siblings)
    }

    /// What the reference in `schema` points to.
    pub(super) fn target(&self, schema: &Value) -> Option<&'a Value> {
        let (reference, owner) =
            (reference(schema)?.as_str()?, self.owners.get(&std::ptr::from_ref(schema))?);
        let (uri, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let find = |base| self.by_uri.get(&join(base, uri)).copied();
        let root = if uri.is_empty() { owner.root } else { find(&owner.uri).or_else(|| find(""))? };
        let anchor = self.anchors.get(&(std::ptr::from_ref(root), fragment)).copied();
        root.pointer(&percent_decode(fragment).unwrap_or_else(|| fragment.to_owned())).or(anchor)
    }

    fn visit(&mut self, value: &'a Value, outer: &Resource<'a>) -> Result<(), String> {
        let members = match value {
            Value::Object(members) => members,
            Value::Array(items) => return items.iter().try_for_each(|item| self.visit(item, outer)),
            _ => return Ok(()),
        };
        let is_draft_4 = || {
            outer.root["$schema"].as_str().is_some_and(|it| it.get(..40).unwrap_or(it).contains("draft-04"))
        };
        let id = value["$id"].as_str().or(value["id"].as_str().filter(|_| is_draft_4())).unwrap_or_default();
        let (uri, fragment) = id.split_once('#').unwrap_or((id, ""));
        let mut owner = outer.clone();
        if !uri.is_empty() {
            let uri = join(&outer.uri, uri);
            check_size("an `$id`", uri.len(), NAME_BYTES_MAX)?;
            if *uri != *outer.uri {
                (owner.uri, owner.root) = (uri.as_str().into(), value);
                self.by_uri.entry(uri).or_insert(value);
            }
        }
        let anchors = [Some(fragment), value["$anchor"].as_str(), value["$dynamicAnchor"].as_str()];
        for anchor in anchors.into_iter().flatten().filter(|anchor| !anchor.is_empty()) {
            self.anchors.insert((owner.root, anchor), value);
        }
        if reference(value).is_some() {
            let is_id_ignored = !owner.applies_siblings && !std::ptr::eq(value, outer.root);
            self.owners.insert(value, if is_id_ignored { outer.clone() } else { owner.clone() });
        }
        members.values().try_for_each(|member| self.visit(member, &owner))
    }
}

/// A dynamic reference counts as a reference to its initial target.
pub(super) fn reference(schema: &Value) -> Option<&Value> {
    ["$ref", "$dynamicRef", "$recursiveRef"].into_iter().find_map(|keyword| schema.get(keyword))
}

/// Resolves `uri` against `base`, which may be relative too, and drops the fragment.
fn join(base: &str, uri: &str) -> String {
    let uri = uri.split_once('#').map_or(uri, |(uri, _)| uri);
    let mut segments: Vec<_> = base.split('/').collect();
    // `scheme:`, an empty segment and the host.
    let origin = if base.contains("://") { 3 } else { 0 };
    match uri.split('/').next() {
        Some(scheme) if scheme.contains(':') => return uri.to_owned(),
        Some("") => segments.truncate(origin),
        _ => segments.truncate(origin.max(segments.len() - 1)),
    }
    for segment in uri.trim_start_matches('/').split('/') {
        match segment {
            "." => {}
            ".." if segments.len() > origin && segments.last() != Some(&"..") => _ = segments.pop(),
            _ => segments.push(segment),
        }
    }
    segments.join("/")
}

fn percent_decode(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}
