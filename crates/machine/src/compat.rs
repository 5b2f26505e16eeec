//! Compatibility with earlier releases: the editions of the rules by which entries are applied, and older stored formats.
//!
//! A group keeps its edition in its state, and raises it once all its members support the next one. Code that behaves
//! differently in an earlier edition compares with [`Edition`].

use crate::command::{Row, Transact};
use crate::keys;
use crate::view::stored;
use serde::{Deserialize, Serialize};
use std::io;
use storage::StateStore;

/// The edition of the rules by which an entry is applied. The order of the variants is part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Edition {
    /// The rules of the first release: counters wrap, fields that a replaced record omits become null, reads have no
    /// size limit, and after a leader's clock was ahead, time stands still until the real time has caught up.
    #[default]
    First,
    /// The leader evaluates commands, and the log has their effects. Counters are limited to their range, omitted fields
    /// are removed, reads and rewritten records are limited in size, and a clock that was far ahead has no effect once
    /// the leader's clock is right.
    Second,
    /// Data is destroyed only after a decision of the control plane, regions hand stock to each other, and a write checks
    /// the constraints of its table from the moment at which they were added.
    Third,
}

impl Edition {
    /// The newest edition that this program supports.
    pub const NEWEST: Self = Self::Third;

    /// Returns the newest edition that this program shares with one whose newest edition has this number, from 0.
    pub const fn up_to(number: u8) -> Self {
        match number {
            0 => Self::First,
            1 => Self::Second,
            _ => Self::NEWEST,
        }
    }
}

/// Returns the edition for an entry, given the newest one that all nodes are known to support. A group never goes back to
/// an earlier edition: an older node cannot follow any more, and one that is silent is none.
pub(super) fn edition(known: Edition, space: &dyn StateStore) -> io::Result<Edition> {
    if known == Edition::NEWEST { Ok(known) } else { Ok(known.max(stored_edition(space)?)) }
}

/// Returns the edition that a group has reached.
pub(super) fn stored_edition(space: &dyn StateStore) -> io::Result<Edition> {
    Ok(space.get(keys::META, keys::META_EDITION)?.as_deref().map(stored).transpose()?.unwrap_or_default())
}

/// Decodes a stored part of a report. Earlier versions stored only rows.
pub(super) fn set_aside(part: &[u8]) -> io::Result<(Vec<Row>, Vec<Transact>)> {
    stored(part).or_else(|_| stored(part).map(|rows| (rows, Vec::new())))
}
