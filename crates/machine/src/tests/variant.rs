//! Pins the numbers of enum variants that are stored or sent. Reordering variants would change the meaning of stored
//! data.

use super::fence::erasure;
use super::stock::{handover, write};
use super::{NAME, TABLE, TENANT, account, transact};
use crate::command::remove::{EraseCommand, Expired, Fence, PurgeCommand};
use crate::command::{
    Command, Condition, CopyCommand, DedupKey, Deferral, Exact, Found, Guard, Guarded, Idempotency, IndexCommand,
    Ingest, OperationChange, Outcome, Read, ReadAudits, Refusal, Refused, Report, Select, Written,
};
use crate::compat::Edition;
use crate::control::access::AccessOrder;
use crate::control::destroy::Discarded;
use crate::control::erasure::{Erased, ErasureChange, Subject};
use crate::control::retention::{Kept, RetentionChange};
use crate::control::rotation::RotationChange;
use crate::control::source::Source;
use crate::control::table::TableChange;
use crate::control::{ControlCommand, ControlOutcome};
use crate::draft::AuditDraft;
use crate::partitions::{self, Move, MoveCommand, MoveOutcome};
use crate::regions::residence::{Action, Presence, ResidenceCommand, ResidenceOutcome, Role};
use crate::snapshots::SnapshotCommand;
use crate::state::derived::Phase;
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

fn number<T: Serialize>(value: T) -> u8 {
    encode(&value)[1]
}

fn draft() -> AuditDraft {
    AuditDraft::new(audit::Action::View)
}

fn expired() -> Expired {
    let keys = Vec::new();
    let before = Hlc::ZERO;
    Expired { tenant: TENANT, table: TABLE, schema_version: 1, keys, before, draft: draft() }
}

#[test]
fn commands_keep_their_numbers() {
    let task = String::new();
    let select = Select::Key("a".into());
    let partition = PartitionId::new(0);
    let commands = [
        Command::Transact(transact(TENANT, "a", Condition::Nothing, OperationChange::Check)),
        Command::Read(Read { tenant: TENANT, table: TABLE, select, draft: draft() }),
        Command::Audit(draft()),
        Command::Foreign { from: RegionId::new(1), changes: Vec::new() },
        Command::Progress { region: RegionId::new(1), vectors: [].into() },
        Command::Ingest(Ingest { events: Vec::new(), dedup: DedupKey::Off, draft: draft() }),
        Command::Assign { task: task.clone(), to: NodeId::new(1) },
        Command::Claim { task, epoch: 1, boot_id: 1 },
        Command::Report(Report::default()),
        Command::Index(IndexCommand::Build { tenant: TENANT, table: TABLE }),
        Command::Exact(Exact {
            transact: transact(TENANT, "a", Condition::Nothing, OperationChange::Check),
            floors: [].into(),
            evolved: [].into(),
            view: None,
        }),
        Command::ReadAudits(ReadAudits { node: NodeId::new(1), boot_id: 1, first: 0, drafts: Vec::new() }),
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
        Command::Write(write("a", OperationChange::Check)),
        Command::Fence(TENANT, Fence::Tenant),
        handover(RegionId::new(1), Vec::new()),
    ];
    assert_eq!(commands.map(number), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17]);
    let compare = crate::command::Compare { write: write("a", OperationChange::Check), dry_run: None };
    assert_eq!(number(Command::Compare(compare)), 22);
    let fences = [Fence::Constraints(TABLE, 1), Fence::Expiry(TABLE, Hlc::ZERO), Fence::Tenant, erasure(1, 0)];
    assert_eq!(fences.map(number), [0, 1, 2, 3]);
    let deferrals = [Deferral::Outdated, Deferral::Index, Deferral::Expiring, Deferral::Stock(Vec::new())];
    assert_eq!(deferrals.map(number), [0, 1, 2, 3]);
    assert_eq!([Discarded::Tenant(TENANT), Discarded::Table(TENANT, TABLE)].map(number), [0, 1]);
    let stable = VersionVector::default();
    let before = Hlc::ZERO;
    let records = Vec::new();
    let commands = [
        PurgeCommand::Changes(Vec::new()),
        PurgeCommand::Needs { node: NodeId::new(1), event: 0 },
        PurgeCommand::Events(0),
        PurgeCommand::Requests(Vec::new()),
        PurgeCommand::Conflicts(TENANT, Hlc::ZERO),
        PurgeCommand::Versions(Vec::new()),
        PurgeCommand::Deletions { partition, stable, before, records },
        PurgeCommand::Records(expired()),
        PurgeCommand::Erase(EraseCommand::Tenant(TENANT)),
        PurgeCommand::Entries(0, draft()),
        PurgeCommand::Expire(expired()),
    ];
    assert_eq!(commands.map(number), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    let commands = [EraseCommand::Remains(Vec::new()), EraseCommand::Rows(Vec::new()), EraseCommand::Tenant(TENANT)];
    assert_eq!(commands.map(number), [0, 1, 2]);
}

