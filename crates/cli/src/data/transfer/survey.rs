//! Decides how each column of a file writes numbers and times, from all of its cells. The memory is that of one row.

use super::convert::{Cell, Cells, Format};
use super::dates::{self, Order};
use super::lines::{Lines, Style};
use super::numbers::{self, Mark};
use super::times;
use anyhow::Result;
use api::types::FieldSpec as Field;
use model::FieldKind;

pub(super) struct Survey {
    pub(super) style: Style,
    pub(super) left_out: Vec<String>,
    /// The format of each field of the table; `None` if the file does not have the field.
    pub(super) formats: Vec<Option<Format>>,
    /// The number of empty cells beyond the header that all rows have.
    pub(super) surplus: usize,
    /// Whether the file has quotes that it does not need, so that quotes say nothing about a cell.
    pub(super) has_idle_quotes: bool,
}

/// The different formats that the cells of a column prove.
#[derive(Clone, Default)]
struct Seen {
    marks: Vec<Mark>,
    orders: Vec<Order>,
    dotted: Vec<Order>,
    has_doubtful_times: bool,
}

impl Survey {
    pub(super) fn of(lines: Lines<'_>, fields: &[Field], options: &Cells) -> Result<Self> {
        let mut columns: Vec<Option<Seen>> = vec![None; fields.len()];
        let (mut surplus, mut has_idle_quotes) = (usize::MAX, false);
        for line in lines.rows {
            let line = line?;
            surplus = surplus.min(line.surplus.unwrap_or(usize::MAX));
            has_idle_quotes = has_idle_quotes || line.has_idle_quotes();
            for (field, cell) in &line.cells {
                let seen = columns[*field].get_or_insert_default();
                // The cells of a broken row may be in other columns than their own.
                if line.refused.is_empty() {
                    seen.add(fields[*field].kind, cell);
                }
            }
        }
        let mut marks = Vec::new();
        columns.iter().flatten().flat_map(|seen| &seen.marks).for_each(|mark| note(&mut marks, Some(*mark)));
        let style = lines.style;
        let formats = columns.iter().zip(fields).map(|(seen, field)| {
            let seen = seen.as_ref()?;
            Some(Format {
                mark: options.decimal.or_else(|| seen.mark(field.kind, &marks, style)),
                order: options.dates.or_else(|| only(&seen.orders)),
                // Dots put the day first, unless the column proves the opposite.
                dotted: match seen.dotted.as_slice() {
                    [Order::MonthFirst] => options.dates.unwrap_or(Order::MonthFirst),
                    _ => Order::DayFirst,
                },
                has_doubtful_times: seen.has_doubtful_times,
                has_idle_quotes,
            })
        });
        Ok(Self { style, left_out: lines.left_out, formats: formats.collect(), surplus, has_idle_quotes })
    }
}

impl Seen {
    fn add(&mut self, kind: FieldKind, cell: &Cell) {
        let Some(text) = cell.text() else { return };
        match kind {
            FieldKind::Int | FieldKind::Float | FieldKind::Decimal if !matches!(cell, Cell::Number(_)) => {
                note(&mut self.marks, numbers::proven(text));
            }
            FieldKind::Time | FieldKind::Date => {
                self.has_doubtful_times |= times::is_doubtful(text);
                if let Some((order, separator)) = dates::proven(text) {
                    note(if separator == '.' { &mut self.dotted } else { &mut self.orders }, Some(order));
                }
            }
            _ => {}
        }
    }

    /// Returns the decimal mark that the column proves, or else the one that the file's other columns prove.
    fn mark(&self, kind: FieldKind, others: &[Mark], style: Style) -> Option<Mark> {
        // Programs write a point. A semicolon or tab hints at a spreadsheet, in a country that is not known.
        let is_from_program = matches!(style, Style::Delimited(',') | Style::Typed);
        match (self.marks.as_slice(), others) {
            ([], [Mark::Point]) if kind == FieldKind::Int && !is_from_program => None,
            ([], [mark]) => Some(*mark),
            ([], []) if is_from_program && kind != FieldKind::Int => Some(Mark::Point),
            (marks, _) => only(marks),
        }
    }
}

fn note<T: PartialEq>(seen: &mut Vec<T>, found: Option<T>) {
    let new = found.filter(|found| !seen.contains(found));
    seen.extend(new);
}

fn only<T: Copy>(seen: &[T]) -> Option<T> {
    if let [one] = seen { Some(*one) } else { None }
}
