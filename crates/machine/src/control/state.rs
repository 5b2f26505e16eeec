//! The state of the control plane, as every node keeps it in memory, and the outcome of a change to it.

use crate::compat::FeatureVersion;
use crate::keys;
use crate::view::StateView;
use identity::access::{AccessGrant, AccessPolicy, GroupRole, LogKind};
use identity::strict::{Proposal, StrictMode};
use identity::{Account, Profile, SessionKey};
use model::cluster::Region;
use model::codec::encode;
use model::register::{EntryContent, EntryKey, Register, RegisterEntry};
use model::{
    Field, FieldHistories, FieldId, FieldRule, Index, NodeId, Quota, RegionId, SessionId, Table, TableId, Tenant,
    TenantId, UserId, VersionVector,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The outcome of a control command. New variants go last.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ControlOutcome {
    /// The tenant was created or changed.
    Tenant(Tenant),
    /// The table was created or changed.
    Table(Table),
    /// The user was created or changed.
    User(UserId),
    /// The entry was recorded.
    Done,
    /// The name is taken, or the object has changed in the meantime.
    Exists,
    /// The object does not exist.
    Missing,
    /// The command violates a rule.
    Invalid(String),
    /// The region's new incarnation, which it never had before.
    Incarnation(u16),
    /// The number of the erasure that has begun.
    Erasure(u64),
    /// The grant after the action.
    Access(Box<AccessGrant>),
    /// The number of the rotation that has begun.
    Rotation(u64),
    /// Strict mode forbids the action.
    Forbidden(String),
    /// The action needs a second person, who has to approve this proposal.
    Proposed(Box<Proposal>),
}

/// A version of the control plane's state, on which decisions about requests are based.
#[derive(Clone, Debug, Default)]
pub struct ControlState {
    /// The latest versions of the stored settings, by number. Without any, the files of each node count.
    pub settings: BTreeMap<u64, Arc<SettingsVersion>>,
    pub tenants: BTreeMap<TenantId, Arc<Tenant>>,
    pub tenant_ids: BTreeMap<String, TenantId>,
    pub users: BTreeMap<UserId, Arc<Account>>,
    pub user_ids: BTreeMap<String, UserId>,
    /// The ids of all users, by tenant.
    pub(super) users_by_tenant: BTreeSet<(TenantId, UserId)>,
    /// The profiles of users that were created or changed since the first release, by id.
    pub profiles: BTreeMap<UserId, Arc<Profile>>,
    /// Access requests and grants, and the access policies.
    pub access: AccessState,
    /// The strict mode of tenants that have or had it.
    pub strict_modes: BTreeMap<TenantId, StrictMode>,
    /// The open proposals and the most recent closed proposals, by number.
    pub proposals: BTreeMap<u64, Arc<Proposal>>,
    /// The registers of the tenants that have entries.
    pub registers: BTreeMap<TenantId, Arc<Register>>,
    /// The replaced versions of the platform's sites, badges and sensors, oldest first and without evidence.
    pub(super) earlier_entries: BTreeMap<EntryKey, Arc<Vec<RegisterEntry>>>,
    /// For each person of the platform: the times at which the expiry of their attestations changed, each with the
    /// previous expiry.
    pub(super) earlier_attestations: BTreeMap<UserId, Arc<Vec<(u64, u64)>>>,
    /// For each table, the categories of its retired and renamed fields, which the register lacks.
    pub(super) category_histories: BTreeMap<(TenantId, TableId), Arc<CategoryHistory>>,
    /// The tenant in which probes try violations, once they are set up.
    pub probe_tenant: Option<TenantId>,
    /// The tenant in which drills write, once one has run.
    pub drill_tenant: Option<TenantId>,
    /// The keys that sign sessions, the newest last.
    pub session_keys: Vec<SessionKey>,
    /// The keys of online authorities, and the state of rotations of session keys and audit keys.
    pub secrets: Arc<super::secret_state::ClusterSecrets>,
    /// The offline authority's certificates for the keys of online authorities and of API servers, as PEM.
    pub signatures: Arc<BTreeMap<model::topology::Fingerprint, String>>,
    /// The incarnations of regions that lost all their disks.
    pub incarnations: BTreeMap<RegionId, u16>,
    /// The indexes and retired fields of tables that were changed.
    pub table_details: BTreeMap<(TenantId, TableId), Arc<TableDetails>>,
    /// The limits on the requests of tenants that have some.
    pub quotas: BTreeMap<TenantId, Quota>,
    /// The times for which data is kept.
    pub retention: RetentionSettings,
    pub erasures: BTreeMap<u64, Arc<Erasure>>,
    /// The rotations of store keys, by number.
    pub rotations: BTreeMap<u64, Arc<StoreKeyRotation>>,
    /// The erasures whose deletions are not reported yet.
    pub(super) pending_deletions: BTreeSet<u64>,
    /// The number of each deleted tenant's erasure.
    pub(super) deleted_tenants: BTreeMap<TenantId, u64>,
    /// The tenants and tables whose destruction is decided.
    pub(super) destroyed: BTreeSet<DiscardedData>,
    /// The changes that a region had made when it fenced off the data of an erasure, by erasure and region.
    pub(super) erasure_fences: BTreeMap<(u64, RegionId), VersionVector>,
    /// The progress that erasures had made before a restore began them again, by number.
    pub pre_restore_progress: BTreeMap<u64, PreRestoreProgress>,
    /// The source of each copied or restored table.
    pub table_sources: BTreeMap<(TenantId, TableId), TableProvenance>,
    /// The names that tables had before they were swapped. The audit log has their records under these too.
    pub former_names: BTreeMap<(TenantId, TableId), BTreeSet<String>>,
    /// The topology as of this version. A node may know a later one.
    pub topology: Arc<model::Topology>,
    /// Whether the release that created the cluster had healing.
    pub heals_by_default: bool,
    /// Whether the release that created the cluster joined the records of calls without being asked.
    pub joins_calls_by_default: bool,
    /// Whether a region may keep its archive of events in blobs.
    pub has_shared_archive: bool,
    /// Whether the cluster has come directly from a release with the legacy dialect of SQL.
    pub(super) has_legacy_sql: bool,
    /// The tables that each region has not got back since it lost its disks.
    pub(super) gaps: BTreeMap<RegionId, Arc<BTreeMap<(TenantId, TableId), TableGap>>>,
    /// The ids of the files of recordings whose loss somebody has accepted.
    pub(super) lost_files: BTreeMap<TenantId, Arc<BTreeSet<[u8; 16]>>>,
    /// The restores of the cluster.
    pub timeline: Timeline,
    /// The feature version that all nodes support; it never decreases. Its commands and messages may go to any node.
    pub feature_version: FeatureVersion,
    /// The version number, increased by every change. Caches of derived values use it as a key.
    pub version: u64,
}

impl ControlState {
    /// Returns the erasures of a table's records, oldest first, each with its number and its keys in that table.
    pub fn table_erasures(
        &self,
        tenant: TenantId,
        table: TableId,
    ) -> impl Iterator<Item = (u64, &Erasure, &BTreeSet<String>)> {
        self.erasures.iter().filter_map(move |(id, erasure)| match &erasure.subject {
            ErasureScope::Records(keys) if erasure.tenant == tenant => Some((*id, &**erasure, keys.get(&table)?)),
            _ => None,
        })
    }

    /// Returns the tenant with this name, unless it was deleted.
    pub fn tenant(&self, name: &str) -> Option<&Arc<Tenant>> {
        self.tenants.get(self.tenant_ids.get(name)?).filter(|tenant| !self.is_deleted(tenant.id))
    }
    /// Returns the user with this login, unless the tenant was deleted.
    pub fn user(&self, login: &str) -> Option<&Arc<Account>> {
        self.account(*self.user_ids.get(login)?)
    }
    /// Returns the user with this id, unless the tenant was deleted.
    pub fn account(&self, id: UserId) -> Option<&Arc<Account>> {
        self.users.get(&id).filter(|account| !self.is_deleted(account.tenant))
    }
    /// Returns a tenant's accounts, oldest first, also disabled ones and service accounts.
    pub fn accounts_in(&self, tenant: TenantId) -> impl Iterator<Item = &Arc<Account>> {
        let tenant_users =
            self.users_by_tenant.range((tenant, UserId::new(0))..).take_while(move |(owner, _)| *owner == tenant);
        tenant_users.filter_map(|(_, id)| self.users.get(id))
    }
    /// Returns the indexes and retired fields of a table, if it was ever changed.
    pub fn details(&self, tenant: TenantId, table: TableId) -> Option<Arc<TableDetails>> {
        self.table_details.get(&(tenant, table)).cloned()
    }
    /// Returns whether a table is a bucket, which may have been dropped.
    pub fn is_bucket(&self, tenant: TenantId, table: TableId) -> bool {
        self.table_details.get(&(tenant, table)).is_some_and(|details| details.bucket.is_some())
    }
    /// Returns a tenant's dropped tables, with the times at which they were dropped.
    pub fn dropped_tables(&self, tenant: TenantId) -> impl Iterator<Item = (&Table, u64)> {
        let tenant_details = self.table_details.range((tenant, TableId::new(0))..=(tenant, TableId::new(u32::MAX)));
        tenant_details
            .filter_map(|(_, details)| details.dropped.as_ref().map(|(table, dropped_ms)| (table, *dropped_ms)))
    }
    /// Returns the copies of a tenant's tables that are being made, with the tables that are copied.
    pub fn running_copies(&self, tenant: TenantId) -> impl Iterator<Item = (&Table, TableId)> {
        let tenant_details = self.table_details.range((tenant, TableId::new(0))..=(tenant, TableId::new(u32::MAX)));
        tenant_details.filter_map(|(_, details)| details.copying.as_ref().map(|(table, from)| (table, *from)))
    }
    /// Returns all tables of a tenant that may have records, also dropped ones and unfinished copies. Lists of two
    /// versions must not be combined instead: a table that is restored in between would be in neither.
    pub fn all_tables(&self, tenant: TenantId) -> impl Iterator<Item = &Table> {
        let visible = self.tenants.get(&tenant).into_iter().flat_map(|tenant| &tenant.tables);
        let dropped = self.dropped_tables(tenant).map(|(table, _)| table);
        visible.chain(dropped).chain(self.running_copies(tenant).map(|(table, _)| table))
    }
    /// Returns a region's current incarnation.
    pub fn incarnation(&self, region: &Region) -> u16 {
        self.incarnations.get(&region.id).copied().unwrap_or(region.incarnation)
    }
    pub(super) fn insert_tenant(&mut self, tenant: Tenant) {
        self.tenant_ids.insert(tenant.name.clone(), tenant.id);
        self.tenants.insert(tenant.id, Arc::new(tenant));
    }
    pub(super) fn insert_user(&mut self, account: Account) {
        self.users_by_tenant.insert((account.tenant, account.id));
        self.user_ids.insert(account.login.as_str().to_owned(), account.id);
        self.users.insert(account.id, Arc::new(account));
    }
}

pub(super) fn put_tenant(control: &mut ControlState, view: &mut StateView, tenant: Tenant) {
    view.put(keys::DATA, [b"t".as_slice(), &tenant.id.get().to_be_bytes()].concat(), encode(&tenant));
    control.insert_tenant(tenant);
}

/// The access policies, access requests and grants of all tenants.
#[derive(Clone, Debug, Default)]
pub struct AccessState {
    /// The access policies, by tenant.
    pub policies: BTreeMap<TenantId, Arc<AccessPolicy>>,
    /// The end of the last review of each log, in Unix milliseconds, by tenant, log and region.
    pub reviewed_until_ms: BTreeMap<(TenantId, LogKind, RegionId), u64>,
    /// The marks of those reviews; none for a review from before feature version 4.
    pub review_marks: BTreeMap<(TenantId, LogKind, RegionId), Arc<ReviewMarks>>,
    /// The grants that are not purged, by number.
    pub grants: BTreeMap<u64, Arc<AccessGrant>>,
    /// The roles that were signed, for the grants whose group has had other roles since.
    pub(super) signed_roles: BTreeMap<u64, Arc<Vec<GroupRole>>>,
    /// The secrets that each service account had when it lost its owner.
    pub(super) exposed_secrets: BTreeMap<UserId, Vec<SessionId>>,
    /// The tenants, and the people of other tenants, whose direct roles need the policy's attestations.
    pub(super) attestation_required: BTreeSet<(TenantId, Option<UserId>)>,
    /// The numbers of each person's grants.
    pub(super) ids_by_user: BTreeMap<UserId, BTreeSet<u64>>,
}

/// The marks of a review, by the name of the audit log. Logs of which it has read nothing are left out.
pub type ReviewMarks = BTreeMap<String, ReviewMark>;

/// The extent to which a review has read an audit log, whose entries are not in the order of their times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewMark {
    /// The index of the first entry that is left to the next review.
    pub next: u64,
    /// The index of the first entry that was not read.
    pub end: u64,
    /// The root hash of the entries before `end`. A log that was restored or restarted from empty has another.
    pub root: [u8; 32],
}

