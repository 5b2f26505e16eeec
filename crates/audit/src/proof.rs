//! Proofs that a leaf is in a tree, and that one tree continues another (RFC 9162, sections 2.1.3 and 2.1.4).
//!
//! Generating a proof reads stored hashes through a closure; verifying needs only the proof. Verification takes sizes
//! and indexes only from the caller, never from the proof.

use crate::merkle::{Hash, TILE_HEIGHT, empty_root, fold_to_root, node_hash};

/// The number of hashes in the longest proof: one for each level, and one more for consistency.
pub const PROOF_HASHES_MAX: usize = 65;

/// A run of stored hashes on one tile level, within one tile. They are the [`crate::TreeNode`]s from `first` on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HashSpan {
    /// The tile level.
    pub level: u8,
    /// The index of the first hash on that level.
    pub first: u64,
    /// The number of hashes: a power of two, at most 128.
    pub count: u16,
}

/// The reason why a proof could not be generated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProofError<E> {
    /// The index or the earlier size is outside the tree.
    #[error("index or size is outside the tree")]
    OutOfRange,
    /// Stored hashes are missing.
    #[error("{} hashes of level {} are missing, starting at index {}", .0.count, .0.level, .0.first)]
    Missing(HashSpan),
    /// Reading failed.
    #[error("stored hashes could not be read")]
    Read(#[source] E),
}

/// The error for a proof that does not verify.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("proof does not verify")]
pub struct InvalidProofError;

/// Returns the audit path of leaf `index` in the tree of `size` leaves, the leaf's sibling first.
pub fn prove_inclusion<E>(
    index: u64,
    size: u64,
    mut read: impl FnMut(HashSpan) -> Result<Vec<Hash>, E>,
) -> Result<Vec<Hash>, ProofError<E>> {
    if index >= size {
        return Err(ProofError::OutOfRange);
    }
    let mut low = 0;
    let mut high = size;
    let mut path = Vec::new();
    while high - low > 1 {
        let middle = low + left_subtree_size(high - low);
        if index < middle {
            path.push(subtree_root(middle, high, &mut read)?);
            high = middle;
        } else {
            path.push(subtree_root(low, middle, &mut read)?);
            low = middle;
        }
    }
    path.reverse();
    Ok(path)
}

/// Returns the proof that the tree of `size` leaves extends the one of `old_size` leaves. It is empty if the sizes are
/// equal or the old tree has no leaves.
pub fn prove_consistency<E>(
    old_size: u64,
    size: u64,
    mut read: impl FnMut(HashSpan) -> Result<Vec<Hash>, E>,
) -> Result<Vec<Hash>, ProofError<E>> {
    if old_size > size {
        return Err(ProofError::OutOfRange);
    }
    let mut path = Vec::new();
    if old_size == 0 || old_size == size {
        return Ok(path);
    }
    let mut low = 0;
    let mut high = size;
    // The verifier has the old root, so a subtree that equals the whole old tree is omitted.
    let mut is_whole_old_tree = true;
    while old_size != high {
        let middle = low + left_subtree_size(high - low);
        if old_size <= middle {
            path.push(subtree_root(middle, high, &mut read)?);
            high = middle;
        } else {
            path.push(subtree_root(low, middle, &mut read)?);
            low = middle;
            is_whole_old_tree = false;
        }
    }
    if !is_whole_old_tree {
        path.push(subtree_root(low, high, &mut read)?);
    }
    path.reverse();
    Ok(path)
}

/// Computes the root of the tree of `size` leaves from stored hashes.
pub fn compute_root<E>(
    size: u64,
    mut read: impl FnMut(HashSpan) -> Result<Vec<Hash>, E>,
) -> Result<Hash, ProofError<E>> {
    if size == 0 { Ok(empty_root()) } else { subtree_root(0, size, &mut read) }
}

/// Checks that the leaf with this hash is at this index in the tree of this size and root (RFC 9162, 2.1.3.2). On each
/// level, `node` is the index of the current node and `last` is the index of the last node: the RFC's `fn` and `sn`.
pub fn verify_inclusion(
    leaf: &Hash,
    index: u64,
    size: u64,
    proof: &[Hash],
    root: &Hash,
) -> Result<(), InvalidProofError> {
    if index >= size || proof.len() > PROOF_HASHES_MAX {
        return Err(InvalidProofError);
    }
    let mut node = index;
    let mut last = size - 1;
    let mut hash = *leaf;
    for sibling in proof {
        if last == 0 {
            return Err(InvalidProofError);
        }
        // The sibling is on the left if the node is a right child, or the last node of its level. A last node first
        // moves up until it is a right child.
        if node & 1 == 1 || node == last {
            hash = node_hash(sibling, &hash);
            while node & 1 == 0 && node != 0 {
                node >>= 1;
                last >>= 1;
            }
        } else {
            hash = node_hash(&hash, sibling);
        }
        node >>= 1;
        last >>= 1;
    }
    if last == 0 && hash == *root { Ok(()) } else { Err(InvalidProofError) }
}

