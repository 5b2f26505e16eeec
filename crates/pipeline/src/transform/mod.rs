//! Transforms: operations on records between sources and sinks.
//!
//! Start at [`Transform`]; [`TransformConfig`] lists the implementations. Pure, except for the files that settings
//! name. A transform turns a record into records, refuses it with a reason, or leaves it out as configured. Transforms
//! never wait, and only `exchange` remembers earlier records.

pub mod condition;
mod config;
pub mod enrich;
pub mod exchange;
pub mod filter;
pub mod normalise;
pub mod parse;
mod reason;
pub mod redact;
pub mod route;
pub mod sample;
pub mod schema;

pub use config::{TYPE_NAMES, TransformConfig};
pub use reason::DeadLetterReason;

use crate::record::Record;
use condition::ConditionConfigError;

/// The reason why a transform cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum TransformOpenError {
    /// A condition is invalid.
    #[error("{key}: {error}")]
    Condition { key: String, error: ConditionConfigError },
    /// A regular expression does not compile, or is too large when compiled.
    #[error("{key}: {reason}")]
    Regex {
        key: &'static str,
        /// The compiler's message.
        reason: String,
    },
    /// A setting is invalid, or does not fit the others.
    #[error("{key} {reason}")]
    Setting {
        key: &'static str,
        /// The requirement.
        reason: &'static str,
    },
    /// A file cannot be read.
    #[error("{path}: {error}")]
    File { path: String, error: std::io::Error },
    /// A line of a file is invalid.
    #[error("{path}:{line}: {reason}")]
    Line {
        path: String,
        /// The line, from 1.
        line: u64,
        reason: String,
    },
}

/// An operation that processes one record at a time.
pub trait Transform: Send + Sync {
    /// Processes a record and adds the result to `out`.
    fn apply(&self, record: Record, out: &mut TransformOutput);

    /// Sees each record of a batch before the first is processed.
    fn preview(&self, _: &mut Record) {}

    /// Stores the transform's calls in progress in the pipeline's joiner under this name, so that they survive a reload
    /// and a restart.
    fn attach_joiner(&self, _: &exchange::CallJoiner, _name: &str) {}
}

/// The results of processing records.
#[derive(Debug, Default)]
pub struct TransformOutput {
    /// The records to pass on, each with the index of its output.
    pub passed: Vec<(usize, Record)>,
    /// The records that could not be processed, which become dead letters.
    pub rejected: Vec<(Record, DeadLetterReason)>,
    /// The number of records filtered out as configured.
    pub filtered: u64,
    /// The number of records without a readable timestamp; their time of receipt is used.
    pub missing_time: u64,
    /// The number of records that lost another field, because it could not be read or did not fit.
    pub unreadable_field: u64,
}

impl TransformOutput {
    /// Passes a record to the only output.
    pub fn pass(&mut self, record: Record) {
        self.passed.push((0, record));
    }
}

/// The maximum length of a regular expression, in bytes.
pub const REGEX_BYTES_MAX: usize = 8 * 1024;
/// The maximum size of a compiled regular expression, in bytes. It stops malicious repetitions.
pub const REGEX_COMPILED_BYTES_MAX: usize = 1024 * 1024;

/// Compiles a regular expression of limited size. Matching takes time linear in the text.
fn compile_regex(key: &'static str, text: &str) -> Result<regex::Regex, TransformOpenError> {
    let regex_error = |reason: String| TransformOpenError::Regex { key, reason };
    if text.len() > REGEX_BYTES_MAX {
        return Err(regex_error(format!("longer than {REGEX_BYTES_MAX} bytes")));
    }
    let builder = regex::RegexBuilder::new(text)
        .size_limit(REGEX_COMPILED_BYTES_MAX)
        .dfa_size_limit(REGEX_COMPILED_BYTES_MAX)
        .build();
    builder.map_err(|error| regex_error(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_regexes_fail_to_compile() {
        assert!(compile_regex("pattern", "((a{1,1000}){1,1000}){1,1000}").is_err());
        assert!(compile_regex("pattern", &"a".repeat(REGEX_BYTES_MAX + 1)).is_err());
        assert!(compile_regex("pattern", r"(?P<a>\w+)\1").is_err(), "backreferences do not compile");
    }

    #[test]
    fn every_listed_transform_type_deserialises() {
        for name in TYPE_NAMES {
            let error = toml::from_str::<TransformConfig>(&format!("type = '{name}'\nno_such_key = 1")).unwrap_err();
            assert!(!error.message().contains("unknown variant"), "{name}: {error}");
        }
    }
}
