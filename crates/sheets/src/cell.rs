//! Escapes the cells of every CSV file that Holdfast writes, and unescapes them on import. A spreadsheet must never run
//! a text as a formula.
//!
//! The console writes its files in the browser, so `csv.ts` has the same rules. `guarded.json` tests both.

use regex::Regex;
use std::borrow::Cow;
use std::sync::LazyLock;

/// The positions at which a cell starts, also for a program that expects another delimiter than the comma.
const CELL_START: &str = r#"((?:^|[;\t\r\n])[\s"]*)"#;
/// The start of a formula, also in the full-width forms that some locales accept. Apostrophes before it get one more,
/// so that escaping is reversible.
const FORMULA_START: &str = "('*[-=+@＝＋－＠])";
static UNESCAPED_FORMULA: LazyLock<Regex> = LazyLock::new(|| formula_regex(""));
static ESCAPED_FORMULA: LazyLock<Regex> = LazyLock::new(|| formula_regex("'"));

/// Puts an apostrophe before everything that could begin a formula.
pub fn escape_formulas(text: &str) -> Cow<'_, str> {
    let text = UNESCAPED_FORMULA.replace_all(text, "$1'$2");
    if starts_with_control(&text) { format!("'{text}").into() } else { text }
}

/// Returns the text that a cell stands for: the reverse of [`escape_formulas`], or of `="0113"`.
pub fn unescape_formulas(cell: &str) -> Cow<'_, str> {
    let text = cell.strip_prefix('\'').filter(|rest| starts_with_control(rest)).unwrap_or(cell);
    text_formula_content(cell)
        .map_or_else(|| ESCAPED_FORMULA.replace_all(text, "$1$2"), |text| text.replace("\"\"", "\"").into())
}

/// Returns the part in quotes of `="0113"`, with which programs keep a spreadsheet from making a number of a text.
pub fn text_formula_content(cell: &str) -> Option<&str> {
    cell.trim().strip_prefix("=\"")?.strip_suffix('"').filter(|text| !text.replace("\"\"", "").contains('"'))
}

/// Puts a text in quotes (RFC 4180).
pub fn quote_cell(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}

fn starts_with_control(text: &str) -> bool {
    text.trim_start_matches('\'').starts_with(['\t', '\r'])
}

fn formula_regex(escape: &str) -> Regex {
    Regex::new(&format!("{CELL_START}{escape}{FORMULA_START}")).expect("the pattern is well formed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn spreadsheet_formulas_are_escaped_with_apostrophe() {
        for [text, cell] in serde_json::from_str::<Vec<[String; 2]>>(include_str!("guarded.json")).unwrap() {
            assert_eq!([escape_formulas(&text), unescape_formulas(&cell)], [cell.as_str(), text.as_str()]);
        }
    }

    proptest! {
        #[test]
        fn csv_cell_escaping_disables_all_formulas_and_round_trips(text in "[a'=+;\" \\t\\r\\n]{0,8}") {
            let cell = escape_formulas(&text);
            let mut parts = cell.split([';', '\t', '\r', '\n']);
            prop_assert!(!parts.any(|part| part.trim_start_matches([' ', '"']).starts_with(['=', '+'])));
            prop_assert_eq!(unescape_formulas(&cell), text.as_str());
        }
    }
}
