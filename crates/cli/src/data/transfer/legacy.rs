//! Reads the CSV exports of the second and third release ("legacy exports"). They guard only the beginning of a text
//! against formulas, and do not quote cells such as `1067.0`, so they can look like a file that a spreadsheet has
//! damaged. Start at [`detect`].

use super::convert::{
    ALT_KEY_COLUMN, Cell, KEY_COLUMN, ParseOptions, is_total, keeps_nulls, may_have_quotes, parse_literal,
};
use super::input::{InputFile, InputReader};
use super::numbers::{is_shortened_text, looks_like_thousands};
use super::texts::{FloatEvidence, is_suspect, restore_text};
use anyhow::Result;
use indicatif::ProgressBar;
use model::{FieldKind, Value};
use serde_json::Value as Json;
use sheets::cell::{escape_formulas, unescape_formulas};
use sheets::{CsvRow, is_normalised, repeats_header};
use store::types::FieldSpec as Field;

const FORMULA_PREFIXES: [char; 6] = ['=', '+', '-', '@', '\t', '\r'];
const LEGACY_RELEASES: &str = "the second or third release";

/// The settings for reading the cells of a legacy export.
#[derive(Clone, Copy)]
pub(super) struct LegacyExport {
    is_guarded: bool,
    /// Whether the user gave `--old-export`. Only then do empty cells override the defaults of their fields.
    pub(super) is_explicit: bool,
}

/// The evidence from the rows read so far, all of which a legacy export could contain.
#[derive(Default)]
struct LegacyEvidence {
    /// Whether a cell is written in a way that later releases do not use.
    has_legacy_cell: bool,
    /// Whether a cell such as `4.41135E+11` has no quotes, as only the second release and spreadsheets write it.
    has_shortened: bool,
    /// The first line whose meaning depends on whether the file is a legacy export.
    ambiguous_line: Option<u64>,
    /// The first line with an empty cell for which a field has a default.
    defaulted_line: Option<u64>,
    columns: Vec<TextColumnStats>,
    last_key: String,
}

/// The cells of a text column. pandas writes whole numbers with `.0` if one of them is missing.
#[derive(Clone, Default)]
struct TextColumnStats {
    has_empty: bool,
    has_float: bool,
    has_other: bool,
}

impl LegacyExport {
    /// Parses a cell. One that no legacy export contains is read as in other files.
    pub(super) fn parse_cell(self, text: String, is_quoted: bool, kind: FieldKind) -> Cell {
        if text.is_empty() && !is_quoted {
            Cell::Empty
        } else if kind == FieldKind::Text {
            Cell::Verbatim(self.unguard(&text).to_owned())
        } else {
            parse_exported(&text, kind).map_or(Cell::Unquoted(text), Cell::Json)
        }
    }

    fn unguard(self, cell: &str) -> &str {
        if self.is_guarded { without_guard(cell) } else { cell }
    }

    /// Whether the command line or the console of those releases could have written this cell.
    fn could_write(self, text: &str, is_quoted: bool, kind: FieldKind) -> bool {
        let needs_quotes = text.contains(['"', ',', ';', '\n', '\r']) || text.trim() != text;
        let has_value = match kind {
            FieldKind::Text => !(self.is_guarded && text.starts_with(FORMULA_PREFIXES)),
            _ => text.is_empty() && !is_quoted || parse_exported(text, kind).is_some(),
        };
        has_value && (is_quoted == needs_quotes || is_quoted && (text.is_empty() || may_have_quotes(text)))
    }
}

/// Decides whether to read a file as a legacy export, and returns warnings if the guess changes a value.
///
/// A file is a legacy export if its header and all of its rows have exactly the legacy form, and at least one cell is
/// written in a way that no later export uses.
pub(super) fn detect(
    input: &InputFile,
    key: &str,
    fields: &[Field],
    options: &ParseOptions,
) -> Result<(Option<LegacyExport>, Vec<String>)> {
    let export = LegacyExport { is_guarded: !options.no_formula_guard, is_explicit: options.old_export == Some(true) };
    if options.old_export.is_some() || key != KEY_COLUMN {
        return Ok((export.is_explicit.then_some(export), Vec::new()));
    }
    let Some((evidence, has_all_fields)) = collect_evidence(input, fields, export)? else {
        return Ok((None, Vec::new()));
    };
    let is_from_pandas =
        evidence.columns.iter().any(|column| column.has_empty && column.has_float && !column.has_other);
    let is_damaged = is_from_pandas || evidence.has_shortened;
    let is_export = evidence.has_legacy_cell && evidence.ambiguous_line.is_some() && has_all_fields && !is_damaged;
    let ambiguity_warning = evidence.ambiguous_line.map(|line| {
        if is_export {
            format!(
                "the file has the form of an export of {LEGACY_RELEASES}, so cells such as those on line {line} are taken as \
                 they are; if another program has written it, give --old-export=no"
            )
        } else {
            format!("line {line} means something else if the file is an export of {LEGACY_RELEASES}: then give --old-export")
        }
    });
    let defaults_warning = evidence.defaulted_line.filter(|_| has_all_fields).map(|line| {
        format!("empty cells such as on line {line} get their defaults; for an export of {LEGACY_RELEASES}, give --old-export")
    });
    Ok((is_export.then_some(export), ambiguity_warning.into_iter().chain(defaults_warning).collect()))
}

