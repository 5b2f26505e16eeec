//! Programs: application services and other software. A program has an account of its own, with secrets instead of a
//! password: each is a long random token that the program sends with every request.
//!
//! Secrets overlap, so that a program gets the next one while the current one still works.

pub use model::network::{Network, NotANetwork};

use crate::session::{Claims, Holder};
use crate::{Account, Login, Profile, Role, Session, SessionError};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyring::mac::{MacKey, sha256};
use model::duration::DAY_MS;
use model::entropy::Entropy;
use model::{SessionId, UserId};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The beginning of every secret, by which scanners find those that were published by mistake.
pub const PREFIX: &str = "hfp_";
/// The longest time for which a program can exist without a decision to keep it: a year.
pub const LIFETIME_MS_MAX: u64 = 366 * DAY_MS;
/// The time for which a secret is valid: a quarter.
pub const SECRET_MS: u64 = 90 * DAY_MS;
/// The time for which the secret before stays valid, so that all instances of the program can get the new one.
pub const OVERLAP_MS: u64 = DAY_MS;
/// The highest number of networks from which a program connects.
pub const NETWORKS_MAX: usize = 16;
const SECRET_BYTES: usize = 32;
/// The length of a secret in base64.
const SECRET_CHARACTERS: usize = 43;

/// A program that has an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// The person who is responsible for it.
    pub owner: UserId,
    /// The time at which it ends, in Unix milliseconds.
    pub expires_ms: u64,
    /// The networks from which it connects; empty for any.
    pub networks: Vec<Network>,
    /// The valid secrets, newest first.
    pub secrets: Vec<ProgramSecret>,
}

/// A secret as it is stored.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgramSecret {
    hash: [u8; 32],
    /// The time at which it expires, in Unix milliseconds.
    pub expires_ms: u64,
}

impl fmt::Debug for ProgramSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ProgramSecret(.., until {})", self.expires_ms)
    }
}

impl Role {
    /// Whether programs can have the role. Administrators are people.
    pub const fn is_for_programs(self) -> bool {
        !self.needs_second_factor()
    }
}

impl Program {
    /// Draws a secret. The one before stays valid for a while, and earlier ones end. Returns the token, which is shown
    /// once. It begins with the program's name.
    pub fn rotate(&mut self, name: &Login, now_ms: u64, entropy: &dyn Entropy) -> String {
        let mut bytes = [0; SECRET_BYTES];
        entropy.fill(&mut bytes);
        let token = format!("{PREFIX}{name}_{}", URL_SAFE_NO_PAD.encode(bytes));
        self.secrets.truncate(1);
        for secret in &mut self.secrets {
            secret.expires_ms = secret.expires_ms.min(now_ms.saturating_add(OVERLAP_MS));
        }
        let expires_ms = now_ms.saturating_add(SECRET_MS).min(self.expires_ms);
        self.secrets.insert(0, ProgramSecret { hash: sha256(token.as_bytes()), expires_ms });
        token
    }
}

/// Verifies the token of a program that was received from `peer`, and returns a session for one request.
///
/// `peer` is the address of the connection itself. `program` returns the current account of this name with its profile.
/// `revoked` tells whether the program has ended this secret.
pub fn verify(
    token: &str,
    peer: IpAddr,
    now_ms: u64,
    revoked: impl FnOnce(SessionId) -> bool,
    program: impl FnOnce(&str) -> Option<(Arc<Account>, Arc<Profile>)>,
) -> Result<Session, SessionError> {
    let name = token.strip_prefix(PREFIX).and_then(|rest| rest.get(..rest.len().checked_sub(SECRET_CHARACTERS + 1)?));
    let (account, profile) = name.and_then(program).ok_or(SessionError::Malformed)?;
    let program = profile.program.as_ref().ok_or(SessionError::Malformed)?;
    let hash = sha256(token.as_bytes());
    // Comparing MACs takes the same time for every wrong token.
    let key = MacKey::of_bytes(&hash);
    let tag = key.sign(&hash);
    let secret = program.secrets.iter().find(|secret| key.verify(&secret.hash, &tag).is_ok());
    let secret = secret.ok_or(SessionError::Malformed)?;
    let mut session = [0; 16];
    session.copy_from_slice(&sha256(&hash)[..16]);
    let session = SessionId::new(session);
    let holder = Holder { session, user: account.id, tenant: account.tenant };
    let expires_ms = secret.expires_ms.min(program.expires_ms);
    if now_ms >= expires_ms {
        return Err(SessionError::Expired(holder));
    }
    let peer = peer.to_canonical();
    if !program.networks.is_empty() && !program.networks.iter().any(|network| network.contains(peer)) {
        return Err(SessionError::AddressMismatch(holder));
    }
    if revoked(session) {
        return Err(SessionError::Revoked(holder));
    }
    if account.disabled {
        return Err(SessionError::AccountDisabled(holder));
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
    Ok(Session::proven(claims, account))
}
