//! Reads a token's groups. The size of a SASL message limits their number.

use ringlog_machine::security::Groups;
use serde_json::Value;

/// The groups in the claim at `path`. A claim that cannot be read is an error, because an ACL may deny one of its groups.
pub fn read(claims: &Value, path: &str) -> Result<Groups, String> {
    let values = match find(claims, path).unwrap_or(&Value::Null) {
        // Entra ID sends such a reference for a user with more than 200 groups.
        Value::Null if !claims["_claim_names"][path].is_null() => {
            return Err(format!("its {path} claim is a reference to the identity provider, not a list"));
        }
        Value::Null => return Ok(Groups::NONE),
        Value::Array(values) => values,
        value => std::slice::from_ref(value),
    };
    let names: Option<_> = values.iter().map(|value| value.as_str().map(str::to_owned)).collect();
    names.map(Groups::new).ok_or_else(|| format!("its {path} claim is not a string or a list of strings"))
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
        let names = |path| read(&claims, path).ok().map(|it| Vec::from_iter(it.names().clone()).join(" "));
        let paths = ["groups", "one", "https://a.test/g", "access.my.app.roles", "missing.too"];
        assert_eq!(paths.map(|path| names(path).unwrap()), ["/eng ops", "CN=a,O=b", "x", "y", ""]);
        assert_eq!(["mixed", "access", "remote"].map(names), [None, None, None]);
    }
}
