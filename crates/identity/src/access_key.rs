//! Access keys, for protocols in which clients sign requests instead of sending a token. None is stored.
//!
//! The id of a person's key contains the claims of a session, and its secret is derived from the key that signed the
//! session. The id of a service account's key names one of the account's secrets, and the key's secret is derived from
//! the hash of that secret. So an access key is valid at the same times and in the same places as the token that it was
//! made from.
//!
//! An id is public and proves nothing: anybody can write one for any claims. Only a signature made with the key's
//! secret is proof. The id appears in every presigned link, so the session's address in it is encrypted.

use crate::session::{self, Claims};
use crate::token::TokenKind;
use crate::{Account, KeyId, Profile, Session, SessionError, SessionKeys, base32, service_account};
use keyring::mac::MacKey;
use model::{SessionId, UserId};
use serde::{Serialize, de::DeserializeOwned};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

/// The longest id that clients of S3 accept. The longest claims just fit.
pub const ID_CHARACTERS_MAX: usize = 128;
const PERSON_PREFIX: &str = "HFS";
/// The beginning of people's ids with a readable address, which releases before feature version 5 issue.
const PLAIN_PREFIX: &str = "HFU";
/// The beginning of the ids of service accounts.
pub const SERVICE_ACCOUNT_PREFIX: &str = "HFP";
/// The size of a secret. In base32 it has 40 characters, as those of AWS do.
const SECRET_BYTES: usize = 25;

/// The purpose of a secret. An id has a different secret for each purpose.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretPurpose {
    /// Requests of S3. The client gets the secret, so a person needs a second factor.
    S3,
    /// Tickets that the server signs and verifies. The secret must never leave it.
    Ticket,
}

/// The id of an access key. As text it has upper-case letters and digits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessKeyId(KeySource);

#[derive(Clone, Debug, PartialEq, Eq)]
enum KeySource {
    /// A session, with its address passed through [`xor_address`].
    Session(KeyId, Claims),
    PlainSession(KeyId, Claims),
    /// A secret of a service account, by the session id of its requests.
    ServiceAccountSecret(UserId, SessionId),
}

impl AccessKeyId {
    /// Returns the id for a session, or `None` if the key that signed the session is retired.
    pub fn from_session(session: &Session, keys: &SessionKeys) -> Option<Self> {
        let Some(key) = session.key else { return Some(Self::from_session_unencrypted(session)) };
        Some(Self(KeySource::Session(key, xor_address(keys.key(TokenKind::AccessKey, key)?, &session.claims))))
    }

    /// Returns the id with the address unencrypted, which nodes of earlier releases can read too.
    pub fn from_session_unencrypted(session: &Session) -> Self {
        Self(match session.key {
            Some(key) => KeySource::PlainSession(key, session.claims.clone()),
            None => KeySource::ServiceAccountSecret(session.user(), session.id()),
        })
    }

    /// Reads an id. Each has only one spelling.
    pub fn parse(text: &str) -> Option<Self> {
        if text.len() > ID_CHARACTERS_MAX {
            return None;
        }
        let source = match text.split_at_checked(PERSON_PREFIX.len())? {
            (PERSON_PREFIX, rest) => decode(rest).map(|(key, claims)| KeySource::Session(key, claims)),
            (PLAIN_PREFIX, rest) => decode(rest).map(|(key, claims)| KeySource::PlainSession(key, claims)),
            (SERVICE_ACCOUNT_PREFIX, rest) => decode(rest).map(|(user, id)| KeySource::ServiceAccountSecret(user, id)),
            _ => None,
        };
        source.map(Self).filter(|id| id.to_string() == text)
    }

    /// Derives the secret, also of a key that has expired or was revoked. Returns `None` if the session key or the
    /// service account's secret is gone, and for S3 if a person has shown no second factor.
    pub fn derive_secret(
        &self,
        purpose: SecretPurpose,
        keys: &SessionKeys,
        profile: impl FnOnce(UserId) -> Arc<Profile>,
    ) -> Option<String> {
        let label = match purpose {
            SecretPurpose::S3 => "s3",
            SecretPurpose::Ticket => "ticket",
        };
        let message = format!("holdfast {label} secret 1 {self}");
        let tag = match &self.0 {
            KeySource::Session(key, claims) | KeySource::PlainSession(key, claims) => {
                let key = keys
                    .key(TokenKind::AccessKey, *key)
                    .filter(|_| purpose != SecretPurpose::S3 || claims.second_factor);
                key?.sign(message.as_bytes())
            }
            KeySource::ServiceAccountSecret(user, id) => {
                profile(*user).service_account.as_ref()?.find_secret(*id)?.sign(message.as_bytes())
            }
        };
        Some(base32::encode(&tag.as_bytes()[..SECRET_BYTES]))
    }

