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

/// The feature version, 1 to 5, by whose rules an entry is applied. The variants' order is part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Edition {
    /// The first release.
    #[default]
    First,
    /// The second release.
    Second,
    /// The third release.
    Third,
    /// The fourth release.
    Fourth,
    /// This version.
    Fifth,
}

/// The first edition with each behaviour. Other code compares with these names, never with an edition itself.
pub mod since {
    use super::Edition::{self, Fifth, Fourth, Second, Third};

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
    /// Tenants have registers, changes can need a second person, and probes have a tenant.
    pub const REGISTERS: Edition = Third;

    /// The control plane can store the topology, and nodes serve the calls of topics.
    pub const TOPOLOGY: Edition = Third;
    /// Tenants have buckets of recordings, and accounts the roles for them.
    pub const RECORDINGS: Edition = Third;
    /// The audit log entry of a query in SQL has a count without a list of records.
    pub const REPORTS: Edition = Third;
    /// Changes of tables with history name their versions, for filters and images in the change feed.
    pub const IMAGES: Edition = Third;
    /// Columns of indexes have forms and directions, and reads can be searches or lookups.
    pub const QUERIES: Edition = Third;
    /// A write can create or change a record, have a condition on values, and generate its key.
    pub const CONDITIONAL_WRITES: Edition = Third;
    /// Records can expire at the time in one of their fields.
    pub const RECORD_EXPIRY: Edition = Third;
    /// A text field can become a number, a time or a date.
    pub const PARSED_TEXTS: Edition = Third;

    /// The control plane knows which data a region lacks, and a dropped table is restored by its time.
    pub const GAPS: Edition = Fourth;
    /// A restriction keeps its table, and the times of a tenant's restrictions always rise.
    pub const KEPT_RESTRICTIONS: Edition = Fourth;
    /// Categories stay with retired fields, and with tables that are swapped, dropped or restored.
    pub const LASTING_CATEGORIES: Edition = Fourth;
    /// A region notes the highest field id that the records of a table have had.
    pub const LAST_FIELDS: Edition = Fourth;
    /// Positions in the change feed name the restrictions and fields with which the records were read.
    pub const LIVE_VIEWS: Edition = Fourth;
    /// Nodes search for a person, and erasures are verified and repeated by that search.
    pub const SUBJECT_SEARCH: Edition = Fourth;
    /// The cluster stores its settings, and one proposal can cover several requests.
    pub const SETTINGS: Edition = Fourth;
    /// The safeguards of a safe cluster bind, and the sessions of a deleted tenant end for good.
    pub const SAFE_SETUP: Edition = Fourth;
    /// One node watches the sources of its region, and the others tell it what they receive.
    pub const WATCHED_SOURCES: Edition = Fourth;
    /// Archives, which nodes copy from each other, store an audit log entry once.
    pub const SHORT_ARCHIVE: Edition = Fourth;
    /// Recordings have tags, lifecycle rules, a longest lock and a quota, their key rotates, and listens have an index.
    pub const MANAGED_BUCKETS: Edition = Fourth;
    /// The topology has its extension and added groups, moves resume, and backups bridge them.
    pub const HEALING: Edition = Fourth;
    /// Full registers purge closed entries.
    pub const PURGED_REGISTERS: Edition = Fourth;
    /// The control plane keeps the earlier versions of sites, badges, sensors and the platform's attestations.
    pub const SITE_HISTORY: Edition = Fourth;
    /// A log review stores how far it has read each audit log.
    pub const REVIEW_MARKS: Edition = Fourth;
    /// An erasure sets stock to zero that it has left below.
    pub const WRITE_OFFS: Edition = Fourth;
    /// A restarted erasure tells new records by the first fences of all regions, and not only by their time.
    pub const FIRST_FENCES: Edition = Fourth;

    /// The position in a stream of events has a time, and is purged once the stream has been silent for long.
    pub const PURGED_POSITIONS: Edition = Fifth;
    /// The audit log entry of a role names its proposal, or the set-up while there is no data.
    pub const EXPLAINED_ROLES: Edition = Fifth;
    /// The secret of a service account can be extended, and strict mode tells that from showing a new one.
    pub const EXTENDED_SECRETS: Edition = Fifth;
    /// The control plane stores what the offline authority has signed for clients.
    pub const SIGNATURES: Edition = Fifth;
    /// No two accounts of a tenant get the same `externalId`.
    pub const UNIQUE_EXTERNAL_IDS: Edition = Fifth;
    /// The id of a person's access key hides the session's address.
    pub const HIDDEN_ADDRESSES: Edition = Fifth;
    /// Ended accesses and the platform's spent records are purged, and lapsed requests count against no limit.
    pub const PURGED_ACCESSES: Edition = Fifth;
    /// The request id of a change has the digest of its request. The nodes of all regions must support it.
    pub const REPLICATED_DIGESTS: Edition = Fifth;
    /// A write that loses against one under another merge rule is a conflict.
    pub const SLOT_CONFLICTS: Edition = Fifth;
    /// Lists are ordered by whole texts, and not only by the beginnings that indexes have.
    pub const WHOLE_TEXTS: Edition = Fifth;
    /// An erasure leaves the stock of a counter that got its minimum later.
    pub const LATER_STOCK: Edition = Fifth;
    /// The copy of a table has its `expires_at`.
    pub const COPIED_EXPIRY: Edition = Fifth;
    /// A version of a recording can get further subjects.
    pub const ADDED_SUBJECTS: Edition = Fifth;
    /// A transaction can tell which fields it changes, and have a dry run.
    pub const COMPARISONS: Edition = Fifth;
}

