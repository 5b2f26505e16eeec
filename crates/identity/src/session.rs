//! Sessions prove that a token was verified; scopes prove that a session belongs to a tenant.
//!
//! They can only be created by [`SessionKeys::verify`], [`crate::service_account::verify`], a signed request's
//! [`crate::access_key`] and [`Session::scope`]: their fields are private, and they cannot be deserialised.

use crate::token::{OpenError, TokenKind};
use crate::{Account, KeyId, SessionKeys, Subject};
use model::entropy::Entropy;
use model::{RegionId, SessionId, TenantId, UserId};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// The longest duration of a session. The second factor is checked when a session begins, so this also limits the age
/// of that check.
pub const LIFETIME_MS_MAX: u64 = 12 * 60 * 60 * 1000;

/// The signed content of a session token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claims {
    pub(crate) session: SessionId,
    pub(crate) user: UserId,
    pub(crate) tenant: TenantId,
    pub(crate) epoch: u32,
    pub(crate) address: IpAddr,
    pub(crate) issued_ms: u64,
    pub(crate) expires_ms: u64,
    pub(crate) second_factor: bool,
}

/// A newly issued token, which is sent to the client once.
#[derive(Clone, PartialEq, Eq)]
pub struct IssuedToken {
    /// The token that the client sends as `Authorization: Bearer`.
    pub token: String,
    /// The session's id, which logs, audit entries and revocations contain instead of the token.
    pub session: SessionId,
    /// The time at which the session ends, in Unix milliseconds.
    pub expires_ms: u64,
}

impl std::fmt::Debug for IssuedToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "IssuedToken({}, until {})", self.session, self.expires_ms)
    }
}

/// The owner of a refused token with a valid signature, for the audit log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TokenOwner {
    pub session: SessionId,
    pub user: UserId,
    /// The account's tenant at the time the token was issued.
    pub tenant: TenantId,
}

/// The reason why a session token is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SessionError {
    /// The text is not a token, or its signature is wrong.
    #[error("the session token is malformed")]
    Malformed,
    #[error("the session token was signed by an unknown key")]
    UnknownKey,
    #[error("the session has expired")]
    Expired(TokenOwner),
    /// The request came from another address than the login.
    #[error("the session belongs to another address")]
    AddressMismatch(TokenOwner),
    /// The session was logged out, or the account's credentials or grants have changed since.
    #[error("the session was revoked")]
    Revoked(TokenOwner),
    /// The account is disabled, or does not exist.
    #[error("the account is disabled")]
    AccountDisabled(TokenOwner),
}

impl SessionError {
    /// The owner of the token, if its signature was valid.
    pub const fn token_owner(&self) -> Option<TokenOwner> {
        match self {
            Self::Malformed | Self::UnknownKey => None,
            Self::Expired(owner)
            | Self::AddressMismatch(owner)
            | Self::Revoked(owner)
            | Self::AccountDisabled(owner) => Some(*owner),
        }
    }
    /// Returns a stable code for the audit log.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Malformed => "session-malformed",
            Self::UnknownKey => "session-unknown-key",
            Self::Expired(_) => "session-expired",
            Self::AddressMismatch(_) => "session-ip-mismatch",
            Self::Revoked(_) => "session-revoked",
            Self::AccountDisabled(_) => "account-disabled",
        }
    }
}

/// Proof that a request has a valid token and comes from the address that the token is bound to.
#[derive(Clone, Debug)]
pub struct Session {
    pub(crate) claims: Claims,
    /// The key that signed the token; `None` for a service account.
    pub(crate) key: Option<KeyId>,
    account: Arc<Account>,
}

/// Proof that a verified session may access the data of one tenant: its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TenantScope {
    tenant: TenantId,
    user: UserId,
    session: SessionId,
}

/// The reason why a session gets no scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScopeError {
    /// The tenant is another one. To the session it does not exist.
    #[error("no such tenant")]
    OtherTenant,
    /// A role of the account needs a second factor, but the session began without one.
    #[error("this account needs a second factor")]
    SecondFactorNeeded,
    #[error("the password must be changed first")]
    PasswordChangeNeeded,
}

/// Generates a session id. Its first two bytes are the region, because the token format has no field for that.
pub fn generate_id(region: RegionId, entropy: &dyn Entropy) -> SessionId {
    let mut id = [0; 16];
    entropy.fill(&mut id);
    id[..2].copy_from_slice(&region.get().to_be_bytes());
    SessionId::new(id)
}

