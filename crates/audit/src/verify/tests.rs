use std::collections::BTreeMap;
use std::convert::Infallible;

use keyring::{Secret, SigningKey};
use proptest::prelude::*;

use super::*;
use crate::checkpoint::NoteSigner;
use crate::event::{Action, Detail, Outcome, Salt};
use crate::tile::{encode_entries, encode_hashes};

const ORIGIN: &str = "holdfast/demo/eu/0";

/// A log in memory, with the content of a directory of tiles.
#[derive(Clone)]
struct InMemoryAuditLog {
    entries: Vec<Vec<u8>>,
    /// The hashes of each tile level.
    hashes: BTreeMap<u8, Vec<Hash>>,
    details: BTreeMap<u64, Vec<u8>>,
    visited_count: u64,
}

impl AuditLogSource for InMemoryAuditLog {
    type Error = Infallible;

    fn read_tile(&mut self, tile: Tile) -> Result<Option<Vec<u8>>, Infallible> {
        let first = tile.first_index() as usize;
        let width = usize::from(tile.width());
        Ok(match tile.kind() {
            TileKind::Entries => {
                // The last bundle may hold more or fewer entries than the signed size says.
                let end = if width < 256 { self.entries.len() } else { self.entries.len().min(first + width) };
                (first < end).then(|| encode_entries(&self.entries[first..end]).unwrap())
            }
            TileKind::Hashes { level } => self
                .hashes
                .get(&level)
                .and_then(|hashes| hashes.get(first..(first + width).min(hashes.len())).map(encode_hashes)),
        })
    }

    fn read_detail(&mut self, index: u64) -> Result<Option<Vec<u8>>, Infallible> {
        Ok(self.details.get(&index).cloned())
    }

    fn visit_entry(&mut self, _index: u64, _event: &AuditEvent) {
        self.visited_count += 1;
    }
}

fn signer() -> NoteSigner {
    NoteSigner::new(ORIGIN, SigningKey::from_seed(Secret::from_bytes([1; 32]))).unwrap()
}

fn leaf(number: u64, detail: &Detail) -> Vec<u8> {
    let mut event = AuditEvent::new(1_700_000_000_000 + number, "eu", "eu-1", 0, Action::RecordPut, Outcome::Success);
    event.request_id = Some(format!("r-{number}"));
    event.detail_digest = number.is_multiple_of(3).then(|| detail.digest());
    event.encode()
}

fn detail(number: u64) -> Detail {
    Detail { old: None, new: Some(serde_json::json!({ "n": number })), salt: Salt::from_bytes([number as u8; 16]) }
}

fn build_log(size: u64) -> (InMemoryAuditLog, Checkpoint) {
    let mut log =
        InMemoryAuditLog { entries: Vec::new(), hashes: BTreeMap::new(), details: BTreeMap::new(), visited_count: 0 };
    for number in 0..size {
        log.entries.push(leaf(number, &detail(number)));
        if number.is_multiple_of(3) {
            log.details.insert(number, detail(number).encode());
        }
    }
    let root = rehash(&mut log);
    (log, Checkpoint::new(ORIGIN, size, root))
}

/// Recomputes all stored hashes, as a forger with full access would.
fn rehash(log: &mut InMemoryAuditLog) -> Hash {
    let mut frontier = Frontier::new();
    log.hashes.clear();
    for entry in &log.entries {
        frontier.append(leaf_hash(entry), |node, hash| log.hashes.entry(node.level).or_default().push(hash));
    }
    frontier.root()
}

fn verify(log: &InMemoryAuditLog, checkpoint: &Checkpoint, earlier: Option<&Checkpoint>) -> VerifyReport {
    let note = checkpoint.sign(&signer()).unwrap().to_string();
    verify_log(&note, &signer().public_key(), earlier, &mut log.clone()).unwrap()
}

fn findings(log: &InMemoryAuditLog, checkpoint: &Checkpoint) -> Vec<Finding> {
    verify(log, checkpoint, None).findings
}

