//! Infers the number and time formats of each column from all of its cells. Only one row is in memory at a time.

use super::convert::{Cell, ColumnFormat, ParseOptions};
use super::dates::{self, DateOrder};
use super::lines::{ColumnLayout, RawRows, SourceStyle};
use super::numbers::{self, DecimalMark};
use super::short_rows::FileShape;
use super::texts::FloatEvidence;
use super::times::TimeUnitEvidence;
use super::warnings::ColumnWarnings;
use anyhow::{Result, ensure};
use model::FieldKind;

pub(super) struct FileSurvey {
    pub(super) style: SourceStyle,
    pub(super) skipped_columns: Vec<String>,
    /// The positions of the fields that have a column. JSON has none.
    pub(super) columns: Vec<usize>,
    /// The format of each field of the table; `None` if the file does not have the field.
    pub(super) formats: Vec<Option<ColumnFormat>>,
    /// The number of empty cells beyond the header that all rows have.
    pub(super) extra_cells: usize,
    /// The format of the keys.
    pub(super) key_format: ColumnFormat,
    pub(super) shape: FileShape,
    /// The guessed formats and the suspicious cells, for the user to check.
    pub(super) warnings: Vec<String>,
}

/// The formats for which the cells of a column give evidence.
#[derive(Clone, Default)]
struct ColumnEvidence {
    marks: Vec<DecimalMark>,
    /// The marks in numbers that can mean two things.
    ambiguous_marks: Vec<DecimalMark>,
    orders: Vec<DateOrder>,
    dotted_orders: Vec<DateOrder>,
    time_units: TimeUnitEvidence,
    floats: FloatEvidence,
    /// Whether a number looks like thousands, such as `15.000`. An export puts such fractions in quotes.
    has_apparent_thousands: bool,
    has_quoted_apparent_thousands: bool,
}

impl FileSurvey {
    pub(super) fn run(lines: RawRows<'_>, layout: ColumnLayout<'_>, options: &ParseOptions) -> Result<Self> {
        let fields = layout.fields;
        for name in options.decimal.iter().filter_map(|choice| choice.field.as_ref()) {
            let is_known = fields.iter().any(|field| field.name.eq_ignore_ascii_case(name));
            ensure!(is_known, "--decimal names '{name}', but the table has no such field");
        }
        let mut columns: Vec<Option<ColumnEvidence>> = vec![None; fields.len()];
        let mut extra_cells = usize::MAX;
        let mut has_needless_quotes = false;
        let mut shape = FileShape::default();
        let mut key_floats = FloatEvidence::default();
        let mut key_warnings = ColumnWarnings::default();
        let mut column_warnings = vec![ColumnWarnings::default(); fields.len()];
        let should_check = |cell: &Cell| !options.keep_texts && !options.is_null(cell);
        for line in lines.rows {
            let line = line?;
            extra_cells = extra_cells.min(line.extra_cells.unwrap_or(usize::MAX));
            has_needless_quotes = has_needless_quotes || line.has_needless_quotes(fields);
            if line.refusals.is_empty() {
                shape.add(&line.shape, line.line_number);
                key_floats.add(line.key.text().unwrap_or_default());
                if should_check(&line.key) {
                    key_warnings.add_key(line.line_number, &line.key);
                }
            }
            for (field, cell) in &line.cells {
                let evidence = columns[*field].get_or_insert_default();
                // The cells of a broken row may be in other columns than their own.
                if line.refusals.is_empty() {
                    evidence.add(fields[*field].kind, cell);
                    if should_check(cell) {
                        column_warnings[*field].add(line.line_number, cell, fields[*field].kind == FieldKind::Text);
                    }
                }
            }
        }
        let mut marks = Vec::new();
        columns
            .iter()
            .flatten()
            .flat_map(|evidence| &evidence.marks)
            .for_each(|mark| push_unique(&mut marks, Some(*mark)));
        options.decimal.iter().for_each(|choice| push_unique(&mut marks, Some(choice.mark)));
        // Programs write a point. A semicolon hints at a spreadsheet, in a country that is not known.
        let style = lines.style;
        let has_commas =
            columns.iter().flatten().any(|evidence| evidence.ambiguous_marks.contains(&DecimalMark::Comma));
        let is_from_program = !has_commas && !matches!(style, SourceStyle::Delimited(';') | SourceStyle::Workbook);
        let file_mark = if marks.is_empty() { is_from_program.then_some(DecimalMark::Point) } else { single(&marks) };
        let mut warnings = Vec::from_iter(shape.warning().filter(|_| !options.short_rows));
        let formats = columns.iter().zip(fields).map(|(evidence, field)| {
            let evidence = evidence.as_ref()?;
            let explicit = options.decimal_mark(&field.name).or_else(|| single(&evidence.marks));
            let is_ambiguous = marks.is_empty()
                && (evidence.has_apparent_thousands || evidence.has_quoted_apparent_thousands && has_needless_quotes);
            let assumed =
                file_mark.filter(|mark| explicit.is_none() && !is_ambiguous && evidence.allows_mark(field.kind, *mark));
            warnings.extend(assumed.map(|mark| assumed_mark_warning(&field.name, mark)));
            Some(ColumnFormat {
                decimal_mark: explicit.or(assumed),
                date_order: options.dates.or_else(|| single(&evidence.orders)),
                // Dots put the day first, unless the column proves the opposite.
                dotted_order: match evidence.dotted_orders.as_slice() {
                    [DateOrder::MonthFirst] => options.dates.unwrap_or(DateOrder::MonthFirst),
                    _ => DateOrder::DayFirst,
                },
                time_units: evidence.time_units,
                floats: evidence.floats.for_column(&field.name),
                has_needless_quotes,
            })
        });
        let formats: Vec<Option<ColumnFormat>> = formats.collect();
        warnings.extend(key_warnings.describe(layout.key));
        warnings.extend(
            column_warnings
                .iter()
                .zip(fields)
                .flat_map(|(column_warnings, field)| column_warnings.describe(&field.name)),
        );
        let key_format =
            ColumnFormat { floats: key_floats.for_column(layout.key), has_needless_quotes, ..ColumnFormat::default() };
        Ok(Self {
            style,
            skipped_columns: lines.skipped_columns,
            columns: lines.columns,
            formats,
            extra_cells,
            key_format,
            shape,
            warnings,
        })
    }