/// Data that can be restored for a time, and is destroyed after it. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DiscardedData {
    Tenant(TenantId),
    Table(TenantId, TableId),
}

/// The data that an erasure removes. New variants go last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ErasureScope {
    /// Everything of the tenant.
    Tenant,
    /// Records, by table and key, with their earlier versions and values. The keys stay known, as in the audit log, so
    /// that no restore brings the records back.
    Records(BTreeMap<TableId, BTreeSet<String>>),
}

/// An erasure, and its progress.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Erasure {
    pub tenant: TenantId,
    pub subject: ErasureScope,
    /// The time of the request, in Unix milliseconds.
    pub at_ms: u64,
    /// The time at which removal begins. A deleted tenant can be restored until then.
    pub begins_ms: u64,
    /// The changes of the tenant's partition up to the one that deleted the last record; `None` until then.
    pub deleted: Option<VersionVector>,
    /// The number of old and new values that were removed from the control plane's audit log.
    pub values: u64,
    /// Whether all such values are removed.
    pub has_all_values: bool,
    /// The regions in which nothing is left.
    pub regions: BTreeMap<RegionId, RegionErasureReport>,
    /// The time at which nothing was left anywhere but in backups.
    pub ended_ms: Option<u64>,
    /// The result of its search for recordings. Stored after the others, and only if there was one.
    #[serde(skip)]
    pub recordings: Option<ErasedRecordings>,
    /// Stored last, since feature version 4.
    #[serde(skip)]
    pub follow_up: Option<super::follow_up::ErasureFollowUp>,
}