#[test]
fn verifier_accepts_intact_audit_log_of_any_size() {
    for size in [0, 1, 2, 3, 255, 256, 257, 511, 512, 700] {
        let (log, checkpoint) = build_log(size);
        let report = verify(&log, &checkpoint, None);
        assert!(report.is_proven(), "{size}: {:?}", report.findings);
        assert_eq!(report.entries, size);
        assert_eq!(report.details_proven, size.div_ceil(3));
        assert_eq!(report.actions.get("record.put").copied().unwrap_or(0), size);
    }
}

// Invariant (audit): Only entries before the signed one may be missing from an audit log.
#[test]
fn verifier_allows_only_purged_audit_entries_to_be_missing() {
    let (mut log, checkpoint) = build_log(700);
    log.entries[..256].iter_mut().for_each(Vec::clear);
    let truncated = checkpoint.clone().with_first_index(256);
    let report = verify(&log, &truncated, None);
    assert!(report.is_proven(), "{:?}", report.findings);
    assert_eq!((report.entries, truncated.first_index()), (444, 256));
    assert!(!findings(&log, &checkpoint).is_empty(), "the checkpoint does not declare the purge");
    // The hashes of removed entries count as much as the entries did.
    log.hashes.get_mut(&0).unwrap()[7] = leaf_hash(b"another");
    assert!(!findings(&log, &truncated).is_empty());
    log.hashes.get_mut(&0).unwrap()[7] = leaf_hash(&build_log(700).0.entries[7]);
    log.entries[300].clear();
    assert!(!findings(&log, &truncated).is_empty(), "a later entry is missing");
}

#[test]
fn verifier_distinguishes_erased_from_forged_audit_details() {
    let (mut log, checkpoint) = build_log(30);
    log.details.remove(&3);
    log.details.insert(6, detail(7).encode());
    let report = verify(&log, &checkpoint, None);
    assert_eq!(report.findings, [Finding::DetailForged { index: 6 }]);
    assert_eq!((report.details_proven, report.details_erased), (8, 1));
}

#[test]
fn swapped_audit_entries_are_reported_at_both_indices() {
    let (mut log, checkpoint) = build_log(600);
    log.entries.swap(17, 400);
    let expected = [Finding::Moved { index: 17, correct_index: 400 }, Finding::Moved { index: 400, correct_index: 17 }];
    // Details stay at their index when entries are swapped, so they no longer match. Only every third entry has one.
    let actual: Vec<_> = findings(&log, &checkpoint)
        .into_iter()
        .filter(|finding| !matches!(finding, Finding::DetailForged { .. }))
        .collect();
    assert_eq!(actual, expected);
    let (mut log, checkpoint) = build_log(600);
    log.entries.swap(25, 26);
    assert_eq!(
        findings(&log, &checkpoint),
        [Finding::Moved { index: 25, correct_index: 26 }, Finding::Moved { index: 26, correct_index: 25 }]
    );
}

#[test]
fn consecutive_removed_audit_entries_are_reported_as_one_finding() {
    for (size, start, count) in [(600, 100, 1), (600, 100, 7), (600, 598, 1), (600, 599, 1), (300, 0, 1), (600, 255, 2)]
    {
        let (mut log, checkpoint) = build_log(size);
        log.entries.drain(start..start + count);
        log.details.clear();
        let actual = findings(&log, &checkpoint);
        let expected = Finding::Missing { index: start as u64, count: count as u64 };
        assert_eq!(actual, [expected], "{count} of {size} at {start}");
    }
}

#[test]
fn verifier_reports_missing_tail_of_truncated_audit_log() {
    let (mut log, checkpoint) = build_log(600);
    log.entries.truncate(550);
    assert_eq!(findings(&log, &checkpoint), [Finding::Missing { index: 550, count: 50 }]);
    log.entries.truncate(500);
    let actual = findings(&log, &checkpoint);
    let tile = Tile::entries(2, 88).unwrap();
    assert_eq!(actual, [Finding::FileMissing { tile }, Finding::Missing { index: 500, count: 100 }]);
}