    /// Returns the session of a request from `peer`, after the same checks as for the token.
    ///
    /// **The caller must have verified that the request is signed with the secret from [`Self::derive_secret`].**
    pub fn signed_session(
        &self,
        keys: &SessionKeys,
        peer: IpAddr,
        now_ms: u64,
        is_revoked: impl FnOnce(SessionId) -> bool,
        lookup: impl FnOnce(UserId) -> Option<(Arc<Account>, Arc<Profile>)>,
    ) -> Result<Session, SessionError> {
        match &self.0 {
            KeySource::Session(key, claims) | KeySource::PlainSession(key, claims) => {
                // A long request is checked again, and the key may have been retired meanwhile.
                let cipher = keys.key(TokenKind::AccessKey, *key).ok_or(SessionError::UnknownKey)?;
                let claims = if matches!(self.0, KeySource::PlainSession(..)) {
                    claims.clone()
                } else {
                    xor_address(cipher, claims)
                };
                let account = |user| lookup(user).map(|(account, _)| account);
                session::validate_claims(*key, claims, peer, now_ms, is_revoked, account)
            }
            KeySource::ServiceAccountSecret(user, id) => {
                let (account, profile) = lookup(*user).ok_or(SessionError::Malformed)?;
                let service_account = profile.service_account.as_ref().ok_or(SessionError::Malformed)?;
                let secret = service_account.find_secret(*id).ok_or(SessionError::Malformed)?;
                service_account::validate_secret(account, service_account, secret, peer, now_ms, is_revoked)
            }
        }
    }
}

impl fmt::Display for AccessKeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            KeySource::Session(key, claims) => write!(f, "{PERSON_PREFIX}{}", encode(&(key, claims))),
            KeySource::PlainSession(key, claims) => write!(f, "{PLAIN_PREFIX}{}", encode(&(key, claims))),
            KeySource::ServiceAccountSecret(user, id) => write!(f, "{SERVICE_ACCOUNT_PREFIX}{}", encode(&(user, id))),
        }
    }
}

/// Encrypts or decrypts the address, with the session's random id as the nonce. There is no room for an authentication
/// tag, and no need for one: a modified id has a different secret, so its signature fails.
fn xor_address(key: &MacKey, claims: &Claims) -> Claims {
    fn xor<const N: usize>(octets: [u8; N], keystream: &[u8]) -> [u8; N] {
        std::array::from_fn(|index| octets[index] ^ keystream[index])
    }
    let keystream = key.sign(format!("holdfast address 1 {}", claims.session).as_bytes());
    let address = match claims.address {
        IpAddr::V4(address) => IpAddr::from(xor(address.octets(), keystream.as_bytes())),
        IpAddr::V6(address) => IpAddr::from(xor(address.octets(), keystream.as_bytes())),
    };
    Claims { address, ..claims.clone() }
}

/// There is no room for the version byte: another format gets another prefix.
fn encode(body: &impl Serialize) -> String {
    base32::encode(&model::codec::encode(body)[1..])
}

fn decode<T: DeserializeOwned>(text: &str) -> Option<T> {
    let mut bytes = base32::decode(text)?;
    bytes.insert(0, model::codec::VERSION);
    model::codec::decode(&bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::TenantId;
    use proptest::prelude::*;

    #[test]
    fn access_key_id_round_trips_with_largest_session_claims() {
        let session = SessionId::new([255; 16]);
        let user = UserId::new(u64::MAX);
        let far_future_ms = 1 << 48;
        let claims = Claims {
            session,
            user,
            tenant: TenantId::new(u64::MAX),
            epoch: u32::MAX,
            address: "2001:db8::1".parse().unwrap(),
            issued_ms: far_future_ms,
            expires_ms: far_future_ms,
            second_factor: true,
        };
        for id in [KeySource::Session(KeyId::new(u32::MAX), claims), KeySource::ServiceAccountSecret(user, session)]
            .map(AccessKeyId)
        {
            let text = id.to_string();
            assert!(text.bytes().all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit()), "{text}");
            assert_eq!(AccessKeyId::parse(&text), Some(id));
        }
    }

    #[test]
    fn client_ip_in_access_key_id_is_encrypted_differently_per_session() {
        let key = crate::SessionKey { id: KeyId::FIRST, secret: keyring::Secret::from_bytes([1; 32]) };
        let keys = SessionKeys::new([&key]).unwrap();
        for address in ["10.1.0.1", "2001:db8::1"].map(|text| text.parse::<IpAddr>().unwrap()) {
            let [first, second] = [1, 2].map(|byte| {
                let session = SessionId::new([byte; 16]);
                let user = UserId::new(1);
                let tenant = TenantId::new(1);
                let claims = Claims {
                    session,
                    user,
                    tenant,
                    epoch: 1,
                    address,
                    issued_ms: 0,
                    expires_ms: 9,
                    second_factor: true,
                };
                xor_address(keys.key(TokenKind::AccessKey, key.id).unwrap(), &claims).address
            });
            assert!(first != address && second != address && first != second, "{first} {second}");
        }
    }

    proptest! {
        #[test]
        fn access_key_id_parser_never_panics(text in "HF[SUP][A-Z2-7]{0,130}|\\PC{0,40}") {
            let _ = AccessKeyId::parse(&text);
        }
    }
}
