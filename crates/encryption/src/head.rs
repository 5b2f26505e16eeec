//! The header of every encrypted file: a marker, the layout of the rest, and the file's key, wrapped by the node's
//! store key or by a tenant's key.

use crate::records::Records;
use keyring::seal::OVERHEAD_BYTES;
use keyring::secret::SECRET_SIZE_BYTES;
use keyring::{SealKey, Secret};
use model::entropy::Entropy;
use parking_lot::{RwLock, RwLockReadGuard};
use std::io;
use std::sync::Arc;

/// The first bytes of an encrypted file. No UTF-8 text begins with 0xF5. Read as a record of RocksDB's log, bytes five
/// and six are an impossible length, so that a damaged marker is not mistaken for an unfinished record.
pub const MARKER: [u8; 8] = *b"\xF5HFK\xFF\xFF\xFF\n";
pub const HEAD_BYTES: usize = MARKER.len() + 1 + SECRET_SIZE_BYTES + OVERHEAD_BYTES;

pub type Head = [u8; HEAD_BYTES];

/// The layout of an encrypted file after its header. A changed layout gets a new number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Layout {
    /// RocksDB's files: a page with the header, then content under a stream cipher ([`keyring::StreamKey`]).
    Stream = 1,
    /// Files that are written once: sealed chunks ([`crate::content`]).
    Chunks = 2,
    /// Nothing follows: the header holds a tenant's key.
    TenantKey = 3,
}

/// The key that wraps the keys of a node's files: a permanent part, and versions that rotate. Clones see rotations.
#[derive(Clone)]
pub struct StoreKey {
    pub(crate) shared: Arc<Shared>,
    /// The tenant's key, in a handle from `Files::of_tenant`.
    pub(crate) tenant: Option<Arc<WrappingKey>>,
}

pub(crate) struct Shared {
    /// The permanent secret, from which `permanent`, `name_key` and the keys of append-only files are derived.
    secret: Secret,
    permanent: WrappingKey,
    names: SealKey,
    /// The versions for databases and keys of tenants, the newest last. There are several during a rotation.
    pub(crate) versions: RwLock<Vec<WrappingKey>>,
    /// Held for reading by [`StoreKey::hold`], and for writing while a rotation rewrites headers.
    pub(crate) rotation_lock: RwLock<()>,
    pub(crate) entropy: Arc<dyn Entropy>,
}

pub(crate) struct WrappingKey {
    pub(crate) id: String,
    key: SealKey,
}

/// Blocks key rotation until it is dropped.
pub type Hold<'a> = RwLockReadGuard<'a, ()>;

impl WrappingKey {
    pub(crate) fn new(secret: &Secret) -> Self {
        Self { id: id_of(secret), key: SealKey::new(&secret.derive("files")) }
    }

    pub(crate) fn open(&self, layout: Layout, prefix: &[u8]) -> Option<Secret> {
        self.key.unwrap(prefix.get(..HEAD_BYTES)?.strip_prefix(&label(layout))?, &label(layout)).ok()
    }
}

impl StoreKey {
    /// Creates the key from its permanent secret and its versions, the newest last.
    pub fn new(secret: Secret, versions: &[Secret], entropy: Arc<dyn Entropy>) -> Self {
        let shared = Shared {
            permanent: WrappingKey::new(&secret),
            names: SealKey::new(&secret.derive("names")),
            versions: RwLock::new(versions.iter().map(WrappingKey::new).collect()),
            rotation_lock: RwLock::new(()),
            secret,
            entropy,
        };
        Self { shared: Arc::new(shared), tenant: None }
    }

    /// Returns the key's fingerprint, which rotations do not change.
    pub fn id(&self) -> String {
        self.shared.permanent.id.clone()
    }

    /// Returns the fingerprints of the versions, the newest last.
    pub fn versions(&self) -> Vec<String> {
        self.shared.versions.read().iter().map(|version| version.id.clone()).collect()
    }

