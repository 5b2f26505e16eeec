//! The types and plans of a recursive table.

use super::{Attribute, Binder, Relation};
use crate::sql::decorrelate::outer_columns;
use crate::sql::plan;
use crate::sql::recursion::{self, Recursion};
use crate::sql::refusal::refuse;
use crate::sql::term::{Form, Kind, Style, Term};
use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::catalog::TableProvider;
use datafusion::common::{Result, TableReference};
use datafusion::datasource::{MemTable, provider_as_source};
use datafusion::logical_expr::{LogicalPlan, LogicalPlanBuilder};
use std::sync::Arc;

impl Binder<'_> {
    /// The seed decides the types. `step` binds the query that reads the rows of the previous step as `name`.
    pub(super) fn recursion(
        &mut self,
        name: &str,
        seed: Relation,
        is_distinct: bool,
        step: impl FnOnce(&mut Self) -> Result<Relation>,
    ) -> Result<Relation> {
        let mut columns = seed.attributes.clone();
        columns.iter_mut().for_each(|one| one.term = varying(&one.term));
        let fields = columns.iter().map(|one| Field::new(self.names.fresh(""), one.term.kind.data_type(), true));
        let previous =
            Arc::new(MemTable::try_new(Arc::new(Schema::new(fields.collect::<Vec<_>>())), vec![Vec::new()])?);
        let defined = self.scan(Arc::clone(&previous) as _, columns.clone())?;
        self.defined.push((name.to_owned(), defined));
        let step = step(self);
        self.defined.pop();
        let step = step?;
        if step.attributes.len() != columns.len() {
            refuse!("both parts of '{name}' need the same number of columns");
        }
        for (column, next) in columns.iter_mut().zip(&step.attributes) {
            let both = self.scalars.alike(vec![column.term.clone(), next.term.clone()])?.remove(0);
            if both.kind != column.term.kind && (column.term.kind, both.kind) != (Kind::Int, Kind::BigInt) {
                refuse!(
                    "'{}' changes its type in '{name}': write x::{} in the first part",
                    column.name,
                    both.kind.name()
                );
            }
            column.term = varying(&both);
        }
        let seed = self.part(seed, &columns, is_distinct)?;
        let step = self.part(step, &columns, is_distinct)?;
        self.scan(Arc::new(Recursion::new(seed, step, previous)), columns)
    }

    /// Returns the columns in the types of the table, and for `UNION` also the keys by which rows are equal.
    fn part(&self, part: Relation, columns: &[Attribute], is_distinct: bool) -> Result<LogicalPlan> {
        if !outer_columns(&part.plan)?.is_empty() {
            refuse!("WITH RECURSIVE cannot use the columns of an enclosing query: define it there, and join it");
        }
        let values = part.attributes.into_iter().zip(columns);
        let values =
            values.map(|(one, column)| Ok(column.term.with(self.scalars.cast(one.term, column.term.kind)?.expr)));
        let values = values.collect::<Result<Vec<Term>>>()?;
        let keys = values.iter().filter(|_| is_distinct).map(|one| self.scalars.key(one.clone()));
        let keys = keys.collect::<Result<Vec<Term>>>()?;
        plan::project(part.plan, values.into_iter().chain(keys).map(|one| one.expr.alias(self.names.fresh(""))))
    }

    fn scan(&self, table: Arc<dyn TableProvider>, mut attributes: Vec<Attribute>) -> Result<Relation> {
        // The engine tells scans apart by their names.
        let name = TableReference::bare(self.names.fresh(recursion::LABEL));
        let scan = LogicalPlanBuilder::scan(name, provider_as_source(table), None)?.build()?;
        attributes.iter_mut().zip(plan::columns(&scan)).for_each(|(one, column)| one.term.expr = column);
        self.project(scan, attributes)
    }
}

/// Drops the facts that hold only for the first step, such as the number of digits.
fn varying(term: &Term) -> Term {
    let kind = if term.kind == Kind::Unknown { Kind::Text } else { term.kind };
    let style = Style { form: term.style.form.max(Form::Plain), element: term.style.element, ..Style::default() };
    Term { expr: term.expr.clone(), kind, style }
}
