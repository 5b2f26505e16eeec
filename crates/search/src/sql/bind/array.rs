//! Builds, joins and casts arrays.

use crate::sql::refusal::{refusal, refuse};
use crate::sql::scalar::{INVALID_ARRAY, ScalarBuilder};
use crate::sql::term::{SqlType, Term, coalesce};
use datafusion::common::Result;
use datafusion::functions::string::concat_ws;
use datafusion::logical_expr::{Expr, lit};
use serde_json::Value as Json;

pub(super) fn check_not_nested(element: &Term) -> Result<()> {
    if element.kind == SqlType::Array {
        refuse!("an array has one dimension: write array_to_string(x, ',') for its elements");
    }
    Ok(())
}

/// Builds `ARRAY[…]` of values, which keep their types.
pub(super) fn build_array(scalars: ScalarBuilder, elements: Vec<Term>) -> Result<Term> {
    let texts =
        elements.iter().map(|element| check_not_nested(element).and_then(|()| scalars.output_text(element.clone())));
    let quoted = texts.map(|text| Ok(scalars.call("as element", [text?])?.expr)).collect::<Result<Vec<Expr>>>()?;
    let constants: Option<Vec<&str>> =
        quoted.iter().map(|element| Some(element.as_literal()?.try_as_str()?.unwrap_or("null"))).collect();
    let json = match constants {
        Some(constants) => lit(format!("[{}]", constants.join(","))),
        None => {
            let quoted_or_null = quoted.iter().map(|element| coalesce(element.clone(), lit("null")));
            concat_ws().call(vec![
                lit(""),
                lit("["),
                concat_ws().call([lit(",")].into_iter().chain(quoted_or_null).collect()),
                lit("]"),
            ])
        }
    };
    Ok(Term::new(json, SqlType::Array).with_element_kind(elements.first().map_or(SqlType::Text, Term::postgresql_kind)))
}

/// Binds `||` of two arrays, or of an array and an element. A null array counts as empty.
pub(super) fn concatenate(scalars: ScalarBuilder, kind: SqlType, operands: [&Term; 2]) -> Result<Term> {
    let [a, b] = operands.map(|operand| match operand.kind {
        SqlType::Array => Ok(operand.clone()),
        SqlType::Unknown => cast_to_array(scalars, operand.clone(), &|element| scalars.cast(element, kind)),
        _ => build_array(scalars, vec![operand.clone()]),
    });
    let a = a?;
    let b = b?;
    if a.element_kind() != b.element_kind() && !(a.element_kind().is_integer() && b.element_kind().is_integer()) {
        refuse!("the elements of these arrays do not go together: cast them to one type");
    }
    let kind = a.element_kind().max(b.element_kind());
    let first_non_null = coalesce(a.expr.clone(), b.expr.clone());
    Ok(Term::new(coalesce(scalars.with_postgresql_dialect().call("||", [a, b])?.expr, first_non_null), SqlType::Array)
        .with_element_kind(kind))
}

/// Returns the elements of a constant array, array literal or JSON list, as untyped literals.
pub(super) fn constant_elements(term: &Term) -> Result<Option<Vec<Term>>> {
    let Some(text) = term.as_text() else { return Ok(None) };
    let elements = if matches!(term.kind, SqlType::Array | SqlType::Json) {
        let to_text = |element: Json| {
            (!element.is_null()).then(|| element.as_str().map_or_else(|| element.to_string(), str::to_owned))
        };
        serde_json::from_str::<Vec<Json>>(text).ok().map(|elements| elements.into_iter().map(to_text).collect())
    } else {
        model::sql::array::parse(text)
    };
    let term =
        |element: Option<String>| element.map_or(Term::null(SqlType::Unknown), |text| Term::untyped_literal(&text));
    Ok(Some(elements.ok_or_else(|| refusal(INVALID_ARRAY))?.into_iter().map(term).collect()))
}

/// Casts a value to an array, and each of its elements by `cast`.
pub(super) fn cast_to_array(scalars: ScalarBuilder, term: Term, cast: &dyn Fn(Term) -> Result<Term>) -> Result<Term> {
    let kind = cast(Term::null(SqlType::Unknown))?.kind;
    let result = if let Some(elements) = constant_elements(&term)? {
        let with_type = |element: Term| {
            if term.style.element_kind.is_some() {
                scalars.input_text(element.expr, term.element_kind())
            } else {
                Ok(element)
            }
        };
        build_array(scalars, elements.into_iter().map(|element| cast(with_type(element)?)).collect::<Result<_>>()?)?
    } else if term.is_null() {
        Term::null(SqlType::Array)
    } else if term.kind == SqlType::Array
        && term.element_kind().is_integer()
        && (kind.is_integer() || kind == SqlType::Text)
    {
        term
    } else if term.element_kind() == kind && term.postgresql_kind() != SqlType::Json {
        scalars.cast(term, SqlType::Array)?
    } else {
        refuse!("only a constant becomes an array of another type: write ARRAY(SELECT x::text FROM unnest(list) x)")
    };
    Ok(result.with_element_kind(kind))
}
