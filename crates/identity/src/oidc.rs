//! OpenID Connect: the values that tie a login at a provider to its beginning, and the verification of ID tokens.
//!
//! The provider only says who somebody is. Accounts, roles and sessions never come from it.

use crate::base64url::{decode, encode};
use keyring::mac::sha256;
use keyring::public::{Algorithm, PublicKey};
use keyring::{MacKey, Secret};
use serde_json::Value;

/// The tolerated difference between the provider's clock and ours.
const SKEW_SECONDS: f64 = 60.0;
/// The values of `amr` that mean several factors: `mfa` from RFC 8176, and Entra ID's equivalent.
const MULTI_FACTOR_METHODS: [&str; 2] = ["mfa", "ngcmfa"];

/// The values of one login. Every node derives the same values from the login's ticket.
pub struct LoginFlow {
    /// The value that comes back with the browser.
    pub state: String,
    /// The value that comes back in the ID token.
    pub nonce: String,
    /// The secret without which the code is useless (RFC 7636). Only the provider gets it.
    pub code_verifier: String,
}

/// The conditions on an ID token.
#[derive(Clone, Copy, Debug)]
pub struct ExpectedClaims<'a> {
    pub issuer: &'a str,
    /// The cluster's id at the provider.
    pub client_id: &'a str,
    /// The nonce of the login.
    pub nonce: &'a str,
    /// The claim that names the person.
    pub name_claim: &'a str,
    /// The time, in Unix milliseconds.
    pub now_ms: u64,
}

/// A verified ID token.
#[derive(Clone, Debug)]
pub struct IdToken<'a> {
    claims: Value,
    /// The claim that names the person.
    name_claim: &'a str,
}

/// A person according to a provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProviderIdentity {
    /// The value of the claim that names the person.
    pub name: String,
    /// Whether the provider says that it has checked several factors (RFC 8176).
    pub has_second_factor: bool,
    ignores_case: bool,
}

impl LoginFlow {
    /// Derives the values from a secret of the cluster.
    pub fn derive(secret: &Secret, ticket: &str) -> Self {
        let derive = |purpose| encode(MacKey::new(&secret.derive(purpose)).sign(ticket.as_bytes()).as_bytes());
        Self {
            state: derive("holdfast oidc state 1"),
            nonce: derive("holdfast oidc nonce 1"),
            code_verifier: derive("holdfast oidc verifier 1"),
        }
    }

    /// Returns the code challenge of the method `S256`.
    pub fn code_challenge(&self) -> String {
        encode(sha256(self.code_verifier.as_bytes()))
    }
}

impl IdToken<'_> {
    /// Returns whether the token lacks the name or the e-mail verification claim. Providers such as Okta return those
    /// only from their UserInfo endpoint.
    pub fn needs_user_info(&self) -> bool {
        !self.claims[self.name_claim].is_string()
            || self.name_claim == "email" && is_email_verified(&self.claims).is_none()
    }

    /// Returns the person, who is named by the response of the UserInfo endpoint if there is one.
    ///
    /// # Errors
    /// The reason why the login is refused.
    pub fn identify(&self, user_info: Option<&Value>) -> Result<ProviderIdentity, &'static str> {
        // That response is not signed, and only its subject ties it to this login (OpenID Connect Core, 5.3.2).
        if user_info.is_some_and(|info| !info["sub"].is_string() || info["sub"] != self.claims["sub"]) {
            return Err("the provider's UserInfo is about another person than the ID token");
        }
        let source = user_info.unwrap_or(&self.claims);
        let name =
            source[self.name_claim].as_str().ok_or("the provider's answer lacks the claim that names the person")?;
        // Many providers let people type in any address.
        if self.name_claim == "email" && is_email_verified(source) != Some(true) {
            return Err("the e-mail address is not verified: the provider must send email_verified or xms_edov");
        }
        let mut methods = self.claims["amr"].as_array().into_iter().flatten().filter_map(Value::as_str);
        Ok(ProviderIdentity {
            name: name.to_owned(),
            has_second_factor: methods.any(|method| MULTI_FACTOR_METHODS.contains(&method)),
            ignores_case: matches!(self.name_claim, "email" | "preferred_username" | "upn"),
        })
    }
}

