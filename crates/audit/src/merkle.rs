//! The Merkle tree of RFC 6962, section 2.1, which grows by one leaf at a time.
//!
//! [`Frontier`] holds the roots of the complete subtrees, largest first, which is all that appending needs. Only the
//! hashes on tile levels (every eighth level of the tree) are passed on to be stored, about 1.004 per leaf. This module
//! never holds or reads the content of a leaf.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use sha2::{Digest as _, Sha256};

pub const HASH_SIZE_BYTES: usize = 32;

const LEAF_PREFIX: u8 = 0;
const NODE_PREFIX: u8 = 1;
const FRONTIER_VERSION: u8 = 1;

/// A SHA-256 hash. Readable formats have it in standard base64, binary ones as bytes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hash([u8; HASH_SIZE_BYTES]);

/// The position of a stored hash, which is the root of a complete subtree of 256^`level` leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TreeNode {
    /// The tile level. Level 0 has the hashes of the leaves; each further one is eight levels of the tree higher.
    pub level: u8,
    /// The number of such subtrees to its left.
    pub index: u64,
}

/// The right edge of a growing tree: its size and the roots of its complete subtrees.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Frontier {
    size: u64,
    /// One subtree root for each bit set in `size`, from the largest subtree to the smallest.
    peaks: Vec<Hash>,
}

/// The error for stored bytes that are not a frontier.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("malformed Merkle frontier")]
pub struct DecodeFrontierError;

/// Returns the hash of a leaf: SHA-256 of 0x00 and its bytes.
pub fn leaf_hash(leaf: &[u8]) -> Hash {
    let mut hasher = Sha256::new();
    hasher.update([LEAF_PREFIX]);
    hasher.update(leaf);
    Hash(hasher.finalize().into())
}

/// Returns the hash of an inner node: SHA-256 of 0x01 and both children.
pub fn node_hash(left: &Hash, right: &Hash) -> Hash {
    let mut input = [NODE_PREFIX; 1 + 2 * HASH_SIZE_BYTES];
    input[1..=HASH_SIZE_BYTES].copy_from_slice(&left.0);
    input[1 + HASH_SIZE_BYTES..].copy_from_slice(&right.0);
    Hash(Sha256::digest(input).into())
}

/// Returns the root of the tree without leaves: SHA-256 of nothing.
pub fn empty_root() -> Hash {
    Hash(Sha256::digest([]).into())
}

/// Returns the root of a complete subtree from its hashes on one level. Their number must be a power of two.
pub(crate) fn fold_to_root(hashes: &[Hash]) -> Hash {
    assert!(hashes.len().is_power_of_two(), "hash count is not a power of two");
    let mut level = hashes.to_vec();
    while level.len() > 1 {
        level = level.chunks_exact(2).map(|pair| node_hash(&pair[0], &pair[1])).collect();
    }
    level[0]
}

impl Hash {
    pub const fn from_bytes(bytes: [u8; HASH_SIZE_BYTES]) -> Self {
        Self(bytes)
    }

    /// Creates a hash from a slice, which must have the right length.
    pub fn from_slice(bytes: &[u8]) -> Option<Self> {
        bytes.try_into().ok().map(Self)
    }

    /// Parses standard base64.
    pub fn from_base64(text: &str) -> Option<Self> {
        Self::from_slice(&STANDARD.decode(text).ok()?)
    }

    pub fn to_base64(&self) -> String {
        STANDARD.encode(self.0)
    }

    pub const fn as_bytes(&self) -> &[u8; HASH_SIZE_BYTES] {
        &self.0
    }
}

impl TreeNode {
    /// Returns the storage key. Keys sort by level, then by index.
    pub fn to_key(self) -> [u8; 9] {
        let mut key = [self.level; 9];
        key[1..].copy_from_slice(&self.index.to_be_bytes());
        key
    }
}

impl Frontier {
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the number of leaves.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Appends a leaf and returns its index. As in a binary counter, each trailing one bit of the index merges two
    /// subtrees. Calls `store` for each hash to store, the leaf's own first; no hash is passed twice.
    pub fn append(&mut self, leaf: Hash, mut store: impl FnMut(TreeNode, Hash)) -> u64 {
        let index = self.size;
        let mut hash = leaf;
        store(TreeNode { level: 0, index }, hash);
        let merges = index.trailing_ones();
        for height in 1..=merges {
            let left = self.peaks.pop().expect("each bit set in the size has a peak");
            hash = node_hash(&left, &hash);
            if height % u32::from(TILE_HEIGHT) == 0 {
                store(TreeNode { level: (height / u32::from(TILE_HEIGHT)) as u8, index: index >> height }, hash);
            }
        }
        self.peaks.push(hash);
        self.size = index.checked_add(1).expect("a log does not reach 2^64 entries");
        index
    }

    /// Returns the root over all leaves so far.
    pub fn root(&self) -> Hash {
        let Some((last, larger)) = self.peaks.split_last() else { return empty_root() };
        larger.iter().rfold(*last, |right, left| node_hash(left, &right))
    }

