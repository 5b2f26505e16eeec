//! The checkpoint of a leased task, and the encoding of its rows.

use super::write::RecordTransaction;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The results of a node's work under a lease. They take effect all together, or not at all if the lease has ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct LeaseCheckpoint {
    pub task: String,
    pub epoch: u64,
    /// The number of the checkpoint under its lease, starting at 1. A repeated checkpoint takes effect once.
    pub number: u64,
    /// Whether this is the last part of the checkpoint. Earlier parts are stored and take effect together with it.
    #[serde(rename = "is_whole")]
    pub is_last: bool,
    /// Changes of the task's own state.
    #[serde(serialize_with = "serialize_rows", deserialize_with = "deserialize_rows")]
    pub rows: Vec<RowUpdate>,
    /// Transactions on records. Operations that require a record to be absent are skipped if it exists, so that
    /// repeated work has no effect.
    pub writes: Vec<RecordTransaction>,
}

/// A key with its new value, or `None` to delete it.
pub type RowUpdate = (Vec<u8>, Option<Vec<u8>>);

/// Bytes that are serialised with one call. Serde encodes a `Vec<u8>` byte by byte, with the same result but slower.
struct ByteString<'a>(&'a [u8]);

impl Serialize for ByteString<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

fn serialize_rows<S: Serializer>(rows: &[RowUpdate], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(rows.iter().map(|(key, value)| (ByteString(key), value.as_deref().map(ByteString))))
}

fn deserialize_rows<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<RowUpdate>, D::Error> {
    let rows = Vec::<(Bytes, Option<Bytes>)>::deserialize(deserializer)?;
    Ok(rows.into_iter().map(|(key, value)| (key.into(), value.map(Vec::from))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use model::codec::{decode, encode};
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn lease_checkpoint_encoding_matches_first_release(rows: Vec<RowUpdate>) {
            let expected = encode(&("detect/0", 3_u64, 4_u64, true, &rows, Vec::<RecordTransaction>::new()));
            let checkpoint = LeaseCheckpoint { task: "detect/0".into(), epoch: 3, number: 4, is_last: true, rows, writes: Vec::new() };
            prop_assert_eq!(&encode(&checkpoint), &expected);
            prop_assert_eq!(decode::<LeaseCheckpoint>(&expected), Ok(checkpoint));
        }
    }
}
