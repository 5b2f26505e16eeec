//! The parts of logins and sessions that only nodes on real machines have.

mod confirmation;
mod provider;

pub use confirmation::Honoured;
pub(crate) use confirmation::confirm;
pub(crate) use provider::Provider;
pub use provider::ProviderConfig;

use crate::config::Sessions;
use crate::node::Node;
use crate::problems::starting;
use anyhow::{Context as _, ensure};
use api::core::Answer;
use confirmation::Confirmation;
use identity::passkey::RelyingParty;
use reqwest::Url;
use std::collections::BTreeMap;

/// The checked section `[sessions]`, with the state that belongs to it.
pub(crate) struct Logins {
    pub party: RelyingParty,
    pub providers: BTreeMap<String, Provider>,
    confirmation: Confirmation,
}

impl Logins {
    /// Checks the section. Clients reach the node at `api_port`.
    pub fn open(config: &Sessions, api_port: u16) -> anyhow::Result<Self> {
        let mut providers = BTreeMap::new();
        for (name, provider) in &config.oidc {
            providers.insert(name.clone(), Provider::open(provider).with_context(|| format!("sessions.oidc.{name}"))?);
        }
        Ok(Self { party: party(config, api_port)?, providers, confirmation: Confirmation::new(config.when_cut_off) })
    }
}

impl Node {
    pub(crate) fn logins(&self) -> Answer<&Logins> {
        self.logins.get().ok_or_else(starting)
    }
}

fn party(config: &Sessions, api_port: u16) -> anyhow::Result<RelyingParty> {
    let id = config.passkey_domain.clone();
    ensure!(
        Url::parse(&format!("https://{id}")).is_ok_and(|url| url.domain() == Some(id.as_str())),
        "sessions.passkey_domain = '{id}': a domain in small letters, without scheme or port; browsers refuse addresses"
    );
    for origin in &config.passkey_origins {
        let is_within = |host: &str| host == id || host.ends_with(&format!(".{id}"));
        let fits = |url: Url| {
            let is_secure = url.scheme() == "https" || id == "localhost";
            is_secure && url.origin().ascii_serialization() == *origin && url.domain().is_some_and(is_within)
        };
        ensure!(
            Url::parse(origin).is_ok_and(fits),
            "sessions.passkey_origins: '{origin}' is not https://HOST or https://HOST:PORT with a host in {id}"
        );
    }
    let mut origins = config.passkey_origins.clone();
    if origins.is_empty() {
        origins = vec![format!("https://{id}"), format!("https://{id}:{api_port}")];
    }
    Ok(RelyingParty { id, origins })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passkeys_are_for_pages_of_their_domain() {
        let fits = |domain: &str, origin: &str| {
            let (passkey_domain, passkey_origins) = (domain.into(), vec![origin.into()]);
            party(&Sessions { passkey_domain, passkey_origins, ..Sessions::default() }, 1).is_ok()
        };
        assert!(fits("example.com", "https://eu.example.com:7401"));
        for origin in ["https://badexample.com", "http://example.com", "https://example.com/"] {
            assert!(!fits("example.com", origin), "{origin}");
        }
        assert!(!fits("127.0.0.1", "https://127.0.0.1"));
    }
}
