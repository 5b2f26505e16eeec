//! Paths of records through a plan, and the streams that they form if several paths lead to one sink.
//!
//! The name of a path depends only on the names of the components on it. Records that are read again after a restart
//! therefore arrive in the same stream.

use crate::record::Record;
use events::Position;
use std::collections::BTreeMap;
use std::sync::Arc;

/// One hop of a path: the hash of a transform's output.
#[derive(Clone, Copy)]
pub(super) struct Hop(u64);

impl Hop {
    pub(super) fn new(step: &str, output: &str) -> Self {
        let hash = blake3::hash(format!("{step}.{output}").as_bytes());
        Self(u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
    }
}

/// A hash of the outputs that a record has passed, in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct PathId(u64);

impl PathId {
    pub(super) const START: Self = Self(0);

    /// Returns the path extended by one hop.
    pub(super) fn through(self, Hop(hop): Hop) -> Self {
        // The rotation makes the order of hops count. Multiplying by an odd number is reversible, so it loses nothing.
        Self((self.0.rotate_left(23) ^ hop).wrapping_mul(0x9E37_79B9_7F4A_7C15))
    }
}

/// Stream names by path and original stream.
#[derive(Default)]
pub(super) struct StreamNames(BTreeMap<(PathId, Arc<str>), Arc<str>>);

impl StreamNames {
    /// Renames the record's stream, so that each path has its own.
    pub(super) fn rename(&mut self, path: PathId, mut record: Record) -> Record {
        if let Some(Position { stream, .. }) = &mut record.position {
            let renamed = self.0.entry((path, Arc::clone(stream)));
            let renamed = renamed.or_insert_with_key(|(PathId(path), stream)| format!("{stream}#{path:016x}").into());
            *stream = Arc::clone(renamed);
        }
        record
    }
}