/// The recordings of an erasure. It has no name of a recording or a person, because all regions store it for good.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasedRecordings {
    /// The number of erased versions.
    pub versions: u64,
    /// The number of versions that locks have kept.
    pub retained_count: u64,
    /// The first few retained versions, each with its bucket, its id and the reason.
    pub retained: Vec<(TableId, String, String)>,
    /// Whether more versions matched than one erasure takes.
    pub has_more: bool,
    /// The regions that could not be searched.
    pub unreached: BTreeSet<RegionId>,
}

/// A region's report that nothing of the erased data is left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionErasureReport {
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
    /// The number of old and new values that the reporting node has removed from the region's audit log.
    pub values: u64,
    /// The time at which the last backup with the data expires, in Unix milliseconds; none if the region has no
    /// backups.
    pub backups_until_ms: Option<u64>,
}

/// The progress of an erasure before a restore restarted it. It tells erased records from new ones with the same keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreRestoreProgress {
    /// The changes that each region had made at its first fence, for the regions that had reported one.
    pub fences: BTreeMap<RegionId, VersionVector>,
    /// The time at which the erasure had ended, in Unix milliseconds.
    pub ended_ms: Option<u64>,
}

/// A kind of data with a retention period. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RetentionKind {
    /// Changes that all regions have, for consumers of change feeds.
    Changes,
    /// Changes that a region lacks. It gets a snapshot instead if it returns later.
    MissingChanges,
    /// Events received from other systems, once they are archived.
    Events,
    /// Values that lost against concurrent writes.
    Conflicts,
    /// Dropped tables, which can be restored during the period.
    DroppedTables,
    /// Tombstones, once all regions have them.
    Tombstones,
    /// Deleted tenants, which can be restored during the period.
    DeletedTenants,
    /// Entries of the audit logs, with old and new values.
    AuditLog,
}

