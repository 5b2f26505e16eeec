//! Reads CSV files of entries and of evidence.

use super::row::{ImportRow, ParsedLine, ROWS_MAX};
use crate::registers::dates;
use crate::registers::kinds::{RegisterKind, normalise_name};
use crate::registers::values::{parse_flag, quote_excerpt};
use crate::types::{DateOrder, RegisterEvidenceInput};
use sheets::{FileEncoding, ImportFile};
use std::io::Cursor;

#[derive(Debug, PartialEq, Eq)]
enum CsvColumn {
    Id,
    Title,
    Owner,
    Expires,
    Sample,
    Closed,
    Field(String),
    /// The result of evidence on this topic, as inventories export it.
    TopicResult(String),
    Topic,
    Text,
    Passed,
    Dated,
    Sha256,
    /// A column without a name, which must be empty.
    Unnamed,
    Comment,
}

/// Returns at most one row more than [`ROWS_MAX`], or the reason why the header cannot be read.
pub fn read_rows(
    kind: &RegisterKind,
    file: &[u8],
    order: Option<DateOrder>,
) -> Result<Vec<ParsedLine<ImportRow>>, String> {
    if FileEncoding::detect(file).is_err() {
        let line = FileEncoding::first_non_western_line((1..).zip(file.split(|byte| *byte == b'\n'))).unwrap_or(1);
        return Ok(vec![(line, Err("it is neither UTF-8 nor Western European text: save the file as UTF-8".into()))]);
    }
    let Ok(ImportFile::Csv(sheet)) = ImportFile::open(Cursor::new(file.to_vec()), "id") else {
        return Err("the file is not CSV with a header that has the column `id`".into());
    };
    let columns = parse_header(kind, sheet.column_names())?;
    let rows = sheet.take(ROWS_MAX + 1).map(|sheet_row| {
        let sheet_row = sheet_row.map_err(|error| error.to_string())?;
        Ok((sheet_row.line, parse_row(&columns, &sheet_row, order)))
    });
    rows.collect()
}

fn parse_header(kind: &RegisterKind, names: &[String]) -> Result<Vec<CsvColumn>, String> {
    let is_evidence = !kind.topics.is_empty() && names.iter().any(|name| normalise_name(name) == "topic");
    let mut columns = Vec::new();
    for name in names {
        let column =
            parse_column(kind, name, is_evidence).ok_or_else(|| unknown_column_message(kind, name, is_evidence))?;
        if !matches!(column, CsvColumn::Unnamed | CsvColumn::Comment) && columns.contains(&column) {
            return Err(format!("the column {} repeats an earlier one", quote_excerpt(name)));
        }
        if columns.len() > model::limit::FIELDS_MAX {
            return Err("the header has too many columns".into());
        }
        columns.push(column);
    }
    Ok(columns)
}

fn parse_column(kind: &RegisterKind, name: &str, is_evidence: bool) -> Option<CsvColumn> {
    Some(match normalise_name(name).as_str() {
        _ if name.is_empty() => CsvColumn::Unnamed,
        _ if name.starts_with('#') => CsvColumn::Comment,
        "id" => CsvColumn::Id,
        // The fields of a table can have any name, also `title`.
        _ if kind.has_free_fields => CsvColumn::Field(name.to_lowercase()),
        "dated" | "date" if !kind.topics.is_empty() => CsvColumn::Dated,
        "topic" if is_evidence => CsvColumn::Topic,
        "text" | "note" if is_evidence => CsvColumn::Text,
        "passed" | "result" if is_evidence => CsvColumn::Passed,
        "sha256" if is_evidence => CsvColumn::Sha256,
        _ if is_evidence => return None,
        "title" | "name" => CsvColumn::Title,
        "owner" => CsvColumn::Owner,
        "expires" | "expiry" | "expirydate" | "validuntil" | "deadline" => CsvColumn::Expires,
        "sample" => CsvColumn::Sample,
        "closed" => CsvColumn::Closed,
        _ => match kind.field(name) {
            Some(field) => CsvColumn::Field(field.name.clone()),
            None => CsvColumn::TopicResult(kind.topic(name)?.name.clone()),
        },
    })
}

fn unknown_column_message(kind: &RegisterKind, name: &str, is_evidence: bool) -> String {
    let mut valid_names = vec!["id", "topic", "text", "passed", "dated", "sha256"];
    if !is_evidence {
        valid_names = vec!["id", "title", "owner", "expires", "closed"];
        valid_names.extend(kind.fields.iter().map(|field| field.name.as_str()));
        valid_names.extend(kind.topics.iter().map(|topic| topic.name.as_str()));
    }
    format!(
        "the column {} is not one of {}: rename it, or put # before its name",
        quote_excerpt(name),
        valid_names.join(", ")
    )
}

