//! SQL over events and over tables. PostgreSQL's answer is the definition, and anything else is refused.
//!
//! [`bind`] resolves names and types, and builds a plan of the few operators in [`plan`]; [`scalar`] computes values.
//! The engine only scans, filters, joins, groups and sorts. Its own SQL planner, its coercions and its rewrites of
//! expressions and subqueries give other answers, and must stay out.

mod bind;
mod decorrelate;
mod distinct_sum;
mod environment;
mod generated;
mod guard;
mod optimise;
mod output;
mod packing;
mod parse;
mod plan;
mod prune;
pub(crate) mod refusal;
mod scalar;
mod shared;
mod term;
#[cfg(test)]
mod tests;

use datafusion::common::Result;
use datafusion::execution::SessionStateBuilder;
use datafusion::logical_expr::LogicalPlanBuilder;
use datafusion::prelude::DataFrame;
use datafusion::sql::sqlparser::ast::Query;

pub(crate) use environment::Environment;
pub(crate) use guard::conjunction;
pub(crate) use parse::{parse, table_names};
pub(crate) use term::{JSON, Kind, SCALE};

/// Checks the names and types of a query, and runs nothing.
pub(crate) fn check(query: &Query, environment: &Environment<'_>) -> Result<()> {
    bind::bind(query, environment).map(drop)
}

/// A query that is ready to run.
pub(crate) struct Planned {
    pub(crate) frame: DataFrame,
    /// The names of its columns, which need not be distinct.
    pub(crate) names: Vec<String>,
    pub(crate) records_per_row: usize,
}

pub(crate) async fn plan(
    query: &Query,
    environment: &Environment<'_>,
    session: SessionStateBuilder,
) -> Result<Planned> {
    let relation = bind::bind(query, environment)?;
    let names = output::names(query, &relation, environment);
    let session = optimise::session(session);
    let plan = output::convert(relation, environment)?;
    let records_per_row = packing::records_per_row(&plan);
    let plan = shared::run(plan, &session).await?;
    let plan = LogicalPlanBuilder::new(plan).limit(0, Some(environment.rows_max))?.build()?;
    Ok(Planned { frame: DataFrame::new(session, optimise::rewrite(plan)?), names, records_per_row })
}
