//! The topics that `--topic` selects.

use super::Failure;
use regex_syntax::ParserBuilder;
use regex_syntax::hir::literal::Extractor;
use ringlog_machine::base::pattern::Pattern;

/// A set of topic names. The default selects all. Callers exclude internal topics themselves.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Each argument, and its compiled form unless it is a plain name.
    patterns: Vec<(String, Option<Pattern>)>,
}

impl Selection {
    /// Each pattern is a topic name, or else a regular expression for whole names. So `a.b` does not select `a-b`.
    ///
    /// # Errors
    /// A pattern is invalid.
    pub fn new(patterns: &[String]) -> Result<Selection, Failure> {
        let compile = |text: &String| {
            let pattern =
                (!is_name(text.as_bytes())).then(|| Pattern::compile(text)).transpose().map_err(|error| {
                    let fix = "give a topic name, or a regular expression such as 'orders.*'";
                    Failure::new(format!("invalid topic pattern `{text}`: {error}"), fix)
                })?;
            Ok((text.clone(), pattern))
        };
        Ok(Selection { patterns: patterns.iter().map(compile).collect::<Result<_, Failure>>()? })
    }

    /// Whether no pattern was given.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.patterns.is_empty()
    }

    /// Whether the topic is selected.
    #[must_use]
    pub fn matches(&self, topic: &str) -> bool {
        self.is_all() || self.patterns.iter().any(|pattern| selects(pattern, topic))
    }

    /// Names, and prefixes with a `*`, that together cover every topic that could be selected.
    #[must_use]
    pub fn wildcards(&self) -> Vec<String> {
        let of_each = self.patterns.iter().map(|(text, pattern)| match pattern {
            Some(_) => wildcards(text),
            None => Some(vec![text.clone()]),
        });
        let bounded = of_each.collect::<Option<Vec<_>>>().filter(|_| !self.is_all());
        bounded.map_or_else(|| vec!["*".to_owned()], |all| all.concat())
    }

    /// The first pattern that selects none of `topics`, which is probably a typing error.
    pub fn unmatched<'a>(&self, topics: impl Iterator<Item = &'a str> + Clone) -> Option<&str> {
        let unused =
            self.patterns.iter().find(|pattern| !topics.clone().any(|topic| selects(pattern, topic)));
        unused.map(|(text, _)| text.as_str())
    }
}

fn is_name(text: &[u8]) -> bool {
    text.iter().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(byte))
}

/// `None` if a match can begin with anything, or if only [`Pattern`] knows the syntax.
fn wildcards(pattern: &str) -> Option<Vec<String>> {
    let parsed = ParserBuilder::new().unicode(false).utf8(false).build().parse(pattern).ok()?;
    let prefixes = Extractor::new().extract(&parsed);
    let wildcards = prefixes.literals()?.iter().filter(|it| is_name(it.as_bytes())).map(|it| {
        format!("{}{}", String::from_utf8_lossy(it.as_bytes()), if it.is_exact() { "" } else { "*" })
    });
    Some(wildcards.collect())
}

fn selects((text, pattern): &(String, Option<Pattern>), topic: &str) -> bool {
    pattern.as_ref().map_or(text == topic, |pattern| pattern.matches(topic))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::test_runner::TestRunner;

    #[test]
    fn names_are_literal_and_patterns_match_whole_names() {
        let selection = Selection::new(&["a.b".into(), "log-.*".into()]).unwrap();
        assert_eq!(
            ["a.b", "a-b", "log-1", "xlog-1"].map(|it| selection.matches(it)),
            [true, false, true, false]
        );
        assert_eq!(selection.unmatched(["a.b"].into_iter()), Some("log-.*"));
        assert!(Selection::default().matches("any"));
        assert!(Selection::new(&["*".into()]).unwrap_err().0.contains("'orders.*'"));
    }

    #[test]
    fn wildcards_are_as_narrow_as_the_patterns_allow() {
        for (patterns, expected) in [
            ("", "*"),
            ("a.b orders.*", "a.b orders*"),
            (r"^eu\.(in|out)$ logs?-.+", "eu.in eu.out logs-* log-*"),
            ("a [^_].*", "*"),
            (r"\Qa\E.*", "*"),
        ] {
            let patterns: Vec<_> = patterns.split_whitespace().map(str::to_owned).collect();
            assert_eq!(Selection::new(&patterns).unwrap().wildcards().join(" "), expected);
        }
    }

    #[test]
    fn wildcards_cover_every_selected_name() {
        let patterns = r"(([ab.]|\[ab\]|\(a\|ab\)|\(\|b\))[*+?]?\|?){1,4}";
        let result =
            TestRunner::deterministic().run(&(patterns, vec("[ab]{1,4}", 30)), |(pattern, names)| {
                let selection = Selection::new(&[pattern]).unwrap();
                let wildcards = selection.wildcards();
                for name in names.iter().filter(|name| selection.matches(name)) {
                    let covers =
                        |it: &String| it.strip_suffix('*').map_or(it == name, |it| name.starts_with(it));
                    assert!(wildcards.iter().any(covers), "{name}: {wildcards:?}");
                }
                Ok(())
            });
        result.unwrap();
    }
}
