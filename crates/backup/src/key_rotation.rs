//! Rotation of the signing key: a file in which the new key vouches for the backups that the former key has signed.
//! Readers then need only the new key.
//!
//! Invariant: the former key is valid only up to the backup `through`, so a thief of that key cannot add backups.

use crate::Catalog;
use crate::signed::{self, SignedFileError};
use keyring::{SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize};
use std::io;

const SIGNATURE_CONTEXT: &[u8] = b"holdfast backup signers 1\n";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyRotation {
    pub(crate) signer: VerifyingKey,
    pub(crate) former: VerifyingKey,
    /// The number of the last backup for which the former key counts.
    pub(crate) through: u64,
}

impl Catalog {
    fn key_rotation_name(&self, signer: &VerifyingKey) -> String {
        format!("{}.signers/{}", self.folder(), hex::encode(signer.as_bytes()))
    }

    /// Returns the rotation to a key, if that key has replaced another.
    pub(crate) fn read_key_rotation(&self, signer: &VerifyingKey) -> io::Result<Option<KeyRotation>> {
        let parse = |json: &str| serde_json::from_str(json).ok();
        match signed::read(&*self.store, &self.key_rotation_name(signer), (SIGNATURE_CONTEXT, signer), parse) {
            Err(SignedFileError::Io(error)) if error.kind() != io::ErrorKind::NotFound => Err(error),
            read => Ok(read.ok()),
        }
    }

    /// Signs and stores a rotation. It is no error if another node was first.
    pub(crate) fn store_key_rotation(&self, rotation: &KeyRotation, key: &SigningKey) -> io::Result<()> {
        match signed::write(
            &*self.store,
            &self.key_rotation_name(&rotation.signer),
            SIGNATURE_CONTEXT,
            &serde_json::to_string(rotation)?,
            key,
        ) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            result => result,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Manifest;
    use crate::catalog::tests::{catalog_with_backups, signing_key};

    // Invariant (backups): A replaced key counts only for the backups from before its replacement.
    #[test]
    fn former_signing_key_verifies_only_backups_before_rotation() {
        let folder = tempfile::tempdir().unwrap();
        let first = catalog_with_backups(folder.path(), 2, &[1]);
        let public = |byte| signing_key(byte).verifying_key();
        for (byte, through) in [(2, 2), (3, 4)] {
            first
                .store_key_rotation(
                    &KeyRotation { signer: public(byte), former: public(byte - 1), through },
                    &signing_key(byte),
                )
                .unwrap();
        }
        for (number, byte) in [(3, 2), (4, 1), (5, 2), (6, 3)] {
            Manifest { number, ..first.manifest(1).unwrap() }.store(&*first.store, &signing_key(byte)).unwrap();
        }
        let catalog = Catalog { signer: public(3), ..first };
        assert_eq!(Vec::from_iter((1..=6).filter(|number| catalog.manifest(*number).is_ok())), [1, 2, 3, 6]);
    }
}
