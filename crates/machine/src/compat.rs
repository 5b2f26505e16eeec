//! Compatibility with earlier releases: feature versions ([`Edition`]) and older stored formats.
//!
//! A group keeps its edition in its state, and raises it once all its members support the next one. Code that behaves
//! differently in an earlier edition names the behaviour, from [`since`].

use crate::command::{Command, Exact, Row, Transact, Write};
use crate::keys;
use crate::view::stored;
use serde::{Deserialize, Serialize};
use std::io;
use storage::StateStore;

/// The feature version, 1 to 3, by whose rules an entry is applied. The variants' order is part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Edition {
    /// The first release.
    #[default]
    First,
    /// The second release.
    Second,
    /// This version.
    Third,
}

/// The first edition with each behaviour. Other code compares with these names, never with an edition itself.
pub mod since {
    use super::Edition::{self, Second, Third};

    /// Entries name their edition, the leader evaluates them, and the log has their effects.
    pub const EFFECTS: Edition = Second;
    /// Commands for tables with rules and indexes, retention, quotas, profiles, the access workflow and key rotation.
    pub const MANAGEMENT: Edition = Second;
    /// Leaders serve a read index. Before, a linearizable read is a command.
    pub const READ_INDEX: Edition = Second;
    /// Counters, pages and rewritten records have limits. Before, counters wrap.
    pub const LIMITS: Edition = Second;
    /// A replaced record loses the fields that it omits. Before, they become null.
    pub const ABSENT_FIELDS: Edition = Second;
    /// A clock that was far ahead has no effect once it is right. Before, time stands still until it has caught up.
    pub const CLOCK_RECOVERY: Edition = Second;
    /// The audit log entry of a whole transaction names its first action and record.
    pub const NAMED_TRANSACTIONS: Edition = Second;
    /// The state of a detector is stored in segments.
    pub const SEGMENTS: Edition = Second;
    /// A write checks the constraints of its table from the moment at which they were added, and stock moves between regions.
    pub const FENCES: Edition = Third;
    /// A retry gets the result of the first attempt, also after the table has changed.
    pub const REPLAYS: Edition = Third;
    /// Data is destroyed only after a decision of the control plane, which orders it against legal holds.
    pub const DECIDED_DESTRUCTION: Edition = Third;
    /// Backups include the archive and earlier states of the control plane; restored tables name their source, and swap.
    pub const FULL_RESTORES: Edition = Third;
    /// Consistency tokens name a table, and its history records only what readers see.
    pub const POSITIONS: Edition = Third;
    /// A region that starts over verifies what it fetches, and learns where its earlier incarnation ended.
    pub const INHERITANCE: Edition = Third;
    /// Strict mode exists, grants keep their signed roles, and acts of the platform are in the tenant's audit log.
    pub const STRICT_MODE: Edition = Third;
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

    /// Returns the command for a transaction that nodes of this edition know.
    pub fn write(self, mut write: Write) -> Command {
        match self {
            Self::Third => return Command::Write(write),
            // The first release has no floors, and no responses with records.
            Self::First => write.view = None,
            Self::Second => {}
        }
        if !write.is_exact() {
            return Command::Transact(write.transact);
        }
        let Write { transact, tables, view, .. } = write;
        let floors = tables.iter().flat_map(|(id, table)| table.floors.iter().map(|field| (*id, *field))).collect();
        let evolved = tables.into_iter().map(|(id, table)| (id, table.evolved)).collect();
        Command::Exact(Exact { transact, floors, evolved, view })
    }
}

/// Returns the edition for an entry, given the newest one that all nodes are known to support. A group never goes back,
/// even if a node has not reported its edition: an older node could not follow the log any more.
pub(super) fn edition(known: Edition, space: &dyn StateStore) -> io::Result<Edition> {
    if known == Edition::NEWEST { Ok(known) } else { Ok(known.max(stored_edition(space)?)) }
}

/// Returns the edition that a group has reached.
pub(super) fn stored_edition(space: &dyn StateStore) -> io::Result<Edition> {
    Ok(space.get(keys::META, keys::META_EDITION)?.as_deref().map(stored).transpose()?.unwrap_or_default())
}

/// Decodes a stored part of a report. Earlier versions stored only rows.
pub(super) fn decode_report_part(part: &[u8]) -> io::Result<(Vec<Row>, Vec<Transact>)> {
    stored(part).or_else(|_| stored(part).map(|rows| (rows, Vec::new())))
}

/// Returns whether a control group that takes an edition has to store a row that stops older nodes. The second release
/// would follow any effects and lead by its own rules, but it stops at a row that it does not know.
pub(super) fn needs_marker(before: Edition, now: Edition) -> bool {
    now > before.max(Edition::Second)
}
