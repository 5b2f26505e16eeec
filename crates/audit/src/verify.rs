//! Verifies a whole log against its signed checkpoint, without trusting its storage.
//!
//! Entries are stored in bundles of 256 (`TILE_WIDTH`), and hashes in tiles of 256. Level 0 has the leaf hashes; each hash
//! of a higher level covers one tile of the level below. A detail holds the old and new values of an entry.
//!
//! Everything is recomputed from the entries: each leaf hash, each tile, the root, and each detail's digest. Damage
//! does not stop the verification; it is reported as a finding with its position.
//!
//! The root is computed twice: from the entries, and from the stored leaf hashes. If the entries give the signed root,
//! a stored hash that differs is forged. Otherwise the stored hashes show which entries are wrong (`mismatch`).

mod mismatch;
mod report;

pub use report::{FINDINGS_MAX, Finding, VerifyReport};

use std::collections::BTreeMap;

use crate::checkpoint::{Checkpoint, CheckpointError, NoteKey};
use crate::event::{AuditEvent, DetailDigest};
use crate::merkle::{Frontier, Hash, TILE_HEIGHT, leaf_hash};
use crate::tile::{LEVEL_MAX, TILE_WIDTH, Tile, TileKind, decode_entries, decode_hashes};

/// The storage of a log: a directory, an API or a database.
pub trait AuditLogSource {
    /// The error of a failed read. It aborts the verification, because it says nothing about the log's integrity.
    type Error;

    /// Reads a file of the log, with exactly the width asked for. Returns `None` if it does not exist.
    fn read_tile(&mut self, tile: Tile) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Reads the stored detail of an entry. Returns `None` if it was erased.
    fn read_detail(&mut self, index: u64) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Receives every readable entry, in order. The entries are proven only if the report has no findings.
    fn visit_entry(&mut self, _index: u64, _event: &AuditEvent) {}
}

/// The reason why a log could not be verified at all.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VerifyError<E> {
    /// The checkpoint is invalid or of another log.
    #[error("invalid checkpoint")]
    Checkpoint(#[from] CheckpointError),
    /// The earlier checkpoint is of another log.
    #[error("the earlier checkpoint belongs to another log")]
    OriginMismatch,
    /// Reading failed.
    #[error("the log could not be read")]
    Read(#[source] E),
}

/// Verifies every file and every detail of the log that `note` describes and `key` signed. With an `earlier`
/// checkpoint, which the caller has already opened, also verifies that the log continues it.
pub fn verify_log<S: AuditLogSource>(
    note: &str,
    key: &NoteKey,
    earlier: Option<&Checkpoint>,
    source: &mut S,
) -> Result<VerifyReport, VerifyError<S::Error>> {
    let checkpoint = Checkpoint::open(note, key)?;
    if earlier.is_some_and(|earlier| earlier.origin != checkpoint.origin) {
        return Err(VerifyError::OriginMismatch);
    }
    let size = checkpoint.size;
    let mut verifier = Verifier {
        source,
        size,
        earlier: earlier.cloned(),
        report: VerifyReport::new(checkpoint),
        entry_tree: RecomputedTree::default(),
        tile_tree: RecomputedTree::default(),
        mismatches: mismatch::Mismatches::default(),
    };
    for index in 0..size.div_ceil(u64::from(TILE_WIDTH)) {
        verifier.verify_bundle(index).map_err(VerifyError::Read)?;
    }
    verifier.finish().map_err(VerifyError::Read)
}

/// A computation of the root, either from the entries or from their stored hashes.
#[derive(Default)]
struct RecomputedTree {
    frontier: Frontier,
    has_gaps: bool,
    earlier_root: Option<Hash>,
    /// Computed hashes of upper levels that are not compared yet, at most a tile of each.
    pending: BTreeMap<u8, Vec<Hash>>,
    /// Stored hashes of upper levels that differ from the computed ones. They count only if the root is the signed one.
    findings: Vec<Finding>,
}

struct Verifier<'source, S: AuditLogSource> {
    source: &'source mut S,
    size: u64,
    earlier: Option<Checkpoint>,
    report: VerifyReport,
    entry_tree: RecomputedTree,
    tile_tree: RecomputedTree,
    mismatches: mismatch::Mismatches,
}

