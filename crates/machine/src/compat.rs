//! Compatibility with earlier releases: feature versions ([`FeatureVersion`]) and older stored formats.
//!
//! A group keeps its feature version in its state, and raises it once all nodes support the next one. Only the previous
//! release runs beside this version, so only this version's behaviours have a switch, in [`since`].

use crate::command::{RecordTransaction, RowUpdate};
use crate::keys;
use crate::view::decode_row;
use serde::{Deserialize, Serialize};
use std::io;
use storage::StateStore;

/// The feature version, 1 to 5, by whose rules an entry is applied. The variants' order is part of the wire format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FeatureVersion {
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

/// The behaviours that are switched on once no node runs the previous release. Other code compares with these names,
/// never with a feature version itself.
pub mod since {
    use super::FeatureVersion::{self, Fifth};

    /// A region sends another one the hashes of the last changes that it has received from it.
    pub const COMPARED_HISTORIES: FeatureVersion = Fifth;
    /// A put removes a field again if a snapshot delivered the field's earlier removal ahead of the change that made
    /// it.
    pub const REPEATED_REMOVALS: FeatureVersion = Fifth;
    /// The position in a stream of events has a time, and is purged once the stream has been silent for long.
    pub const PURGED_POSITIONS: FeatureVersion = Fifth;
    /// The audit log entry of a role names its proposal, or the set-up while there is no data.
    pub const EXPLAINED_ROLES: FeatureVersion = Fifth;
    /// The secret of a service account can be extended, and strict mode distinguishes that from issuing a new one.
    pub const EXTENDED_SECRETS: FeatureVersion = Fifth;
    /// The control plane stores what the offline authority has signed for clients.
    pub const AUTHORITY_SIGNATURES: FeatureVersion = Fifth;
    /// Page tokens are sealed under the session key that signs, and not under the oldest one.
    pub const ROTATED_PAGE_TOKENS: FeatureVersion = Fifth;
    /// The id of a person's access key hides the session's address.
    pub const HIDDEN_ADDRESSES: FeatureVersion = Fifth;
    /// Ended grants and the platform's obsolete records are purged, and expired requests count against no limit.
    pub const PURGED_GRANTS: FeatureVersion = Fifth;
    /// The request id of a change has the digest of its request. The nodes of all regions must support it.
    pub const REPLICATED_DIGESTS: FeatureVersion = Fifth;
    /// A write that loses against one under another merge rule is a conflict.
    pub const SLOT_CONFLICTS: FeatureVersion = Fifth;
    /// Lists are ordered by full texts, and not only by the prefixes in indexes.
    pub const FULL_TEXT_ORDER: FeatureVersion = Fifth;
    /// An erasure leaves the stock of a counter that got its minimum later.
    pub const LATER_STOCK: FeatureVersion = Fifth;
    /// The copy of a table has its `expires_at`.
    pub const COPIED_EXPIRY: FeatureVersion = Fifth;
    /// A version of a recording can get further subjects.
    pub const ADDED_SUBJECTS: FeatureVersion = Fifth;
    /// The search for a person also reads the tenant's entries in the audit log of the platform's group.
    pub const PLATFORM_ENTRIES: FeatureVersion = Fifth;
    /// A transaction can tell which fields it changes, and have a dry run.
    pub const WRITE_DIFFS: FeatureVersion = Fifth;
    /// The control plane compares the tag of a quota or of an entry of a register as it applies the change.
    pub const MATCHED_TAGS: FeatureVersion = Fifth;
    /// The records of a copy or a restore keep their age, and its table the retention period.
    pub const PRESERVED_AGES: FeatureVersion = Fifth;
    /// A legal hold keeps the versions of its tenant's records, and not the change log of its partition.
    pub const HELD_VERSIONS: FeatureVersion = Fifth;
    /// An erasure removes its keys from the lists in the audit log, and not those lists.
    pub const SHORTENED_LISTS: FeatureVersion = Fifth;
    /// A corrected category reaches the copies and restores of its table.
    pub const CORRECTED_COPIES: FeatureVersion = Fifth;
    /// A new cluster keeps its audit log for three years.
    pub const BOUNDED_AUDIT_LOG: FeatureVersion = Fifth;
    /// The pipelines of a new cluster join the records of calls.
    pub const JOINED_CALLS: FeatureVersion = Fifth;
    /// A bucket has an age at which its files move to object storage, and nodes keep stubs for them.
    pub const OBJECT_STORAGE: FeatureVersion = Fifth;
    /// A region has one archive of events, whose files are blobs.
    pub const SHARED_ARCHIVE: FeatureVersion = Fifth;
    /// A filter can compare the key.
    pub const KEY_FILTERS: FeatureVersion = Fifth;
    /// The change feed of a bucket distinguishes an upload from a rewritten row, and a purge from the removal of parts.
    pub const BUCKET_FEEDS: FeatureVersion = Fifth;
}

