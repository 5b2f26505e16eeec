//! Tests with whole files: an import reads each row correctly or refuses it, and an export round-trips.

use super::convert::ParseOptions;
use super::export::{ExportWriter, FileFormat};
use super::input::InputFile;
use super::lines::ColumnLayout;
use super::progress::ImportMode;
use super::rows::{RowReader, RowResult};
use super::times::{DurationUnit, RepeatedTime, TimeUnit};
use anyhow::Result;
use indicatif::ProgressBar;
use jiff::tz::TimeZone;
use model::{FieldKind as Kind, Value};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Map, Value as Json, json};
use store::types::FieldSpec as Field;

/// The fields of the table. Those of `tests/tables/make.py` come first.
const FIELDS: [(&str, Kind); 16] = [
    ("active", Kind::Bool),
    ("small", Kind::Int),
    ("large", Kind::Int),
    ("huge", Kind::Int),
    ("price", Kind::Decimal),
    ("ratio", Kind::Float),
    ("at", Kind::Time),
    ("seen", Kind::Time),
    ("day", Kind::Date),
    ("kind", Kind::Text),
    ("note", Kind::Text),
    ("tags", Kind::List),
    ("calls", Kind::Int),
    ("name", Kind::Text),
    ("city", Kind::Text),
    ("first_name", Kind::Text),
];

fn fields(kinds: &[(&str, Kind)]) -> Vec<Field> {
    kinds.iter().map(|&(name, kind)| Field { name: name.into(), kind, ..Field::default() }).collect()
}

fn import(
    file: &[u8],
    layout: ColumnLayout<'_>,
    options: &ParseOptions,
    sheet: Option<&str>,
) -> Result<Vec<RowResult>> {
    let temp_file = tempfile::NamedTempFile::new()?;
    let bar = ProgressBar::hidden();
    std::fs::write(&temp_file, file)?;
    let reader = RowReader::new(
        InputFile::new(temp_file.path(), layout.key, None, sheet)?,
        layout,
        options,
        ImportMode::Replace,
        &bar,
    )?;
    let rows: Vec<RowResult> = reader.open(&bar)?.collect::<Result<_>>()?;
    Ok(rows)
}

/// Returns each row as `KEY FIELD=JSON…`, or as `line N, COLUMN: REASON`.
fn import_as_text(file: &[u8], key: &str, options: &ParseOptions, sheet: Option<&str>) -> Result<Vec<String>> {
    let fields = fields(&FIELDS);
    let show = |row: RowResult| match row {
        Ok(row) => fields.iter().fold(row.key.clone(), |text, field| match row.fields.get(&field.name) {
            Some(json) => {
                format!("{text} {}={}", field.name, Value::from_json(field.kind, json).unwrap().to_text_json())
            }
            None => text,
        }),
        Err(refused) => format!("line {}, {}: {}", refused[0].line, refused[0].column, refused[0].reason),
    };
    let rows = import(file, ColumnLayout { key, fields: &fields, ..ColumnLayout::default() }, options, sheet)?;
    Ok(rows.into_iter().map(show).collect())
}

/// Imports a file and compares its rows. An `expected` row with `…` gives a prefix and a substring.
#[track_caller]
fn assert_imported_rows(file: impl AsRef<[u8]>, options: &ParseOptions, expected: &[&str]) {
    let rows = import_as_text(file.as_ref(), "key", options, None).unwrap();
    let matches = |(row, expected): (&String, &&str)| match expected.split_once('…') {
        Some((start, part)) => row.starts_with(start) && row.contains(part),
        None => row == expected,
    };
    assert!(rows.len() == expected.len() && rows.iter().zip(expected).all(matches), "{rows:#?}");
}

fn in_zone(name: &str) -> ParseOptions {
    ParseOptions { zone: Some(TimeZone::get(name).unwrap()), ..ParseOptions::default() }
}

fn with_decimal(choices: &[&str]) -> ParseOptions {
    ParseOptions { decimal: choices.iter().map(|choice| choice.parse().unwrap()).collect(), ..ParseOptions::default() }
}

/// Returns the warnings about a file, and the fields of its rows.
fn import_in_mode(
    mode: ImportMode,
    file: impl AsRef<[u8]>,
    fields: &[Field],
    options: &ParseOptions,
) -> (Vec<String>, Json) {
    let temp_file = tempfile::NamedTempFile::new().unwrap();
    let bar = ProgressBar::hidden();
    std::fs::write(&temp_file, file).unwrap();
    let layout = ColumnLayout { key: "key", fields, ..ColumnLayout::default() };
    let input = InputFile::new(temp_file.path(), "key", None, None).unwrap();
    let reader = RowReader::new(input, layout, options, mode, &bar).unwrap();
    let to_json = |row: RowResult| row.map_or_else(|refused| json!(refused[0].reason), |row| json!(row.fields));
    let rows = reader.open(&bar).unwrap().map(|row| to_json(row.unwrap())).collect();
    ([&reader.survey.warnings[..], &reader.input.warnings].concat(), rows)
}