/// Whether a text cell of a current export would mean something else in a legacy one.
pub(super) fn is_misread(cell: &str) -> bool {
    unescape_formulas(cell) != without_guard(cell)
}

/// Collects the evidence; `None` if the file cannot be a legacy export. Also returns whether the file has all fields
/// that the table had then.
fn collect_evidence(
    input: &InputFile,
    fields: &[Field],
    export: LegacyExport,
) -> Result<Option<(LegacyEvidence, bool)>> {
    let InputReader::Text(text) = input.open(&ProgressBar::hidden())? else { return Ok(None) };
    let opened = sheets::ImportFile::open(text, KEY_COLUMN);
    let Ok(sheets::ImportFile::Csv(sheet)) = opened else { return Ok(None) };
    let names = sheet.column_names().to_vec();
    let columns: Option<Vec<&Field>> =
        names[1..].iter().map(|name| fields.iter().find(|field| field.name == *name)).collect();
    // A spreadsheet leaves its traces here: a byte-order mark, another delimiter, quotes, or a carriage return.
    let is_exact =
        [KEY_COLUMN, ALT_KEY_COLUMN].contains(&names[0].as_str()) && input.begins_with(&(names.join(",") + "\n"))?;
    let Some(columns) = columns.filter(|_| is_exact) else { return Ok(None) };
    let mut evidence =
        LegacyEvidence { columns: vec![TextColumnStats::default(); columns.len()], ..LegacyEvidence::default() };
    for row in sheet.verbatim() {
        if !evidence.add_row(&row?, &names, &columns, export) {
            return Ok(None);
        }
    }
    // Fields that were added after the export come last in the table. A match of only the first field is too little
    // evidence.
    let has_all_fields =
        columns.len() >= fields.len().min(2) && columns.iter().zip(fields).all(|(a, b)| a.name == b.name);
    Ok(Some((evidence, has_all_fields)))
}

impl LegacyEvidence {
    /// Adds a row. Returns false if those releases cannot have written it.
    fn add_row(&mut self, row: &CsvRow, names: &[String], fields: &[&Field], export: LegacyExport) -> bool {
        if row.has_unclosed_quote || !row.has_line_end || row.cells.len() != names.len() {
            return false;
        }
        let key = &row.cells[0];
        let is_verbatim = row.quoted[0];
        let is_plain = row.cells.iter().all(|cell| is_normalised(cell));
        let has_key = export.could_write(key, is_verbatim, FieldKind::Text) && !(row.is_last && is_total(key))
            || is_verbatim && (is_total(key) || !is_plain);
        let is_ascending = *std::mem::replace(&mut self.last_key, export.unguard(key).to_owned()) < *self.last_key;
        if !is_verbatim && (!is_plain || repeats_header(names, &row.cells, row.line).unwrap_or(true)) {
            self.ambiguous_line.get_or_insert(row.line);
        }
        self.add_text(row, 0, export);
        for (index, field) in (1..).zip(fields) {
            let text = &row.cells[index];
            let is_quoted = row.quoted[index];
            if !export.could_write(text, is_quoted, field.kind) {
                return false;
            }
            if text.is_empty() && !is_quoted && keeps_nulls(field) {
                self.defaulted_line.get_or_insert(row.line);
            }
            if field.kind == FieldKind::Text {
                self.add_text(row, index, export);
                self.columns[index - 1].add(text);
            } else if field.kind == FieldKind::Decimal && looks_like_thousands(text) {
                self.record(row, true, true);
            }
        }
        has_key && is_ascending
    }

    fn add_text(&mut self, row: &CsvRow, index: usize, export: LegacyExport) {
        let text = row.cells[index].as_str();
        let is_quoted = row.quoted[index];
        if export.is_guarded {
            self.record(row, escape_formulas(&unescape_formulas(text)) != text, is_misread(text));
        }
        // A comma needs its quotes anyway, so later releases put quotes around the key too.
        if is_suspect(text) && (!is_quoted || text.contains(',') && !row.quoted[0]) {
            self.has_shortened |= !is_quoted && text.contains("E+") && is_shortened_text(text);
            let mut floats = FloatEvidence::default();
            floats.add(text);
            self.record(row, true, restore_text(text, floats) != Ok(text));
        }
    }

    fn record(&mut self, row: &CsvRow, is_legacy: bool, is_ambiguous: bool) {
        self.has_legacy_cell |= is_legacy;
        self.ambiguous_line = self.ambiguous_line.or(is_ambiguous.then_some(row.line));
    }
}

impl TextColumnStats {
    fn add(&mut self, text: &str) {
        let is_float = text.ends_with(".0") && is_suspect(text);
        self.has_empty |= text.is_empty();
        self.has_float |= is_float;
        self.has_other |= !is_float && !text.is_empty();
    }
}

/// Returns the value of a cell that is no text, if it has the one form in which exports write it.
fn parse_exported(text: &str, kind: FieldKind) -> Option<Json> {
    let json = parse_literal(kind, text.to_owned()).ok()?;
    let is_exact = match kind {
        FieldKind::Float => !looks_like_thousands(text),
        FieldKind::List | FieldKind::Map => true,
        _ => Value::from_json(kind, &json).ok()?.to_text_json() == json,
    };
    is_exact.then_some(json)
}

fn without_guard(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|rest| rest.trim_start_matches('\'').starts_with(FORMULA_PREFIXES)).unwrap_or(cell)
}
