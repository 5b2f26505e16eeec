//! The preconditions of an operation: on the existence of its record, its version, its values and its time of expiry.
//!
//! Records are given as readers see them, so a field whose type was changed has one value of its current type.

use crate::command::{
    OperationChange, RecordOperation, RecordTransaction, TableConstraints, TransactionRefusal, ValueConditions,
    WriteCondition,
};
use crate::data::Executor;
use crate::draft::AuditDraft;
use model::index::field_value;
use model::{FieldId, Hlc, Record, Stamp, TenantId, Value};
use replication::stamp::SKEW_MS_MAX;
use std::io;

impl Executor<'_> {
    /// Returns whether a change has to wait, because the home region is deleting its record.
    pub(crate) fn is_expiring(
        &mut self,
        tenant: TenantId,
        operation: &RecordOperation,
        old: Option<&Record>,
    ) -> io::Result<bool> {
        let expires_at = value_conditions(operation).and_then(|conditions| conditions.expires_at);
        let Some((field, old)) = expires_at.zip(old) else { return Ok(false) };
        // A fence from a clock that was far ahead must not stop writes until its time has come.
        let latest = Hlc::new(self.wall_ms + SKEW_MS_MAX, 0);
        let due = self.fences(tenant, operation.table)?.due;
        Ok(due.is_some_and(|(fenced_field, before)| fenced_field == field && is_due(old, field, before.min(latest))))
    }

    /// Audits each filter as a read of its fields: the response tells whether it holds.
    pub(crate) fn audit_filters(&mut self, transaction: &RecordTransaction) {
        for operation in &transaction.operations {
            let Some((_, names)) = value_conditions(operation).and_then(|conditions| conditions.filter.as_ref()) else {
                continue;
            };
            let resource = Some(operation.resource.clone());
            let fields = names.clone();
            self.audit(&AuditDraft {
                action: audit::Action::RecordView,
                resource,
                fields,
                ..transaction.draft.clone()
            });
        }
    }
}

/// Returns whether a record has a time in a field that is before `before`.
pub(crate) fn is_due(record: &Record, field: FieldId, before: Hlc) -> bool {
    matches!(field_value(record, field), Value::Time(ms) if ms < before.wall_ms().cast_signed())
}

/// Returns the refusal of an operation whose record does not meet its conditions, or may not be created by it.
/// `existing` is the record with the version that the caller sees, if it exists.
pub(crate) fn check_precondition(
    index: u32,
    operation: &RecordOperation,
    table: &TableConstraints,
    existing: Option<(&Record, Stamp)>,
) -> Option<TransactionRefusal> {
    if existing.is_none() && matches!(operation.change, OperationChange::Patch { .. } | OperationChange::Delete) {
        return Some(TransactionRefusal::NotFound(index));
    }
    if let Some(refusal) = check_condition(index, &operation.condition, &operation.key, existing) {
        return Some(refusal);
    }
    match operation.change {
        _ if existing.is_some() => None,
        OperationChange::CreateOrPatch { missing: Some(field), .. } => {
            Some(TransactionRefusal::FieldRequired(index, field))
        }
        OperationChange::Put(_) | OperationChange::CreateOrPatch { .. } => {
            table.requires_hidden.then_some(TransactionRefusal::HiddenFieldRequired(index))
        }
        _ => None,
    }
}

fn check_condition(
    index: u32,
    condition: &WriteCondition,
    key: &str,
    existing: Option<(&Record, Stamp)>,
) -> Option<TransactionRefusal> {
    let is_at_version = |stamps: &[Stamp]| existing.is_some_and(|(_, version)| stamps.contains(&version));
    let is_met = match condition {
        WriteCondition::Always => true,
        WriteCondition::NoBlindOverwrite if existing.is_some() => {
            return Some(TransactionRefusal::PreconditionRequired(index));
        }
        WriteCondition::NoBlindOverwrite => true,
        WriteCondition::Exists => existing.is_some(),
        WriteCondition::Absent | WriteCondition::NewKey => existing.is_none(),
        WriteCondition::AtVersion(stamps) => is_at_version(stamps),
        WriteCondition::NotAtVersion(stamps) => !is_at_version(stamps),
        WriteCondition::OnValues(conditions) => {
            let is_unmatched = conditions.filter.as_ref().is_some_and(|(filter, _)| match existing {
                Some((record, _)) => !filter.matches(key, record),
                None => conditions.base == WriteCondition::Exists,
            });
            return if is_unmatched {
                Some(TransactionRefusal::FilterMismatch(index))
            } else {
                check_condition(index, &conditions.base, key, existing)
            };
        }
    };
    (!is_met).then_some(TransactionRefusal::PreconditionFailed(index))
}

fn value_conditions(operation: &RecordOperation) -> Option<&ValueConditions> {
    match &operation.condition {
        WriteCondition::OnValues(conditions) => Some(conditions),
        _ => None,
    }
}
