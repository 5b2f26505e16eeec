//! Pins the numbers of enum variants that are stored or sent. Reordering variants would change the meaning of stored
//! data.

use super::fence::erasure_fence;
use super::stock::{handover, write_command};
use super::{NAME, TABLE, TENANT, account, new_transaction};
use crate::command::remove::{EraseCommand, ExpiredRecords, Fence, PurgeCommand};
use crate::command::{
    Command, CopyCommand, DedupKey, Deferral, Guard, GuardedWrite, IdempotencyToken, IndexCommand, IngestCommand,
    LeaseCheckpoint, OperationChange, Outcome, ReadAuditBatch, ReadCommand, ReadResult, RecordSelection,
    RefusedTransactions, TransactionRefusal, WriteCommandV2, WriteCondition, WriteResult,
};
use crate::compat::FeatureVersion;
use crate::control::access::AccessCommand;
use crate::control::destroy::DiscardedData;
use crate::control::erasure::{ErasureChange, ErasureScope, RegionErasureReport};
use crate::control::lineage::TableProvenance;
use crate::control::retention::{RetentionChange, RetentionKind};
use crate::control::rotation::RotationChange;
use crate::control::table::TableChange;
use crate::control::{ControlCommand, ControlOutcome};
use crate::draft::AuditDraft;
use crate::partitions::{self, MoveAttempt, MoveCommand, MoveOutcome};
use crate::regions::residence::{RegionRole, ResidenceAction, ResidenceCommand, ResidenceOutcome, TenantPresence};
use crate::snapshots::SnapshotCommand;
use crate::state::table_state::IndexPhase;
use identity::Profile;
use identity::access::{AccessGrant, AccessPolicy, AccessRequest, LogKind, WorkflowAction, WorkflowStage};
use identity::strict::{DelegationScope, Proposal, ProposalStage, StrictChange};
use model::bucket::{BucketSettings, LockMode, Versioning};
use model::codec::encode;
use model::register::{EntryContent, EntryKey, Evidence, RegisterChange};
use model::{
    FieldKind, FieldRule, Hlc, MergeRule, NodeId, PartitionId, Quota, RegionId, Stamp, Table, UserId, VersionVector,
};
use serde::Serialize;

fn variant_index<T: Serialize>(value: T) -> u8 {
    encode(&value)[1]
}

fn draft() -> AuditDraft {
    AuditDraft::new(audit::Action::View)
}

fn expired() -> ExpiredRecords {
    let keys = Vec::new();
    let before = Hlc::ZERO;
    ExpiredRecords { tenant: TENANT, table: TABLE, schema_version: 1, keys, before, draft: draft() }
}

