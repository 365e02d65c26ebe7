//! YAML documents as trees in which every node has its file and line.
//!
//! Scalars stay text, so `no`, `010` and `1.10` are never converted.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::rc::Rc;

use ringlog_platform::text::{MALFORMED, is_malformed};
use saphyr_parser::{Event, Parser, ScalarStyle, Span, StrInput, Tag};

const DEPTH_MAX: usize = 32;
/// The most that the aliases of one file may expand to.
const ALIASED_BYTES_MAX: usize = 32 << 20;
/// The most words and punctuation marks of one file. The parser holds all those of a JSON document at once, at hundreds of
/// bytes each. The 100,000 ACLs that a cluster can have are up to 2.6 million in YAML, and 3.4 million in JSON.
const TOKENS_MAX: usize = 4_000_000;
/// What a node counts for, in addition to its text.
const NODE_BYTES: usize = 32;
/// Word processors and web pages insert these, and YAML takes them for letters.
const LOOKALIKES: [char; 7] = ['\u{a0}', '\u{200b}', '\u{feff}', '‘', '’', '“', '”'];

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    pub file: Rc<str>,
    pub line: usize,
}

impl Place {
    pub fn remark(&self, text: impl Into<String>) -> Remark {
        Remark { place: Some(self.clone()), text: text.into() }
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.line)
    }
}

/// An error or a warning, and the line that it is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Remark {
    pub place: Option<Place>,
    pub text: String,
}

impl Remark {
    pub fn general(text: impl Into<String>) -> Remark {
        Remark { place: None, text: text.into() }
    }
}

impl fmt::Display for Remark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.place.iter().try_for_each(|place| write!(f, "{place}: "))?;
        f.write_str(&self.text)
    }
}

pub(super) type Result<T> = std::result::Result<T, Remark>;

#[derive(Clone)]
pub(super) struct Node {
    pub place: Place,
    value: Value,
    /// The size with all aliases expanded.
    bytes: usize,
}

#[derive(Clone)]
enum Value {
    Null,
    Text(Rc<str>),
    /// A scalar that is probably not what its author meant, and why. It is an error only if it is used.
    Doubtful(&'static str),
    List(Rc<[Node]>),
    /// The entries, and the index of one that repeats a key. That too is an error only if the entries are used: charts
    /// often repeat a label.
    Map(Rc<[(Node, Node)]>, Option<u32>),
}

impl Node {
    pub fn remark(&self, text: impl Into<String>) -> Remark {
        self.place.remark(text)
    }

    pub fn is_null(&self) -> bool {
        matches!(self.value, Value::Null)
    }

    pub fn text(&self) -> Result<&str> {
        match &self.value {
            Value::Text(text) => Ok(text),
            Value::Doubtful(why) => Err(self.remark(*why)),
            Value::Null => Err(self.remark("the value is missing; add one, or remove the line")),
            Value::List(_) | Value::Map(..) => {
                Err(self.remark("expected a single value; check the indentation, or put the value in quotes"))
            }
        }
    }

    /// Converts the text. An error of `parse` gets this node's line.
    pub fn parsed<T>(&self, parse: impl FnOnce(&str) -> std::result::Result<T, String>) -> Result<T> {
        parse(self.text()?).map_err(|problem| self.remark(problem))
    }

    pub fn list(&self) -> Result<&[Node]> {
        match &self.value {
            Value::List(items) => Ok(items),
            _ => Err(self.remark("expected a list: start each item with `- `, or write [] for none")),
        }
    }

    pub fn entries(&self) -> Result<&[(Node, Node)]> {
        match &self.value {
            Value::Map(entries, None) => Ok(entries),
            Value::Map(entries, Some(repeated)) => {
                let (key, _) = &entries[*repeated as usize];
                Err(key.remark(format!("the key `{}` appears twice; remove one", key.text()?)))
            }
            _ => {
                Err(self.remark("expected `key: value` pairs, with a space after the colon, or {} for none"))
            }
        }
    }