#[test]
fn duplicated_audit_entry_is_detected() {
    let (mut log, checkpoint) = build_log(600);
    log.entries[101] = log.entries[400].clone();
    assert_eq!(findings(&log, &checkpoint), [Finding::Duplicated { index: 101, original: 400 }]);
    let (mut log, checkpoint) = build_log(600);
    log.entries.insert(101, log.entries[100].clone());
    log.details.clear();
    let tile = Tile::entries(2, 88).unwrap();
    assert_eq!(
        findings(&log, &checkpoint),
        [Finding::Surplus { tile, count: 1 }, Finding::Duplicated { index: 101, original: 100 }]
    );
}

#[test]
fn inserted_audit_entry_is_detected() {
    let (mut log, checkpoint) = build_log(600);
    log.details.clear();
    log.entries.insert(300, leaf(9_999, &detail(0)));
    let tile = Tile::entries(2, 88).unwrap();
    let actual = findings(&log, &checkpoint);
    assert_eq!(actual, [Finding::Surplus { tile, count: 1 }, Finding::Forged { index: 300 }]);
}

// Invariant (audit): A log that was edited and rehashed contradicts its checkpoint.
#[test]
fn edited_and_rehashed_audit_log_contradicts_signed_checkpoint() {
    let (mut log, checkpoint) = build_log(600);
    log.entries[101] = leaf(9_999, &detail(0));
    rehash(&mut log);
    log.details.clear();
    assert_eq!(findings(&log, &checkpoint), [Finding::RootMismatch]);
}

#[test]
fn audit_verifier_locates_entry_forged_together_with_its_hash() {
    let (mut log, checkpoint) = build_log(600);
    let forged = leaf(10_000, &detail(0));
    log.hashes.get_mut(&0).unwrap()[301] = leaf_hash(&forged);
    log.entries[301] = forged;
    log.details.clear();
    let expected = [Finding::TileForged { level: 1, index: 1, first: 256, count: 256 }, Finding::RootMismatch];
    assert_eq!(findings(&log, &checkpoint), expected);
}

#[test]
fn forged_and_missing_hash_tiles_are_detected() {
    let forged_tile = |level, index, first, count| Finding::TileForged { level, index, first, count };
    let (log, checkpoint) = build_log(600);
    let mut changed = log.clone();
    changed.hashes.get_mut(&0).unwrap()[300] = leaf_hash(b"x");
    // The entries prove themselves, so the tile is wrong, and only there.
    assert_eq!(findings(&changed, &checkpoint), [forged_tile(0, 300, 300, 1)]);
    let mut changed = log;
    changed.hashes.remove(&1);
    let tile = Tile::hashes(1, 0, 2).unwrap();
    assert_eq!(findings(&changed, &checkpoint), [Finding::FileMissing { tile }]);

    let (mut log, checkpoint) = build_log(65_536);
    log.hashes.get_mut(&2).unwrap()[0] = leaf_hash(b"x");
    assert_eq!(findings(&log, &checkpoint), [forged_tile(2, 0, 0, 65_536)]);
}

#[test]
fn earlier_checkpoint_reveals_forked_or_truncated_audit_log() {
    let (log, checkpoint) = build_log(600);
    for size in [0, 1, 255, 256, 599, 600] {
        let (_, earlier) = build_log(size);
        assert!(verify(&log, &checkpoint, Some(&earlier)).is_proven(), "{size}");
    }
    let (_, mut earlier) = build_log(300);
    earlier.root = leaf_hash(b"x");
    assert_eq!(verify(&log, &checkpoint, Some(&earlier)).findings, [Finding::Forked { earlier_size: 300 }]);
    let (_, later) = build_log(700);
    assert_eq!(verify(&log, &checkpoint, Some(&later)).findings, [Finding::Shrunk { earlier_size: 700 }]);
    let other = Checkpoint::new("holdfast/demo/us/0", 0, crate::merkle::empty_root());
    let note = checkpoint.sign(&signer()).unwrap().to_string();
    let result = verify_log(&note, &signer().public_key(), Some(&other), &mut log.clone());
    assert_eq!(result, Err(VerifyError::OriginMismatch));
}

