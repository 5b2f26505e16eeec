//! The commands to the control plane, and their outcomes.

use super::access::AccessOrder;
use super::erasure::ErasureChange;
use super::retention::RetentionChange;
use super::rotation::RotationChange;
use super::state::{Discarded, Source};
use super::table::TableChange;
use crate::draft::AuditDraft;
use identity::access::{AccessPolicy, LogKind};
use identity::{Account, Profile, SessionKey};
use model::{FieldKind, Merge, Quota, RegionId, TableId, TenantId};
use serde::{Deserialize, Serialize};

/// A command to the control plane. New variants go last.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum ControlCommand {
    /// Creates the first session key and the first administrator. Possible only once in a cluster.
    Bootstrap {
        /// The key that signs sessions.
        key: SessionKey,
        /// The first administrator.
        account: Account,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Creates a tenant. Its id is assigned when the command is applied.
    CreateTenant {
        name: String,
        /// The regions that may store its data.
        allowed_regions: Vec<RegionId>,
        continuity_class: u8,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Creates a table of a tenant. Its ids are assigned when the command is applied.
    CreateTable {
        tenant: TenantId,
        name: String,
        /// The fields, in order.
        fields: Vec<(String, FieldKind, Merge)>,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Creates a user. The id is assigned when the command is applied.
    CreateUser {
        /// The account; its id is ignored.
        account: Account,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Replaces a user if nobody has changed it in the meantime.
    UpdateUser {
        /// The new version, with the epoch increased by one.
        account: Account,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// An entry for the audit log.
    Note(AuditDraft),
    /// Gives a new incarnation to a region that lost all its disks.
    BeginAnew {
        region: RegionId,
        /// The incarnation in the cluster description.
        described: u16,
        /// The audit draft.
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
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Creates a table that the first release cannot describe.
    MakeTable {
        tenant: TenantId,
        name: String,
        /// The changes that lead from an empty table to it, in order.
        changes: Vec<TableChange>,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Hides a table and its records.
    DropTable {
        tenant: TenantId,
        table: TableId,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Takes back the table of this name that was dropped last.
    RestoreTable {
        tenant: TenantId,
        name: String,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Replaces the limits on the requests of a tenant's users.
    SetQuota {
        tenant: TenantId,
        /// The limits.
        quota: Quota,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Begins a copy of a table.
    CopyTable {
        tenant: TenantId,
        /// The table that is copied.
        from: TableId,
        /// The name of the new table.
        name: String,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Shows a copy that has all records.
    FinishCopy {
        tenant: TenantId,
        /// The new table.
        table: TableId,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Changes how long something is kept.
    Retain {
        /// The changes: all or none take effect.
        changes: Vec<RetentionChange>,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Begins an erasure, or goes on with one.
    Erase {
        change: ErasureChange,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Removes the entries of the control plane's audit log before this one.
    Truncate {
        /// The entry.
        before: u64,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Creates a user with its profile, or replaces both if nobody has changed them in the meantime.
    KeepUser {
        /// The account; with the id 0 it is created. It is either as it was, or has the epoch increased by one.
        account: Account,
        /// The profile, with the version increased by one.
        profile: Profile,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Replaces a tenant's access policy if nobody has changed it in the meantime.
    SetConcept {
        tenant: TenantId,
        /// The policy, with the version increased by one.
        concept: AccessPolicy,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Records until when somebody has reviewed a log.
    SignLog {
        tenant: TenantId,
        /// The log.
        kind: LogKind,
        /// The region whose log it is.
        region: RegionId,
        /// The end of what was reviewed, in Unix milliseconds.
        until_ms: u64,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Does something with a person's access.
    Access {
        /// The access and the act.
        order: AccessOrder,
        /// The audit draft. Its resource and the hash of the request are filled in when the command is applied.
        draft: AuditDraft,
    },
    /// Begins a rotation of store keys, or notes its progress.
    Rotate {
        change: RotationChange,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Decides that data is destroyed, if its time is over. Third edition.
    Destroy {
        data: Discarded,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Creates a table for the records that another one has in a backup. Third edition.
    MakeRestored {
        tenant: TenantId,
        name: String,
        /// The changes that lead from an empty table to it, in order.
        changes: Vec<TableChange>,
        /// The other table, and the moment.
        source: Source,
        /// The audit draft.
        draft: AuditDraft,
    },
    /// Lets two tables change places. Third edition.
    SwapTables {
        tenant: TenantId,
        tables: [TableId; 2],
        /// The audit draft.
        draft: AuditDraft,
    },
}