    /// Checks that this is a mapping without other keys than `known`.
    pub fn check_keys(&self, known: &[&str]) -> Result<()> {
        self.entries()?.iter().try_for_each(|(key, _)| match key.text()? {
            name if known.contains(&name) => Ok(()),
            name => Err(key.remark(format!("unknown key `{name}`; the keys here are {}", known.join(", ")))),
        })
    }

    /// Checks the keys, and drops those without a value, as Kubernetes does. Templates leave many of them.
    pub fn fields(&self, known: &[&str]) -> Result<Node> {
        self.check_keys(known)?;
        let entries = self.entries()?.iter().filter(|(_, value)| !value.is_null());
        Ok(Node { value: Value::Map(entries.cloned().collect(), None), ..self.clone() })
    }

    /// The last value of a key.
    pub fn get(&self, key: &str) -> Option<&Node> {
        let Value::Map(entries, _) = &self.value else { return None };
        entries.iter().rfind(|(name, _)| name.is(key)).map(|(_, value)| value)
    }

    pub fn require(&self, key: &str) -> Result<&Node> {
        self.entries()?;
        self.get(key).ok_or_else(|| self.remark(format!("the key `{key}` is missing")))
    }

    /// Converts the text of a key that may be absent.
    pub fn optional<T>(
        &self,
        key: &str,
        parse: impl FnOnce(&str) -> std::result::Result<T, String>,
    ) -> Result<Option<T>> {
        self.get(key).map(|node| node.parsed(parse)).transpose()
    }

    fn is(&self, expected: &str) -> bool {
        matches!(&self.value, Value::Text(text) if **text == *expected)
    }
}

/// The documents of a file, without the empty ones.
pub(super) fn documents(file: &str, text: &str) -> Result<Vec<Node>> {
    let file: Rc<str> = file.into();
    if has_too_many_tokens(text) {
        let limit = TOKENS_MAX / 1_000_000;
        let text =
            format!("{file} exceeds the limit of {limit} million words and punctuation marks; split it");
        return Err(Remark::general(text));
    }
    // The parser takes a NUL for the end of the file.
    if let Some(at) = text.find(|c: char| c < ' ' && !matches!(c, '\t' | '\n' | '\r')) {
        let place = Place { file, line: 1 + text[..at].matches('\n').count() };
        return Err(place.remark("the line has a control character; remove it"));
    }
    let mut loader = Loader {
        file,
        parser: Parser::new_from_str(text),
        anchors: BTreeMap::new(),
        aliased_bytes: 0,
        has_malformed: is_malformed(text),
    };
    let mut documents = Vec::new();
    loop {
        match loader.next()? {
            (Event::StreamEnd, _) => return Ok(documents),
            (Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd, _) => {}
            (event, span) => documents.extend(Some(loader.node(event, span, 0)?).filter(|it| !it.is_null())),
        }
    }
}

fn has_too_many_tokens(text: &str) -> bool {
    let (mut count, mut is_in_word) = (0, false);
    for byte in text.as_bytes() {
        match byte {
            b' ' | b'\t' | b'\n' | b'\r' => is_in_word = false,
            b',' | b':' | b'[' | b']' | b'{' | b'}' => (count, is_in_word) = (count + 1, false),
            _ if is_in_word => {}
            _ => (count, is_in_word) = (count + 1, true),
        }
        if count > TOKENS_MAX {
            return true;
        }
    }
    false
}

struct Loader<'a> {
    file: Rc<str>,
    parser: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Node>,
    aliased_bytes: usize,
    /// Without a malformed byte in the file, a replacement character was written as an escape.
    has_malformed: bool,
}