    /// Blocks key rotation. Hold the guard from creating a header until it is written, from reading one until it is
    /// unwrapped, and while renaming or linking a file: a rotation that misses a file destroys its key.
    pub fn hold(&self) -> Hold<'_> {
        self.shared.rotation_lock.read_recursive()
    }

    /// Generates the key of a new file, and returns it with the header to write.
    pub fn begin(&self, layout: Layout) -> (Secret, Head) {
        let secret = Secret::generate(&*self.shared.entropy);
        let head = self.head(layout, &secret);
        (secret, head)
    }

    /// Wraps a file's key: for `Chunks` under the tenant's key, otherwise under the newest version. If that key does
    /// not exist, the permanent one is used.
    pub(crate) fn head(&self, layout: Layout, secret: &Secret) -> Head {
        let versions = self.shared.versions.read();
        let wrapping = if layout == Layout::Chunks { self.tenant.as_deref() } else { versions.last() };
        let key = &wrapping.unwrap_or(&self.shared.permanent).key;
        let mut head = [0; HEAD_BYTES];
        let (label_bytes, wrapped) = head.split_at_mut(MARKER.len() + 1);
        label_bytes.copy_from_slice(&label(layout));
        wrapped.copy_from_slice(&key.wrap(&*self.shared.entropy, secret, &label(layout)));
        head
    }

    /// Returns the key of a file that begins with these bytes, or `None` if it is not encrypted.
    ///
    /// The header is damaged, or belongs to another key or to another layout.
    pub fn open(&self, layout: Layout, prefix: &[u8]) -> io::Result<Option<Secret>> {
        if !is_marked(prefix) {
            return Ok(None);
        }
        let versions = self.shared.versions.read();
        let mut keys = self.tenant.as_deref().into_iter().chain(versions.iter()).chain([&self.shared.permanent]);
        let message = "file is encrypted under another store key or a destroyed key, or its header is damaged";
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, message);
        keys.find_map(|key| key.open(layout, prefix)).map(Some).ok_or_else(invalid)
    }

    /// Returns the key for names on the disk.
    pub(crate) fn names(&self) -> &SealKey {
        &self.shared.names
    }

    /// Returns the key for the records of one file that is appended to.
    pub(crate) fn records(&self, name: &str) -> Records {
        let key = SealKey::new(&self.shared.secret.derive(&format!("records of {name}")));
        Records::new(key, Arc::clone(&self.shared.entropy))
    }
}

impl std::fmt::Debug for StoreKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "StoreKey({})", self.id())
    }
}

/// Returns whether a file that begins with these bytes is encrypted.
pub fn is_marked(prefix: &[u8]) -> bool {
    prefix.starts_with(&MARKER)
}

/// Returns a key's fingerprint, which reveals nothing about the key.
pub(crate) fn id_of(secret: &Secret) -> String {
    hex::encode(&secret.derive("id").as_bytes()[..8])
}

/// Returns the marker and the layout byte. They start the header, and are the associated data of the wrapped key.
fn label(layout: Layout) -> [u8; MARKER.len() + 1] {
    let mut label = [layout as u8; MARKER.len() + 1];
    label[..MARKER.len()].copy_from_slice(&MARKER);
    label
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suite::store_key;

    #[test]
    fn a_head_gives_its_key_to_its_store_and_layout_only() {
        let store = store_key(1);
        let (secret, head) = store.begin(Layout::Stream);
        assert_eq!(store.open(Layout::Stream, &head).unwrap(), Some(secret.clone()));
        assert_ne!(store.begin(Layout::Stream).0, secret, "each file has its own key");
        assert_eq!(store.open(Layout::Stream, b"plain text").unwrap(), None);
        assert!(store.open(Layout::Chunks, &head).is_err());
        assert!(store_key(2).open(Layout::Stream, &head).is_err());
        for at in MARKER.len()..HEAD_BYTES {
            let mut damaged = head;
            damaged[at] ^= 1;
            assert!(store.open(Layout::Stream, &damaged).is_err(), "byte {at}");
            assert!(store.open(Layout::Stream, &head[..at]).is_err(), "cut at {at}");
        }
    }
}
