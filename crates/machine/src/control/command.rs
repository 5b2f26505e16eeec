//! The commands to the control plane. The `draft` of each becomes its entry in the audit log.

use super::access::AccessCommand;
use super::erasure::ErasureChange;
use super::retention::RetentionChange;
use super::rotation::RotationChange;
use super::state::{DiscardedData, ReviewMarks, TableProvenance};
use super::table::TableChange;
use crate::draft::AuditDraft;
use identity::access::{AccessPolicy, LogKind};
use identity::strict::StrictChange;
use identity::{Account, Profile, SessionKey};
use model::register::RegisterChange;
use model::{FieldKind, MergeRule, Quota, RegionId, TableId, TenantId, UserId};
use serde::{Deserialize, Serialize};

/// A command to the control plane. New variants go last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ControlCommand {
    /// Creates the first session key and the first administrator. Possible only once in a cluster.
    Bootstrap {
        /// The key that signs sessions.
        key: SessionKey,
        account: Account,
        draft: AuditDraft,
    },
    /// Creates a tenant. Its id is assigned when the command is applied.
    CreateTenant {
        name: String,
        /// The regions that may store its data.
        allowed_regions: Vec<RegionId>,
        continuity_class: u8,
        draft: AuditDraft,
    },
    /// Creates a table of a tenant. Its ids are assigned when the command is applied.
    CreateTable {
        tenant: TenantId,
        name: String,
        /// The fields, in order.
        fields: Vec<(String, FieldKind, MergeRule)>,
        draft: AuditDraft,
    },
    /// Creates a user. The id is assigned when the command is applied.
    CreateUser {
        /// The account; its id is ignored.
        account: Account,
        draft: AuditDraft,
    },
    /// Replaces a user if nobody has changed it in the meantime.
    UpdateUser {
        /// The new version, with the epoch increased by one.
        account: Account,
        draft: AuditDraft,
    },
    /// An entry for the audit log.
    Audit(AuditDraft),
    /// Gives a new incarnation to a region that lost all its disks. Up to feature version 3.
    StartIncarnation {
        region: RegionId,
        /// The incarnation in the cluster description.
        configured: u16,
        draft: AuditDraft,
    },
    /// Changes a table: all changes or none.
    ChangeTable {
        tenant: TenantId,
        table: TableId,
        /// The version that the changes were made for.
        version: u32,
        /// The changes, in order.
        changes: Vec<TableChange>,
        draft: AuditDraft,
    },
    /// Creates a table with features that `CreateTable` cannot describe, such as indexes and field rules.
    CreateTableFromChanges {
        tenant: TenantId,
        name: String,
        /// The changes that lead from an empty table to it, in order.
        changes: Vec<TableChange>,
        draft: AuditDraft,
    },
    /// Hides a table and its records.
    DropTable { tenant: TenantId, table: TableId, draft: AuditDraft },
    /// Restores the most recently dropped table of this name.
    RestoreTable { tenant: TenantId, name: String, draft: AuditDraft },
    /// Replaces the limits on the requests of a tenant's users.
    SetQuota { tenant: TenantId, quota: Quota, draft: AuditDraft },
    /// Begins a copy of a table.
    CopyTable {
        tenant: TenantId,
        /// The table that is copied.
        from: TableId,
        /// The name of the new table.
        name: String,
        draft: AuditDraft,
    },
    /// Makes a completed copy visible.
    FinishCopy {
        tenant: TenantId,
        /// The new table.
        table: TableId,
        draft: AuditDraft,
    },
    /// Changes retention periods or legal holds.
    ChangeRetention {
        /// The changes: all or none take effect.
        changes: Vec<RetentionChange>,
        draft: AuditDraft,
    },
    /// Begins an erasure, or records its progress.
    Erase { change: ErasureChange, draft: AuditDraft },
    /// Removes the entries of the control plane's audit log before this one.
    TruncateAuditLog {
        /// The index of the first entry to keep.
        before: u64,
        draft: AuditDraft,
    },
    /// Creates a user with its profile, or replaces both if nobody has changed them in the meantime.
    UpsertUser {
        /// The account; with the id 0 it is created. It is either as it was, or has the epoch increased by one.
        account: Account,
        /// The profile, with the version increased by one.
        profile: Profile,
        draft: AuditDraft,
    },
    /// Replaces a tenant's access policy if nobody has changed it in the meantime.
    SetAccessPolicy {
        tenant: TenantId,
        /// The policy, with the version increased by one.
        policy: AccessPolicy,
        draft: AuditDraft,
    },
    /// Records until when somebody has reviewed a log.
    SignLog {
        tenant: TenantId,
        kind: LogKind,
        /// The region whose log it is.
        region: RegionId,
        /// The end of what was reviewed, in Unix milliseconds.
        until_ms: u64,
        draft: AuditDraft,
    },
    /// Executes an action on an access request or grant, such as approving it.
    Access {
        access_command: AccessCommand,
        /// The audit draft. Its resource and the hash of the request are filled in when the command is applied.
        draft: AuditDraft,
    },
    /// Begins a rotation of store keys, or notes its progress.
    RotateKeys { change: RotationChange, draft: AuditDraft },
    /// Commits the decision to destroy a deleted tenant or dropped table that is due. Since feature version 3.
    Destroy { target: DiscardedData, draft: AuditDraft },
    /// Creates the table into which a table from a backup is restored. Since feature version 3.
    CreateRestoredTable {
        tenant: TenantId,
        name: String,
        /// The changes that lead from an empty table to it, in order.
        changes: Vec<TableChange>,
        /// The table in the backup, and the point in time.
        source: TableProvenance,
        draft: AuditDraft,
    },
    /// Swaps the names of two tables. Since feature version 3.
    SwapTables { tenant: TenantId, tables: [TableId; 2], draft: AuditDraft },
    /// Changes the strict mode of a tenant, or with the platform's id of the cluster. Since feature version 3.
    Strict { tenant: TenantId, change: StrictChange, draft: AuditDraft },
    /// Approves or refuses a proposal. Since feature version 3.
    DecideProposal { proposal: u64, actor: UserId, is_approved: bool, draft: AuditDraft },
    /// Changes a tenant's register: all changes or none. Since feature version 3.
    Register { tenant: TenantId, changes: Vec<RegisterChange>, draft: AuditDraft },
    /// Creates the tenant in which probes try violations. Since feature version 3.
    CreateProbeTenant { draft: AuditDraft },
    /// Replaces the topology, if nobody has changed it in the meantime. Since feature version 3.
    Topology { update: Box<super::topology::TopologyUpdate>, draft: AuditDraft },
    /// Adds or rotates a secret. Since feature version 3.
    Secrets { secret_command: Box<super::secrets::SecretCommand>, draft: AuditDraft },
    /// Creates the tenant in which drills write. Since feature version 3.
    CreateDrillTenant { draft: AuditDraft },
    /// Opens or ends gaps in the data of regions. Since feature version 4.
    Gaps { change: super::gaps::GapChange, draft: AuditDraft },
    /// Restores the table of this name that was dropped at this time. Since feature version 4.
    RestoreDropped { tenant: TenantId, name: String, dropped_ms: u64, draft: AuditDraft },
    /// Stores the next version of the settings. Approvers read `diff`. Since feature version 4.
    Settings { version: Box<super::state::SettingsVersion>, diff: String, draft: AuditDraft },
    /// Proposes several requests at once, or carries them out. Since feature version 4.
    Plan { actor: UserId, change: super::plan::PlanChange, draft: AuditDraft },
    /// Like `SetQuota`, with a limit on stored bytes. Since feature version 4.
    SetStorageQuota { tenant: TenantId, quota: Quota, stored_bytes: u64, draft: AuditDraft },
    /// Like `SignLog`, with the marks at which the next review continues. Since feature version 4.
    SignMarkedLog { log: (TenantId, LogKind, RegionId), until_ms: u64, marks: ReviewMarks, draft: AuditDraft },
    /// Purges some of a tenant's grants that ended long ago. Since feature version 5.
    PurgeGrants { tenant: TenantId, draft: AuditDraft },
    /// Executes `command` if the object still has this tag; `draft` records the refusal. Since feature version 5.
    IfMatch { object: super::etag::TaggedObject, tag: Option<String>, command: Box<Self>, draft: AuditDraft },
    /// Notes that regions keep their archives of events in blobs. Since feature version 5.
    ShareArchive { draft: AuditDraft },
}
