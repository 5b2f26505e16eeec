//! Builds, joins and casts arrays.

use crate::sql::refusal::{refusal, refuse};
use crate::sql::scalar::{NO_ARRAY, Scalars};
use crate::sql::term::{Kind, Term, coalesce};
use datafusion::common::Result;
use datafusion::functions::string::concat_ws;
use datafusion::logical_expr::{Expr, lit};
use serde_json::Value as Json;

pub(super) fn check_flat(element: &Term) -> Result<()> {
    if element.kind == Kind::Array {
        refuse!("an array has one dimension: write array_to_string(x, ',') for its elements");
    }
    Ok(())
}

/// Builds `ARRAY[…]` of values, which keep their types.
pub(super) fn array(scalars: Scalars, elements: Vec<Term>) -> Result<Term> {
    let texts = elements.iter().map(|one| check_flat(one).and_then(|()| scalars.output(one.clone())));
    let quoted = texts.map(|text| Ok(scalars.call("as element", [text?])?.expr)).collect::<Result<Vec<Expr>>>()?;
    let constants: Option<Vec<&str>> =
        quoted.iter().map(|one| Some(one.as_literal()?.try_as_str()?.unwrap_or("null"))).collect();
    let json = match constants {
        Some(constants) => lit(format!("[{}]", constants.join(","))),
        None => {
            let all = quoted.iter().map(|one| coalesce(one.clone(), lit("null")));
            concat_ws().call(vec![
                lit(""),
                lit("["),
                concat_ws().call([lit(",")].into_iter().chain(all).collect()),
                lit("]"),
            ])
        }
    };
    Ok(Term::new(json, Kind::Array).with_elements(elements.first().map_or(Kind::Text, Term::postgresql_kind)))
}

/// Binds `||` of two arrays, or of an array and an element. A null array counts as empty.
pub(super) fn concatenate(scalars: Scalars, kind: Kind, both: [&Term; 2]) -> Result<Term> {
    let [a, b] = both.map(|one| match one.kind {
        Kind::Array => Ok(one.clone()),
        Kind::Unknown => cast_to_array(scalars, one.clone(), &|element| scalars.cast(element, kind)),
        _ => array(scalars, vec![one.clone()]),
    });
    let a = a?;
    let b = b?;
    if a.element() != b.element() && !(a.element().is_integer() && b.element().is_integer()) {
        refuse!("the elements of these arrays do not go together: cast them to one type");
    }
    let kind = a.element().max(b.element());
    let either = coalesce(a.expr.clone(), b.expr.clone());
    Ok(Term::new(coalesce(scalars.postgresql().call("||", [a, b])?.expr, either), Kind::Array).with_elements(kind))
}

/// Returns the elements of a constant array, array literal or JSON list, as untyped literals.
pub(super) fn constant_elements(term: &Term) -> Result<Option<Vec<Term>>> {
    let Some(text) = term.as_text() else { return Ok(None) };
    let elements = if matches!(term.kind, Kind::Array | Kind::Json) {
        let text_of = |one: Json| (!one.is_null()).then(|| one.as_str().map_or_else(|| one.to_string(), str::to_owned));
        serde_json::from_str::<Vec<Json>>(text).ok().map(|all| all.into_iter().map(text_of).collect())
    } else {
        model::sql::array::parse(text)
    };
    let term = |one: Option<String>| one.map_or(Term::null(Kind::Unknown), |text| Term::quoted(&text));
    Ok(Some(elements.ok_or_else(|| refusal(NO_ARRAY))?.into_iter().map(term).collect()))
}

/// Casts a value to an array, and each of its elements by `cast`.
pub(super) fn cast_to_array(scalars: Scalars, term: Term, cast: &dyn Fn(Term) -> Result<Term>) -> Result<Term> {
    let kind = cast(Term::null(Kind::Unknown))?.kind;
    let result = if let Some(elements) = constant_elements(&term)? {
        let typed =
            |one: Term| if term.style.element.is_some() { scalars.input(one.expr, term.element()) } else { Ok(one) };
        array(scalars, elements.into_iter().map(|one| cast(typed(one)?)).collect::<Result<_>>()?)?
    } else if term.is_null() {
        Term::null(Kind::Array)
    } else if term.kind == Kind::Array && term.element().is_integer() && (kind.is_integer() || kind == Kind::Text) {
        term
    } else if term.element() == kind && term.postgresql_kind() != Kind::Json {
        scalars.cast(term, Kind::Array)?
    } else {
        refuse!("only a constant becomes an array of another type: write ARRAY(SELECT x::text FROM unnest(list) x)")
    };
    Ok(result.with_elements(kind))
}
