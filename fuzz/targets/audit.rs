//! Files of the audit log: everything decoded encodes to the same bytes, and no unsigned log verifies.
#![no_main]

use audit::checkpoint::{Checkpoint, Note, NoteKey, NoteSigner};
use audit::merkle::{empty_root, leaf_hash};
use audit::proof::{verify_consistency, verify_inclusion};
use audit::tile::{decode_entries, decode_hashes, encode_entries};
use audit::verify::{AuditLogSource, verify_log};
use audit::{AuditEvent, Detail, Frontier, Hash, Tile};
use keyring::{Secret, SigningKey};
use libfuzzer_sys::fuzz_target;
use std::convert::Infallible;
use std::sync::LazyLock;

const ORIGIN: &str = "holdfast/c/eu/0";

static SIGNER: LazyLock<NoteSigner> = LazyLock::new(|| {
    NoteSigner::new(ORIGIN, SigningKey::from_seed(Secret::from_bytes([1; 32]))).expect("the origin is valid")
});

/// A log in which every file has the same bytes.
struct UniformLog<'a>(&'a [u8]);

impl AuditLogSource for UniformLog<'_> {
    type Error = Infallible;
    fn read_tile(&mut self, _: Tile) -> Result<Option<Vec<u8>>, Infallible> {
        Ok(Some(self.0.to_vec()))
    }
    fn read_detail(&mut self, _: u64) -> Result<Option<Vec<u8>>, Infallible> {
        Ok(Some(self.0.to_vec()))
    }
}

fuzz_target!(|input: (u16, u64, u64, &[u8])| {
    let (width, index, size, bytes) = input;
    if let Ok(text) = std::str::from_utf8(bytes) {
        if let Ok(note) = Note::parse(text) {
            assert_eq!(note.to_string(), text);
        }
        if let Ok(tile) = text.parse::<Tile>() {
            assert_eq!(tile.to_string(), text);
        }
        let _ = (text.parse::<NoteKey>(), Hash::from_base64(text), Checkpoint::open(text, &SIGNER.public_key()));
    }
    if let Ok(event) = AuditEvent::decode(bytes) {
        assert_eq!(event.encode(), bytes);
    }
    let _ = Detail::decode(bytes);
    if let Ok(frontier) = Frontier::decode(bytes) {
        assert_eq!(frontier.encode(), bytes);
        frontier.root();
    }
    if let Ok(entries) = decode_entries(bytes) {
        assert_eq!(encode_entries(&entries).expect("decoded entries can be encoded"), bytes);
    }
    let _ = decode_hashes(bytes, width);
    let proof: Vec<Hash> = bytes.chunks_exact(32).filter_map(Hash::from_slice).collect();
    let _ = verify_inclusion(&leaf_hash(bytes), index, size, &proof, &empty_root());
    let _ = verify_consistency(index, &empty_root(), size, &leaf_hash(bytes), &proof);
    let checkpoint = Checkpoint::new(ORIGIN, u64::from(width % 600), leaf_hash(b"another"));
    let note = checkpoint.sign(&SIGNER).expect("the checkpoint can be signed").to_string();
    let Ok(report) = verify_log(&note, &SIGNER.public_key(), None, &mut UniformLog(bytes)) else {
        panic!("the checkpoint is valid, and reading cannot fail")
    };
    assert!(!report.is_proven());
});
