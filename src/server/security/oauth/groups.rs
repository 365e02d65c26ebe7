//! Reads a token's groups. The size of a SASL message limits their number.

use ringlog_machine::cluster::security::Groups;
use serde_json::Value;

/// Keeps the work linear for a long list such as `team=a,team=b`.
const LDAP_ATTRIBUTES_MAX: usize = 32;

/// The groups in the claim at `path`. With `is_optional`, a token without the claim is in no group.
pub fn read(claims: &Value, path: &str, is_optional: bool) -> Result<Groups, String> {
    let names = match find(claims, path).unwrap_or(&Value::Null) {
        // Entra ID sends such a reference for a user with more than 200 groups, or in some flows only `hasgroups`.
        Value::Null if !claims["_claim_names"][path].is_null() => {
            return Err(format!("its {path} claim is a reference to the identity provider, not a list"));
        }
        Value::Null
            if is_optional && (path != "groups" || claims.get("hasgroups").is_none_or(|it| it == false)) =>
        {
            return Ok(Groups::NONE);
        }
        Value::Null => return Ok(Groups::UNKNOWN),
        Value::String(text) => Some(split(text)),
        Value::Array(values) => values.iter().map(|value| value.as_str().map(str::to_owned)).collect(),
        _ => None,
    };
    names.map(Groups::new).ok_or_else(|| format!("its {path} claim is not a string or a list of strings"))
}

/// Splits at commas, as Strimzi does, except within an LDAP name such as `CN=Doe\, Jo,OU=eng`.
fn split(text: &str) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for part in text.split(',') {
        match parts.last_mut() {
            Some(last) if last.contains('=') && last.ends_with('\\') => last.extend([",", part]),
            _ => parts.push(part.to_owned()),
        }
    }
    let (mut names, mut rest) = (Vec::new(), &parts[..]);
    while !rest.is_empty() {
        let name = rest.split_off(..parts_of_first_name(rest)).expect("a name is within the parts").join(",");
        names.extend(Some(name.trim().to_owned()).filter(|name| !name.is_empty()));
    }
    names
}

/// An LDAP name has attributes of several types. It ends with its `DC`s, or where its first type begins again.
fn parts_of_first_name(parts: &[String]) -> usize {
    let mut types = parts.iter().map_while(|part| Some(part.split_once('=')?.0.trim().to_ascii_uppercase()));
    let Some(first) = types.next() else { return 1 };
    let (mut count, mut previous) = (1, first.clone());
    for next in types.take(LDAP_ATTRIBUTES_MAX) {
        if next != previous && (previous == "DC" || next == first) {
            break;
        }
        (count, previous) = (count + 1, next);
    }
    if previous == first { 1 } else { count }
}

/// A name may itself contain dots, like `https://example.com/groups`.
fn find<'a>(value: &'a Value, path: &str) -> Option<&'a Value> {
    let nested = |(at, _): (usize, &str)| find(value.get(&path[..at])?, &path[at + 1..]);
    value.get(path).or_else(|| path.match_indices('.').find_map(nested))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_claim_is_a_list_or_one_name_at_any_depth() {
        let claims = json!({
            "groups": ["/eng", "ops"], "one": "CN=a,O=b", "https://a.test/g": ["x"], "access": { "my.app": { "roles": ["y"] } },
            "mixed": ["a", 1], "_claim_names": { "remote": "src1" },
        });
        let names =
            |path| read(&claims, path, false).ok().map(|it| Vec::from_iter(it.names().clone()).join(" "));
        let paths = ["groups", "one", "https://a.test/g", "access.my.app.roles", "missing.too"];
        assert_eq!(paths.map(|path| names(path).unwrap()), ["/eng ops", "CN=a,O=b", "x", "y", ""]);
        assert_eq!(["mixed", "access", "remote"].map(names), [None, None, None]);
    }

    #[test]
    fn only_a_claim_that_is_present_states_the_groups() {
        for (claims, is_unknown) in [
            (json!({}), [true, false]),
            (json!({ "groups": null }), [true, false]),
            (json!({ "hasgroups": true }), [true, true]),
            (json!({ "hasgroups": "true" }), [true, true]),
            (json!({ "groups": [] }), [false, false]),
            (json!({ "groups": "" }), [false, false]),
        ] {
            let found =
                [false, true].map(|is_optional| read(&claims, "groups", is_optional).unwrap().is_unknown());
            assert_eq!(found, is_unknown, "{claims}");
        }
    }

    #[test]
    fn attributes_of_one_type_are_separate_names() {
        assert_eq!(split("team=a,team=b"), ["team=a", "team=b"]);
    }

    proptest::proptest! {
        #[test]
        fn a_string_is_split_between_names_but_not_within_an_ldap_name(
            names in proptest::collection::vec(
                r"[a-z/]{1,3}( [a-z])?|CN=[a-z](\\, [a-z])?(,CN=Users)?((, ?OU=[a-z]){1,2}|(,OU=[a-z])?(, ?dc=[a-z]){1,2})",
                0..5,
            ),
            separator in " ?,{1,2} ?",
        ) {
            proptest::prop_assert_eq!(split(&names.join(&separator)), names);
        }
    }
}
