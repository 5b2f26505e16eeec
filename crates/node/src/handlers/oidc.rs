//! Logins at an identity provider. A provider opens only those accounts of its own tenant that are linked to it.

use crate::logins::Provider;
use crate::node::Node;
use crate::problems::{RETRY_AFTER, starting};
use api::core::Answer;
use api::problem::{Problem, Unavailable};
use api::types::{Caller, LoggedIn, OidcLogin, OidcOptions, OidcStart};
use identity::Account;
use identity::challenge::Purpose;
use identity::oidc::{self, Expected, Flow, Identified};
use std::sync::Arc;

#[async_trait::async_trait]
impl api::core::Oidc for Node {
    async fn oidc_options(&self, caller: &Caller, request: OidcStart) -> Answer<OidcOptions> {
        let OidcStart { provider: name, redirect_uri } = request;
        let provider = self.provider(&name)?;
        if !provider.config.allows(&redirect_uri) {
            let rule = "one of the provider's redirect_uris, or http://127.0.0.1:PORT/callback";
            return Err(Problem::invalid("redirect_uri", rule));
        }
        let ticket = self.challenge(caller, Purpose::Oidc { provider: name, redirect_uri: redirect_uri.clone() })?;
        let flow = self.flow(&ticket)?;
        let url = provider.login_page(&flow, &redirect_uri).await.map_err(|error| failing(provider, &error))?;
        Ok(OidcOptions { url, state: flow.state, ticket })
    }

    async fn oidc_login(&self, caller: &Caller, request: OidcLogin) -> Answer<LoggedIn> {
        let ticket = self.session_keys().ok_or_else(starting)?.answered(&request.ticket, self.occasion(caller));
        let (name, redirect_uri) = match ticket.map(|ticket| ticket.purpose) {
            Ok(Purpose::Oidc { provider, redirect_uri }) => (provider, redirect_uri),
            other => {
                return Err(self.refuse_proof(caller, None, "oidc", other.err().unwrap_or("it is no ticket")).await);
            }
        };
        let (provider, method) = (self.provider(&name)?, format!("oidc:{name}"));
        let person = self.identified(provider, &redirect_uri, &request).await?;
        let (account, person) = match person.and_then(|person| Ok((self.linked(provider, &person)?, person))) {
            Ok(both) => both,
            Err(why) => return Err(self.refuse_proof(caller, None, &method, why).await),
        };
        if account.disabled {
            return Err(self.refuse_proof(caller, Some(&account), &method, "the account is disabled").await);
        }
        let draft = self.login_draft(caller, Some(&account), &method);
        let mut second_factor = person.has_second_factor || provider.config.second_factor;
        if !second_factor && self.control().profile(account.id).has_second_factor(&account) {
            let attempt =
                self.attempt(account.login.as_str(), Some(Arc::clone(&account)), caller.address, draft.clone())?;
            self.unlocked(&attempt).await?;
            second_factor = self.second_factor(&attempt, &account, request.totp.as_deref()).await?;
        }
        self.begin(caller, &account, second_factor, draft).await
    }
}

impl Node {
    fn provider(&self, name: &str) -> Answer<&Provider> {
        self.logins()?.providers.get(name).ok_or(Problem::not_found("provider"))
    }

    fn flow(&self, ticket: &str) -> Answer<Flow> {
        Ok(Flow::of(&self.control().keys.first().ok_or_else(starting)?.secret, ticket))
    }

    /// Asks the provider who has logged in. The inner error is the reason for a refusal.
    async fn identified(
        &self,
        provider: &Provider,
        redirect_uri: &str,
        request: &OidcLogin,
    ) -> Answer<Result<Identified, &'static str>> {
        let (config, flow) = (&provider.config, self.flow(&request.ticket)?);
        // One provider must never get the code of another.
        if request.code.is_empty() || request.iss.as_ref().is_some_and(|issuer| *issuer != config.issuer) {
            return Ok(Err("the code is not one of this provider's"));
        }
        let redeemed = provider.redeem(&flow, redirect_uri, &request.code).await;
        let Some((token, keys)) = redeemed.map_err(|error| failing(provider, &error))? else {
            return Ok(Err("the provider refuses the code: it was used, has expired, or is of another login"));
        };
        let expected = Expected {
            issuer: &config.issuer,
            client_id: &config.client_id,
            nonce: &flow.nonce,
            claim: &config.claim,
            now_ms: self.world.clock.wall_ms(),
        };
        Ok(oidc::verify(&token, &keys, expected))
    }

    /// Returns the account of a person in the provider's tenant.
    fn linked(&self, provider: &Provider, person: &Identified) -> Result<Arc<Account>, &'static str> {
        let control = self.control();
        let tenant = control.tenant(&provider.config.tenant).ok_or("the provider's tenant does not exist")?;
        let found = control.linked(tenant.id).find(|(_, name)| person.is(name));
        let standing = found.and_then(|(account, _)| control.standing(account.id, self.world.clock.wall_ms()));
        standing.ok_or("no account has this person's sso_name: ask an administrator")
    }
}

/// Logs why a provider fails, which strangers are not told.
fn failing(provider: &Provider, error: &anyhow::Error) -> Problem {
    tracing::warn!(issuer = provider.config.issuer, error = format!("{error:#}"), "an identity provider fails");
    let detail = "the identity provider cannot be reached, or refuses this cluster: the node's log says why";
    Problem::unavailable(Unavailable::Provider, detail, RETRY_AFTER)
}
