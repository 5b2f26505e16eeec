//! SQL over events and over tables. A query returns the same result as in PostgreSQL, or is refused.
//!
//! [`bind`] resolves names and types, and builds a plan of the few operators in [`plan`]; [`scalar`] computes values.
//! The engine, DataFusion, only scans, filters, joins, groups and sorts. Its own SQL planner, its coercions and its
//! rewrites of expressions and subqueries give other results than PostgreSQL, and must not be used.

mod bind;
pub(crate) mod catalog;
mod decorrelate;
mod distinct_sum;
mod environment;
mod generated;
mod guard;
mod optimise;
mod order_text;
mod output;
mod packing;
mod parse;
mod plan;
mod prune;
mod recursion;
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
use model::sql::types;

pub(crate) use environment::Environment;
pub(crate) use guard::conjunction;
pub(crate) use parse::{parse, table_names};
pub(crate) use term::{JSON, KEY, Kind, SCALE};

/// Checks the names and types of a query, and runs nothing.
pub(crate) fn check(query: &Query, environment: &Environment<'_>) -> Result<()> {
    bind::bind(query, environment).map(drop)
}

/// A query that is ready to run.
pub(crate) struct Planned {
    pub(crate) frame: DataFrame,
    /// The names of its columns, which need not be distinct.
    pub(crate) names: Vec<String>,
    /// The OID of each column's PostgreSQL type.
    pub(crate) types: Vec<u32>,
    /// The OIDs of the parameters' types, for a query from the PostgreSQL port.
    pub(crate) parameter_types: Vec<u32>,
    pub(crate) records_per_row: usize,
}

pub(crate) async fn plan(
    query: &Query,
    environment: &Environment<'_>,
    session: SessionStateBuilder,
) -> Result<Planned> {
    let relation = bind::bind(query, environment)?;
    let names = output::names(query, &relation, environment);
    let types = relation.attributes.iter().map(|one| one.term.oid()).collect();
    let session = optimise::session(session);
    let mut plan = output::convert(relation, environment)?;
    let records_per_row = packing::records_per_row(&plan);
    if !environment.session.is_some_and(|session| session.is_described_only) {
        let limited =
            LogicalPlanBuilder::new(shared::run(plan, &session).await?).limit(0, Some(environment.rows_max))?;
        plan = optimise::rewrite(limited.build()?)?;
    }
    let parameter_types = parameter_types(environment);
    Ok(Planned { frame: DataFrame::new(session, plan), names, types, parameter_types, records_per_row })
}

fn parameter_types(environment: &Environment<'_>) -> Vec<u32> {
    let inferred = environment.inferred.lock();
    let declared = environment.session.iter().flat_map(|session| &session.parameter_types);
    let resolve = |(position, oid): (usize, &u32)| match *oid {
        types::UNSPECIFIED => inferred.get(&position).copied().unwrap_or(types::TEXT),
        oid => oid,
    };
    declared.enumerate().map(resolve).collect()
}
