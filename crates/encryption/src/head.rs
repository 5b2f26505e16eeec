//! The beginning of every encrypted file: a marker, the layout of the rest, and the file's key, wrapped by the node's
//! store key or by the key of a tenant.

use crate::records::Records;
use keyring::seal::OVERHEAD_BYTES;
use keyring::secret::SECRET_SIZE_BYTES;
use keyring::{SealKey, Secret};
use model::entropy::Entropy;
use parking_lot::{RwLock, RwLockReadGuard};
use std::io;
use std::sync::Arc;

/// The first bytes of an encrypted file. No text begins with the first one, and no record of RocksDB's log is as long as
/// the fifth and sixth would say, so that a damaged marker is not taken for an unfinished record.
pub const MARKER: [u8; 8] = *b"\xF5HFK\xFF\xFF\xFF\n";
/// The size of a head.
pub const HEAD_BYTES: usize = MARKER.len() + 1 + SECRET_SIZE_BYTES + OVERHEAD_BYTES;

/// The head of an encrypted file.
pub type Head = [u8; HEAD_BYTES];

/// The layout of an encrypted file after its head. A changed layout gets a new number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Layout {
    /// The files of RocksDB: a page with the head, and then a stream that can be written on ([`keyring::StreamKey`]).
    Stream = 1,
    /// Files that are written once: sealed chunks ([`crate::content`]).
    Chunks = 2,
    /// Nothing follows: the key in the head is that of a tenant.
    TenantKey = 3,
}

/// The key that wraps the keys of a node's files. Clones follow its rotations.
#[derive(Clone)]
pub struct StoreKey {
    pub(crate) shared: Arc<Shared>,
    /// The key of the tenant whose files these are.
    pub(crate) tenant: Option<Arc<Wrapping>>,
}

pub(crate) struct Shared {
    /// The part that is never replaced, for names, buffers and positions.
    secret: Secret,
    lasting: Wrapping,
    names: SealKey,
    /// The versions for databases and keys of tenants, the newest last. There are several during a rotation.
    pub(crate) versions: RwLock<Vec<Wrapping>>,
    /// Taken for writing by a rotation, while it changes a head or looks for the last old one.
    pub(crate) heads: RwLock<()>,
    pub(crate) entropy: Arc<dyn Entropy>,
}

/// A key that wraps others.
pub(crate) struct Wrapping {
    pub(crate) id: String,
    key: SealKey,
}

/// Keeps rotations waiting until it is dropped.
pub type Hold<'a> = RwLockReadGuard<'a, ()>;

impl Wrapping {
    pub(crate) fn new(secret: &Secret) -> Self {
        Self { id: id_of(secret), key: SealKey::new(&secret.derive("files")) }
    }

    pub(crate) fn open(&self, layout: Layout, begins: &[u8]) -> Option<Secret> {
        self.key.unwrap(begins.get(..HEAD_BYTES)?.strip_prefix(&name(layout))?, &name(layout)).ok()
    }
}

impl StoreKey {
    /// Creates the key from its lasting secret and its versions, the newest last.
    pub fn new(secret: Secret, versions: &[Secret], entropy: Arc<dyn Entropy>) -> Self {
        let shared = Shared {
            lasting: Wrapping::new(&secret),
            names: SealKey::new(&secret.derive("names")),
            versions: RwLock::new(versions.iter().map(Wrapping::new).collect()),
            heads: RwLock::new(()),
            secret,
            entropy,
        };
        Self { shared: Arc::new(shared), tenant: None }
    }

    /// Returns a name for the key, which says nothing about it, and stays the same in all versions.
    pub fn id(&self) -> String {
        self.shared.lasting.id.clone()
    }

    /// Returns the names of the versions, the newest last.
    pub fn versions(&self) -> Vec<String> {
        self.shared.versions.read().iter().map(|version| version.id.clone()).collect()
    }

    /// Keeps rotations waiting. Needed from drawing a head until it is written, from reading one until it is opened, and
    /// for renaming or linking a file: a rotation that misses a file destroys its key.
    pub fn hold(&self) -> Hold<'_> {
        self.shared.heads.read_recursive()
    }

    /// Draws the key of a new file, and returns it with the head to write.
    pub fn begin(&self, layout: Layout) -> (Secret, Head) {
        let secret = Secret::generate(&*self.shared.entropy);
        let head = self.head(layout, &secret);
        (secret, head)
    }

    pub(crate) fn head(&self, layout: Layout, secret: &Secret) -> Head {
        let versions = self.shared.versions.read();
        let wrapping = if layout == Layout::Chunks { self.tenant.as_deref() } else { versions.last() };
        let key = &wrapping.unwrap_or(&self.shared.lasting).key;
        let mut head = [0; HEAD_BYTES];
        let (named, wrapped) = head.split_at_mut(MARKER.len() + 1);
        named.copy_from_slice(&name(layout));
        wrapped.copy_from_slice(&key.wrap(&*self.shared.entropy, secret, &name(layout)));
        head
    }

    /// Returns the key of a file that begins with these bytes, or `None` if it is not encrypted.
    ///
    /// # Errors
    /// The head is damaged, or belongs to another key or to another layout.
    pub fn open(&self, layout: Layout, begins: &[u8]) -> io::Result<Option<Secret>> {
        if !is_marked(begins) {
            return Ok(None);
        }
        let versions = self.shared.versions.read();
        let mut keys = self.tenant.as_deref().into_iter().chain(versions.iter()).chain([&self.shared.lasting]);
        let refused = "it is encrypted under another store key or a destroyed key, or its first bytes are damaged";
        let refused = || io::Error::new(io::ErrorKind::InvalidData, refused);
        keys.find_map(|key| key.open(layout, begins)).map(Some).ok_or_else(refused)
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
pub fn is_marked(begins: &[u8]) -> bool {
    begins.starts_with(&MARKER)
}

/// Returns a name for a key, which says nothing about it.
pub(crate) fn id_of(secret: &Secret) -> String {
    hex::encode(&secret.derive("id").as_bytes()[..8])
}

fn name(layout: Layout) -> [u8; MARKER.len() + 1] {
    let mut name = [layout as u8; MARKER.len() + 1];
    name[..MARKER.len()].copy_from_slice(&MARKER);
    name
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