/// The times for which data is kept.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionSettings {
    pub(super) periods: BTreeMap<RetentionKind, u64>,
    /// The time after which unchanged records are deleted, by table, in milliseconds.
    pub tables: BTreeMap<(TenantId, TableId), u64>,
    /// The reasons of legal holds, by tenant.
    pub holds: BTreeMap<TenantId, String>,
}

/// A rotation of store keys. It serves as the certificate once all nodes have replaced their keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreKeyRotation {
    /// The time of the request, in Unix milliseconds.
    pub at_ms: u64,
    /// Whether deleted data is removed from the files first, so that no key decrypts it afterwards.
    pub destroys: bool,
    /// The erasures for which this is the first such rotation since their end.
    pub erasures: BTreeSet<u64>,
    /// The nodes that have done their part.
    pub nodes: BTreeMap<NodeId, KeyReplacement>,
}

/// A node's report that it has replaced its store key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyReplacement {
    /// The time, in Unix milliseconds.
    pub at_ms: u64,
    /// The name of the new store key; none if the node's data is not encrypted.
    pub key: Option<String>,
    /// The names of the destroyed keys: of the store, then of tenants.
    pub destroyed: Vec<String>,
}

/// The table from which another one was copied or restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableProvenance {
    pub table: TableId,
    /// The point in time of the records, in Unix milliseconds.
    pub point_in_time_ms: u64,
    /// Whether the records were restored from a backup, rather than copied.
    pub is_restored: bool,
}

