//! Logins at an identity provider. A provider can log in only those accounts of its own tenant that are linked to it.

use super::Accounts;
use super::credentials::LoginProofError;
use super::oidc_provider::{MatchBy, OidcProvider};
use crate::types::{LoginResponse, OidcLogin, OidcOptions, OidcProviders, OidcStart};
use api::ApiResult;
use api::problem::{Problem, UnavailableReason};
use api::types::Caller;
use identity::Account;
use identity::challenge::ChallengePurpose;
use identity::oidc::{self, ExpectedClaims, LoginFlow, ProviderIdentity};
use replica::problems::{RETRY_AFTER, starting_problem};
use std::sync::Arc;

impl Accounts {
    /// Lists the providers for the console. Others stay unlisted, because anybody may ask and names can reveal tenants.
    pub fn oidc_providers(&self) -> OidcProviders {
        let providers = self.login_methods.get().into_iter().flat_map(|logins| &logins.providers);
        let console_providers = providers.filter(|(_, provider)| provider.config.serves_console());
        OidcProviders { providers: console_providers.map(|(name, _)| name.clone()).collect() }
    }

    /// Returns the URL of a provider's login page, and a ticket: a signed challenge that the client sends back.
    pub async fn oidc_options(&self, caller: &Caller, request: OidcStart) -> ApiResult<OidcOptions> {
        let OidcStart { provider: name, redirect_uri } = request;
        let provider = self.find_provider(&name)?;
        let rule = "one of the provider's redirect_uris, or http://127.0.0.1:PORT/callback, also with localhost";
        let allowed_uri = provider.config.allowed_redirect_uri(&redirect_uri);
        let redirect_uri = allowed_uri.ok_or_else(|| Problem::invalid("redirect_uri", rule))?;
        let ticket = self
            .issue_challenge(caller, ChallengePurpose::Oidc { provider: name, redirect_uri: redirect_uri.clone() })?;
        let flow = self.derive_flow(&ticket)?;
        let url =
            provider.login_url(&flow, &redirect_uri).await.map_err(|error| provider_unavailable(provider, &error))?;
        Ok(OidcOptions { url, state: flow.state, ticket })
    }

    /// Asks the provider who has logged in, and starts a session. Failures are audited.
    pub async fn oidc_login(&self, caller: &Caller, request: OidcLogin) -> ApiResult<LoginResponse> {
        let ticket = self
            .node
            .session_keys()
            .ok_or_else(starting_problem)?
            .verify_challenge(&request.ticket, self.challenge_context(caller));
        let (name, redirect_uri) = match ticket.map(|ticket| ticket.purpose) {
            Ok(ChallengePurpose::Oidc { provider, redirect_uri }) => (provider, redirect_uri),
            other => {
                let reason = other.err().unwrap_or("the ticket was issued for another purpose");
                return Err(self.refuse_proof(caller, None, "oidc", reason).await);
            }
        };
        let provider = self.find_provider(&name)?;
        let method = format!("oidc:{name}");
        let linked = self.identify(provider, &redirect_uri, &request).await.and_then(|person| {
            let account = self.linked_account(provider, &person).map_err(LoginProofError::Refused)?;
            Ok((account, person))
        });
        let (account, person) = match linked {
            Ok(linked) => linked,
            Err(LoginProofError::Refused(reason)) => {
                return Err(self.refuse_proof(caller, None, &method, reason).await);
            }
            Err(LoginProofError::Failed(problem)) => return Err(problem),
        };
        if account.disabled {
            return Err(self.refuse_proof(caller, Some(&account), &method, "the account is disabled").await);
        }
        let draft = self.login_draft(caller, Some(&account), &method);
        // Unless the provider has checked a second factor, an account that has one here must pass it too.
        let mut has_second_factor = person.has_second_factor || provider.config.second_factor;
        if !has_second_factor && self.node.control().profile(account.id).has_second_factor(&account) {
            let attempt =
                self.new_attempt(account.login.as_str(), Some(Arc::clone(&account)), caller.address, draft.clone())?;
            self.check_lockout(&attempt).await?;
            has_second_factor = self.verify_second_factor(&attempt, &account, request.totp.as_deref()).await?;
        }
        self.start_session(caller, &account, has_second_factor, draft).await
    }

