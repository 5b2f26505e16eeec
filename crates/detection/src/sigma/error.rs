//! Errors in rules and their positions.

use std::fmt;
use std::sync::Arc;

/// An error that caused a rule to be refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleError {
    /// The file's name as given.
    pub file: Arc<str>,
    /// The line, from 1. If the exact line is unknown, the first line of the document.
    pub line: u32,
    pub reason: RuleErrorKind,
}

impl fmt::Display for RuleError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.reason)
    }
}
impl std::error::Error for RuleError {}

/// The reason why a rule was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RuleErrorKind {
    #[error("cannot be read: {cause}")]
    Unreadable {
        /// The error of the operating system.
        cause: String,
    },
    /// A folder and its subfolders hold more files than [`crate::rules::FILES_MAX`].
    #[error("too many rule files in the folder: the last ones by name are skipped")]
    TooManyFiles,
    /// A folder is a link, which may lead anywhere and even form a loop.
    #[error("symbolic links to folders are not followed")]
    SymlinkedFolder,
    /// The file is larger than [`super::FILE_SIZE_BYTES_MAX`], or its YAML aliases expand it too far.
    #[error("the file is too large")]
    TooLarge,
    /// Patterns and conditions need more memory than [`super::budget::FILE_COST_BYTES_MAX`] for one file, or more than
    /// a rule set may need.
    #[error("patterns and conditions exceed the memory limit")]
    TooCostly,
    #[error("invalid YAML: {cause}")]
    InvalidYaml {
        /// The error of the parser.
        cause: String,
    },
    #[error("a rule must be a mapping")]
    NotAMapping,
    #[error("{key} is missing")]
    MissingKey { key: String },
    /// A value has the wrong type or is out of range.
    #[error("{key} must be {expected}")]
    InvalidValue { key: String, expected: &'static str },
    #[error("unknown modifier {modifier}")]
    UnknownModifier { modifier: String },
    /// Modifiers cannot be combined.
    #[error("modifier {modifier} cannot be used here")]
    ModifierConflict { modifier: String },
    /// A placeholder has no values. It would never match, so its negation would match everything.
    #[error("placeholder %{name}% has no values")]
    UnfilledPlaceholder { name: String },
    /// A pipeline drops all of a selection or of a part of one, which would then match everything.
    #[error("the pipeline drops every field of '{name}'")]
    EmptySelection {
        /// The selection.
        name: String,
    },
    /// A regular expression does not compile, or needs features that linear-time matching does not have.
    #[error("bad regular expression: {cause}")]
    BadRegex {
        /// The error of the compiler.
        cause: String,
    },
    /// A network is not written as address/prefix.
    #[error("{text} is not a network in CIDR notation")]
    BadCidr { text: String },
    /// A condition cannot be parsed.
    #[error("syntax error in the condition at {word:?}")]
    BadCondition {
        /// The word at which parsing stopped.
        word: String,
    },
    /// A condition names a selection that does not exist.
    #[error("unknown selection '{name}'")]
    UnknownSelection { name: String },
    /// An extended condition does not name one of the correlation's rules, which would be silenced for no reason.
    #[error("rule '{name}' is listed but not used in the condition")]
    UnusedRule {
        /// Its id or name.
        name: String,
    },
    /// A condition is longer than 64 KB.
    #[error("the condition is too long")]
    ConditionTooLong,
    /// A condition or selection is nested deeper than [`super::DEPTH_MAX`].
    #[error("nested too deeply")]
    TooDeep,
    #[error("more than {max} opening brackets in one document")]
    TooManyBrackets { max: usize },
    #[error("{feature} is not supported")]
    Unsupported { feature: String },
    /// A pipeline refuses rules for this log source.
    #[error("refused by the pipeline: {message}")]
    RefusedByPipeline {
        /// The reason given in the pipeline.
        message: String,
    },
    /// A filter targets a rule that is not a rule on single events.
    #[error("cannot filter '{name}': it is a correlation")]
    NotFilterable {
        /// The id or name.
        name: String,
    },
    /// There are more rules than [`crate::rules::RULES_MAX`].
    #[error("too many rules in the rule set")]
    TooManyRules,
    /// The tenant has more rules than its quota allows. Copies of rules that its filters narrow count too.
    #[error("tenant exceeds its quota of {max} rules")]
    OverQuota { max: usize },
    /// The configuration of packs and tenants is invalid.
    #[error("{message}")]
    Configuration { message: String },
    /// A correlation refers to a rule that is not loaded.
    #[error("unknown rule '{name}'")]
    UnknownRule {
        /// The id or name.
        name: String,
    },
    /// A correlation refers to a rule that was refused.
    #[error("depends on rule '{name}', which was refused")]
    RefusedRule {
        /// The id or name.
        name: String,
    },
    /// Correlations refer to each other in a cycle.
    #[error("correlations refer to each other in a cycle")]
    Circular,
    /// Another rule already has this id or name.
    #[error("duplicate rule id or name '{name}'")]
    Duplicate {
        /// The id or name.
        name: String,
    },
}
