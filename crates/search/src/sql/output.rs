//! The names and types of a result's columns. Clients of the HTTP API rely on its existing names and types, so only the
//! PostgreSQL port uses PostgreSQL's.

use super::bind::Relation;
use super::environment::QueryEnvironment;
use super::scalar::ScalarBuilder;
use super::term::{OutputForm, SqlType, Term};
use super::{generated_names, plan};
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::Result;
use datafusion::logical_expr::{Expr, LogicalPlan, cast, lit};
use datafusion::sql::sqlparser::ast::Query;

/// An expression without `AS` has the name that the engine's planner gives it, or else its text.
pub(super) fn column_names(query: &Query, relation: &Relation, environment: &QueryEnvironment<'_>) -> Vec<String> {
    let attributes = relation.attributes.iter();
    if environment.port_session.is_some() {
        return attributes.map(|attribute| attribute.name.clone()).collect();
    }
    let needs_engine_names =
        attributes.clone().any(|attribute| attribute.expr_text.as_ref().is_some_and(|text| text != "count(*)"));
    let engine_names = if needs_engine_names { generated_names::column_names(query, environment) } else { None };
    let engine_names = engine_names.filter(|names| names.len() == attributes.len()).unwrap_or_default();
    let name = |(index, attribute): (usize, &super::bind::Attribute)| match &attribute.expr_text {
        Some(text) => engine_names.get(index).unwrap_or(text).clone(),
        None => attribute.name.clone(),
    };
    attributes.enumerate().map(name).collect()
}

pub(super) fn convert(relation: Relation, environment: &QueryEnvironment<'_>) -> Result<LogicalPlan> {
    let scalars = ScalarBuilder::new(environment);
    let columns = relation.attributes.into_iter().enumerate();
    let convert_column = if environment.port_session.is_some() { to_port_column } else { to_api_column };
    let columns =
        columns.map(|(index, attribute)| Ok(convert_column(attribute.term, scalars)?.alias(index.to_string())));
    plan::project(relation.plan, columns.collect::<Result<Vec<_>>>()?)
}

fn to_port_column(term: Term, scalars: ScalarBuilder) -> Result<Expr> {
    // Clients get an `integer` as such, although it is calculated with 64 bits.
    let term = if term.kind == SqlType::Int { scalars.call("with bits", [term, Term::int(32)])? } else { term };
    Ok(scalars.output_text(term)?.expr)
}

fn to_api_column(term: Term, scalars: ScalarBuilder) -> Result<Expr> {
    let as_kind = |kind| Ok(scalars.cast(term.clone(), kind)?.expr);
    match (term.kind, term.style.form) {
        (SqlType::Numeric, OutputForm::Decimal) => Ok(term.expr),
        (SqlType::Numeric, OutputForm::Plain) if term.style.scale == Some(0) => as_kind(SqlType::BigInt),
        (SqlType::Numeric, OutputForm::Amount) => Ok(scalars.call("as amount", [term])?.expr),
        (SqlType::Numeric, _) => as_kind(SqlType::Float),
        (SqlType::Float, _) => Ok(scalars.call("in range", [term])?.expr),
        (SqlType::Array, _) => {
            let is_unquoted =
                term.element_kind().is_number() || matches!(term.element_kind(), SqlType::Bool | SqlType::Json);
            Ok(scalars.call("as list", [term, Term::bool(lit(is_unquoted))])?.expr)
        }
        (SqlType::Time, _) => as_kind(SqlType::Text),
        (SqlType::Interval, OutputForm::Duration) => {
            Ok(cast(as_kind(SqlType::BigInt)?, DataType::Duration(TimeUnit::Millisecond)))
        }
        (SqlType::Interval, _) => Ok(scalars.call("as words", [term])?.expr),
        (SqlType::Local, OutputForm::Date) => as_kind(SqlType::Date),
        (SqlType::Local | SqlType::Instant, _) => {
            let has_offset = !term.style.omits_offset;
            let (instant, ScalarBuilder { zone, .. }) = scalars.instant_and_zone(term)?;
            let millis = scalars.cast(instant, SqlType::BigInt)?.expr;
            Ok(cast(millis, DataType::Timestamp(TimeUnit::Millisecond, has_offset.then(|| zone.to_string().into()))))
        }
        _ => Ok(term.expr),
    }
}
