//! The note that a region leaves at a destination which it no longer writes to. A node that has lost its disk may know
//! only the old destination, and would otherwise restore outdated backups from it.
//!
//! Invariant: a note counts only if the region has signed it and no later backup is at that destination.

use crate::{Catalog, signed};
use keyring::SigningKey;
use std::io;

const SIGNATURE_CONTEXT: &[u8] = b"holdfast backups moved 1\n";

impl Catalog {
    /// Returns the note's file name. It contains the number of the last backup, so a later backup voids the note.
    fn forwarding_note_name(&self) -> io::Result<String> {
        let last = self.numbers(0).map_err(io::Error::other)?.map_or(0, |numbers| *numbers.end());
        Ok(format!("{}/{}.moved/after-{last}", self.cluster, self.region))
    }

    /// Notes where the next backups go. Every node of the region tries this.
    pub fn forward_to(&self, location: &str, key: &SigningKey) -> io::Result<()> {
        match signed::write(
            &*self.store,
            &self.forwarding_note_name()?,
            SIGNATURE_CONTEXT,
            &serde_json::to_string(location)?,
            key,
        ) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            result => result,
        }
    }

    /// Returns the destination of the backups after the last one here, if the region has noted one.
    pub fn forwarding_address(&self) -> Option<String> {
        signed::read(&*self.store, &self.forwarding_note_name().ok()?, (SIGNATURE_CONTEXT, &self.signer), |json| {
            serde_json::from_str(json).ok()
        })
        .ok()
    }
}
