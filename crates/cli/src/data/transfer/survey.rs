//! Infers the number and time formats of each column from all of its cells. Only one row is in memory at a time.

use super::convert::{Cell, Cells, Format};
use super::dates::{self, Order};
use super::lines::{Layout, Lines, Style};
use super::numbers::{self, Mark};
use super::remarks::Remarks;
use super::texts::Floats;
use super::times::Counts;
use super::widths::Widths;
use anyhow::{Result, ensure};
use model::FieldKind;

pub(super) struct Survey {
    pub(super) style: Style,
    pub(super) left_out: Vec<String>,
    /// The positions of the fields that have a column. JSON has none.
    pub(super) columns: Vec<usize>,
    /// The format of each field of the table; `None` if the file does not have the field.
    pub(super) formats: Vec<Option<Format>>,
    /// The number of empty cells beyond the header that all rows have.
    pub(super) surplus: usize,
    /// The format of the keys.
    pub(super) key: Format,
    pub(super) widths: Widths,
    /// The guessed formats and the suspicious cells, for the user to check.
    pub(super) assumptions: Vec<String>,
}

/// The formats for which the cells of a column give evidence.
#[derive(Clone, Default)]
struct Seen {
    marks: Vec<Mark>,
    /// The marks in numbers that can mean two things.
    unclear: Vec<Mark>,
    orders: Vec<Order>,
    dotted: Vec<Order>,
    counts: Counts,
    floats: Floats,
    /// Whether a number looks like thousands, such as `15.000`. An export puts such fractions in quotes.
    has_round: bool,
    has_quoted_round: bool,
}

impl Survey {
    pub(super) fn of(lines: Lines<'_>, layout: Layout<'_>, options: &Cells) -> Result<Self> {
        let fields = layout.fields;
        for name in options.decimal.iter().filter_map(|choice| choice.field.as_ref()) {
            let is_known = fields.iter().any(|field| field.name.eq_ignore_ascii_case(name));
            ensure!(is_known, "--decimal names '{name}', but the table has no such field");
        }
        let mut columns: Vec<Option<Seen>> = vec![None; fields.len()];
        let mut surplus = usize::MAX;
        let mut has_idle_quotes = false;
        let mut widths = Widths::default();
        let mut keys = Floats::default();
        let mut key_remarks = Remarks::default();
        let mut remarks = vec![Remarks::default(); fields.len()];
        let doubted = |cell: &Cell| !options.keep_texts && !options.is_null(cell);
        for line in lines.rows {
            let line = line?;
            surplus = surplus.min(line.surplus.unwrap_or(usize::MAX));
            has_idle_quotes = has_idle_quotes || line.has_idle_quotes(fields);
            if line.refused.is_empty() {
                widths.add(&line.outline, line.number);
                keys.add(line.key.text().unwrap_or_default());
                if doubted(&line.key) {
                    key_remarks.add_key(line.number, &line.key);
                }
            }
            for (field, cell) in &line.cells {
                let seen = columns[*field].get_or_insert_default();
                // The cells of a broken row may be in other columns than their own.
                if line.refused.is_empty() {
                    seen.add(fields[*field].kind, cell);
                    if doubted(cell) {
                        remarks[*field].add(line.number, cell, fields[*field].kind == FieldKind::Text);
                    }
                }
            }
        }
        let mut marks = Vec::new();
        columns.iter().flatten().flat_map(|seen| &seen.marks).for_each(|mark| note(&mut marks, Some(*mark)));
        options.decimal.iter().for_each(|choice| note(&mut marks, Some(choice.mark)));
        // Programs write a point. A semicolon hints at a spreadsheet, in a country that is not known.
        let style = lines.style;
        let has_commas = columns.iter().flatten().any(|seen| seen.unclear.contains(&Mark::Comma));
        let is_from_program = !has_commas && !matches!(style, Style::Delimited(';') | Style::Workbook);
        let usual = if marks.is_empty() { is_from_program.then_some(Mark::Point) } else { only(&marks) };
        let mut assumptions = Vec::from_iter(widths.assumption().filter(|_| !options.short_rows));
        let formats = columns.iter().zip(fields).map(|(seen, field)| {
            let seen = seen.as_ref()?;
            let known = options.mark(&field.name).or_else(|| only(&seen.marks));
            let is_doubtful = marks.is_empty() && (seen.has_round || seen.has_quoted_round && has_idle_quotes);
            let assumed = usual.filter(|mark| known.is_none() && !is_doubtful && seen.allows(field.kind, *mark));
            assumptions.extend(assumed.map(|mark| assumption(&field.name, mark)));
            Some(Format {
                mark: known.or(assumed),
                order: options.dates.or_else(|| only(&seen.orders)),
                // Dots put the day first, unless the column proves the opposite.
                dotted: match seen.dotted.as_slice() {
                    [Order::MonthFirst] => options.dates.unwrap_or(Order::MonthFirst),
                    _ => Order::DayFirst,
                },
                counts: seen.counts,
                floats: seen.floats.of_column(&field.name),
                has_idle_quotes,
            })
        });
        let formats: Vec<Option<Format>> = formats.collect();
        assumptions.extend(key_remarks.describe(layout.key));
        assumptions.extend(remarks.iter().zip(fields).flat_map(|(remarks, field)| remarks.describe(&field.name)));
        let key = Format { floats: keys.of_column(layout.key), has_idle_quotes, ..Format::default() };
        Ok(Self { style, left_out: lines.left_out, columns: lines.columns, formats, surplus, key, widths, assumptions })
    }

    /// Whether the file has nothing but keys.
    pub(super) fn is_bare(&self) -> bool {
        self.formats.iter().all(Option::is_none)
    }
}

impl Seen {
    fn add(&mut self, kind: FieldKind, cell: &Cell) {
        let Some(text) = cell.text() else { return };
        match kind {
            FieldKind::Int | FieldKind::Float | FieldKind::Decimal if !matches!(cell, Cell::Number(_)) => {
                note(&mut self.marks, numbers::proven(text));
                note(&mut self.unclear, numbers::unclear(text));
                self.has_round |= matches!(cell, Cell::Written(_)) && numbers::is_round(text);
                self.has_quoted_round |= matches!(cell, Cell::Quoted(_)) && numbers::is_round(text);
            }
            FieldKind::Text => self.floats.add(text),
            FieldKind::Time | FieldKind::Date => {
                self.counts.add(text);
                if let Some((order, separator)) = dates::proven(text) {
                    note(if separator == '.' { &mut self.dotted } else { &mut self.orders }, Some(order));
                }
            }
            _ => {}
        }
    }

    /// Whether a column without evidence for a mark may use that of the file: only if its numbers then keep their
    /// fractions. Evidence from other columns never turns `47.376` into thousands.
    fn allows(&self, kind: FieldKind, mark: Mark) -> bool {
        kind != FieldKind::Int && self.marks.is_empty() && only(&self.unclear) == Some(mark)
    }
}

fn assumption(field: &str, mark: Mark) -> String {
    let (example, other) = if mark == Mark::Point { ("1.250", "comma") } else { ("1,250", "point") };
    format!("{field}: numbers such as {example} are read as fractions; for thousands, give --decimal {field}={other}")
}

fn note<T: PartialEq>(seen: &mut Vec<T>, found: Option<T>) {
    let new = found.filter(|found| !seen.contains(found));
    seen.extend(new);
}

fn only<T: Copy>(seen: &[T]) -> Option<T> {
    if let [one] = seen { Some(*one) } else { None }
}