fn parse_row(columns: &[CsvColumn], sheet_row: &sheets::CsvRow, order: Option<DateOrder>) -> Result<ImportRow, String> {
    if sheet_row.has_unclosed_quote {
        return Err("a quote is never closed".into());
    }
    let is_stray = |(index, cell): (usize, &String)| {
        !cell.trim().is_empty() && columns.get(index).is_none_or(|column| *column == CsvColumn::Unnamed)
    };
    if sheet_row.cells.iter().enumerate().any(is_stray) {
        return Err("a value has no column: put quotes around values that contain the delimiter".into());
    }
    let mut row = ImportRow::default();
    let mut row_evidence = RegisterEvidenceInput::default();
    for (index, column) in columns.iter().enumerate() {
        let cell = sheets::cell::unescape_formulas(sheet_row.cells.get(index).map_or("", String::as_str));
        let cell = cell.trim();
        let non_empty = Some(cell).filter(|cell| !cell.is_empty());
        match column {
            CsvColumn::Id => row.id = cell.to_owned(),
            CsvColumn::Title => row.title = cell.to_owned(),
            CsvColumn::Owner => row.owner = non_empty.map(str::to_owned),
            CsvColumn::Expires => {
                row.expires_ms = Some(non_empty.map(|cell| parse_date_cell("expires", cell, order)).transpose()?)
            }
            CsvColumn::Sample => row.is_sample = non_empty.map(|cell| parse_flag_cell("sample", cell)).transpose()?,
            CsvColumn::Closed => row.is_closed = non_empty.is_some() && parse_flag_cell("closed", cell)?,
            CsvColumn::Field(name) => drop(row.fields.insert(name.clone(), cell.to_owned())),
            CsvColumn::TopicResult(topic) if non_empty.is_some() => {
                let passed = Some(parse_flag_cell(topic, cell)?);
                let topic = topic.clone();
                row.evidence.push(RegisterEvidenceInput { topic, passed, ..RegisterEvidenceInput::default() });
            }
            CsvColumn::Topic => row_evidence.topic = cell.to_owned(),
            CsvColumn::Text => row_evidence.text = cell.to_owned(),
            // An empty result is an error: it must not count as passed.
            CsvColumn::Passed => row_evidence.passed = Some(parse_flag_cell("passed", cell)?),
            CsvColumn::Dated => {
                row_evidence.dated_ms = non_empty.map(|cell| parse_date_cell("dated", cell, order)).transpose()?
            }
            CsvColumn::Sha256 => row_evidence.sha256 = non_empty.map(str::to_owned),
            CsvColumn::TopicResult(_) | CsvColumn::Unnamed | CsvColumn::Comment => {}
        }
    }
    let dated_ms = row_evidence.dated_ms;
    row.evidence.iter_mut().for_each(|evidence| evidence.dated_ms = dated_ms);
    row.evidence.extend(columns.contains(&CsvColumn::Topic).then_some(row_evidence));
    if dated_ms.is_none() && !row.evidence.is_empty() && columns.contains(&CsvColumn::Dated) {
        return Err("dated: the date of the evidence is missing".into());
    }
    let describes_entry = |column: &CsvColumn| {
        matches!(
            column,
            CsvColumn::Title | CsvColumn::Owner | CsvColumn::Expires | CsvColumn::Sample | CsvColumn::Field(_)
        )
    };
    Ok(ImportRow { is_entry: columns.iter().any(describes_entry) || columns == [CsvColumn::Id], ..row })
}

fn parse_date_cell(column: &str, cell: &str, order: Option<DateOrder>) -> Result<u64, String> {
    dates::parse(cell, order).map_err(|reason| format!("{column}: {reason}"))
}

fn parse_flag_cell(column: &str, cell: &str) -> Result<bool, String> {
    parse_flag(cell).map_err(|reason| format!("{column}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registers::kinds;

    fn read_devices(file: &str) -> Result<Vec<ParsedLine<ImportRow>>, String> {
        read_rows(kinds::find_kind("device").unwrap(), file.as_bytes(), None)
    }

    #[test]
    fn register_import_parses_csv_saved_by_spreadsheet() {
        let file =
            "\u{feff}Inventory\r\nID;User;Malware Protection;Date;# Room\r\nlt-1;Ann;FALSE;18.12.2026;4\r\n;;;;\r\n";
        let topic = "malware-protection".into();
        let passed = Some(false);
        let dated_ms = Some(1_797_552_000_000);
        let evidence = vec![RegisterEvidenceInput { topic, passed, dated_ms, ..Default::default() }];
        let fields = [("user".to_owned(), "Ann".to_owned())].into();
        let expected = ImportRow { id: "lt-1".into(), is_entry: true, fields, evidence, ..ImportRow::default() };
        assert_eq!(read_devices(file).unwrap(), [(3, Ok(expected))]);
    }

    #[test]
    fn register_import_reports_line_with_unsupported_encoding() {
        let rows = |file: &[u8]| read_rows(kinds::find_kind("device").unwrap(), file, None).unwrap();
        assert_eq!(rows(b"id,user\n=\"01\",M\xfcller\nid,user\n"), read_devices("id,user\n01,Müller\n").unwrap());
        assert!(matches!(&rows(b"id,user\na,Ann\nb,M\x9fller\n")[..], [(3, Err(reason))] if reason.contains("UTF-8")));
    }

    #[test]
    fn register_csv_import_errors_include_line_numbers() {
        let file = "id,topic,passed,dated\na,patches,,2026-12-18\nb,patches,yes,01/02/2026\nc,patches,yes,\n\
                    d,patches,yes,2026-12-18,more\ne,\"patches\n";
        let reasons = ["neither yes nor no", "two ways", "date of the evidence", "no column", "never closed"];
        let rows = read_devices(file).unwrap();
        assert_eq!(rows.iter().map(|(line, _)| *line).collect::<Vec<_>>(), [2, 3, 4, 5, 6]);
        for ((_, row), reason) in rows.into_iter().zip(reasons) {
            assert!(row.unwrap_err().contains(reason), "{reason}");
        }
        assert!(read_devices("id,usr\na,b\n").unwrap_err().contains("'usr' is not one of"));
        assert!(read_devices("id,name,title\n").unwrap_err().contains("repeats"));
    }
}
