//! ID token validation (OpenID Connect Core 1.0, section 3.1.3.7), and the mapping from claims to a
//! role.

use holdline_config::{OidcConfig, OidcGrant};
use holdline_model::Millis;
use jsonwebtoken::jwk::{Jwk, PublicKeyUse};
use jsonwebtoken::{AlgorithmFamily, DecodingKey, DecodingKeyKind, Validation};
use serde_json::Value;

use crate::auth::session::Person;

#[derive(Debug, thiserror::Error)]
pub(super) enum IdTokenError {
    #[error("the ID token is not valid: {0}")]
    Invalid(#[from] jsonwebtoken::errors::Error),
    #[error("the ID token is not signed by any of the provider's public keys")]
    UnknownKey,
    #[error("the ID token has expired or is not valid yet, according to this node's clock")]
    OutOfTime,
    #[error("the ID token was issued for another sign-in")]
    OtherSignIn,
    #[error("the ID token has no verified claim \"{0}\" to identify the user")]
    Nameless(String),
    #[error("no grant gives {0:.100} a role")]
    NoRole(String),
}

pub(super) fn verify(
    token: &str,
    keys: &[Jwk],
    config: &OidcConfig,
    nonce: &str,
    now: Millis,
) -> Result<Person, IdTokenError> {
    let claims = signed_claims(token, keys, config)?;
    let now = now.0 / 1_000;
    let time = |name: &str| claims[name].as_u64().unwrap_or(0);
    if time("exp").saturating_add(SKEW_S) <= now || time("nbf") > now + SKEW_S {
        return Err(IdTokenError::OutOfTime);
    }
    let is_shared = claims["aud"].as_array().is_some_and(|all| all.len() > 1);
    let is_ours = claims.get("azp").map_or(!is_shared, |party| *party == config.client_id);
    if claims["nonce"] != nonce || !is_ours {
        return Err(IdTokenError::OtherSignIn);
    }
    let text = |name: &str| match claim(&claims, name).as_str() {
        Some("") | None => Err(IdTokenError::Nameless(name.to_owned())),
        Some(text) => Ok(text.to_owned()),
    };
    let subject = text("sub")?;
    let name = text(&config.name_claim)?;
    let fits = |grant: &&OidcGrant| match claim(&claims, &grant.claim) {
        Value::Array(values) => values.iter().any(|value| *value == grant.value),
        value => *value == grant.value,
    };
    let Some(grant) = config.grants.iter().find(fits) else {
        return Err(IdTokenError::NoRole(name));
    };
    Ok(Person { subject, name, role: grant.role, tenant: grant.tenant.as_deref().map(Into::into) })
}

fn signed_claims(token: &str, keys: &[Jwk], config: &OidcConfig) -> Result<Value, IdTokenError> {
    let header = jsonwebtoken::decode_header(token)?;
    let mut named =
        keys.iter().filter(|key| header.kid.is_none() || key.common.key_id == header.kid);
    let key = named.find_map(signing_key).ok_or(IdTokenError::UnknownKey)?;
    // The library rejects an algorithm that does not match the key's type.
    let mut validation = Validation::new(header.alg);
    validation.set_issuer(&[config.issuer.as_str()]);
    validation.set_audience(&[&config.client_id]);
    validation.set_required_spec_claims(&["iss", "aud"]);
    // The caller checks expiry against the node's clock.
    validation.validate_exp = false;
    Ok(jsonwebtoken::decode(token, &key, &validation)?.claims)
}

/// Returns the key that verifies signatures, or `None` if the provider's key is not fit for that.
fn signing_key(published: &Jwk) -> Option<DecodingKey> {
    let key = DecodingKey::from_jwk(published).ok()?;
    let is_sound = match (key.family(), key.kind()) {
        // 2,048 bits are required (RFC 7518, section 3.3). Leading zeros add only to the CPU time.
        (_, DecodingKeyKind::RsaModulusExponent { n, .. }) => {
            let n = n.trim_prefix(&[0]);
            (2_048..=8_192).contains(&(8 * n.len())) && n[0] != 0
        }
        (AlgorithmFamily::Ec, _) => true,
        // The library panics on a shorter key.
        (AlgorithmFamily::Ed, DecodingKeyKind::SecretOrDer(point)) => point.len() == 32,
        // A published symmetric key would let anyone sign tokens.
        _ => false,
    };
    (is_sound && published.common.public_key_use != Some(PublicKeyUse::Encryption)).then_some(key)
}

/// Returns a claim by name or dotted path. `email` counts only if it is verified, because many
/// providers let users enter any address.
fn claim<'a>(claims: &'a Value, name: &str) -> &'a Value {
    if name == "email" && claims["email_verified"] != true && claims["email_verified"] != "true" {
        return &Value::Null;
    }
    claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |value, key| &value[key]))
}

