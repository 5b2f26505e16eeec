//! The names and types of a result's columns. Clients rely on those of the HTTP API, so only the PostgreSQL port has
//! PostgreSQL's.

use super::bind::Relation;
use super::environment::Environment;
use super::scalar::Scalars;
use super::term::{Form, Kind, Term};
use super::{generated, plan};
use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::Result;
use datafusion::logical_expr::{Expr, LogicalPlan, cast, lit};
use datafusion::sql::sqlparser::ast::Query;

/// An expression without `AS` has the name that the engine's planner gives it, or else its text.
pub(super) fn names(query: &Query, relation: &Relation, environment: &Environment<'_>) -> Vec<String> {
    let own = relation.attributes.iter();
    if environment.session.is_some() {
        return own.map(|one| one.name.clone()).collect();
    }
    let is_needed = own.clone().any(|one| one.text.as_ref().is_some_and(|text| text != "count(*)"));
    let theirs = if is_needed { generated::names(query, environment) } else { None };
    let theirs = theirs.filter(|names| names.len() == own.len()).unwrap_or_default();
    let name = |(at, one): (usize, &super::bind::Attribute)| match &one.text {
        Some(text) => theirs.get(at).unwrap_or(text).clone(),
        None => one.name.clone(),
    };
    own.enumerate().map(name).collect()
}

pub(super) fn convert(relation: Relation, environment: &Environment<'_>) -> Result<LogicalPlan> {
    let scalars = Scalars::of(environment);
    let columns = relation.attributes.into_iter().enumerate();
    let column = if environment.session.is_some() { text } else { column };
    let columns = columns.map(|(at, one)| Ok(column(one.term, scalars)?.alias(at.to_string())));
    plan::project(relation.plan, columns.collect::<Result<Vec<_>>>()?)
}

fn text(term: Term, scalars: Scalars) -> Result<Expr> {
    // Clients get an `integer` as such, although it is calculated with 64 bits.
    let term = if term.kind == Kind::Int { scalars.call("with bits", [term, Term::int(32)])? } else { term };
    Ok(scalars.output(term)?.expr)
}

fn column(term: Term, scalars: Scalars) -> Result<Expr> {
    let as_kind = |kind| Ok(scalars.cast(term.clone(), kind)?.expr);
    match (term.kind, term.style.form) {
        (Kind::Numeric, Form::Decimal) => Ok(term.expr),
        (Kind::Numeric, Form::Plain) if term.style.scale == Some(0) => as_kind(Kind::BigInt),
        (Kind::Numeric, Form::Amount) => Ok(scalars.call("as amount", [term])?.expr),
        (Kind::Numeric, _) => as_kind(Kind::Float),
        (Kind::Float, _) => Ok(scalars.call("in range", [term])?.expr),
        (Kind::Array, _) => {
            let is_bare = term.element().is_number() || matches!(term.element(), Kind::Bool | Kind::Json);
            Ok(scalars.call("as list", [term, Term::bool(lit(is_bare))])?.expr)
        }
        (Kind::Time, _) => as_kind(Kind::Text),
        (Kind::Interval, Form::Duration) => Ok(cast(as_kind(Kind::BigInt)?, DataType::Duration(TimeUnit::Millisecond))),
        (Kind::Interval, _) => Ok(scalars.call("as words", [term])?.expr),
        (Kind::Local, Form::Date) => as_kind(Kind::Date),
        (Kind::Local | Kind::Instant, _) => {
            let has_offset = !term.style.is_bare;
            let (instant, Scalars { zone, .. }) = scalars.moment(term)?;
            let millis = scalars.cast(instant, Kind::BigInt)?.expr;
            Ok(cast(millis, DataType::Timestamp(TimeUnit::Millisecond, has_offset.then(|| zone.to_string().into()))))
        }
        _ => Ok(term.expr),
    }
}