impl Edition {
    /// The newest edition that this program supports.
    pub const NEWEST: Self = Self::Fifth;
    /// The edition of the previous release, which is the oldest that runs in one cluster with this version.
    pub const OLDEST_PEER: Self = Self::Fourth;

    /// Returns the newest edition that both this program and another node support.
    ///
    /// `number` is the other node's newest edition as it reports it: `edition as u8`, so 0 is `First`. A later release
    /// reports a number that is unknown here, and supports [`Self::NEWEST`] too.
    pub const fn up_to(number: u8) -> Self {
        match number {
            0 => Self::First,
            1 => Self::Second,
            2 => Self::Third,
            3 => Self::Fourth,
            _ => Self::NEWEST,
        }
    }

    /// Returns a transaction as a command that nodes of this edition can decode.
    ///
    /// Editions from the third on take the whole [`Write`]. Earlier ones take a plain [`Transact`], or an [`Exact`] if the
    /// transaction has any of these, which came with the second edition:
    /// - `floors`: counters that must not fall below zero;
    /// - `evolved`: fields whose type or merge rule was changed;
    /// - `view`: the request to return the written records in the response.
    pub fn write(self, write: Write) -> Command {
        match self {
            Self::Third | Self::Fourth | Self::Fifth => Command::Write(write),
            Self::Second => exact_or_plain(write),
            // Any request can ask for a view, so it is dropped here. Floors and changed fields need no dropping: no
            // table has them before `since::MANAGEMENT`. The result is thus a plain `Transact`.
            Self::First => exact_or_plain(Write { view: None, ..write }),
        }
    }
}

/// Returns the edition for an entry: the later of `known`, which all nodes are known to support, and the one that the
/// group has reached. `known` is too low while a node has not reported its edition. The group does not go back then,
/// because an older node could not follow its log any more.
pub(super) fn edition(known: Edition, space: &dyn StateStore) -> io::Result<Edition> {
    if known == Edition::NEWEST { Ok(known) } else { Ok(known.max(stored_edition(space)?)) }
}

/// Returns the edition that a group has reached.
pub(super) fn stored_edition(space: &dyn StateStore) -> io::Result<Edition> {
    Ok(space.get(keys::META, keys::META_EDITION)?.as_deref().map(stored).transpose()?.unwrap_or_default())
}

/// Decodes a part of a leased task's report into the task's own rows and its transactions. A report that is too large
/// for one command arrives in parts, which `lease` stores until the last one is there.
///
/// A part has no version tag, so the current format is tried first. Earlier releases stored only the rows.
pub(super) fn decode_report_part(part: &[u8]) -> io::Result<(Vec<Row>, Vec<Transact>)> {
    if let Ok(current) = stored::<(Vec<Row>, Vec<Transact>)>(part) {
        return Ok(current);
    }
    let rows: Vec<Row> = stored(part)?;
    Ok((rows, Vec::new()))
}

/// Returns whether the control group must store the marker, a row with its edition, on going from `before` to `now`.
///
/// The marker keeps outdated nodes out. A node of the second release applies the effects of any entry, even of a later
/// edition, and as leader would then execute commands by its old rules. But it stops at a row that it does not know,
/// such as the marker. So each rise to an edition after the second stores one.
pub(super) fn needs_marker(before: Edition, now: Edition) -> bool {
    let is_raised = now > before;
    let is_unknown_to_second_release = now > Edition::Second;
    is_raised && is_unknown_to_second_release
}

/// Returns an [`Exact`] if the transaction has floors, changed fields or a view, and otherwise a plain [`Transact`].
fn exact_or_plain(write: Write) -> Command {
    if !write.is_exact() {
        return Command::Transact(write.transact);
    }
    let Write { transact, tables, view, .. } = write;
    let floors = tables.iter().flat_map(|(id, table)| table.floors.iter().map(|field| (*id, *field))).collect();
    let evolved = tables.into_iter().map(|(id, table)| (id, table.evolved)).collect();
    Command::Exact(Exact { transact, floors, evolved, view })
}