const SKEW_S: u64 = 60;

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use holdline_model::access::AccessRole;

    use super::*;

    /// Signed with OpenSSL; expires at Unix time 1000. Forged tokens are tested in `cluster-tests`.
    const TOKEN: &str = "\
        eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJodHRwczovL2kiLCJhdWQiOiJoIiwic3ViIjoiYW5uIiwiZXhwIjoxMDA\
        wLCJub25jZSI6Im4ifQ.IwmxeTOQOvMwKTWRZuqkX3OOfusN_X7SFjwDqNdHgKh2qBzhJ4DmFBG99y2YnLQ4QZd3\
        9a_iVdeFYumak5glePwos9BSwtrh8RCAI82NxXQu7bdcNDQP27ep6iIJCkiadySnXIGGPmEKx_-fxVWwvcAMHwty\
        f9U2VlKailFdYjOldvwcfX9aO2SuvOyccpVlxzPd82n7XXSVHFr1jP2aGOS7SEv1lpN4qxDkESk1Q9uk3ZOBWBuH\
        IxAOCH9tAqwhPS77FeszORz_CUTKIMYNkfeQDzikM4GDqEAL4cRabUrIx-QbvWDjghncryQgOBUpSILHknn-wxwG\
        l2UiW1-TVw";
    const MODULUS: &str = "\
        wtnzxH-rGNotqxfsuSnsW1uYUWA8O0afLoc_GmOjobKew2LpMluBoE_IM2ehj5wHMvKYooLhZMa7w2qkrfPrheVg\
        --pCIFctK5L0wrYjZ1udxz7QhckjO9BJ3oLx3bcwdIbtrLtxoD1hJBOCFvL5ObBmti64jL70uSXfgdgRWqarZ7C4\
        T7hnEPgAypfXmhhQR7T-xb88oddfQbsvDjWKp0jIl7VCkGwNgjV5fLRMC424HcQdbJsvpMuMqhRPAE12PUMEobIi\
        xnKejmpvETL_SrpXqaTnm3b2HoLS6n1jL0mnh25KBPi6aA65GQDF7_ujVEsDP_GX5kf96ilo87qNzQ";

    fn provider() -> (Vec<Jwk>, OidcConfig) {
        let keys = serde_json::json!([{"kty": "RSA", "n": MODULUS, "e": "AQAB"}]);
        let keys: Vec<Jwk> = serde_json::from_value(keys).unwrap();
        let config = OidcConfig {
            issuer: "https://i".to_owned().try_into().unwrap(),
            client_id: "h".into(),
            client_secret: None,
            ca: None,
            scopes: Vec::new(),
            name_claim: "sub".into(),
            session: std::time::Duration::ZERO,
            grants: vec![OidcGrant {
                claim: "sub".into(),
                value: "ann".into(),
                role: AccessRole::Viewer,
                tenant: None,
            }],
        };
        (keys, config)
    }

    #[test]
    fn an_rs256_token_is_accepted_until_a_minute_after_expiry() {
        let (keys, config) = provider();
        let at = |ms| verify(TOKEN, &keys, &config, "n", Millis(ms));
        assert_eq!(at(1_059_999).unwrap().name, "ann");
        assert_matches!(at(1_060_000), Err(IdTokenError::OutOfTime));
    }

    #[test]
    fn malformed_weak_and_unknown_keys_are_ignored() {
        let (good, config) = provider();
        let eddsa = TOKEN.replace("eyJhbGciOiJSUzI1NiJ9", "eyJhbGciOiJFZERTQSJ9");
        for (key, token) in [
            (serde_json::json!({"kty": "OKP", "crv": "Ed25519", "x": "AQAB"}), eddsa.as_str()),
            (serde_json::json!({"kty": "RSA", "n": MODULUS[..172], "e": "AQAB"}), TOKEN),
            (
                serde_json::json!({"kty": "RSA", "n": "A".repeat(172) + &MODULUS[..172], "e": "AQAB"}),
                TOKEN,
            ),
            (
                serde_json::json!({"kty": "RSA", "n": "A".repeat(4_000) + MODULUS, "e": "AQAB"}),
                TOKEN,
            ),
            (serde_json::json!({"kty": "AKP", "pub": "AQAB"}), TOKEN),
        ] {
            let mut keys = vec![serde_json::from_value(key).unwrap()];
            let alone = verify(token, &keys, &config, "n", Millis(0));
            assert_matches!(alone, Err(IdTokenError::UnknownKey), "{keys:?}");
            keys.extend(good.clone());
            assert_eq!(verify(TOKEN, &keys, &config, "n", Millis(0)).unwrap().name, "ann");
        }
    }

    #[test]
    fn fuzzed_tokens_cause_no_panic() {
        let (keys, config) = provider();
        holdline_fuzz::text(&[TOKEN], 300, |token| {
            verify(token, &keys, &config, "n", Millis(0)).is_ok()
        });
    }
}
