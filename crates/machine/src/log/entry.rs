//! Entries of a group's log. An entry contains either commands, which every replica executes, or the effects of
//! commands that the leader has evaluated, which the replicas write.
//!
//! Invariant: the effect of an entry never changes, so all replicas reach the same state from the same entries,
//! whichever release they run, and also when they replay entries after a restart. New behaviour gets a new
//! `FeatureVersion`, which a leader uses once every node of the group has reported that it supports it.

use crate::compat::FeatureVersion;
use bytes::Bytes;
use consensus::COMMAND_BYTES_MAX;
use model::codec::{self, CodecError};
use std::borrow::Cow;
use std::fmt::Display;
use std::io;
use std::ops::RangeInclusive;

/// The first byte of encoded effects. Encoded commands begin with [`codec::VERSION`].
const EFFECTS_TAG: u8 = 2;
/// The first byte of encoded effects whose writes are compressed: their size, then a block of LZ4.
const COMPRESSED_TAG: u8 = 3;
/// The range of sizes in bytes at which writes are compressed. Smaller ones fit into a packet anyway. Larger ones would
/// stop every replica at decompression; uncompressed, the entry is refused before it is in any log.
const COMPRESSIBLE_BYTES: RangeInclusive<usize> = 1_024..=consensus::COMMAND_BYTES_MAX;
/// The size of the header of encoded effects in bytes: kind (1), `base_index` (8), `wall_ms` (8), `nonce` (16).
const HEADER_BYTES: usize = 33;

/// A log entry with the effects of commands that the leader has evaluated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effects<'a> {
    /// The index of the last entry that was applied before the evaluation. The effects are valid only directly after
    /// it; anywhere else the entry changes nothing, in all replicas alike.
    pub base_index: u64,
    /// The leader's wall clock at the time of the evaluation.
    pub wall_ms: u64,
    /// Random bytes by which the leader recognises its own entry.
    pub nonce: [u8; 16],
    /// The writes, as an encoded [`storage::Batch`].
    pub writes: Cow<'a, [u8]>,
}

impl<'a> Effects<'a> {
    /// Returns the entry at which replicas are [compared](crate::checksum). It follows no entry, so it changes nothing
    /// in any release.
    pub const fn checksum_mark() -> Self {
        Self { base_index: u64::MAX, wall_ms: 0, nonce: [0; 16], writes: Cow::Borrowed(&[]) }
    }

    /// Encodes the effects for the log.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_as(EFFECTS_TAG, &self.writes)
    }

    /// Encodes the effects for the log, compressed if that makes them smaller.
    pub fn encode_compressed(&self) -> Vec<u8> {
        let compressed =
            COMPRESSIBLE_BYTES.contains(&self.writes.len()).then(|| lz4_flex::compress_prepend_size(&self.writes));
        match compressed {
            Some(compressed) if compressed.len() < self.writes.len() => self.encode_as(COMPRESSED_TAG, &compressed),
            _ => self.encode(),
        }
    }

    fn encode_as(&self, tag: u8, writes: &[u8]) -> Vec<u8> {
        [&[tag], &self.base_index.to_le_bytes()[..], &self.wall_ms.to_le_bytes(), &self.nonce, writes].concat()
    }

    /// Decodes an entry from the log, or returns `None` if it contains commands.
    pub fn decode(bytes: &'a [u8]) -> io::Result<Option<Self>> {
        let Some((header, rest)) = bytes.split_first_chunk::<HEADER_BYTES>() else { return Ok(None) };
        let writes = match header[0] {
            EFFECTS_TAG => Cow::Borrowed(rest),
            COMPRESSED_TAG => Cow::Owned(decompress(rest)?),
            _ => return Ok(None),
        };
        let read_u64 = |from: usize| u64::from_le_bytes(std::array::from_fn(|offset| header[from + offset]));
        let nonce = std::array::from_fn(|offset| header[17 + offset]);
        Ok(Some(Self { base_index: read_u64(1), wall_ms: read_u64(9), nonce, writes }))
    }

    /// Returns whether the effects are valid in the entry with this index.
    pub fn is_valid_at(&self, index: u64) -> bool {
        self.base_index.checked_add(1) == Some(index)
    }
}

fn decompress(compressed: &[u8]) -> io::Result<Vec<u8>> {
    let damaged =
        |reason: &dyn Display| io::Error::new(io::ErrorKind::InvalidData, format!("compressed effects: {reason}"));
    let (size_bytes, block) = lz4_flex::block::uncompressed_size(compressed).map_err(|error| damaged(&error))?;
    if size_bytes > *COMPRESSIBLE_BYTES.end() {
        return Err(damaged(&"the uncompressed size is larger than an entry may be"));
    }
    lz4_flex::decompress(block, size_bytes).map_err(|error| damaged(&error))
}

/// A log entry with commands, and the time of the leader.
#[derive(Clone, Debug, PartialEq)]
pub struct CommandEntry {
    /// The leader's wall clock at the time of the proposal.
    pub wall_ms: u64,
    /// Random bytes from the leader: the seed of values that must be unpredictable but equal in every replica.
    pub nonce: [u8; 16],
    /// The encoded commands, in the order in which they take effect.
    pub commands: Vec<Bytes>,
    pub feature_version: FeatureVersion,
}

impl CommandEntry {
    /// Encodes the entry for the log. Entries of the first feature version do not contain the feature version.
    pub fn encode(&self) -> Vec<u8> {
        match self.feature_version {
            FeatureVersion::First => codec::encode(&(self.wall_ms, self.nonce, &self.commands)),
            later => codec::encode(&(self.wall_ms, self.nonce, &self.commands, later)),
        }
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        if let Ok((wall_ms, nonce, commands, feature_version)) = codec::decode(bytes) {
            return Ok(Self { wall_ms, nonce, commands, feature_version });
        }
        let (wall_ms, nonce, commands) = codec::decode(bytes)?;
        Ok(Self { wall_ms, nonce, commands, feature_version: FeatureVersion::First })
    }
}