#[test]
fn command_variant_indexes_are_stable() {
    let task = String::new();
    let select = RecordSelection::Key("a".into());
    let partition = PartitionId::new(0);
    let commands = [
        Command::Transact(new_transaction(TENANT, "a", WriteCondition::Always, OperationChange::Check)),
        Command::Read(ReadCommand { tenant: TENANT, table: TABLE, select, draft: draft() }),
        Command::Audit(draft()),
        Command::Replicate { from: RegionId::new(1), changes: Vec::new() },
        Command::Acknowledge { region: RegionId::new(1), vectors: [].into() },
        Command::Ingest(IngestCommand { events: Vec::new(), dedup: DedupKey::Off, draft: draft() }),
        Command::AssignLease { task: task.clone(), to: NodeId::new(1) },
        Command::ClaimLease { task, epoch: 1, boot_id: 1 },
        Command::Checkpoint(LeaseCheckpoint::default()),
        Command::Index(IndexCommand::Build { tenant: TENANT, table: TABLE }),
        Command::WriteV2(WriteCommandV2 {
            transaction: new_transaction(TENANT, "a", WriteCondition::Always, OperationChange::Check),
            stock_fields: [].into(),
            evolved: [].into(),
            read_audit: None,
        }),
        Command::ReadAudits(ReadAuditBatch { node: NodeId::new(1), boot_id: 1, first_sequence: 0, drafts: Vec::new() }),
        Command::Copy(CopyCommand {
            tenant: TENANT,
            from: TABLE,
            to: None,
            fields: [].into(),
            evolved: [].into(),
            schema_version: 1,
            draft: draft(),
        }),
        Command::Snapshot(SnapshotCommand::Adopt { partition, positions: [].into() }),
        Command::Purge(PurgeCommand::Events(0)),
        Command::Write(write_command("a", OperationChange::Check)),
        Command::Fence(TENANT, Fence::Tenant),
        handover(RegionId::new(1), Vec::new()),
    ];
    assert_eq!(commands.map(variant_index), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17]);
    let diff = crate::command::DiffCommand { write: write_command("a", OperationChange::Check), dry_run: None };
    assert_eq!(variant_index(Command::Diff(diff)), 22);
    let fences = [Fence::Constraints(TABLE, 1), Fence::Expiry(TABLE, Hlc::ZERO), Fence::Tenant, erasure_fence(1, 0)];
    assert_eq!(fences.map(variant_index), [0, 1, 2, 3]);
    let deferrals =
        [Deferral::Outdated, Deferral::IndexNotReady, Deferral::Expiring, Deferral::StockNeeded(Vec::new())];
    assert_eq!(deferrals.map(variant_index), [0, 1, 2, 3]);
    assert_eq!([DiscardedData::Tenant(TENANT), DiscardedData::Table(TENANT, TABLE)].map(variant_index), [0, 1]);
    let stable = VersionVector::default();
    let before = Hlc::ZERO;
    let records = Vec::new();
    let commands = [
        PurgeCommand::Changes(Vec::new()),
        PurgeCommand::RetainEvents { node: NodeId::new(1), event: 0 },
        PurgeCommand::Events(0),
        PurgeCommand::IdempotencyRows(Vec::new()),
        PurgeCommand::Conflicts(TENANT, Hlc::ZERO),
        PurgeCommand::Versions(Vec::new()),
        PurgeCommand::Tombstones { partition, stable, before, records },
        PurgeCommand::Records(expired()),
        PurgeCommand::Erase(EraseCommand::Tenant(TENANT)),
        PurgeCommand::AuditEntries(0, draft()),
        PurgeCommand::Expire(expired()),
    ];
    assert_eq!(commands.map(variant_index), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    let commands =
        [EraseCommand::DeletedRecords(Vec::new()), EraseCommand::Rows(Vec::new()), EraseCommand::Tenant(TENANT)];
    assert_eq!(commands.map(variant_index), [0, 1, 2]);
}

