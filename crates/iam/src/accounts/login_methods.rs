//! The section `[sessions]` of the configuration, and the relying party and identity providers that are built from it.

use super::oidc_provider::{MatchBy, OidcProvider, ProviderConfig};
use anyhow::{Context as _, ensure};
use identity::passkey::RelyingParty;
use replica::auth::confirmation::CutOffPolicy;
use reqwest::Url;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The relying party for passkeys and the identity providers, built from the section `[sessions]`.
pub struct LoginMethods {
    pub(super) relying_party: RelyingParty,
    pub(super) providers: BTreeMap<String, OidcProvider>,
}

impl LoginMethods {
    /// Checks the section. Clients reach the node at `api_port`.
    pub fn open(config: &SessionsConfig, api_port: u16) -> anyhow::Result<Self> {
        let mut providers = BTreeMap::new();
        for (name, provider) in &config.oidc {
            providers
                .insert(name.clone(), OidcProvider::open(provider).with_context(|| format!("sessions.oidc.{name}"))?);
        }
        for warning in impersonation_warnings(config) {
            tracing::warn!("{warning}");
        }
        Ok(Self { relying_party: build_relying_party(config, api_port)?, providers })
    }

    /// Returns whether people of a tenant log in by the `externalId` of their accounts.
    pub(super) fn matches_external_ids(&self, tenant: &str) -> bool {
        self.providers
            .values()
            .any(|provider| provider.config.tenant == tenant && provider.config.match_by == MatchBy::ExternalId)
    }
}

/// Returns the ways in which one person could log in as another.
fn impersonation_warnings(config: &SessionsConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, provider) in &config.oidc {
        let ProviderConfig { claim, tenant, issuer, .. } = provider;
        // An address counts only if the provider has verified it.
        if !["sub", "oid", "email"].contains(&claim.as_str()) {
            warnings.push(format!(
                "sessions.oidc.{name}: people who can set their claim '{claim}' can log in as others: prefer 'sub'"
            ));
        }
        if config.oidc.values().any(|other| other.tenant == *tenant && other.issuer != *issuer) {
            warnings.push(format!("sessions.oidc.{name}: it can log in the people of the other providers of {tenant}"));
        }
    }
    warnings
}

fn build_relying_party(config: &SessionsConfig, api_port: u16) -> anyhow::Result<RelyingParty> {
    let id = config.passkey_domain.clone();
    ensure!(
        Url::parse(&format!("https://{id}")).is_ok_and(|url| url.domain() == Some(id.as_str())),
        "sessions.passkey_domain = '{id}': must be a lowercase domain without scheme or port; browsers reject IP \
         addresses"
    );
    for origin in &config.passkey_origins {
        let is_in_domain = |host: &str| host == id || host.ends_with(&format!(".{id}"));
        let is_valid = |url: Url| {
            let is_secure = url.scheme() == "https" || id == "localhost";
            is_secure && url.origin().ascii_serialization() == *origin && url.domain().is_some_and(is_in_domain)
        };
        ensure!(
            Url::parse(origin).is_ok_and(is_valid),
            "sessions.passkey_origins: '{origin}' is not https://HOST or https://HOST:PORT with a host in {id}"
        );
    }
    let mut origins = config.passkey_origins.clone();
    if origins.is_empty() {
        origins = vec![format!("https://{id}"), format!("https://{id}:{api_port}")];
    }
    Ok(RelyingParty { id, origins })
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields, default, expecting = "a section: [sessions]")]
pub struct SessionsConfig {
    /// The lifetime of a session, 1 to 1440. More than 720 has the effect of 720.
    pub lifetime_minutes: u32,
    /// A list of leaked passwords that nobody may choose: a SHA-1 hash in each line, sorted, as `Pwned Passwords` has
    /// them.
    pub leaked_passwords: Option<PathBuf>,
    /// The domain that passkeys are made for: WebAuthn's relying party id. A change makes all passkeys useless.
    pub passkey_domain: String,
    /// The origins of the pages that may use passkeys; by default the domain itself, with or without the API's port.
    pub passkey_origins: Vec<String>,
    /// The identity providers, each in a section `[sessions.oidc.NAME]`.
    pub oidc: BTreeMap<String, ProviderConfig>,
    /// The sessions that this node honours without a majority of the control group: `local` (the default), `none` or
    /// `all`.
    pub when_cut_off: CutOffPolicy,
}

impl Default for SessionsConfig {
    fn default() -> Self {
        Self {
            lifetime_minutes: 480,
            leaked_passwords: None,
            passkey_domain: "localhost".into(),
            passkey_origins: Vec::new(),
            oidc: BTreeMap::new(),
            when_cut_off: CutOffPolicy::default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oidc_config_that_allows_impersonation_causes_warning() {
        let warning_count = |providers: &[[&str; 3]]| {
            let section = |[tenant, issuer, claim]: &[&str; 3]| {
                let section =
                    serde_json::json!({"tenant": tenant, "issuer": issuer, "client_id": "us", "claim": claim});
                (format!("{tenant}-{issuer}"), serde_json::from_value(section).unwrap())
            };
            impersonation_warnings(&SessionsConfig {
                oidc: providers.iter().map(section).collect(),
                ..SessionsConfig::default()
            })
            .len()
        };
        assert_eq!(warning_count(&[["acme", "a", "oid"], ["bolt", "b", "email"]]), 0);
        assert_eq!(warning_count(&[["acme", "a", "preferred_username"]]), 1);
        assert_eq!(warning_count(&[["acme", "a", "sub"], ["acme", "b", "sub"]]), 2);
    }

    #[test]
    fn passkey_origins_must_be_in_domain() {
        let is_valid = |domain: &str, origin: &str| {
            let passkey_domain = domain.into();
            let passkey_origins = vec![origin.into()];
            build_relying_party(&SessionsConfig { passkey_domain, passkey_origins, ..SessionsConfig::default() }, 1)
                .is_ok()
        };
        assert!(is_valid("example.com", "https://eu.example.com:7401"));
        for origin in ["https://badexample.com", "http://example.com", "https://example.com/"] {
            assert!(!is_valid("example.com", origin), "{origin}");
        }
        assert!(!is_valid("127.0.0.1", "https://127.0.0.1"));
    }
}
