//! The checkpoint of a leased task, and the encoding of its rows.

use super::write::Transact;
use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The results of a node's work under a lease. They take effect all together, or not at all if the lease has ended.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    pub task: String,
    pub epoch: u64,
    /// The number of the checkpoint under its lease, starting at 1. A repeated checkpoint takes effect once.
    pub number: u64,
    /// Whether this is the last part of the checkpoint. Earlier parts are stored and take effect together with it.
    pub is_whole: bool,
    /// Changes of the task's own state.
    #[serde(serialize_with = "write_rows", deserialize_with = "read_rows")]
    pub rows: Vec<Row>,
    /// Transactions on records. Operations that require a record to be absent are skipped if it exists, so that
    /// repeated work has no effect.
    pub writes: Vec<Transact>,
}

/// A key with its new value, or `None` to delete it.
pub type Row = (Vec<u8>, Option<Vec<u8>>);

/// Bytes that are serialised with one call. Serde encodes a `Vec<u8>` byte by byte, with the same result but slower.
struct ByteString<'a>(&'a [u8]);

impl Serialize for ByteString<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

fn write_rows<S: Serializer>(rows: &[Row], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(rows.iter().map(|(key, value)| (ByteString(key), value.as_deref().map(ByteString))))
}

fn read_rows<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Row>, D::Error> {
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
        fn rows_are_encoded_as_the_first_release_reads_them(rows: Vec<Row>) {
            let plain = encode(&("detect/0", 3_u64, 4_u64, true, &rows, Vec::<Transact>::new()));
            let report = Report { task: "detect/0".into(), epoch: 3, number: 4, is_whole: true, rows, writes: Vec::new() };
            prop_assert_eq!(&encode(&report), &plain);
            prop_assert_eq!(decode::<Report>(&plain), Ok(report));
        }
    }
}
