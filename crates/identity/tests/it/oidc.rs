//! Tests of ID tokens that no honest provider would issue.

use super::Seed;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use identity::oidc::{Expected, Identified, verify};
use keyring::SigningKey;
use serde_json::{Value, json};

/// Verifies a token with other claims, which the key from `seed` has signed. The provider has the key from 1.
fn verified(algorithm: &str, seed: u8, claim: &str, other: &Value) -> Result<Identified, &'static str> {
    let mut claims = json!({"iss": "https://id", "aud": "us", "exp": 2000, "nonce": "n", "sub": "Ab",
        "email": "Carol@acme.example", "email_verified": true});
    claims.as_object_mut().unwrap().extend(other.as_object().unwrap().clone());
    let signed = [json!({"alg": algorithm}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = BASE64.encode(SigningKey::generate(&Seed(seed)).sign(signed.as_bytes()).as_bytes());
    let public = BASE64.encode(SigningKey::generate(&Seed(1)).verifying_key().as_bytes());
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": public}]});
    let expected = Expected { issuer: "https://id", client_id: "us", nonce: "n", claim, now_ms: 1_000_000 };
    verify(&format!("{signed}.{signature}"), &keys, expected)
}

#[test]
fn an_id_token_counts_only_from_its_issuer_for_this_client_and_login() {
    assert!(verified("EdDSA", 1, "email", &json!({})).unwrap().is("carol@acme.example"));
    let person = verified("EdDSA", 1, "sub", &json!({"aud": ["us", "them"], "azp": "us", "amr": ["pwd"]})).unwrap();
    assert!(person.is("Ab") && !person.is("ab") && !person.has_second_factor);
    for (other, why) in [
        (json!({"iss": "https://other"}), "issuer"),
        (json!({"aud": "them"}), "client"),
        (json!({"aud": ["us", "them"]}), "client"),
        (json!({"azp": "them"}), "client"),
        (json!({"exp": 900}), "expired"),
        (json!({"exp": null}), "expired"),
        (json!({"nbf": 1100}), "not valid yet"),
        (json!({"nonce": null}), "another login"),
        (json!({"email_verified": false}), "verified"),
        (json!({"email": null}), "lacks"),
    ] {
        assert!(verified("EdDSA", 1, "email", &other).unwrap_err().contains(why), "{other}");
    }
    for (algorithm, seed) in [("none", 1), ("HS256", 1), ("RS256", 1), ("EdDSA", 2)] {
        assert!(verified(algorithm, seed, "sub", &json!({})).unwrap_err().contains("no key"), "{algorithm}");
    }
}
