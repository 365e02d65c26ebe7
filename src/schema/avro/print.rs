//! Prints a schema with its attributes in a fixed order, names relative to their namespace, and each definition at the
//! type's first use. Unlike Avro's Parsing Canonical Form, it keeps defaults, docs, aliases and custom attributes.

use std::collections::{BTreeSet, HashSet};

use serde_json::json;

use super::{Attributes, Avro, Field, Kind, full_name, primitive, split};
use crate::json_text::{compact, quote};
use crate::{DEPTH_MAX, check_size};

const COMPLEX: [&str; 6] = ["record", "error", "enum", "fixed", "array", "map"];
/// Types within types, also through names.
const NESTING_MAX: usize = 2 * DEPTH_MAX;
const PRINTED_BYTES_MAX: usize = 16 << 20;

impl Avro {
    pub(crate) fn normalized(&self) -> Result<String, String> {
        compact(&self.print(false)?, DEPTH_MAX)
    }

    /// The text with the types of references written out, and without what Java's compiler adds or drops.
    pub(crate) fn resolved(&self) -> Result<String, String> {
        self.print(true)
    }

    fn print(&self, resolves: bool) -> Result<String, String> {
        let mut printer = Printer { avro: self, resolves, defined: HashSet::new(), out: String::new() };
        printer.schema(self.root, "", 0)?;
        Ok(printer.out)
    }
}

struct Printer<'a> {
    avro: &'a Avro,
    resolves: bool,
    defined: HashSet<usize>,
    out: String,
}

impl Printer<'_> {
    fn schema(&mut self, index: usize, namespace: &str, depth: usize) -> Result<(), String> {
        check_size("the schema with its types written out", self.out.len(), PRINTED_BYTES_MAX)?;
        if depth > NESTING_MAX {
            return Err(format!("the types are nested more than {NESTING_MAX} deep"));
        }
        let printed = &self.avro.types[index];
        let attributes = printed.attributes.iter().filter(|(key, _)| !self.is_ignored(key, &printed.kind));
        let mut rest: Attributes = attributes.map(|(key, value)| (key.clone(), value.clone())).collect();
        match &printed.kind {
            Kind::Union(branches) => {
                return self.list(branches, |it, at| it.schema(*at, namespace, depth + 1));
            }
            Kind::Array(inner) | Kind::Map(inner) => {
                let key = if printed.name == "map" { "values" } else { "items" };
                self.out += &format!(r#"{{"type":"{}","{key}":"#, printed.name);
                self.schema(*inner, namespace, depth + 1)?;
            }
            Kind::Record(_) | Kind::Enum(..) | Kind::Fixed(_)
                if (self.resolves || index >= self.avro.first_own) && self.defined.insert(index) =>
            {
                let (own, name) = split(&printed.name, "");
                let keyword = rest.remove("type").unwrap_or_default();
                self.out += &format!(r#"{{"type":{keyword},"name":{}"#, quote(name));
                self.member("namespace", (own != namespace).then(|| quote(own)));
                self.doc_and_aliases(&mut rest, &printed.aliases, own);
                if let Kind::Record(fields) = &printed.kind {
                    self.out += r#","fields":"#;
                    self.list(&fields.list, |it, field| it.field(field, own, depth + 1))?;
                }
            }
            Kind::Record(_) | Kind::Enum(..) | Kind::Fixed(_) | Kind::Undefined => {
                // A leading dot keeps a type without a namespace apart from its namesake in this one.
                let (name, namesake) = (&printed.name, full_name(&printed.name, namespace));
                let dot = if namesake != *name && self.avro.names.contains_key(&namesake) { "." } else { "" };
                self.out += &quote(&format!("{dot}{}", relative(name, namespace)));
                return Ok(());
            }
            _ if rest.is_empty() => {
                self.out += &quote(&printed.name);
                return Ok(());
            }
            _ => self.out += &format!(r#"{{"type":"{}""#, printed.name),
        }
        self.close(rest);
        Ok(())
    }

    /// Java's compiler adds a hint for strings, and its parser drops reserved attributes where they mean nothing.
    fn is_ignored(&self, key: &str, kind: &Kind) -> bool {
        self.resolves
            && match key {
                "avro.java.string" | "name" | "namespace" | "aliases" | "fields" | "items" | "values" => true,
                "doc" => !matches!(kind, Kind::Record(_) | Kind::Enum(..) | Kind::Fixed(_)),
                "size" => !matches!(kind, Kind::Fixed(_)),
                _ => false,
            }
    }

    fn field(&mut self, field: &Field, namespace: &str, depth: usize) -> Result<(), String> {
        self.out += &format!(r#"{{"name":{},"type":"#, quote(&field.name));
        self.schema(field.type_index, namespace, depth)?;
        let mut rest = field.attributes.clone();
        // The default of a floating-point field can be written as an integer.
        if let Some(default) = rest.get_mut("default").filter(|it| self.resolves && it.ends_with(".0")) {
            default.truncate(default.len() - 2);
        }
        self.doc_and_aliases(&mut rest, &field.aliases, "");
        self.close(rest);
        Ok(())
    }

    fn doc_and_aliases(&mut self, rest: &mut Attributes, aliases: &BTreeSet<String>, namespace: &str) {
        let aliases: BTreeSet<_> = aliases.iter().map(|alias| relative(alias, namespace)).collect();
        self.member("doc", rest.remove("doc"));
        self.member("aliases", (!aliases.is_empty()).then(|| json!(aliases).to_string()));
    }

    fn member(&mut self, key: &str, value: Option<String>) {
        self.out.extend(value.map(|value| format!(",{}:{value}", quote(key))));
    }

    fn close(&mut self, rest: Attributes) {
        rest.into_iter().for_each(|(key, value)| self.member(&key, Some(value)));
        self.out.push('}');
    }

    fn list<T>(
        &mut self,
        items: &[T],
        print: impl Fn(&mut Self, &T) -> Result<(), String>,
    ) -> Result<(), String> {
        self.out.push('[');
        for (position, item) in items.iter().enumerate() {
            self.out.extend((position > 0).then_some(','));
            print(self, item)?;
        }
        self.out.push(']');
        Ok(())
    }
}

fn relative<'a>(name: &'a str, namespace: &str) -> &'a str {
    match name.rsplit_once('.') {
        Some((own, simple))
            if own == namespace && primitive(simple).is_none() && !COMPLEX.contains(&simple) =>
        {
            simple
        }
        _ => name,
    }
}
