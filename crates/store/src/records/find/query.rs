//! The filter and the order of a list: first as they are written, and then with the ids of visible fields.

use crate::records::filter::{self, FilterExpression};
use crate::types::RecordListOptions;
use api::ApiResult;
use api::problem::Problem;
use model::column::{ColumnForm, ColumnName};
use model::filter::{Filter, Predicate};
use model::limit::NAME_BYTES_MAX;
use model::{Column, Table};
use replica::auth::authorize::AuthorizedTable;

/// The number of columns of an order. An index has twice as many, so that equalities fit in front of them.
const ORDER_COLUMNS_MAX: usize = 4;

/// The filter and order of a request, with fields still as names.
pub(in crate::records) struct ParsedQuery<'a> {
    filter: Option<FilterExpression<'a>>,
    order: Vec<ColumnName<'a>>,
}

/// The filter and order of a request, with the ids of visible fields.
pub(in crate::records) struct ResolvedQuery {
    pub filter: Filter,
    pub order: SortOrder,
}

#[derive(Default)]
pub(in crate::records) struct SortOrder {
    pub columns: Vec<Column>,
    /// If the key follows the columns: whether it is descending.
    pub key_descending: Option<bool>,
}

impl<'a> ParsedQuery<'a> {
    pub fn parse(range: &'a RecordListOptions) -> ApiResult<Self> {
        let filter = range.filter.as_deref().map(|text| filter::parse(text, "filter")).transpose()?;
        Ok(Self { filter, order: range.order.iter().flat_map(|text| text.split(',')).map(ColumnName::parse).collect() })
    }

    /// Returns the names of the fields, each as often as it is written.
    pub fn field_names(&self) -> Vec<&'a str> {
        self.filter
            .iter()
            .flat_map(FilterExpression::field_names)
            .chain(self.order.iter().map(|name| name.field))
            .collect()
    }

    pub fn resolve(&self, target: &AuthorizedTable) -> ApiResult<ResolvedQuery> {
        let filter =
            self.filter.as_ref().map(|expression| filter::convert(target, expression, "filter")).transpose()?;
        let order = resolve_order(&target.table, &self.order).map_err(|message| Problem::invalid("order", message))?;
        Ok(ResolvedQuery { filter: filter.unwrap_or(Filter::EVERYTHING), order })
    }
}

impl ResolvedQuery {
    /// Returns the tests of a query that has only plain ones joined by `AND`, and at most one plain field as its order.
    pub fn simple_predicates(&self) -> Option<Vec<&Predicate>> {
        let SortOrder { columns, key_descending } = &self.order;
        if key_descending.is_some()
            || columns.len() > 1
            || columns.iter().any(|column| column.form != ColumnForm::Plain)
        {
            return None;
        }
        let parts = match &self.filter {
            Filter::All(parts) => parts.as_slice(),
            other => std::slice::from_ref(other),
        };
        let predicates = parts.iter().map(|part| match part {
            Filter::Predicate(predicate) if predicate.form == ColumnForm::Plain => Some(predicate),
            _ => None,
        });
        predicates.collect()
    }
}

fn resolve_order(table: &Table, names: &[ColumnName<'_>]) -> Result<SortOrder, String> {
    let mut order = SortOrder::default();
    for name in names {
        if order.key_descending.is_some() {
            return Err("no two records have the same key, so it comes last".into());
        }
        let column = match table.field(name.field) {
            Some(field) => name.resolve(field.id, field.kind)?,
            None if name.form == ColumnForm::Plain && filter::is_key(name.field) => {
                order.key_descending = Some(name.descending);
                continue;
            }
            None => {
                return Err(format!(
                    "there is no field '{}'",
                    name.field.chars().take(NAME_BYTES_MAX).collect::<String>()
                ));
            }
        };
        if column.form.is_multi_valued() {
            return Err(format!("'{name}' has several values in one record, and so no order"));
        }
        if order.columns.len() == ORDER_COLUMNS_MAX
            || order.columns.iter().any(|existing| existing.eq_ignore_direction(column))
        {
            return Err(format!("at most {ORDER_COLUMNS_MAX} different fields, and then the key"));
        }
        order.columns.push(column);
    }
    Ok(order)
}