impl SessionKeys {
    /// Begins a session, bound to `address`, of an account whose credentials the caller has just verified.
    /// `second_factor` tells whether a one-time code was among them. The duration is at most [`LIFETIME_MS_MAX`].
    pub fn issue(
        &self,
        account: &Account,
        address: IpAddr,
        second_factor: bool,
        now_ms: u64,
        lifetime_ms: u64,
        session: SessionId,
    ) -> IssuedToken {
        let claims = Claims {
            session,
            user: account.id,
            tenant: account.tenant,
            epoch: account.epoch,
            address: address.to_canonical(),
            issued_ms: now_ms,
            expires_ms: now_ms.saturating_add(lifetime_ms.min(LIFETIME_MS_MAX)),
            second_factor,
        };
        IssuedToken {
            token: self.seal(TokenKind::Session, &claims),
            session: claims.session,
            expires_ms: claims.expires_ms,
        }
    }

    /// Verifies a token that was received from `peer`.
    ///
    /// `peer` is the client's address, which only a trusted proxy may report. `is_revoked` tells whether the session
    /// was logged out; `account` returns the current account. Both are called only after the signature was verified.
    pub fn verify(
        &self,
        token: &str,
        peer: IpAddr,
        now_ms: u64,
        is_revoked: impl FnOnce(SessionId) -> bool,
        account: impl FnOnce(UserId) -> Option<Arc<Account>>,
    ) -> Result<Session, SessionError> {
        let (key, claims) = self.open_with_key::<Claims>(TokenKind::Session, token).map_err(|error| match error {
            OpenError::Malformed => SessionError::Malformed,
            OpenError::UnknownKey => SessionError::UnknownKey,
        })?;
        validate_claims(key, claims, peer, now_ms, is_revoked, account)
    }
}

/// Checks authentic claims against the request and the current state of the account.
pub(crate) fn validate_claims(
    key: KeyId,
    claims: Claims,
    peer: IpAddr,
    now_ms: u64,
    is_revoked: impl FnOnce(SessionId) -> bool,
    account: impl FnOnce(UserId) -> Option<Arc<Account>>,
) -> Result<Session, SessionError> {
    let owner = TokenOwner { session: claims.session, user: claims.user, tenant: claims.tenant };
    if now_ms >= claims.expires_ms {
        return Err(SessionError::Expired(owner));
    }
    if peer.to_canonical() != claims.address {
        return Err(SessionError::AddressMismatch(owner));
    }
    if is_revoked(claims.session) {
        return Err(SessionError::Revoked(owner));
    }
    let account = account(claims.user)
        .filter(|account| account.id == claims.user && !account.disabled)
        .ok_or(SessionError::AccountDisabled(owner))?;
    // The epoch rises when the account's credentials or grants change, which ends its older sessions.
    if account.epoch != claims.epoch || account.tenant != claims.tenant {
        return Err(SessionError::Revoked(owner));
    }
    Ok(Session { claims, key: Some(key), account })
}

impl Session {
    /// Creates a session from the claims of a verified token. Only for [`crate::service_account`].
    pub(crate) const fn from_verified(claims: Claims, account: Arc<Account>) -> Self {
        Self { claims, key: None, account }
    }
    pub const fn id(&self) -> SessionId {
        self.claims.session
    }
    /// Whether a person's session began in a region, according to [`generate_id`].
    pub fn started_in(&self, region: RegionId) -> bool {
        self.claims.session.bytes().starts_with(&region.get().to_be_bytes())
    }
    pub const fn user(&self) -> UserId {
        self.claims.user
    }
    pub const fn tenant(&self) -> TenantId {
        self.claims.tenant
    }
    /// The account at the time the token was verified.
    pub fn account(&self) -> &Arc<Account> {
        &self.account
    }
    /// The address that the session is bound to.
    pub const fn address(&self) -> IpAddr {
        self.claims.address
    }
    /// Whether the session began with a second factor.
    pub const fn has_second_factor(&self) -> bool {
        self.claims.second_factor
    }
    /// The time at which the session began, in Unix milliseconds.
    pub const fn issued_ms(&self) -> u64 {
        self.claims.issued_ms
    }
    /// The time at which the session ends, in Unix milliseconds.
    pub const fn expires_ms(&self) -> u64 {
        self.claims.expires_ms
    }
    pub fn subject(&self) -> Subject<'_> {
        Subject::new(&self.account, self.claims.second_factor)
    }
    /// Returns a scope for a tenant, which must be the account's own. Operators of the platform cannot enter customers'
    /// tenants either.
    pub fn scope(&self, tenant: TenantId) -> Result<TenantScope, ScopeError> {
        if tenant != self.claims.tenant {
            return Err(ScopeError::OtherTenant);
        }
        if self.account.must_change {
            return Err(ScopeError::PasswordChangeNeeded);
        }
        if self.account.needs_second_factor() && !self.claims.second_factor {
            return Err(ScopeError::SecondFactorNeeded);
        }
        Ok(TenantScope { tenant, user: self.claims.user, session: self.claims.session })
    }
}

impl TenantScope {
    /// The only tenant whose data the scope opens.
    pub const fn tenant(&self) -> TenantId {
        self.tenant
    }
    pub const fn user(&self) -> UserId {
        self.user
    }
    pub const fn session(&self) -> SessionId {
        self.session
    }
}
