//! Checks of change logs against records. A stamp orders all writes. `deps` has the changes that the writer's region
//! had applied.
//!
//! Invariant: each acknowledged write is in every permitted region exactly once, the write with the highest stamp wins,
//! and one that lost against concurrent writes is listed as a conflict.

use super::evidence::{RegionState, RunEvidence, TenantTableIds, Violations};
use crate::history::OpOutcome;
use crate::setup::TENANTS;
use crate::workload::CALL_KEYS;
use machine::command::RecordSelection;
use machine::data::DataMachine;
use model::{FieldId, Stamp, TenantId, Value, VersionVector};
use replication::{Conflict, FieldWrite, OpKind};
use std::collections::{BTreeMap, BTreeSet};

const OWNER_FIELD: FieldId = FieldId::new(1);
const NOTE_FIELD: FieldId = FieldId::new(2);
/// The page size for reading conflicts.
const CONFLICTS_PER_PAGE: usize = 1_000;

/// Checks that every region that may hold a change has each acknowledged one exactly once, and no failed one.
// Invariant (durability): Acknowledged writes survive, refused ones did not happen.
pub fn writes_survive(evidence: &RunEvidence, violations: &mut Violations) {
    let counts_by_region: Vec<BTreeMap<&str, u32>> = evidence
        .regions
        .iter()
        .map(|region| {
            let ids = region.changes.iter().filter_map(|change| change.body()?.request_id.as_deref());
            ids.fold(BTreeMap::new(), |mut counts, id| {
                *counts.entry(machine::command::IdempotencyToken::split(id).0).or_default() += 1;
                counts
            })
        })
        .collect();
    for op in evidence.history.iter().filter(|op| op.is_write()) {
        let id = op.idempotency_key();
        let key = evidence.request_id(op);
        for region in TENANTS[op.tenant].regions {
            let count = counts_by_region[*region].get(key.as_str()).copied().unwrap_or(0);
            match (op.outcome, count) {
                (OpOutcome::Ok, 0) => {
                    violations.push(format!("lost: {:?} {} ({id}) is not in region {region}", op.kind, op.key))
                }
                (OpOutcome::Failed, 1..) => {
                    violations.push(format!("undead: {:?} {} ({id}) failed and is in region {region}", op.kind, op.key))
                }
                (_, 2..) => violations
                    .push(format!("twice: {:?} {} ({id}) is {count} times in region {region}", op.kind, op.key)),
                _ => {}
            }
        }
    }
}

/// A write or a deletion of a field, as the change log has it.
struct LoggedWrite<'a> {
    stamp: Stamp,
    deps: &'a VersionVector,
    /// The value; none for a deletion.
    value: Option<&'a Value>,
}

impl LoggedWrite<'_> {
    /// Whether this writer had seen the other write.
    fn has_seen(&self, other: &Self) -> bool {
        self.stamp.origin == other.stamp.origin || self.deps.get(other.stamp.origin) >= other.stamp.sequence
    }
}

/// Returns the writes and deletions of one field of a record in the table `calls`, in order of stamps.
fn field_writes<'a>(region: &'a RegionState, ids: &TenantTableIds, key: &str, field: FieldId) -> Vec<LoggedWrite<'a>> {
    let mut writes = Vec::new();
    for change in region.changes.iter().filter(|change| change.header.tenant == ids.tenant) {
        let ops = change.body().into_iter().flat_map(|body| &body.ops);
        for op in ops.filter(|op| op.table == ids.calls && op.key == key) {
            let stamp = change.header.stamp();
            let deps = &change.header.deps;
            match &op.kind {
                OpKind::Delete { .. } | OpKind::Purge { .. } => writes.push(LoggedWrite { stamp, deps, value: None }),
                OpKind::Upsert { fields } => {
                    let sets = fields.iter().filter(|(id, _)| *id == field).filter_map(|(_, write)| match write {
                        FieldWrite::Set { value, .. } => Some(value),
                        _ => None,
                    });
                    writes.extend(sets.map(|value| LoggedWrite { stamp, deps, value: Some(value) }));
                }
            }
        }
    }
    writes
}

/// Returns every write that the conflict list names as the loser.
fn conflict_losers(machine: &DataMachine, tenant: TenantId) -> BTreeSet<(String, FieldId, Stamp)> {
    let mut losers = BTreeSet::new();
    let mut after = None::<Vec<u8>>;
    loop {
        let (rows, has_more) = machine.conflicts(tenant, after.as_deref(), CONFLICTS_PER_PAGE).unwrap_or_default();
        let to_loser =
            |(_, conflict): &(Vec<u8>, Conflict)| (conflict.key.clone(), conflict.field, conflict.loser.stamp);
        losers.extend(rows.iter().map(to_loser));
        after = rows.into_iter().next_back().map(|(id, _)| id);
        if !has_more || after.is_none() {
            return losers;
        }
    }
}

/// Checks that reads return the last write by stamp, and that the conflict list has every write that lost to writers
/// who had not seen it.
// Invariant (convergence): The winner of concurrent writes is the right one.
pub fn winners_are_right(evidence: &RunEvidence, violations: &mut Violations) {
    for (ids, plan) in evidence.ids.iter().zip(TENANTS) {
        for region in evidence.regions.iter().filter(|region| plan.regions.contains(&region.region)) {
            let machine = &region.node.tenant_group(ids.tenant).machine;
            let losers = conflict_losers(machine, ids.tenant);
            for key in CALL_KEYS {
                let result =
                    machine.read_local(ids.tenant, ids.calls, &RecordSelection::Key(key.into())).unwrap_or_default();
                let record = result.records.first().map(|(_, record)| record.clone()).unwrap_or_default();
                for field in [OWNER_FIELD, NOTE_FIELD] {
                    let writes = field_writes(region, ids, key, field);
                    let latest = writes.last().and_then(|write| write.value.cloned());
                    let actual = record.visible_fields().find(|(id, _)| *id == field).map(|(_, state)| state.value());
                    if latest != actual {
                        violations.push(format!(
                            "winner: region {} {}/{key} {field} is {actual:?}, not {latest:?}",
                            region.region, plan.name
                        ));
                    }
                    // Deletions hide earlier writes, so the check covers only fields without deletions.
                    if writes.iter().any(|write| write.value.is_none()) {
                        continue;
                    }
                    for (index, write) in writes.iter().enumerate().take(writes.len().saturating_sub(1)) {
                        let was_seen = writes[index + 1..].iter().any(|later| later.has_seen(write));
                        if !was_seen && !losers.contains(&(key.to_owned(), field, write.stamp)) {
                            violations.push(format!(
                                "conflict: region {} {}/{key} lost {:?} without a conflict entry",
                                region.region, plan.name, write.value
                            ));
                        }
                    }
                }
            }
        }
    }
}
