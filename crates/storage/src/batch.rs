//! Atomic batches of writes, encoded as a log entry carries them.

use std::io;

/// Maximum size of a length in LEB128: seven bits per byte, lowest first, with the top bit set if more bytes follow.
const VARINT_BYTES_MAX: usize = 10;

/// Set in the keyspace byte of a range deletion. Keyspace numbers are smaller.
const RANGE_FLAG: u8 = 0x80;

/// One write: the keyspace, the key, and the operation on it.
pub type Write<'a> = (Keyspace, &'a [u8], Update<'a>);

/// The operation on a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update<'a> {
    Put(&'a [u8]),
    Delete,
    /// Deletes the range from the key up to, but not including, this end.
    DeleteTo(&'a [u8]),
}

impl<'a> Update<'a> {
    /// Returns the new value, unless the key is deleted.
    pub const fn value(self) -> Option<&'a [u8]> {
        match self {
            Self::Put(value) => Some(value),
            Self::Delete | Self::DeleteTo(_) => None,
        }
    }
}

/// Writes that are applied atomically, in order.
///
/// They are kept encoded, so that a batch is sent, logged and applied without taking it apart. Each write is the
/// keyspace, the length of the key, the length of the value plus one (or 0 to delete), the key and the value. The
/// deletion of a range has its end as the value, and 128 added to its keyspace.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    bytes: Vec<u8>,
}

impl Batch {
    /// Creates a batch with memory for writes of this many encoded bytes.
    pub fn with_capacity(size_bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(size_bytes) }
    }
    /// Reserves memory for further writes of this many encoded bytes.
    pub fn reserve(&mut self, size_bytes: usize) {
        self.bytes.reserve(size_bytes);
    }
    pub fn put(&mut self, keyspace: Keyspace, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.push((keyspace, key.as_ref(), Update::Put(value.as_ref())));
    }
    pub fn delete(&mut self, keyspace: Keyspace, key: impl AsRef<[u8]>) {
        self.push((keyspace, key.as_ref(), Update::Delete));
    }
    /// Deletes all keys from `from` on that are before `to`, at a cost that does not depend on their number.
    pub fn delete_range(&mut self, keyspace: Keyspace, from: impl AsRef<[u8]>, to: impl AsRef<[u8]>) {
        self.push((keyspace, from.as_ref(), Update::DeleteTo(to.as_ref())));
    }
    pub fn push(&mut self, (keyspace, key, update): Write<'_>) {
        let (flag, value) = match update {
            Update::Put(value) => (0, Some(value)),
            Update::Delete => (0, None),
            // Engines refuse a range that ends before it begins.
            Update::DeleteTo(to) if key >= to => return,
            Update::DeleteTo(to) => (RANGE_FLAG, Some(to)),
        };
        let value_bytes = value.map_or(0, |value| value.len() + 1);
        self.bytes.push(keyspace.0 | flag);
        put_varint(&mut self.bytes, key.len());
        put_varint(&mut self.bytes, value_bytes);
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(value.unwrap_or_default());
    }
    /// Appends the writes of an encoded batch. If the bytes are malformed, returns an error and appends nothing.
    pub fn append(&mut self, encoded: &[u8]) -> io::Result<()> {
        validate(encoded)?;
        self.bytes.extend_from_slice(encoded);
        Ok(())
    }
    /// Wraps encoded writes. Returns an error if they are malformed.
    pub fn decode(bytes: Vec<u8>) -> io::Result<Self> {
        validate(&bytes).map(|()| Self { bytes })
    }
    pub fn writes(&self) -> impl Iterator<Item = Write<'_>> + Clone {
        let mut rest = self.bytes.as_slice();
        std::iter::from_fn(move || take_write(&mut rest))
    }
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes
    }
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}

fn validate(mut encoded: &[u8]) -> io::Result<()> {
    while !encoded.is_empty() {
        take_write(&mut encoded).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "malformed write batch"))?;
    }
    Ok(())
}

fn put_varint(bytes: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        bytes.push(number as u8 | 0x80);
        number >>= 7;
    }
    bytes.push(number as u8);
}

fn take_varint(bytes: &mut &[u8]) -> Option<usize> {
    let mut number = 0;
    for index in 0..VARINT_BYTES_MAX {
        let byte = *bytes.split_off_first()?;
        let bits = usize::from(byte & 0x7f);
        number |= bits.checked_shl(index as u32 * 7).filter(|shifted| shifted >> (index * 7) == bits)?;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn take_write<'a>(bytes: &mut &'a [u8]) -> Option<Write<'a>> {
    let first = *bytes.split_off_first()?;
    let key_bytes = take_varint(bytes)?;
    let value_bytes = take_varint(bytes)?;
    let key = bytes.split_off(..key_bytes)?;
    let value = match value_bytes.checked_sub(1) {
        Some(value_bytes) => Some(bytes.split_off(..value_bytes)?),
        None => None,
    };
    let update = match (first & RANGE_FLAG, value) {
        (0, Some(value)) => Update::Put(value),
        (0, None) => Update::Delete,
        (_, to) => Update::DeleteTo(to.filter(|to| key < *to)?),
    };
    Some((Keyspace(first & !RANGE_FLAG), key, update))
}

/// A keyspace of a state store, by its position in the list given when the store was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Keyspace(pub u8);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn write_batch_encoding_matches_golden_bytes() {
        let mut batch = Batch::default();
        batch.put(Keyspace(3), "ab", "c");
        batch.put(Keyspace(0), "", [7; 200]);
        batch.delete(Keyspace(1), "d");
        batch.delete_range(Keyspace(2), "e", "gh");
        batch.delete_range(Keyspace(2), "e", "e");
        let range = [0x82, 1, 3, b'e', b'g', b'h'];
        let expected = [&[3, 2, 2, b'a', b'b', b'c', 0, 0, 0xc9, 1][..], &[7; 200], &[1, 1, 0, b'd'], &range].concat();
        assert_eq!(batch.as_bytes(), expected);
    }

    proptest! {
        #[test]
        fn write_batch_round_trips_through_encoding(
            writes in proptest::collection::vec(
                (0..RANGE_FLAG, proptest::collection::vec(any::<u8>(), 0..200), any::<Vec<u8>>(), 0..3_u8),
                0..9,
            ),
        ) {
            let update = |key: &[u8], value, kind| match kind {
                0 => Update::Put(value),
                1 if key < value => Update::DeleteTo(value),
                _ => Update::Delete,
            };
            let writes: Vec<Write<'_>> = writes
                .iter()
                .map(|(keyspace, key, value, kind)| (Keyspace(*keyspace), &key[..], update(key, &value[..], *kind)))
                .collect();
            let mut batch = Batch::default();
            writes.iter().for_each(|write| batch.push(*write));
            let mut copy = Batch::default();
            copy.append(batch.as_bytes()).unwrap();
            prop_assert_eq!(copy.writes().collect::<Vec<_>>(), writes);
        }

        #[test]
        fn appending_encoded_batch_is_all_or_nothing(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            let mut batch = Batch::default();
            match batch.append(&bytes) {
                Ok(()) => prop_assert_eq!(batch.as_bytes(), bytes),
                Err(_) => prop_assert!(batch.is_empty()),
            }
        }
    }
}
