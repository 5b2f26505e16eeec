//! Converts the text of a filter to a [`Filter`]: names become ids of visible fields, and texts become values.

mod syntax;

pub(super) use syntax::Expression;

use api::ApiResult;
use api::problem::{Problem, Violation};
use machine::compat::since;
use model::column::ColumnForm;
use model::filter::{Filter, Predicate};
use model::index::CompareOp;
use model::{Field, FieldKind, Table, Value};
use replica::auth::authorize::AuthorizedTable;
use replica::control::UPGRADE_REQUIRED;
use syntax::Comparison;

/// The number of words in one `words(FIELD):"…"`. More are refused.
const WORDS_MAX: usize = 16;

/// Parses a filter on the fields that the session may see. `path` is its location in the request, for errors.
pub(crate) fn resolve(target: &AuthorizedTable, text: &str, at: &str) -> ApiResult<Filter> {
    convert(target, &parse(text, at)?, at)
}

pub(super) fn parse<'a>(text: &'a str, at: &str) -> ApiResult<Expression<'a>> {
    syntax::parse(text).map_err(|message| Problem::invalid(at, message))
}

/// Converts a parsed filter. The error lists all violations.
pub(super) fn convert(target: &AuthorizedTable, expression: &Expression<'_>, at: &str) -> ApiResult<Filter> {
    let mut violations = Vec::new();
    let filter = converted(&target.table, expression, at, &mut violations);
    violations.dedup();
    if filter.uses_key() && target.control.feature_version < since::KEY_FILTERS {
        return Err(Problem::conflict(UPGRADE_REQUIRED));
    }
    if violations.is_empty() { Ok(filter) } else { Err(Problem::Invalid { violations }) }
}

fn converted(table: &Table, expression: &Expression<'_>, at: &str, violations: &mut Vec<Violation>) -> Filter {
    match expression {
        Expression::All(parts) => {
            Filter::All(parts.iter().map(|part| converted(table, part, at, violations)).collect())
        }
        Expression::Any(parts) => {
            Filter::Any(parts.iter().map(|part| converted(table, part, at, violations)).collect())
        }
        Expression::Not(part) => Filter::Not(Box::new(converted(table, part, at, violations))),
        Expression::Comparison(one) => comparison(table, one).unwrap_or_else(|message| {
            violations.push(Violation { at: format!("{at}.{}", one.field), message });
            Filter::EVERYTHING
        }),
    }
}

/// Returns whether a name that no field has stands for the key.
pub(super) fn is_key(name: &str) -> bool {
    matches!(name, "key" | "_key")
}

fn comparison(table: &Table, one: &Comparison<'_>) -> Result<Filter, String> {
    let field = match (table.field(one.field), one.form, &one.value) {
        (Some(field), ..) => field,
        (None, ..) if !is_key(one.field) => return Err("there is no such field".into()),
        (None, ColumnForm::Plain, Some(text)) => return Ok(Filter::Key(one.compare, text.to_string())),
        (None, ..) => return Err("the key is a text that is never null, and is compared as it is".into()),
    };
    one.form.check_kind(field.kind)?;
    let test = |compare, value| Filter::Predicate(Predicate { field: field.id, form: one.form, compare, value });
    match (one.form, one.value.as_deref()) {
        (ColumnForm::Plain | ColumnForm::Fold, None) => Ok(test(one.compare, Value::Null)),
        (ColumnForm::Plain | ColumnForm::Fold, Some(text)) => {
            Ok(test(one.compare, one.form.convert(value(field, one.compare, text)?)))
        }
        (ColumnForm::Each | ColumnForm::Words, None) => Err("null is no member and no word".into()),
        (ColumnForm::Each, Some(text)) => match one.compare {
            CompareOp::Equal | CompareOp::Prefix => Ok(test(one.compare, Value::Text(text.to_owned()))),
            _ => Err("members are compared with :, = or IN".into()),
        },
        (ColumnForm::Words, Some(text)) => {
            let words = model::fold::words(text);
            if !(1..=WORDS_MAX).contains(&words.len()) {
                return Err(format!("1 to {WORDS_MAX} words of letters or digits, not {}", words.len()));
            }
            Ok(Filter::All(words.into_iter().map(|word| test(CompareOp::Prefix, Value::Text(word))).collect()))
        }
    }
}

fn value(field: &Field, compare: CompareOp, text: &str) -> Result<Value, String> {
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