/// The last feature version with the legacy dialect of SQL.
pub(crate) const LAST_LEGACY_SQL: FeatureVersion = FeatureVersion::Third;

/// The rules by which the commands in the log of an older release are replayed, as its other replicas have executed
/// them.
///
/// The first release logged all commands. Later ones log only those with too many effects for one entry, so a switch
/// stays here only if it changes such a command.
pub(crate) mod replay {
    use super::FeatureVersion;

    /// Limits, absent fields, recovery from a wrong clock, profiles, and the names of transactions in the audit log.
    pub const SECOND: FeatureVersion = FeatureVersion::Second;
    /// Strict mode, the results of retries, the order of copies, and what history and the change feed note.
    pub const THIRD: FeatureVersion = FeatureVersion::Third;
    /// The highest field id of a table, and healing by default.
    pub const FOURTH: FeatureVersion = FeatureVersion::Fourth;
}

impl FeatureVersion {
    /// The newest feature version that this binary supports.
    pub const NEWEST: Self = Self::Fifth;
    /// The feature version of the previous release, which is the oldest that runs in one cluster with this version.
    pub const OLDEST_PEER: Self = Self::Fourth;

    /// Returns the feature version as people and the API count it, from 1.
    pub const fn number(self) -> u8 {
        self as u8 + 1
    }
}

/// Returns the feature version for an entry: the latest of `supported`, which all nodes are known to support, the one that
/// the group has reached, and that of the oldest possible peer. `supported` is too low while a node has not reported its
/// feature version. The group does not go back then, because an older node could not follow its log any more.
pub(super) fn effective_feature_version(
    supported: FeatureVersion,
    state_store: &dyn StateStore,
) -> io::Result<FeatureVersion> {
    if supported == FeatureVersion::NEWEST {
        Ok(supported)
    } else {
        Ok(supported.max(load_feature_version(state_store)?).max(FeatureVersion::OLDEST_PEER))
    }
}

/// Returns the feature version that a group has reached.
pub(super) fn load_feature_version(state_store: &dyn StateStore) -> io::Result<FeatureVersion> {
    Ok(state_store
        .get(keys::META, keys::META_FEATURE_VERSION)?
        .as_deref()
        .map(decode_row)
        .transpose()?
        .unwrap_or_default())
}

/// Decodes a part of a leased task's checkpoint into the task's own rows and its transactions. A checkpoint that is too
/// large for one command arrives in parts, which `lease` stores until the last one is there.
///
/// A part has no version tag, so the current format is tried first. Earlier releases stored only the rows.
pub(super) fn decode_checkpoint_part(part: &[u8]) -> io::Result<(Vec<RowUpdate>, Vec<RecordTransaction>)> {
    if let Ok(current) = decode_row::<(Vec<RowUpdate>, Vec<RecordTransaction>)>(part) {
        return Ok(current);
    }
    let rows: Vec<RowUpdate> = decode_row(part)?;
    Ok((rows, Vec::new()))
}
