//! Errors in policy documents.

use std::fmt;
use std::sync::Arc;

/// An error in a policy document: file, line and reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyError {
    /// The file's name as the caller gave it.
    pub file: Arc<str>,
    /// The line, from 1.
    pub line: u32,
    pub reason: PolicyErrorKind,
}

impl fmt::Display for PolicyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.reason)
    }
}
impl std::error::Error for PolicyError {}

/// The reason why a policy document is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyErrorKind {
    /// The document is larger than [`super::DOCUMENT_SIZE_BYTES_MAX`].
    #[error("the document is too large")]
    TooLarge,
    /// The document is not UTF-8.
    #[error("not UTF-8")]
    NotUtf8,
    /// The document is not TOML, or has unknown keys or wrong types.
    #[error("{cause}")]
    NotToml {
        /// The parser's message.
        cause: String,
    },
    /// The document has an unsupported version.
    #[error("unsupported version {found}; this program reads version 1")]
    UnsupportedVersion { found: u32 },
    /// The document has too many items of a kind.
    #[error("more than {max} {what}")]
    TooMany {
        /// The kind of item.
        what: &'static str,
        max: usize,
    },
    /// A required list is empty.
    #[error("missing {what}: at least one is required")]
    Empty {
        /// The kind of item.
        what: &'static str,
    },
    /// A name, address or URL is empty or too long.
    #[error("{what} is empty or too long")]
    BadText {
        /// The kind of text.
        what: &'static str,
    },
    /// Two items have the same name.
    #[error("duplicate name '{name}'")]
    Duplicate { name: String },
    /// A name refers to nothing.
    #[error("unknown {what} '{name}'")]
    Unknown {
        /// The kind of item.
        what: &'static str,
        name: String,
    },
    /// A target is not `person:`, `team:`, `schedule:` or `webhook:` followed by a name.
    #[error("{text} is not person:, team:, schedule: or webhook: with a name")]
    BadTarget { text: String },
    /// An entity is not a kind and a name.
    #[error("{text} is not an entity such as host:db-1 or user:ann")]
    BadEntity { text: String },
    /// A person has neither e-mail address nor webhook.
    #[error("{login} has neither email nor webhook")]
    Unreachable { login: String },
    /// A URL is neither `https://` nor `http://` on the same machine.
    #[error("{url} does not begin with https://, or with http:// and an address of the same machine")]
    NotHttps { url: String },
    /// An e-mail address is malformed.
    #[error("{address} is not an e-mail address")]
    BadAddress {
        /// The text.
        address: String,
    },
    /// A time zone is unknown.
    #[error("{name} is not a time zone")]
    BadZone { name: String },
    /// A date or time is malformed.
    #[error("{text} is not {expected}")]
    BadTime {
        text: String,
        /// The expected form.
        expected: &'static str,
    },
    /// A number or duration is out of range.
    #[error("{what} must be {range}")]
    OutOfRange {
        /// The name of the value.
        what: &'static str,
        /// The allowed range.
        range: &'static str,
    },
    /// A time span ends before it begins.
    #[error("override ends before it starts")]
    EndBeforeStart,
    /// A policy notifies a schedule, which may have gaps, but its fallback is empty or contains a schedule.
    #[error("policy {name} needs a fallback of people, teams or webhooks")]
    NoFallback {
        /// The policy's name.
        name: String,
    },
}
