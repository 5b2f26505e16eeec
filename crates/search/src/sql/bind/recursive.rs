//! The types and plans of a recursive table.

use super::{Attribute, Binder, Relation};
use crate::sql::decorrelate::outer_columns;
use crate::sql::plan;
use crate::sql::recursion::{self, RecursiveTable};
use crate::sql::refusal::refuse;
use crate::sql::term::{OutputForm, SqlType, Term, ValueStyle};
use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::catalog::TableProvider;
use datafusion::common::{Result, TableReference};
use datafusion::datasource::{MemTable, provider_as_source};
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder};
use std::sync::Arc;

impl Binder<'_> {
    /// The seed decides the types. `step` binds the query that reads the rows of the previous step as `name`.
    pub(super) fn plan_recursion(
        &mut self,
        name: &str,
        seed: Relation,
        is_distinct: bool,
        step: impl FnOnce(&mut Self) -> Result<Relation>,
    ) -> Result<Relation> {
        let mut columns = seed.attributes.clone();
        columns.iter_mut().for_each(|attribute| attribute.term = generalise_term(&attribute.term));
        let fields =
            columns.iter().map(|attribute| Field::new(self.names.fresh(""), attribute.term.kind.data_type(), true));
        let previous =
            Arc::new(MemTable::try_new(Arc::new(Schema::new(fields.collect::<Vec<_>>())), vec![Vec::new()])?);
        let cte = self.scan_working_table(Arc::clone(&previous) as _, columns.clone())?;
        self.ctes.push((name.to_owned(), cte));
        let step = step(self);
        self.ctes.pop();
        let step = step?;
        if step.attributes.len() != columns.len() {
            refuse!("both parts of '{name}' need the same number of columns");
        }
        for (column, next) in columns.iter_mut().zip(&step.attributes) {
            let unified = self.scalars.coerce_to_common_type(vec![column.term.clone(), next.term.clone()])?.remove(0);
            if unified.kind != column.term.kind && (column.term.kind, unified.kind) != (SqlType::Int, SqlType::BigInt) {
                refuse!(
                    "'{}' changes its type in '{name}': write x::{} in the first part",
                    column.name,
                    unified.kind.name()
                );
            }
            column.term = generalise_term(&unified);
        }
        let seed = self.plan_recursion_part(seed, &columns, is_distinct)?;
        let step = self.plan_recursion_part(step, &columns, is_distinct)?;
        self.scan_working_table(Arc::new(RecursiveTable::new(seed, step, previous)), columns)
    }

    /// Returns the columns in the types of the table, and for `UNION` also the keys by which rows are equal.
    fn plan_recursion_part(&self, part: Relation, columns: &[Attribute], is_distinct: bool) -> Result<LogicalPlan> {
        if !outer_columns(&part.plan)?.is_empty() {
            refuse!("WITH RECURSIVE cannot use the columns of an enclosing query: define it there, and join it");
        }
        let values = part.attributes.into_iter().zip(columns);
        let values = values
            .map(|(value, column)| Ok(column.term.with_expr(self.scalars.cast(value.term, column.term.kind)?.expr)));
        let values = values.collect::<Result<Vec<Term>>>()?;
        let keys = values.iter().filter(|_| is_distinct).map(|value| self.scalars.equality_key(value.clone()));
        let keys = keys.collect::<Result<Vec<Term>>>()?;
        plan::project(part.plan, values.into_iter().chain(keys).map(|value| value.expr.alias(self.names.fresh(""))))
    }

    fn scan_working_table(&self, table: Arc<dyn TableProvider>, mut attributes: Vec<Attribute>) -> Result<Relation> {
        // The engine tells scans apart by their names.
        let name = TableReference::bare(self.names.fresh(recursion::SCAN_LABEL));
        let scan = LogicalPlanBuilder::scan(name, provider_as_source(table), None)?.build()?;
        attributes.iter_mut().zip(plan::columns(&scan)).for_each(|(attribute, column)| attribute.term.expr = column);
        self.project(scan, attributes)
    }
}

/// Drops the facts that hold only for the first step, such as the number of digits.
fn generalise_term(term: &Term) -> Term {
    let kind = if term.kind == SqlType::Unknown { SqlType::Text } else { term.kind };
    let style = ValueStyle {
        form: term.style.form.max(OutputForm::Plain),
        element_kind: term.style.element_kind,
        ..ValueStyle::default()
    };
    Term { expr: term.expr.clone(), kind, style }
}
