//! A tenant that is deleted while regions which have not heard of it go on writing. In the end nothing of it may be left.

use crate::check::{Findings, rows};
use crate::random::Random;
use crate::setup::REGIONS;
use crate::world::{Seats, World};
use machine::command::{Command, Condition, OperationChange, RecordOperation, Transact};
use machine::control::erasure::ErasureChange;
use machine::control::table::TableChange;
use machine::control::{ControlCommand, ControlOutcome};
use machine::draft::AuditDraft;
use machine::keys;
use model::{FieldId, FieldKind, Merge, RegionId, TableId, TenantId, Value};
use node::Node;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The name of the tenant.
pub const NAME: &str = "initech";
/// The time in which a deleted tenant can be taken back.
pub const TAKEN_BACK_MS: u64 = 6_000;
/// The time in which nodes that have not heard of the deletion go on writing. It ends well before the other one.
const UNHEARD: Duration = Duration::from_secs(2);
/// The time that a command may take.
const WITHIN: Duration = Duration::from_secs(2);
const TABLE: TableId = TableId::new(1);
const NOTE: FieldId = FieldId::new(1);
/// The name of the field, which no other table has.
const FIELD: &str = "farewell";
const COUNT: FieldId = FieldId::new(2);
/// The number of records that are written one by one.
const RECORDS: u64 = 8;
/// The number of records in a large transaction: enough for their audit log entries to be stored as chunks.
const MANY: u64 = 20;

/// Creates the tenant, with a table that has an index and keeps versions.
pub async fn create(node: &Node) -> anyhow::Result<()> {
    let command = ControlCommand::CreateTenant {
        name: NAME.into(),
        allowed_regions: (1..=REGIONS.len() as u16).map(RegionId::new).collect(),
        continuity_class: 3,
        draft: AuditDraft::new(audit::Action::TenantCreate),
    };
    let ControlOutcome::Tenant(tenant) = node.propose_control(&command).await? else { anyhow::bail!("no tenant") };
    let changes = vec![
        TableChange::AddField(FIELD.into(), FieldKind::Text, Merge::Lww),
        TableChange::AddField("n".into(), FieldKind::Int, Merge::Counter),
        TableChange::AddIndex(vec![FIELD.into()]),
        TableChange::SetHistory(1),
    ];
    let draft = AuditDraft::new(audit::Action::TableCreate);
    let command = ControlCommand::MakeTable { tenant: tenant.id, name: "notes".into(), changes, draft };
    let ControlOutcome::Table(_) = node.propose_control(&command).await? else { anyhow::bail!("no table") };
    Ok(())
}

/// Writes to the tenant in all regions, deletes it, and writes on for a while.
pub async fn live_and_leave(seats: Seats, mut random: Random) {
    let (leaves, mut left) = (Instant::now() + random.millis(500, 6_000), None);
    while left.is_none_or(|at: Instant| at.elapsed() < UNHEARD) {
        tokio::time::sleep(random.millis(10, 200)).await;
        let nodes: Vec<Arc<Node>> = seats.lock().values().map(|seat| Arc::clone(&seat.core)).collect();
        let Some(node) = nodes.get(random.below(nodes.len().max(1) as u64) as usize) else { continue };
        let Some(tenant) = node.control().tenant_ids.get(NAME).copied() else { continue };
        if left.is_none() && Instant::now() >= leaves {
            let draft = AuditDraft::new(audit::Action::TenantDelete);
            let command = ControlCommand::Erase { change: ErasureChange::Tenant(tenant), draft };
            let done = timeout(WITHIN, node.propose_control(&command)).await;
            // It is missing if an earlier attempt succeeded without an answer.
            if matches!(done, Ok(Ok(ControlOutcome::Erasure(_) | ControlOutcome::Missing))) {
                left = Some(Instant::now());
            }
        } else if !node.control().is_deleted(tenant) {
            let command = Command::Transact(write(tenant, &mut random));
            let _ = timeout(WITHIN, node.propose(node.cluster.group(tenant), &command)).await;
        }
    }
}

fn write(tenant: TenantId, random: &mut Random) -> Transact {
    let first = random.below(RECORDS);
    let numbers = if first == 0 { 0..MANY } else { first..first + 1 };
    let operations = numbers.map(|number| operation(format!("k{number}"), random)).collect();
    let draft = AuditDraft { tenant: Some(NAME.into()), ..AuditDraft::new(audit::Action::RecordPatch) };
    Transact { tenant, schema_version: 1, operations, idempotency: None, draft, trace: None }
}

fn operation(key: String, random: &mut Random) -> RecordOperation {
    let note = random.below(1_000).to_string();
    let change = match random.below(4) {
        0 => OperationChange::Delete,
        _ => OperationChange::Upsert { set: vec![(NOTE, Merge::Lww, Value::Text(note))], increment: vec![(COUNT, 1)] },
    };
    RecordOperation {
        table: TABLE,
        resource: format!("tenants/{NAME}/tables/notes/records/{key}"),
        key,
        condition: Condition::Nothing,
        seen: None,
        change,
        names: [(NOTE, FIELD.to_owned())].into(),
    }
}

/// Returns what a node still has of the tenant, if it was deleted.
pub fn left_of_it(node: &Node) -> Option<String> {
    let control = node.control();
    let tenant = control.tenant_ids.get(NAME).copied().filter(|tenant| control.is_deleted(*tenant))?;
    let (machine, start) = (&node.data_of(tenant).machine, tenant.get().to_be_bytes());
    let records = rows(&*machine.read_space(), keys::DATA).iter().filter(|(key, _)| key.starts_with(&start)).count();
    let has_more = machine.has_more_than_records(tenant).unwrap_or(true);
    let values = rows(&*machine.read_space(), keys::AUDIT_DETAIL);
    let is_of = |row: &[u8]| row.windows(FIELD.len()).any(|part| part == FIELD.as_bytes());
    let values = values.iter().filter(|(_, row)| is_of(row)).count();
    (records + values > 0 || has_more).then(|| {
        format!("{} has {records} records and {values} values of a deleted tenant; more: {has_more}", node.place.name)
    })
}

/// Checks that nothing of the deleted tenant is left anywhere.
pub fn nothing_is_left(world: &World, findings: &mut Findings) {
    findings.extend(world.nodes().filter_map(|node| left_of_it(&node)).map(|what| format!("erasure: {what}")));
}
