//! Signed tokens, which every region can verify without asking another one.
//!
//! The layout is, encoded as base64url without padding: version byte, key id (4 bytes, big endian), postcard body,
//! HMAC-SHA256 over everything before it. Each kind of token has its own key, derived from the session key, so that a
//! token of one kind is never accepted as another. The body is not parsed before the HMAC is verified.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use keyring::Secret;
use keyring::mac::{MacKey, TAG_SIZE_BYTES, Tag};
use model::entropy::Entropy;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;
use std::fmt;

/// The highest number of characters of a token.
pub const TOKEN_CHARACTERS_MAX: usize = 4096;
/// The highest number of keys kept: the newest one, and older ones whose tokens have not all expired.
pub const KEYS_MAX: usize = 16;
const KEY_ID_BYTES: usize = 4;

/// The id of a session key. Later keys have larger ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KeyId(u32);

impl KeyId {
    /// The first key of a cluster.
    pub const FIRST: Self = Self(1);
    pub const fn new(number: u32) -> Self {
        Self(number)
    }
    pub const fn get(self) -> u32 {
        self.0
    }
    /// Returns the id of the key that replaces this one.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "k{}", self.0)
    }
}

/// A session key as stored by the control plane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionKey {
    pub id: KeyId,
    pub secret: Secret,
}

impl SessionKey {
    pub fn generate(id: KeyId, entropy: &dyn Entropy) -> Self {
        Self { id, secret: Secret::generate(entropy) }
    }
}

/// The kinds of token, each with its own derived key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TokenKind {
    Session,
    Consistency,
    Challenge,
    /// Not a token: the key derives the secrets of access keys.
    AccessKey,
}

#[derive(Clone)]
struct DerivedKeys {
    session: MacKey,
    consistency: MacKey,
    challenge: MacKey,
    access_key: MacKey,
}

impl DerivedKeys {
    fn derive(key: &SessionKey) -> (KeyId, Self) {
        let derived = |purpose| MacKey::new(&key.secret.derive(purpose));
        let keys = Self {
            session: derived("holdfast session token 1"),
            consistency: derived("holdfast vector token 1"),
            challenge: derived("holdfast challenge 1"),
            access_key: derived("holdfast access key 1"),
        };
        (key.id, keys)
    }

    fn for_kind(&self, kind: TokenKind) -> &MacKey {
        match kind {
            TokenKind::Session => &self.session,
            TokenKind::Consistency => &self.consistency,
            TokenKind::Challenge => &self.challenge,
            TokenKind::AccessKey => &self.access_key,
        }
    }
}

/// The derived keys of a cluster: the newest one signs, and all of them verify.
#[derive(Clone)]
pub struct SessionKeys {
    active: BTreeMap<KeyId, DerivedKeys>,
    /// The key that will sign soon. It verifies already, because other nodes begin to sign with it first.
    announced: Option<(KeyId, DerivedKeys)>,
    /// The keys that verify consistency tokens only. Those never expire, and a forged one gives no rights.
    retired: BTreeMap<KeyId, DerivedKeys>,
}

/// The keys are unusable: there are none, too many, or two with the same id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("there must be 1 to {KEYS_MAX} session keys, each with a unique id")]
pub struct SessionKeysError;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OpenError {
    Malformed,
    UnknownKey,
}

impl fmt::Debug for SessionKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.active.keys()).finish()
    }
}

