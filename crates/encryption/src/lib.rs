//! Encryption at rest: the keys of a node's disk, and the formats of encrypted files.
//!
//! The operator's [`RootKey`] wraps the node's [`StoreKey`], which [`key_file`] stores beside the data. The store key
//! wraps the keys of tenants, and each file has its own key in its [`header`], wrapped by its tenant's key or by the
//! store key. So replacing a key rewrites no data ([`rotation`]).
//!
//! Start at [`FileCipher`], the entry point to all formats. Without a store key it writes plaintext; with one it still reads
//! plaintext files. This crate never creates a store key where there may have been one.

mod chunks;
pub mod content;
mod files;
pub mod header;
pub mod key_file;
mod names;
mod records;
mod root;
pub mod rotation;
mod tenant;
pub mod testing;

pub use content::ContentFile;
pub use files::FileCipher;
pub use header::{FileHeader, FileLayout, StoreKey};
pub use key_file::KeyFileError;
pub use records::RecordCipher;
pub use root::{RootKey, RootKeyError, RootKeySource};