    /// Whether the file has nothing but keys.
    pub(super) fn is_keys_only(&self) -> bool {
        self.formats.iter().all(Option::is_none)
    }
}

impl ColumnEvidence {
    fn add(&mut self, kind: FieldKind, cell: &Cell) {
        let Some(text) = cell.text() else { return };
        match kind {
            FieldKind::Int | FieldKind::Float | FieldKind::Decimal if !matches!(cell, Cell::Number(_)) => {
                push_unique(&mut self.marks, numbers::detect_mark(text));
                push_unique(&mut self.ambiguous_marks, numbers::ambiguous_mark(text));
                self.has_apparent_thousands |= matches!(cell, Cell::Unquoted(_)) && numbers::looks_like_thousands(text);
                self.has_quoted_apparent_thousands |=
                    matches!(cell, Cell::Quoted(_)) && numbers::looks_like_thousands(text);
            }
            FieldKind::Text => self.floats.add(text),
            FieldKind::Time | FieldKind::Date => {
                self.time_units.add(text);
                if let Some((order, separator)) = dates::detect_order(text) {
                    push_unique(if separator == '.' { &mut self.dotted_orders } else { &mut self.orders }, Some(order));
                }
            }
            _ => {}
        }
    }

    /// Whether a column without evidence for a decimal mark may use the file's mark. It may only if its numbers then
    /// keep their fractions: evidence from other columns never turns `47.376` into thousands.
    fn allows_mark(&self, kind: FieldKind, mark: DecimalMark) -> bool {
        kind != FieldKind::Int && self.marks.is_empty() && single(&self.ambiguous_marks) == Some(mark)
    }
}

fn assumed_mark_warning(field: &str, mark: DecimalMark) -> String {
    let (example, other) = if mark == DecimalMark::Point { ("1.250", "comma") } else { ("1,250", "point") };
    format!("{field}: numbers such as {example} are read as fractions; for thousands, give --decimal {field}={other}")
}

fn push_unique<T: PartialEq>(values: &mut Vec<T>, value: Option<T>) {
    let new = value.filter(|value| !values.contains(value));
    values.extend(new);
}

fn single<T: Copy>(values: &[T]) -> Option<T> {
    if let [value] = values { Some(*value) } else { None }
}
