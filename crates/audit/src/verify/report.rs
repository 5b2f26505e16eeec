//! The result of a verification: counts, and each finding with its position.

use std::collections::BTreeMap;
use std::fmt;

use crate::checkpoint::Checkpoint;
use crate::event::LeafError;
use crate::tile::Tile;

/// Maximum number of findings in a report. Further ones are only counted.
pub const FINDINGS_MAX: usize = 1_000;

/// A violation of a log's integrity.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// Neither the entries nor the stored hashes give the signed root.
    RootMismatch,
    /// The log was larger when the earlier checkpoint was signed.
    Shrunk {
        /// The earlier size.
        earlier_size: u64,
    },
    /// The log does not continue the earlier checkpoint: its history was rewritten.
    Forked {
        /// The size in the earlier checkpoint.
        earlier_size: u64,
    },
    /// The entry was never in the log: it was changed or inserted.
    Forged { index: u64 },
    /// Entries of the log are missing.
    Missing {
        /// The index of the first one.
        index: u64,
        /// The number of entries.
        count: u64,
    },
    /// The entry is a copy of another one.
    Duplicated {
        /// The index of the copy.
        index: u64,
        /// The index of the original entry.
        original: u64,
    },
    /// The entry is at a wrong position.
    Moved {
        /// The index at which the entry is.
        index: u64,
        /// The index at which it belongs.
        correct_index: u64,
    },
    /// A bundle has more entries than the signed size allows.
    Surplus {
        /// The bundle.
        tile: Tile,
        /// The number of surplus entries.
        count: u64,
    },
    /// The entry is in the log and is not an audit event.
    NotAnEvent { index: u64, error: LeafError },
    /// The old and new values stored beside an entry do not match its digest.
    DetailForged { index: u64 },
    /// A stored hash differs from the hash of its entries.
    TileForged {
        /// The tile level.
        level: u8,
        /// The index of the hash on that level.
        index: u64,
        /// The index of the first entry under the hash.
        first: u64,
        /// The number of entries under the hash.
        count: u64,
    },
    /// A file of the log is missing.
    FileMissing { tile: Tile },
    /// A file of the log has another length or form than its path says.
    FileMalformed { tile: Tile },
}

/// The result of a verification.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VerifyReport {
    /// The checkpoint that the log was verified against.
    pub checkpoint: Checkpoint,
    /// The number of entries that were read.
    pub entries: u64,
    /// The number of entries of each action, by its name.
    pub actions: BTreeMap<String, u64>,
    /// The number of details that match the digests in their entries.
    pub details_proven: u64,
    /// The number of details that were erased or are not stored here.
    pub details_erased: u64,
    /// The findings, at most [`FINDINGS_MAX`].
    pub findings: Vec<Finding>,
    /// The number of findings beyond that limit.
    pub findings_omitted: u64,
}

impl VerifyReport {
    pub(super) fn new(checkpoint: Checkpoint) -> Self {
        Self {
            checkpoint,
            entries: 0,
            actions: BTreeMap::new(),
            details_proven: 0,
            details_erased: 0,
            findings: Vec::new(),
            findings_omitted: 0,
        }
    }

    /// Whether every entry is proven and nothing is missing.
    pub fn is_proven(&self) -> bool {
        self.findings.is_empty()
    }

    pub(super) fn add(&mut self, finding: Finding) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push(finding);
        } else {
            self.findings_omitted += 1;
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RootMismatch => formatter.write_str("the root over the log is not the signed one"),
            Self::Shrunk { earlier_size } => {
                write!(formatter, "the log had {earlier_size} entries before: entries were cut off")
            }
            Self::Forked { earlier_size } => {
                write!(formatter, "the first {earlier_size} entries are not those signed before: history was rewritten")
            }
            Self::Forged { index } => write!(formatter, "entry {index} is forged: it never was in the log"),
            Self::Missing { index, count: 1 } => write!(formatter, "entry {index} is missing"),
            Self::Missing { index, count } => write!(formatter, "{count} entries from {index} on are missing"),
            Self::Duplicated { index, original } => write!(formatter, "entry {index} is a copy of entry {original}"),
            Self::Moved { index, correct_index } => {
                write!(formatter, "entry {index} was moved: it belongs at {correct_index}")
            }
            Self::Surplus { tile, count } => write!(formatter, "{tile}: {count} entries more than were signed for"),
            Self::NotAnEvent { index, error } => write!(formatter, "entry {index}: {error}"),
            Self::DetailForged { index } => {
                write!(formatter, "entry {index}: the stored old and new values are not those it commits to")
            }
            Self::TileForged { level, index, first, count } => write!(
                formatter,
                "hash {index} of level {level} is not that of the entries {first} to {}",
                first.saturating_add(count - 1)
            ),
            Self::FileMissing { tile } => write!(formatter, "{tile} is missing"),
            Self::FileMalformed { tile } => write!(formatter, "{tile} is malformed"),
        }
    }
}
