//! Converts the text of a filter to a [`Filter`]: names become ids of visible fields, and texts become values.

mod syntax;

pub(super) use syntax::FilterExpression;

use api::ApiResult;
use api::problem::{Problem, Violation};
use machine::compat::since;
use model::column::ColumnForm;
use model::filter::{Filter, Predicate};
use model::index::CompareOp;
use model::{Field, FieldKind, Table, Value};
use replica::auth::authorize::AuthorizedTable;
use replica::control::UPGRADE_REQUIRED;
use syntax::FieldComparison;

/// The number of words in one `words(FIELD):"…"`. More are refused.
const WORDS_MAX: usize = 16;

/// Parses a filter on the fields that the session may see. `path` is its location in the request, for errors.
pub(crate) fn resolve(target: &AuthorizedTable, text: &str, path: &str) -> ApiResult<Filter> {
    convert(target, &parse(text, path)?, path)
}

pub(super) fn parse<'a>(text: &'a str, path: &str) -> ApiResult<FilterExpression<'a>> {
    syntax::parse(text).map_err(|message| Problem::invalid(path, message))
}

/// Converts a parsed filter. The error lists all violations.
pub(super) fn convert(target: &AuthorizedTable, expression: &FilterExpression<'_>, path: &str) -> ApiResult<Filter> {
    let mut violations = Vec::new();
    let filter = convert_expression(&target.table, expression, path, &mut violations);
    violations.dedup();
    if filter.uses_key() && target.control.feature_version < since::KEY_FILTERS {
        return Err(Problem::conflict(UPGRADE_REQUIRED));
    }
    if violations.is_empty() { Ok(filter) } else { Err(Problem::Invalid { violations }) }
}

fn convert_expression(
    table: &Table,
    expression: &FilterExpression<'_>,
    path: &str,
    violations: &mut Vec<Violation>,
) -> Filter {
    match expression {
        FilterExpression::All(parts) => {
            Filter::All(parts.iter().map(|part| convert_expression(table, part, path, violations)).collect())
        }
        FilterExpression::Any(parts) => {
            Filter::Any(parts.iter().map(|part| convert_expression(table, part, path, violations)).collect())
        }
        FilterExpression::Not(part) => Filter::Not(Box::new(convert_expression(table, part, path, violations))),
        FilterExpression::Comparison(comparison) => convert_comparison(table, comparison).unwrap_or_else(|message| {
            violations.push(Violation { at: format!("{path}.{}", comparison.field), message });
            Filter::EVERYTHING
        }),
    }
}

/// Returns whether a name that no field has stands for the key.
pub(super) fn is_key(name: &str) -> bool {
    matches!(name, "key" | "_key")
}

fn convert_comparison(table: &Table, comparison: &FieldComparison<'_>) -> Result<Filter, String> {
    let field = match (table.field(comparison.field), comparison.form, &comparison.value) {
        (Some(field), ..) => field,
        (None, ..) if !is_key(comparison.field) => return Err("there is no such field".into()),
        (None, ColumnForm::Plain, Some(text)) => return Ok(Filter::Key(comparison.compare, text.to_string())),
        (None, ..) => return Err("the key is a text that is never null, and is compared as it is".into()),
    };
    comparison.form.check_kind(field.kind)?;
    let predicate =
        |compare, value| Filter::Predicate(Predicate { field: field.id, form: comparison.form, compare, value });
    match (comparison.form, comparison.value.as_deref()) {
        (ColumnForm::Plain | ColumnForm::Fold, None) => Ok(predicate(comparison.compare, Value::Null)),
        (ColumnForm::Plain | ColumnForm::Fold, Some(text)) => {
            Ok(predicate(comparison.compare, comparison.form.convert(parse_value(field, comparison.compare, text)?)))
        }
        (ColumnForm::Each | ColumnForm::Words, None) => Err("null is no member and no word".into()),
        (ColumnForm::Each, Some(text)) => match comparison.compare {
            CompareOp::Equal | CompareOp::Prefix => Ok(predicate(comparison.compare, Value::Text(text.to_owned()))),
            _ => Err("members are compared with :, = or IN".into()),
        },
        (ColumnForm::Words, Some(text)) => {
            let words = model::fold::words(text);
            if !(1..=WORDS_MAX).contains(&words.len()) {
                return Err(format!("1 to {WORDS_MAX} words of letters or digits, not {}", words.len()));
            }
            Ok(Filter::All(words.into_iter().map(|word| predicate(CompareOp::Prefix, Value::Text(word))).collect()))
        }
    }
}

fn parse_value(field: &Field, compare: CompareOp, text: &str) -> Result<Value, String> {
    if compare == CompareOp::Prefix && field.kind != FieldKind::Text {
        return Err(format!("a prefix match requires a text field, and this is of kind {}", field.kind.name()));
    }
    if field.kind == FieldKind::List {
        return Err(format!("a list is compared only with null; {}:VALUE finds a member", field.name));
    }
    // In a filter, values of every kind are texts.
    let json = match field.kind {
        FieldKind::Bool | FieldKind::Float => serde_json::from_str(text).unwrap_or_else(|_| text.into()),
        _ => text.into(),
    };
    Value::from_json(field.kind, &json).map_err(|error| error.to_string())
}
