//! Paths of records through a plan, and the streams that they form if several paths lead to one sink.
//!
//! The name of a path depends only on the names of the components on it. Records that are read again after a restart
//! therefore arrive in the same stream.

use crate::record::Record;
use events::Position;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The contribution of a step's output to a path.
#[derive(Clone, Copy)]
pub(super) struct Mark(u64);

impl Mark {
    /// Hashes the names of the step and of its output.
    pub(super) fn new(step: &str, output: &str) -> Self {
        let hash = blake3::hash(format!("{step}.{output}").as_bytes());
        Self(u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
    }
}

/// A hash of the outputs that a record has passed, in order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Way(u64);

impl Way {
    pub(super) const BEGIN: Self = Self(0);

    pub(super) fn through(self, Mark(mark): Mark) -> Self {
        // The rotation makes the order count. The odd multiplier makes the step reversible, so that no information is
        // lost.
        Self((self.0.rotate_left(23) ^ mark).wrapping_mul(0x9E37_79B9_7F4A_7C15))
    }
}

/// Stream names by path and original stream.
#[derive(Default)]
pub(super) struct Streams(BTreeMap<(Way, Arc<str>), Arc<str>>);

impl Streams {
    /// Renames the record's stream, so that each path has its own.
    pub(super) fn by(&mut self, way: Way, mut record: Record) -> Record {
        if let Some(Position { stream, .. }) = &mut record.position {
            let own = self.0.entry((way, Arc::clone(stream)));
            let own = own.or_insert_with_key(|(Way(way), stream)| format!("{stream}#{way:016x}").into());
            *stream = Arc::clone(own);
        }
        record
    }
}
