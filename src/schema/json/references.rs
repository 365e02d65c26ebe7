//! Resolves `$ref` among a schema and its registered references. A URI is only a name here: nothing is fetched.

use std::collections::HashMap;
use std::rc::Rc;

use percent_encoding::percent_decode_str;
use serde_json::Value;
use url::Url;

use crate::{NAME_BYTES_MAX, check_size};

/// The base of relative names. It is deep, so that `../a.json` and `a.json` are different names.
const ROOT: &str = "registry:/_/_/_/_/_/_/_/_/";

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
        let uri = join(ROOT, name);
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
        let root = if uri.is_empty() { owner.root } else { find(&owner.uri).or_else(|| find(ROOT))? };
        let anchor = self.anchors.get(&(std::ptr::from_ref(root), fragment)).copied();
        root.pointer(&percent_decode_str(fragment).decode_utf8_lossy()).or(anchor)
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
            check_size("an `$id`", percent_decode_str(uri.trim_start_matches(ROOT)).count(), NAME_BYTES_MAX)?;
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

/// Resolves `uri` against `base`, and drops the fragment. A name that is no URI stands for itself.
fn join(base: &str, uri: &str) -> String {
    let uri = uri.split_once('#').map_or(uri, |(uri, _)| uri);
    let (base, uri) = match Url::parse(base) {
        Ok(base) if base.has_authority() || !(uri.starts_with('/') || base.cannot_be_a_base()) => (base, uri),
        // Without a host, `/a.json` is `a.json`. A URN is the base of nothing.
        _ => (Url::parse(ROOT).expect("it is a URL"), uri.trim_start_matches('/')),
    };
    base.join(uri).map_or_else(|_| uri.to_owned(), String::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reference_finds_the_document_of_that_name_and_no_other() {
        for (id, reference, name, is_found) in [
            ("", "./a b.json#/c", "a b.json", true),
            ("", "/a.json", "a.json", true),
            ("", "../a.json", "a.json", false),
            ("b/c.json", "../a.json", "a.json", true),
            ("b/c.json", "a.json", "b/a.json", true),
            ("urn:b", "a.json", "a.json", true),
            ("https://h/b/c.json", "/a.json", "https://h/a.json", true),
            ("https://h/b/c.json", "a.json", "https://h/a.json", false),
            ("https://h/", "http://no host/a", "http://no host/a", true),
        ] {
            assert_eq!(join(&join(ROOT, id), reference) == join(ROOT, name), is_found, "{id} {reference}");
        }
    }
}
