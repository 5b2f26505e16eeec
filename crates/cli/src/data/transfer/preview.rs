//! The beginning of a dry run: the decisions about a file, and its first rows as they would be stored.

use super::convert::ColumnFormat;
use super::dates::DateOrder;
use super::lines::SourceStyle;
use super::numbers::DecimalMark;
use super::rows::RowReader;
use crate::terminal::show::{self, sanitise};
use anyhow::Result;
use indicatif::ProgressBar;
use model::{FieldKind, Value};
use store::types::FieldSpec as Field;

const PREVIEW_ROWS: usize = 10;

pub(super) fn describe(reader: &RowReader<'_>) -> Result<String> {
    let survey = &reader.survey;
    let mut lines = vec![format!("The file is {}.", reader.input.describe())];
    if let SourceStyle::Delimited(delimiter) = survey.style {
        lines.push(format!("The delimiter is {delimiter:?}."));
    }
    if !survey.skipped_columns.is_empty() {
        lines.push(format!("These columns are left out: {}.", survey.skipped_columns.join(", ")));
    }
    let mut fields: Vec<&Field> = Vec::new();
    for (field, format) in reader.layout.fields.iter().zip(&survey.formats) {
        fields.extend(format.map(|_| field));
        let decision = format.map_or("no values in the file", |format| describe_format(field.kind, format));
        lines.push(format!("{} ({}): {decision}", field.name, show::to_text(&field.kind)));
    }
    let mut table =
        show::empty_table(["line", "key"].into_iter().chain(fields.iter().map(|field| field.name.as_str())));
    for row in reader.open(&ProgressBar::hidden())?.take(PREVIEW_ROWS) {
        let cells: Vec<String> = match row? {
            Ok(row) => {
                let values = fields.iter().map(|field| {
                    let value = row.fields.get(&field.name).and_then(|json| Value::from_json(field.kind, json).ok());
                    match value {
                        // Quotes show spaces and empty texts.
                        Some(Value::Text(text)) => format!("\"{text}\""),
                        other => show::to_text(&other.map(|value| value.to_text_json())),
                    }
                });
                [row.line.to_string(), row.key.clone()].into_iter().chain(values).collect()
            }
            Err(refused) => vec![refused[0].line.to_string(), "(refused)".to_owned()],
        };
        table.add_row(cells.iter().map(|cell| sanitise(cell)).collect::<Vec<_>>());
    }
    Ok(format!("{}\n{table}", show::join_lines(lines)))
}

fn describe_format(kind: FieldKind, format: ColumnFormat) -> &'static str {
    match (kind, format.decimal_mark, format.date_order) {
        (FieldKind::Int | FieldKind::Float | FieldKind::Decimal, mark, _) => match mark {
            Some(DecimalMark::Comma) => "a comma is before fractions, as in 1.234,5",
            Some(DecimalMark::Point) => "a point is before fractions, as in 1,234.5",
            None => "no decimal mark is known; numbers such as 1.234 would need --decimal",
        },
        (FieldKind::Time | FieldKind::Date, _, order) => match order {
            Some(DateOrder::DayFirst) => "the day comes first, as in 18/12/2026",
            Some(DateOrder::MonthFirst) => "the month comes first, as in 12/18/2026",
            None => "no order is known; dates such as 05/12/2026 would need --dates",
        },
        _ => "as written",
    }
}
