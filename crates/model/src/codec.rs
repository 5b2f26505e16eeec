//! The encoding of stored data and messages: one version byte, then postcard.
//!
//! Decoding never panics and never reads past its input. Trailing bytes are an error.

use serde::{Serialize, de::DeserializeOwned};

/// The current encoding version, and so far the only one.
pub const VERSION: u8 = 1;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// The input is empty.
    #[error("cannot decode empty input")]
    Empty,
    /// The data has an unknown encoding version.
    #[error("unsupported encoding version {found}; this release reads up to {VERSION}")]
    Version { found: u8 },
    /// The bytes are not a value of the expected type.
    #[error("encoded value is damaged or of another type")]
    Malformed,
    /// The input continues after the value.
    #[error("{count} trailing bytes after the encoded value")]
    Trailing { count: usize },
}

/// The memory reserved for an encoded value of unknown size, in bytes.
const DEFAULT_CAPACITY_BYTES: usize = 128;

pub fn encode<T: Serialize + ?Sized>(value: &T) -> Vec<u8> {
    encode_with_capacity(value, DEFAULT_CAPACITY_BYTES)
}

/// Encodes a value of about `size_bytes` bytes. A good estimate spares a large value from being copied while it grows.
pub fn encode_with_capacity<T: Serialize + ?Sized>(value: &T, size_bytes: usize) -> Vec<u8> {
    let mut buffer = Vec::with_capacity(size_bytes);
    buffer.push(VERSION);
    encode_onto(value, buffer)
}

/// Appends an encoded value to `buffer`. The caller has written the version byte.
fn encode_onto<T: Serialize + ?Sized>(value: &T, buffer: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(value, buffer).expect("writing to memory cannot fail and our types have known lengths")
}

/// Decodes a value that must take up the whole input.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let (version, body) = bytes.split_first().ok_or(CodecError::Empty)?;
    if *version != VERSION {
        return Err(CodecError::Version { found: *version });
    }
    let (value, rest) = postcard::take_from_bytes(body).map_err(|_| CodecError::Malformed)?;
    if rest.is_empty() { Ok(value) } else { Err(CodecError::Trailing { count: rest.len() }) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Record;
    use proptest::prelude::*;

    #[test]
    fn decode_rejects_trailing_bytes_and_unknown_versions() {
        let mut bytes = encode(&7u32);
        assert_eq!(decode::<u32>(&bytes), Ok(7));
        bytes.push(0);
        assert_eq!(decode::<u32>(&bytes), Err(CodecError::Trailing { count: 1 }));
        bytes[0] = 9;
        assert_eq!(decode::<u32>(&bytes), Err(CodecError::Version { found: 9 }));
        assert_eq!(decode::<u32>(&[]), Err(CodecError::Empty));
    }

    #[test]
    fn value_and_field_enum_encodings_are_stable() {
        use crate::{FieldKind as Kind, FieldState, MergeRule, Stamp, Value};
        let values = (
            (Value::Null, Value::Bool(true), Value::Int(1), Value::Float(0.0)),
            (Value::Text("a".into()), Value::Bytes(vec![7]), Value::Time(1)),
        );
        assert_eq!(encode(&values), [1, 0, 1, 1, 2, 2, 3, 0, 0, 0, 0, 0, 0, 0, 0, 4, 1, b'a', 5, 1, 7, 6, 2]);
        let decimal = "-1.5".parse().unwrap();
        let newer_values =
            (Value::Date(-1), Value::Decimal(decimal), Value::List("[]".into()), Value::Map("{}".into()));
        assert_eq!(encode(&newer_values), [1, 7, 1, 8, 29, 1, 9, 2, b'[', b']', 10, 2, b'{', b'}']);
        assert_eq!(encode(&(Kind::Date, Kind::Decimal, Kind::List, Kind::Map)), [1, 6, 7, 8, 9]);
        let kinds = (Kind::Bool, Kind::Int, Kind::Float, Kind::Text, Kind::Bytes, Kind::Time);
        assert_eq!(encode(&kinds), [1, 0, 1, 2, 3, 4, 5]);
        assert_eq!(encode(&(MergeRule::Lww, MergeRule::Counter, MergeRule::Max, MergeRule::Min)), [1, 0, 1, 2, 3]);
        let empty = std::collections::BTreeMap::new;
        let stamp = Stamp::default();
        let states = [
            FieldState::Register { value: Value::Null, stamp },
            FieldState::Extreme { candidates: [(stamp, Value::Null)].into() },
            FieldState::Counter { added: empty(), removed: empty(), stamp },
        ];
        assert_eq!(states.map(|state| encode(&state)[1]), [0, 1, 2]);
    }

    proptest! {
        // Invariant (input): No decoder of stored or sent values panics.
        #[test]
        fn record_decoding_never_panics_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..256)) {
            let _ = decode::<Record>(&bytes);
        }
    }
}
