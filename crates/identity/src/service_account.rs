//! Service accounts, for applications. They have secrets instead of a password: each is a long random token that is
//! sent with every request, of the form `hfp_NAME_RANDOM`.
//!
//! Secrets overlap, so that a service gets the next one while the current one still works.

mod secret;

pub use model::network::{Network, ParseNetworkError};
pub use secret::{OVERLAP_MS, PREFIX, SECRET_LIFETIME_MS, ServiceAccount, ServiceAccountSecret};

use crate::session::{Claims, TokenOwner};
use crate::{Account, Profile, Role, Session, SessionError};
use keyring::mac::{MacKey, sha256};
use model::SessionId;
use model::duration::DAY_MS;
use std::net::IpAddr;
use std::sync::Arc;

/// The longest time for which a service account can exist without a decision to keep it: a year.
pub const LIFETIME_MS_MAX: u64 = 366 * DAY_MS;
/// The highest number of networks from which a service account connects.
pub const NETWORKS_MAX: usize = 16;
/// The length of a secret in base64.
const SECRET_CHARACTERS: usize = 43;

impl Role {
    /// Whether service accounts can have the role. Administrators are people.
    pub const fn is_for_service_accounts(self) -> bool {
        !self.needs_second_factor()
    }
}

/// Verifies the token of a service account that was received from `peer`, and returns a session for one request.
///
/// `peer` is the client's address. `lookup` returns the current account of a name, with its profile.
/// `is_revoked` returns whether the secret was logged out; its session id is derived from its hash.
pub fn verify(
    token: &str,
    peer: IpAddr,
    now_ms: u64,
    is_revoked: impl FnOnce(SessionId) -> bool,
    lookup: impl FnOnce(&str) -> Option<(Arc<Account>, Arc<Profile>)>,
) -> Result<Session, SessionError> {
    let name = token.strip_prefix(PREFIX).and_then(|rest| rest.get(..rest.len().checked_sub(SECRET_CHARACTERS + 1)?));
    let (account, profile) = name.and_then(lookup).ok_or(SessionError::Malformed)?;
    // A person's profile has no secrets, so the token cannot be valid for it.
    let service_account = profile.service_account.as_ref().ok_or(SessionError::Malformed)?;
    let hash = sha256(token.as_bytes());
    // Comparing MACs takes the same time for every wrong token.
    let key = MacKey::from_bytes(&hash);
    let tag = key.sign(&hash);
    let secret = service_account.secrets.iter().find(|secret| key.verify(&secret.hash, &tag).is_ok());
    validate_secret(account, service_account, secret.ok_or(SessionError::Malformed)?, peer, now_ms, is_revoked)
}

/// Checks a secret, which the client has proved to know, against the request and the current state of the account.
pub(crate) fn validate_secret(
    account: Arc<Account>,
    service_account: &ServiceAccount,
    secret: &ServiceAccountSecret,
    peer: IpAddr,
    now_ms: u64,
    is_revoked: impl FnOnce(SessionId) -> bool,
) -> Result<Session, SessionError> {
    let session = secret.session_id();
    let owner = TokenOwner { session, user: account.id, tenant: account.tenant };
    let expires_ms = secret.expires_ms.min(service_account.expires_ms);
    if now_ms >= expires_ms {
        return Err(SessionError::Expired(owner));
    }
    let peer = peer.to_canonical();
    if !service_account.networks.is_empty() && !service_account.networks.iter().any(|network| network.contains(peer)) {
        return Err(SessionError::AddressMismatch(owner));
    }
    if is_revoked(session) {
        return Err(SessionError::Revoked(owner));
    }
    if account.disabled {
        return Err(SessionError::AccountDisabled(owner));
    }
    let claims = Claims {
        session,
        user: account.id,
        tenant: account.tenant,
        epoch: account.epoch,
        address: peer,
        issued_ms: now_ms,
        expires_ms,
        second_factor: false,
    };
    Ok(Session::from_verified(claims, account))
}

/// Returns whether a network is so large that it does not really restrict where a secret can be used.
pub fn is_too_wide(network: &Network) -> bool {
    match network.parts() {
        (IpAddr::V4(_), prefix) => prefix < 8,
        (IpAddr::V6(address), prefix) => prefix < 16 && !address.is_unique_local(),
    }
}