fn import_warnings(file: impl AsRef<[u8]>) -> String {
    import_in_mode(ImportMode::Replace, file, &fields(&FIELDS), &ParseOptions::default()).0.join("\n")
}

fn fixture(name: &str) -> Vec<u8> {
    std::fs::read(format!("tests/tables/{name}")).unwrap()
}

fn export(format: FileFormat, fields: &[Field], records: &[(String, Map<String, Json>)], is_guarded: bool) -> Vec<u8> {
    let mut file = Vec::new();
    let mut writer = ExportWriter::new(format, &mut file, fields, is_guarded).unwrap();
    for (key, values) in records {
        writer.push(fields, key.clone(), values.clone()).unwrap();
    }
    writer.finish().unwrap();
    file
}

/// Returns a Parquet file with one column beside the keys 1, 2, ….
fn parquet(name: &str, kind: Kind, values: &[Json]) -> Vec<u8> {
    let record =
        |(index, value): (usize, &Json)| ((index + 1).to_string(), Map::from_iter([(name.to_owned(), value.clone())]));
    let records: Vec<(String, Map<String, Json>)> = values.iter().enumerate().map(record).collect();
    export(FileFormat::Parquet, &fields(&[(name, kind)]), &records, true)
}

#[test]
fn csv_and_json_imports_give_same_rows() {
    let defaults = ParseOptions::default();
    let ann = r#"7 calls="40" first_name="Ann""#;
    let sheet = "KEY;First Name;CALLS;\n7;Ann;40;\n8;Bob;old;\n;Eve;1;\n";
    assert_imported_rows(sheet, &defaults, &[ann, "line 3, calls…whole number", "line 4, key…1 to 512"]);
    let objects = "{\"key\":7,\"first_name\":\"Ann\",\"calls\":\"40\"}\n{\"x\":1}\nno\n{\"key\":1,\"key\":2}\n";
    assert_imported_rows(
        objects,
        &defaults,
        &[ann, "line 2, x…no such field", "line 3, all…no JSON", "line 4, key…twice"],
    );
    assert_imported_rows("key,calls\ntotal,1\nTotal,1\n", &defaults, &[r#"total calls="1""#, "line 3, key…sum"]);
    assert_imported_rows(
        r#"{"key":89441000301234567890,"name":"SIM"}"#,
        &defaults,
        &[r#"89441000301234567890 name="SIM""#],
    );
    assert!(
        import_as_text(b"key,name,Name\n1,a,b\n", "key", &defaults, None).unwrap_err().to_string().contains("repeats")
    );
}

#[test]
fn csv_import_never_silently_drops_cells() {
    let defaults = ParseOptions::default();
    let extra = "key,name,city\n1,Smith, John,Leeds\n2,Smith, John,\n3,Ann,Bern\n";
    assert_imported_rows(
        extra,
        &defaults,
        &["line 2, column 4…no column", "line 3, all…more cells", r#"3 name="Ann" city="Bern""#],
    );
    assert_imported_rows("key,name\n1,Ann,\n2,Bob,\n", &defaults, &[r#"1 name="Ann""#, r#"2 name="Bob""#]);
    let open = "key,name,city\n1,\"Ann,Bern\n2,Bob,Lyon\n3,\"Eve\",Delft\n4,Max,Basel\n";
    assert_imported_rows(open, &defaults, &["line 2, all…up to line 4", r#"4 name="Max" city="Basel""#]);
    let empty = "key,name,city\n1,\"\",Bern\n2,,\n";
    assert_imported_rows(empty, &defaults, &[r#"1 name="" city="Bern""#, "2 name=null city=null"]);
    for header in ["key,name,city", "\"key\",\"name\",\"city\""] {
        assert_imported_rows(format!("{header}\n\"1\",\"\",\"Bern\"\n"), &defaults, &[r#"1 city="Bern""#]);
    }
}

#[test]
fn import_infers_number_and_date_format_from_whole_column() {
    let defaults = ParseOptions::default();
    let thousands = "key;price;calls\n1;2.500;15.000\n2;1.234,50;7\n";
    let second = r#"2 price="1234.50" calls="7""#;
    assert_imported_rows(thousands, &defaults, &["line 2, calls…--decimal", second]);
    assert_imported_rows(thousands, &with_decimal(&["calls=comma"]), &[r#"1 price="2500" calls="15000""#, second]);
    assert_imported_rows("key;price\n1;2.500\n2;7\n", &defaults, &["line 2, price…--decimal", r#"2 price="7""#]);
    assert_imported_rows("key,calls\n1,15.000\n", &defaults, &["line 2, calls…--decimal"]);
    assert_imported_rows("key,price\n1,1.125\n", &defaults, &[r#"1 price="1.125""#]);
    assert_imported_rows(
        "key,day\n1,05/12/2026\n2,12/18/2026\n",
        &defaults,
        &[r#"1 day="2026-05-12""#, r#"2 day="2026-12-18""#],
    );
    assert_imported_rows("key,day\n1,05/12/2026\n", &defaults, &["line 2, day…--dates"]);
}

#[test]
fn import_infers_decimal_mark_per_column_and_warns_when_guessing() {
    let defaults = ParseOptions::default();
    let mixed = "key;ratio;price\n1;1,50;47.376\n";
    assert_imported_rows(mixed, &defaults, &["line 2, price…--decimal"]);
    assert_imported_rows(mixed, &with_decimal(&["price=point", "comma"]), &[r#"1 price="47.376"…ratio="#]);
    assert_imported_rows("key,price\n1,\"1,234\"\n", &defaults, &["line 2, price…--decimal"]);
    for file in ["key\tprice\n1\t1.125\n", "key,price\n1,1.125\n"] {
        assert_imported_rows(file, &defaults, &[r#"1 price="1.125""#]);
        assert!(import_warnings(file).contains("--decimal price=comma"));
    }
    assert_eq!(import_warnings("key,price\n1,1.125\n2,1.5\n"), "");
    assert!(import_as_text(mixed.as_bytes(), "key", &with_decimal(&["prize=point"]), None).is_err());
}

#[test]
fn short_csv_row_may_omit_only_trailing_cells() {
    let defaults = ParseOptions::default();
    let start = "key,name,city,first_name\n1,Ann,Bern,4411\n";
    let ann = r#"1 name="Ann" city="Bern" first_name="4411""#;
    assert_imported_rows(format!("{start}2,Bob,Lyon\n"), &defaults, &[ann, r#"2 name="Bob" city="Lyon""#]);
    assert_imported_rows(format!("{start}2,Lyon\n"), &defaults, &[ann, r#"2 name="Lyon""#]);
    assert!(
        import_warnings(format!("{start}2,Lyon\n")).contains("first on line 3, are taken to lack their last cells")
    );
    let allowed = ParseOptions { short_rows: true, ..ParseOptions::default() };
    assert_imported_rows(format!("{start}2,4412\n"), &allowed, &[ann, r#"2 name="4412""#]);
    assert_imported_rows(format!("{start}2,Bob,4412\n"), &defaults, &[ann, "line 3, all…later column"]);
    assert_imported_rows(format!("{start}2,Bob,Be"), &defaults, &[ann, "line 3, all…cut off"]);
    assert_imported_rows(
        format!("{start}2,Bob\n3,Cy,,\n"),
        &defaults,
        &[ann, "line 3, all…fewer cells", r#"3 name="Cy""#],
    );
}

#[test]
fn import_refuses_decimals_and_floats_that_lose_digits() {
    let file = "key;price;ratio\n1;4,41135E+11;1\n2;1;9007199254740993\n3;2,5E+6;4,41135E+11\n";
    let rows = ["line 2, price…lost digits", "line 3, ratio…rounded", r#"3 price="2500000" ratio=441135000000.0"#];
    assert_imported_rows(file, &ParseOptions::default(), &rows);
    assert_imported_rows(
        r#"{"key": "1", "ratio": 9007199254740993}"#,
        &ParseOptions::default(),
        &["line 1, ratio…rounded"],
    );
}

#[test]
fn import_refuses_numbers_rounded_to_scientific_notation() {
    let file = "key,calls,name\n1,4.41135E+11,a\n2,1,4.41135E+11\n8.9441E+19,1,a\n4,1E+3,1E5\n";
    let lost = ["line 2, calls…lost digits", "line 3, name…lost digits", "line 4, key…lost digits"];
    assert_imported_rows(file, &ParseOptions::default(), &[lost[0], lost[1], lost[2], r#"4 calls="1000" name="1E5""#]);
    let records = [("4E+11".to_owned(), Map::from_iter([("name".to_owned(), json!("4.4E+11"))]))];
    let exported = export(FileFormat::Csv, &fields(&[("name", Kind::Text)]), &records, true);
    assert_imported_rows(exported, &ParseOptions::default(), &[r#"4E+11 name="4.4E+11""#]);
}

#[test]
fn import_skips_repeated_header_and_rejects_different_one() {
    let defaults = ParseOptions::default();
    for header in ["key,name", "\u{feff}\"Key\",\"Name\""] {
        assert_imported_rows(
            format!("{header}\n1,Ann\n{header}\nkey,Bob\n"),
            &defaults,
            &[r#"1 name="Ann""#, r#"key name="Bob""#],
        );
    }
    for header in ["key,city,name", "key,name,note", "key,note,name,city"] {
        let file = format!("key,name,city\n1,Ann,Bern\n{header}\n");
        assert!(
            import_as_text(file.as_bytes(), "key", &defaults, None)
                .unwrap_err()
                .to_string()
                .contains("line 3 is a header")
        );
    }
    let records = [("key".to_owned(), Map::from_iter([("name".to_owned(), json!("name"))]))];
    assert_imported_rows(
        export(FileFormat::Csv, &fields(&[("name", Kind::Text)]), &records, true),
        &defaults,
        &[r#"key name="name""#],
    );
}

#[test]
fn import_repairs_or_rejects_text_mangled_by_spreadsheets() {
    let defaults = ParseOptions::default();
    let formulas = "key,name,calls\n=\"01\",\"=\"\"0113\"\"\",=\"7\"\n2,=\"\",1\n";
    assert_imported_rows(formulas, &defaults, &[r#"01 calls="7" name="0113""#, r#"2 calls="1""#]);
    let floats = "key,name\n4411349.0,441134960001.0\n2.0,112.0\n";
    assert_imported_rows(floats, &defaults, &[r#"4411349 name="441134960001""#, r#"2 name="112""#]);
    assert_imported_rows(
        "key,name\n250.0,1.0\n250.1,12.0\n",
        &defaults,
        &[r#"250.0 name="1.0""#, r#"250.1 name="12.0""#],
    );
    for cell in ["\"4,41135E+11\"", "8.944100030123457e+19", "9944100030123456.0", "1067.0", "#NAME?", "nan"] {
        let file = format!("key,name\n1,{cell}\n{cell},a\n");
        let text = cell.trim_matches('"');
        assert_imported_rows(&file, &defaults, &["line 2, name…--keep-texts", "line 3, key…--keep-texts"]);
        let keep_texts = ParseOptions { keep_texts: true, ..ParseOptions::default() };
        assert_imported_rows(&file, &keep_texts, &[&format!("1 name=\"{text}\""), &format!("{text} name=\"a\"")]);
    }
}

#[test]
fn merge_import_clears_empty_cells_only_on_request() {
    let fields = fields(&FIELDS);
    let options = ParseOptions { null: vec!["\\N".into()], ..ParseOptions::default() };
    let file = "key,name,calls\n1,Ann,\n2,\\N,\\N\n";
    assert_eq!(import_in_mode(ImportMode::Merge, file, &fields, &options), (Vec::new(), json!([{"name": "Ann"}, {}])));
    let cleared = json!([{"name": "Ann", "calls": null}, {"name": null, "calls": null}]);
    assert_eq!(import_in_mode(ImportMode::Clear, file, &fields, &options).1, cleared);
    let objects = "{\"key\":1,\"name\":null}\n{\"key\":2,\"city\":\"Bern\"}\n";
    assert_eq!(
        import_in_mode(ImportMode::Clear, objects, &fields, &options).1,
        json!([{"name": null}, {"city": "Bern"}])
    );
}

#[test]
fn import_warns_about_suspicious_cells() {
    let fields = fields(&[("phone", Kind::Text), ("zip", Kind::Text), ("note", Kind::Text)]);
    let warnings = |file: &str| import_in_mode(ImportMode::Merge, file, &fields, &ParseOptions::default()).0;
    for (file, expected) in [
        ("key,note\n1,a\n2,\\N\n3,NULL\n", "note: '\\N' on line 3 and 1 more may stand for no value"),
        ("key,note\n1,MÃ¼ller\n", "note: 'MÃ¼ller' on line 2 may have been read in a wrong encoding"),
        ("key,phone\n1,+442079460101\n2,2079460102\n", "phone: '2079460102' on line 3 may have lost a leading 0"),
        ("key,note\n1.0,1.0\n2.0,1.1\n", "key: '1.0' on line 2 and 1 more may be a whole number"),
        ("key,note\n1 ,Ann \n2,\"Bob \"\n", "note: 'Ann' on line 2 may have stray spaces"),
        ("key,zip\n1,80331\n2,1067\n", "zip: '1067' on line 3 may have lost a leading 0"),
        ("key,note\n0123,a\n124,b\n", "key: '124' on line 3 may have lost a leading 0"),
        ("key,note\r\n1,4411349.0\r\n", "note: '4411349.0' on line 2 may have lost a leading 0"),
    ] {
        assert!(matches!(&warnings(file)[..], [warning] if warning.starts_with(expected)), "{:?}", warnings(file));
    }
    let plain = "key,phone,zip,note\n999,02079460101,8001,SÃO\n1000,201,3011,Null\n";
    assert_eq!(warnings(plain), [""; 0]);
    let (_, rows) = import_in_mode(ImportMode::Merge, "key,phone\n1,2079460101.0\n", &fields, &ParseOptions::default());
    assert!(rows[0].as_str().unwrap().contains("--keep-texts"), "{rows}");
}

#[test]
fn import_detects_csv_export_of_older_release() {
    let fields = fields(&[("note", Kind::Text), ("rate", Kind::Decimal), ("added", Kind::Int)]);
    let read = |file: &str, old_export| {
        import_in_mode(ImportMode::Merge, file, &fields, &ParseOptions { old_export, ..ParseOptions::default() })
    };
    let file = "key,note,rate\n1,nan,1.250\n20260115,20260115.0,\n20260115.0,\"'=1;'-' is no\",\n";
    let written = json!([{"note": "nan", "rate": "1.250"}, {"note": "20260115.0"}, {"note": "=1;'-' is no"}]);
    let (warnings, rows) = read(file, None);
    assert_eq!(rows, written);
    assert!(warnings.concat().contains("--old-export=no"), "{warnings:?}");
    let is_refused = |rows: Json| rows[0].as_str().is_some_and(|reason| reason.contains("--keep-texts"));
    assert!(is_refused(read(file, Some(false)).1));
    for other in [file.replace('\n', "\r\n"), format!("\u{feff}{file}"), file.replace("\n1,", "\n3,")] {
        assert!(is_refused(read(&other, None).1), "{other}");
        assert_eq!(read(&other, Some(true)).1, written);
    }
    for row in ["a,+44,", "a,\"b\",", "a,4.41135E+11,", "a,b,+1", "a,b", "total,b,"] {
        assert!(is_refused(read(&format!("{file}{row}\n"), None).1), "{row}");
    }
}

#[test]
fn import_warns_if_file_may_be_legacy_export() {
    let mut fields = fields(&[("note", Kind::Text), ("city", Kind::Text)]);
    fields[1].default = Some(json!("Bern"));
    for (file, by_default, as_legacy) in [
        ("key,note,city\n1,\"a;'-b\",c\n", json!({"note": "a;-b", "city": "c"}), json!({"note": "a;'-b", "city": "c"})),
        ("key,note\n1,4411349.0\n", json!({"note": "4411349"}), json!({"note": "4411349.0"})),
        (
            "key,note,city\n1,4411349.0,c\n2,,c\n",
            json!({"note": "4411349", "city": "c"}),
            json!({"note": "4411349.0", "city": "c"}),
        ),
        ("key,note,city\n1,a,\n", json!({"note": "a"}), json!({"note": "a", "city": null})),
    ] {
        let (warnings, rows) = import_in_mode(ImportMode::Replace, file, &fields, &ParseOptions::default());
        assert!(rows[0] == by_default && warnings.concat().ends_with("give --old-export"), "{rows} {warnings:?}");
        let explicit = ParseOptions { old_export: Some(true), ..ParseOptions::default() };
        assert_eq!(import_in_mode(ImportMode::Replace, file, &fields, &explicit).1[0], as_legacy);
    }
    let fields = &fields[..1];
    let values = Map::from_iter([("note".to_owned(), json!("a;-b"))]);
    let exported = export(FileFormat::Csv, fields, &[("1".to_owned(), values.clone())], true);
    assert_eq!(
        import_in_mode(ImportMode::Replace, exported, fields, &ParseOptions::default()),
        (Vec::new(), json!([values]))
    );
}

#[test]
fn workbook_import_warns_about_hidden_rows_and_columns() {
    let expected = "the column 'city' is hidden in the sheet, but is read\n\
                    row 3 and 1 more are hidden or filtered out, but read: delete rows that are not meant";
    assert_eq!(import_warnings(fixture("filtered.xlsx")), expected);
}

#[test]
fn import_parses_localised_booleans_numbers_and_times() {
    let file = "key;active;price;at\n1;WAHR;−3,20;2026-12-01 09:30:00 +0100\n2;FAŁSZ;–1;1.12.2026 09:30 GMT-05:00\n";
    let first = r#"1 active=true price="-3.20" at="2026-12-01T08:30:00.000Z""#;
    assert_imported_rows(
        file,
        &ParseOptions::default(),
        &[first, r#"2 active=false price="-1" at="2026-12-01T14:30:00.000Z""#],
    );
}

#[test]
fn ambiguous_thousands_separator_requires_decimal_option() {
    let defaults = ParseOptions::default();
    let file = "key,price\n1,15.000\n2,1.125\n";
    assert_imported_rows(file, &defaults, &["line 2, price…--decimal", "line 3, price…--decimal"]);
    assert_imported_rows(file, &with_decimal(&["comma"]), &[r#"1 price="15000""#, r#"2 price="1125""#]);
    let records = [("1".to_owned(), Map::from_iter([("price".to_owned(), json!("15.000"))]))];
    for format in [FileFormat::Csv, FileFormat::Ndjson] {
        assert_imported_rows(
            export(format, &fields(&[("price", Kind::Decimal)]), &records, true),
            &defaults,
            &[r#"1 price="15.000""#],
        );
    }
}

#[test]
fn parquet_durations_in_lists_require_matching_unit_option() {
    let file = fixture("waits.parquet");
    let unit = |durations| ParseOptions { durations, ..ParseOptions::default() };
    assert_imported_rows(&file, &unit(None), &["line 1, tags…--durations"]);
    assert_imported_rows(&file, &unit(Some(DurationUnit::Seconds)), &["line 1, tags…--durations milliseconds"]);
    assert_imported_rows(&file, &unit(Some(DurationUnit::Milliseconds)), &[r#"a tags=[{"wait":95000}]"#]);
}

#[test]
fn exported_null_is_not_reimported_as_field_default() {
    let mut fields = fields(&[("name", Kind::Text), ("city", Kind::Text)]);
    fields[1].default = Some(json!("Bern"));
    let values = Map::from_iter([("name".to_owned(), json!("Ann")), ("city".to_owned(), Json::Null)]);
    let layout = ColumnLayout { key: "key", fields: &fields, ..ColumnLayout::default() };
    let first = |file: &[u8]| import(file, layout, &ParseOptions::default(), None).unwrap().remove(0).unwrap().fields;
    for format in [FileFormat::Csv, FileFormat::Ndjson, FileFormat::Parquet] {
        assert_eq!(first(&export(format, &fields, &[("1".to_owned(), values.clone())], true)), values);
    }
    assert!(!first(b"key,name,city\n1,Ann,\n").contains_key("city"));
}

#[test]
fn csv_export_escapes_formulas_after_semicolons() {
    let values = Map::from_iter([("name".to_owned(), json!("a;=1+1;b")), ("tags".to_owned(), json!([";=1"]))]);
    let file =
        export(FileFormat::Csv, &fields(&[("name", Kind::Text), ("tags", Kind::List)]), &[("k".into(), values)], true);
    assert_eq!(file, b"key,name,tags\n\"k\",\"a;'=1+1;b\",\"[\"\"\\u003b=1\"\"]\"\n");
}

#[test]
fn import_infers_time_units_only_when_unambiguous() {
    let defaults = ParseOptions::default();
    let first = r#"1 at="2026-12-18T01:00:00.000Z""#;
    let early = [first, r#"2 at="1970-01-01T00:00:00.000Z""#, r#"3 at="1970-01-02T00:00:00.000Z""#];
    assert_imported_rows(
        r#"[{"key":1,"at":1797555600000},{"key":2,"at":0},{"key":3,"at":86400000}]"#,
        &defaults,
        &early,
    );
    assert_imported_rows("key,at\n1,1797555600000\n2,1797555600\n", &defaults, &[first, "line 3, at…--times"]);
    assert_imported_rows(fixture("durations.parquet"), &defaults, &["line 1, calls…--durations"]);
    assert_imported_rows(
        fixture("durations.parquet"),
        &ParseOptions { durations: Some(DurationUnit::Seconds), ..defaults },
        &[r#"a calls="95""#],
    );
}

#[test]
fn workbook_import_refuses_merged_cells_and_uncalculated_formulas() {
    let expected = [r#"a name="+4411" city="Bern""#, "line 3, city…merged", "line 4, name…no saved value"];
    assert_imported_rows(fixture("report.xlsx"), &ParseOptions::default(), &expected);
}

#[test]
fn import_refuses_ambiguous_timestamps() {
    let utc = in_zone("UTC");
    let london = in_zone("Europe/London");
    for (number, unit, time) in [
        ("1797555600", TimeUnit::Seconds, "01:00"),
        ("1797555600000000", TimeUnit::Microseconds, "01:00"),
        ("46374.5", TimeUnit::Spreadsheet, "12:00"),
        ("20261218134500", TimeUnit::Digits, "13:45"),
    ] {
        let file = format!("key,at\n1,{number}\n");
        let expected = format!("1 at=\"2026-12-18T{time}:00.000Z\"");
        assert_imported_rows(&file, &utc, &["line 2, at…--times"]);
        assert_imported_rows(&file, &ParseOptions { times: Some(unit), ..utc.clone() }, &[expected.as_str()]);
    }
    let file = "key,at\n1,2026-10-25 01:30:00\n2,2026-03-29 01:30:00\n";
    assert_imported_rows(file, &london, &["line 2, at…twice", "line 3, at…does not exist"]);
    let earlier = ParseOptions { repeated_times: Some(RepeatedTime::Earlier), ..london };
    assert_imported_rows(file, &earlier, &[r#"1 at="2026-10-25T00:30:00.000Z""#, "line 3, at…does not exist"]);
}

#[test]
fn parquet_import_preserves_numbers_despite_decimal_option() {
    let comma = with_decimal(&["comma"]);
    assert_imported_rows(parquet("price", Kind::Decimal, &[json!("1.125")]), &comma, &[r#"1 price="1.125""#]);
    let phones = parquet("name", Kind::Float, &[json!(441_134_960_000.0), json!(8.9e19)]);
    assert_imported_rows(phones, &comma, &[r#"1 name="441134960000""#, "line 2, name…lost digits"]);
}

#[test]
fn parquet_rows_are_read_despite_zero_row_count_in_footer() {
    let mut file = parquet("calls", Kind::Int, &[json!(5), json!(6)]);
    // In Thrift: the number 2, and the beginning of the list of row groups.
    let index = file.windows(4).position(|bytes| bytes == [0x16, 4, 0x19, 0x1c]).unwrap();
    file[index + 1] = 0;
    assert_imported_rows(file, &ParseOptions::default(), &[r#"1 calls="5""#, r#"2 calls="6""#]);
}

#[test]
fn workbooks_and_gzip_are_detected_by_content() {
    let utc = in_zone("UTC");
    let book = fixture("contacts.xlsx");
    let expected = [
        r#"441134960000 price="0.3" at="2026-12-18T12:00:00.000Z" name="Zoë" city="01067""#,
        "line 4, key…lost digits",
        "line 5, price…#DIV/0!",
        "line 6, price…no saved value",
    ];
    assert_imported_rows(&book, &utc, &expected);
    assert_eq!(import_as_text(&book, "key", &utc, Some("old")).unwrap(), [r#"a name="Bob""#]);
    assert!(import_as_text(&book, "key", &utc, Some("x")).unwrap_err().to_string().contains("Notes, Contacts, Old"));
    assert_imported_rows(fixture("contacts.csv.gz"), &utc, &[r#"1 name="Müller""#]);
}

#[test]
fn third_party_parquet_imports_same_rows_as_its_csv() {
    let records = |name: &str| import_as_text(&fixture(name), "id", &in_zone("UTC"), None).unwrap();
    for (table, sheet) in [
        ("pandas.parquet", "pandas.csv"),
        ("duckdb.parquet", "duckdb.csv"),
        ("polars.parquet", "polars.csv"),
        ("spark-times.parquet", "polars.csv"),
    ] {
        let typed = records(table);
        let plain = records(sheet);
        assert_eq!(typed[0], format!(r#"{} tags=["a","b\""]"#, plain[0]), "{table}");
        assert_eq!((plain[0].matches('=').count(), &typed[2]), (11, &plain[2]), "{table}");
        assert!(typed[1].contains(", huge: ") && plain[1].contains(", huge: "), "{table}");
    }
}

#[test]
fn csv_export_escapes_formulas_unless_disabled() {
    let records = [("k".to_owned(), Map::from_iter([("name".to_owned(), json!("+4411"))]))];
    let csv = |is_guarded| {
        export(FileFormat::Csv, &fields(&[("name", Kind::Text), ("at", Kind::Time)]), &records, is_guarded)
    };
    assert_eq!(csv(true), b"key,name,at\nk,'+4411,\n");
    assert_eq!(csv(false), b"key,name,at\nk,+4411,\n");
}

const ALL_KINDS: [(&str, Kind); 11] = [
    ("bool", Kind::Bool),
    ("int", Kind::Int),
    ("float", Kind::Float),
    ("text", Kind::Text),
    ("bytes", Kind::Bytes),
    ("time", Kind::Time),
    ("date", Kind::Date),
    ("decimal", Kind::Decimal),
    ("list", Kind::List),
    ("map", Kind::Map),
    ("key", Kind::Text),
];
const TEXT_PATTERN: &str = "['=+@au1\",;|#\\t\\r\\n \\x{308}\\x{feff}\\x{a0}ü😀-]{0,5}";

fn arbitrary_value(kind: Kind) -> BoxedStrategy<Value> {
    match kind {
        Kind::Bool => any::<bool>().prop_map(Value::Bool).boxed(),
        Kind::Int => any::<i64>().prop_map(Value::Int).boxed(),
        Kind::Float => {
            let finite = any::<f64>().prop_filter("finite", |number| number.is_finite());
            prop_oneof![finite, Just(1.125)].prop_map(Value::Float).boxed()
        }
        Kind::Text => {
            prop_oneof![3 => TEXT_PATTERN, 1 => "[1-9]{1,9}\\.0|4[.,]4E\\+11|#N/A|=\"0\""].prop_map(Value::Text).boxed()
        }
        Kind::Bytes => prop::collection::vec(any::<u8>(), 0..4).prop_map(Value::Bytes).boxed(),
        Kind::Time => (-70_000_000_000_000_i64..300_000_000_000_000).prop_map(Value::Time).boxed(),
        Kind::Date => (-719_528_i32..2_932_896).prop_map(Value::Date).boxed(),
        Kind::Decimal => "-?[0-9]{1,20}(\\.[05]{1,18})?".prop_map(|text| Value::Decimal(text.parse().unwrap())).boxed(),
        Kind::List => (TEXT_PATTERN, -1e9_f64..1e9)
            .prop_map(|(text, number)| Value::List(json!([text, number]).to_string()))
            .boxed(),
        Kind::Map => TEXT_PATTERN.prop_map(|text| Value::Map(json!({"a": [text, null]}).to_string())).boxed(),
    }
}

fn arbitrary_record() -> impl Strategy<Value = (String, Vec<Option<Value>>)> {
    let key = prop_oneof![TEXT_PATTERN, "total|Sum|key|[1-9]{1,9}\\.0"]
        .prop_map(|key: String| if key.is_empty() { "k".to_owned() } else { key });
    let values: Vec<_> = ALL_KINDS.iter().map(|(_, kind)| prop::option::of(arbitrary_value(*kind))).collect();
    (key, prop_oneof![4 => values, 1 => Just(vec![None::<Value>; ALL_KINDS.len()])])
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]
    #[test]
    fn export_round_trips_through_import(records in prop::collection::vec(arbitrary_record(), 1..4), has_key: bool, is_guarded: bool) {
        let fields = fields(&ALL_KINDS[..ALL_KINDS.len() - usize::from(!has_key)]);
        let json = |value: &Option<Value>| value.as_ref().map_or(Json::Null, Value::to_text_json);
        let to_map = |values: &[Option<Value>]| -> Map<String, Json> {
            fields.iter().zip(values).map(|(field, value)| (field.name.clone(), json(value))).collect()
        };
        let records: Vec<_> = records.iter().map(|(key, values)| (key.clone(), to_map(values))).collect();
        let layout = ColumnLayout { key: "key", fields: &fields, ..ColumnLayout::default() };
        let options = ParseOptions { no_formula_guard: !is_guarded, ..ParseOptions::default() };
        for format in [FileFormat::Csv, FileFormat::Ndjson, FileFormat::Parquet] {
            let rows = import(&export(format, &fields, &records, is_guarded), layout, &options, None).unwrap();
            let imported: Vec<_> = rows.into_iter().map(|row| {
                let row = row.unwrap();
                let value = |field: &Field| Some(Value::from_json(field.kind, row.fields.get(&field.name)?).unwrap());
                let values: Vec<Option<Value>> = fields.iter().map(value).collect();
                (row.key.clone(), to_map(&values))
            }).collect();
            prop_assert_eq!(&imported, &records);
        }
    }
}

#[test]
fn parquet_export_rejects_masked_number() {
    let fields: [Field; 1] = serde_json::from_value(json!([{"name": "card", "kind": "int"}])).unwrap();
    let mut writer = ExportWriter::new(FileFormat::Parquet, Vec::new(), &fields, true).unwrap();
    let refused = writer.push(&fields, "k".into(), Map::from_iter([("card".into(), json!("[masked card]"))]));
    assert!(refused.unwrap_err().to_string().contains("export CSV"));
}

#[test]
fn headerless_file_gets_stable_generated_keys() {
    let fields = fields(&FIELDS);
    let read = |file: &str, names: &str| {
        let names: Vec<String> = names.split(',').map(str::to_owned).collect();
        let layout = ColumnLayout { key: "key", fields: &fields, column_names: &names, ..ColumnLayout::default() };
        let rows = import(file.as_bytes(), layout, &ParseOptions::default(), None).unwrap();
        rows.into_iter().map(|row| row.map(|row| (row.key, Json::from(row.fields)))).collect::<Vec<_>>()
    };
    let first = "\"\",\"\"\"Ann; B\"\" <030>\",7\n";
    let short = read(first, "-,name,calls");
    let grown = read(&format!("{first}x,Bo,8\n"), "-,name,calls");
    assert_eq!(short[0].as_ref().unwrap().1, json!({"name": "\"Ann; B\" <030>", "calls": "7"}));
    assert_eq!(short[0], grown[0]);
    assert_ne!(grown[0].as_ref().unwrap().0, grown[1].as_ref().unwrap().0);
    let keyed = [Ok(("k1".to_owned(), json!({"name": "Ann, B"})))];
    assert_eq!(read("name\tkey\nAnn, B\tk1\n", "name,key"), keyed);
    assert_eq!(read("Ann,7,surplus\n", "name,calls")[0].as_ref().unwrap_err()[0].column, "column 3");
    let layout =
        ColumnLayout { key: "key", fields: &fields, column_names: &["name".into()], ..ColumnLayout::default() };
    let error = import(br#"{"name":"Ann"}"#, layout, &ParseOptions::default(), None).unwrap_err();
    assert!(error.to_string().contains("the file is JSON"), "{error}");
}