    fn find_provider(&self, name: &str) -> ApiResult<&OidcProvider> {
        self.login_methods()?.providers.get(name).ok_or(Problem::not_found("provider"))
    }

    /// Derives the login's state, nonce and PKCE verifier from its ticket, so that no node has to store them.
    fn derive_flow(&self, ticket: &str) -> ApiResult<LoginFlow> {
        Ok(LoginFlow::derive(&self.node.control().session_keys.first().ok_or_else(starting_problem)?.secret, ticket))
    }

    /// Exchanges the code at the provider, and returns the person who has logged in.
    async fn identify(
        &self,
        provider: &OidcProvider,
        redirect_uri: &str,
        request: &OidcLogin,
    ) -> Result<ProviderIdentity, LoginProofError> {
        let config = &provider.config;
        let flow = self.derive_flow(&request.ticket)?;
        // One provider must never get the code of another.
        if request.code.is_empty() || request.iss.as_ref().is_some_and(|issuer| *issuer != config.issuer) {
            return Err(LoginProofError::Refused("the code is not one of this provider's"));
        }
        let tokens = provider.exchange_code(&flow, redirect_uri, &request.code).await;
        let Some(tokens) = tokens.map_err(|error| provider_unavailable(provider, &error))? else {
            let reason = "the provider refuses the code: it was used, has expired, or belongs to another login";
            return Err(LoginProofError::Refused(reason));
        };
        let expected = ExpectedClaims {
            issuer: &config.issuer,
            client_id: &config.client_id,
            nonce: &flow.nonce,
            name_claim: &config.claim,
            now_ms: self.node.world.clock.wall_ms(),
        };
        let token = oidc::verify(&tokens.id_token, &tokens.keys, expected).map_err(LoginProofError::Refused)?;
        let user_info = if token.needs_user_info() {
            provider.fetch_user_info(&tokens).await.map_err(|error| provider_unavailable(provider, &error))?
        } else {
            None
        };
        token.identify(user_info.as_ref()).map_err(LoginProofError::Refused)
    }

    /// Returns the account of a person in the provider's tenant.
    fn linked_account(&self, provider: &OidcProvider, person: &ProviderIdentity) -> Result<Arc<Account>, &'static str> {
        let control = self.node.control();
        let tenant = control.tenant(&provider.config.tenant).ok_or("the provider's tenant does not exist")?;
        let user_id = match provider.config.match_by {
            MatchBy::SsoName => {
                let user_id = control.linked_accounts(tenant.id).find(|(_, name)| person.has_name(name));
                user_id.ok_or("no account has this person's sso_name: ask an administrator")?.0.id
            }
            MatchBy::ExternalId => match control.users_with_external_id(tenant.id, &person.name)[..] {
                [id] => id,
                [] => return Err("no account has this person's externalId: ask an administrator"),
                _ => return Err("several accounts have this person's externalId: ask an administrator"),
            },
        };
        control.effective_account(user_id, self.node.world.clock.wall_ms()).ok_or("the account does not exist")
    }
}

/// Logs why a provider failed, and returns a problem without the details, because the caller is not authenticated.
fn provider_unavailable(provider: &OidcProvider, error: &anyhow::Error) -> Problem {
    tracing::warn!(issuer = provider.config.issuer, error = format!("{error:#}"), "an identity provider failed");
    let detail = "the identity provider is unreachable or rejects this cluster: see the node's log";
    Problem::unavailable(UnavailableReason::Provider, detail, RETRY_AFTER)
}
