//! Requests of data subjects (GDPR articles 15 to 20).

use api::types::RecordView;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use store::types::{MatchPlace, MatchReason, RemainsView};
use utoipa::ToSchema;

/// The right that a data subject exercises.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SubjectRight {
    /// Article 15.
    Access,
    /// Article 16.
    Rectification,
    /// Article 17.
    Erasure,
    /// Article 18.
    Restriction,
    /// Article 20.
    Portability,
}

/// A request of a data subject that has arrived.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"id": "ticket-4711", "right": "access"}))]
pub struct NewSubjectRequest {
    /// A reference such as the number of a ticket. It is kept for good, so it must not name the person.
    #[schema(pattern = "^[a-z][a-z0-9_-]{0,63}$")]
    pub id: String,
    /// The right.
    pub right: SubjectRight,
    /// The time of its arrival, in Unix milliseconds; now by default. The deadline is one month later.
    #[serde(default, deserialize_with = "api::number::optional_integer")]
    pub received_ms: Option<u64>,
    /// The login of the person who finds and exports the records; the author by default.
    #[serde(default)]
    pub owner: Option<String>,
}

/// A step in the handling of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum SubjectStep {
    /// Searches all regions for `values` and those of earlier searches, and adds the certain matches.
    Find,
    /// Takes `matches` and `records` out of the request, with all that was found only through them.
    Remove,
    /// Adds `matches`, `records`, and the recordings of `subjects`, to those of the person.
    Add,
    /// Returns the person's records, as the session may read them.
    Export,
    /// Hides the person's records from all reads, and refuses writes to them.
    Restrict,
    /// Ends the restriction, also after the request was closed.
    Lift,
    /// Begins the erasure of the person's records.
    Erase,
    /// Notes the answer to the person in `text`, and closes the request.
    Close,
}

/// A step, with its input.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(example = json!({"step": "add", "records": {"contacts": ["c-9"]}}))]
#[schema(as = SubjectAct)]
pub struct SubjectStepInput {
    /// The step.
    pub step: SubjectStep,
    /// The keys of records by table, and the names of recordings by bucket. Only the ids of their versions are stored.
    #[serde(default)]
    pub records: BTreeMap<String, BTreeSet<String>>,
    /// Values of the metadata `subject`, which are searched in the buckets that the session may read, and not stored.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub subjects: BTreeSet<String>,
    /// The person's mail addresses, telephone numbers, names and ids: at most 20. Only keyed hashes are stored.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub values: BTreeSet<String>,
    /// The ids of matches.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub matches: BTreeSet<String>,
    /// Whether `find` only returns its result.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// Whether `close` may go on although `erase` was refused.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unerased: bool,
    /// The answer.
    #[serde(default)]
    #[schema(max_length = 2048)]
    pub text: Option<String>,
}

/// A request of a data subject.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SubjectRequest {
    /// The reference.
    pub id: String,
    /// The right.
    pub right: String,
    /// The login of the responsible person.
    pub owner: String,
    /// The deadline, in Unix milliseconds.
    pub due_ms: u64,
    /// The time at which it was answered, in Unix milliseconds.
    pub closed_ms: Option<u64>,
    /// The keys of the person's records by table, and the ids of their recordings' versions by bucket. Only
    /// administrators and the owner see them, and those that a search has found only if they may read the table.
    pub records: BTreeMap<String, BTreeSet<String>>,
    /// The number of its records that are restricted now.
    pub restricted: u64,
    /// The regions that have not confirmed a step `restrict`. They serve the records until they learn of it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed_regions: Vec<String>,
    /// The steps so far, in words.
    pub steps: Vec<String>,
    /// The records by table, in the response to `export`. A version of a recording has the fields `name` and `bytes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exported: Option<BTreeMap<String, Vec<RecordView>>>,
    /// Whether the step is still searching. Send it again until this is absent; nothing has changed before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub searching: bool,
    /// The result of the latest search, in the response to a step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search: Option<SubjectSearch>,
}

/// The result of a search for a person.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
pub struct SubjectSearch {
    /// The matches in tables and buckets.
    pub matches: Vec<SubjectMatch>,
    /// The matches in other places, which are neither exported nor erased.
    pub remains: Vec<RemainsView>,
    /// The places that were left out, each with the reason. `export` and `erase` are refused while there are any.
    pub unsearched: Vec<String>,
}

/// A record or recording that a search has found.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SubjectMatch {
    /// Its id within the request.
    pub id: String,
    /// The table or bucket.
    pub table: String,
    /// Whether that is dropped.
    pub dropped: bool,
    /// The key or the recording's name, if the session may read it; the id of a recording that is gone or unfinished.
    pub key: Option<String>,
    /// The field that has matched.
    pub field: String,
    /// The place of that value.
    pub place: MatchPlace,
    /// The kind of match.
    pub reason: MatchReason,
    /// Whether it is part of the request.
    pub state: MatchState,
}

/// The decision about a match.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum MatchState {
    /// It is exported, restricted and erased.
    Included,
    /// It may be somebody else's. `export` and `erase` are refused until it is added or removed.
    Undecided,
    /// It was taken out.
    Removed,
}

/// The requests of a tenant's data subjects.
#[derive(Clone, Debug, Serialize, Deserialize, ToSchema)]
pub struct SubjectRequestList {
    /// The open requests by deadline, then the latest closed ones.
    pub requests: Vec<SubjectRequest>,
}
