//! Identifiers computed by hashing, for events, alerts, incidents and the meaning of rules.
//!
//! They depend on content alone, so a replay computes the same ones.

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use std::fmt;
use std::str::FromStr;

/// A string that is not the lower-case hexadecimal form of an identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an identifier in hexadecimal")]
pub struct NotAnId;

const DIGITS: &[u8; 16] = b"0123456789abcdef";

macro_rules! hashed_id {
    ($(#[$doc:meta])* $name:ident, $size:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; $size]);

        impl $name {
            /// Returns the identifier with these bytes.
            pub const fn from_bytes(bytes: [u8; $size]) -> Self {
                Self(bytes)
            }
            /// Returns its bytes.
            pub const fn as_bytes(&self) -> &[u8; $size] {
                &self.0
            }
            /// Returns a finished hash, cut to the size of the identifier.
            pub fn of(hash: Digest) -> Self {
                let mut bytes = [0; $size];
                bytes.copy_from_slice(&hash.0.finalize().as_bytes()[..$size]);
                Self(bytes)
            }
        }
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let digits = self.0.map(|byte| [byte >> 4, byte & 15].map(|half| DIGITS[usize::from(half)]));
                f.write_str(str::from_utf8(digits.as_flattened()).expect("digits are ASCII"))
            }
        }
        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
        impl FromStr for $name {
            type Err = NotAnId;
            fn from_str(text: &str) -> Result<Self, NotAnId> {
                let digits = text.as_bytes();
                if digits.len() != 2 * $size {
                    return Err(NotAnId);
                }
                let mut bytes = [0; $size];
                for (byte, pair) in bytes.iter_mut().zip(digits.chunks_exact(2)) {
                    *byte = nibble(pair[0])? << 4 | nibble(pair[1])?;
                }
                Ok(Self(bytes))
            }
        }
        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
            }
        }
    };
}

hashed_id!(
    /// The id of an event: a hash of its stream and position, or of its content if it has no position.
    EventId, 16
);
hashed_id!(
    /// The id of an alert: a hash of tenant, rule, the rule's meaning, group key and the minimal satisfying set of
    /// events.
    AlertId, 32
);
hashed_id!(
    /// The id of an incident: a hash of the alert that opened it.
    IncidentId, 16
);
hashed_id!(
    /// The id of a change of an incident: a hash of its whole content.
    ChangeId, 16
);
hashed_id!(
    /// The version of an incident: a hash of all changes that people can see.
    VersionId, 16
);
hashed_id!(
    /// The id of a mute: a hash of the muted entity or rule.
    MuteId, 16
);
hashed_id!(
    /// The id of a notification: a hash of incident, cause, round, step and target.
    NotificationId, 16
);
hashed_id!(
    /// The id of a ticket: a hash of its incident and its queue.
    TicketId, 16
);
hashed_id!(
    /// The meaning of a rule as a hash. Title, comments and the order of keys do not affect it.
    SemanticHash, 32
);

fn nibble(digit: u8) -> Result<u8, NotAnId> {
    match digit {
        b'0'..=b'9' => Ok(digit - b'0'),
        b'a'..=b'f' => Ok(digit - b'a' + 10),
        _ => Err(NotAnId),
    }
}

/// A BLAKE3 hash of parts, each with its length, so that no two lists of parts collide.
pub struct Digest(blake3::Hasher);

impl Digest {
    /// Returns a new hash. `domain` separates hashes for different purposes.
    pub fn new(domain: &str) -> Self {
        let mut hash = Self(blake3::Hasher::new());
        hash.part(domain.as_bytes());
        hash
    }
    /// Adds one part.
    pub fn part(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.update(&(bytes.len() as u64).to_le_bytes());
        self.0.update(bytes);
        self
    }
    /// Returns the first eight bytes of the hash so far.
    pub fn first_eight(&self) -> [u8; 8] {
        let mut bytes = [0; 8];
        bytes.copy_from_slice(&self.0.finalize().as_bytes()[..8]);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_survives_its_text() {
        let id = EventId::of(Digest::new("test"));
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!("zz".parse::<EventId>(), Err(NotAnId));
    }
}
