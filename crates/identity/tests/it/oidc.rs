//! Tests of ID tokens: those of Entra ID and Okta, and those that no honest provider would issue.

use super::SeededEntropy;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use identity::oidc::{ExpectedClaims, IdToken, ProviderIdentity, verify};
use keyring::SigningKey;
use serde_json::{Value, json};

/// Signs a token with the key generated from `seed`, and verifies it. `overrides` replaces default claims. The
/// provider's key is generated from seed 1.
fn sign_and_verify<'a>(
    algorithm: &str,
    seed: u8,
    name_claim: &'a str,
    overrides: &Value,
) -> Result<IdToken<'a>, &'static str> {
    let mut claims = json!({"iss": "https://id", "aud": "us", "exp": 2000, "nonce": "n", "sub": "Ab",
        "email": "Carol@acme.example", "email_verified": true});
    claims.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    let signed = [json!({"alg": algorithm}), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    let signature = BASE64.encode(SigningKey::generate(&SeededEntropy(seed)).sign(signed.as_bytes()).as_bytes());
    let public_key = BASE64.encode(SigningKey::generate(&SeededEntropy(1)).verifying_key().as_bytes());
    let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": public_key}]});
    let expected = ExpectedClaims { issuer: "https://id", client_id: "us", nonce: "n", name_claim, now_ms: 1_000_000 };
    verify(&format!("{signed}.{signature}"), &keys, expected)
}

fn identify(algorithm: &str, seed: u8, name_claim: &str, overrides: &Value) -> Result<ProviderIdentity, &'static str> {
    sign_and_verify(algorithm, seed, name_claim, overrides)?.identify(None)
}

#[test]
fn id_token_needs_valid_claims_and_signature() {
    assert!(identify("EdDSA", 1, "email", &json!({})).unwrap().has_name("carol@acme.example"));
    let person = identify("EdDSA", 1, "sub", &json!({"aud": ["us", "them"], "azp": "us", "amr": ["pwd"]})).unwrap();
    assert!(person.has_name("Ab") && !person.has_name("ab") && !person.has_second_factor);
    for (overrides, reason) in [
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
        assert!(identify("EdDSA", 1, "email", &overrides).unwrap_err().contains(reason), "{overrides}");
    }
    for (algorithm, seed) in [("none", 1), ("HS256", 1), ("RS256", 1), ("EdDSA", 2)] {
        assert!(identify(algorithm, seed, "sub", &json!({})).unwrap_err().contains("no key"), "{algorithm}");
    }
}

#[test]
fn entra_id_email_is_trusted_only_if_domain_is_verified() {
    let token_with_edov = |claim_value: Value| {
        sign_and_verify("EdDSA", 1, "email", &json!({"email_verified": null, "xms_edov": claim_value})).unwrap()
    };
    assert!(!token_with_edov(json!(true)).needs_user_info());
    assert!(token_with_edov(json!(true)).identify(None).unwrap().has_name("carol@acme.example"));
    for claim_value in [json!(false), json!("0"), json!(null)] {
        assert!(token_with_edov(claim_value).identify(None).unwrap_err().contains("xms_edov"));
    }
    assert!(identify("EdDSA", 1, "email", &json!({"email_verified": false, "xms_edov": true})).is_err());
}

#[test]
fn oidc_user_info_must_match_id_token_subject() {
    let minimal_token = sign_and_verify("EdDSA", 1, "email", &json!({"email_verified": null})).unwrap();
    assert!(minimal_token.needs_user_info());
    let info = json!({"sub": "Ab", "email": "ng@acme.example", "email_verified": true, "amr": ["mfa"]});
    let person = minimal_token.identify(Some(&info)).unwrap();
    assert_eq!((person.name.as_str(), person.has_second_factor), ("ng@acme.example", false));
    for (info, reason) in [
        (json!({"sub": "ab", "email": "ng@acme.example", "email_verified": true}), "another person"),
        (json!({"email": "ng@acme.example", "email_verified": true}), "another person"),
        (json!({"sub": "Ab", "email": "ng@acme.example"}), "not verified"),
        (json!({"sub": "Ab", "email_verified": true}), "lacks"),
    ] {
        assert!(minimal_token.identify(Some(&info)).unwrap_err().contains(reason), "{info}");
    }
}

#[test]
fn oidc_login_counts_as_second_factor_only_with_mfa_claim() {
    let has_factor =
        |methods: &[&str]| identify("EdDSA", 1, "sub", &json!({"amr": methods})).unwrap().has_second_factor;
    assert!(has_factor(&["sms", "mfa", "pwd"]) && has_factor(&["fido", "mfa"]) && has_factor(&["rsa", "ngcmfa"]));
    assert!(!has_factor(&[]) && !has_factor(&["otp"]) && !has_factor(&["x509"]) && !has_factor(&["wia", "wiaormfa"]));
}
