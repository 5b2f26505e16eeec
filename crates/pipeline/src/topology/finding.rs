//! The errors that a topology file can have, each with its line and advice.

use super::types::COPIES_MAX;
use std::fmt;
use std::sync::Arc;

/// An error in a topology.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
pub struct TopologyFinding {
    /// The file's name, as the caller gave it.
    pub file: Arc<str>,
    /// The line, from 1.
    pub line: u32,
    /// The component with the error.
    pub component: Option<Arc<str>>,
    #[serde(serialize_with = "serialize_as_text")]
    pub problem: TopologyFileError,
}

fn serialize_as_text<S: serde::Serializer>(error: &TopologyFileError, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(error)
}

impl fmt::Display for TopologyFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: ", self.file, self.line)?;
        if let Some(component) = &self.component {
            write!(f, "{component}: ")?;
        }
        write!(f, "{}", self.problem)
    }
}

/// The possible errors, with advice on how to correct them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum TopologyFileError {
    #[error("the file is larger than 1 MiB")]
    TooLarge,
    #[error("not TOML: {reason}")]
    NotToml { reason: String },
    #[error("there is no section '{name}': use sources, transforms, sinks and tests")]
    UnknownSection { name: String },
    /// A component or section is not a table.
    #[error("'{name}' must be a table")]
    NotATable { name: String },
    /// There are too many components or tests.
    #[error("too many: split the file over several nodes")]
    TooMany,
    #[error("a name is made of 1 to 64 lower-case letters, digits, '_' and '-'")]
    InvalidName,
    /// The name is reserved for the platform.
    #[error("this name is reserved: choose another")]
    ReservedName,
    #[error("another component has this name: names are unique over sources, transforms and sinks")]
    DuplicateName,
    /// A built-in sink has a setting that belongs elsewhere.
    #[error("the built-in sink has no setting '{key}': only inputs and buffer")]
    BuiltinSinkSetting { key: String },
    #[error("{reason}")]
    InvalidSettings { reason: String },
    #[error("tenant must be the name of a tenant")]
    InvalidTenant,
    /// A transform or sink has no inputs.
    #[error("missing inputs = [...]: name the components that it reads from")]
    MissingInputs,
    /// The inputs are not a list of names.
    #[error("inputs must be a list of names")]
    InvalidInputs,
    /// An input does not exist.
    #[error("unknown input '{name}'{}", format_suggestion(.suggestion))]
    UnknownInput {
        name: String,
        /// The most similar name that exists.
        suggestion: Option<String>,
    },
    /// An input is listed twice.
    #[error("input '{name}' is listed twice")]
    RepeatedInput { name: String },
    /// Transforms form a cycle.
    #[error("transforms form a cycle: {path}")]
    Cycle { path: String },
    /// No component reads from an output.
    #[error("unused output '{name}': its events would be lost; add it to a component's inputs{}", .advice)]
    UnusedOutput {
        name: String,
        /// Further advice, or empty.
        advice: &'static str,
    },
    /// Alerts, incidents or audit events would reach the detector.
    #[error("'{source_name}' must not reach the detector: {reason}")]
    Feedback { source_name: String, reason: &'static str },
    /// Alerts or incidents would reach a sink that accepts only events.
    #[error("'{source_name}' must not reach it: it holds events only; use a sink of another type")]
    EventsOnlySink { source_name: String },
    /// Too many paths lead from a source to one component.
    #[error("one event would reach it by {copies} paths: at most {COPIES_MAX}")]
    TooManyCopies { copies: u64 },
    /// Two components claim the same resource.
    #[error("{resource} is already used by '{other}': only one component can use it")]
    ResourceConflict {
        resource: String,
        /// The component that claimed it first.
        other: String,
    },
    /// A transform does not compile, or a component's file cannot be used.
    #[error("{reason}")]
    OpenFailed { reason: String },
    /// The section `tests` is not a list of tests.
    #[error("tests must be [[tests]] with name, input, lines and expect")]
    InvalidTests,
    /// A test names an unknown component.
    #[error("the test '{test}' names '{name}', which is not in the topology")]
    UnknownInTest { test: String, name: String },
    /// A file for tests also describes components.
    #[error("a file of tests has [[tests]] only")]
    ComponentsInTestFile,
}

fn format_suggestion(suggestion: &Option<String>) -> String {
    suggestion.as_ref().map(|suggestion| format!(": did you mean '{suggestion}'?")).unwrap_or_default()
}
