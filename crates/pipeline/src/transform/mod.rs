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
pub mod redact;
mod refusal;
pub mod route;
pub mod sample;
pub mod schema;

pub use config::{TYPES, TransformConfig};
pub use refusal::Refusal;

use crate::record::Record;
use condition::BadCondition;

/// The reason why a transform cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum BadTransform {
    /// A condition is invalid.
    #[error("{key}: {why}")]
    Condition { key: String, why: BadCondition },
    /// A regular expression does not compile, or is too large when compiled.
    #[error("{key}: {why}")]
    Regex {
        key: &'static str,
        /// The compiler's message.
        why: String,
    },
    /// A setting is invalid, or does not fit the others.
    #[error("{key} {why}")]
    Setting {
        key: &'static str,
        /// The requirement.
        why: &'static str,
    },
    /// A file cannot be read.
    #[error("{path}: {error}")]
    File { path: String, error: std::io::Error },
    /// A line of a file is invalid.
    #[error("{path}:{line}: {why}")]
    Line {
        path: String,
        /// The line, from 1.
        line: u64,
        why: String,
    },
}

/// An operation that processes one record at a time.
pub trait Transform: Send + Sync {
    /// Processes a record and adds the result to `out`.
    fn apply(&self, record: Record, out: &mut Outputs);

    /// Sees each record of a batch before the first is processed.
    fn preview(&self, _: &mut Record) {}

    /// Stores the transform's calls in progress in the pipeline's joiner under this name, so that they survive a reload
    /// and a restart.
    fn attach(&self, _: &exchange::Joiner, _name: &str) {}
}

/// The results of processing records.
#[derive(Debug, Default)]
pub struct Outputs {
    /// The records to pass on, each with the index of its output.
    pub passed: Vec<(usize, Record)>,
    /// The records that could not be processed, which become dead letters.
    pub refused: Vec<(Record, Refusal)>,
    /// The number of records filtered out as configured.
    pub left_out: u64,
    /// The number of records without a readable timestamp; their time of receipt is used.
    pub untimed: u64,
    /// The number of records that lost another field, because it could not be read or did not fit.
    pub unread: u64,
}

impl Outputs {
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
fn regex(key: &'static str, text: &str) -> Result<regex::Regex, BadTransform> {
    let refused = |why: String| BadTransform::Regex { key, why };
    if text.len() > REGEX_BYTES_MAX {
        return Err(refused(format!("longer than {REGEX_BYTES_MAX} bytes")));
    }
    let builder = regex::RegexBuilder::new(text)
        .size_limit(REGEX_COMPILED_BYTES_MAX)
        .dfa_size_limit(REGEX_COMPILED_BYTES_MAX)
        .build();
    builder.map_err(|error| refused(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hostile_expressions_are_refused_when_they_are_read() {
        assert!(regex("pattern", "((a{1,1000}){1,1000}){1,1000}").is_err());
        assert!(regex("pattern", &"a".repeat(REGEX_BYTES_MAX + 1)).is_err());
        assert!(regex("pattern", r"(?P<a>\w+)\1").is_err(), "backreferences do not compile");
    }

    #[test]
    fn every_transform_reads_its_own_type() {
        for name in TYPES {
            let found = toml::from_str::<TransformConfig>(&format!("type = '{name}'\nno_such_key = 1")).unwrap_err();
            assert!(!found.message().contains("unknown variant"), "{name}: {found}");
        }
    }
}