impl RecomputedTree {
    /// Appends a leaf hash, and keeps the root when the tree reaches the size of the `earlier_size` checkpoint.
    fn append(&mut self, hash: Option<Hash>, earlier_size: Option<u64>) {
        // A missing hash is replaced by zeros, so that later hashes keep their position.
        self.has_gaps |= hash.is_none();
        let pending = &mut self.pending;
        self.frontier.append(hash.unwrap_or(Hash::from_bytes([0; 32])), |node, hash| {
            if node.level > 0 {
                pending.entry(node.level).or_default().push(hash);
            }
        });
        if earlier_size == Some(self.frontier.size()) {
            self.earlier_root = Some(self.frontier.root());
        }
    }

    /// Compares the last computed hashes of an upper level with the tile that stores them.
    fn compare_with_stored_tile(&mut self, level: u8, stored: Option<&[Hash]>) {
        let computed = self.pending.remove(&level).unwrap_or_default();
        let height = u32::from(level) * u32::from(TILE_HEIGHT);
        let first = (self.frontier.size() >> height) - computed.len() as u64;
        let differing = stored.into_iter().flatten().zip(&computed).zip(first..).filter(|((a, b), _)| a != b);
        for (_, index) in differing.take(FINDINGS_MAX.saturating_sub(self.findings.len())) {
            self.findings.push(Finding::TileForged { level, index, first: index << height, count: 1 << height });
        }
    }

    fn has_root(&self, root: &Hash) -> bool {
        !self.has_gaps && self.frontier.root() == *root
    }
}

