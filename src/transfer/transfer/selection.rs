//! The topics that `--topic` selects.

use super::Failure;
use ringlog_machine::assignor::Pattern;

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
            let is_name = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
            let pattern = (!is_name).then(|| Pattern::compile(text)).transpose().map_err(|error| {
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

    /// The first pattern that selects none of `topics`, which is probably a typing error.
    pub fn unmatched<'a>(&self, topics: impl Iterator<Item = &'a str> + Clone) -> Option<&str> {
        let unused =
            self.patterns.iter().find(|pattern| !topics.clone().any(|topic| selects(pattern, topic)));
        unused.map(|(text, _)| text.as_str())
    }
}

fn selects((text, pattern): &(String, Option<Pattern>), topic: &str) -> bool {
    pattern.as_ref().map_or(text == topic, |pattern| pattern.matches(topic))
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
