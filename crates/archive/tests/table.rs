//! Parquet tables for other tools: intact ones round-trip, and damaged ones never cause a panic.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on says where")]

use archive::table::{TableReader, TableWriter};
use model::{FieldKind, Value};
use proptest::prelude::*;
use std::path::Path;

/// A file that pandas wrote.
const PANDAS: &str = "../cli/tests/tables/pandas.parquet";

/// Reads all columns of all rows.
fn read(path: &Path) -> Result<Vec<Vec<Option<String>>>, archive::ArchiveError> {
    let table = TableReader::open(path)?;
    let columns: Vec<usize> = (0..table.column_names().len()).collect();
    table.rows(&columns, |_| true)?.map(|row| Ok(row?.cells)).collect()
}

fn temp_file(bytes: &[u8]) -> tempfile::NamedTempFile {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, bytes).unwrap();
    file
}

#[test]
fn parquet_table_with_several_row_groups_round_trips() {
    const ROWS: usize = 3_000;
    let long_text = |row: usize| Value::Text(format!("{row:016}").repeat(2_000));
    let mut writer = TableWriter::new(Vec::new(), &[("number", FieldKind::Int), ("text", FieldKind::Text)]).unwrap();
    for row in 0..ROWS {
        let number = Value::Int(row as i64);
        writer.push([Some(&number), Some(&long_text(row)).filter(|_| row != 5)].into_iter()).unwrap();
    }
    let rows = read(temp_file(&writer.finish().unwrap()).path()).unwrap();
    assert_eq!(rows.len(), ROWS);
    for (row, cells) in rows.iter().enumerate() {
        assert_eq!(cells[0], Some(row.to_string()));
        let Value::Text(text) = long_text(row) else { unreachable!("it is a text") };
        assert_eq!(cells[1], Some(text).filter(|_| row != 5));
    }
}

#[test]
fn parquet_table_preserves_trailing_zeros_of_decimals() {
    let texts = || ["1.50", "2"].into_iter().cycle().take(200_010);
    let mut writer = TableWriter::new(Vec::new(), &[("price", FieldKind::Decimal)]).unwrap();
    for text in texts() {
        writer.push([Some(&Value::Decimal(text.parse().unwrap()))].into_iter()).unwrap();
    }
    let rows = read(temp_file(&writer.finish().unwrap()).path()).unwrap();
    assert!(rows.iter().map(|cells| cells[0].as_deref().unwrap()).eq(texts()));
}

#[test]
fn error_for_truncated_parquet_file_includes_path() {
    let bytes = std::fs::read(PANDAS).unwrap();
    let file = temp_file(&bytes[..bytes.len() / 2]);
    assert!(read(file.path()).unwrap_err().to_string().contains(file.path().to_str().unwrap()));
    assert_eq!(read(Path::new(PANDAS)).unwrap().len(), 3);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]
    #[test]
    fn reading_damaged_parquet_files_never_panics(mutations in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)) {
        let mut bytes = std::fs::read(PANDAS).unwrap();
        for (offset, byte) in mutations {
            let offset = offset.index(bytes.len());
            bytes[offset] = byte;
        }
        let _ = read(temp_file(&bytes).path());
    }
}
