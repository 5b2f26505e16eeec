//! A tamper-evident audit log as a Merkle tree that anyone can verify.
//!
//! Read [`AuditEvent`] first, one entry of the log. [`Frontier`] appends entries to the tree, a [`Checkpoint`] signs its
//! root, and [`verify`] checks a whole log.
//!
//! The crate only computes and validates. It must never touch a clock, a disk or a socket; it reads hashes and entries
//! through closures.
//!
//! Sources: RFC 6962 (hashing), RFC 9162 (proofs), C2SP tlog-tiles, tlog-checkpoint, tlog-cosignature and signed-note
//! (formats).

pub mod checkpoint;
pub mod event;
pub mod evidence;
pub mod merkle;
pub mod proof;
pub mod tile;
pub mod verify;

pub use checkpoint::Checkpoint;
pub use event::{Action, AuditEvent, Detail, Outcome};
pub use merkle::{Frontier, Hash, TreeNode};
pub use tile::Tile;

/// Returns the SHA-256 of a stream, such as a binary or a document that serves as evidence.
pub fn sha256_stream(mut stream: impl std::io::Read) -> std::io::Result<[u8; 32]> {
    use sha2::Digest as _;
    let mut hasher = sha2::Sha256::new();
    let mut buffer = vec![0; 64 * 1024];
    loop {
        match stream.read(&mut buffer)? {
            0 => return Ok(hasher.finalize().into()),
            count => hasher.update(&buffer[..count]),
        }
    }
}