/// Checks that the tree of `size` leaves with `root` extends the one of `old_size` leaves with `old_root`. Climbs from
/// the old tree's last leaf and computes both roots, `old_hash` and `new_hash` (RFC 9162, 2.1.4.2).
pub fn verify_consistency(
    old_size: u64,
    old_root: &Hash,
    size: u64,
    root: &Hash,
    proof: &[Hash],
) -> Result<(), InvalidProofError> {
    if old_size > size || proof.len() > PROOF_HASHES_MAX {
        return Err(InvalidProofError);
    }
    if old_size == size {
        return if proof.is_empty() && old_root == root { Ok(()) } else { Err(InvalidProofError) };
    }
    if old_size == 0 {
        return if proof.is_empty() && *old_root == empty_root() { Ok(()) } else { Err(InvalidProofError) };
    }
    let mut rest = proof.iter();
    // Starts at the largest complete subtree that ends the old tree. The proof omits it if it is the whole tree.
    let first = if old_size.is_power_of_two() { old_root } else { rest.next().ok_or(InvalidProofError)? };
    let mut node = old_size - 1;
    let mut last = size - 1;
    while node & 1 == 1 {
        node >>= 1;
        last >>= 1;
    }
    let mut old_hash = *first;
    let mut new_hash = *first;
    for sibling in rest {
        if last == 0 {
            return Err(InvalidProofError);
        }
        if node & 1 == 1 || node == last {
            old_hash = node_hash(sibling, &old_hash);
            new_hash = node_hash(sibling, &new_hash);
            while node & 1 == 0 && node != 0 {
                node >>= 1;
                last >>= 1;
            }
        } else {
            new_hash = node_hash(&new_hash, sibling);
        }
        node >>= 1;
        last >>= 1;
    }
    if last == 0 && old_hash == *old_root && new_hash == *root { Ok(()) } else { Err(InvalidProofError) }
}

/// Returns the largest power of two below `count`: the size of the left subtree. `count` must be at least 2.
fn left_subtree_size(count: u64) -> u64 {
    1 << (count - 1).ilog2()
}

