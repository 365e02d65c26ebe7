//! `sasl.kerberos.principal.to.local.rules`. ACLs name the results, so a principal gets Kafka's name or none.
//!
//! `rules.txt` has the cases, which the client tests also run through Kafka's own class.

use crate::java_regex;
use regex_lite::Regex;
use ringlog_machine::cluster::config::split_list;

const FORM: &str =
    "write DEFAULT or RULE:[COUNT:FORMAT](FILTER)s/PATTERN/REPLACEMENT/g/L, with commas between rules";
/// A KDC with anonymous PKINIT gives anyone a ticket with this name (RFC 8062).
const ANONYMOUS: &str = "WELLKNOWN/ANONYMOUS";

pub(super) struct Rules {
    rules: Vec<Rule>,
    default_realm: Option<String>,
}

enum Rule {
    /// The first component of a principal in the default realm.
    Default,
    Custom(Custom),
}

struct Custom {
    components: usize,
    /// `$0` is the realm, and `$1` and `$2` are the components.
    format: String,
    filter: Option<Regex>,
    substitution: Option<Substitution>,
    convert: fn(&str) -> String,
}

struct Substitution {
    pattern: Regex,
    replacement: String,
    count_max: usize,
}

/// Parses rules and applies them, for tests and fuzzing. The outer error is about the rules.
pub fn map_principal(rules: &str, default_realm: &str, principal: &str) -> Result<Option<String>, String> {
    Ok(Rules::parse(rules, Some(default_realm.to_owned()))?.apply(principal).ok())
}

impl Rules {
    /// As in Kafka, every comma ends a rule, even in a pattern.
    pub fn parse(text: &str, default_realm: Option<String>) -> Result<Rules, String> {
        let parse = |rule| match rule {
            "DEFAULT" => Ok(Rule::Default),
            _ => Custom::parse(rule).map(Rule::Custom).map_err(|why| format!("invalid rule `{rule}`: {why}")),
        };
        Ok(Rules { rules: split_list(text).map(parse).collect::<Result<_, _>>()?, default_realm })
    }

    /// The user name from the first rule that matches. If that rule fails, the later ones are not tried.
    pub fn apply(&self, principal: &str) -> Result<String, String> {
        let (name, realm) = principal.split_once('@').ok_or("it has no realm")?;
        if name == ANONYMOUS {
            return Err("anonymous tickets are not accepted".to_owned());
        }
        let fields: Vec<&str> = [realm].into_iter().chain(name.split('/')).collect();
        // Java and the library escape special characters differently.
        if fields.len() > 3 || realm.contains(['/', '@']) || principal.contains('\\') {
            return Err("it is neither NAME@REALM nor NAME/HOST@REALM".to_owned());
        }
        let default_realm = self.default_realm.as_deref();
        let first = self.rules.iter().find_map(|rule| match rule {
            Rule::Default => (default_realm == Some(realm)).then(|| Ok(fields[1].to_owned())),
            Rule::Custom(rule) => rule.apply(&fields).transpose(),
        });
        first.ok_or_else(|| {
            format!("no rule matches; default_realm in krb5.conf is {}", default_realm.unwrap_or("not set"))
        })?
    }
}

impl Custom {
    fn parse(text: &str) -> Result<Custom, String> {
        let (head, mut rest) = text.strip_prefix("RULE:[").and_then(|it| it.split_once(']')).ok_or(FORM)?;
        let (components, format) = split_number(head).ok_or(FORM)?;
        let format = format.strip_prefix(':').ok_or(FORM)?.to_owned();
        let (mut filter, mut substitution) = (None, None);
        if let Some((pattern, after)) = rest.strip_prefix('(').and_then(|it| it.split_once(')')) {
            filter = Some(java_regex::compile_whole(without_possessive(pattern)?)?);
            rest = after;
        }
        if let ["s", pattern, replacement, flags] = rest.splitn(4, '/').collect::<Vec<_>>()[..] {
            let (count_max, after) = flags.strip_prefix('g').map_or((1, flags), |after| (usize::MAX, after));
            let pattern = java_regex::compile(without_possessive(pattern)?)?;
            substitution = Some(Substitution { pattern, replacement: replacement.to_owned(), count_max });
            rest = after;
        }
        let convert = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => str::to_owned,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err(FORM.to_owned()),
        };
        Ok(Custom { components, format, filter, substitution, convert })
    }

    fn apply(&self, fields: &[&str]) -> Result<Option<String>, String> {
        if fields.len() - 1 != self.components {
            return Ok(None);
        }
        let mut name = fill(&self.format, fields)
            .ok_or_else(|| format!("`{}` names a missing component", self.format))?;
        if self.filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return Ok(None);
        }
        if let Some(Substitution { pattern, replacement, count_max }) = &self.substitution {
            name = java_regex::replace(pattern, &name, replacement, *count_max)
                .ok_or_else(|| format!("the replacement `{replacement}` is invalid"))?;
        }
        if name.contains(['/', '@']) {
            return Err(format!("the result `{name}` still contains / or @"));
        }
        Ok(Some((self.convert)(&name)))
    }
}

fn without_possessive(pattern: &str) -> Result<&str, &'static str> {
    if java_regex::is_possessive(pattern) {
        Err("possessive quantifiers are not supported")
    } else {
        Ok(pattern)
    }
}

fn fill(format: &str, fields: &[&str]) -> Option<String> {
    let mut pieces = format.split('$');
    let start = pieces.next()?.to_owned();
    pieces.try_fold(start, |text, piece| {
        let (index, literal) = split_number(piece)?;
        Some(text + fields.get(index)? + literal)
    })
}

fn split_number(text: &str) -> Option<(usize, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_digit).count());
    Some((digits.parse().ok()?, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_kafka() {
        for line in include_str!("rules.txt").lines().filter(|line| !line.starts_with('#')) {
            let [rules, principal, expected] = line.split(" | ").collect::<Vec<_>>()[..] else {
                panic!("{line}")
            };
            let result = match map_principal(rules, "A.TEST", principal) {
                Ok(Some(name)) => format!("User:{name}"),
                Ok(None) => "refused".to_owned(),
                Err(_) => "invalid".to_owned(),
            };
            assert_eq!(result, expected, "{line}");
        }
    }

    #[test]
    fn an_anonymous_ticket_gets_no_name() {
        let map = |principal: &str| map_principal("DEFAULT,RULE:[2:$2]", "A.TEST", principal).unwrap();
        assert_eq!(map("WELLKNOWN/ANONYMOUS@A.TEST"), None);
        assert_eq!(map("WELLKNOWN/ANONYMOUS@WELLKNOWN:ANONYMOUS"), None);
        assert_eq!(map("app/ann@B.TEST").as_deref(), Some("ann"));
    }

    #[test]
    fn java_syntax_that_would_match_differently_is_invalid() {
        for pattern in ["a*+a", "(?=a)", r"(a)\1", "[a-z&&[^b]]", "[a[b]]", r"\p{L}"] {
            assert!(Rules::parse(&format!("RULE:[1:$1]s/{pattern}//"), None).is_err(), "{pattern}");
        }
    }
}
