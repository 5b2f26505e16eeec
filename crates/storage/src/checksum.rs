//! Checksums over a value and its key.
//!
//! A damaged value, or a value found under the wrong key, is reported as an error and never returned as data.

use std::io;

/// Length of the checksum, which precedes the bytes.
const CHECKSUM_BYTES: usize = 4;

/// Returns the stored form: CRC-32C of key and bytes (little endian), then the bytes.
pub(crate) fn wrap(key: &[u8], bytes: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(CHECKSUM_BYTES + bytes.len());
    stored.extend_from_slice(&compute(key, bytes).to_le_bytes());
    stored.extend_from_slice(bytes);
    stored
}

/// Returns the bytes after the checksum, or `InvalidData` if the checksum does not match this key and these bytes.
pub(crate) fn unwrap<'a>(key: &[u8], stored: &'a [u8]) -> io::Result<&'a [u8]> {
    let (checksum, bytes) = stored.split_first_chunk::<CHECKSUM_BYTES>().ok_or_else(|| damaged_error(key))?;
    if u32::from_le_bytes(*checksum) == compute(key, bytes) { Ok(bytes) } else { Err(damaged_error(key)) }
}

fn compute(key: &[u8], bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(key), bytes)
}

fn damaged_error(key: &[u8]) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the value stored under {key:02x?} is damaged"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn checksummed_value_round_trips_and_bit_flips_are_detected(
            key in prop::collection::vec(any::<u8>(), 0..20),
            bytes in prop::collection::vec(any::<u8>(), 0..200),
            position in any::<prop::sample::Index>(),
            bit in 0_u8..8,
        ) {
            let mut stored = wrap(&key, &bytes);
            prop_assert_eq!(unwrap(&key, &stored).unwrap(), &bytes[..]);
            let offset = position.index(stored.len());
            stored[offset] ^= 1 << bit;
            prop_assert_eq!(unwrap(&key, &stored).unwrap_err().kind(), io::ErrorKind::InvalidData);
        }

        #[test]
        fn checksum_verification_never_panics_on_arbitrary_bytes(key: Vec<u8>, stored: Vec<u8>) {
            let _ = unwrap(&key, &stored);
        }
    }

    #[test]
    fn checksum_rejects_value_stored_under_wrong_key() {
        assert!(unwrap(b"b", &wrap(b"a", b"value")).is_err());
    }
}