#[test]
fn parts_of_commands_keep_their_numbers() {
    let request = Idempotency { key: "a".into(), digest: [0; 32] };
    let doors = [
        DedupKey::Off,
        DedupKey::Positions(String::new(), Vec::new()),
        DedupKey::Identities(Vec::new()),
        DedupKey::Request(request),
    ];
    assert_eq!(doors.map(number), [0, 1, 2, 3]);
    let changes = [
        OperationChange::Put(Vec::new()),
        OperationChange::Patch { set: Vec::new(), increment: Vec::new() },
        OperationChange::Upsert { set: Vec::new(), increment: Vec::new() },
        OperationChange::Delete,
        OperationChange::Check,
    ];
    assert_eq!(changes.map(number), [0, 1, 2, 3, 4]);
    let conditions = [
        Condition::Nothing,
        Condition::BeAbsentOrStated,
        Condition::Exist,
        Condition::BeAbsent,
        Condition::BeAt(Vec::new()),
        Condition::NotBeAt(Vec::new()),
    ];
    assert_eq!(conditions.map(number), [0, 1, 2, 3, 4, 5]);
    assert_eq!(number(Condition::NewKey), 6);
    let selects = [Select::Key(String::new()), Select::Range { from: String::new(), to: None, after: None, limit: 1 }];
    assert_eq!(selects.map(number), [0, 1]);
    assert_eq!(number(Select::Masked(Box::new(Select::Key(String::new())), [].into())), 3);
    assert_eq!(number(Select::Keys(Vec::new())), 5);
    let order = crate::command::TextOrder { columns: Vec::new(), evolved: [].into(), next: None };
    assert_eq!(number(Select::Ordered(Box::new(Select::Keys(Vec::new())), order)), 6);
    let phases = [Phase::Building(String::new()), Phase::Ready, Phase::Dropped];
    assert_eq!(phases.map(number), [0, 1, 2]);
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
    assert_eq!(changes.map(number), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
    assert_eq!([Edition::First, Edition::Second, Edition::Third].map(number), [0, 1, 2]);
}

#[test]
fn outcomes_keep_their_numbers() {
    let vector = VersionVector::default();
    let written = Written { stamp: Stamp::default(), vector, operations: Vec::new(), replayed: false };
    let outcomes = [
        Outcome::Written(written.clone()),
        Outcome::Refused(Refusal::TooLarge),
        Outcome::Records(Found::default()),
        Outcome::Noted,
        Outcome::Malformed,
        Outcome::Taken { applied: 1, refused: None },
        Outcome::Fenced,
        Outcome::Partly(Refused::default()),
        Outcome::Crowded,
        Outcome::WrittenAs(written.clone(), Vec::new()),
        Outcome::Deferred(Deferral::Index),
        Outcome::Reached(VersionVector::new()),
        Outcome::Handed(VersionVector::new(), true),
    ];
    assert_eq!(outcomes.map(number), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12]);
    assert_eq!(number(Outcome::Compared(written, Vec::new())), 16);
    let refusals = [
        Refusal::NotFound(0),
        Refusal::PreconditionRequired(0),
        Refusal::PreconditionFailed(0),
        Refusal::IdempotencyReuse,
        Refusal::TooLarge,
        Refusal::OutOfRange(0, NAME),
        Refusal::RecordsTooLarge,
        Refusal::NotUnique(0, 0),
        Refusal::BelowZero(0, NAME),
        Refusal::Incomplete(0),
    ];
    assert_eq!(refusals.map(number), [0, 1, 2, 3, 4, 5, 6, 7, 8, 9]);
    assert_eq!([Refusal::Unmatched(0), Refusal::Required(0, NAME)].map(number), [10, 11]);
}

