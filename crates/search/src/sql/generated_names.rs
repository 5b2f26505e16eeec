//! The names that the engine's planner gives to expressions without `AS`, such as `calls.secs + Int64(1)`. Clients read
//! columns by these names, and queries refer to them.

use super::environment::QueryEnvironment;
use datafusion::common::TableReference;
use datafusion::execution::{SessionStateBuilder, SessionStateDefaults};
use datafusion::prelude::SessionContext;
use datafusion::sql::sqlparser::ast::{Query, SelectItem, SetExpr, Visit as _, Visitor, With};
use futures::FutureExt as _;
use std::ops::ControlFlow;
use std::sync::Arc;

/// Returns the names of a query's columns, unless the planner refuses it.
pub(super) fn column_names(query: &Query, environment: &QueryEnvironment<'_>) -> Option<Vec<String>> {
    let state = SessionStateBuilder::new()
        .with_config(crate::session::config())
        .with_expr_planners(SessionStateDefaults::default_expr_planners())
        .with_scalar_functions(
            [SessionStateDefaults::default_scalar_functions(), crate::functions::all_udfs()].concat(),
        )
        .with_aggregate_functions(SessionStateDefaults::default_aggregate_functions())
        .with_window_functions(SessionStateDefaults::default_window_functions());
    let context = SessionContext::new_with_state(state.build());
    for (name, table) in &environment.tables {
        context.register_table(TableReference::bare(name.as_str()), Arc::clone(table)).ok()?;
    }
    // The catalogue is in memory, so nothing waits.
    let plan = context.state().statement_to_plan(super::parse::to_statement(query)).now_or_never()?.ok()?;
    Some(plan.schema().fields().iter().map(|field| field.name().clone()).collect())
}

/// Returns the name and the text of each expression without `AS`, in all parts of a query.
pub(super) fn unaliased_exprs(query: &Query, environment: &QueryEnvironment<'_>) -> Vec<(String, String)> {
    let mut collector = UnaliasedCollector { environment, with: None, names_and_texts: Vec::new() };
    let _ = query.visit(&mut collector);
    collector.names_and_texts
}

struct UnaliasedCollector<'a> {
    environment: &'a QueryEnvironment<'a>,
    /// The tables that `WITH` has defined so far.
    with: Option<With>,
    names_and_texts: Vec<(String, String)>,
}

impl Visitor for UnaliasedCollector<'_> {
    type Break = ();

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<()> {
        if let Some(with) = &query.with {
            let ctes = &mut self.with.get_or_insert_with(|| with.clone()).cte_tables;
            ctes.retain(|existing| with.cte_tables.iter().all(|new| new.alias.name != existing.alias.name));
            ctes.extend_from_slice(&with.cte_tables);
        }
        let mut first = &*query.body;
        while let SetExpr::SetOperation { left, .. } = first {
            first = left;
        }
        let SetExpr::Select(mut select) = first.clone() else { return ControlFlow::Continue(()) };
        select.projection.retain(|item| !matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..)));
        let items = select.projection.clone();
        let body = SetExpr::Select(select).into();
        let part = Query { with: self.with.clone(), body, order_by: None, ..query.clone() };
        let named = column_names(&part, self.environment).into_iter().flatten().zip(items);
        let unnamed = named.filter(|(_, item)| matches!(item, SelectItem::UnnamedExpr(_)));
        self.names_and_texts.extend(unnamed.map(|(name, item)| (name, item.to_string())));
        ControlFlow::Continue(())
    }
}