impl SessionKeys {
    /// Derives the keys from the control plane's session keys.
    pub fn new<'a>(keys: impl IntoIterator<Item = &'a SessionKey>) -> Result<Self, SessionKeysError> {
        let mut active = BTreeMap::new();
        for (id, entry) in keys.into_iter().map(DerivedKeys::derive) {
            if active.len() == KEYS_MAX || active.insert(id, entry).is_some() {
                return Err(SessionKeysError);
            }
        }
        if active.is_empty() {
            return Err(SessionKeysError);
        }
        Ok(Self { active, announced: None, retired: BTreeMap::new() })
    }

    /// Adds the key that will sign next, and the retired keys, whose sessions have all expired.
    #[must_use]
    pub fn with_announced_and_retired(self, announced: Option<&SessionKey>, retired: &[SessionKey]) -> Self {
        Self {
            announced: announced.map(DerivedKeys::derive),
            retired: retired.iter().map(DerivedKeys::derive).collect(),
            ..self
        }
    }

    /// Returns the key of this id, if it still verifies tokens of this kind.
    pub(crate) fn key(&self, kind: TokenKind, id: KeyId) -> Option<&MacKey> {
        let announced = self.announced.as_ref().filter(|(announced, _)| *announced == id).map(|(_, keys)| keys);
        let keys = self
            .active
            .get(&id)
            .or(announced)
            .or_else(|| self.retired.get(&id).filter(|_| kind == TokenKind::Consistency));
        keys.map(|keys| keys.for_kind(kind))
    }

    pub(crate) fn seal<T: Serialize>(&self, kind: TokenKind, body: &T) -> String {
        let (id, keys) = self.active.last_key_value().expect("there is at least one key since construction");
        let encoded = model::codec::encode(body);
        let (version, body) = encoded.split_at(1);
        let mut bytes = [version, &id.0.to_be_bytes(), body].concat();
        let tag = keys.for_kind(kind).sign(&bytes);
        bytes.extend_from_slice(tag.as_bytes());
        URL_SAFE_NO_PAD.encode(bytes)
    }

    pub(crate) fn open<T: DeserializeOwned>(&self, kind: TokenKind, token: &str) -> Result<T, OpenError> {
        self.open_with_key(kind, token).map(|(_, body)| body)
    }

    /// Like [`Self::open`], and also returns the id of the key that signed.
    pub(crate) fn open_with_key<T: DeserializeOwned>(
        &self,
        kind: TokenKind,
        token: &str,
    ) -> Result<(KeyId, T), OpenError> {
        if token.len() > TOKEN_CHARACTERS_MAX {
            return Err(OpenError::Malformed);
        }
        let bytes = URL_SAFE_NO_PAD.decode(token).map_err(|_| OpenError::Malformed)?;
        let (signed, tag) = bytes.split_last_chunk::<TAG_SIZE_BYTES>().ok_or(OpenError::Malformed)?;
        let (version, rest) = signed.split_first().ok_or(OpenError::Malformed)?;
        let (id, body) = rest.split_first_chunk::<KEY_ID_BYTES>().ok_or(OpenError::Malformed)?;
        if *version != model::codec::VERSION {
            return Err(OpenError::Malformed);
        }
        let id = KeyId(u32::from_be_bytes(*id));
        let key = self.key(kind, id).ok_or(OpenError::UnknownKey)?;
        key.verify(signed, &Tag::from_bytes(*tag)).map_err(|_| OpenError::Malformed)?;
        let body = model::codec::decode(&[&[*version], body].concat()).map_err(|_| OpenError::Malformed)?;
        Ok((id, body))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_key_verifies_consistency_tokens_but_not_session_tokens() {
        let [old, new] = [1, 2].map(|id| SessionKey { id: KeyId::new(id), secret: Secret::from_bytes([id as u8; 32]) });
        let before_rotation = SessionKeys::new([&old]).unwrap().with_announced_and_retired(Some(&new), &[]);
        let after_rotation = SessionKeys::new([&new]).unwrap().with_announced_and_retired(None, &[old]);
        assert_eq!(before_rotation.open(TokenKind::Session, &after_rotation.seal(TokenKind::Session, &7_u8)), Ok(7_u8));
        assert_eq!(
            after_rotation.open(TokenKind::Consistency, &before_rotation.seal(TokenKind::Consistency, &7_u8)),
            Ok(7_u8)
        );
        for kind in [TokenKind::Session, TokenKind::Challenge] {
            assert_eq!(after_rotation.open::<u8>(kind, &before_rotation.seal(kind, &7_u8)), Err(OpenError::UnknownKey));
        }
    }
}
