//! Transactions that report which fields they change, and their dry runs. A dry run writes only to the audit log.

use super::transact::{OldRecord, TransactionAdmission, TransactionPlan, operation_draft};
use crate::command::write::WriteConstraints;
use crate::command::{
    DiffCommand, FieldDiff, OperationChange, Outcome, RecordOperation, RecordTransaction, TransactionRefusal,
    WriteCommand, WriteResult,
};
use crate::data::Executor;
use crate::draft::AuditDraft;
use model::index::field_value;
use model::{FieldId, Record, Stamp, TableId, Value};
use replication::evolve::resolve_record;
use replication::{merge, with_observed_state};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The effect that an operation would have on its record.
#[derive(Default)]
struct OperationEffect {
    existed: bool,
    diffs: Vec<FieldDiff>,
    /// The fields whose numbers fall, to less than zero.
    overdrawn: Vec<FieldId>,
}

impl Executor<'_> {
    pub(crate) fn execute_diff(&mut self, DiffCommand { write, dry_run }: DiffCommand) -> io::Result<Outcome> {
        let WriteCommand { mut transaction, mut tables, home, has_requested_stock, read_audit: _, residence } = write;
        self.generate_keys(&mut transaction, None)?;
        // A dry run must not move stock, so it checks the sum of all regions instead of this one's share.
        let stock_fields: BTreeMap<TableId, BTreeSet<FieldId>> = match dry_run {
            Some(_) => tables.iter_mut().map(|(id, table)| (*id, std::mem::take(&mut table.stock_fields))).collect(),
            None => BTreeMap::new(),
        };
        let constraints = WriteConstraints { tables, home: Some(home), has_requested_stock, residence };
        let plan = match self.admit_transaction(&transaction, &constraints)? {
            TransactionAdmission::Write(plan) => plan,
            TransactionAdmission::Skip(outcome) => return Ok(outcome),
        };
        let effects = self.compute_effects(&transaction, &plan, &constraints)?;
        for (index, (operation, effect)) in (0..).zip(transaction.operations.iter().zip(&effects)) {
            let is_stock = |field: &&FieldId| stock_fields.get(&operation.table).is_some_and(|ids| ids.contains(field));
            if let Some(field) = effect.overdrawn.iter().find(is_stock) {
                let refusal = TransactionRefusal::BelowZero(index, *field);
                let draft = operation_draft(&transaction.draft, operation, &[]);
                self.audit(&AuditDraft { refused: Some(refusal.reason().into()), ..draft });
                return Ok(Outcome::Refused(refusal));
            }
        }
        let result = match dry_run {
            None => self.apply_plan(&transaction, plan, &constraints)?,
            Some(read_drafts) => self.audit_dry_run(&transaction, &effects, &read_drafts),
        };
        Ok(Outcome::WrittenWithDiff(result, effects.into_iter().map(|effect| effect.diffs).collect()))
    }

    /// Merges each operation into a copy of its record.
    fn compute_effects(
        &mut self,
        transaction: &RecordTransaction,
        plan: &TransactionPlan,
        constraints: &WriteConstraints,
    ) -> io::Result<Vec<OperationEffect>> {
        let header = self.peek_header(transaction, plan.latest_hlc);
        let mut ops = plan.ops.iter();
        let mut effects = Vec::with_capacity(plan.old_records.len());
        for (operation, old) in transaction.operations.iter().zip(&plan.old_records) {
            let old = match old {
                OldRecord::Checked(version) => {
                    effects.push(OperationEffect { existed: version.is_some(), ..OperationEffect::default() });
                    continue;
                }
                OldRecord::Loaded(old) => old.clone(),
                OldRecord::NotLoaded => self.load_record(transaction.tenant, operation.table, &operation.key)?,
            };
            let op = ops.next().expect("the plan has an op for each changing operation");
            let new = merge(old.as_ref(), header.writer(), &with_observed_state(old.as_ref(), op.clone())).record;
            let old = old.unwrap_or_default();
            let field_histories = &constraints.table(operation.table).evolved;
            effects.push(OperationEffect::between(
                &resolve_record(&old, field_histories),
                &resolve_record(&new, field_histories),
            ));
        }
        Ok(effects)
    }

    /// Audits each operation with the fields that it has compared, and without values, since none has changed.
    fn audit_dry_run(
        &mut self,
        transaction: &RecordTransaction,
        effects: &[OperationEffect],
        read_drafts: &[AuditDraft],
    ) -> WriteResult {
        for operation in &transaction.operations {
            let fields = named_fields(operation).into_iter().cloned().collect();
            self.audit(&AuditDraft { resource: Some(operation.resource.clone()), fields, ..transaction.draft.clone() });
        }
        read_drafts.iter().for_each(|draft| self.audit(draft));
        let vector = self.state.values.vector(transaction.tenant.partition(self.machine.partitions));
        let operations = effects.iter().map(|effect| (effect.existed, None)).collect();
        WriteResult { stamp: Stamp::default(), vector, operations, replayed: false }
    }
}

impl OperationEffect {
    fn between(old: &Record, new: &Record) -> Self {
        let mut effect = Self { existed: old.exists(), ..Self::default() };
        for field in old.fields.keys().chain(new.fields.keys()).copied().collect::<BTreeSet<_>>() {
            let before = field_value(old, field);
            let after = field_value(new, field);
            let start = if let Value::Int(number) = before { number } else { 0 };
            effect.overdrawn.extend(matches!(after, Value::Int(number) if number < start.min(0)).then_some(field));
            let had_value = before != Value::Null;
            effect.diffs.extend((before != after).then_some(FieldDiff { field, had_value }));
        }
        effect
    }
}

/// Returns the fields that an operation names. One that replaces or deletes its record concerns all.
fn named_fields(operation: &RecordOperation) -> BTreeSet<&String> {
    let name = |id: &FieldId| operation.field_names.get(id);
    match &operation.change {
        OperationChange::Check => BTreeSet::new(),
        OperationChange::Put(_) | OperationChange::Delete => operation.field_names.values().collect(),
        OperationChange::Patch { set, increment }
        | OperationChange::Upsert { set, increment }
        | OperationChange::CreateOrPatch { set, increment, .. } => {
            set.iter().map(|(id, ..)| id).chain(increment.iter().map(|(id, _)| id)).filter_map(name).collect()
        }
    }
}