/// Leaves out the first variants, which would show in the numbers of the others.
#[test]
fn commands_to_the_control_plane_and_their_outcomes_keep_their_numbers() {
    let name = String::new();
    let region = RegionId::new(1);
    let order = AccessOrder {
        tenant: TENANT,
        id: None,
        request: None,
        act: WorkflowAction::Request,
        by: UserId::new(1),
        is_manager: false,
        seen: None,
        why: None,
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
        ControlCommand::BeginAnew { region, described: 0, draft: draft() },
        ControlCommand::ChangeTable { tenant: TENANT, table: TABLE, version: 1, changes: Vec::new(), draft: draft() },
        ControlCommand::MakeTable { tenant: TENANT, name: name.clone(), changes: Vec::new(), draft: draft() },
        ControlCommand::DropTable { tenant: TENANT, table: TABLE, draft: draft() },
        ControlCommand::RestoreTable { tenant: TENANT, name: name.clone(), draft: draft() },
        ControlCommand::SetQuota { tenant: TENANT, quota: Quota::default(), draft: draft() },
        ControlCommand::CopyTable { tenant: TENANT, from: TABLE, name: name.clone(), draft: draft() },
        ControlCommand::FinishCopy { tenant: TENANT, table: TABLE, draft: draft() },
        ControlCommand::Retain { changes: Vec::new(), draft: draft() },
        ControlCommand::Erase { change: ErasureChange::Tenant(TENANT), draft: draft() },
        ControlCommand::Truncate { before: 0, draft: draft() },
        ControlCommand::KeepUser { account: account(&[]), profile: Profile::default(), draft: draft() },
        ControlCommand::SetConcept { tenant: TENANT, concept: AccessPolicy::default(), draft: draft() },
        ControlCommand::SignLog { tenant: TENANT, kind: LogKind::FailedLogins, region, until_ms: 0, draft: draft() },
        ControlCommand::Access { order, draft: draft() },
        ControlCommand::Rotate { change: RotationChange::Begin { destroys: true }, draft: draft() },
        ControlCommand::Destroy { data: Discarded::Tenant(TENANT), draft: draft() },
    ];
    assert_eq!(commands.map(number), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22]);
    assert_eq!(LogKind::ALL.map(number), [0, 1]);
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
    assert_eq!(acts.map(number), [0, 1, 2, 3, 4, 5, 6, 7]);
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
    assert_eq!(stages.map(number), [0, 1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(Kept::ALL.map(number), [0, 1, 2, 3, 4, 5, 6, 7]);
    let changes = [
        ErasureChange::Tenant(TENANT),
        ErasureChange::TakeBack(TENANT),
        ErasureChange::Records(TENANT, [].into()),
        ErasureChange::Deleted(1, VersionVector::default()),
        ErasureChange::Values(1, Vec::new(), true),
        ErasureChange::Erased(1, region, Erased::default()),
        ErasureChange::Fenced(1, region, VersionVector::default()),
    ];
    assert_eq!(changes.map(number), [0, 1, 2, 3, 4, 5, 6]);
    assert_eq!([Subject::Tenant, Subject::Records([].into())].map(number), [0, 1]);
    let changes = [
        RetentionChange::Time(Kept::Changes, 1),
        RetentionChange::Table(TENANT, TABLE, None),
        RetentionChange::Hold(TENANT, None),
    ];
    assert_eq!(changes.map(number), [0, 1, 2]);
    let outcomes = [
        ControlOutcome::Table(Table { id: TABLE, name, fields: Vec::new(), version: 1 }),
        ControlOutcome::User(UserId::new(1)),
        ControlOutcome::Noted,
        ControlOutcome::Exists,
        ControlOutcome::Missing,
        ControlOutcome::Invalid(String::new()),
        ControlOutcome::Incarnation(1),
        ControlOutcome::Erasure(1),
        ControlOutcome::Access(Box::new(AccessGrant::new(1, TENANT, UserId::new(1), request()))),
        ControlOutcome::Rotation(1),
    ];
    assert_eq!(outcomes.map(number), [1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
}

#[test]
fn variants_of_restores_and_of_strict_mode_keep_their_numbers() {
    let by = UserId::new(1);
    let source = Source { table: TABLE, moment_ms: 0, is_restored: true };
    let commands = [
        ControlCommand::MakeRestored {
            tenant: TENANT,
            name: String::new(),
            changes: Vec::new(),
            source,
            draft: draft(),
        },
        ControlCommand::SwapTables { tenant: TENANT, tables: [TABLE; 2], draft: draft() },
        ControlCommand::Strict { tenant: TENANT, change: StrictChange::Enable, draft: draft() },
        ControlCommand::Decide { proposal: 1, by, is_approved: true, draft: draft() },
    ];
    assert_eq!(commands.map(number), [23, 24, 25, 26]);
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
    assert_eq!(outcomes.map(number), [11, 12]);
    let changes = [StrictChange::Enable, StrictChange::Disable, StrictChange::Delegate(DelegationScope::Accounts, 1)];
    assert_eq!(changes.map(number), [0, 1, 2]);
    assert_eq!([DelegationScope::Accounts, DelegationScope::Values].map(number), [0, 1]);
    let stages = [ProposalStage::Waiting, ProposalStage::Approved, ProposalStage::Refused, ProposalStage::Done];
    assert_eq!(stages.map(number), [0, 1, 2, 3]);
}

#[test]
fn variants_of_registers_keep_their_numbers() {
    let commands = [
        ControlCommand::Register { tenant: TENANT, changes: Vec::new(), draft: draft() },
        ControlCommand::CreateProbeTenant { draft: draft() },
    ];
    assert_eq!(commands.map(number), [27, 28]);
    let changes = [
        RegisterChange::Put(EntryContent::default()),
        RegisterChange::Close(EntryKey::default()),
        RegisterChange::Attest(EntryKey::default(), Evidence::default()),
        RegisterChange::Acknowledge(EntryKey::default(), 1, UserId::new(1)),
    ];
    assert_eq!(changes.map(number), [0, 1, 2, 3]);
}

/// Leaves out the variants with private parts, which would show in the numbers of the others.
#[test]
fn variants_of_moves_keep_their_numbers() {
    let partition = PartitionId::new(0);
    let from = model::GroupId::new(0);
    let to = model::GroupId::new(1);
    let attempt = Move { partition, from, to, generation: 1, number: 1 };
    let residence = ResidenceCommand { tenant: TENANT, epoch: 1, action: Action::Begin };
    assert_eq!([Command::Move(MoveCommand::Seal(attempt)), Command::Residence(residence)].map(number), [18, 19]);
    let outcomes = [Outcome::Moved, Outcome::Move(MoveOutcome::Done), Outcome::Residence(ResidenceOutcome::Ignored)];
    assert_eq!(outcomes.map(number), [13, 14, 15]);
    let commands = [
        MoveCommand::Begin { partition, from, generation: 0, epoch: 1 },
        MoveCommand::Import { attempt, sequence: 0, bytes: bytes::Bytes::new(), is_last: true },
        MoveCommand::Seal(attempt),
        MoveCommand::Abort(attempt),
        MoveCommand::Unseal(attempt),
        MoveCommand::Release(attempt),
        MoveCommand::Route { partition, group: to, generation: 1 },
        MoveCommand::Resume { partition, from: to, generation: 1, epoch: 1 },
    ];
    assert_eq!(commands.map(number), [0, 1, 2, 4, 5, 6, 7, 8]);
    let outcomes = [
        MoveOutcome::Done,
        MoveOutcome::Begun(attempt),
        MoveOutcome::Imported(0),
        MoveOutcome::Opened,
        MoveOutcome::Aborted,
        MoveOutcome::Refused,
        MoveOutcome::Differs,
    ];
    assert_eq!(outcomes.map(number), [0, 1, 2, 3, 4, 5, 6]);
    assert_eq!(
        [partitions::Stage::Gone, partitions::Stage::Open, partitions::Stage::Sealed(attempt)].map(number),
        [0, 2, 3]
    );
    let actions = [
        Action::Begin,
        Action::Confirm(VersionVector::new()),
        Action::Bar { leaves: true },
        Action::Open,
        Action::Erase,
    ];
    assert_eq!(actions.map(number), [0, 2, 3, 4, 5]);
    let roles = [
        Role::Assumed,
        Role::Serving,
        Role::Closed,
        Role::Erasing(Vec::new()),
        Role::Withholding(Vec::new()),
        Role::Left,
    ];
    assert_eq!(roles.map(number), [0, 2, 3, 4, 5, 6]);
    assert_eq!([ResidenceOutcome::Ignored, ResidenceOutcome::Done(Presence::default())].map(number), [0, 1]);
    let commands = [
        ControlCommand::Topology { update: Box::new(model::Topology::default().into()), draft: draft() },
        ControlCommand::CreateDrillTenant { draft: draft() },
        ControlCommand::PurgeAccesses { tenant: TENANT, draft: draft() },
        ControlCommand::IfMatch {
            object: crate::control::tag::Tagged::Quota(TENANT),
            tag: None,
            command: Box::new(ControlCommand::Audit(draft())),
            draft: draft(),
        },
    ];
    assert_eq!(commands.map(number), [29, 31, 38, 39]);
}

#[test]
fn variants_of_recordings_keep_their_numbers() {
    let guards = [
        Guard::Unused(String::new()),
        Guard::At(String::new(), Stamp::default()),
        Guard::First { index: 0, from: Vec::new(), to: Vec::new(), key: None },
        Guard::Before(0),
    ];
    assert_eq!(guards.map(number), [0, 1, 2, 3]);
    let guards = Vec::new();
    let ops = Vec::new();
    let drafts = Vec::new();
    let guarded = Guarded { tenant: TENANT, table: TABLE, residence: None, guards, ops, drafts };
    assert_eq!(number(Command::Guarded(guarded)), 20);
    assert_eq!(number(TableChange::SetBucket(BucketSettings::default())), 11);
    assert_eq!(number(TableChange::SetExpiry(None)), 12);
    let changes = [ErasureChange::Again(1), ErasureChange::Recordings(TENANT, [].into(), Default::default())];
    assert_eq!(changes.map(number), [7, 8]);
    let followed = ErasureChange::Followed(TENANT, [].into(), None, Default::default());
    assert_eq!([followed, ErasureChange::Verified(1, None, Default::default())].map(number), [9, 10]);
    assert_eq!([Versioning::Off, Versioning::Enabled, Versioning::Suspended].map(number), [0, 1, 2]);
    assert_eq!([LockMode::Governance, LockMode::Compliance].map(number), [0, 1]);
}
