//! The errors that a caller gets. They may quote the query, but never a stored value.

use datafusion::common::DataFusionError;
use std::fmt::Display;

/// Distinguishes our messages from the engine's, even after the reader of a file has turned the error into a string.
const REFUSAL_MARKER: &str = "\u{0}refused: ";
const QUOTE_CHARS_MAX: usize = 80;

macro_rules! refuse {
    ($($message:tt)*) => { return Err($crate::sql::refusal::refusal(format!($($message)*))) };
}
pub(crate) use refuse;

pub(crate) fn refusal(message: impl Display) -> DataFusionError {
    DataFusionError::Execution(format!("{REFUSAL_MARKER}{message}"))
}

/// Refuses a part of the query.
pub(super) fn unsupported(part: impl Display, advice: &str) -> DataFusionError {
    let part: String = part.to_string().trim().chars().take(QUOTE_CHARS_MAX).collect();
    refusal(format!("'{part}' is not supported: {advice}"))
}

pub(super) const SEE_MANUAL: &str = "docs/reference/sql.md lists what is supported";

/// Returns the message for the caller. The engine's own messages may quote stored values, so they are dropped.
pub(crate) fn user_message(error: &DataFusionError) -> String {
    match error.strip_backtrace().split_once(REFUSAL_MARKER) {
        Some((_, message)) => message.to_owned(),
        None if cfg!(test) => format!("engine: {error}"),
        None => "this query cannot be run: split it into simpler ones, and report it as a defect".into(),
    }
}