#[test]
fn audit_verification_with_wrong_key_fails_before_reading_entries() {
    let (mut log, checkpoint) = build_log(3);
    let note = checkpoint.sign(&signer()).unwrap().to_string();
    let other = NoteSigner::new(ORIGIN, SigningKey::from_seed(Secret::from_bytes([2; 32]))).unwrap();
    assert!(matches!(verify_log(&note, &other.public_key(), None, &mut log), Err(VerifyError::Checkpoint(_))));
    assert_eq!(log.visited_count, 0);
}

#[test]
fn audit_verification_report_limits_number_of_findings() {
    let (mut log, checkpoint) = build_log(6_000);
    log.details.clear();
    for (number, entry) in log.entries.iter_mut().enumerate() {
        *entry = leaf(10_000 + number as u64, &detail(0));
    }
    let report = verify(&log, &checkpoint, None);
    assert_eq!(report.findings.len(), FINDINGS_MAX);
    assert_eq!(report.findings.len() as u64 + report.findings_omitted, 6_000);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn audit_entry_with_flipped_bit_is_reported_at_its_index(size in 1_u64..700, seed in any::<u64>(), bit in any::<usize>()) {
        let (mut log, checkpoint) = build_log(size);
        let index = seed % size;
        let entry = &mut log.entries[index as usize];
        let bit = bit % (entry.len() * 8);
        entry[bit / 8] ^= 1 << (bit % 8);
        let is_reported = findings(&log, &checkpoint).contains(&Finding::Forged { index });
        prop_assert!(is_reported);
    }

    // Invariant (audit): Every edit of an entry is detected.
    #[test]
    fn every_edit_of_audit_entries_is_detected(
        size in 2_u64..700,
        edits in proptest::collection::vec((0_u8..5, any::<usize>(), any::<usize>()), 1..5),
    ) {
        let (mut log, checkpoint) = build_log(size);
        let original = log.entries.clone();
        for (kind, a, b) in edits {
            let length = log.entries.len();
            if length == 0 {
                break;
            }
            let a = a % length;
            let b = b % length;
            match kind {
                0 => log.entries.swap(a, b),
                1 => drop(log.entries.remove(a)),
                2 => log.entries.insert(a, log.entries[b].clone()),
                3 => log.entries.truncate(a),
                _ => log.entries[a] = leaf(a as u64 + 10_000, &detail(0)),
            }
        }
        prop_assert_eq!(findings(&log, &checkpoint).is_empty(), log.entries == original);
    }

    #[test]
    fn audit_verifier_never_panics_on_arbitrary_files(
        size in 0_u64..600,
        bytes in proptest::collection::vec(any::<u8>(), 0..100),
        missing in any::<u64>(),
    ) {
        struct ArbitrarySource(Vec<u8>, u64);
        impl AuditLogSource for ArbitrarySource {
            type Error = Infallible;
            fn read_tile(&mut self, tile: Tile) -> Result<Option<Vec<u8>>, Infallible> {
                Ok((self.1 >> (tile.index() % 64) & 1 == 1).then(|| self.0.clone()))
            }
            fn read_detail(&mut self, _index: u64) -> Result<Option<Vec<u8>>, Infallible> {
                Ok(Some(self.0.clone()))
            }
        }
        let checkpoint = Checkpoint::new(ORIGIN, size, leaf_hash(b"x"));
        let note = checkpoint.sign(&signer()).unwrap().to_string();
        let report = verify_log(&note, &signer().public_key(), None, &mut ArbitrarySource(bytes, missing)).unwrap();
        prop_assert!(!report.is_proven());
    }
}
