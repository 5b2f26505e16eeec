//! Escapes the cells of every CSV file that Holdfast writes, and unescapes them on import. A spreadsheet must never run
//! a text as a formula.
//!
//! The console writes its files in the browser, so `csv.ts` has the same rules. `guarded.json` tests both.

use regex::Regex;
use std::borrow::Cow;
use std::sync::LazyLock;

/// The positions at which a cell starts, also for a program that expects another delimiter than the comma.
const START: &str = r#"((?:^|[;\t\r\n])[\s"]*)"#;
/// The start of a formula, also in the full-width forms that some locales accept. Apostrophes before it get one more,
/// so that escaping is reversible.
const FORMULA: &str = "('*[-=+@＝＋－＠])";
static UNGUARDED: LazyLock<Regex> = LazyLock::new(|| pattern(""));
static GUARDED: LazyLock<Regex> = LazyLock::new(|| pattern("'"));

/// Puts an apostrophe before everything that could begin a formula.
pub fn guarded(text: &str) -> Cow<'_, str> {
    let text = UNGUARDED.replace_all(text, "$1'$2");
    if begins_with_control(&text) { format!("'{text}").into() } else { text }
}

/// Returns the text that a cell stands for: the reverse of [`guarded`], or of `="0113"`.
pub fn unguarded(cell: &str) -> Cow<'_, str> {
    let text = cell.strip_prefix('\'').filter(|rest| begins_with_control(rest)).unwrap_or(cell);
    constant(cell).map_or_else(|| GUARDED.replace_all(text, "$1$2"), |text| text.replace("\"\"", "\"").into())
}

/// Returns the part in quotes of `="0113"`, with which programs keep a spreadsheet from making a number of a text.
pub fn constant(cell: &str) -> Option<&str> {
    cell.trim().strip_prefix("=\"")?.strip_suffix('"').filter(|text| !text.replace("\"\"", "").contains('"'))
}

/// Puts a text in quotes (RFC 4180).
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('"', "\"\""))
}

fn begins_with_control(text: &str) -> bool {
    text.trim_start_matches('\'').starts_with(['\t', '\r'])
}

fn pattern(guard: &str) -> Regex {
    Regex::new(&format!("{START}{guard}{FORMULA}")).expect("the pattern is well formed")
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn formulas_get_an_apostrophe() {
        for [text, cell] in serde_json::from_str::<Vec<[String; 2]>>(include_str!("guarded.json")).unwrap() {
            assert_eq!([guarded(&text), unguarded(&cell)], [cell.as_str(), text.as_str()]);
        }
    }

    proptest! {
        #[test]
        fn no_delimiter_finds_a_formula_and_the_text_comes_back(text in "[a'=+;\" \\t\\r\\n]{0,8}") {
            let cell = guarded(&text);
            let mut parts = cell.split([';', '\t', '\r', '\n']);
            prop_assert!(!parts.any(|part| part.trim_start_matches([' ', '"']).starts_with(['=', '+'])));
            prop_assert_eq!(unguarded(&cell), text.as_str());
        }
    }
}
