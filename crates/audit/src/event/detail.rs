//! The old and new values of a change. They are stored beside the log, and the log entry has their digest.
//!
//! A salt of 128 random bits prevents outsiders from guessing erased values by their digest.

use super::action::Action;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeSet;

/// The SHA-256 digest of an encoded [`Detail`]. In text it is lower-case hexadecimal.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DetailDigest([u8; 32]);

/// Random bytes. The node that proposes the change generates them, so that every replica computes the same digest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Salt([u8; 16]);

/// The values before and after a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Detail {
    /// The values before, or none if there was no record.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "deserialize_some")]
    pub old: Option<serde_json::Value>,
    /// The values after, or none if the record was deleted.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "deserialize_some")]
    pub new: Option<serde_json::Value>,
    pub salt: Salt,
}

/// The error for bytes that are not an encoded detail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed audit detail")]
pub struct DecodeDetailError;

impl Detail {
    /// Encodes the detail as JSON, in the form to store.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a detail always serializes to JSON")
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeDetailError> {
        serde_json::from_slice(bytes).map_err(|_| DecodeDetailError)
    }

    /// Returns the digest of the encoded detail. [`DetailDigest::from_encoded`] avoids encoding it again.
    pub fn digest(&self) -> DetailDigest {
        DetailDigest::from_encoded(&self.encode())
    }
}

/// The prefix of `old` in a redacted list of keys. The numbers of the erasures that redacted it follow.
const REDACTED_PREFIX: &str = "without the keys of erasures";

impl Detail {
    /// Removes the keys of an erasure from the list of records that a read returned. Returns `None` if no key remains,
    /// or if the detail is not such a list.
    ///
    /// The result no longer matches the entry's digest. Its salt is zeroed, because the original salt would let an
    /// attacker guess the removed keys from the digest.
    pub fn redact(&self, erasure: u64, is_erased: impl Fn(&str) -> bool) -> Option<Self> {
        let items = self.new.as_ref()?.as_array()?.iter().map(|item| item.as_str()?.rsplit_once('@').zip(Some(item)));
        let items = items.collect::<Option<Vec<_>>>()?;
        let remaining =
            Vec::from_iter(items.into_iter().filter(|((key, _), _)| !is_erased(key)).map(|(_, item)| item.clone()));
        let mut erasures = BTreeSet::from_iter(self.erasures());
        erasures.insert(erasure);
        let old = erasures.iter().fold(REDACTED_PREFIX.to_owned(), |text, number| format!("{text} {number}"));
        (!remaining.is_empty()).then(|| Self {
            old: Some(old.into()),
            new: Some(remaining.into()),
            salt: Salt([0; 16]),
        })
    }

    /// Returns the numbers of the erasures that have redacted this list.
    pub fn erasures(&self) -> impl Iterator<Item = u64> {
        let numbers = self.old.as_ref().and_then(|old| old.as_str()?.strip_prefix(REDACTED_PREFIX));
        numbers.unwrap_or_default().split(' ').filter_map(|number| number.parse().ok())
    }

    /// Returns whether `bytes`, the stored detail of an entry with this action, are a [redacted](Self::redact) list.
    pub fn is_redacted(bytes: &[u8], action: &Action) -> bool {
        let old = bytes.strip_prefix(br#"{"old":""#);
        matches!(action, Action::RecordQuery | Action::RecordingList | Action::RecordCheck)
            && old.is_some_and(|old| old.starts_with(REDACTED_PREFIX.as_bytes()))
    }
}

impl DetailDigest {
    /// Returns the digest of stored bytes.
    pub fn from_encoded(encoded: &[u8]) -> Self {
        Self(Sha256::digest(encoded).into())
    }
}

impl Salt {
    /// Creates a salt from random bytes.
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }
}

/// Deserializes a member that is present as `Some`, even if it is `null`.
fn deserialize_some<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<serde_json::Value>, D::Error> {
    serde_json::Value::deserialize(deserializer).map(Some)
}

macro_rules! serde_as_hex {
    ($name:ident, $size:literal) => {
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    let mut digits = [0; 2 * $size];
                    hex::encode_to_slice(self.0, &mut digits).expect("there are two digits for each byte");
                    serializer.serialize_str(str::from_utf8(&digits).expect("digits are ASCII"))
                } else {
                    self.0.serialize(serializer)
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if !deserializer.is_human_readable() {
                    return <[u8; $size]>::deserialize(deserializer).map(Self);
                }
                let mut bytes = [0; $size];
                hex::decode_to_slice(String::deserialize(deserializer)?, &mut bytes)
                    .map_err(|_| serde::de::Error::custom(concat!("not ", $size, " bytes in hexadecimal")))?;
                Ok(Self(bytes))
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                write!(formatter, "{}({})", stringify!($name), hex::encode(self.0))
            }
        }
    };
}

serde_as_hex!(DetailDigest, 32);
serde_as_hex!(Salt, 16);

impl std::fmt::Display for DetailDigest {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&hex::encode(self.0))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn audit_detail_encoding_is_stable() {
        let detail = Detail { old: None, new: Some(json!({"b": null, "a": [1]})), salt: Salt::from_bytes([0xAB; 16]) };
        let encoded = String::from_utf8(detail.encode()).unwrap();
        assert!(encoded.ends_with(r#","salt":"abababababababababababababababab"}"#), "{encoded}");
        assert_eq!(Detail::decode(encoded.as_bytes()), Ok(detail.clone()));
        assert_eq!(detail.digest(), DetailDigest::from_encoded(encoded.as_bytes()));
    }

    #[test]
    fn audit_detail_distinguishes_null_from_absent_value() {
        for detail in [
            Detail { old: Some(json!(null)), new: None, salt: Salt::from_bytes([0; 16]) },
            Detail { old: None, new: Some(json!(null)), salt: Salt::from_bytes([0; 16]) },
        ] {
            assert_eq!(Detail::decode(&detail.encode()), Ok(detail));
        }
    }

    #[test]
    fn audit_detail_digest_depends_on_salt() {
        let detail = |salt| Detail { old: None, new: Some(json!(1)), salt: Salt::from_bytes([salt; 16]) };
        assert_ne!(detail(0).digest(), detail(1).digest());
    }

    proptest! {
        #[test]
        fn audit_detail_decoder_never_panics(bytes in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = Detail::decode(&bytes);
        }
    }
}