#[test]
fn variant_indexes_of_enums_inside_commands_are_stable() {
    let request = IdempotencyToken { key: "a".into(), digest: [0; 32] };
    let dedup_keys = [
        DedupKey::Off,
        DedupKey::Positions(String::new(), Vec::new()),
        DedupKey::Identities(Vec::new()),
        DedupKey::Request(request),
    ];
    assert_eq!(dedup_keys.map(variant_index), [0, 1, 2, 3]);
    let changes = [
        OperationChange::Put(Vec::new()),
        OperationChange::Patch { set: Vec::new(), increment: Vec::new() },
        OperationChange::Upsert { set: Vec::new(), increment: Vec::new() },
        OperationChange::Delete,
        OperationChange::Check,
    ];
    assert_eq!(changes.map(variant_index), [0, 1, 2, 3, 4]);
    let conditions = [
        WriteCondition::Always,
        WriteCondition::NoBlindOverwrite,
        WriteCondition::Exists,
        WriteCondition::Absent,
        WriteCondition::AtVersion(Vec::new()),
        WriteCondition::NotAtVersion(Vec::new()),
    ];
    assert_eq!(conditions.map(variant_index), [0, 1, 2, 3, 4, 5]);
    assert_eq!(variant_index(WriteCondition::NewKey), 6);
    let selections = [
        RecordSelection::Key(String::new()),
        RecordSelection::Range { from: String::new(), to: None, after: None, limit: 1 },
    ];
    assert_eq!(selections.map(variant_index), [0, 1]);
    assert_eq!(variant_index(RecordSelection::Masked(Box::new(RecordSelection::Key(String::new())), [].into())), 3);
    assert_eq!(variant_index(RecordSelection::Keys(Vec::new())), 5);
    let order = crate::command::TextOrder { columns: Vec::new(), evolved: [].into(), next: None };
    assert_eq!(variant_index(RecordSelection::Ordered(Box::new(RecordSelection::Keys(Vec::new())), order)), 6);
    let phases = [IndexPhase::Building(String::new()), IndexPhase::Ready, IndexPhase::Dropped];
    assert_eq!(phases.map(variant_index), [0, 1, 2]);
    let changes = [
        TableChange::AddField(String::new(), FieldKind::Text, MergeRule::Lww),
        TableChange::RenameFields(Vec::new()),
        TableChange::RetireField(String::new()),
        TableChange::AddIndex(Vec::new()),
        TableChange::DropIndex(Vec::new()),
        TableChange::SetRule(String::new(), FieldRule::default()),
        TableChange::AddUniqueIndex(Vec::new()),
        TableChange::SetStrong(true),
        TableChange::SetHistory(1),
        TableChange::ChangeField(String::new(), FieldKind::Text, MergeRule::Lww),
        TableChange::SetCombineReads(true),
    ];
    assert_eq!(changes.map(variant_index), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    assert_eq!([FeatureVersion::First, FeatureVersion::Second, FeatureVersion::Third].map(variant_index), [0, 1, 2]);
}

#[test]
fn outcome_variant_indexes_are_stable() {
    let vector = VersionVector::default();
    let result = WriteResult { stamp: Stamp::default(), vector, operations: Vec::new(), replayed: false };
    let outcomes = [
        Outcome::Written(result.clone()),
        Outcome::Refused(TransactionRefusal::TooLarge),
        Outcome::Records(ReadResult::default()),
        Outcome::Done,
        Outcome::Malformed,
        Outcome::Applied { count: 1, refused: None },
        Outcome::Fenced,
        Outcome::PartlyApplied(RefusedTransactions::default()),
        Outcome::ReadLimitReached,
        Outcome::WrittenWithRecords(result.clone(), Vec::new()),
        Outcome::Deferred(Deferral::IndexNotReady),
        Outcome::FenceRaised(VersionVector::new()),
        Outcome::HandedOver(VersionVector::new(), true),
    ];
    assert_eq!(outcomes.map(variant_index), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
    assert_eq!(variant_index(Outcome::WrittenWithDiff(result, Vec::new())), 16);
    let refusals = [
        TransactionRefusal::NotFound(0),
        TransactionRefusal::PreconditionRequired(0),
        TransactionRefusal::PreconditionFailed(0),
        TransactionRefusal::IdempotencyReuse,
        TransactionRefusal::TooLarge,
        TransactionRefusal::OutOfRange(0, NAME),
        TransactionRefusal::RecordsTooLarge,
        TransactionRefusal::NotUnique(0, 0),
        TransactionRefusal::BelowZero(0, NAME),
        TransactionRefusal::HiddenFieldRequired(0),
    ];
    assert_eq!(refusals.map(variant_index), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    assert_eq!(
        [TransactionRefusal::FilterMismatch(0), TransactionRefusal::FieldRequired(0, NAME)].map(variant_index),
        [10, 11]
    );
}

/// Leaves out the first variants, which would show in the numbers of the others.
#[test]
fn control_command_and_outcome_variant_indexes_are_stable() {
    let name = String::new();
    let region = RegionId::new(1);
    let access_command = AccessCommand {
        tenant: TENANT,
        id: None,
        request: None,
        act: WorkflowAction::Request,
        actor: UserId::new(1),
        is_manager: false,
        reviewed_hash: None,
        reason: None,
    };
    let commands = [
        ControlCommand::CreateTenant {
            name: name.clone(),
            allowed_regions: Vec::new(),
            continuity_class: 0,
            draft: draft(),
        },
        ControlCommand::CreateTable { tenant: TENANT, name: name.clone(), fields: Vec::new(), draft: draft() },
        ControlCommand::CreateUser { account: account(&[]), draft: draft() },
        ControlCommand::UpdateUser { account: account(&[]), draft: draft() },
        ControlCommand::Audit(draft()),
        ControlCommand::StartIncarnation { region, configured: 0, draft: draft() },
        ControlCommand::ChangeTable { tenant: TENANT, table: TABLE, version: 1, changes: Vec::new(), draft: draft() },
        ControlCommand::CreateTableFromChanges {
            tenant: TENANT,
            name: name.clone(),
            changes: Vec::new(),
            draft: draft(),
        },
        ControlCommand::DropTable { tenant: TENANT, table: TABLE, draft: draft() },
        ControlCommand::RestoreTable { tenant: TENANT, name: name.clone(), draft: draft() },
        ControlCommand::SetQuota { tenant: TENANT, quota: Quota::default(), draft: draft() },
        ControlCommand::CopyTable { tenant: TENANT, from: TABLE, name: name.clone(), draft: draft() },
        ControlCommand::FinishCopy { tenant: TENANT, table: TABLE, draft: draft() },
        ControlCommand::ChangeRetention { changes: Vec::new(), draft: draft() },
        ControlCommand::Erase { change: ErasureChange::Tenant(TENANT), draft: draft() },
        ControlCommand::TruncateAuditLog { before: 0, draft: draft() },
        ControlCommand::UpsertUser { account: account(&[]), profile: Profile::default(), draft: draft() },
        ControlCommand::SetAccessPolicy { tenant: TENANT, policy: AccessPolicy::default(), draft: draft() },
        ControlCommand::SignLog { tenant: TENANT, kind: LogKind::FailedLogins, region, until_ms: 0, draft: draft() },
        ControlCommand::Access { access_command, draft: draft() },
        ControlCommand::RotateKeys { change: RotationChange::Start { destroys: true }, draft: draft() },
        ControlCommand::Destroy { target: DiscardedData::Tenant(TENANT), draft: draft() },
    ];
    assert_eq!(
        commands.map(variant_index),
        [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22]
    );
    assert_eq!(LogKind::ALL.map(variant_index), [0, 1]);
    let request = || AccessRequest { group: String::new(), purpose: String::new(), why: String::new(), until_ms: 0 };
    let acts = [
        WorkflowAction::Request,
        WorkflowAction::Take,
        WorkflowAction::Edit(request()),
        WorkflowAction::Approve,
        WorkflowAction::Grant,
        WorkflowAction::Refuse,
        WorkflowAction::Revoke,
        WorkflowAction::Keep,
    ];
    assert_eq!(acts.map(variant_index), [0, 1, 2, 3, 4, 5, 6, 7]);
    let stages = [
        WorkflowStage::Submitted,
        WorkflowStage::Signed,
        WorkflowStage::Approved,
        WorkflowStage::Granted(0),
        WorkflowStage::Refused,
        WorkflowStage::Withdrawn,
        WorkflowStage::Revoked(0),
        WorkflowStage::Draft,
        WorkflowStage::Suspended(0),
    ];
    assert_eq!(stages.map(variant_index), [0, 1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(RetentionKind::ALL.map(variant_index), [0, 1, 2, 3, 4, 5, 6, 7]);
    let changes = [
        ErasureChange::Tenant(TENANT),
        ErasureChange::Undelete(TENANT),
        ErasureChange::Records(TENANT, [].into()),
        ErasureChange::Deleted(1, VersionVector::default()),
        ErasureChange::AuditValuesRemoved(1, Vec::new(), true),
        ErasureChange::Erased(1, region, RegionErasureReport::default()),
        ErasureChange::Fenced(1, region, VersionVector::default()),
    ];
    assert_eq!(changes.map(variant_index), [0, 1, 2, 3, 4, 5, 6]);
    assert_eq!([ErasureScope::Tenant, ErasureScope::Records([].into())].map(variant_index), [0, 1]);
    let changes = [
        RetentionChange::Period(RetentionKind::Changes, 1),
        RetentionChange::Table(TENANT, TABLE, None),
        RetentionChange::Hold(TENANT, None),
    ];
    assert_eq!(changes.map(variant_index), [0, 1, 2]);
    let outcomes = [
        ControlOutcome::Table(Table { id: TABLE, name, fields: Vec::new(), version: 1 }),
        ControlOutcome::User(UserId::new(1)),
        ControlOutcome::Done,
        ControlOutcome::Exists,
        ControlOutcome::Missing,
        ControlOutcome::Invalid(String::new()),
        ControlOutcome::Incarnation(1),
        ControlOutcome::Erasure(1),
        ControlOutcome::Access(Box::new(AccessGrant::new(1, TENANT, UserId::new(1), request()))),
        ControlOutcome::Rotation(1),
    ];
    assert_eq!(outcomes.map(variant_index), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
}

#[test]
fn enum_tags_of_restore_and_strict_mode_commands_are_stable() {
    let by = UserId::new(1);
    let source = TableProvenance { table: TABLE, point_in_time_ms: 0, is_restored: true };
    let commands = [
        ControlCommand::CreateRestoredTable {
            tenant: TENANT,
            name: String::new(),
            changes: Vec::new(),
            source,
            draft: draft(),
        },
        ControlCommand::SwapTables { tenant: TENANT, tables: [TABLE; 2], draft: draft() },
        ControlCommand::Strict { tenant: TENANT, change: StrictChange::Enable, draft: draft() },
        ControlCommand::DecideProposal { proposal: 1, actor: by, is_approved: true, draft: draft() },
    ];
    assert_eq!(commands.map(variant_index), [23, 24, 25, 26]);
    let proposal = Proposal {
        signers: None,
        id: 1,
        tenant: TENANT,
        author: by,
        effects: Vec::new(),
        document: String::new(),
        digest: [0; 32],
        created_ms: 0,
        stage: ProposalStage::Waiting,
        decided_by: None,
    };
    let outcomes = [ControlOutcome::Forbidden(String::new()), ControlOutcome::Proposed(Box::new(proposal))];
    assert_eq!(outcomes.map(variant_index), [11, 12]);
    let changes = [StrictChange::Enable, StrictChange::Disable, StrictChange::Delegate(DelegationScope::Accounts, 1)];
    assert_eq!(changes.map(variant_index), [0, 1, 2]);
    assert_eq!([DelegationScope::Accounts, DelegationScope::Values].map(variant_index), [0, 1]);
    let stages = [ProposalStage::Waiting, ProposalStage::Approved, ProposalStage::Refused, ProposalStage::Done];
    assert_eq!(stages.map(variant_index), [0, 1, 2, 3]);
}

#[test]
fn enum_tags_of_compliance_register_commands_are_stable() {
    let commands = [
        ControlCommand::Register { tenant: TENANT, changes: Vec::new(), draft: draft() },
        ControlCommand::CreateProbeTenant { draft: draft() },
    ];
    assert_eq!(commands.map(variant_index), [27, 28]);
    let changes = [
        RegisterChange::Put(EntryContent::default()),
        RegisterChange::Close(EntryKey::default()),
        RegisterChange::Attest(EntryKey::default(), Evidence::default()),
        RegisterChange::Acknowledge(EntryKey::default(), 1, UserId::new(1)),
    ];
    assert_eq!(changes.map(variant_index), [0, 1, 2, 3]);
}

/// Leaves out the variants with private parts, which would show in the numbers of the others.
#[test]
fn partition_and_tenant_move_variant_indexes_are_stable() {
    let partition = PartitionId::new(0);
    let from = model::GroupId::new(0);
    let to = model::GroupId::new(1);
    let attempt = MoveAttempt { partition, from, to, generation: 1, number: 1 };
    let residence = ResidenceCommand { tenant: TENANT, epoch: 1, action: ResidenceAction::StartFill };
    assert_eq!([Command::Move(MoveCommand::Seal(attempt)), Command::Residence(residence)].map(variant_index), [18, 19]);
    let outcomes = [Outcome::Moved, Outcome::Move(MoveOutcome::Done), Outcome::Residence(ResidenceOutcome::Ignored)];
    assert_eq!(outcomes.map(variant_index), [13, 14, 15]);
    let commands = [
        MoveCommand::Start { partition, from, generation: 0, epoch: 1 },
        MoveCommand::Import { attempt, sequence: 0, bytes: bytes::Bytes::new(), is_last: true },
        MoveCommand::Seal(attempt),
        MoveCommand::Abort(attempt),
        MoveCommand::Unseal(attempt),
        MoveCommand::Release(attempt),
        MoveCommand::Route { partition, group: to, generation: 1 },
        MoveCommand::Resume { partition, from: to, generation: 1, epoch: 1 },
    ];
    assert_eq!(commands.map(variant_index), [0, 1, 2, 4, 5, 6, 7, 8]);
    let outcomes = [
        MoveOutcome::Done,
        MoveOutcome::Started(attempt),
        MoveOutcome::Imported(0),
        MoveOutcome::Opened,
        MoveOutcome::Aborted,
        MoveOutcome::Refused,
        MoveOutcome::HashMismatch,
    ];
    assert_eq!(outcomes.map(variant_index), [0, 1, 2, 3, 4, 5, 6]);
    assert_eq!(
        [
            partitions::OwnershipStage::Gone,
            partitions::OwnershipStage::Open,
            partitions::OwnershipStage::Sealed(attempt)
        ]
        .map(variant_index),
        [0, 2, 3]
    );
    let actions = [
        ResidenceAction::StartFill,
        ResidenceAction::Confirm(VersionVector::new()),
        ResidenceAction::RaiseBarrier { is_leaving: true },
        ResidenceAction::Open,
        ResidenceAction::Erase,
    ];
    assert_eq!(actions.map(variant_index), [0, 2, 3, 4, 5]);
    let roles = [
        RegionRole::Assumed,
        RegionRole::Serving,
        RegionRole::Closed,
        RegionRole::Erasing(Vec::new()),
        RegionRole::Withholding(Vec::new()),
        RegionRole::Left,
    ];
    assert_eq!(roles.map(variant_index), [0, 2, 3, 4, 5, 6]);
    assert_eq!(
        [ResidenceOutcome::Ignored, ResidenceOutcome::Done(TenantPresence::default())].map(variant_index),
        [0, 1]
    );
    let commands = [
        ControlCommand::Topology { update: Box::new(model::Topology::default().into()), draft: draft() },
        ControlCommand::CreateDrillTenant { draft: draft() },
        ControlCommand::PurgeGrants { tenant: TENANT, draft: draft() },
        ControlCommand::IfMatch {
            object: crate::control::etag::TaggedObject::Quota(TENANT),
            tag: None,
            command: Box::new(ControlCommand::Audit(draft())),
            draft: draft(),
        },
    ];
    assert_eq!(commands.map(variant_index), [29, 31, 38, 39]);
}

#[test]
fn enum_tags_of_guarded_writes_and_erasures_are_stable() {
    let guards = [
        Guard::KeyUnused(String::new()),
        Guard::AtVersion(String::new(), Stamp::default()),
        Guard::FirstInIndex { index: 0, from: Vec::new(), to: Vec::new(), key: None },
        Guard::BeforeDeadline(0),
    ];
    assert_eq!(guards.map(variant_index), [0, 1, 2, 3]);
    let guards = Vec::new();
    let ops = Vec::new();
    let drafts = Vec::new();
    let guarded = GuardedWrite { tenant: TENANT, table: TABLE, residence: None, guards, ops, drafts };
    assert_eq!(variant_index(Command::Guarded(guarded)), 20);
    assert_eq!(variant_index(TableChange::SetBucket(BucketSettings::default())), 11);
    assert_eq!(variant_index(TableChange::SetExpiry(None)), 12);
    let changes = [ErasureChange::Restart(1), ErasureChange::Recordings(TENANT, [].into(), Default::default())];
    assert_eq!(changes.map(variant_index), [7, 8]);
    let with_follow_up = ErasureChange::WithFollowUp(TENANT, [].into(), None, Default::default());
    assert_eq!([with_follow_up, ErasureChange::Verified(1, None, Default::default())].map(variant_index), [9, 10]);
    assert_eq!([Versioning::Off, Versioning::Enabled, Versioning::Suspended].map(variant_index), [0, 1, 2]);
    assert_eq!([LockMode::Governance, LockMode::Compliance].map(variant_index), [0, 1]);
}