impl ProviderIdentity {
    /// Returns whether `name` is this person's name at the provider. Case is ignored for `email` and similar claims.
    pub fn has_name(&self, name: &str) -> bool {
        if self.ignores_case { self.name.eq_ignore_ascii_case(name) } else { self.name == name }
    }
}

/// Verifies an ID token with the provider's JSON Web Key Set.
///
/// # Errors
/// The reason why it is refused.
pub fn verify<'a>(token: &str, keys: &Value, expected: ExpectedClaims<'a>) -> Result<IdToken<'a>, &'static str> {
    let claims = verify_signature(token, keys)?;
    let now_seconds = expected.now_ms as f64 / 1000.0;
    let audiences = claims["aud"].as_array().map_or(std::slice::from_ref(&claims["aud"]), Vec::as_slice);
    // We must be an audience, and the authorised party (`azp`) if there is one; without it, the only audience.
    let is_for_us = audiences.iter().any(|audience| audience == expected.client_id)
        && claims.get("azp").map_or(audiences.len() == 1, |party| party == expected.client_id);
    let is_current = claims["exp"].as_f64().is_some_and(|end| now_seconds < end + SKEW_SECONDS)
        && claims["nbf"].as_f64().is_none_or(|start| start <= now_seconds + SKEW_SECONDS);
    let rules = [
        (claims["iss"] == expected.issuer, "the ID token has the wrong issuer"),
        (is_for_us, "the ID token is for another client"),
        (is_current, "the ID token has expired, or is not valid yet"),
        (claims["nonce"] == expected.nonce, "the ID token belongs to another login"),
    ];
    if let Some((_, reason)) = rules.into_iter().find(|(holds, _)| !holds) {
        return Err(reason);
    }
    Ok(IdToken { claims, name_claim: expected.name_claim })
}

/// Returns whether the claim `email` is verified, if the claims say so. Entra ID has `xms_edov` for this.
fn is_email_verified(claims: &Value) -> Option<bool> {
    let claim = [&claims["email_verified"], &claims["xms_edov"]].into_iter().find(|value| !value.is_null())?;
    Some(claim.as_bool().unwrap_or_else(|| matches!(claim.as_str(), Some("true" | "1"))))
}

/// Returns the claims of a token that one of the keys has signed.
fn verify_signature(token: &str, keys: &Value) -> Result<Value, &'static str> {
    const MALFORMED: &str = "the ID token is not a valid JSON Web Token";
    let json = |part| decode(part).and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok()).ok_or(MALFORMED);
    let (signed, signature) = token.rsplit_once('.').ok_or(MALFORMED)?;
    let (header, claims) = signed.split_once('.').ok_or(MALFORMED)?;
    let header = json(header)?;
    let signature = decode(signature).ok_or(MALFORMED)?;
    if header.get("crit").is_some() {
        return Err("the ID token requires an unsupported extension (crit)");
    }
    // Try the keys with the token's key id, or all if it has none, unless they are for another use than signing.
    let is_candidate = |key: &&Value| {
        header.get("kid").is_none_or(|id| *id == key["kid"]) && key.get("use").is_none_or(|purpose| purpose == "sig")
    };
    let candidates = keys["keys"].as_array().into_iter().flatten().filter(is_candidate);
    let mut usable = candidates.filter_map(|key| parse_public_key(header["alg"].as_str()?, key));
    if !usable.any(|key| key.is_valid_signature(signed.as_bytes(), &signature)) {
        return Err("no key of the provider has signed the ID token with RS256, ES256 or EdDSA");
    }
    json(claims)
}

/// Parses a JSON Web Key. Returns `None` if the key does not suit the algorithm.
fn parse_public_key(algorithm: &str, key: &Value) -> Option<PublicKey> {
    const UNCOMPRESSED: u8 = 4;
    let bytes = |name: &str| decode(key[name].as_str()?);
    match (algorithm, key["kty"].as_str()?, key["crv"].as_str()) {
        ("RS256", "RSA", _) => PublicKey::from_rsa_components(&bytes("n")?, &bytes("e")?),
        ("ES256", "EC", Some("P-256")) => {
            PublicKey::parse(Algorithm::Es256Fixed, &[vec![UNCOMPRESSED], bytes("x")?, bytes("y")?].concat())
        }
        ("EdDSA" | "Ed25519", "OKP", Some("Ed25519")) => PublicKey::parse(Algorithm::Ed25519, &bytes("x")?),
        _ => None,
    }
}