/// The size in bytes at which a batch is written, after the current command. Smaller in tests.
pub(crate) const BATCH_BYTES: usize = if cfg!(test) { 1 << 20 } else { 16 << 20 };

/// The result of applying effects that were written.
pub const RESULT_WRITTEN: &[u8] = &[1];
/// The result of applying effects that were ignored, because another entry was applied after their base.
pub const RESULT_OUTDATED: &[u8] = &[0];

/// The size in bytes at which an entry takes no more effects, after the current command.
pub(crate) const EFFECTS_BYTES_TARGET: usize = COMMAND_BYTES_MAX / 4;
/// The size limit of the effects of an entry, in bytes. Keys and values count, not what the encoding adds.
pub(crate) const EFFECTS_BYTES_MAX: usize = COMMAND_BYTES_MAX / 2;

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn first_release_log_entry_encoding_is_stable() {
        // `wall_ms`, `nonce` and two commands, as the first release encoded them.
        let stored = [&[1, 0xe8, 0x07][..], &[7; 16], &[2, 1, b'a', 2, b'b', b'c']].concat();
        let entry = CommandEntry::decode(&stored).unwrap();
        let commands = vec![Bytes::from_static(b"a"), Bytes::from_static(b"bc")];
        assert_eq!(
            entry,
            CommandEntry { wall_ms: 1_000, nonce: [7; 16], commands, feature_version: FeatureVersion::First }
        );
        assert_eq!(entry.encode(), stored);
    }

    #[test]
    fn evaluated_raft_entry_has_stable_encoding_distinct_from_commands() {
        let effects = Effects { base_index: 0x102, wall_ms: 3, nonce: [7; 16], writes: Cow::Borrowed(&[8, 9]) };
        let bytes = [&[2, 2, 1, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0][..], &[7; 16], &[8, 9]].concat();
        assert_eq!(effects.encode(), bytes);
        assert_eq!(effects.encode_compressed(), bytes);
        assert_eq!(Effects::decode(&bytes).unwrap().as_ref(), Some(&effects));
        assert!(CommandEntry::decode(&bytes).is_err(), "an older release must fail on effects, not skip them");
        let entry = CommandEntry {
            wall_ms: 2,
            nonce: [2; 16],
            commands: vec![vec![2; 99].into()],
            feature_version: FeatureVersion::Second,
        };
        assert_eq!(Effects::decode(&entry.encode()).unwrap(), None);
        assert!(effects.is_valid_at(0x103) && !effects.is_valid_at(0x102) && !effects.is_valid_at(0x104));
    }

    #[test]
    fn effects_decoder_accepts_compressed_and_rejects_damaged_entries() {
        let effects = Effects { base_index: 0, wall_ms: 0, nonce: [0; 16], writes: vec![9; 1_024].into() };
        // The size, then one literal, its repetitions and six last literals.
        let block = [0, 4, 0, 0, 0x1f, 9, 1, 0, 255, 255, 255, 233, 0x60, 9, 9, 9, 9, 9, 9];
        let bytes = [&[3][..], &[0; 32], &block].concat();
        assert_eq!(Effects::decode(&bytes).unwrap().as_ref(), Some(&effects));
        assert!(effects.encode_compressed().len() < 64);
        assert!(Effects::decode(&bytes[..bytes.len() - 1]).is_err());
        let huge = [&[3][..], &[0; 32], &[255; 4], &block[4..]].concat();
        assert!(Effects::decode(&huge).unwrap_err().to_string().contains("larger than an entry"));
    }

    #[test]
    fn raft_entry_above_size_limit_is_encoded_uncompressed() {
        for (extra_bytes, expected_tag) in [(0, COMPRESSED_TAG), (1, EFFECTS_TAG)] {
            let writes = vec![0; consensus::COMMAND_BYTES_MAX + extra_bytes].into();
            let bytes = Effects { base_index: 0, wall_ms: 0, nonce: [0; 16], writes }.encode_compressed();
            assert_eq!(bytes[0], expected_tag);
            assert!(Effects::decode(&bytes).is_ok());
        }
    }

    proptest! {
        #[test]
        fn effects_compression_round_trips_and_never_grows(writes in proptest::collection::vec(0_u8..=255, 0..4_096), modulus in 1_u8..) {
            let writes: Vec<u8> = writes.iter().map(|byte| byte % modulus).collect();
            let effects = Effects { base_index: 1, wall_ms: 2, nonce: [3; 16], writes: writes.into() };
            let bytes = effects.encode_compressed();
            prop_assert!(bytes.len() <= effects.encode().len());
            prop_assert_eq!(Effects::decode(&bytes).unwrap(), Some(effects));
        }

        #[test]
        fn log_entry_round_trips_with_feature_version(
            wall_ms: u64,
            nonce: [u8; 16],
            commands in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..20), 0..5),
            is_first: bool,
        ) {
            let feature_version = if is_first { FeatureVersion::First } else { FeatureVersion::Second };
            let entry = CommandEntry { wall_ms, nonce, commands: commands.into_iter().map(Bytes::from).collect(), feature_version };
            prop_assert_eq!(CommandEntry::decode(&entry.encode()), Ok(entry));
        }

        #[test]
        fn log_entry_decoding_never_panics_on_arbitrary_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..256)) {
            let _ = (CommandEntry::decode(&bytes), Effects::decode(&bytes));
            let _ = decompress(&[&[0, 4, 0, 0], &bytes[..]].concat());
        }
    }
}