/// A version of the stored settings.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SettingsVersion {
    pub number: u64,
    pub at_ms: u64,
    /// The login of its author.
    pub author: String,
    pub reason: String,
    /// The changed files, in words.
    pub changes: Vec<String>,
    /// All files, compressed.
    pub compressed: bytes::Bytes,
}

/// The part of a table's categories that the entry under its current name lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct CategoryHistory {
    /// The categories of its retired fields.
    pub retired: BTreeMap<FieldId, String>,
    /// The fields that were renamed from each name.
    pub former_names: BTreeMap<String, BTreeSet<FieldId>>,
    /// While it is dropped: the entry that it had, or an empty one.
    pub entry: Option<EntryContent>,
}

/// The properties of a table that the first release lacks. They have their own row, so tenants' rows keep their format.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TableDetails {
    /// The fields that it had before.
    pub retired: Vec<Field>,
    pub indexes: Vec<Index>,
    /// The id of the next index.
    pub next_index: u16,
    /// The rules of fields that have some.
    pub rules: BTreeMap<FieldId, FieldRule>,
    /// Whether all writes take effect in the tenant's home region, one after the other.
    pub is_strong: bool,
    /// The number of days for which earlier versions of records are kept; 0 for none.
    pub history_days: u16,
    /// The table and the time at which it was dropped, in Unix milliseconds, if it was. Its records stay.
    pub dropped: Option<(Table, u64)>,
    /// The fields whose type or merge rule was changed.
    pub evolved: FieldHistories,
    /// While this table is an unfinished copy: its definition, and the id of its source.
    pub copying: Option<(Table, TableId)>,
    /// Whether a session's reads by key share entries of the audit log. Stored after the others, and only if it is set.
    #[serde(skip)]
    pub combines_reads: bool,
    /// The settings of a table that is a bucket. Stored last, and only for a bucket.
    #[serde(skip)]
    pub bucket: Option<model::bucket::BucketSettings>,
    /// Stored after `bucket`, and only if there are any.
    #[serde(skip)]
    pub limits: Arc<model::bucket::BucketLimits>,
    /// The field at whose time a record is deleted. Stored last, and only if it is set.
    #[serde(skip)]
    pub expires_at: Option<FieldId>,
    /// The counters that got their minimum after an erasure of the table's records, each with the last such erasure.
    /// Stored around the others, and only if there are any.
    #[serde(skip)]
    pub later_stock: BTreeMap<FieldId, u64>,
}

impl TableDetails {
    /// Returns the counters of a table that have a minimum.
    pub fn stock_fields(&self, table: &Table) -> impl Iterator<Item = FieldId> {
        let is_stock = |field: &&Field| self.rules.get(&field.id).is_some_and(|rule| rule.is_stock(field.merge));
        table.fields.iter().filter(is_stock).map(|field| field.id)
    }

    /// Returns whether a counter had its minimum at the time of an erasure. If not, a later record may legitimately be
    /// below zero.
    pub fn was_stock_at(&self, field: FieldId, erasure: u64) -> bool {
        self.later_stock.get(&field).is_none_or(|last| erasure > *last)
    }
}

/// The part of a table or bucket that a region lacks. New variants go last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableGap {
    All,
    /// The changes since the region's backup. Without them it could accept a duplicate of a unique value, or purge a
    /// locked recording.
    LatestChanges,
}

/// The restores that have led to the current state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timeline {
    /// The restores, oldest first.
    pub restores: Vec<ClusterRestore>,
    /// The lowest id of new tenants, tables and users.
    pub ids_from: u32,
}

/// A restore of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRestore {
    /// The id of the timeline (the history from this restore on) that it begins, a random number.
    pub id: u64,
    /// The id of the timeline that it branches from.
    pub from: u64,
    /// The point in time that was restored, in Unix milliseconds; none for the last backup.
    pub at_ms: Option<u64>,
    /// The summary of the backups from which the control plane was restored.
    pub knowledge: ControlPlaneSummary,
}

/// A summary of the control plane in a region's backups, for comparing regions. The control plane must be restored from
/// backups that lack nothing which those of another region have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControlPlaneSummary {
    /// The number of restores, and of entries in the control plane's audit log, in the last backup. For a point in time
    /// before the last restore, the upper half of the second number counts the entries up to that point.
    pub progress: (u64, u64),
    /// The digest of the tenants and tables at the point in time, and of the last erasures, holds and incarnations.
    pub digest: [u8; 32],
}
