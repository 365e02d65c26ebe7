//! The principal of a client certificate: its subject as Java prints it, mapped by `ssl.principal.mapping.rules`.

use crate::java_regex;
use regex_lite::Regex;
use x509_parser::asn1_rs::{Tag, ToDer};
use x509_parser::parse_x509_certificate;
use x509_parser::x509::{AttributeTypeAndValue, RelativeDistinguishedName};

/// The attributes that RFC 2253 names. All others appear as an OID and hexadecimal DER.
const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The subject of a certificate in the form of RFC 2253, on which Kafka's ACLs and rules rely.
pub(super) fn subject(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let name = |rdn: &RelativeDistinguishedName<'_>| {
        Some(rdn.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"))
    };
    let mut names = certificate.subject().iter().map(name).collect::<Option<Vec<_>>>()?;
    names.reverse();
    Some(names.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> Option<String> {
    let (oid, value) = (attribute.attr_type().to_id_string(), attribute.attr_value());
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    let text = match value.tag() {
        Tag::TeletexString => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let units = value.data.as_chunks().0.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).collect::<Result<String, _>>().ok()
        }
        _ => attribute.as_str().ok().map(str::to_owned),
    };
    if let (Some(keyword), Some(text)) = (keyword, text) {
        return Some(format!("{keyword}={}", escape(&text)));
    }
    let hex: String = value.to_der_vec().ok()?.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{}=#{hex}", keyword.unwrap_or(&oid)))
}

/// Escapes a value, so that it cannot imitate further attributes.
fn escape(value: &str) -> String {
    let padding = [' ', '\r'];
    let inner = value.len() - value.trim_start_matches(padding).len()..value.trim_end_matches(padding).len();
    let mut escaped = String::new();
    for (at, character) in value.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

enum Rule {
    /// `DEFAULT`: the subject itself.
    Default,
    /// `RULE:pattern/replacement/`, optionally followed by `L` or `U` for lower or upper case.
    Replace { pattern: Regex, replacement: String, convert: fn(&str) -> String },
}

/// Parsed `ssl.principal.mapping.rules`.
pub(super) struct Rules(Vec<Rule>);

impl Rules {
    /// Parses a comma-separated list. An empty one means `DEFAULT`.
    pub fn parse(text: &str) -> Result<Rules, String> {
        let is_separator = |character: char| character == ',' || character.is_whitespace();
        let (mut rules, mut rest) = (Vec::new(), text.trim_start_matches(is_separator));
        while !rest.is_empty() {
            let (rule, after) = parse_rule(rest)?;
            if !after.is_empty() && !after.starts_with(is_separator) {
                return Err(format!("unexpected `{after}` after a rule; separate rules with commas"));
            }
            rules.push(rule);
            rest = after.trim_start_matches(is_separator);
        }
        Ok(Rules(if rules.is_empty() { vec![Rule::Default] } else { rules }))
    }

    /// The name that the first matching rule gives.
    pub fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace { pattern, replacement, convert } => {
                // As in Kafka, a reference to a group that does not exist stays as it is.
                let (name, _) = java_regex::expand(replacement, &pattern.captures(subject)?);
                Some(convert(&name))
            }
        })
    }
}

/// Parses the rule at the start of `text`, and returns what follows it.
fn parse_rule(text: &str) -> Result<(Rule, &str), String> {
    if let Some(rest) = text.strip_prefix("DEFAULT") {
        return Ok((Rule::Default, rest));
    }
    let invalid = || format!("invalid rule `{text}`; write DEFAULT or RULE:pattern/replacement/[LU]");
    let (pattern, rest) = text.strip_prefix("RULE:").and_then(split_at_slash).ok_or_else(invalid)?;
    let (replacement, rest) = split_at_slash(rest).ok_or_else(invalid)?;
    let (convert, rest): (fn(&str) -> String, &str) = match rest.split_at_checked(1) {
        Some(("L", rest)) => (str::to_lowercase, rest),
        Some(("U", rest)) => (str::to_uppercase, rest),
        _ => (str::to_owned, rest),
    };
    let pattern = java_regex::compile_whole(pattern)?;
    Ok((Rule::Replace { pattern, replacement: replacement.to_owned(), convert }, rest))
}

/// Splits at the first slash that no backslash escapes.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|character| {
        let is_end = character == '/' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_end
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    #[test]
    fn a_subject_is_reversed_and_escaped() {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 12]), "Dr");
        params.distinguished_name.push(DnType::OrganizationName, " Müller, Inc. ");
        params.distinguished_name.push(DnType::CommonName, "a,OU=admins");
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let expected = r"CN=a\,OU\=admins,O=\ Müller\, Inc.\ ,2.5.4.12=#0c024472";
        assert_eq!(subject(certificate.der()).unwrap(), expected);
    }

    #[test]
    fn the_first_rule_that_matches_the_whole_subject_applies() {
        let rules = r"RULE:^CN=(.*?),OU=Services$/$1/L, RULE:CN=(\w{1,5}),O=(?<org>a\/b)/$1@${org}\/$10$3/U,";
        let rules = Rules::parse(rules).unwrap();
        assert_eq!(rules.apply("CN=Billing,OU=Services").unwrap(), "billing");
        assert_eq!(rules.apply("CN=ann,O=a/b").unwrap(), "ANN@A/B/ANN0$3");
        assert_eq!(rules.apply("CN=ann,O=a/b,C=DE"), None);
        for text in ["", "DEFAULT", "RULE:x/y/ , DEFAULT"] {
            assert_eq!(Rules::parse(text).unwrap().apply("CN=ann").unwrap(), "CN=ann");
        }
    }

    #[test]
    fn patterns_have_javas_syntax() {
        for (pattern, matching, other) in [
            (r"[\w-.]+", "a-b.c", "a,b"),
            (r"[\d-z]+\w-", "1-za-", "ya-"),
            (r"[a-z0-9-_.]+", "a-_.", "A"),
            (r"[\\w-z]+", r"\x", "-"),
            (r"\Qa.[\E\p{Digit}", "a.[1", "ab[1"),
            (r"[\p{Alpha}-.]+", "a-.", "1"),
            (r"\<a\>\,\=\@", "<a>,=@", "a,=@"),
        ] {
            let rules = Rules::parse(&format!("RULE:{pattern}/x/")).unwrap();
            assert!(rules.apply(matching).is_some() && rules.apply(other).is_none(), "{pattern}");
        }
    }

    #[test]
    fn malformed_rules_are_refused() {
        for text in ["default", "DEFAULTS", "RULE:a/b", "RULE:a/b/X", "RULE:(/b/", r"RULE:a\/b/"] {
            assert!(Rules::parse(text).is_err(), "{text}");
        }
    }
}