/// Returns the root over the leaves from `low` up to `high`, which must be a subtree of some tree.
fn subtree_root<E>(
    low: u64,
    high: u64,
    read: &mut impl FnMut(HashSpan) -> Result<Vec<Hash>, E>,
) -> Result<Hash, ProofError<E>> {
    let count = high - low;
    if !count.is_power_of_two() {
        let middle = low + left_subtree_size(count);
        let left = subtree_root(low, middle, read)?;
        return Ok(node_hash(&left, &subtree_root(middle, high, read)?));
    }
    // Only every eighth level is stored, so the root is folded from the nearest stored level at or below it.
    let height = count.trailing_zeros();
    let level = (height / u32::from(TILE_HEIGHT)) as u8;
    let height_in_tile = height % u32::from(TILE_HEIGHT);
    let span = HashSpan { level, first: (low >> height) << height_in_tile, count: 1 << height_in_tile };
    let hashes = read(span).map_err(ProofError::Read)?;
    if hashes.len() == usize::from(span.count) { Ok(fold_to_root(&hashes)) } else { Err(ProofError::Missing(span)) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::convert::Infallible;

    use proptest::prelude::*;

    use super::*;
    use crate::merkle::TreeNode;
    use crate::merkle::tests::{build_tree, leaves, naive_root};

    fn reader(stored: &BTreeMap<TreeNode, Hash>) -> impl FnMut(HashSpan) -> Result<Vec<Hash>, Infallible> + '_ {
        |span| {
            let nodes = (span.first..).take(usize::from(span.count)).map(|index| TreeNode { level: span.level, index });
            Ok(nodes.map_while(|node| stored.get(&node).copied()).collect())
        }
    }

    #[test]
    fn inclusion_proofs_verify_at_every_size() {
        let (_, stored) = build_tree(70);
        let leaf_hashes = leaves(70);
        for size in 1..=70 {
            let root = naive_root(&leaf_hashes[..size as usize]);
            assert_eq!(super::compute_root(size, reader(&stored)), Ok(root));
            for index in 0..size {
                let proof = prove_inclusion(index, size, reader(&stored)).unwrap();
                let leaf = &leaf_hashes[index as usize];
                assert_eq!(verify_inclusion(leaf, index, size, &proof, &root), Ok(()), "{index} of {size}");
                for other in (0..size).filter(|other| *other != index) {
                    assert_eq!(verify_inclusion(leaf, other, size, &proof, &root), Err(InvalidProofError));
                }
            }
        }
    }

    #[test]
    fn consistency_proofs_verify_between_all_sizes() {
        let (_, stored) = build_tree(70);
        let leaf_hashes = leaves(70);
        for size in 0..=70 {
            let root = naive_root(&leaf_hashes[..size as usize]);
            for old_size in 0..=size {
                let old_root = naive_root(&leaf_hashes[..old_size as usize]);
                let proof = prove_consistency(old_size, size, reader(&stored)).unwrap();
                assert_eq!(
                    verify_consistency(old_size, &old_root, size, &root, &proof),
                    Ok(()),
                    "{old_size} of {size}"
                );
            }
        }
    }

    #[test]
    fn merkle_proof_generation_rejects_out_of_range_index() {
        let (_, stored) = build_tree(5);
        assert_eq!(prove_inclusion(5, 5, reader(&stored)), Err(ProofError::OutOfRange));
        assert_eq!(prove_consistency(6, 5, reader(&stored)), Err(ProofError::OutOfRange));
        assert!(matches!(prove_inclusion(0, 9, reader(&stored)), Err(ProofError::Missing(_))));
    }

    /// Returns many slightly changed versions of a proof.
    fn mutations(proof: &[Hash], bit: usize) -> Vec<Vec<Hash>> {
        let mut mutants = Vec::new();
        for index in 0..proof.len() {
            let mut flipped = proof.to_vec();
            let mut bytes = *flipped[index].as_bytes();
            bytes[bit / 8 % 32] ^= 1 << (bit % 8);
            flipped[index] = Hash::from_bytes(bytes);
            mutants.push(flipped);
            let mut shorter = proof.to_vec();
            shorter.remove(index);
            mutants.push(shorter);
            let mut longer = proof.to_vec();
            longer.insert(index, proof[index]);
            mutants.push(longer);
            let mut swapped = proof.to_vec();
            swapped.swap(index, (index + 1) % proof.len());
            if swapped != proof {
                mutants.push(swapped);
            }
        }
        mutants.push([proof, &[empty_root()]].concat());
        mutants
    }

    proptest! {
        #[test]
        fn mutated_merkle_proofs_fail_verification(size in 2_u64..700, seed in any::<u64>(), bit in any::<usize>()) {
            let (frontier, stored) = build_tree(size);
            let leaf_hashes = leaves(size);
            let index = seed % size;
            let root = frontier.root();
            let proof = prove_inclusion(index, size, reader(&stored)).unwrap();
            let leaf = &leaf_hashes[index as usize];
            prop_assert_eq!(verify_inclusion(leaf, index, size, &proof, &root), Ok(()));
            prop_assert_eq!(verify_inclusion(&empty_root(), index, size, &proof, &root), Err(InvalidProofError));
            prop_assert_eq!(verify_inclusion(leaf, index, size, &proof, leaf), Err(InvalidProofError));
            for mutant in mutations(&proof, bit) {
                prop_assert_eq!(verify_inclusion(leaf, index, size, &mutant, &root), Err(InvalidProofError));
            }

            let old_size = index.max(1);
            let old_root = naive_root(&leaf_hashes[..old_size as usize]);
            let proof = prove_consistency(old_size, size, reader(&stored)).unwrap();
            prop_assert_eq!(verify_consistency(old_size, &old_root, size, &root, &proof), Ok(()));
            prop_assert_eq!(verify_consistency(old_size, &empty_root(), size, &root, &proof), Err(InvalidProofError));
            prop_assert_eq!(verify_consistency(old_size, &old_root, size, &empty_root(), &proof), Err(InvalidProofError));
            for mutant in mutations(&proof, bit) {
                prop_assert_eq!(verify_consistency(old_size, &old_root, size, &root, &mutant), Err(InvalidProofError));
            }
        }

        #[test]
        fn merkle_proof_verification_never_panics(
            numbers in any::<[u64; 3]>(),
            proof in proptest::collection::vec(any::<[u8; 32]>().prop_map(Hash::from_bytes), 0..70),
        ) {
            let [index, size, old_size] = numbers;
            let root = empty_root();
            let _ = verify_inclusion(&root, index, size, &proof, &root);
            let _ = verify_consistency(old_size, &root, size, &root, &proof);
        }
    }
}
