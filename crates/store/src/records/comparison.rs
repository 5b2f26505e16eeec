//! Counts the records that a transaction creates, changes and leaves unchanged.
//!
//! Reporting a value as unchanged reveals the stored value. So only fields that the session may read are compared, the
//! response has totals and no per-record results, and a dry run is audited as a read.

use super::Records;
use crate::retention::search::{IdentifyingFields, terms};
use crate::types::{Comparison, RecordChange, TransactionOperation};
use api::types::Requester;
use identity::Action;
use machine::command::{FieldDiff, WriteResult};
use machine::control::ControlState;
use machine::control::erasure::ErasureScope;
use machine::control::follow_up::{Fingerprints, contains_key};
use machine::draft::AuditDraft;
use model::{Field, Tenant, Value};
use replica::auth::authorize::AuthorizedTable;
use std::collections::BTreeSet;

/// The way in which a transaction is executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransactionMode {
    Plain,
    /// The response has a [`Comparison`].
    Compare,
    /// Like `Compare`, but no record changes.
    DryRun,
}

impl Records {
    /// Returns the fields that an operation can change, if the session may read them all.
    pub(super) fn comparable_fields(
        &self,
        requester: &Requester,
        target: &AuthorizedTable,
        operation: &TransactionOperation,
    ) -> Option<Vec<Field>> {
        let is_written = |field: &&Field| match &operation.change {
            Some(RecordChange::Patch(patch)) => {
                patch.set.contains_key(&field.name) || patch.increment.contains_key(&field.name)
            }
            Some(RecordChange::Put(_) | RecordChange::Insert(_) | RecordChange::Delete) => true,
            None => false,
        };
        let readable = self.node.capability(&requester.session).check_table(Action::RecordRead, target.table.id).ok();
        let if_readable = |field: &Field| readable.as_ref()?.allows(field.id).then(|| field.clone());
        target.table.fields.iter().filter(is_written).map(if_readable).collect()
    }

    /// Returns the audit drafts by which the detection rules for bulk reads count a dry run: one row for each table,
    /// like an aggregate in SQL.
    pub(super) fn dry_run_drafts(
        &self,
        requester: &Requester,
        tenant: &str,
        operations: &[TransactionOperation],
    ) -> Vec<AuditDraft> {
        let draft = |table| AuditDraft {
            resource: Some(format!("tenants/{tenant}/tables/{table}/dry-run")),
            values: Some((None, Some("1".to_owned()))),
            ..self.node.caller_draft(requester, audit::Action::RecordQuery)
        };
        operations.iter().map(|operation| &operation.table).collect::<BTreeSet<_>>().into_iter().map(draft).collect()
    }
}

/// Sums up a transaction. `comparable` and `differences` have an item for each operation, or are empty if unknown.
pub(super) fn summarize(
    operations: &[TransactionOperation],
    written: &WriteResult,
    comparable: &[Option<Vec<Field>>],
    differences: &[Vec<FieldDiff>],
) -> Comparison {
    let mut comparison = Comparison::default();
    // A result from another region has no items for operations that only check a precondition.
    let omits_checks = written.operations.len() < operations.len();
    let mut results = written.operations.iter();
    for (index, operation) in operations.iter().enumerate() {
        let result = if omits_checks && operation.change.is_none() { None } else { results.next() };
        let (Some(change), Some((existed, _))) = (&operation.change, result) else { continue };
        if !existed {
            comparison.created.push(index);
            continue;
        }
        let (Some(Some(fields)), Some(differences)) = (comparable.get(index), differences.get(index)) else {
            comparison.uncompared += 1;
            continue;
        };
        let mut is_changed = *change == RecordChange::Delete;
        for difference in differences {
            let Some(field) = fields.iter().find(|field| field.id == difference.field) else { continue };
            is_changed = true;
            if difference.had_value && !has_value(change, &field.name) {
                let lost = comparison.lost.entry(operation.table.clone()).or_default();
                *lost.entry(field.name.clone()).or_default() += 1;
            }
        }
        *if is_changed { &mut comparison.changed } else { &mut comparison.same } += 1;
    }
    comparison
}

/// Returns whether an operation that creates its record brings an erased record or person back.
pub(super) fn recreates_erased_data(control: &ControlState, tenant: &Tenant, operation: &TransactionOperation) -> bool {
    let mut erasures = control.erasures.values().filter(|erasure| erasure.tenant == tenant.id).peekable();
    let Some(table) = erasures.peek().and_then(|_| tenant.table(&operation.table)) else { return false };
    let fields = match &operation.change {
        Some(RecordChange::Put(fields) | RecordChange::Insert(fields)) => fields,
        Some(RecordChange::Patch(patch)) => &patch.set,
        Some(RecordChange::Delete) | None => return false,
    };
    let relatives = control.related_tables(tenant.id, table.id);
    let identifiers = IdentifyingFields::for_table(control, tenant.id, table.id);
    let identifying_value = |(name, json): (&String, &serde_json::Value)| {
        Value::from_json_exact(table.field(name)?.kind, json).ok().filter(|value| identifiers.identifies(name, value))
    };
    let values = Vec::from_iter(fields.iter().filter_map(identifying_value));
    // This only warns, so a name in another order counts too.
    let matches_person = |person: &Fingerprints| {
        terms::is_person_value(person, &operation.key)
            || values.iter().any(|value| terms::match_value(person, value).is_some())
    };
    erasures.any(|erasure| {
        let has_key = |keys| relatives.iter().any(|table| contains_key(keys, *table, &operation.key));
        matches!(&erasure.subject, ErasureScope::Records(keys) if has_key(keys))
            || erasure.follow_up.iter().any(|search| matches_person(&search.person))
    })
}

fn has_value(change: &RecordChange, field: &str) -> bool {
    let supplied = match change {
        RecordChange::Patch(patch) if patch.increment.contains_key(field) => return true,
        RecordChange::Patch(patch) => patch.set.get(field),
        RecordChange::Put(fields) | RecordChange::Insert(fields) => fields.get(field),
        RecordChange::Delete => None,
    };
    supplied.is_some_and(|value| !value.is_null())
}