impl<S: AuditLogSource> Verifier<'_, S> {
    /// Reads one bundle and the tile of its hashes, and compares them.
    fn verify_bundle(&mut self, index: u64) -> Result<(), S::Error> {
        let first = index * u64::from(TILE_WIDTH);
        // The signed checkpoint says which entries were removed. Their hashes still have to lead to its root.
        let is_purged = first + u64::from(TILE_WIDTH) <= self.report.checkpoint.first_index();
        let entries = if is_purged { Vec::new() } else { self.verify_entries(index)? };
        let stored = self.read_hashes(0, index)?;
        let width = (self.size - first).min(u64::from(TILE_WIDTH)) as usize;
        let earlier_size = self.earlier.as_ref().map(|checkpoint| checkpoint.size);
        for offset in 0..width {
            let stored = stored.as_ref().map(|hashes| hashes[offset]);
            let entry = if is_purged { stored } else { entries.get(offset).copied() };
            // Records an entry that is missing or differs from its stored hash; `finish` decides which side is wrong.
            if entry.is_none() || stored.is_some_and(|stored| entry != Some(stored)) {
                self.mismatches.push(first + offset as u64, entry);
            }
            self.entry_tree.append(entry, earlier_size);
            self.tile_tree.append(stored.or(entry), earlier_size);
        }
        self.compare_upper_levels(|hashes| hashes.len() == usize::from(TILE_WIDTH))
    }

    /// Compares the computed hashes of each upper level with the stored ones, if `is_ready` accepts them.
    fn compare_upper_levels(&mut self, is_ready: impl Fn(&[Hash]) -> bool) -> Result<(), S::Error> {
        for level in 1..=LEVEL_MAX {
            if !self.tile_tree.pending.get(&level).is_some_and(|hashes| is_ready(hashes)) {
                continue;
            }
            let level_size = self.tile_tree.frontier.size() >> (u32::from(level) * u32::from(TILE_HEIGHT));
            let stored = self.read_hashes(level, (level_size - 1) / u64::from(TILE_WIDTH))?;
            self.entry_tree.compare_with_stored_tile(level, stored.as_deref());
            self.tile_tree.compare_with_stored_tile(level, stored.as_deref());
        }
        Ok(())
    }

    /// Returns the leaf hashes of a bundle's entries. Checks each entry on its own.
    fn verify_entries(&mut self, index: u64) -> Result<Vec<Hash>, S::Error> {
        let first = index * u64::from(TILE_WIDTH);
        let Some(tile) = Tile::in_tree(TileKind::Entries, index, self.size) else { return Ok(Vec::new()) };
        let Some(bytes) = self.source.read_tile(tile)? else {
            self.report.add(Finding::FileMissing { tile });
            return Ok(Vec::new());
        };
        let Ok(mut entries) = decode_entries(&bytes) else {
            self.report.add(Finding::FileMalformed { tile });
            return Ok(Vec::new());
        };
        let surplus = entries.len().saturating_sub(usize::from(tile.width()));
        if surplus > 0 {
            self.report.add(Finding::Surplus { tile, count: surplus as u64 });
            entries.truncate(usize::from(tile.width()));
        }
        for (entry, index) in entries.iter().zip(first..) {
            self.verify_entry(index, entry)?;
        }
        Ok(entries.into_iter().map(leaf_hash).collect())
    }

    fn verify_entry(&mut self, index: u64, leaf: &[u8]) -> Result<(), S::Error> {
        self.report.entries += 1;
        let event = match AuditEvent::decode(leaf) {
            Ok(event) => event,
            Err(error) => {
                self.report.add(Finding::NotAnEvent { index, error });
                return Ok(());
            }
        };
        *self.report.actions.entry(event.action.as_str().to_owned()).or_default() += 1;
        if let Some(digest) = event.detail_digest {
            match self.source.read_detail(index)? {
                None => self.report.details_erased += 1,
                Some(detail) if DetailDigest::from_encoded(&detail) == digest => self.report.details_proven += 1,
                Some(detail) if crate::Detail::is_redacted(&detail, &event.action) => self.report.details_erased += 1,
                Some(_) => self.report.add(Finding::DetailForged { index }),
            }
        }
        self.source.visit_entry(index, &event);
        Ok(())
    }

    fn read_hashes(&mut self, level: u8, index: u64) -> Result<Option<Vec<Hash>>, S::Error> {
        let Some(tile) = Tile::in_tree(TileKind::Hashes { level }, index, self.size) else { return Ok(None) };
        let Some(bytes) = self.source.read_tile(tile)? else {
            self.report.add(Finding::FileMissing { tile });
            return Ok(None);
        };
        let hashes = decode_hashes(&bytes, tile.width());
        if hashes.is_none() {
            self.report.add(Finding::FileMalformed { tile });
        }
        Ok(hashes)
    }

    fn finish(mut self) -> Result<VerifyReport, S::Error> {
        self.compare_upper_levels(|hashes| !hashes.is_empty())?;
        let root = self.report.checkpoint.root;
        let tiles_match_root = self.tile_tree.has_root(&root);
        let entries_match_root = self.entry_tree.has_root(&root);
        let trusted = if entries_match_root { &mut self.entry_tree } else { &mut self.tile_tree };
        std::mem::take(&mut trusted.findings).into_iter().for_each(|finding| self.report.add(finding));
        if !tiles_match_root && !entries_match_root {
            self.report.add(Finding::RootMismatch);
        }
        if entries_match_root {
            for index in self.mismatches.indices() {
                self.report.add(Finding::TileForged { level: 0, index, first: index, count: 1 });
            }
        } else if !self.mismatches.is_empty() {
            let positions = self.find_stored_positions()?;
            self.mismatches.explain(&positions, &mut self.report);
        }
        self.check_consistency(entries_match_root);
        Ok(self.report)
    }

    /// Finds the right positions of misplaced entries by the stored hashes.
    fn find_stored_positions(&mut self) -> Result<BTreeMap<Hash, u64>, S::Error> {
        let misplaced = self.mismatches.hashes();
        let mut positions = BTreeMap::new();
        for index in 0..self.size.div_ceil(u64::from(TILE_WIDTH)) {
            let Some(tile) = Tile::in_tree(TileKind::Hashes { level: 0 }, index, self.size) else { continue };
            let bytes = self.source.read_tile(tile)?.unwrap_or_default();
            let hashes = decode_hashes(&bytes, tile.width()).unwrap_or_default();
            for (hash, position) in
                hashes.into_iter().zip(tile.first_index()..).filter(|(hash, _)| misplaced.contains(hash))
            {
                positions.entry(hash).or_insert(position);
            }
        }
        Ok(positions)
    }

    fn check_consistency(&mut self, entries_match_root: bool) {
        let Some(earlier) = self.earlier.take() else { return };
        let tree = if entries_match_root { &self.entry_tree } else { &self.tile_tree };
        let root = if earlier.size == 0 { Some(crate::merkle::empty_root()) } else { tree.earlier_root };
        if earlier.size > self.size {
            self.report.add(Finding::Shrunk { earlier_size: earlier.size });
        } else if root != Some(earlier.root) {
            self.report.add(Finding::Forked { earlier_size: earlier.size });
        }
    }
}

#[cfg(test)]
mod tests;
