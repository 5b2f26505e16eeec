//! The reasons for which a record becomes a dead letter: in a source, transform, buffer or sink.

use events::RejectReason;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeadLetterReason {
    /// The event could not be extracted or parsed.
    #[error(transparent)]
    Rejected(#[from] RejectReason),
    #[error("the expression does not match")]
    NoMatch,
    #[error("not CEF: {0}")]
    NotCef(&'static str),
    #[error("not LEEF: {0}")]
    NotLeef(&'static str),
    #[error("no key-value pair")]
    NoPairs,
    /// The field to parse is missing or not a text.
    #[error("field {0} is missing or not a text")]
    MissingText(String),
    #[error("the event cannot be read, so its fields cannot be redacted")]
    NotParsed,
    /// An attribute that the OCSF class requires is missing or has the wrong type.
    #[error("class {class_uid} of OCSF: {attribute} {reason}")]
    NotOcsf { class_uid: u32, attribute: String, reason: &'static str },
    /// A sink has rejected the record permanently.
    #[error("{0}")]
    Sink(String),
    /// Records were damaged in a disk buffer.
    #[error("{bytes} bytes of the buffer are damaged, with {records} records or more")]
    Damaged {
        /// The number of skipped bytes.
        bytes: u64,
        /// The number of missing records.
        records: u64,
    },
}

impl DeadLetterReason {
    /// Returns a short stable code, which is also used as a metric label.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Rejected(reason) => reason.label(),
            Self::NoMatch => "no_match",
            Self::NotCef(_) => "not_cef",
            Self::NotLeef(_) => "not_leef",
            Self::NoPairs => "no_pairs",
            Self::MissingText(_) | Self::NotParsed => "no_text",
            Self::NotOcsf { .. } => "not_ocsf",
            Self::Sink(_) => "sink_refused",
            Self::Damaged { .. } => "damaged",
        }
    }
}
