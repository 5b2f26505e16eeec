//! Reads CSV files of entries and of evidence.

use super::row::{Line, ROWS_MAX, Row};
use crate::registers::dates;
use crate::registers::kinds::{Kind, fold};
use crate::registers::values::{flag, quoted};
use crate::types::{DateOrder, RegisterEvidenceInput};
use sheets::{FileEncoding, ImportFile};
use std::io::Cursor;

#[derive(Debug, PartialEq, Eq)]
enum Column {
    Id,
    Title,
    Owner,
    Expires,
    Sample,
    Closed,
    Field(String),
    /// The result of evidence on this topic, as inventories export it.
    Attested(String),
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
pub fn read(kind: &Kind, file: &[u8], order: Option<DateOrder>) -> Result<Vec<Line<Row>>, String> {
    if FileEncoding::detect(file).is_err() {
        let line = FileEncoding::first_non_western_line((1..).zip(file.split(|byte| *byte == b'\n'))).unwrap_or(1);
        return Ok(vec![(line, Err("it is neither UTF-8 nor Western European text: save the file as UTF-8".into()))]);
    }
    let Ok(ImportFile::Csv(sheet)) = ImportFile::open(Cursor::new(file.to_vec()), "id") else {
        return Err("the file is not CSV with a header that has the column `id`".into());
    };
    let columns = columns(kind, sheet.column_names())?;
    let rows = sheet.take(ROWS_MAX + 1).map(|read| {
        let read = read.map_err(|error| error.to_string())?;
        Ok((read.line, row(&columns, &read, order)))
    });
    rows.collect()
}

fn columns(kind: &Kind, names: &[String]) -> Result<Vec<Column>, String> {
    let is_evidence = !kind.topics.is_empty() && names.iter().any(|name| fold(name) == "topic");
    let mut columns = Vec::new();
    for name in names {
        let column = column(kind, name, is_evidence).ok_or_else(|| unknown(kind, name, is_evidence))?;
        if !matches!(column, Column::Unnamed | Column::Comment) && columns.contains(&column) {
            return Err(format!("the column {} repeats an earlier one", quoted(name)));
        }
        if columns.len() > model::limit::FIELDS_MAX {
            return Err("the header has too many columns".into());
        }
        columns.push(column);
    }
    Ok(columns)
}

fn column(kind: &Kind, name: &str, is_evidence: bool) -> Option<Column> {
    Some(match fold(name).as_str() {
        _ if name.is_empty() => Column::Unnamed,
        _ if name.starts_with('#') => Column::Comment,
        "id" => Column::Id,
        // The fields of a table can have any name, also `title`.
        _ if kind.has_free_fields => Column::Field(name.to_lowercase()),
        "dated" | "date" if !kind.topics.is_empty() => Column::Dated,
        "topic" if is_evidence => Column::Topic,
        "text" | "note" if is_evidence => Column::Text,
        "passed" | "result" if is_evidence => Column::Passed,
        "sha256" if is_evidence => Column::Sha256,
        _ if is_evidence => return None,
        "title" | "name" => Column::Title,
        "owner" => Column::Owner,
        "expires" | "expiry" | "expirydate" | "validuntil" | "deadline" => Column::Expires,
        "sample" => Column::Sample,
        "closed" => Column::Closed,
        _ => match kind.field(name) {
            Some(field) => Column::Field(field.name.clone()),
            None => Column::Attested(kind.topic(name)?.name.clone()),
        },
    })
}

fn unknown(kind: &Kind, name: &str, is_evidence: bool) -> String {
    let mut known = vec!["id", "topic", "text", "passed", "dated", "sha256"];
    if !is_evidence {
        known = vec!["id", "title", "owner", "expires", "closed"];
        known.extend(kind.fields.iter().map(|field| field.name.as_str()));
        known.extend(kind.topics.iter().map(|topic| topic.name.as_str()));
    }
    format!("the column {} is not one of {}: rename it, or put # before its name", quoted(name), known.join(", "))
}

fn row(columns: &[Column], read: &sheets::CsvRow, order: Option<DateOrder>) -> Result<Row, String> {
    if read.has_unclosed_quote {
        return Err("a quote is never closed".into());
    }
    let is_stray = |(place, cell): (usize, &String)| {
        !cell.trim().is_empty() && columns.get(place).is_none_or(|column| *column == Column::Unnamed)
    };
    if read.cells.iter().enumerate().any(is_stray) {
        return Err("a value has no column: put quotes around values that contain the delimiter".into());
    }
    let mut row = Row::default();
    let mut own = RegisterEvidenceInput::default();
    for (place, column) in columns.iter().enumerate() {
        let cell = sheets::cell::unescape_formulas(read.cells.get(place).map_or("", String::as_str));
        let cell = cell.trim();
        let given = Some(cell).filter(|cell| !cell.is_empty());
        match column {
            Column::Id => row.id = cell.to_owned(),
            Column::Title => row.title = cell.to_owned(),
            Column::Owner => row.owner = given.map(str::to_owned),
            Column::Expires => row.expires_ms = Some(given.map(|cell| date("expires", cell, order)).transpose()?),
            Column::Sample => row.is_sample = given.map(|cell| is_set("sample", cell)).transpose()?,
            Column::Closed => row.is_closed = given.is_some() && is_set("closed", cell)?,
            Column::Field(name) => drop(row.fields.insert(name.clone(), cell.to_owned())),
            Column::Attested(topic) if given.is_some() => {
                let passed = Some(is_set(topic, cell)?);
                let topic = topic.clone();
                row.evidence.push(RegisterEvidenceInput { topic, passed, ..RegisterEvidenceInput::default() });
            }
            Column::Topic => own.topic = cell.to_owned(),
            Column::Text => own.text = cell.to_owned(),
            // An empty result is an error: it must not count as passed.
            Column::Passed => own.passed = Some(is_set("passed", cell)?),
            Column::Dated => own.dated_ms = given.map(|cell| date("dated", cell, order)).transpose()?,
            Column::Sha256 => own.sha256 = given.map(str::to_owned),
            Column::Attested(_) | Column::Unnamed | Column::Comment => {}
        }
    }
    let dated_ms = own.dated_ms;
    row.evidence.iter_mut().for_each(|evidence| evidence.dated_ms = dated_ms);
    row.evidence.extend(columns.contains(&Column::Topic).then_some(own));
    if dated_ms.is_none() && !row.evidence.is_empty() && columns.contains(&Column::Dated) {
        return Err("dated: the date of the evidence is missing".into());
    }
    let describes = |column: &Column| {
        matches!(column, Column::Title | Column::Owner | Column::Expires | Column::Sample | Column::Field(_))
    };
    Ok(Row { is_entry: columns.iter().any(describes) || columns == [Column::Id], ..row })
}

fn date(column: &str, cell: &str, order: Option<DateOrder>) -> Result<u64, String> {
    dates::parse(cell, order).map_err(|reason| format!("{column}: {reason}"))
}

fn is_set(column: &str, cell: &str) -> Result<bool, String> {
    flag(cell).map_err(|reason| format!("{column}: {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registers::kinds;

    fn devices(file: &str) -> Result<Vec<Line<Row>>, String> {
        read(kinds::find("device").unwrap(), file.as_bytes(), None)
    }

    #[test]
    fn an_inventory_is_read_as_a_spreadsheet_saved_it() {
        let file =
            "\u{feff}Inventory\r\nID;User;Malware Protection;Date;# Room\r\nlt-1;Ann;FALSE;18.12.2026;4\r\n;;;;\r\n";
        let topic = "malware-protection".into();
        let passed = Some(false);
        let dated_ms = Some(1_797_552_000_000);
        let evidence = vec![RegisterEvidenceInput { topic, passed, dated_ms, ..Default::default() }];
        let fields = [("user".to_owned(), "Ann".to_owned())].into();
        let expected = Row { id: "lt-1".into(), is_entry: true, fields, evidence, ..Row::default() };
        assert_eq!(devices(file).unwrap(), [(3, Ok(expected))]);
    }

    #[test]
    fn a_foreign_encoding_is_refused_with_its_line() {
        let rows = |file: &[u8]| read(kinds::find("device").unwrap(), file, None).unwrap();
        assert_eq!(rows(b"id,user\n=\"01\",M\xfcller\nid,user\n"), devices("id,user\n01,Müller\n").unwrap());
        assert!(matches!(&rows(b"id,user\na,Ann\nb,M\x9fller\n")[..], [(3, Err(reason))] if reason.contains("UTF-8")));
    }

    #[test]
    fn faults_are_named_with_their_lines() {
        let file = "id,topic,passed,dated\na,patches,,2026-12-18\nb,patches,yes,01/02/2026\nc,patches,yes,\n\
                    d,patches,yes,2026-12-18,more\ne,\"patches\n";
        let reasons = ["neither yes nor no", "two ways", "date of the evidence", "no column", "never closed"];
        let rows = devices(file).unwrap();
        assert_eq!(rows.iter().map(|(line, _)| *line).collect::<Vec<_>>(), [2, 3, 4, 5, 6]);
        for ((_, row), reason) in rows.into_iter().zip(reasons) {
            assert!(row.unwrap_err().contains(reason), "{reason}");
        }
        assert!(devices("id,usr\na,b\n").unwrap_err().contains("'usr' is not one of"));
        assert!(devices("id,name,title\n").unwrap_err().contains("repeats"));
    }
}
