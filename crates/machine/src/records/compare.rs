//! Transactions that report which fields they change, and their dry runs. A dry run writes only to the audit log.

use super::transact::{Old, Plan, TransactionAdmission, draft_of};
use crate::command::write::Rules;
use crate::command::{
    Compare, Difference, OperationChange, Outcome, RecordOperation, Refusal, Transact, Write, Written,
};
use crate::data::Step;
use crate::draft::AuditDraft;
use model::index::field_value;
use model::{FieldId, Record, Stamp, TableId, Value};
use replication::evolve::resolve_record;
use replication::{merge, with_observed_state};
use std::collections::{BTreeMap, BTreeSet};
use std::io;

/// The effect that an operation would have on its record.
#[derive(Default)]
struct Effect {
    existed: bool,
    differences: Vec<Difference>,
    /// The fields whose numbers fall, to less than zero.
    overdrawn: Vec<FieldId>,
}

impl Step<'_> {
    pub(crate) fn compare(&mut self, Compare { write, dry_run }: Compare) -> io::Result<Outcome> {
        let Write { mut transact, mut tables, home, has_asked, view: _, residence } = write;
        self.generate_keys(&mut transact, None)?;
        // A dry run must not move stock, so it checks the sum of all regions instead of this one's share.
        let floors: BTreeMap<TableId, BTreeSet<FieldId>> = match dry_run {
            Some(_) => tables.iter_mut().map(|(id, table)| (*id, std::mem::take(&mut table.floors))).collect(),
            None => BTreeMap::new(),
        };
        let rules = Rules { tables, home: Some(home), has_asked, residence };
        let plan = match self.admit(&transact, &rules)? {
            TransactionAdmission::Write(plan) => plan,
            TransactionAdmission::Skip(outcome) => return Ok(outcome),
        };
        let effects = self.effects(&transact, &plan, &rules)?;
        for (index, (operation, effect)) in (0..).zip(transact.operations.iter().zip(&effects)) {
            let is_stock = |field: &&FieldId| floors.get(&operation.table).is_some_and(|ids| ids.contains(field));
            if let Some(field) = effect.overdrawn.iter().find(is_stock) {
                let refusal = Refusal::BelowZero(index, *field);
                let draft = draft_of(&transact.draft, operation, &[]);
                self.audit(&AuditDraft { refused: Some(refusal.reason().into()), ..draft });
                return Ok(Outcome::Refused(refusal));
            }
        }
        let written = match dry_run {
            None => self.write(&transact, plan, &rules)?,
            Some(reads) => self.record_dry_run(&transact, &effects, &reads),
        };
        Ok(Outcome::Compared(written, effects.into_iter().map(|effect| effect.differences).collect()))
    }

    /// Merges each operation into a copy of its record.
    fn effects(&mut self, transact: &Transact, plan: &Plan, rules: &Rules) -> io::Result<Vec<Effect>> {
        let header = self.next_header(transact, plan.latest);
        let mut ops = plan.ops.iter();
        let mut effects = Vec::with_capacity(plan.olds.len());
        for (operation, old) in transact.operations.iter().zip(&plan.olds) {
            let old = match old {
                Old::Checked(version) => {
                    effects.push(Effect { existed: version.is_some(), ..Effect::default() });
                    continue;
                }
                Old::Held(old) => old.clone(),
                Old::Stored => self.load(transact.tenant, operation.table, &operation.key)?,
            };
            let op = ops.next().expect("the plan has an op for each changing operation");
            let new = merge(old.as_ref(), header.writer(), &with_observed_state(old.as_ref(), op.clone())).record;
            let old = old.unwrap_or_default();
            let evolved = &rules.of(operation.table).evolved;
            effects.push(Effect::between(&resolve_record(&old, evolved), &resolve_record(&new, evolved)));
        }
        Ok(effects)
    }

    /// Audits each operation with the fields that it has compared, and without values, since none has changed.
    fn record_dry_run(&mut self, transact: &Transact, effects: &[Effect], reads: &[AuditDraft]) -> Written {
        for operation in &transact.operations {
            let fields = named(operation).into_iter().cloned().collect();
            self.audit(&AuditDraft { resource: Some(operation.resource.clone()), fields, ..transact.draft.clone() });
        }
        reads.iter().for_each(|draft| self.audit(draft));
        let vector = self.state.values.vector(transact.tenant.partition(self.machine.partitions));
        let operations = effects.iter().map(|effect| (effect.existed, None)).collect();
        Written { stamp: Stamp::default(), vector, operations, replayed: false }
    }
}

impl Effect {
    fn between(old: &Record, new: &Record) -> Self {
        let mut effect = Self { existed: old.exists(), ..Self::default() };
        for field in old.fields.keys().chain(new.fields.keys()).copied().collect::<BTreeSet<_>>() {
            let before = field_value(old, field);
            let after = field_value(new, field);
            let start = if let Value::Int(number) = before { number } else { 0 };
            effect.overdrawn.extend(matches!(after, Value::Int(number) if number < start.min(0)).then_some(field));
            let had_value = before != Value::Null;
            effect.differences.extend((before != after).then_some(Difference { field, had_value }));
        }
        effect
    }
}

/// Returns the fields that an operation names. One that replaces or deletes its record concerns all.
fn named(operation: &RecordOperation) -> BTreeSet<&String> {
    let name = |id: &FieldId| operation.names.get(id);
    match &operation.change {
        OperationChange::Check => BTreeSet::new(),
        OperationChange::Put(_) | OperationChange::Delete => operation.names.values().collect(),
        OperationChange::Patch { set, increment }
        | OperationChange::Upsert { set, increment }
        | OperationChange::CreateOrPatch { set, increment, .. } => {
            set.iter().map(|(id, ..)| id).chain(increment.iter().map(|(id, _)| id)).filter_map(name).collect()
        }
    }
}
