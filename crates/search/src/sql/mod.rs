//! SQL over events and over tables. A query returns the same result as in PostgreSQL, or is refused.
//!
//! [`bind`] resolves names and types, and builds a plan of the few operators in [`plan`]; [`scalar`] computes values.
//! The engine, DataFusion, only scans, filters, joins, groups and sorts. Its own SQL planner, its coercions and its
//! rewrites of expressions and subqueries give other results than PostgreSQL, and must not be used.

mod bind;
mod bulk_reads;
pub(crate) mod catalog;
mod decorrelate;
mod distinct_sum;
mod environment;
mod generated_names;
mod guard;
mod materialise;
mod optimise;
mod order_text;
mod output;
mod parse;
mod plan;
mod prune;
mod recursion;
pub(crate) mod refusal;
mod scalar;
mod term;
#[cfg(test)]
mod tests;

use datafusion::common::Result;
use datafusion::execution::SessionStateBuilder;
use datafusion::logical_expr::LogicalPlanBuilder;
use datafusion::prelude::DataFrame;
use datafusion::sql::sqlparser::ast::Query;
use model::sql::types;

pub(crate) use environment::QueryEnvironment;
pub(crate) use guard::conjunction;
pub(crate) use parse::{parse, table_names};
pub(crate) use term::{JSON_METADATA, KEY_METADATA, NUMERIC_SCALE, SqlType};

/// Checks the names and types of a query, and runs nothing.
pub(crate) fn check(query: &Query, environment: &QueryEnvironment<'_>) -> Result<()> {
    bind::bind(query, environment).map(drop)
}

/// A query that is ready to run.
pub(crate) struct PlannedQuery {
    pub(crate) frame: DataFrame,
    /// The names of its columns, which need not be distinct.
    pub(crate) column_names: Vec<String>,
    /// The OID of each column's PostgreSQL type.
    pub(crate) column_types: Vec<u32>,
    /// The OIDs of the parameters' types, for a query from the PostgreSQL port.
    pub(crate) parameter_types: Vec<u32>,
    pub(crate) records_per_row: usize,
}

pub(crate) async fn plan(
    query: &Query,
    environment: &QueryEnvironment<'_>,
    session: SessionStateBuilder,
) -> Result<PlannedQuery> {
    let relation = bind::bind(query, environment)?;
    let column_names = output::column_names(query, &relation, environment);
    let column_types = relation.attributes.iter().map(|attribute| attribute.term.oid()).collect();
    let session = optimise::build_session(session);
    let mut plan = output::convert(relation, environment)?;
    let records_per_row = bulk_reads::records_per_row(&plan);
    if !environment.port_session.is_some_and(|session| session.is_described_only) {
        let limited = LogicalPlanBuilder::new(materialise::shared_subplans(plan, &session).await?)
            .limit(0, Some(environment.rows_max))?;
        plan = optimise::rewrite(limited.build()?)?;
    }
    let parameter_types = parameter_types(environment);
    Ok(PlannedQuery {
        frame: DataFrame::new(session, plan),
        column_names,
        column_types,
        parameter_types,
        records_per_row,
    })
}

fn parameter_types(environment: &QueryEnvironment<'_>) -> Vec<u32> {
    let inferred = environment.inferred_types.lock();
    let declared = environment.port_session.iter().flat_map(|session| &session.parameter_types);
    let resolve = |(position, oid): (usize, &u32)| match *oid {
        types::UNSPECIFIED => inferred.get(&position).copied().unwrap_or(types::TEXT),
        oid => oid,
    };
    declared.enumerate().map(resolve).collect()
}
