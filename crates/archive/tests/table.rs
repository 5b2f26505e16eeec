//! Parquet tables for other tools: intact ones round-trip, and damaged ones never cause a panic.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on says where")]

use archive::table::{Table, Writer};
use model::{FieldKind, Value};
use proptest::prelude::*;
use std::path::Path;

/// A file that pandas wrote.
const PANDAS: &str = "../cli/tests/tables/pandas.parquet";

/// Reads all columns of all rows.
fn read(path: &Path) -> Result<Vec<Vec<Option<String>>>, archive::ArchiveError> {
    let table = Table::open(path)?;
    let all: Vec<usize> = (0..table.names().len()).collect();
    table.rows(&all, |_| true)?.map(|row| Ok(row?.cells)).collect()
}

fn written(bytes: &[u8]) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    file
}

#[test]
fn a_table_with_several_groups_of_rows_comes_back() {
    const ROWS: usize = 3_000;
    let long = |row: usize| Value::Text(format!("{row:016}").repeat(2_000));
    let mut writer = Writer::new(Vec::new(), &[("number", FieldKind::Int), ("text", FieldKind::Text)]).unwrap();
    for row in 0..ROWS {
        let number = Value::Int(row as i64);
        writer.push([Some(&number), Some(&long(row)).filter(|_| row != 5)].into_iter()).unwrap();
    }
    let rows = read(written(&writer.finish().unwrap()).path()).unwrap();
    assert_eq!(rows.len(), ROWS);
    for (row, cells) in rows.iter().enumerate() {
        assert_eq!(cells[0], Some(row.to_string()));
        let Value::Text(text) = long(row) else { unreachable!("it is a text") };
        assert_eq!(cells[1], Some(text).filter(|_| row != 5));
    }
}

#[test]
fn trailing_zeros_come_back_although_they_vary_in_each_row() {
    let texts = || ["1.50", "2"].into_iter().cycle().take(200_010);
    let mut writer = Writer::new(Vec::new(), &[("price", FieldKind::Decimal)]).unwrap();
    for text in texts() {
        writer.push([Some(&Value::Decimal(text.parse().unwrap()))].into_iter()).unwrap();
    }
    let rows = read(written(&writer.finish().unwrap()).path()).unwrap();
    assert!(rows.iter().map(|cells| cells[0].as_deref().unwrap()).eq(texts()));
}

#[test]
fn a_file_that_is_cut_off_says_so() {
    let bytes = std::fs::read(PANDAS).unwrap();
    let file = written(&bytes[..bytes.len() / 2]);
    assert!(read(file.path()).unwrap_err().to_string().contains(file.path().to_str().unwrap()));
    assert_eq!(read(Path::new(PANDAS)).unwrap().len(), 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn damaged_files_give_errors_or_other_rows(places in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)) {
        let mut bytes = std::fs::read(PANDAS).unwrap();
        for (place, byte) in places {
            let place = place.index(bytes.len());
            bytes[place] = byte;
        }
        let _ = read(written(&bytes).path());
    }
}
