//! The checks of an ID token's claims: OpenID Connect Core 1.0, section 3.1.3.7.

use serde_json::Value;

/// The tolerated difference between the clocks of the provider and the console.
const CLOCK_SKEW_MS: f64 = 60_000.0;

pub(super) struct Expected<'a> {
    pub issuer: &'a str,
    pub client_id: &'a str,
    pub nonce: &'a str,
}

/// `now_ms` is the wall clock.
pub(super) fn check(claims: &Value, expected: &Expected<'_>, now_ms: i64) -> Result<(), &'static str> {
    let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    let needs_party = audiences.len() > 1 || !claims["azp"].is_null();
    if claims["iss"] != expected.issuer {
        Err("the ID token's issuer is not --oidc-issuer")
    } else if !audiences.iter().any(|audience| audience == expected.client_id) {
        Err("the ID token's audience is not --oidc-client-id")
    } else if needs_party && claims["azp"] != expected.client_id {
        Err("the ID token's authorized party (azp) is not --oidc-client-id")
    } else if claims["nonce"] != expected.nonce {
        Err("the ID token's nonce is not that of this login; log in again")
    } else if claims["exp"].as_f64().is_none_or(|exp| exp * 1_000.0 + CLOCK_SKEW_MS <= now_ms as f64) {
        Err("the ID token has expired; check the clocks of the console and the provider")
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_claim_is_required_and_several_audiences_need_azp() {
        let accepts = |changes: Value| {
            let mut claims = json!({"iss": "i", "aud": "c", "nonce": "n", "exp": 100});
            changes.as_object().unwrap().iter().for_each(|(name, value)| claims[name] = value.clone());
            check(&claims, &Expected { issuer: "i", client_id: "c", nonce: "n" }, 150_000).is_ok()
        };
        assert!(
            [json!({}), json!({"aud": ["c"]}), json!({"aud": ["x", "c"], "azp": "c"})]
                .into_iter()
                .all(accepts)
        );
        assert!(!["iss", "aud", "nonce", "exp"].into_iter().any(|name| accepts(json!({name: null}))));
        assert!(
            ![json!({"aud": ["x", "c"]}), json!({"azp": "x"}), json!({"exp": 90})].into_iter().any(accepts)
        );
    }
}