    /// Encodes the frontier: version (1 byte), size (8 bytes, big endian), and a hash for each bit set in the size.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(9 + self.peaks.len() * HASH_SIZE_BYTES);
        bytes.push(FRONTIER_VERSION);
        bytes.extend_from_slice(&self.size.to_be_bytes());
        self.peaks.iter().for_each(|peak| bytes.extend_from_slice(&peak.0));
        bytes
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeFrontierError> {
        let (version, rest) = bytes.split_first().ok_or(DecodeFrontierError)?;
        let (size, rest) = rest.split_first_chunk::<8>().ok_or(DecodeFrontierError)?;
        let size = u64::from_be_bytes(*size);
        if *version != FRONTIER_VERSION || rest.len() != size.count_ones() as usize * HASH_SIZE_BYTES {
            return Err(DecodeFrontierError);
        }
        Ok(Self { size, peaks: rest.chunks_exact(HASH_SIZE_BYTES).filter_map(Hash::from_slice).collect() })
    }
}

impl Serialize for Hash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&self.to_base64())
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Hash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            Self::from_base64(&text).ok_or_else(|| serde::de::Error::custom("not the base64 of a SHA-256 hash"))
        } else {
            <[u8; HASH_SIZE_BYTES]>::deserialize(deserializer).map(Self)
        }
    }
}

impl std::fmt::Display for Hash {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.to_base64())
    }
}

impl std::fmt::Debug for Hash {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "Hash({self})")
    }
}

/// The number of tree levels in a tile.
pub const TILE_HEIGHT: u8 = 8;

#[cfg(test)]
pub(crate) mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// The literal definition of RFC 6962.
    pub(crate) fn naive_root(leaves: &[Hash]) -> Hash {
        match leaves {
            [] => empty_root(),
            [leaf] => *leaf,
            _ => {
                let split = leaves.len().next_power_of_two() / 2;
                node_hash(&naive_root(&leaves[..split]), &naive_root(&leaves[split..]))
            }
        }
    }

    pub(crate) fn leaves(count: u64) -> Vec<Hash> {
        (0..count).map(|index| leaf_hash(&index.to_be_bytes())).collect()
    }

    /// Creates a tree of `count` leaves, with every hash that it passed on to be stored.
    pub(crate) fn build_tree(count: u64) -> (Frontier, BTreeMap<TreeNode, Hash>) {
        let mut frontier = Frontier::new();
        let mut stored = BTreeMap::new();
        for leaf in leaves(count) {
            frontier.append(leaf, |node, hash| assert!(stored.insert(node, hash).is_none(), "{node:?} stored twice"));
        }
        (frontier, stored)
    }

    #[test]
    fn merkle_root_matches_rfc_6962_at_every_size() {
        let leaf_hashes = leaves(700);
        let mut frontier = Frontier::new();
        for size in 0..=leaf_hashes.len() {
            assert_eq!(frontier.root(), naive_root(&leaf_hashes[..size]), "size {size}");
            assert_eq!(frontier.size(), size as u64);
            assert_eq!(Frontier::decode(&frontier.encode()), Ok(frontier.clone()));
            if let Some(leaf) = leaf_hashes.get(size) {
                assert_eq!(frontier.append(*leaf, |_, _| ()), size as u64);
            }
        }
    }

    /// The first roots of the test tree that Certificate Transparency implementations share.
    #[test]
    fn merkle_roots_match_certificate_transparency_test_vectors() {
        let inputs: [&[u8]; 3] = [b"", b"\x00", b"\x10"];
        let expected = [
            "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
            "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
            "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
        ];
        let mut frontier = Frontier::new();
        assert_eq!(
            hex::encode(frontier.root().as_bytes()),
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
        );
        for (input, root) in inputs.into_iter().zip(expected) {
            frontier.append(leaf_hash(input), |_, _| ());
            assert_eq!(hex::encode(frontier.root().as_bytes()), root);
        }
    }

    #[test]
    fn merkle_tree_stores_only_every_eighth_level() {
        let (_, stored) = build_tree(70_000);
        let leaf_hashes = leaves(70_000);
        assert_eq!(stored.len(), 70_000 + 70_000 / 256 + 70_000 / 65_536);
        for (index, leaf) in leaf_hashes.iter().enumerate() {
            assert_eq!(stored[&TreeNode { level: 0, index: index as u64 }], *leaf);
        }
        for (index, chunk) in leaf_hashes.chunks_exact(256).enumerate() {
            assert_eq!(stored[&TreeNode { level: 1, index: index as u64 }], fold_to_root(chunk));
        }
        assert_eq!(stored[&TreeNode { level: 2, index: 0 }], fold_to_root(&leaf_hashes[..65_536]));
    }

    #[test]
    fn merkle_node_storage_keys_sort_by_level_then_index() {
        let mut nodes =
            [TreeNode { level: 1, index: 0 }, TreeNode { level: 0, index: 256 }, TreeNode { level: 0, index: 255 }];
        nodes.sort();
        assert!(nodes.is_sorted_by_key(|node| node.to_key()));
    }

    proptest! {
        #[test]
        fn merkle_frontier_and_hash_decoders_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..120), text in ".{0,60}") {
            if let Ok(frontier) = Frontier::decode(&bytes) {
                prop_assert_eq!(frontier.encode(), bytes);
                let _ = frontier.root();
            }
            let _ = Hash::from_base64(&text);
            let _ = serde_json::from_str::<Hash>(&text);
        }
    }

    #[test]
    fn hash_round_trips_through_json_and_postcard() {
        let hash = leaf_hash(b"x");
        assert_eq!(serde_json::from_str::<Hash>(&serde_json::to_string(&hash).unwrap()).unwrap(), hash);
        assert_eq!(postcard::from_bytes::<Hash>(&postcard::to_stdvec(&hash).unwrap()).unwrap(), hash);
    }
}
