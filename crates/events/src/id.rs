//! Identifiers computed by hashing, such as event ids.
//!
//! They depend on content alone, so a replay computes the same ones.

/// A string that is not the lower-case hexadecimal form of an identifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid id: expected lower-case hexadecimal of the id's length")]
pub struct ParseIdError;

/// Defines an identifier that is a [`IdHasher`] cut to a number of bytes, written in lower-case hexadecimal.
#[macro_export]
macro_rules! hashed_id {
    ($(#[$doc:meta])* $name:ident, $size:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name([u8; $size]);

        impl $name {
            pub const fn from_bytes(bytes: [u8; $size]) -> Self {
                Self(bytes)
            }
            pub const fn as_bytes(&self) -> &[u8; $size] {
                &self.0
            }
            /// Finishes a hash, and truncates it to the size of the identifier.
            pub fn from_hasher(hasher: $crate::id::IdHasher) -> Self {
                Self(hasher.finalize_truncated())
            }
        }
        impl std::fmt::Display for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let digit = |half: u8| b"0123456789abcdef"[usize::from(half)];
                let digits = self.0.map(|byte| [byte >> 4, byte & 15].map(digit));
                f.write_str(str::from_utf8(digits.as_flattened()).expect("digits are ASCII"))
            }
        }
        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                std::fmt::Display::fmt(self, f)
            }
        }
        impl std::str::FromStr for $name {
            type Err = $crate::id::ParseIdError;
            fn from_str(text: &str) -> Result<Self, Self::Err> {
                $crate::id::parse_hex(text).map(Self)
            }
        }
        impl serde::Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
        impl<'de> serde::Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                <String as serde::Deserialize>::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
            }
        }
    };
}

hashed_id!(
    /// The id of an event: a hash of its stream and position, or of its content if it has no position.
    EventId, 16
);

/// Parses exactly `N` bytes in lower-case hexadecimal.
pub fn parse_hex<const N: usize>(text: &str) -> Result<[u8; N], ParseIdError> {
    if text.len() != 2 * N {
        return Err(ParseIdError);
    }
    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(text.as_bytes().chunks_exact(2)) {
        *byte = parse_nibble(pair[0])? << 4 | parse_nibble(pair[1])?;
    }
    Ok(bytes)
}

fn parse_nibble(digit: u8) -> Result<u8, ParseIdError> {
    match digit {
        b'0'..=b'9' => Ok(digit - b'0'),
        b'a'..=b'f' => Ok(digit - b'a' + 10),
        _ => Err(ParseIdError),
    }
}

/// A BLAKE3 hash of parts, each with its length, so that no two lists of parts collide.
pub struct IdHasher(blake3::Hasher);

impl IdHasher {
    /// Returns a new hash. `domain` separates hashes for different purposes.
    pub fn new(domain: &str) -> Self {
        let mut hasher = Self(blake3::Hasher::new());
        hasher.add_part(domain.as_bytes());
        hasher
    }
    pub fn add_part(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.update(&(bytes.len() as u64).to_le_bytes());
        self.0.update(bytes);
        self
    }
    /// Returns the first `N` bytes of the hash so far, at most 32.
    pub fn finalize_truncated<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        bytes.copy_from_slice(&self.0.finalize().as_bytes()[..N]);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn event_id_round_trips_through_hex() {
        let id = EventId::from_hasher(IdHasher::new("test"));
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!("zz".parse::<EventId>(), Err(ParseIdError));
    }
}