impl<'a> Loader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Span)> {
        self.parser.next_event().expect("loading stops at the end of the stream").map_err(|error| {
            let place = Place { file: self.file.clone(), line: error.marker().line() };
            let is_star = error.info().contains("alias") || error.info().contains("anchor");
            let fix = if is_star { "; a value that starts with * needs quotes" } else { "" };
            place.remark(format!("invalid YAML: {}{fix}", error.info()))
        })
    }

    fn node(&mut self, event: Event<'a>, span: Span, depth: usize) -> Result<Node> {
        let place = Place { file: self.file.clone(), line: span.start.line() };
        if depth > DEPTH_MAX {
            return Err(place.remark(format!("more than {DEPTH_MAX} levels of nesting")));
        }
        let (value, bytes, anchor, tag) = match event {
            Event::Alias(anchor) => return self.alias(anchor, place),
            Event::Scalar(text, _, anchor, tag) if self.has_malformed && is_malformed(&text) => {
                (Value::Doubtful(MALFORMED), text.len(), anchor, tag)
            }
            Event::Scalar(text, style, anchor, tag) => {
                (scalar(&text, style, span, tag.is_some()), text.len(), anchor, tag)
            }
            Event::SequenceStart(anchor, tag) => {
                let items = self.children(depth)?;
                let bytes = items.iter().map(|it| it.bytes).sum();
                (Value::List(items.into()), bytes, anchor, tag)
            }
            Event::MappingStart(anchor, tag) => {
                let items = self.children(depth)?;
                (mapping(&items)?, items.iter().map(|it| it.bytes).sum(), anchor, tag)
            }
            _ => return Err(place.remark("invalid YAML: expected a value")),
        };
        if let Some(tag) = tag.filter(|tag| !is_string_tag(tag)) {
            return Err(place.remark(format!("the tag {tag} is not supported; remove it, or add quotes")));
        }
        let node = Node { place, value, bytes: bytes + NODE_BYTES };
        if anchor != 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn children(&mut self, depth: usize) -> Result<Vec<Node>> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd | Event::MappingEnd, _) => return Ok(items),
                (event, span) => items.push(self.node(event, span, depth + 1)?),
            }
        }
    }

    fn alias(&mut self, anchor: usize, place: Place) -> Result<Node> {
        let node =
            self.anchors.get(&anchor).ok_or_else(|| place.remark("an alias is inside its own anchor"))?;
        self.aliased_bytes += node.bytes;
        if self.aliased_bytes > ALIASED_BYTES_MAX {
            let limit = ALIASED_BYTES_MAX >> 20;
            return Err(place.remark(format!("the aliases expand to more than {limit} MiB; split the file")));
        }
        Ok(Node { place, ..node.clone() })
    }
}

fn is_string_tag(tag: &Tag) -> bool {
    tag.is_yaml_core_schema() && tag.suffix == "str"
}

fn scalar(text: &str, style: ScalarStyle, span: Span, has_tag: bool) -> Value {
    match style {
        ScalarStyle::Plain if !has_tag && matches!(text, "" | "~" | "null" | "Null" | "NULL") => Value::Null,
        ScalarStyle::Plain if span.end.line() > span.start.line() && text.contains([' ', '\n']) => {
            Value::Doubtful("the value continues on the next line; check the indentation, or add quotes")
        }
        ScalarStyle::Plain if text.contains(LOOKALIKES) => Value::Doubtful(
            "the text has a typographic quote or an invisible character; remove it, or add plain quotes",
        ),
        ScalarStyle::Literal | ScalarStyle::Folded if text.ends_with('\n') => {
            Value::Doubtful("the value ends with a line break; write it on one line, or use >-")
        }
        _ => Value::Text(text.into()),
    }
}

/// Pairs keys with values, and resolves the merge key `<<`.
fn mapping(items: &[Node]) -> Result<Value> {
    let (mut entries, mut merged, mut seen) = (Vec::new(), Vec::new(), BTreeSet::new());
    let mut repeated = None;
    for pair in items.as_chunks::<2>().0 {
        let (key, mut value) = (&pair[0], pair[1].clone());
        let is_repeated = !seen.insert(key.text()?);
        if is_repeated {
            repeated = repeated.or(Some(entries.len() as u32));
        }
        if value.is_null() {
            // The parser places a missing value at the next token.
            value.place = key.place.clone();
        }
        match key.is("<<") && !is_repeated {
            true => merged.extend(pair[1].list().unwrap_or(&pair[1..])),
            false => entries.push((key.clone(), value)),
        }
    }
    for source in merged {
        for (key, value) in source.entries()? {
            if seen.insert(key.text()?) {
                entries.push((key.clone(), value.clone()));
            }
        }
    }
    Ok(Value::Map(entries.into(), repeated))
}
