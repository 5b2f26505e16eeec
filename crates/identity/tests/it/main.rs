//! Tests of the public interface: sessions, policies, and code that must not compile.
#![allow(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod access;
mod access_key;
mod golden;
mod oidc;
mod passkey;
mod policy;
mod rights;
mod scim;
mod service_account;
mod session;

use identity::password::{HashCost, PasswordHash};
use identity::{Account, Grant, KeyId, Login, SessionKey, SessionKeys};
use model::entropy::Entropy;
use model::{SessionId, TenantId, UserId};

const SESSION_ID: SessionId = SessionId::new([9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24]);

/// Fills bytes from a number.
struct SeededEntropy(u8);
impl Entropy for SeededEntropy {
    fn fill(&self, bytes: &mut [u8]) {
        bytes.iter_mut().enumerate().for_each(|(index, byte)| *byte = self.0.wrapping_add(index as u8));
    }
}

fn session_keys(seeds: &[u8]) -> SessionKeys {
    let keys: Vec<_> =
        seeds.iter().map(|seed| SessionKey::generate(KeyId::new(u32::from(*seed)), &SeededEntropy(*seed))).collect();
    SessionKeys::new(&keys).unwrap()
}

fn test_account(tenant: u64, grants: Vec<Grant>) -> Account {
    Account {
        id: UserId::new(7),
        login: Login::parse("carol").unwrap(),
        person: "Carol Ng".into(),
        tenant: TenantId::new(tenant),
        grants,
        password: PasswordHash::new("Tr4velling-Lamp", HashCost::Cheap, &SeededEntropy(1)),
        totp: None,
        totp_last: None,
        is_factor_required: false,
        must_change: false,
        disabled: false,
        epoch: 3,
    }
}
