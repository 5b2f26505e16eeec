//! Tests of ID tokens: those of Entra ID and Okta, and those that no honest provider would issue.

use super::Seed;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use identity::oidc::{Expected, IdToken, Identified, verify};
use keyring::SigningKey;
use serde_json::{Value, json};

/// Verifies a token with other claims, which the key from `seed` has signed. The provider has the key from 1.
fn token<'a>(algorithm: &str, seed: u8, claim: &'a str, other: &Value) -> Result<IdToken<'a>, &'static str> {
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

fn verified(algorithm: &str, seed: u8, claim: &str, other: &Value) -> Result<Identified, &'static str> {
    token(algorithm, seed, claim, other)?.identify(None)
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

#[test]
fn entra_id_verifies_an_address_by_its_domain() {
    let by_domain =
        |said: Value| token("EdDSA", 1, "email", &json!({"email_verified": null, "xms_edov": said})).unwrap();
    assert!(!by_domain(json!(true)).needs_user_info());
    assert!(by_domain(json!(true)).identify(None).unwrap().is("carol@acme.example"));
    for said in [json!(false), json!("0"), json!(null)] {
        assert!(by_domain(said).identify(None).unwrap_err().contains("xms_edov"));
    }
    assert!(verified("EdDSA", 1, "email", &json!({"email_verified": false, "xms_edov": true})).is_err());
}

#[test]
fn user_info_counts_only_for_the_subject_of_the_token() {
    let thin = token("EdDSA", 1, "email", &json!({"email_verified": null})).unwrap();
    assert!(thin.needs_user_info());
    let info = json!({"sub": "Ab", "email": "ng@acme.example", "email_verified": true, "amr": ["mfa"]});
    let person = thin.identify(Some(&info)).unwrap();
    assert_eq!((person.name.as_str(), person.has_second_factor), ("ng@acme.example", false));
    for (info, why) in [
        (json!({"sub": "ab", "email": "ng@acme.example", "email_verified": true}), "another person"),
        (json!({"email": "ng@acme.example", "email_verified": true}), "another person"),
        (json!({"sub": "Ab", "email": "ng@acme.example"}), "not verified"),
        (json!({"sub": "Ab", "email_verified": true}), "lacks"),
    ] {
        assert!(thin.identify(Some(&info)).unwrap_err().contains(why), "{info}");
    }
}

#[test]
fn a_second_factor_counts_only_if_the_provider_says_that_there_were_several() {
    let has = |methods: &[&str]| verified("EdDSA", 1, "sub", &json!({"amr": methods})).unwrap().has_second_factor;
    assert!(has(&["sms", "mfa", "pwd"]) && has(&["fido", "mfa"]) && has(&["rsa", "ngcmfa"]));
    assert!(!has(&[]) && !has(&["otp"]) && !has(&["x509"]) && !has(&["wia", "wiaormfa"]));
}
