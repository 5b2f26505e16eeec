//! Writes CSV (RFC 4180) for spreadsheet programs. No cell may ever be run as a formula.

use super::labels::SAMPLE_MARK;
use sheets::cell::{escape_formulas, quote_cell};

/// Returns the file. The rows of a sample company get a column that says so.
pub(super) fn render_csv(columns: &[&str], rows: Vec<Vec<String>>, is_sample: bool) -> String {
    // Without the byte order mark, Excel reads the file in a legacy encoding.
    let mut file = String::from("\u{feff}");
    file.push_str(&csv_line(columns.iter().copied().chain(is_sample.then_some("sample"))));
    for row in &rows {
        file.push_str(&csv_line(row.iter().map(String::as_str).chain(is_sample.then_some(SAMPLE_MARK))));
    }
    file
}

fn csv_line<'a>(cells: impl Iterator<Item = &'a str>) -> String {
    cells.map(csv_cell).collect::<Vec<_>>().join(",") + "\r\n"
}

fn csv_cell(text: &str) -> String {
    quote_cell(&escape_formulas(&text.replace(|character: char| character.is_control() && character != '\n', " ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_csv_escapes_spreadsheet_formulas() {
        for (text, expected) in [
            ("Müller, \"A\"\nB-C", "\"Müller, \"\"A\"\"\nB-C\""),
            ("=1+1", "\"'=1+1\""),
            ("\t@SUM(A1)", "\" '@SUM(A1)\""),
            ("a;-1\n＋2", "\"a;'-1\n'＋2\""),
            ("\u{1b}[2J", "\" [2J\""),
        ] {
            assert_eq!(csv_cell(text), expected);
        }
    }

    #[test]
    fn csv_report_labels_rows_that_contain_sample_data() {
        let rows = || vec![vec!["1".to_owned()]];
        assert_eq!(render_csv(&["a"], rows(), false), "\u{feff}\"a\"\r\n\"1\"\r\n");
        assert_eq!(
            render_csv(&["a"], rows(), true),
            format!("\u{feff}\"a\",\"sample\"\r\n\"1\",\"{SAMPLE_MARK}\"\r\n")
        );
    }
}
